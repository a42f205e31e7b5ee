//! Consensus on the next view: one instance of single-decree Paxos (Lamport, "Paxos made simple",
//! 2001), whose acceptors are the members of the installed view. Promises and accepted views are
//! not persisted. That is safe because a restarted process is a new incarnation, which has no vote
//! in this instance.
//!
//! ```text
//! proposer        Prepare{b, out}      Accept{b, view}        decided
//!     │  ─────────────▶  │  ─────────────▶  │  ─────────────▶  (ViewIs, by gossip)
//! acceptors       Promise{b, accepted}   Accepted{b}
//! ```
//!
//! The lease guards the votes (see [`super::lease`]). *Safety* needs the guard only at `Accept`,
//! the vote that counts for a view: an acceptor accepts no view that evicts a member to which it
//! has an unexpired lease promise. For *liveness*, `Prepare` already names the members that the
//! proposer wants to evict. An acceptor stops ponging them at once, and promises the ballot only
//! after its lease promises to them have expired. So it keeps ponging the other members during that
//! wait. Phase 2 needs no further wait, unless the value rule substituted another view.
//!
//! Rule: **Agreement** (views).
//!
//! [`Agreement`] owns the ballots, the accepted view and the proposal. Its caller supplies the
//! known dead, and the evictions that the lease allows.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::defect::{Defect, Planted};
use super::types::NodeId;
use super::view::View;

/// Higher rounds are ignored: no correct node reaches them, and nobody could outbid the maximum
/// round.
const ROUND_MAX: u64 = 1 << 48;

/// A proposal number. Two proposers never share one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Ballot {
    /// Greater than every round that the proposer has seen.
    pub round: u64,
    /// The proposer.
    pub node: NodeId,
}

/// A Paxos message (a *step*) between members.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Msg {
    /// Phase 1: the proposer asks for the right to propose.
    Prepare {
        /// The proposer's ballot.
        ballot: Ballot,
        /// The members that the proposer wants to evict. They get no more pongs, so that the lease
        /// promises to them expire.
        out: Vec<NodeId>,
    },
    /// The sender will not vote for a lower ballot. To the proposer of a lower ballot this is a
    /// rejection (nack), which names the ballot to outbid.
    Promise {
        /// The ballot promised.
        ballot: Ballot,
        /// The last view that the sender accepted, which may be decided already.
        accepted: Option<(Ballot, View)>,
    },
    /// Phase 2: the proposer asks for votes.
    Accept {
        /// The proposer's ballot.
        ballot: Ballot,
        /// The accepted view with the highest ballot among the promises, or else the proposer's
        /// desired view.
        view: View,
    },
    /// The sender voted for the view of that ballot.
    Accepted {
        /// The ballot.
        ballot: Ballot,
    },
}

/// An action for the caller to carry out.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Effect {
    /// Send to one member, which can be this node itself.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        msg: Msg,
    },
    /// Send to every member, this node included: its own vote counts like any other.
    Broadcast(Msg),
    /// The lease does not yet allow the vote that the received message asks for. Deliver the
    /// message again later.
    Wait,
    /// This view is decided.
    Decided(View),
}

/// One node's Paxos state for one epoch: always an acceptor, sometimes also a proposer.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Agreement {
    me: NodeId,
    acceptors: Vec<NodeId>,
    /// The highest round seen, including this node's own.
    round: u64,
    promised: Option<Ballot>,
    accepted: Option<(Ballot, View)>,
    proposal: Option<Proposal>,
    /// Whether the surviving members may decide, however few they are; see
    /// [`Agreement::let_survivors_decide`].
    survivors_decide: bool,
    planted: Planted,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Proposal {
    ballot: Ballot,
    desired: View,
    outbid: bool,
    phase: Phase,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Phase {
    Promises(BTreeMap<NodeId, Option<(Ballot, View)>>),
    Votes { view: View, votes: BTreeSet<NodeId> },
}

/// Whether `votes` are a quorum of `members`: a majority, or exactly half if all the others are
/// known dead. Only members' votes count. `me`, the node that counts, must be among the voters: it
/// is alive, so the other half cannot know it dead and decide too. A non-member could otherwise
/// decide with the votes of one half after all of that half had died.
pub fn is_quorum<'a>(
    me: &NodeId,
    members: &[NodeId],
    votes: impl Iterator<Item = &'a NodeId>,
    dead: &[NodeId],
    planted: Planted,
) -> bool {
    let votes: BTreeSet<&NodeId> = votes.filter(|v| members.contains(v)).collect();
    if !votes.contains(me) && !planted.has(Defect::Outsider) {
        return false;
    }
    let twice = 2 * votes.len();
    let others_dead = || {
        members
            .iter()
            .filter(|m| !votes.contains(m))
            .all(|m| dead.contains(m))
    };
    let half = twice == members.len() || planted.has(Defect::UnboundedDead) && twice > 0;
    twice > members.len() || (half && (others_dead() || planted.has(Defect::Half)))
}

impl Agreement {
    /// Creates the instance in which the members of `view` decide the next view.
    pub fn new(me: NodeId, view: &View) -> Self {
        let acceptors = view.ids().cloned().collect();
        Self {
            me,
            acceptors,
            round: 0,
            promised: None,
            accepted: None,
            proposal: None,
            survivors_decide: false,
            planted: Planted::NONE,
        }
    }

    /// Sets whether all nodes outside this view follow this node, each in its current incarnation.
    /// While they do, the members that are not known dead can decide unanimously even if they are
    /// fewer than half: no node is left that could know of another decision.
    pub fn let_survivors_decide(&mut self, all_follow: bool) {
        self.survivors_decide = all_follow;
    }

    /// Plants a defect. Only builds with debug assertions have defects.
    #[doc(hidden)]
    pub fn plant(&mut self, planted: impl Into<Planted>) {
        self.planted = planted.into();
    }

    /// Whether this node has voted. If so, it sends no pongs and does not count itself for its
    /// lease until it installs the next view.
    pub fn voted(&self) -> bool {
        self.promised.is_some()
    }

    /// The view that this node accepted last. It may be decided already.
    pub fn accepted(&self) -> Option<&View> {
        self.accepted.as_ref().map(|(_, view)| view)
    }

    /// Whether this node has a proposal in progress.
    pub fn proposing(&self) -> bool {
        self.proposal.is_some()
    }

    /// The desired view of this node's proposal. Paxos may decide a different one.
    pub fn desired(&self) -> Option<&View> {
        self.proposal.as_ref().map(|p| &p.desired)
    }

    /// Whether this node has seen a higher ballot than that of its own proposal.
    pub fn outbid(&self) -> bool {
        self.proposal.as_ref().is_some_and(|p| p.outbid)
    }

    /// The members that `view` evicts.
    pub fn evicted(&self, view: &View) -> Vec<NodeId> {
        self.acceptors
            .iter()
            .filter(|id| !view.contains(id))
            .cloned()
            .collect()
    }

    /// Starts a proposal under a new ballot, replacing any earlier proposal of this node.
    pub fn propose(&mut self, desired: View, effects: &mut Vec<Effect>) {
        if !self.is_acceptor(&self.me) {
            return;
        }
        self.round += 1;
        let ballot = Ballot {
            round: self.round,
            node: self.me.clone(),
        };
        let out = self.evicted(&desired);
        let phase = Phase::Promises(BTreeMap::new());
        self.proposal = Some(Proposal {
            ballot: ballot.clone(),
            desired,
            outbid: false,
            phase,
        });
        effects.push(Effect::Broadcast(Msg::Prepare { ballot, out }));
    }

    /// Retransmits the current phase's message to the members that have not answered.
    pub fn resend(&self, effects: &mut Vec<Effect>) {
        let Some(Proposal {
            ballot,
            desired,
            phase,
            ..
        }) = &self.proposal
        else {
            return;
        };
        let (msg, answered): (Msg, BTreeSet<&NodeId>) = match phase {
            Phase::Promises(promises) => (
                Msg::Prepare {
                    ballot: ballot.clone(),
                    out: self.evicted(desired),
                },
                promises.keys().collect(),
            ),
            Phase::Votes { view, votes } => (
                Msg::Accept {
                    ballot: ballot.clone(),
                    view: view.clone(),
                },
                votes.iter().collect(),
            ),
        };
        let silent = self.acceptors.iter().filter(|id| !answered.contains(id));
        effects.extend(silent.map(|to| Effect::Send {
            to: to.clone(),
            msg: msg.clone(),
        }));
    }

    /// Drops this node's proposal. The votes that this node has cast stay valid.
    pub fn abandon(&mut self) {
        self.proposal = None;
    }

    /// Handles a received message. `dead` lists the known dead. `may_evict` returns whether the
    /// lease allows a vote that evicts the given members.
    pub fn receive(
        &mut self,
        from: &NodeId,
        msg: Msg,
        dead: &[NodeId],
        may_evict: impl Fn(&[NodeId]) -> bool,
        effects: &mut Vec<Effect>,
    ) {
        if !self.is_acceptor(from) || !self.is_acceptor(&self.me) {
            return;
        }
        match msg {
            Msg::Prepare { ballot, out } => self.on_prepare(from, ballot, &out, may_evict, effects),
            Msg::Promise { ballot, accepted } => {
                self.on_promise(from, ballot, accepted, dead, effects)
            }
            Msg::Accept { ballot, view } => self.on_accept(from, ballot, view, may_evict, effects),
            Msg::Accepted { ballot } => self.on_accepted(from, &ballot, dead, effects),
        }
    }

    /// Only members propose, vote and count votes.
    fn is_acceptor(&self, id: &NodeId) -> bool {
        self.acceptors.contains(id) || self.planted.has(Defect::Outsider)
    }

    /// Counts the promises or votes, and advances the proposal if they are a quorum. Also called
    /// when another member becomes known dead.
    pub fn reconsider(&mut self, dead: &[NodeId], effects: &mut Vec<Effect>) {
        let survivors_decide = self.survivors_decide;
        let are_survivors = |votes: &BTreeSet<&NodeId>| {
            let mut others = self.acceptors.iter().filter(|id| !votes.contains(id));
            survivors_decide && votes.contains(&self.me) && others.all(|id| dead.contains(id))
        };
        let Some(Proposal {
            ballot,
            desired,
            phase,
            ..
        }) = &mut self.proposal
        else {
            return;
        };
        match phase {
            Phase::Promises(promises) => {
                let quorum = is_quorum(
                    &self.me,
                    &self.acceptors,
                    promises.keys(),
                    dead,
                    self.planted,
                );
                let survivors = !quorum && are_survivors(&promises.keys().collect());
                if !quorum && !survivors && !self.planted.has(Defect::NoPhase1) {
                    return;
                }
                // The value rule: a view that may be decided already must be proposed again.
                // Survivors without a quorum ignore accepted views. All of them have promised, so
                // none has installed such a view, and it might evict survivors in favour of the
                // dead.
                let accepted = promises.values().flatten();
                let highest = match self.planted.has(Defect::LowestAccepted) {
                    true => accepted.min_by(|a, b| a.0.cmp(&b.0)),
                    false => accepted.max_by(|a, b| a.0.cmp(&b.0)),
                };
                let highest = highest.filter(|_| !survivors);
                let view = highest.map_or_else(|| desired.clone(), |(_, view)| view.clone());
                effects.push(Effect::Broadcast(Msg::Accept {
                    ballot: ballot.clone(),
                    view: view.clone(),
                }));
                *phase = Phase::Votes {
                    view,
                    votes: BTreeSet::new(),
                };
            }
            Phase::Votes { view, votes } => {
                if is_quorum(&self.me, &self.acceptors, votes.iter(), dead, self.planted)
                    || are_survivors(&votes.iter().collect())
                {
                    effects.push(Effect::Decided(view.clone()));
                    self.proposal = None;
                }
            }
        }
    }

    fn on_prepare(
        &mut self,
        from: &NodeId,
        ballot: Ballot,
        out: &[NodeId],
        may_evict: impl Fn(&[NodeId]) -> bool,
        effects: &mut Vec<Effect>,
    ) {
        if ballot.node != *from || !self.admissible(&ballot, from, effects) {
            return;
        }
        if self
            .accepted
            .as_ref()
            .is_some_and(|(accepted, _)| *accepted == ballot)
        {
            return; // a late duplicate: the proposer is in phase 2 already
        }
        if !may_evict(out) {
            return effects.push(Effect::Wait);
        }
        self.promised = Some(ballot.clone());
        let msg = Msg::Promise {
            ballot,
            accepted: self.accepted.clone(),
        };
        effects.push(Effect::Send {
            to: from.clone(),
            msg,
        });
    }

    fn on_promise(
        &mut self,
        from: &NodeId,
        ballot: Ballot,
        accepted: Option<(Ballot, View)>,
        dead: &[NodeId],
        effects: &mut Vec<Effect>,
    ) {
        self.see(&ballot);
        match &mut self.proposal {
            Some(Proposal {
                ballot: mine,
                phase: Phase::Promises(promises),
                ..
            }) if *mine == ballot => {
                promises.entry(from.clone()).or_insert(accepted);
                self.reconsider(dead, effects);
            }
            Some(_) | None => {} // late, or a rejection
        }
    }

    fn on_accept(
        &mut self,
        from: &NodeId,
        ballot: Ballot,
        view: View,
        may_evict: impl Fn(&[NodeId]) -> bool,
        effects: &mut Vec<Effect>,
    ) {
        if ballot.node != *from || !self.admissible(&ballot, from, effects) {
            return;
        }
        if self
            .accepted
            .as_ref()
            .is_some_and(|(accepted, other)| *accepted == ballot && *other != view)
        {
            return; // one ballot, two views: no correct proposer does that
        }
        if !may_evict(&self.evicted(&view)) {
            return effects.push(Effect::Wait);
        }
        self.promised = Some(ballot.clone());
        self.accepted = Some((ballot.clone(), view));
        effects.push(Effect::Send {
            to: from.clone(),
            msg: Msg::Accepted { ballot },
        });
    }

    fn on_accepted(
        &mut self,
        from: &NodeId,
        ballot: &Ballot,
        dead: &[NodeId],
        effects: &mut Vec<Effect>,
    ) {
        match &mut self.proposal {
            Some(Proposal {
                ballot: mine,
                phase: Phase::Votes { votes, .. },
                ..
            }) if mine == ballot => {
                votes.insert(from.clone());
                self.reconsider(dead, effects);
            }
            Some(_) | None => {}
        }
    }

    /// Whether this node may vote in `ballot`. If it has promised a higher ballot, it sends the
    /// proposer a rejection.
    fn admissible(&mut self, ballot: &Ballot, from: &NodeId, effects: &mut Vec<Effect>) -> bool {
        if ballot.round > ROUND_MAX {
            return false;
        }
        self.see(ballot);
        match &self.promised {
            Some(promised) if promised > ballot => {
                let msg = Msg::Promise {
                    ballot: promised.clone(),
                    accepted: None,
                };
                effects.push(Effect::Send {
                    to: from.clone(),
                    msg,
                });
                false
            }
            Some(_) | None => true,
        }
    }

    fn see(&mut self, ballot: &Ballot) {
        if ballot.round > ROUND_MAX {
            return;
        }
        self.round = self.round.max(ballot.round);
        if let Some(proposal) = &mut self.proposal {
            proposal.outbid |= *ballot > proposal.ballot;
        }
    }
}

#[cfg(test)]
mod tests {
    //! Step-by-step tests of Paxos. `tests/model/views.rs` explores all message orders.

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

    fn ballot(round: u64, node: &str) -> Ballot {
        let node = id(node);
        Ballot { round, node }
    }

    fn prepare(ballot: &Ballot, out: &[&str]) -> Msg {
        let (ballot, out) = (ballot.clone(), out.iter().map(|name| id(name)).collect());
        Msg::Prepare { ballot, out }
    }

    fn accept(ballot: &Ballot, names: &str) -> Msg {
        let (ballot, view) = (ballot.clone(), view(names));
        Msg::Accept { ballot, view }
    }

    /// One [`Agreement`] for each of `names`, of which the first `up` run. Every message arrives,
    /// in order.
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
                    Effect::Broadcast(msg) => {
                        (0..self.up).for_each(|to| self.deliver(&from, to, &msg))
                    }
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
        let ballot = ballot(1, "c");
        // c's proposal reached b, and c died.
        net.deliver(&id("c"), 1, &prepare(&ballot, &["a"]));
        net.deliver(&id("c"), 1, &accept(&ballot, "bc"));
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
        let low = ballot(1, "a");
        net.deliver(&id("c"), 1, &prepare(&ballot(2, "c"), &[]));
        net.deliver(&id("a"), 1, &accept(&low, "ab"));
        assert_eq!(net.nodes[1].accepted, None);
    }

    #[test]
    fn a_vote_waits_for_the_promises_to_those_it_evicts() {
        let mut b = Agreement::new(id("b"), &view("abc"));
        let ballot = ballot(1, "a");
        let guard = |out: &[NodeId]| !out.contains(&id("c"));
        for step in [prepare(&ballot, &["c"]), accept(&ballot, "ab")] {
            let mut effects = Vec::new();
            b.receive(&id("a"), step, &[], guard, &mut effects);
            assert_eq!(effects, [Effect::Wait]);
            assert!(!b.voted());
        }
        let mut effects = Vec::new();
        b.receive(&id("a"), accept(&ballot, "abc"), &[], guard, &mut effects);
        assert!(b.voted());
    }

    #[test]
    fn strangers_impostors_and_absurd_rounds_are_ignored() {
        let mut b = Agreement::new(id("b"), &view("abc"));
        let fresh = b.clone();
        let mut effects = Vec::new();
        for (from, ballot) in [
            ("x", ballot(1, "x")),
            ("a", ballot(1, "c")),
            ("a", ballot(u64::MAX, "a")),
        ] {
            b.receive(
                &id(from),
                prepare(&ballot, &[]),
                &[],
                |_| true,
                &mut effects,
            );
            b.receive(&id(from), accept(&ballot, "b"), &[], |_| true, &mut effects);
        }
        assert_eq!((b, effects), (fresh, vec![]));
    }

    #[test]
    fn a_promise_or_a_vote_for_another_ballot_does_not_count() {
        let mut a = Agreement::new(id("a"), &view("abc"));
        let mut effects = Vec::new();
        a.propose(view("ab"), &mut effects);
        a.propose(view("ac"), &mut effects);
        let promise = |round| Msg::Promise {
            ballot: ballot(round, "a"),
            accepted: None,
        };
        let accepted = |round| Msg::Accepted {
            ballot: ballot(round, "a"),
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
        let ballot = ballot(1, "a");
        for (desired, votes) in [("ab", 1), ("bc", 0), ("ab", 1)] {
            let mut effects = Vec::new();
            b.receive(
                &id("a"),
                accept(&ballot, desired),
                &[],
                |_| true,
                &mut effects,
            );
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
}
