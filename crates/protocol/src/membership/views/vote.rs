//! Runs Paxos for the next view, guarded by the lease: a vote waits until the lease promises to the
//! members that it evicts have expired.
//!
//! Rule: **Guarded vote** (views).
//!
//! [`Vote`] owns the agreement of one epoch, and the deferred Paxos message (a *step*). [`Voter`]
//! lists what the rule may touch. It returns the decided view, and installs nothing.

use std::collections::{BTreeSet, VecDeque};

use super::turn::Move;
use crate::agreement::{self, Agreement};
use crate::defect::Planted;
use crate::lease::Lease;
use crate::membership::facts::Facts;
use crate::membership::interface::{Effect, send};
use crate::membership::messages::Msg;
use crate::types::{Millis, NodeId};
use crate::view::View;

/// The steps yet to be delivered to this node's own agreement, each with its sender.
type Steps = VecDeque<(NodeId, agreement::Msg)>;

/// This node's state in the vote on the view after the installed one.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Vote {
    agreement: Agreement,
    deferred: Option<Deferred>,
}

/// A step that is deferred until the lease allows it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Deferred {
    at: Millis,
    from: NodeId,
    step: agreement::Msg,
}

impl Vote {
    pub(crate) fn new(facts: &Facts) -> Self {
        let mut agreement = Agreement::new(facts.me.id.clone(), &facts.view);
        agreement.plant(facts.planted);
        Self {
            agreement,
            deferred: None,
        }
    }

    pub(crate) fn plant(&mut self, planted: Planted) {
        self.agreement.plant(planted);
    }

    pub(crate) fn agreement(&self) -> &Agreement {
        &self.agreement
    }

    /// Whether a step is deferred until the lease allows it.
    pub(crate) fn is_waiting(&self) -> bool {
        self.deferred.is_some()
    }

    /// See [`Agreement::let_survivors_decide`].
    pub(crate) fn let_survivors_decide(&mut self, all_follow: bool) {
        self.agreement.let_survivors_decide(all_follow);
    }

    /// Defers a step until the lease allows it. Of several steps, only the one with the highest
    /// ballot is kept.
    fn defer(&mut self, at: Millis, from: &NodeId, step: &agreement::Msg) {
        let ballot = |step: &agreement::Msg| match step {
            agreement::Msg::Prepare { ballot, .. }
            | agreement::Msg::Promise { ballot, .. }
            | agreement::Msg::Accept { ballot, .. }
            | agreement::Msg::Accepted { ballot } => ballot.clone(),
        };
        if self
            .deferred
            .as_ref()
            .is_none_or(|d| ballot(&d.step) <= ballot(step))
        {
            self.deferred = Some(Deferred {
                at,
                from: from.clone(),
                step: step.clone(),
            });
        }
    }
}

/// Runs the agreement. Each function returns the next view if it is decided now.
pub(crate) struct Voter<'a> {
    pub(crate) vote: &'a mut Vote,
    pub(crate) lease: &'a mut Lease,
    pub(crate) facts: &'a Facts,
    /// The dead members that had handed over. Every outgoing step carries them.
    pub(crate) handed_over: &'a BTreeSet<NodeId>,
    pub(crate) out: &'a mut Vec<Effect>,
}

impl Voter<'_> {
    /// Handles the step of another member.
    pub(crate) fn on_step(&mut self, from: &NodeId, step: agreement::Msg) -> Option<View> {
        self.receive(Steps::from([(from.clone(), step)]), self.facts.now)
    }

    /// Counts the votes again, since fewer may be a quorum after a death.
    pub(crate) fn on_death(&mut self) -> Option<View> {
        let (agreement, mut effects) = (&mut self.vote.agreement, Vec::new());
        // Whether all known nodes follow must be established again: the dead node may begin a new
        // incarnation.
        agreement.let_survivors_decide(false);
        agreement.reconsider(self.facts.dead.ids(), &mut effects);
        self.perform(effects)
    }

    /// Makes a move as a proposer.
    pub(crate) fn make(&mut self, next: Move) -> Option<View> {
        let (agreement, mut effects) = (&mut self.vote.agreement, Vec::new());
        match next {
            Move::Propose(view) => agreement.propose(view, &mut effects),
            Move::Resend => agreement.resend(&mut effects),
            Move::Abandon => agreement.abandon(),
        }
        self.perform(effects)
    }

    /// Retries the deferred step, unless it is so old that its proposer may have abandoned it.
    pub(crate) fn retry_deferred(&mut self) -> Option<View> {
        let Deferred { at, from, step } = self.vote.deferred.take()?;
        if self.facts.now - at >= self.facts.timings().suspicion {
            return None;
        }
        self.receive(Steps::from([(from, step)]), at)
    }

    /// Handles `steps`, and all steps that this node then sends to itself. `at` is when the first
    /// step arrived.
    fn receive(&mut self, mut steps: Steps, at: Millis) -> Option<View> {
        let (now, dead) = (self.facts.now, self.facts.dead.ids());
        while let Some((from, step)) = steps.pop_front() {
            self.withhold_for(&step);
            if self.is_against_me(&step) {
                continue;
            }
            let (agreement, mut effects) = (&mut self.vote.agreement, Vec::new());
            let may_evict = |ids: &[NodeId]| self.lease.may_evict(now, ids, dead);
            agreement.receive(&from, step.clone(), dead, may_evict, &mut effects);
            if agreement.voted() {
                self.lease.vote();
            }
            for effect in effects {
                match effect {
                    agreement::Effect::Wait => self.vote.defer(at, &from, &step),
                    agreement::Effect::Decided(view) => return Some(view),
                    agreement::Effect::Send { to, msg } => self.pass(&to, msg, &mut steps),
                    agreement::Effect::Broadcast(msg) => self.pass_all(&msg, &mut steps),
                }
            }
        }
        None
    }

    /// Carries out effects of the agreement that do not come from a received step.
    fn perform(&mut self, effects: Vec<agreement::Effect>) -> Option<View> {
        let mut steps = Steps::new();
        for effect in effects {
            match effect {
                agreement::Effect::Wait => {} // only a received step waits
                agreement::Effect::Decided(view) => return Some(view),
                agreement::Effect::Send { to, msg } => self.pass(&to, msg, &mut steps),
                agreement::Effect::Broadcast(msg) => self.pass_all(&msg, &mut steps),
            }
        }
        self.receive(steps, self.facts.now)
    }

    /// Sends a step to another member, or queues it for this node itself.
    fn pass(&mut self, to: &NodeId, step: agreement::Msg, own: &mut Steps) {
        let Facts { me, view, dead, .. } = self.facts;
        if *to == me.id {
            return own.push_back((to.clone(), step));
        }
        let dead = dead.ids().iter().filter(|id| view.contains(id));
        let agree = Msg::Agree {
            epoch: view.epoch,
            dead: dead.cloned().collect(),
            handed_over: self.handed_over.iter().cloned().collect(),
            step,
        };
        self.out.push(send(to, agree));
    }

    fn pass_all(&mut self, step: &agreement::Msg, own: &mut Steps) {
        for to in self.facts.view.ids() {
            self.pass(to, step.clone(), own);
        }
    }

    /// Whether to ignore a Prepare that evicts this node. The remaining members should be a quorum
    /// without it. If they are not, one of them has just died, and with this node's vote the
    /// cluster would lose two nodes instead of one. A leaver votes once it has handed over. An
    /// Accept is never ignored, since its view may be decided already.
    fn is_against_me(&self, step: &agreement::Msg) -> bool {
        let has_handed_over =
            self.facts.view.leaving.contains(&self.facts.me.id) && self.facts.synced;
        match step {
            agreement::Msg::Prepare { out, .. } => {
                out.contains(&self.facts.me.id) && !has_handed_over
            }
            agreement::Msg::Promise { .. }
            | agreement::Msg::Accept { .. }
            | agreement::Msg::Accepted { .. } => false,
        }
    }

    /// Withholds pongs for a while from the members that a proposal evicts, so that the lease
    /// promises to them expire.
    fn withhold_for(&mut self, step: &agreement::Msg) {
        let until = self.facts.now + self.facts.timings().suspicion;
        match step {
            agreement::Msg::Prepare { out, .. } => self.lease.withhold(out, until),
            agreement::Msg::Accept { view, .. } => self
                .lease
                .withhold(&self.vote.agreement.evicted(view), until),
            agreement::Msg::Promise { .. } | agreement::Msg::Accepted { .. } => {}
        }
    }
}

#[cfg(test)]
mod tests {
    //! Tests when a node votes, and what its vote does to its lease.

    use crate::membership::tests::*;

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
}
