//! Tests which members are suspected, and which end of a broken link is evicted.

use crate::protocol::members::tests::*;

#[test]
fn a_silent_member_is_evicted_after_the_suspicion_time() {
    for gone in 0..3 {
        let mut net = Net::cluster(3);
        net.power_off(gone);
        let survivors: Vec<usize> = (0..3).filter(|p| *p != gone).collect();
        let ms = net.until(4_000, "an eviction", |net| net.serving(&survivors));
        assert!((1_700..2_900).contains(&ms), "{ms}");
    }
}

#[test]
fn a_member_whose_address_refuses_is_evicted_when_the_promises_to_it_ran_out() {
    for gone in 0..3 {
        let mut net = Net::cluster(3);
        net.kill(gone);
        let survivors: Vec<usize> = (0..3).filter(|p| *p != gone).collect();
        let ms = net.until(3_000, "an eviction", |net| net.serving(&survivors));
        assert!(ms < 1_500, "{ms}");
    }
}

#[test]
fn a_broken_link_costs_one_of_its_ends() {
    for (a, b) in [(0, 1), (0, 2), (1, 2)] {
        let mut net = Net::cluster(3);
        net.isolate(&[a], &[b]);
        net.until(6_000, &format!("the clique of two, {a}-{b}"), |net| {
            let pairs = [[0, 1], [0, 2], [1, 2]];
            pairs.iter().any(|p| net.serving(p) && *p != [a, b])
        });
        // After the partition has healed, all three form one cluster again.
        net.partitions.clear();
        net.until(6_000, "three again", |net| net.serving(&[0, 1, 2]));
    }
}

#[test]
fn the_worst_connected_node_goes_even_if_it_coordinates() {
    for sick in 0..5 {
        let mut net = Net::cluster(5);
        let others: Vec<usize> = (0..5).filter(|p| *p != sick).collect();
        // The faulty node is partitioned from two of the other four, so a majority still hears it.
        net.isolate(&[sick], &others[2..]);
        let ms = net.until(6_000, "the sick one goes", |net| net.serving(&others));
        assert!(ms < 4_500, "{ms}");
        net.until(500, "it learns of it from those it hears", |net| {
            net.sims[sick].node.me().id.incarnation == 2
        });
    }
}

#[test]
fn of_two_that_cannot_hear_each_other_the_newcomer_goes() {
    let mut net = Net::new(3);
    net.connect(1, 2, 1);
    net.until(1_000, "a pair", |net| net.serving(&[1, 2]));
    net.connect(0, 1, 2);
    net.until(1_000, "three", |net| net.serving(&[0, 1, 2]));
    net.isolate(&[0], &[2]);
    net.until(6_000, "an eviction", |net| net.seen_by(1).len() == 2);
    assert_eq!(net.seen_by(1), [1, 2]);
}

/// A member that notices a death late must not evict a member that noticed it early.
#[test]
fn a_death_that_one_member_notices_late_costs_the_dead_one() {
    let mut net = Net::new(4);
    net.connect(1, 2, 1);
    net.until(1_000, "a pair", |net| net.serving(&[1, 2]));
    net.connect(3, 1, 2);
    net.until(1_000, "three", |net| net.serving(&[1, 2, 3]));
    // The process of 2 ends. Node 3, the last to join, gets a refused connection at once, while 1
    // only loses its link.
    net.power_off(2);
    net.unlink(1, 2, false);
    net.unlink(3, 2, true);
    net.until(6_000, "an eviction", |net| net.seen_by(1).len() == 2);
    assert_eq!(net.seen_by(1), [1, 3]);
}

#[test]
fn a_dial_that_is_refused_proves_the_process_gone() {
    let mut net = Net::cluster(3);
    net.power_off(2);
    net.unlink(0, 2, false);
    net.unlink(1, 2, false);
    let gone = member(2, 1);
    for place in [0, 1] {
        net.input(
            place,
            Input::DialRefused {
                name: gone.id.name.clone(),
                addr: gone.addr.clone(),
            },
        );
    }
    let took = net.until(6_000, "an eviction", |net| {
        net.serving(&[0, 1]) && net.seen_by(0).len() == 2
    });
    assert!(
        took < 1_800,
        "evicted only after the suspicion time: {took} ms"
    );
}
