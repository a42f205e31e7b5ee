//! Tests that invalid messages change nothing, and how they are logged.

use crate::protocol::members::tests::*;

#[test]
fn nonsense_from_peers_changes_nothing() {
    let mut net = Net::cluster(3);
    net.input(0, Input::LinkUp(member(3, 1)));
    let before = net.sims[0].node.view().clone();
    let twice = View {
        epoch: Epoch(90),
        members: vec![member(0, 1), member(0, 2)],
        ..before.clone()
    };
    let empty = View {
        epoch: Epoch(90),
        members: vec![],
        ..before.clone()
    };
    let foreign = View {
        cluster: ClusterId(3),
        epoch: Epoch(90),
        ..before.clone()
    };
    let stray = View {
        epoch: Epoch(90),
        leaving: vec![member(4, 1).id],
        ..before.clone()
    };
    for from in [member(1, 1).id, member(3, 1).id] {
        for msg in [
            shows(&twice),
            shows(&empty),
            shows(&foreign),
            shows(&stray),
            Msg::Pong(Pong {
                epoch: before.epoch,
                sent: Millis(u64::MAX),
            }),
            Msg::Join {
                member: member(2, 9),
                met: Vec::new(),
            },
            Msg::Refused(JoinRefusal::Evicted { known: u64::MAX }),
            Msg::Refused(JoinRefusal::NameInUse),
        ] {
            net.input(
                0,
                Input::Message {
                    from: from.clone(),
                    msg,
                },
            );
        }
    }
    net.run(3_000);
    assert_eq!(*net.sims[0].node.view(), before);
    assert!(net.serving(&[0, 1, 2]));
}

/// Checks that `node` refuses `msg` from b with `reason`.
#[track_caller]
fn refuses(node: &Members, msg: Msg, reason: &str) {
    let from = member(1, 1).id;
    let refusal = interface::refused(&from, reason.to_owned());
    let out = step(&mut node.clone(), Input::Message { from, msg });
    assert!(out.contains(&refusal), "{out:?}");
}

#[test]
fn a_refused_view_is_reported_with_what_is_wrong_and_what_was_expected() {
    let node = &Net::cluster(2).sims[0].node;
    let spoilt = |spoil: fn(&mut View), what: &str| {
        let mut view = node.view().clone();
        spoil(&mut view);
        let reason = format!("a view of epoch {} {what}", view.epoch);
        refuses(node, shows(&view), &reason);
    };
    spoilt(
        |view| view.epoch = Epoch(0),
        "arrived; expected epoch 1 to 281474976710655",
    );
    spoilt(
        |view| view.members.clear(),
        "has 0 members; expected 1 to 1024",
    );
    spoilt(
        |view| view.members[1] = member(0, 2),
        "lists a@h before a@h; expected sorted members, one per name",
    );
    spoilt(
        |view| view.cluster_config.lease = Millis(1_251),
        "has a lease of 1251 ms; expected at most its promise of 1250 ms",
    );
    spoilt(
        |view| view.cluster_config.backups = 1024,
        "wants 1024 backups; expected fewer than 1024",
    );
    spoilt(
        |view| view.leaving = vec![member(1, 1).id, member(0, 1).id],
        "lists b@h#1 before a@h#1 as leaving; expected sorted leavers, each once",
    );
    spoilt(
        |view| view.leaving = vec![member(4, 1).id],
        "lists e@h#1 as leaving; expected one of its members",
    );
}

#[test]
fn a_refused_proposal_hello_or_join_is_reported_with_what_arrived_and_what_was_expected() {
    let node = &Net::cluster(2).sims[0].node;
    let ballot = agreement::Ballot {
        round: 9,
        node: member(1, 1).id,
    };
    let view = node.view().clone();
    let proposal = Msg::Agree {
        epoch: view.epoch,
        dead: Vec::new(),
        handed_over: Vec::new(),
        step: agreement::Msg::Accept { ballot, view },
    };
    let reason = "a proposal is for epoch 2; expected epoch 3, or the first after a loss";
    refuses(node, proposal, reason);

    let hello = Hello {
        serial: 99,
        known: vec![member(2, 1); 2_049],
        ..empty_hello(Role::Looking)
    };
    let reason = "a greeting has 2049 known nodes; expected at most 2048";
    refuses(node, Msg::Hello(Box::new(hello)), reason);

    let (member, met) = (member(2, 9), Vec::new());
    let reason = "a request to join names c@h#9; expected its sender, b@h#1";
    refuses(node, Msg::Join { member, met }, reason);
}
