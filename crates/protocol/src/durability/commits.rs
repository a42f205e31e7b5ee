//! Decides when the disk may make a *group commit*, or *commit* for short. It extends the last
//! checkpoint by the dirty records of the shards whose outputs wait, and fsyncs them. A shard asks
//! the writer for it directly. So a write waits neither for the membership nor for other shards.
//!
//! ```text
//!   log: │ checkpoint 7: records, manifest │ commit │ commit │ checkpoint 8: records, manifest │
//! ```
//!
//! Rule: **Group commit** (durability).
//!
//! - *A commit writes only what the next checkpoint would write first.* A power loss can leave just
//!   these records of any checkpoint, without its manifest. So every rule for a store holds.
//! - *It has no number of its own,* and neither removes a record nor counts it as dropped. The
//!   other disks confirm drops by the numbers of checkpoints: see `gc.rs`.
//! - *It follows a durable checkpoint,* with no failure, read or replacement of the store in
//!   between. So the log has the bases of its patches, and a node still writes nothing unless it is
//!   a member. In all other cases the shard gets a checkpoint instead.
//! - *The membership knows that the store has records.* It sets only such a store aside.
//! - *A commit that hangs holds up the next checkpoint,* whose timeouts then mark the disk failed.
//!
//! The next checkpoint counts the commits as one change of the store. Until then a copy of the
//! store from before them does not look old, as during the delay of gossip.
//!
//! [`CommitGate`] owns the checkpoint to extend. The writer thread drives it.

use std::sync::Arc;

use super::interface::{Checkpoint, CheckpointResult};

/// Whether the disk of a node may make commits.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct CommitGate {
    open: Option<Arc<Checkpoint>>,
    /// Whether a checkpoint has reported records of this store.
    has_records: bool,
}

impl CommitGate {
    /// The checkpoint that a commit extends. None if a checkpoint must take its place.
    pub fn checkpoint(&self) -> Option<&Arc<Checkpoint>> {
        self.open.as_ref()
    }

    /// Records that this checkpoint is durable.
    pub fn on_written(&mut self, checkpoint: Arc<Checkpoint>, result: &CheckpointResult) {
        self.has_records |= result.has_records;
        self.open = self.has_records.then_some(checkpoint);
    }

    /// Records that a checkpoint or a commit has failed, that the store is read or replaced, or
    /// that the incarnation has ended.
    pub fn close(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::durability::Manifest;

    #[test]
    fn commits_follow_only_a_checkpoint_of_a_store_with_known_records() {
        let mut gate = CommitGate::default();
        let extended_after = |gate: &mut CommitGate, number, has_records| {
            let checkpoint = Checkpoint {
                number,
                incarnation: 1,
                released: 0,
                manifest: Manifest::default(),
            };
            let result = checkpoint.written(has_records, false);
            gate.on_written(Arc::new(checkpoint), &result);
            gate.checkpoint().map(|checkpoint| checkpoint.number)
        };
        assert_eq!(extended_after(&mut gate, 1, false), None);
        assert_eq!(extended_after(&mut gate, 2, true), Some(2));
        assert_eq!(extended_after(&mut gate, 3, false), Some(3));
        gate.close();
        assert_eq!(gate.checkpoint(), None);
        assert_eq!(extended_after(&mut gate, 4, false), None);
    }
}
