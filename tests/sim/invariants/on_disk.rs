//! What has reached the disks of its owner and its keepers is never taken back, unless a node says that something may be lost. So a
//! state does not get older, a deleted server does not come back, and no version is used twice.
//!
//! A node may say so a moment after another one has answered. So this invariant collects what is wrong, and judges at the end.

use std::collections::{BTreeMap, BTreeSet};

use statekeeper::protocol::types::Epoch;

use super::{OpId, Verdict};

/// A state that a client has read.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    pub key: usize,
    /// When the client asked.
    pub at: u64,
    pub log: Vec<OpId>,
    /// The operations that were seen before a deletion that was acknowledged.
    pub deleted: BTreeSet<OpId>,
}

#[derive(Debug, Default)]
pub struct OnDisk {
    /// For each key, the latest state that is on its disks.
    floors: BTreeMap<usize, Seen>,
    /// For each key, until when a deletion that was sent may be carried out.
    deletions: BTreeMap<usize, u64>,
    /// The latest epoch in which a client was answered, and when.
    answered: (Epoch, u64),
    /// What is wrong, unless a loss is told after that time.
    wrong: Vec<(u64, String)>,
    /// When a loss was told last.
    pub told_at: Option<u64>,
}

impl OnDisk {
    pub fn is_written(&mut self, seen: Seen) {
        let floor = self.floors.entry(seen.key).or_default();
        if floor.at <= seen.at {
            *floor = seen;
        }
    }

    /// A deletion of that key may be carried out until then.
    pub fn may_delete(&mut self, key: usize, until: u64) {
        let latest = self.deletions.entry(key).or_default();
        *latest = until.max(*latest);
    }

    pub fn reads(&mut self, now: &Seen) {
        let Some(floor) = self.floors.get(&now.key) else {
            return;
        };
        let (key, log) = (now.key, &now.log);
        let may_be_deleted = self
            .deletions
            .get(&key)
            .is_some_and(|until| *until >= floor.at);
        if let Some(op) = log.iter().find(|op| floor.deleted.contains(op)) {
            let what = format!(
                "key {key} was deleted, and operation {op} is back at {}",
                now.at
            );
            self.wrong.push((floor.at, what));
        } else if !log.starts_with(&floor.log) && !may_be_deleted {
            let (had, at) = (&floor.log, now.at);
            let what = format!(
                "key {key} had {had:?} on disk since {}, and has {log:?} at {at}",
                floor.at
            );
            self.wrong.push((floor.at, what));
        }
    }

    /// An owner answers in that epoch.
    pub fn answers(&mut self, epoch: Epoch, now: u64) {
        self.answered = self.answered.max((epoch, now));
    }

    /// A cluster goes on from its disks in that epoch.
    pub fn restores(&mut self, epoch: Epoch) {
        let (latest, at) = std::mem::take(&mut self.answered);
        if epoch < latest {
            let what =
                format!("clients have seen epoch {latest}, and the cluster goes on in {epoch}");
            self.wrong.push((at, what));
        }
    }

    pub fn verdict(&self) -> Verdict {
        let mut untold = self.wrong.iter().filter(|(at, _)| self.told_at < Some(*at));
        untold.next().map_or(Ok(()), |(_, what)| {
            Err(format!("disks: {what}, and no node has told a loss"))
        })
    }
}
