//! The evidence against a possible poison message: a request, a send, a timer or a job whose code
//! may crash or hang its node.
//!
//! ```text
//!   a node is lost ──▶ probation ──▶ attempt ──▶ isolated attempt ──▶ quarantine
//!                                     └─ ends ──────┴──▶ the evidence is dropped
//! ```
//!
//! Rule: **Poison messages** (retries).
//!
//! *Suspicion* is coarse, since it only slows a message down. Any message that may have been on a
//! lost node is *on probation*. It waits until one more crash costs no state. Its first attempt
//! after the loss needs only the resident barrier: `engine/epoch/resident.rs` has the argument.
//! Further attempts, which are far more likely to crash a node, wait until all copies are in place.
//!
//! *Evidence* is exact. Before an actor runs the handler of such a message, it backs up an
//! *attempt* that names the message and the node. It handles nothing else in between, and the
//! version with the handler's outcome removes the attempt. So an attempt that the next owner finds
//! was under way when its node lost the actor. It is evidence only if that node is gone, has not
//! stopped gracefully, and has not reported that it ran on without hanging. That report may come
//! late, so the evidence is judged again before each attempt. A node that leaves also withdraws the
//! attempts that its shutdown would cut off.
//!
//! A message is *quarantined* after two such attempts. Its first run had no attempt, so real poison
//! costs [`NODES_MAX`] nodes. Each run of a job is an attempt, so a job gets three.
//!
//! An attempt is a round trip longer than its handler, and other handlers run on its node. So a
//! crash may hit a harmless attempt. Three precautions keep that from happening twice:
//!
//! - The last attempt is *isolated*: its node begins no other attempt beside it.
//! - It waits for a second or two without a new view, since faults come in bursts.
//! - A cold start may have rolled back the end of an attempt. Such evidence earns the message one
//!   more attempt. It cannot be dropped, since each crash of a solo node is a cold start.
//!
//! A node that is evicted in a partition looks like a lost machine, so its attempt counts as
//! evidence until it rejoins. A request that cannot have its attempt in time gets `Overloaded`.
//!
//! This file touches no other state.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::conditions::ClusterConditions;
use super::defect::{Defect, Planted};
use super::types::{Epoch, NodeId, RequestId};

/// How many nodes a poison message crashes before it is quarantined.
pub const NODES_MAX: usize = 3;

/// The least time between a new view and an isolated attempt. Up to as much again is jitter.
const QUIET_MS: u64 = 1_000;

/// The most messages with attempts in one actor. A further one replaces the latest, so that the
/// others still reach their quarantine.
const MESSAGES_MAX: usize = 16;

/// After this time without an attempt, the evidence against a message is dropped. Its client has
/// stopped waiting, or its timer was cancelled.
const EVIDENCE_MS: u64 = 24 * 3_600_000;

/// The most bytes that a serialized attempt or message takes, without its name.
const ENTRY_BYTES: usize = 40;

/// The attempts of one message that have not ended, each with its node and its epoch.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Evidence(pub Vec<(NodeId, Epoch)>);

/// The next step for a message on probation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ruling {
    /// Copies are missing. The actor turns it away, and its sender or its home repeats it.
    Later,
    /// The actor holds it until all copies are in place, and the view is no longer new.
    Wait,
    /// The message gets an attempt.
    Attempt,
    /// The message gets an attempt beside which its node begins no other.
    Isolate,
    /// No handler gets it again.
    Quarantine,
}

/// Identifies a message among those of one actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum MessageId {
    /// A request, by the id of its client, or else by that of its node.
    Request(RequestId),
    /// A send, by its stream and a hash of its time and its call. In the stores of earlier
    /// releases, the number of the send may stand in place of the hash.
    Send(u64, u64),
    /// One round of a timer, by its name and its time.
    Timer(SmolStr, u64),
}

/// A request, a send or a timer that is about to reach its handler. `shard/suspicion.rs` builds
/// it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Candidate {
    /// Its id.
    pub id: MessageId,
    /// Whether it may have been on a lost node.
    pub(super) is_suspected: bool,
    /// Whether the node that has sent it has waited for the resident or the whole barrier.
    pub(super) has_waited: bool,
    /// The Unix time at which it could first reach a handler.
    pub(super) since_ms: u64,
}

/// The evidence against the requests, sends and timers of one actor. It is stored in the actor's
/// backup, each entry with the Unix time of its last change.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct AttemptLog(pub Vec<(MessageId, Evidence, u64)>);

impl Evidence {
    /// Drops the attempts that are no evidence, and rules on the next one. `limit` of them
    /// quarantine the message. `first_runs` is 1 if its first run was an attempt, and otherwise 0.
    pub fn judge(
        &mut self,
        limit: usize,
        first_runs: usize,
        conditions: &ClusterConditions,
        now_ms: u64,
        planted: Planted,
    ) -> Ruling {
        self.0.retain(|(node, _)| {
            let has_left = conditions.left.contains(node) && !planted.has(Defect::LeaveIsEvidence);
            let has_lived = conditions.has_lived(node) && !planted.has(Defect::EvictionIsEvidence);
            !conditions.members.contains(node) && !has_left && !has_lived
        });
        let is_in_doubt = self.0.iter().any(|it| it.1 < conditions.rolled_back_at());
        let limit = match planted.get() {
            Some(Defect::QuarantinedAtFirstLoss) => 1,
            Some(Defect::PoisonRetriedForever) => usize::MAX,
            Some(Defect::RollbackIsEvidence) => limit,
            _ => limit + usize::from(is_in_doubt),
        };
        // A view from the future means that the clock was set back.
        let view_ms = conditions.installed_ms;
        let is_quiet = !(view_ms..view_ms + QUIET_MS + view_ms % QUIET_MS).contains(&now_ms);
        let waits = self.awaits_repair(first_runs, conditions, planted);
        match self.0.len() {
            0 => Ruling::Attempt,
            _ if waits => Ruling::Wait,
            lost if lost >= limit => Ruling::Quarantine,
            lost if lost + 1 + usize::from(is_in_doubt) < limit => Ruling::Attempt,
            _ if is_quiet => Ruling::Isolate,
            _ => Ruling::Wait,
        }
    }

    /// This evidence, and an attempt that begins on this node.
    #[must_use]
    pub fn with_attempt(&self, conditions: &ClusterConditions) -> Self {
        let attempt = conditions.me.clone().map(|me| (me, conditions.epoch));
        Self(self.0.iter().cloned().chain(attempt).collect())
    }

    /// The names of the nodes, for a report.
    pub fn names(&self) -> String {
        let names = self.0.iter().map(|(node, _)| node.name.as_str());
        Vec::from_iter(names).join(", ")
    }

    /// How many bytes the evidence takes in a backup, at most.
    pub fn weight(&self) -> usize {
        let names = self.0.iter().map(|(node, _)| node.name.as_str().len());
        names.map(|len| len + ENTRY_BYTES).sum()
    }

    /// Whether too many copies are missing for the next attempt.
    fn awaits_repair(
        &self,
        first_runs: usize,
        conditions: &ClusterConditions,
        planted: Planted,
    ) -> bool {
        let is_first = self.0.len() <= first_runs || planted.has(Defect::PoisonRetriedBeforeRepair);
        let may_run = is_first && conditions.are_residents_repaired
            || planted.has(Defect::PoisonRetriedAtOnce);
        conditions.is_repairing && !may_run
    }
}

impl Candidate {
    /// Whether its attempt must be durable before the handler runs. A message from before a cold
    /// start may have caused that, and the next one would roll the attempt back. No message causes
    /// a graceful shutdown, but a solo node does not report one.
    pub fn needs_fsync(&self, conditions: &ClusterConditions) -> bool {
        let (epoch, loss_ms) = conditions.last_loss;
        let is_cold = conditions.rolled_back_at() >= epoch || conditions.members.len() == 1;
        conditions.has_stores && is_cold && !conditions.was_graceful && self.since_ms <= loss_ms
    }
}

impl AttemptLog {
    /// Rules on a message, and returns the evidence against it. None if it is not on probation.
    pub fn judge(
        &self,
        message: &Candidate,
        conditions: &ClusterConditions,
        now_ms: u64,
        planted: Planted,
    ) -> Option<(Ruling, Evidence)> {
        let known = self.0.iter().find(|it| it.0 == message.id);
        let known = known.map(|it| it.1.clone());
        let mut evidence = known.or_else(|| message.is_suspected.then(Evidence::default))?;
        let mut ruling = evidence.judge(NODES_MAX - 1, 0, conditions, now_ms, planted);
        if planted.has(Defect::BlamedWithoutAttempt) {
            ruling = Ruling::Quarantine;
        }
        let waits = !message.has_waited && evidence.awaits_repair(0, conditions, planted);
        Some((if waits { Ruling::Later } else { ruling }, evidence))
    }

    /// Whether there is evidence against a message.
    pub fn contains(&self, id: &MessageId) -> bool {
        self.0.iter().any(|(known, ..)| known == id)
    }

    /// Replaces the evidence against a message.
    pub fn set(&mut self, id: &MessageId, evidence: Evidence, now_ms: u64) {
        let is_recent = |changed_ms: u64| changed_ms.abs_diff(now_ms) < EVIDENCE_MS;
        self.0.retain(|it| it.0 != *id && is_recent(it.2));
        if !evidence.0.is_empty() {
            self.0.truncate(MESSAGES_MAX - 1);
            self.0.push((id.clone(), evidence, now_ms));
        }
    }

    /// How many bytes the log takes in a backup, at most.
    pub fn weight(&self) -> usize {
        let weight = |(id, evidence, _): &(_, Evidence, _)| match id {
            MessageId::Timer(name, _) => ENTRY_BYTES + name.len() + evidence.weight(),
            MessageId::Request(_) | MessageId::Send(..) => ENTRY_BYTES + evidence.weight(),
        };
        self.0.iter().map(weight).sum()
    }
}
