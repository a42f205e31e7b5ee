//! D1 of `docs/internals/ARCHITECTURE.md`: what has reached the disks of its owner and its keepers
//! is never rolled back. So a state does not get older, a deleted actor does not return, and no
//! version is used twice. An acknowledged change is rolled back only when the nodes recover from
//! disks that missed it. A call whose key was unavailable is not executed.
//!
//! A degraded cluster may let a client read a change that a keeper has refused, and that was never
//! acknowledged. Such a read is *tentative*: it may be rolled back, but only with a reported loss.
//!
//! If a store was harmed, or an operator has acted, the disks may lose data. Then every member
//! reports the loss until an operator accepts it. A node may report it a moment after another one
//! has answered. So this invariant collects such losses, and checks them at the end.

use std::collections::{BTreeMap, BTreeSet};

use statekeeper_protocol::outage::ReportedLoss;
use statekeeper_protocol::types::Epoch;

use super::{OpId, Verdict};

/// For how long an unanswered deletion may still be executed, once its node has it.
const LATE_MS: u64 = 15_000;

/// A state that a client has read.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    pub key: usize,
    /// When the client asked.
    pub at: u64,
    pub log: Vec<OpId>,
    /// The operations that were seen before an acknowledged deletion.
    pub deleted: BTreeSet<OpId>,
}

#[derive(Debug, Default)]
pub struct OnDisk {
    /// For each key, the latest state that is on its disks.
    floors: BTreeMap<usize, Seen>,
    /// For each key, the last state that was read, and the changes that were acknowledged since.
    acknowledged: BTreeMap<usize, Vec<Seen>>,
    /// The writes that were acknowledged.
    writes: BTreeSet<OpId>,
    /// For each key, its last read, if that was tentative.
    tentative: BTreeMap<usize, Seen>,
    /// Until when a disk may have missed what its node had in memory.
    missed_until: u64,
    /// The value of `missed_until` when the nodes last recovered from their disks.
    excused_until: u64,
    /// Whether not even such a recovery may lose a change.
    pub excuses_nothing: bool,
    /// For each key, until when each deletion that was sent may be executed.
    deletions: BTreeMap<usize, BTreeMap<OpId, u64>>,
    /// The key and the operation of each deletion, by its token.
    deletion_tokens: BTreeMap<u64, (usize, OpId)>,
    /// The operations whose keys were unavailable.
    rejected: BTreeSet<OpId>,
    /// The latest epoch in which a client was answered, and when.
    answered: (Epoch, u64),
    /// Violations, each of which is excused if a loss is reported after its time.
    wrong: Vec<(u64, String)>,
    /// When a loss was last reported.
    pub reported_at: Option<u64>,
    /// When an operator last accepted a loss.
    pub accepted_at: Option<u64>,
}

impl OnDisk {
    pub fn is_written(&mut self, seen: Seen) {
        let floor = self.floors.entry(seen.key).or_default();
        if floor.at <= seen.at {
            *floor = seen;
        }
    }

    /// A client's write or deletion is acknowledged.
    pub fn is_acknowledged(&mut self, change: Seen) {
        self.writes.extend(&change.log);
        let changes = self.acknowledged.entry(change.key).or_default();
        changes.push(change);
    }

    /// A client learns that its key is unavailable.
    pub fn is_rejected(&mut self, key: usize, op: OpId) {
        self.rejected.insert(op);
        self.deletions.entry(key).or_default().remove(&op);
    }

    /// A client sends a deletion, with its key and its operation.
    pub fn asks_to_delete(&mut self, token: u64, deletion: (usize, OpId), now: u64) {
        self.deletion_tokens.insert(token, deletion);
        self.receives_call(token, now);
    }

    /// A shard gets a call. If its node was paused, the client may have sent it long ago.
    pub fn receives_call(&mut self, token: u64, now: u64) {
        if let Some(&(key, op)) = self.deletion_tokens.get(&token) {
            self.may_delete(key, op, now + LATE_MS);
        }
    }

    /// That deletion may be executed until then.
    pub fn may_delete(&mut self, key: usize, op: OpId, until: u64) {
        self.deletions.entry(key).or_default().insert(op, until);
    }

    /// A node dies, or its disk is too slow for its last checkpoint: a disk may lack the changes
    /// until then.
    pub fn may_miss_changes(&mut self, until: u64) {
        if !self.excuses_nothing {
            self.missed_until = self.missed_until.max(until);
        }
    }

    /// Whether a state ends with a write that was acknowledged, so that all keepers have it.
    pub fn is_replicated(&self, seen: &Seen) -> bool {
        seen.log.last().is_some_and(|op| self.writes.contains(op))
    }

    /// Checks a read. `may_lose`: whether a store was harmed, or an operator has acted.
    pub fn reads(&mut self, now: &Seen, is_tentative: bool, may_lose: bool) -> Verdict {
        let Seen { key, at, log, .. } = now;
        if let Some(op) = log.iter().find(|op| self.rejected.contains(op)) {
            return Err(format!(
                "disks: key {key} was unavailable, and has operation {op}"
            ));
        }
        let tentative = self.tentative.remove(key);
        let unreported = tentative.filter(|it| self.reported_at < Some(it.at));
        let acknowledged = match is_tentative {
            true => {
                self.tentative.insert(*key, now.clone());
                self.acknowledged.get(key).cloned()
            }
            false => self.acknowledged.insert(*key, vec![now.clone()]),
        };
        let floor = self.floors.get(key);
        // The floor is a whole state, or the one operation of a durable write.
        let has = |ops: &[OpId]| log.starts_with(ops) || matches!(ops, [op] if log.contains(op));
        let lost = floor.and_then(|it| Some((it.at, self.lacks(now, it, has(&it.log))?)));
        match lost {
            Some((_, what)) if !may_lose => {
                return Err(format!("disks: {what}, which was on disk"));
            }
            Some(lost) => self.wrong.push(lost),
            None => {}
        }
        let owed = acknowledged.iter().flatten().chain(&unreported);
        let mut owed = owed.filter(|it| it.at > self.excused_until && !may_lose);
        let lost =
            owed.find_map(|it| self.lacks(now, it, it.log.iter().all(|op| log.contains(op))));
        lost.map_or(Ok(()), |what| {
            Err(format!("disks: a stale read at {at}: {what}"))
        })
    }

    /// An owner answers in that epoch.
    pub fn answers(&mut self, epoch: Epoch, now: u64) {
        self.answered = self.answered.max((epoch, now));
    }

    /// A cluster recovers from its disks in that epoch.
    pub fn restores(&mut self, epoch: Epoch) {
        self.excused_until = self.missed_until;
        let (latest, at) = std::mem::take(&mut self.answered);
        if epoch < latest {
            let what =
                format!("clients have seen epoch {latest}, and the cluster goes on in {epoch}");
            self.wrong.push((at, what));
        }
    }

    /// Checks the `reports` of all members after healing. `may_lose`: whether the stores may lack
    /// data.
    pub fn verdict(&self, reports: &[&[ReportedLoss]], may_lose: bool) -> Verdict {
        let is_reported = reports.iter().any(|it| !it.is_empty());
        if reports.windows(2).any(|two| two[0] != two[1]) {
            return Err(format!(
                "disks: the members report different losses: {reports:?}"
            ));
        }
        if is_reported && !may_lose {
            return Err(format!(
                "disks: all stores are there, and {:?} is reported",
                reports[0]
            ));
        }
        for (at, what) in &self.wrong {
            if self.reported_at < Some(*at) || !may_lose {
                return Err(format!("disks: {what}, and no node has reported a loss"));
            }
            if !is_reported && self.accepted_at < Some(*at) {
                return Err(format!("disks: {what}, and the report has ended by itself"));
            }
        }
        Ok(())
    }

    /// What the state `now` has rolled back of an `earlier` one. `has_log`: whether it has the
    /// earlier state's operations.
    fn lacks(&self, now: &Seen, earlier: &Seen, has_log: bool) -> Option<String> {
        let (Seen { key, at, log, .. }, since) = (now, earlier.at);
        if let Some(op) = log.iter().find(|op| earlier.deleted.contains(op)) {
            return Some(format!(
                "key {key} has operation {op} at {at} after its deletion by {since}"
            ));
        }
        let mut deletions = self.deletions.get(key).into_iter().flatten();
        let is_lost = !has_log && !deletions.any(|(_, until)| *until >= since);
        is_lost.then(|| {
            format!(
                "key {key} has {log:?} at {at}, and had {:?} at {since}",
                earlier.log
            )
        })
    }
}
