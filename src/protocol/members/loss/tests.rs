//! Tests when a possible loss is reported, refused and accepted.

use crate::protocol::members::tests::*;

#[test]
fn five_survive_two_losses_at_once_and_then_two_more_one_by_one() {
    let mut net = Net::cluster(5);
    net.power_off(0);
    net.power_off(1);
    net.until(5_000, "three of five", |net| net.serving(&[2, 3, 4]));
    assert!(
        !net.losses.is_empty(),
        "with one backup two losses at once are reported"
    );
    net.losses.clear();
    net.kill(2);
    net.until(3_000, "two of three", |net| net.serving(&[3, 4]));
    net.kill(3);
    net.run(5_000);
    assert_eq!(net.status(4), Status::Suspended, "a lone survivor stops");
    assert_eq!(net.sims[4].node.waiting_for(), [name(3)]);
    assert_eq!(net.losses, []);
}

/// Two nodes that stop without handing over may have been the owner and the keeper of one actor.
#[test]
fn a_second_farewell_without_a_hand_over_is_a_possible_loss() {
    for (gone, is_reported) in [(&[3][..], false), (&[3, 4][..], true)] {
        let mut net = Net::cluster(5);
        net.sync = false;
        for place in gone {
            net.input(*place, Input::Stop { for_good: false });
        }
        net.run(10);
        gone.iter().for_each(|place| net.kill(*place));
        let survivors: Vec<usize> = (0..5).filter(|place| !gone.contains(place)).collect();
        net.until(4_000, "they are voted out", |net| {
            survivors
                .iter()
                .all(|place| net.seen_by(*place) == survivors)
        });
        assert_eq!(!net.losses.is_empty(), is_reported, "{gone:?}");
    }
}

/// Five nodes that refuse losses, after two of them have vanished at once.
fn refusing() -> Net {
    let mut net = five_that_refuse();
    net.power_off(3);
    net.power_off(4);
    net.until(8_000, "three of five", |net| {
        (0..3).all(|p| net.status(p) == Status::Refusing && net.sims[p].node.facts().synced)
    });
    net
}

#[test]
fn whoever_refuses_a_loss_answers_nobody_until_it_is_accepted_anywhere() {
    let mut net = refusing();
    assert!((0..3).all(|p| net.sims[p].node.leased_until() == Millis(0)));
    // No newcomer is admitted, since it would not know of the loss.
    net.restart(3, 2);
    refuse(&mut net.sims[3]);
    net.run(5_000);
    assert_eq!(net.seen_by(0), [0, 1, 2]);
    net.input(1, Input::AcceptLoss { token: 5 });
    net.until(8_000, "they answer, and admit again", |net| {
        net.serving(&[0, 1, 2, 3])
    });
    assert_eq!(net.answers[&5], Ok(()));
    net.input(1, Input::AcceptLoss { token: 6 });
    assert_eq!(net.answers[&6], Err(Failure::NoLoss));
}

#[test]
fn who_left_well_is_no_loss_however_many_views_later_it_is_out() {
    let net = Net::cluster(5);
    let mut node = net.sims[0].node.clone();
    let ids: Vec<NodeId> = net
        .sims
        .iter()
        .map(|sim| sim.node.me().id.clone())
        .collect();
    let mut out = Vec::new();
    let mut hear = |from: &NodeId, msg| {
        let from = from.clone();
        node.handle(Millis(net.now), Input::Message { from, msg }, &mut out);
    };
    let view_is = |view: &View| Msg::ViewIs {
        view: view.clone(),
        asked: Epoch(0),
    };
    let leaving = net.sims[0].node.view().next(&[], None, &ids[3..]);
    hear(&ids[1], view_is(&leaving));
    for id in &ids[3..] {
        let farewell = Msg::Farewell {
            epoch: leaving.epoch,
            handed_over: true,
            for_good: false,
        };
        hear(id, farewell);
    }
    let third = leaving.next(&[], None, &ids[2..3]);
    hear(&ids[1], view_is(&third));
    let without = third.next(&ids[3..], None, &[]);
    hear(&ids[1], view_is(&without));
    assert_eq!(*node.view(), without);
    let is_loss = |effect: &Effect| matches!(effect, Effect::PossibleLoss { .. });
    assert!(!out.iter().any(is_loss), "{out:?}");
}

#[test]
fn an_acceptance_of_an_earlier_loss_is_none() {
    let mut net = refusing();
    let (from, epoch) = (net.sims[1].node.me().id.clone(), Epoch(1));
    let msg = Msg::LossAccepted { epoch };
    net.input(0, Input::Message { from, msg });
    assert_eq!(net.status(0), Status::Refusing);
}

#[test]
fn a_node_that_is_to_refuse_waits_for_its_operator_before_it_bootstraps_after_a_loss() {
    breaks(Defect::LossUnreported, |planted| {
        let mut a = Alone::listed(2, planted);
        a.node = a.node.clone().with_on_possible_loss(OnPossibleLoss::Refuse);
        a.node.recall(Mark {
            epoch: Epoch(17),
            cluster: ClusterId(7),
        });
        let b = member(1, 1);
        a.meet(&b);
        a.send_hello(&b, Role::Following(a.node.me().id.clone()), a.invites());
        a.hear(
            &b,
            Msg::Join {
                member: b.clone(),
                met: Vec::new(),
            },
        );
        let refuses = a.node.status(a.now) == Status::Refusing && !a.has_bootstrapped();
        a.step(Input::AcceptLoss { token: 1 });
        assert!(a.has_bootstrapped());
        refuses
    });
}

#[test]
fn whoever_follows_a_member_leaves_the_loss_to_it() {
    let mut a = Alone::listed(2, Planted::NONE);
    a.node.losses_mut().refusing = Some(Epoch(17));
    let b = member(1, 1);
    meet_member(&mut a, &b, 7, 18);
    a.now = a.now + Millis(5_000);
    a.step(Input::Tick);
    assert_eq!(a.node.facts().role, Role::Following(b.id));
    assert_eq!(a.node.status(a.now), Status::Joining);
}

/// Of the nodes a, b and c, first c leaves, in a view that is `later` epochs after b's. Then a
/// crashes. Both restart and follow b. Returns whether b reports a loss.
fn reports_a_loss(later: u64, planted: Planted) -> bool {
    let net = Net::cluster(3);
    let mut b = Alone::listed(0, planted);
    (b.node, b.now) = (net.sims[1].node.clone(), Millis(net.now));
    b.node.plant(planted);
    let farewell = Msg::Farewell {
        epoch: Epoch(b.node.view().epoch.0 + later),
        handed_over: true,
        for_good: false,
    };
    b.hear(&member(2, 1), farewell);
    b.step(Input::Died(member(0, 1).id));
    for place in [0, 2] {
        let (peer, refused) = (member(place, 1).id, true);
        b.step(Input::LinkDown { peer, refused });
        b.meet(&member(place, 2));
    }
    for place in [0, 2] {
        b.follow(&member(place, 2));
    }
    for _ in 0..20 {
        b.now = b.now + Millis(100);
        b.step(Input::Tick);
    }
    assert!(
        b.node
            .view()
            .ids()
            .all(|id| id.name == name(1) || id.incarnation == 2)
    );
    !b.node.possible_loss().is_empty()
}

#[test]
fn a_crash_beside_a_proper_leave_is_the_loss_of_one() {
    assert!(!reports_a_loss(0, Planted::NONE));
}

#[test]
fn whoever_left_after_a_view_without_this_node_may_have_served_there() {
    breaks(Defect::LeftInOtherView, |planted| {
        reports_a_loss(1, planted)
    });
}

#[test]
fn of_three_one_leaves_and_one_is_killed_at_any_moment_and_nobody_reports_a_loss() {
    for gap in [0, 1, 2, 5, 20, 60, 200] {
        let mut net = Net::cluster(3);
        let (for_good, token) = (false, 9);
        net.input(2, Input::Leave { for_good, token });
        net.until(4_000, "the leave", |net| net.answer(9).is_some());
        net.run(gap);
        net.kill(0);
        net.run(500);
        for place in [2, 0] {
            net.start_again(place, &[], Planted::NONE);
        }
        net.until(12_000, "all are back", |net| net.serving(&[0, 1, 2]));
        assert_eq!(net.losses, [], "{gap} ms");
    }
}
