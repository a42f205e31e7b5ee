//! Tests when a node votes, and what its vote does to its lease.

use crate::protocol::members::tests::*;

#[test]
fn a_death_that_is_witnessed_while_its_lease_is_waited_for_ends_the_wait_at_once() {
    let mut net = Net::cluster(3);
    net.kill(2);
    // The other two have had their connections refused, and wait for the lease to expire.
    net.run(20);
    let waits = |net: &Net| net.sims[..2].iter().any(|sim| sim.node.vote().is_waiting());
    assert!(waits(&net));
    witness(&mut net, 2, &[0, 1]);
    assert!(!waits(&net));
    net.until(500, "an eviction", |net| net.serving(&[0, 1]));
}

#[test]
fn an_eviction_does_not_stop_the_others_while_it_waits() {
    let mut net = Net::cluster(3);
    net.run(1_000);
    net.kill(2);
    for _ in 0..3_000 {
        net.step();
        let served = [0, 1].iter().all(|p| net.status(*p) != Status::Suspended);
        let installing = net.seen_by(0) != net.seen_by(1)
            || net.sims[0].installed.len() == net.sims[1].installed.len();
        assert!(served || installing, "suspended at {}", net.now);
    }
    assert!(net.serving(&[0, 1]));
}

#[test]
fn who_voted_pongs_nobody_until_the_decision() {
    let net = Net::cluster(3);
    let mut node = net.sims[0].node.clone();
    let (from, epoch, now) = (member(1, 1).id, node.view().epoch, Millis(net.now));
    let ping = Msg::Ping {
        load: None,
        disk: None,
        epoch,
        sent: Millis(7),
        unheard: vec![],
        pong: None,
        can_wait: false,
    };
    let ballot = agreement::Ballot {
        round: 9,
        node: from.clone(),
    };
    let prepare = agreement::Msg::Prepare {
        ballot,
        out: vec![],
    };
    let pong = send(
        &from,
        Msg::Pong(Pong {
            epoch,
            sent: Millis(7),
        }),
    );
    let mut out = Vec::new();
    node.handle(
        now,
        Input::Message {
            from: from.clone(),
            msg: ping.clone(),
        },
        &mut out,
    );
    assert!(out.contains(&pong));
    let vote = Msg::Agree {
        epoch,
        dead: vec![],
        handed_over: Vec::new(),
        step: prepare,
    };
    for msg in [vote, ping] {
        out.clear();
        node.handle(
            now,
            Input::Message {
                from: from.clone(),
                msg,
            },
            &mut out,
        );
    }
    assert!(!out.contains(&pong));
}

#[test]
fn a_node_has_no_say_in_its_own_eviction() {
    let net = Net::cluster(3);
    let (node, from) = (&net.sims[1].node, net.sims[2].node.me().id.clone());
    let promises = |out: &[NodeId]| {
        let ballot = agreement::Ballot {
            round: 9,
            node: from.clone(),
        };
        let step = agreement::Msg::Prepare {
            ballot,
            out: out.to_vec(),
        };
        let msg = Msg::Agree {
            epoch: node.view().epoch,
            dead: Vec::new(),
            handed_over: Vec::new(),
            step,
        };
        let (mut node, from, mut effects) = (node.clone(), from.clone(), Vec::new());
        node.handle(Millis(net.now), Input::Message { from, msg }, &mut effects);
        node.vote().agreement().voted()
    };
    assert!(promises(&[]));
    assert!(!promises(std::slice::from_ref(&node.me().id)));
}

/// A later release may admit several nodes at once.
#[test]
fn a_node_votes_for_a_view_with_several_newcomers_and_installs_it() {
    let net = Net::cluster(3);
    let mut node = net.sims[0].node.clone();
    let (from, epoch) = (member(1, 1).id, node.view().epoch);
    let mut view = node.view().next(&[], Some(&member(3, 1)), &[]);
    view.members.push(member(4, 1));
    let ballot = agreement::Ballot {
        round: 9,
        node: from.clone(),
    };
    let accept = agreement::Msg::Accept {
        ballot,
        view: view.clone(),
    };
    let vote = Msg::Agree {
        epoch,
        dead: Vec::new(),
        handed_over: Vec::new(),
        step: accept,
    };
    let mut out = Vec::new();
    for msg in [vote, shows(&view)] {
        let from = from.clone();
        node.handle(Millis(net.now), Input::Message { from, msg }, &mut out);
    }
    let has_voted = |effect: &Effect| {
        let Effect::Send { msg, .. } = effect else {
            return false;
        };
        let step = match msg {
            Msg::Agree { step, .. } => step,
            _ => return false,
        };
        matches!(step, agreement::Msg::Accepted { .. })
    };
    assert!(out.iter().any(has_voted));
    assert!(out.contains(&Effect::Install(view)));
}
