//! Log compaction: decides when the old files of a store may be deleted. The store only appends, so
//! old versions pile up. In a *compaction* the shards write all their records again, some in each
//! checkpoint, and then the earlier files are deleted. `storage/limit.rs` decides when a compaction
//! begins.
//!
//! Rule: **Compaction** (durability).
//!
//! The old files also have records that were dropped from memory, and that the disk must keep for a
//! while: see `gc.rs`. So a compaction ends only when everything that was dropped before its
//! last record may be removed.
//!
//! [`Compaction`] owns the progress of one compaction. The writer thread drives it.

use crate::engine::{CheckpointEnd, CompactionShare};

/// Throttles compaction: how much of its table a shard walks per checkpoint. See
/// [`CompactionShare::steps`].
const STEPS: usize = 128 * 1024;

/// A compaction in progress.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Compaction {
    walk: CompactionShare,
    /// The checkpoint in which the last shard wrote its last record.
    walked: Option<u64>,
}

impl Compaction {
    /// Begins a compaction with that checkpoint. It `is_urgent` if the files lack records: then
    /// this one checkpoint writes all of them.
    pub fn begin(checkpoint: u64, is_urgent: bool) -> Self {
        let steps = if is_urgent { usize::MAX } else { STEPS };
        Self {
            walk: CompactionShare {
                since: checkpoint,
                steps,
            },
            walked: None,
        }
    }

    /// What the shards have to walk in the next checkpoint.
    pub fn walk(&self) -> CompactionShare {
        self.walk
    }

    /// Whether all records have been written again.
    pub fn has_walked(&self) -> bool {
        self.walked.is_some()
    }

    /// Handles the shards' results of that checkpoint, which is durable. Returns whether the old
    /// files may be deleted.
    pub fn ends_with(&mut self, checkpoint: u64, ends: &[CheckpointEnd]) -> bool {
        let has_walked = ends.iter().all(|end| end.has_walked);
        self.walked = has_walked.then(|| self.walked.unwrap_or(checkpoint));
        let oldest = ends.iter().filter_map(|end| end.oldest_held).min();
        // A record that is dropped during a checkpoint belongs to the next one.
        self.walked
            .is_some_and(|walked| oldest.is_none_or(|oldest| oldest > walked + 1))
    }
}
