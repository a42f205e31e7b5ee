//! S1 and J1 of `docs/internals/ARCHITECTURE.md`, and I2 and I3 for the calls beside them: in the
//! final states, sends, timers and jobs have taken effect at most once, in order, and only with
//! their cause. `stored_work.rs` checks that none is lost.
//!
//! Each fact of a handler follows the last fact of the state that the handler saw. So the facts
//! form a tree, and a final state names the branch that has survived all rollbacks.

use std::collections::{BTreeMap, BTreeSet};

use statekeeper_protocol::types::Key;

use super::super::workflows::messages::{Kind, Message, OnFailure};
use super::Verdict;

/// Identifies a fact. 0 precedes all facts.
pub type FactId = usize;

/// An effect of a handler.
#[derive(Debug)]
pub enum Fact {
    Handled(Message),
    /// It has made a send, a timer or a job.
    Made {
        message: Message,
        lane: Option<Lane>,
        on_failure: OnFailure,
    },
    /// It has cancelled or replaced this work, or an operator has discarded it.
    Cancelled(Message),
    /// An operator has retried this work.
    Retried(Message),
}

/// The messages of one actor that take effect in order.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Lane {
    SendsTo(Key),
    JobsNamed(String),
}

/// The outcome of a call, as its client knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CallEnd {
    Acknowledged,
    Durable,
    Refused,
}

#[derive(Debug, Default)]
pub struct Effects {
    /// Each fact, with the one before it.
    facts: Vec<(FactId, Fact)>,
    ids: u64,
    /// The calls with a known outcome, and when each began.
    calls: BTreeMap<Message, (u64, CallEnd)>,
    /// When a node last lost its memory without a handover, and when the nodes last needed their
    /// disks.
    lost_at: Option<u64>,
    recovered_at: Option<u64>,
}

impl Effects {
    /// An id for a message or an event.
    pub fn new_id(&mut self) -> u64 {
        self.ids += 1;
        self.ids
    }

    pub fn record(&mut self, previous: FactId, fact: Fact) -> FactId {
        self.facts.push((previous, fact));
        self.facts.len()
    }

    pub fn call_ends(&mut self, message: Message, began: u64, end: CallEnd) {
        self.calls.insert(message, (began, end));
    }

    pub fn memory_is_lost(&mut self, now: u64) {
        self.lost_at = Some(now);
    }

    pub fn recovers_from_disks(&mut self, now: u64) {
        self.recovered_at = Some(now);
    }

    /// Whether a change that was not durable, and was made after that time, may be gone.
    pub fn may_have_rolled_back(&self, since: u64) -> bool {
        self.lost_at.min(self.recovered_at) >= Some(since)
    }

    /// Checks the final states, given as the last fact of each actor. Without `allows_rollbacks`,
    /// no acknowledged call may be missing.
    pub fn verdict(&self, ends: &[FactId], allows_rollbacks: bool) -> Verdict {
        let mut handled = BTreeMap::new();
        let mut made = Vec::new();
        let mut retried_sends = BTreeSet::new();
        for (actor, last) in ends.iter().enumerate() {
            for (at, fact) in self.branch(*last) {
                match fact {
                    Fact::Handled(message) if handled.insert(*message, at).is_some() => {
                        return Err(format!("effects: {message:?} has taken effect twice"));
                    }
                    Fact::Made { message, lane, .. } => made.push((actor, lane, *message)),
                    Fact::Retried(send @ Message(Kind::Send, _)) => _ = retried_sends.insert(*send),
                    Fact::Handled(_) | Fact::Cancelled(_) | Fact::Retried(_) => {}
                }
            }
        }
        // By actor and lane: where the last message so far has taken effect.
        let mut latest = BTreeMap::new();
        for (actor, lane, message) in made {
            handled.remove(&Message(Kind::OrElse, message.1));
            handled.remove(&Message(Kind::Result, message.1));
            if let (Some(at), Some(lane)) = (handled.remove(&message), lane)
                && !retried_sends.contains(&message)
                && latest.insert((actor, lane), at) > Some(at)
            {
                return Err(format!("effects: {message:?} has overtaken earlier work"));
            }
        }
        if let Some(message) = handled.keys().find(|it| it.0 != Kind::Request) {
            return Err(format!(
                "effects: {message:?} has survived without its cause"
            ));
        }
        for (message, (began, end)) in &self.calls {
            let may_be_gone = allows_rollbacks && self.may_have_rolled_back(*began);
            match (end, handled.contains_key(message)) {
                (CallEnd::Refused, true) => {
                    return Err(format!("I3: {message:?} was refused, and has taken effect"));
                }
                (CallEnd::Acknowledged, false) if may_be_gone => {}
                (CallEnd::Acknowledged | CallEnd::Durable, false) => {
                    return Err(format!(
                        "I2: {message:?} of {began} was {end:?}, and is lost"
                    ));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The facts of the final states.
    pub fn surviving(&self, ends: &[FactId]) -> impl Iterator<Item = &Fact> {
        let facts = ends.iter().flat_map(|last| self.branch(*last));
        facts.map(|(_, fact)| fact)
    }

    /// The facts up to this one, the oldest first.
    fn branch(&self, last: FactId) -> impl Iterator<Item = (FactId, &Fact)> {
        let previous = |at: &FactId| Some(self.facts[at.checked_sub(1)?].0);
        let ids = std::iter::successors(Some(last), previous).filter(|at| *at > 0);
        let ids = Vec::from_iter(ids).into_iter().rev();
        ids.map(|at| (at, &self.facts[at - 1].1))
    }
}
