//! P1 of `docs/internals/ARCHITECTURE.md`: a request, a send, a timer or a job is quarantined only
//! if its own handler was running on a node when that node died or hung. And a message whose
//! handler always kills its node stops after a few nodes.
//!
//! There is one exception, since no survivor can tell it apart. An attempt is a round trip longer
//! than its handler, and two faults may hit just those round trips.

use std::collections::{BTreeMap, BTreeSet};

use statekeeper_protocol::attempts::NODES_MAX;

use super::super::workflows::messages::Message;
use super::Verdict;

/// The ground truth about the messages, which no node can know.
#[derive(Debug, Default)]
pub struct Poison {
    /// The messages whose handlers were running when their nodes died or hung.
    evidence: BTreeSet<Message>,
    /// How many attempts of each message were open at such a moment.
    attempts: BTreeMap<Message, usize>,
    /// How many nodes each poison message has killed.
    kills: BTreeMap<Message, usize>,
    quarantined: BTreeSet<Message>,
}

impl Poison {
    pub fn was_running(&mut self, message: Message) {
        self.evidence.insert(message);
    }

    pub fn was_attempted(&mut self, message: Message) {
        *self.attempts.entry(message).or_default() += 1;
    }

    /// The handler of a poison message kills its node. A cold start earns it one more.
    pub fn kills(&mut self, message: Message, after_cold_start: bool) -> Verdict {
        let kills = self.kills.entry(message).or_default();
        *kills += 1;
        match *kills <= NODES_MAX + usize::from(after_cold_start) {
            true => Ok(()),
            false => Err(format!("P1: {message:?} has killed {kills} nodes")),
        }
    }

    pub fn quarantined(&mut self, message: Message) -> Verdict {
        self.quarantined.insert(message);
        match self.evidence.contains(&message) || self.attempts.get(&message) >= Some(&2) {
            true => Ok(()),
            false => Err(format!("P1: {message:?} is quarantined without evidence")),
        }
    }

    pub fn is_quarantined(&self, message: Message) -> bool {
        self.quarantined.contains(&message)
    }

    /// Whether a message that has killed nodes is quarantined.
    pub fn has_stopped_poison(&self) -> bool {
        self.kills.keys().any(|it| self.is_quarantined(*it))
    }
}
