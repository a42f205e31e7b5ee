//! Rewrites the files of one store for an erasure. When a rewrite is done, no file has a version,
//! or the key of a record, that had left the memory before the rewrite began.
//!
//! ```text
//!   the earlier drops are released ──┬─▶ a compaction begins ─▶ it deletes the old files ─▶ done
//!   the value files are unused ──────┘
//! ```
//!
//! Rule: **Rewrite** (erasure).
//!
//! - *The log gets a record even after its drop:* first its final version, and then a removal with
//!   its key (`engine/slots/dirty.rs`). All earlier drops belong to the first checkpoint of the
//!   rewrite, or to one before it. When no shard holds such a drop, both entries are written. From
//!   then on the shards write only what was in memory after the rewrite began.
//! - *Only a compaction that begins after that counts.* It deletes all earlier log files, and the
//!   value files that were unused when it began (`value_files.rs`).
//! - *A rewrite ends under load.* It waits for no later drop, and no new snapshot enters a closed
//!   value file. A damaged stub cannot be moved, so the rewrite waits until that is replaced.
//! - *Nothing is deleted early.* A rewrite only asks for cleaning and for a compaction.
//!
//! [`Rewrite`] owns its progress. The writer thread drives it, and abandons it when the store is
//! replaced or restored.

use std::collections::BTreeSet;

use super::value_files::ValueGc;
use crate::defect::{Defect, Planted};
use crate::engine::CheckpointEnd;

/// The progress of one rewrite.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Rewrite {
    files: BTreeSet<u32>,
    first_checkpoint: Option<u64>,
    stage: RewriteStage,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum RewriteStage {
    /// A compaction that began now could leave obsolete bytes.
    Waiting,
    /// The next compaction counts.
    Due,
    Compacting,
    Done,
}

impl Rewrite {
    /// Begins a rewrite between two checkpoints. `files` are the closed value files with obsolete
    /// bytes.
    pub fn new(files: BTreeSet<u32>) -> Self {
        Self {
            files,
            first_checkpoint: None,
            stage: RewriteStage::Waiting,
        }
    }

    /// The value files that are not deleted yet. The shards must clean them.
    pub fn files(&self) -> &BTreeSet<u32> {
        &self.files
    }

    /// Handles the shards' results of a complete, durable checkpoint. `gc` has its file uses.
    pub fn on_checkpoint(
        &mut self,
        number: u64,
        ends: &[CheckpointEnd],
        gc: &ValueGc,
        planted: Planted,
    ) {
        if planted.has(Defect::RewriteAwaitsLaterDrops) {
            self.first_checkpoint = None;
        }
        let first = *self.first_checkpoint.get_or_insert(number);
        let mut held = ends.iter().filter_map(|end| end.oldest_held);
        let is_released =
            held.all(|oldest| oldest > first) || planted.has(Defect::RewriteBeforeRelease);
        if self.stage == RewriteStage::Waiting
            && is_released
            && self.files.is_subset(&gc.unused().collect())
        {
            self.stage = RewriteStage::Due;
        }
    }

    /// Whether a compaction should begin, as soon as none is in progress.
    pub fn wants_compaction(&self) -> bool {
        self.stage == RewriteStage::Due
    }

    /// Records that a compaction begins, for whatever reason. It may replace one in progress.
    pub fn begin_compaction(&mut self) {
        if self.wants_compaction() {
            self.stage = RewriteStage::Compacting;
        }
    }

    /// Records that a compaction has deleted the old log files, and these value files.
    pub fn end_compaction(&mut self, deleted: &BTreeSet<u32>) {
        self.files.retain(|file| !deleted.contains(file));
        if self.stage == RewriteStage::Compacting {
            // A compaction deletes no value file if the uses were unknown meanwhile.
            self.stage = match self.files.is_empty() {
                true => RewriteStage::Done,
                false => RewriteStage::Waiting,
            };
        }
    }

    /// Whether all files with obsolete bytes from before the rewrite are deleted.
    pub fn is_done(&self) -> bool {
        self.stage == RewriteStage::Done
    }
}
