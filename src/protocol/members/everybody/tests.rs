//! Tests that a leader proceeds only when all known nodes follow it.

use crate::protocol::members::tests::*;

#[test]
fn a_survivor_waits_for_all_known_nodes_and_continues_with_those_that_come_back() {
    let mut net = Net::cluster(3);
    let line = net.sims[2].node.view().cluster;
    net.kill(0);
    net.kill(1);
    net.run(3_000);
    assert_eq!(net.status(2), Status::Suspended);
    net.restart(0, 2);
    net.run(3_000);
    assert_eq!(net.status(2), Status::Suspended);
    assert_eq!(net.sims[2].node.waiting_for(), [name(1)]);
    assert_eq!(net.status(0), Status::Joining);
    net.restart(1, 2);
    net.until(4_000, "all are back", |net| net.serving(&[0, 1, 2]));
    assert_eq!(net.sims[0].node.view().cluster, line);
    assert_eq!(
        (net.losses.len(), net.losses[0].0),
        (1, 2),
        "and it says so"
    );
}

#[test]
fn two_survivors_of_five_go_on_together() {
    let mut net = Net::cluster(5);
    for gone in [0, 2, 3] {
        net.kill(gone);
    }
    net.run(3_000);
    for gone in [0, 2, 3] {
        net.restart(gone, 2);
    }
    net.until(8_000, "all are back", |net| net.serving(&[0, 1, 2, 3, 4]));
    let reporters: BTreeSet<usize> = net.losses.iter().map(|(place, ..)| *place).collect();
    assert_eq!(reporters, BTreeSet::from([1, 4]));
}

#[test]
fn nodes_with_one_list_bootstrap_one_cluster_when_all_are_present() {
    for late in 0..4 {
        let mut net = listed(4);
        net.sims[late].stopped = true;
        net.run(5_000);
        for place in (0..4).filter(|place| *place != late) {
            assert_eq!(net.status(place), Status::Joining);
            assert_eq!(net.sims[place].node.waiting_for(), [name(late)]);
        }
        net.sims[late].stopped = false;
        net.until(10_000, "one cluster", |net| net.serving(&[0, 1, 2, 3]));
    }
}

#[test]
fn a_leader_waits_until_all_known_nodes_are_present() {
    breaks(Defect::MostFollow, |planted| {
        let mut a = Alone::listed(3, planted);
        a.meet(&member(1, 1));
        a.follow(&member(1, 1));
        !a.has_bootstrapped()
    });
}

#[test]
fn a_leader_waits_until_all_follow_its_invitation() {
    breaks(Defect::HelloIsEnough, |planted| {
        let mut a = Alone::listed(3, planted);
        (1..3).for_each(|place| a.meet(&member(place, 1)));
        a.follow(&member(1, 1));
        let waits = !a.has_bootstrapped();
        a.follow(&member(2, 1));
        assert!(a.has_bootstrapped());
        waits
    });
}

#[test]
fn a_follower_that_has_begun_a_new_incarnation_is_invited_again() {
    breaks(Defect::AnyIncarnationFollows, |planted| {
        let mut a = Alone::listed(3, planted);
        (1..3).for_each(|place| a.meet(&member(place, 1)));
        let first = a.invites();
        let (peer, refused) = (member(2, 1).id, false);
        // The peer's new incarnation connects before this node notices the end of the old one.
        a.meet(&member(2, 2));
        a.step(Input::LinkDown { peer, refused });
        a.invites() > first
    });
}

/// `n` nodes, of which `begin_with` bootstrap a cluster. Each has a list of all the others.
fn by_number(n: usize, begin_with: usize) -> Net {
    let mut net = listed(n);
    for sim in &mut net.sims {
        sim.node = sim.node.clone().with_begin(begin_with);
    }
    net
}

#[test]
fn the_configured_number_of_nodes_bootstrap_a_cluster_and_fewer_do_not() {
    breaks(Defect::FewBegin, |planted| {
        let mut net = by_number(4, 3);
        net.sims.iter_mut().for_each(|sim| sim.node.plant(planted));
        for late in [2, 3] {
            net.sims[late].stopped = true;
        }
        net.run(5_000);
        if net.status(0) != Status::Joining {
            return false;
        }
        assert_eq!(net.sims[0].node.begins_later(), Some((3, 2)));
        assert_eq!(net.sims[0].node.waiting_for(), [name(2), name(3)]);
        net.sims[3].stopped = false;
        net.until(5_000, "three begin", |net| net.serving(&[0, 1, 3]));
        assert_eq!(net.sims[0].node.begins_later(), None);
        true
    });
}

#[test]
fn nobody_waits_for_the_name_of_a_replica_that_is_gone() {
    let mut net = by_number(3, 3);
    net.until(5_000, "three begin", |net| net.serving(&[0, 1, 2]));
    net.power_off(1);
    net.power_off(2);
    witness(&mut net, 1, &[0]);
    witness(&mut net, 2, &[0]);
    // Replacements start under other names.
    for place in [3, 4] {
        net.sims.push(Net::boot(member(place, 1)));
        net.link(place, 0);
    }
    net.until(5_000, "it goes on with them", |net| net.serving(&[0, 3, 4]));
}
