//! One shard's portion of a checkpoint or a commit. The shard copies a few records at a time,
//! between the iterations of its driver loop.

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
    checkpoint: Arc<Checkpoint>,
    kind: JobKind,
    has_begun: bool,
    back: Sender<Box<CheckpointJob>>,
}

/// What a job copies.
#[derive(Clone, Copy)]
pub(crate) enum JobKind {
    /// The checkpoint, with its share of a compaction.
    Checkpoint(Option<CompactionShare>),
    /// A commit that extends the checkpoint.
    Commit,
}

/// A shard's progress in a job.
pub(crate) enum JobOutcome {
    Unfinished,
    Ended(ShardEnd),
    /// The shard has lost the memory that the checkpoint was for.
    Void,
}

/// The state of a shard at the end of its job.
pub(crate) struct ShardEnd {
    pub(crate) end: CheckpointEnd,
    /// How it uses the value files. A commit does not ask.
    pub(crate) file_uses: Option<FileUses>,
    /// The memory of its records.
    pub(crate) stored_bytes: u64,
}

/// How many steps a job takes in a row. Two suffice for a few dirty records.
const STEPS_MAX: usize = 2;

impl CheckpointJob {
    pub(crate) fn new(
        shard: usize,
        checkpoint: Arc<Checkpoint>,
        kind: JobKind,
        batch: WriteBatch,
        back: Sender<Box<Self>>,
    ) -> Self {
        Self {
            shard,
            batch,
            outcome: JobOutcome::Unfinished,
            checkpoint,
            kind,
            has_begun: false,
            back,
        }
    }

    /// Copies the next records. Returns None once the job is back at the writer thread, because its
    /// batch is full or the checkpoint has ended.
    pub(crate) fn advance(mut self: Box<Self>, shard: &mut Shard) -> Option<Box<Self>> {
        if !std::mem::replace(&mut self.has_begun, true) {
            match self.kind {
                JobKind::Checkpoint(walk) => shard.begin_checkpoint(&self.checkpoint, walk),
                JobKind::Commit => shard.begin_commit(&self.checkpoint),
            }
        }
        if !shard.engine().is_checkpointing(self.checkpoint.number) {
            self.outcome = JobOutcome::Void;
        } else if let Some(end) = (0..STEPS_MAX).find_map(|_| shard.copy_next(&mut self.batch)) {
            let is_checkpoint = matches!(self.kind, JobKind::Checkpoint(_));
            self.outcome = JobOutcome::Ended(ShardEnd {
                end,
                file_uses: is_checkpoint.then(|| shard.file_uses()).flatten(),
                stored_bytes: shard.engine().stored_bytes() as u64,
            });
        } else if !self.batch.is_full() {
            return Some(self);
        }
        // This fails only if the writer thread has panicked.
        let _ = self.back.clone().send(self);
        None
    }
}
