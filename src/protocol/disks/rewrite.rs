//! Decides when the old files of a folder may go. A disk only appends, so old versions pile up. In a *rewrite* the parts write each of
//! their records once more, some in each cut, and then the files from before are deleted.
//!
//! Rule: **Rewrite** (disks).
//!
//! The old files also have the records that the memory has dropped, and that the disk must keep for a while: see `settling.rs`. So a
//! rewrite ends only when all that was dropped before its last record may go.
//!
//! [`Rewrite`] owns how far one rewrite is. The thread that writes the disk drives it.

use crate::protocol::engine::{CutEnd, Walk};

/// How much of its table a part walks in one cut: see [`Walk::steps`].
const STEPS: usize = 128 * 1024;

/// A rewrite that is under way.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Rewrite {
    walk: Walk,
    /// The cut in which the last part wrote its last record.
    walked: Option<u64>,
}

impl Rewrite {
    /// Begins a rewrite with the cut of that number. If the files lack records, it `is_urgent`, and that cut has all of them.
    pub fn begin(cut: u64, is_urgent: bool) -> Self {
        let steps = if is_urgent { usize::MAX } else { STEPS };
        Self {
            walk: Walk { since: cut, steps },
            walked: None,
        }
    }

    /// What the parts have to walk in the next cut.
    pub fn walk(&self) -> Walk {
        self.walk
    }

    /// Takes how the parts have ended the cut of that number, which is on disk. Returns whether the old files may go.
    pub fn ends_with(&mut self, cut: u64, ends: &[CutEnd]) -> bool {
        let has_walked = ends.iter().all(|end| end.has_walked);
        self.walked = has_walked.then(|| self.walked.unwrap_or(cut));
        let oldest = ends.iter().filter_map(|end| end.oldest_held).min();
        // What is dropped during a cut belongs to the next one.
        self.walked
            .is_some_and(|walked| oldest.is_none_or(|oldest| oldest > walked + 1))
    }
}
