//! Tests whom a node follows, and when it begins its next incarnation.

use crate::protocol::members::tests::*;

#[test]
fn two_evicted_at_once_come_back_to_the_cluster_and_bootstrap_none_of_their_own() {
    let mut net = Net::cluster(5);
    net.isolate(&[3, 4], &[0, 1, 2]);
    net.until(5_000, "an eviction", |net| net.serving(&[0, 1, 2]));
    net.partitions.clear();
    net.until(6_000, "five again", |net| net.serving(&[0, 1, 2, 3, 4]));
    assert_eq!(
        net.sims[3].node.view().cluster,
        net.sims[0].installed[0].cluster
    );
}

#[test]
fn a_lower_incarnation_is_told_the_known_one_and_takes_the_next() {
    let mut net = Net::cluster(2);
    net.kill(1);
    net.restart(1, 77);
    net.until(2_500, "both again", |net| net.serving(&[0, 1]));
    net.kill(1);
    net.run(200);
    net.restart(1, 3);
    net.connect(1, 0, 6);
    net.until(5_000, "both again", |net| net.serving(&[0, 1]));
    assert_eq!(net.sims[1].node.me().id.incarnation, 78);
    assert_eq!(net.answer(6), Some(Ok(())));
}

#[test]
fn a_member_keeps_its_incarnation_whatever_others_know() {
    let node = Net::cluster(3).sims[0].node.clone();
    let from = member(1, 1).id;
    let msg = Msg::Refused(JoinRefusal::Evicted { known: 5 });
    for input in [Input::Stale { known: 5 }, Input::Message { from, msg }] {
        let out = step(&mut node.clone(), input);
        assert!(
            !out.iter().any(|e| matches!(e, Effect::Rejoin(_))),
            "{out:?}"
        );
    }
}

#[test]
fn a_node_that_gives_up_its_leader_begins_a_new_incarnation() {
    breaks(Defect::OldIncarnationLooks, |planted| {
        let mut a = Alone::listed(2, planted);
        let b = member(1, 1);
        a.step(Input::LinkUp(b.clone()));
        let view = View::alone(ClusterId(7), b.clone());
        a.hear(
            &b,
            Msg::Hello(Box::new(Hello {
                view: Some(view),
                ..empty_hello(Role::Member)
            })),
        );
        a.now = a.now + Millis(5_000);
        a.step(Input::Tick);
        assert_eq!(a.node.facts().role, Role::Following(b.id.clone()));
        a.step(Input::LinkDown {
            peer: b.id,
            refused: true,
        });
        a.node.me().id.incarnation == 2 && a.node.facts().role == Role::Looking
    });
}

#[test]
fn a_cluster_that_is_bootstrapped_after_another_continues_its_epochs() {
    breaks(Defect::AnotherCluster, |planted| {
        let mut a = Alone::listed(2, planted);
        let b = member(1, 1);
        let former = Mark {
            epoch: Epoch(17),
            cluster: ClusterId(7),
        };
        a.step(Input::LinkUp(b.clone()));
        a.hear(
            &b,
            Msg::Hello(Box::new(Hello {
                latest: Some(former),
                ..empty_hello(Role::Looking)
            })),
        );
        (a.serials, a.latest) = (1, Some(former));
        a.follow(&b);
        assert!(a.has_bootstrapped());
        let view = a.node.view();
        view.cluster == former.cluster && view.epoch.is_after_loss(former.epoch)
    });
}

/// A node that follows b, a member of a cluster.
fn follower(n: usize) -> (Alone, Member) {
    let (mut a, b) = (Alone::listed(n, Planted::NONE), member(1, 1));
    meet_member(&mut a, &b, 7, 1);
    a.now = a.now + Millis(5_000);
    a.step(Input::Tick);
    assert_eq!(a.node.facts().role, Role::Following(b.id.clone()));
    (a, b)
}

#[test]
fn a_node_that_is_refused_begins_a_new_incarnation_and_backs_off() {
    let (mut a, b) = follower(2);
    a.hear(&b, Msg::Refused(JoinRefusal::NameInUse));
    assert_eq!(
        (a.node.me().id.incarnation, &a.node.facts().role),
        (2, &Role::Looking)
    );
    meet_member(&mut a, &b, 7, 1);
    a.now = a.now + Millis(4_900);
    a.step(Input::Tick);
    assert_eq!(a.node.facts().role, Role::Looking);
    a.now = a.now + Millis(2_000);
    a.step(Input::Tick);
    a.now = a.now + Millis(2_000);
    a.step(Input::Tick);
    assert_eq!(a.node.facts().role, Role::Following(b.id));
}

#[test]
fn a_later_view_of_another_cluster_says_nothing_of_the_leader() {
    let (mut a, b) = follower(2);
    meet_member(&mut a, &member(2, 1), 8, 9);
    assert_eq!(
        (a.node.me().id.incarnation, &a.node.facts().role),
        (1, &Role::Following(b.id))
    );
}

#[test]
fn an_evicted_node_comes_back_early_only_if_it_reaches_all_members() {
    let view = |members: &[usize]| View {
        epoch: Epoch(3),
        members: members.iter().map(|place| member(*place, 1)).collect(),
        ..View::alone(ClusterId(7), member(1, 1))
    };
    // The list has a fourth node, which has left long ago.
    for (members, waits) in [(&[1, 2][..], true), (&[1], false)] {
        let (mut a, b) = (Alone::listed(4, Planted::NONE), member(1, 1));
        a.node.entry_mut().rejoin.at = a.now + Millis(10_000);
        meet_member_of(&mut a, &b, view(members));
        a.now = a.now + Millis(5_000);
        a.step(Input::Tick);
        assert_eq!(a.node.facts().role == Role::Looking, waits);
        a.now = a.now + Millis(5_000);
        a.step(Input::Tick);
        assert_eq!(a.node.facts().role, Role::Following(b.id));
    }
}

#[test]
fn a_leader_that_was_voted_out_is_given_up() {
    let (mut a, _) = follower(2);
    meet_member(&mut a, &member(2, 1), 7, 2);
    assert_eq!(a.node.me().id.incarnation, 2);
}

#[test]
fn the_wait_after_an_eviction_outlasts_a_leader() {
    let (mut a, b) = follower(2);
    a.node.entry_mut().rejoin.at = a.now + Millis(10_000);
    let before = a.node.entry_mut().rejoin;
    let (peer, refused) = (b.id, true);
    a.step(Input::LinkDown { peer, refused });
    assert_eq!(
        (a.node.me().id.incarnation, a.node.entry_mut().rejoin),
        (2, before)
    );
}

#[test]
fn the_wait_doubles_with_each_eviction_in_a_row_up_to_a_limit() {
    let (a, _) = follower(2);
    let (mut facts, mut entry) = (a.node.facts().clone(), super::JoinState::default());
    facts.joined = facts.now;
    for times in [2, 4, 8, 16, 32, 64, 64] {
        entry.on_evicted(&facts);
        let wait = entry.rejoin.at - facts.now;
        assert_eq!(wait.0, times * facts.timings().suspicion.0);
    }
}
