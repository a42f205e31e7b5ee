//! Tests whom a member admits, and that a newcomer never pauses the cluster, whichever members it
//! can reach.

use crate::protocol::members::tests::*;

#[test]
fn nobody_joins_before_the_copies_of_the_last_view_are_in_place() {
    let mut net = Net::cluster(2);
    net.sims.push(Net::boot(member(2, 1)));
    net.sims.push(Net::boot(member(3, 1)));
    net.sync = false;
    net.connect(2, 0, 7);
    net.connect(3, 1, 8);
    net.run(3_000);
    assert_eq!(net.sims[0].node.view().members.len(), 3);
    net.sync = true;
    net.until(3_000, "four", |net| net.serving(&[0, 1, 2, 3]));
}

#[test]
fn a_living_name_is_not_given_twice() {
    let mut net = Net::cluster(2);
    let mut impostor = member(1, 50);
    impostor.addr = "h:2".into();
    net.sims.push(Net::boot(impostor));
    net.connect(2, 0, 6);
    net.run(300);
    assert_eq!(net.answer(6), Some(Err(Failure::NameInUse)));
    assert!(net.serving(&[0, 1]));
}

#[test]
fn who_was_evicted_admits_nobody_before_it_is_back() {
    let net = Net::cluster(3);
    let mut node = net.sims[2].node.clone();
    let (from, now) = (member(1, 1).id, Millis(net.now));
    let without = node.view().next(&[member(2, 1).id], None, &[]);
    let stranger = member(3, 1);
    let mut out = Vec::new();
    for input in [
        Input::Message {
            from,
            msg: Msg::ViewIs {
                view: without,
                asked: node.view().epoch,
            },
        },
        Input::LinkUp(stranger.clone()),
        Input::Message {
            from: stranger.id.clone(),
            msg: Msg::Join {
                member: stranger,
                met: Vec::new(),
            },
        },
    ] {
        node.handle(now, input, &mut out);
    }
    assert!(out.contains(&Effect::Rejoin(member(2, 2))));
    assert_eq!(
        (node.view().members.len(), node.status(now)),
        (1, Status::Joining)
    );
}

#[test]
fn nobody_asks_for_another_node() {
    let mut node = Net::cluster(2).sims[0].node.clone();
    let out = asks_to_join(&mut node, &member(3, 1), &member(4, 1));
    assert!(
        out.iter().any(|e| matches!(e, Effect::Refused { .. })),
        "{out:?}"
    );
    assert_eq!(node.admission().queue, []);
}

#[test]
fn joiners_wait_side_by_side_each_in_its_latest_incarnation() {
    let mut node = Net::cluster(2).sims[0].node.clone();
    node.facts_mut().synced = false;
    for joiner in [member(2, 1), member(3, 2), member(2, 2), member(3, 1)] {
        asks_to_join(&mut node, &joiner, &joiner);
    }
    let queue: Vec<&Member> = node.admission().queue.iter().map(|c| &c.member).collect();
    assert_eq!(queue, [&member(3, 2), &member(2, 2)]);
}

#[test]
fn a_member_that_asks_again_is_shown_the_view() {
    let mut node = Net::cluster(2).sims[0].node.clone();
    let out = asks_to_join(&mut node, &member(1, 1), &member(1, 1));
    let shown = send(&member(1, 1).id, shows(node.view()));
    assert!(out.contains(&shown), "{out:?}");
}

#[test]
fn a_restarted_node_is_admitted_only_when_its_last_incarnation_is_known_dead() {
    let mut node = Net::cluster(3).sims[0].node.clone();
    let peer = member(2, 2);
    asks_to_join(&mut node, &peer, &peer);
    assert_eq!(node.next_joiner(), None);
    let called = name(2);
    step(
        &mut node,
        Input::Answered {
            called,
            peer: peer.clone(),
        },
    );
    assert_eq!(node.next_joiner(), Some(&peer));
}

/// A cluster of two that is replicating to a third node, while a fourth waits in the first node's
/// join queue.
fn with_a_joiner_that_waits() -> Net {
    let mut net = Net::cluster(2);
    net.sims.push(Net::boot(member(2, 1)));
    net.sims.push(Net::boot(member(3, 1)));
    net.sync = false;
    net.connect(2, 0, 7);
    net.run(1_000);
    net.connect(3, 0, 8);
    net.run(500);
    net
}

#[test]
fn a_joiner_that_has_fallen_silent_is_not_admitted() {
    let mut net = with_a_joiner_that_waits();
    assert_eq!(net.sims[0].node.admission().queue.len(), 1);
    net.sims[3].stopped = true;
    net.run(1_500);
    net.sync = true;
    net.run(1_000);
    assert_eq!(net.seen_by(0), [0, 1, 2]);
}

#[test]
fn an_evicted_incarnation_is_not_admitted_again() {
    let mut node = Net::cluster(3).sims[0].node.clone();
    let gone = member(2, 1);
    let (from, msg) = (
        member(1, 1).id,
        shows(&node.view().next(std::slice::from_ref(&gone.id), None, &[])),
    );
    step(&mut node, Input::Message { from, msg });
    assert_eq!(node.view().members.len(), 2);
    let out = asks_to_join(&mut node, &gone, &gone);
    let refused = Msg::Refused(JoinRefusal::Evicted { known: 1 });
    assert!(out.contains(&send(&gone.id, refused)), "{out:?}");
}

#[test]
fn a_dead_node_may_come_back_at_another_address() {
    let mut node = Net::cluster(3).sims[0].node.clone();
    step(&mut node, Input::Died(member(2, 1).id));
    let peer = Member {
        addr: "h:4".into(),
        ..member(2, 2)
    };
    asks_to_join(&mut node, &peer, &peer);
    assert_eq!(node.admission().queue.len(), 1);
}

#[test]
fn a_joiner_that_waits_for_long_stays_in_the_queue() {
    let mut net = with_a_joiner_that_waits();
    for _ in 0..3_000 {
        net.step();
        assert_eq!(net.sims[0].node.admission().queue.len(), 1);
    }
}

#[test]
fn a_newcomer_that_a_member_cannot_reach_stays_outside_and_stops_nobody() {
    breaks(Defect::UnmetAdmitted, |planted| {
        let mut net = three_and_one();
        net.sims.iter_mut().for_each(|sim| sim.node.plant(planted));
        net.isolate(&[2], &[3]);
        net.connect(3, 0, 7);
        for _ in 0..9_000 {
            net.step();
            if !net.serving(&[0, 1, 2]) {
                return false;
            }
        }
        assert_eq!(net.status(3), Status::Joining);
        assert_eq!(net.sims[3].node.waiting_for(), [name(2)], "it knows why");
        assert_eq!(net.answer(7), Some(Err(Failure::Waits(vec![name(2)]))));
        net.partitions.clear();
        net.until(6_000, "it joins when the link exists", |net| {
            net.serving(&[0, 1, 2, 3])
        });
        true
    });
}

#[test]
fn a_newcomer_joins_if_only_the_members_can_dial_it() {
    let mut net = three_and_one();
    net.undialled.extend([(3, 1), (3, 2)]);
    net.connect(3, 0, 7);
    net.until(4_000, "four", |net| net.serving(&[0, 1, 2, 3]));
}

#[test]
fn a_member_that_is_dead_and_not_voted_out_yet_does_not_keep_a_newcomer_away() {
    let mut net = three_and_one();
    net.power_off(2);
    net.connect(3, 0, 7);
    net.until(6_000, "the newcomer replaces it", |net| {
        net.serving(&[0, 1, 3])
    });
}

#[test]
fn a_node_voted_out_for_a_broken_link_comes_back_when_the_link_exists() {
    let mut net = Net::cluster(4);
    net.isolate(&[2], &[3]);
    net.unlink(2, 3, false);
    net.until(6_000, "one of the two goes", |net| net.serving(&[0, 1, 2]));
    for _ in 0..30_000 {
        net.step();
        assert!(net.serving(&[0, 1, 2]), "at {}", net.now);
    }
    net.partitions.clear();
    net.until(12_000, "it is back", |net| net.serving(&[0, 1, 2, 3]));
}

fn boot(place: usize, incarnation: u64, reports_load: bool) -> Sim {
    Net::boot(Member {
        reports_load,
        ..member(place, incarnation)
    })
}

/// Nodes that support the rules for full members, and complete no further barrier.
fn without_barriers(nodes: usize, planted: Planted) -> Net {
    let mut net = Net::new(0);
    net.sims
        .extend((0..nodes).map(|place| boot(place, 1, true)));
    net.sims.iter_mut().for_each(|sim| sim.node.plant(planted));
    for place in 1..nodes {
        net.connect(place, 0, place as u64);
        net.until(4_000, "it joins", |net| {
            net.serving(&Vec::from_iter(0..=place))
        });
    }
    net.sync = false;
    net
}

/// A cluster of three loses its third node, and lacks the memory to replace its copies. A fourth
/// node asks to join.
fn degraded(planted: Planted, newcomer_reports_load: bool) -> Net {
    let mut net = without_barriers(3, planted);
    net.sims.push(boot(3, 1, newcomer_reports_load));
    net.kill(2);
    net.until(4_000, "it is evicted", |net| net.seen_by(0) == [0, 1]);
    net.connect(3, 0, 7);
    net.run(5_000);
    assert_eq!(net.seen_by(0), [0, 1], "nobody lacks memory yet");
    let epoch = net.sims[0].node.view().epoch;
    net.input(0, Input::OutOfMemory(epoch));
    net.run(3_000);
    net
}

#[test]
fn a_newcomer_to_a_degraded_cluster_reports_the_next_loss() {
    breaks(Defect::NewcomerUnwarned, |planted| {
        let mut net = degraded(planted, true);
        assert_eq!(net.seen_by(3), [0, 1, 3]);
        net.kill(1);
        net.until(4_000, "it is evicted", |net| net.seen_by(3) == [0, 3]);
        net.losses.iter().any(|(place, ..)| *place == 3)
    });
}

#[test]
fn a_degraded_cluster_admits_no_node_of_an_earlier_release() {
    assert_eq!(degraded(Planted::NONE, false).seen_by(0), [0, 1]);
}

#[test]
fn a_node_that_replaces_its_last_incarnation_hears_of_that_loss_before_anybody_lacks_memory() {
    let mut net = without_barriers(2, Planted::NONE);
    net.kill(1);
    net.run(3_000);
    net.restart(1, 2);
    net.sims[1] = boot(1, 2, true);
    net.until(4_000, "both again", |net| net.seen_by(1) == [0, 1]);
    assert_eq!(
        net.sims[1].node.view().vanished(),
        [(member(1, 1).id, None)]
    );
}
