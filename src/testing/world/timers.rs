//! Finds the next timer of all actors, so that the virtual clock can jump there. The shards fire
//! it.
//!
//! The backups on the nodes determine which timers are set. The outcomes of handlers do not, since
//! a change can be lost with its node.

use std::collections::BTreeSet;

use crate::protocol::jobs::StoredJob;
use crate::protocol::shard::Backup;
use crate::protocol::snapshot;
use crate::protocol::types::Key;

use super::nodes::Nodes;

/// The actors that have ever had a timer, a send, a high-water mark or a job.
#[derive(Default)]
pub(super) struct SimTimers(BTreeSet<Key>);

impl SimTimers {
    /// Tracks an actor if its new backup has one of these.
    pub(super) fn track(&mut self, key: &Key, backup: &[u8]) {
        if snapshot::due(backup).is_some() || snapshot::needs_wake_ups(backup) {
            self.0.insert(key.clone());
        }
    }

    /// When the next timer fires.
    pub(super) fn next_ms(&self, nodes: &Nodes) -> Option<u64> {
        self.0
            .iter()
            .filter_map(|key| snapshot::due(nodes.backup(key)?))
            .min()
    }

    /// Whether any actor has sends or high-water marks.
    pub(super) fn have_sends_or_marks(&self, nodes: &Nodes) -> bool {
        let mut backups = self.0.iter().filter_map(|key| nodes.backup(key));
        backups.any(snapshot::has_sends_or_marks)
    }

    /// How many jobs the actors have.
    pub(super) fn jobs(&self, nodes: &Nodes) -> u64 {
        let backups = self.0.iter().filter_map(|key| nodes.backup(key));
        backups.map(snapshot::job_count).sum()
    }

    /// Whether a node was lost under a job that may only have its last call left.
    pub(super) fn has_suspected_job(&self, nodes: &Nodes) -> bool {
        let is_suspected = |job: &StoredJob| {
            let may_deliver = job.result.is_some() || job.failures > 0 || job.has_lost_nodes();
            may_deliver && !job.evidence.0.is_empty()
        };
        self.backups(nodes)
            .any(|(_, backup)| backup.jobs().0.iter().any(is_suspected))
    }

    /// The latest backup of each actor.
    pub(super) fn backups(&self, nodes: &Nodes) -> impl Iterator<Item = (&Key, Backup)> {
        let read = |key| Some((key, Backup::read(nodes.backup(key)?, 0).ok()?));
        self.0.iter().filter_map(read)
    }

    /// Whether any actor has sends.
    pub(super) fn have_sends(&self, nodes: &Nodes) -> bool {
        let backups = self.0.iter().filter_map(|key| nodes.backup(key));
        let mut pending = backups.filter(|it| snapshot::has_sends_or_marks(it));
        pending.any(|backup| {
            let backup = Backup::read(backup, 0);
            backup.is_ok_and(|it| it.send_state().is_some_and(|it| !it.outbox.is_empty()))
        })
    }

    /// Whether any timer is due, even if its next try is postponed.
    pub(super) fn are_due(&self, nodes: &Nodes, now_ms: u64) -> bool {
        self.backups(nodes)
            .any(|(_, backup)| backup.timers().iter().any(|it| it.time() <= now_ms))
    }
}
