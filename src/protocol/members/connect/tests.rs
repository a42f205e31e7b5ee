//! Tests what an operator's `connect` does, and how it is answered.

use crate::protocol::members::tests::*;

#[test]
fn two_new_nodes_join() {
    let mut net = Net::new(2);
    net.connect(0, 1, 1);
    let ms = net.until(300, "a pair", |net| net.serving(&[0, 1]));
    assert!(ms < 150, "{ms}");
    assert_eq!(net.answer(1), Some(Ok(())));
}

#[test]
fn crossed_connects_make_one_cluster() {
    let mut net = Net::new(2);
    net.connect(0, 1, 1);
    net.connect(1, 0, 2);
    net.until(1_500, "a pair", |net| net.serving(&[0, 1]));
    assert_eq!((net.answer(1), net.answer(2)), (Some(Ok(())), Some(Ok(()))));
}

#[test]
fn connects_in_a_cycle_make_one_cluster() {
    for order in [[0, 1, 2], [2, 1, 0], [1, 0, 2]] {
        let mut net = Net::new(3);
        for (token, from) in order.into_iter().enumerate() {
            net.connect(from, (from + 1) % 3, token as u64);
        }
        net.until(4_000, "a cycle of three", |net| net.serving(&[0, 1, 2]));
        assert!((0..3).all(|token| net.answer(token) == Some(Ok(()))));
    }
}

#[test]
fn a_third_node_joins_through_any_member() {
    for via in [0, 1] {
        let mut net = Net::cluster(2);
        net.sims.push(Net::boot(member(2, 1)));
        net.connect(2, via, 7);
        net.until(1_000, "three", |net| net.serving(&[0, 1, 2]));
        assert_eq!(net.answer(7), Some(Ok(())));
    }
}

#[test]
fn an_established_node_invites_the_one_it_connects_to() {
    let mut net = Net::cluster(2);
    net.sims.push(Net::boot(member(2, 1)));
    net.connect(1, 2, 7);
    net.until(1_000, "three", |net| net.serving(&[0, 1, 2]));
    assert_eq!(net.answer(7), Some(Ok(())));
    net.connect(0, 2, 8);
    assert_eq!(net.answer(8), Some(Ok(())), "a member is connected already");
}

#[test]
fn two_established_clusters_refuse_each_other() {
    let mut net = Net::cluster(2);
    net.sims.push(Net::boot(member(2, 1)));
    net.sims.push(Net::boot(member(3, 1)));
    net.connect(2, 3, 5);
    net.until(1_000, "a second pair", |net| net.serving(&[2, 3]));
    net.connect(1, 2, 6);
    net.connect(3, 0, 7);
    net.run(1_000);
    assert_eq!(net.answer(6), Some(Err(Failure::Established)));
    assert_eq!(net.answer(7), Some(Err(Failure::Established)));
    assert!(net.serving(&[0, 1]) && net.serving(&[2, 3]));
}

#[test]
fn nobody_answers_a_connect_that_leads_nowhere() {
    let mut net = Net::new(2);
    net.link(0, 1);
    net.sims[1].stopped = true;
    net.connect(0, 1, 1);
    net.run(6_000);
    assert_eq!(
        (net.answer(1), net.status(0)),
        (Some(Err(Failure::Waits(vec![name(1)]))), Status::Joining)
    );
    net.input(
        0,
        Input::Connect {
            peer: member(4, 1).id,
            token: 2,
        },
    );
    assert_eq!(
        net.answer(2),
        Some(Err(Failure::NoAnswer)),
        "not even linked"
    );
}

#[test]
fn whoever_connects_to_another_cluster_hears_of_it_and_forgets_the_peer() {
    let mut net = two_clusters(Planted::NONE);
    for (from, to, token) in [(0, 3, 50), (4, 1, 51)] {
        net.connect(from, to, token);
        net.run(300);
        assert_eq!(net.answer(token), Some(Err(Failure::Established)));
        assert_eq!(
            net.sims[from].node.contacts().last_incarnation(&name(to)),
            None
        );
    }
}

#[test]
fn an_operator_who_calls_a_newcomer_hears_which_member_cannot_reach_it() {
    let mut net = three_and_one();
    net.isolate(&[2], &[3]);
    net.connect(0, 3, 7);
    net.run(6_000);
    assert_eq!(net.answer(7), Some(Err(Failure::Waits(vec![name(2)]))));
}
