//! One shard's portion of a checkpoint. The shard copies a few records at a time, between the
//! iterations of its driver loop.

use std::sync::Arc;
use std::sync::mpsc::Sender;

use crate::protocol::durability::Checkpoint;
use crate::protocol::engine::{CheckpointEnd, CompactionShare, FileUses, RecordSink};
use crate::protocol::shard::Shard;
use crate::storage::WriteBatch;

/// A batch that goes back and forth between a shard and the writer thread, until the shard has
/// finished the checkpoint.
pub(crate) struct CheckpointJob {
    /// The index of the shard.
    pub(crate) shard: usize,
    pub(crate) batch: WriteBatch,
    pub(crate) outcome: JobOutcome,
    /// How the shard used the value files at the end.
    pub(crate) file_uses: Option<FileUses>,
    /// The memory of its records at the end.
    pub(crate) stored_bytes: u64,
    checkpoint: Arc<Checkpoint>,
    walk: Option<CompactionShare>,
    has_begun: bool,
    back: Sender<Box<CheckpointJob>>,
}

/// A shard's progress in a checkpoint.
#[derive(Clone, Copy)]
pub(crate) enum JobOutcome {
    Unfinished,
    Ended(CheckpointEnd),
    /// The shard has lost the memory that the checkpoint was for.
    Void,
}

impl CheckpointJob {
    pub(crate) fn new(
        shard: usize,
        checkpoint: Arc<Checkpoint>,
        walk: Option<CompactionShare>,
        batch: WriteBatch,
        back: Sender<Box<Self>>,
    ) -> Self {
        Self {
            shard,
            batch,
            outcome: JobOutcome::Unfinished,
            file_uses: None,
            stored_bytes: 0,
            checkpoint,
            walk,
            has_begun: false,
            back,
        }
    }

    /// Copies the next records. Returns None once the job is back at the writer thread, because its
    /// batch is full or the checkpoint has ended.
    pub(crate) fn advance(mut self: Box<Self>, shard: &mut Shard) -> Option<Box<Self>> {
        if !std::mem::replace(&mut self.has_begun, true) {
            shard.begin_checkpoint(&self.checkpoint, self.walk);
        }
        if !shard.engine().is_checkpointing(self.checkpoint.number) {
            self.outcome = JobOutcome::Void;
        } else if let Some(end) = shard.copy_next(&mut self.batch) {
            self.outcome = JobOutcome::Ended(end);
            self.file_uses = shard.file_uses();
            self.stored_bytes = shard.engine().stored_bytes() as u64;
        } else if !self.batch.is_full() {
            return Some(self);
        }
        // This fails only if the writer thread has panicked.
        let _ = self.back.clone().send(self);
        None
    }
}
