//! Tests that a leaver hands over before it stops.

use crate::protocol::members::tests::*;

#[test]
fn who_leaves_hands_over_first() {
    for leaver in 0..3 {
        let mut net = Net::cluster(3);
        net.sync = false;
        net.input(
            leaver,
            Input::Leave {
                for_good: false,
                token: 9,
            },
        );
        net.run(2_000);
        assert_eq!(net.answer(9), None, "copies are still being made");
        assert_eq!(
            (net.status(leaver), net.seen_by(leaver).len()),
            (Status::Leaving, 3)
        );
        net.sync = true;
        let others: Vec<usize> = (0..3).filter(|p| *p != leaver).collect();
        net.until(3_000, "a leave", |net| net.serving(&others));
        assert_eq!(net.answer(9), Some(Ok(())));
        assert!(!net.sims[leaver].running);
        net.run(1_000);
        assert_eq!(net.losses, []);
    }
}

#[test]
fn one_of_two_leaves_and_the_other_waits_for_company() {
    let mut net = Net::cluster(2);
    net.input(
        1,
        Input::Leave {
            for_good: false,
            token: 9,
        },
    );
    net.until(1_000, "it leaves", |net| net.answer(9) == Some(Ok(())));
    net.until(1_000, "the other is alone", |net| net.seen_by(0) == [0]);
    assert_eq!((net.status(0), net.losses.len()), (Status::Alone, 0));
    net.sims.push(Net::boot(member(2, 1)));
    net.connect(2, 0, 6);
    net.until(1_000, "a pair", |net| net.serving(&[0, 2]));
}

#[test]
fn two_leavers_at_once_go_one_after_the_other() {
    let mut net = Net::cluster(3);
    net.input(
        0,
        Input::Leave {
            for_good: false,
            token: 8,
        },
    );
    net.input(
        1,
        Input::Leave {
            for_good: false,
            token: 9,
        },
    );
    net.until(8_000, "one is left", |net| net.seen_by(2) == [2]);
    assert_eq!(
        (net.answer(8), net.answer(9), net.losses.len()),
        (Some(Ok(())), Some(Ok(())), 0)
    );
}

#[test]
fn most_of_a_cluster_leaves_at_once_and_the_others_go_on() {
    let mut net = Net::cluster(5);
    for leaver in 2..5 {
        let (for_good, token) = (false, leaver as u64);
        net.input(leaver, Input::Leave { for_good, token });
    }
    net.until(5_000, "two go on", |net| net.serving(&[0, 1]));
    assert!((2..5).all(|token| net.answer(token) == Some(Ok(()))));
    assert_eq!(net.losses, []);
}

/// The copies of the leaver are still needed: the lost node may have had the only others.
#[test]
fn a_leaver_that_has_not_handed_over_does_not_go_instead_of_a_lost_node() {
    let mut net = Net::cluster(3);
    net.sync = false;
    let (for_good, token) = (false, 9);
    net.input(1, Input::Leave { for_good, token });
    net.until(1_000, "it leaves", |net| {
        !net.sims[0].node.view().leaving.is_empty()
    });
    net.isolate(&[1], &[2]);
    net.unlink(1, 2, false);
    net.run(1_000);
    net.power_off(2);
    for _ in 0..6_000 {
        net.step();
        assert_ne!(net.seen_by(0), [0, 2], "at {}", net.now);
    }
    net.sync = true;
    net.until(5_000, "the leave", |net| net.answer(9).is_some());
}

#[test]
fn a_node_alone_leaves_at_once() {
    let mut net = Net::new(1);
    net.input(
        0,
        Input::Leave {
            for_good: false,
            token: 9,
        },
    );
    assert_eq!(net.answer(9), Some(Ok(())));
    assert!(!net.sims[0].running);
}

#[test]
fn the_last_node_that_has_the_data_hands_it_over_to_one_that_starts_again() {
    breaks(Defect::LastLeavesAtOnce, |planted| {
        let mut net = Net::cluster(2);
        let leave = |token| Input::Leave {
            for_good: false,
            token,
        };
        net.input(1, leave(8));
        net.until(1_000, "the other is alone", |net| net.seen_by(0) == [0]);
        net.sims[0].node.plant(planted);
        let cluster = net.sims[0].node.view().cluster;
        net.input(0, leave(9));
        net.run(100);
        let waits = net.answer(9).is_none();
        net.restart(1, 2);
        net.connect(1, 0, 10);
        net.until(5_000, "the leave", |net| {
            net.answer(9) == Some(Ok(())) || !waits
        });
        waits && net.sims[1].node.view().cluster == cluster
    });
}

#[test]
fn of_nodes_that_are_all_stopped_at_once_one_stays_for_those_that_start_again() {
    breaks(Defect::AllLeaveAtOnce, |planted| {
        let mut net = Net::cluster(2);
        let cluster = net.sims[0].node.view().cluster;
        // Both get the command before either learns of the other's leave.
        let leaves = [0, 1].map(|place| {
            let node = &mut net.sims[place].node;
            node.plant(planted);
            let (for_good, token, mut out) = (false, place as u64 + 8, Vec::new());
            node.handle(Millis(net.now), Input::Leave { for_good, token }, &mut out);
            out
        });
        for (place, effects) in leaves.into_iter().enumerate() {
            effects.into_iter().for_each(|it| net.perform(place, it));
        }
        net.until(1_000, "the first one leaves", |net| net.answer(8).is_some());
        net.run(100);
        let stays = net.answer(9).is_none();
        net.restart(0, 2);
        net.connect(0, 1, 10);
        net.until(5_000, "the other leaves", |net| net.answer(9).is_some());
        stays && net.sims[0].node.view().cluster == cluster
    });
}

#[test]
fn a_leaver_tells_those_that_its_vote_may_leave_out() {
    let net = Net::cluster(3);
    let mut c = net.sims[2].node.clone();
    let [a, b] = [0, 1].map(|place| member(place, 1).id);
    let next = c.view().next(std::slice::from_ref(&b), None, &[]);
    step(&mut c, Input::Died(b.clone()));
    let ballot = agreement::Ballot {
        round: 99,
        node: a.clone(),
    };
    let view = next.clone();
    let msg = Msg::Agree {
        epoch: c.view().epoch,
        dead: Vec::new(),
        handed_over: Vec::new(),
        step: agreement::Msg::Accept { ballot, view },
    };
    let before = c.view().epoch;
    step(
        &mut c,
        Input::Message {
            from: a.clone(),
            msg,
        },
    );
    let out = step(&mut c, Input::Stop { for_good: false });
    let epoch_sent_to = |to: &NodeId| {
        out.iter().find_map(|effect| match effect {
            Effect::Send {
                to: peer,
                msg: Msg::Farewell { epoch, .. },
            } if peer == to => Some(*epoch),
            _ => None,
        })
    };
    assert_eq!(
        (epoch_sent_to(&a), epoch_sent_to(&b)),
        (Some(before), Some(next.epoch))
    );
}
