//! Step-by-step tests of Paxos. `tests/model_views.rs` explores all message orders.

use super::super::types::{ClusterId, Member};
use super::*;

fn is_quorum<'a>(
    me: &NodeId,
    members: &[NodeId],
    votes: impl Iterator<Item = &'a NodeId>,
    dead: &[NodeId],
) -> bool {
    super::is_quorum(me, members, votes, dead, Planted::NONE)
}

fn id(name: &str) -> NodeId {
    NodeId::new(name, 1)
}

fn view(names: &str) -> View {
    let member = |c: char| Member::new(id(&c.to_string()), "h:1");
    View {
        members: names.chars().map(member).collect(),
        ..View::alone(ClusterId(1), member('a'))
    }
}

/// One [`Agreement`] for each of `names`, of which the first `up` run. Every message arrives, in
/// order.
struct Net {
    nodes: Vec<Agreement>,
    up: usize,
    dead: Vec<NodeId>,
    decided: Vec<View>,
}

impl Net {
    fn new(names: &str, up: usize) -> Self {
        let v = view(names);
        let nodes = v.ids().map(|i| Agreement::new(i.clone(), &v)).collect();
        Self {
            nodes,
            up,
            dead: Vec::new(),
            decided: Vec::new(),
        }
    }

    fn propose(&mut self, node: usize, desired: &View) {
        let mut effects = Vec::new();
        self.nodes[node].propose(desired.clone(), &mut effects);
        self.perform(node, effects);
    }

    fn perform(&mut self, node: usize, effects: Vec<Effect>) {
        let from = self.nodes[node].me.clone();
        for effect in effects {
            match effect {
                Effect::Broadcast(msg) => (0..self.up).for_each(|to| self.deliver(&from, to, &msg)),
                Effect::Send { to, msg } => {
                    let to = (0..self.up).find(|n| self.nodes[*n].me == to);
                    to.into_iter().for_each(|to| self.deliver(&from, to, &msg));
                }
                Effect::Decided(view) => self.decided.push(view),
                Effect::Wait => {}
            }
        }
    }

    fn deliver(&mut self, from: &NodeId, to: usize, msg: &Msg) {
        let mut effects = Vec::new();
        self.nodes[to].receive(from, msg.clone(), &self.dead, |_| true, &mut effects);
        self.perform(to, effects);
    }
}

#[test]
fn a_majority_decides() {
    let mut net = Net::new("abc", 2);
    net.propose(0, &view("ab"));
    assert_eq!(net.decided, [view("ab")]);
}

#[test]
fn a_minority_decides_nothing_and_stays_wedged() {
    let mut net = Net::new("abc", 1);
    net.propose(0, &view("ab"));
    assert_eq!(net.decided, []);
    assert!(net.nodes[0].voted());
}

#[test]
fn half_the_members_decide_only_if_the_others_are_known_dead() {
    let mut net = Net::new("abcd", 2);
    net.dead = vec![id("c")];
    net.propose(0, &view("ab"));
    assert_eq!(net.decided, []);
    net.dead.push(id("d"));
    let mut effects = Vec::new();
    net.nodes[0].reconsider(&net.dead.clone(), &mut effects);
    net.perform(0, effects);
    assert_eq!(net.decided, [view("ab")]);
}

#[test]
fn less_than_half_never_decides_however_many_are_dead() {
    let mut net = Net::new("abc", 1);
    net.dead = vec![id("b"), id("c")];
    net.propose(0, &view("a"));
    assert_eq!(net.decided, []);
}

#[test]
fn only_members_count_and_the_counter_is_one_of_the_votes() {
    let members = [id("a"), id("b")];
    let dead = [id("b")];
    assert!(is_quorum(&id("a"), &members, [id("a")].iter(), &dead));
    assert!(!is_quorum(&id("b"), &members, [id("a")].iter(), &dead));
    assert!(!is_quorum(
        &id("a"),
        &members,
        [id("a"), id("x")].iter(),
        &[]
    ));
    assert!(!is_quorum(
        &id("x"),
        &members,
        [id("a"), id("x")].iter(),
        &dead
    ));
}

#[test]
fn a_view_that_may_be_decided_is_proposed_again() {
    let mut net = Net::new("abc", 3);
    let ballot = Ballot {
        round: 1,
        node: id("c"),
    };
    // c's proposal reached b, and c died.
    net.deliver(
        &id("c"),
        1,
        &Msg::Prepare {
            ballot: ballot.clone(),
            out: vec![id("a")],
        },
    );
    net.deliver(
        &id("c"),
        1,
        &Msg::Accept {
            ballot,
            view: view("bc"),
        },
    );
    net.up = 2;
    net.propose(0, &view("ab"));
    assert_eq!(
        net.decided,
        [],
        "the first ballot of a is lower than that of c"
    );
    assert!(net.nodes[0].outbid(), "and a was told so");
    net.propose(0, &view("ab"));
    assert_eq!(net.decided, [view("bc")]);
}

#[test]
fn a_promise_keeps_lower_ballots_out() {
    let mut net = Net::new("abc", 3);
    let low = Ballot {
        round: 1,
        node: id("a"),
    };
    net.deliver(
        &id("c"),
        1,
        &Msg::Prepare {
            ballot: Ballot {
                round: 2,
                node: id("c"),
            },
            out: vec![],
        },
    );
    net.deliver(
        &id("a"),
        1,
        &Msg::Accept {
            ballot: low,
            view: view("ab"),
        },
    );
    assert_eq!(net.nodes[1].accepted, None);
}

#[test]
fn a_vote_waits_for_the_promises_to_those_it_evicts() {
    let mut b = Agreement::new(id("b"), &view("abc"));
    let ballot = Ballot {
        round: 1,
        node: id("a"),
    };
    let guard = |out: &[NodeId]| !out.contains(&id("c"));
    for step in [
        Msg::Prepare {
            ballot: ballot.clone(),
            out: vec![id("c")],
        },
        Msg::Accept {
            ballot: ballot.clone(),
            view: view("ab"),
        },
    ] {
        let mut effects = Vec::new();
        b.receive(&id("a"), step, &[], guard, &mut effects);
        assert_eq!(effects, [Effect::Wait]);
        assert!(!b.voted());
    }
    let mut effects = Vec::new();
    b.receive(
        &id("a"),
        Msg::Accept {
            ballot,
            view: view("abc"),
        },
        &[],
        guard,
        &mut effects,
    );
    assert!(b.voted());
}

#[test]
fn strangers_impostors_and_absurd_rounds_are_ignored() {
    let mut b = Agreement::new(id("b"), &view("abc"));
    let fresh = b.clone();
    let mut effects = Vec::new();
    let ballot = |round, node| Ballot {
        round,
        node: id(node),
    };
    for (from, ballot) in [
        ("x", ballot(1, "x")),
        ("a", ballot(1, "c")),
        ("a", ballot(u64::MAX, "a")),
    ] {
        let prepare = Msg::Prepare {
            ballot: ballot.clone(),
            out: vec![],
        };
        b.receive(&id(from), prepare, &[], |_| true, &mut effects);
        b.receive(
            &id(from),
            Msg::Accept {
                ballot,
                view: view("b"),
            },
            &[],
            |_| true,
            &mut effects,
        );
    }
    assert_eq!((b, effects), (fresh, vec![]));
}

#[test]
fn a_promise_or_a_vote_for_another_ballot_does_not_count() {
    let mut a = Agreement::new(id("a"), &view("abc"));
    let mut effects = Vec::new();
    a.propose(view("ab"), &mut effects);
    a.propose(view("ac"), &mut effects);
    let ballot = |round| Ballot {
        round,
        node: id("a"),
    };
    let promise = |round| Msg::Promise {
        ballot: ballot(round),
        accepted: None,
    };
    let accepted = |round| Msg::Accepted {
        ballot: ballot(round),
    };
    for (late, current) in [(promise(1), promise(2)), (accepted(1), accepted(2))] {
        let mut receive = |from: &str, msg: &Msg| {
            let mut effects = Vec::new();
            a.receive(&id(from), msg.clone(), &[], |_| true, &mut effects);
            effects.len()
        };
        assert_eq!(receive("a", &current), 0);
        assert_eq!(receive("b", &late), 0, "{late:?}");
        assert_eq!(receive("b", &current), 1, "{current:?}");
    }
}

#[test]
fn one_ballot_gets_no_vote_for_a_second_view() {
    let mut b = Agreement::new(id("b"), &view("abc"));
    let ballot = Ballot {
        round: 1,
        node: id("a"),
    };
    for (desired, votes) in [("ab", 1), ("bc", 0), ("ab", 1)] {
        let accept = Msg::Accept {
            ballot: ballot.clone(),
            view: view(desired),
        };
        let mut effects = Vec::new();
        b.receive(&id("a"), accept, &[], |_| true, &mut effects);
        assert_eq!(effects.len(), votes, "{desired}");
    }
    assert_eq!(b.accepted, Some((ballot, view("ab"))));
}

#[test]
fn a_proposal_is_sent_again_to_those_that_did_not_answer() {
    let mut net = Net::new("abcd", 2);
    net.propose(0, &view("ab"));
    let mut effects = Vec::new();
    net.nodes[0].resend(&mut effects);
    let to: Vec<_> = effects
        .iter()
        .map(|e| matches!(e, Effect::Send { to, .. } if *to > id("b")))
        .collect();
    assert_eq!(to, [true, true]);
}
