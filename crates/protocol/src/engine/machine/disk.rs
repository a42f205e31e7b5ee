//! The engine's interface for checkpoints and restores, used by the driver of a node with a disk.

use super::Engine;
use crate::engine::effect::Effects;
use crate::engine::slots::{CheckpointEnd, CompactionShare, RecordSink, RecoveredRecords};
use crate::types::{ActorKind, Epoch};
use crate::view::View;

impl Engine {
    /// Makes this shard track its dirty records.
    #[must_use]
    pub fn with_disk(mut self) -> Self {
        self.slots.track_dirty();
        self
    }

    /// Whether the checkpoint with this number is in progress. A restore cancels it.
    pub fn is_checkpointing(&self, number: u64) -> bool {
        self.slots.is_checkpointing(number)
    }

    /// Begins a checkpoint. `numbers` holds its own number, and the number of the last checkpoint
    /// whose dropped records may be removed.
    pub(crate) fn begin_checkpoint(
        &mut self,
        numbers: (u64, u64),
        walk: Option<CompactionShare>,
        off_disk: &[ActorKind],
    ) {
        self.slots.begin_checkpoint(numbers, walk, off_disk);
    }

    /// Copies the next records of the checkpoint. Returns the result once the checkpoint is
    /// finished.
    pub(crate) fn copy_next(&mut self, to: &mut impl RecordSink) -> Option<CheckpointEnd> {
        self.slots.copy_next(to)
    }

    /// Records that no disk can restore a copy from before this epoch.
    pub(crate) fn record_purged(&mut self, epoch: Epoch) {
        self.purged = epoch;
        self.slots.record_purged(epoch);
    }

    /// Installs a view that resumes from the disks, with the records recovered from this node's
    /// disk.
    pub(crate) fn restore(
        &mut self,
        leased: bool,
        view: View,
        recovered: RecoveredRecords,
        out: &mut dyn Effects,
    ) {
        self.install(leased, view, Some(recovered), out);
        self.follow_up(out);
    }
}
