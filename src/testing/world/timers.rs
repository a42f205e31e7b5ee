//! Finds the next timer of all servers, so that the clock can leap there. The parts ring it.
//!
//! The backups in the nodes say which timers are set. The outcomes of handlers do not, since a change can be lost with its node.

use std::collections::BTreeSet;

use crate::protocol::part::Backup;
use crate::protocol::snapshot;
use crate::protocol::types::Key;

use super::nodes::Nodes;

/// The servers that have ever had a timer.
#[derive(Default)]
pub(super) struct Timers(BTreeSet<Key>);

impl Timers {
    /// Looks at a backup that a server has written.
    pub(super) fn note(&mut self, key: &Key, backup: &[u8]) {
        if snapshot::due(backup).is_some() {
            self.0.insert(key.clone());
        }
    }

    /// When the next timer rings.
    pub(super) fn next_ms(&self, nodes: &Nodes) -> Option<u64> {
        self.0
            .iter()
            .filter_map(|key| snapshot::due(nodes.backup(key)?))
            .min()
    }

    /// Whether the time of some timer has come, even if its next try is put off.
    pub(super) fn are_due(&self, nodes: &Nodes, now_ms: u64) -> bool {
        let mut backups = self
            .0
            .iter()
            .filter_map(|key| Backup::read(nodes.backup(key)?, 0).ok());
        backups.any(|backup| backup.timers().iter().any(|it| it.time() <= now_ms))
    }
}
