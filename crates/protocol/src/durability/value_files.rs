//! Garbage collection of value files. They are immutable, so the bytes of changed and deleted
//! records pile up in them. A sparse file is *cleaned*: the shards move its remaining snapshots to
//! the newest file. A file that no stub names is deleted.
//!
//! Rule: **Value files** (offloading).
//!
//! - *A file is deleted only at the end of a compaction that began after its last stub was gone.*
//!   Until then the log may name it, in a record that has changed or moved since. That compaction
//!   writes no stub of the file, and deletes all earlier entries.
//! - *An unused file stays unused,* unless records come from a store. While one is read, the shards
//!   report no uses, and no file is deleted.
//!
//! [`ValueGc`] owns the unused files. The writer thread drives it.

use std::collections::{BTreeMap, BTreeSet};

use crate::defect::{Defect, Planted};
use crate::engine::{FileUse, FileUses};

/// A file is cleaned when less than this many eighths of it are in use.
const CLEANED_BELOW: u64 = 4;

/// This threshold replaces [`CLEANED_BELOW`] while the disk is short of space.
const CLEANED_BELOW_IF_SHORT: u64 = 7;

/// The value files that no stub names.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct ValueGc {
    /// The uses at the end of the last checkpoint. None if they are unknown.
    uses: Option<FileUses>,
    unused: BTreeSet<u32>,
    /// The files that were unused when the compaction in progress began.
    unused_before: BTreeSet<u32>,
}

impl ValueGc {
    /// Takes the uses that the shards have reported at the end of a checkpoint. `closed` are the
    /// files that get no more snapshots.
    pub fn on_checkpoint<'a>(
        &mut self,
        closed: impl Iterator<Item = u32>,
        of_shards: impl IntoIterator<Item = Option<&'a FileUses>>,
    ) {
        let add = |all, uses: Option<_>| Some(FileUse::sum(all, uses?));
        self.uses = of_shards.into_iter().try_fold(FileUses::new(), add);
        let is_unused = |file: &u32| self.uses.as_ref().is_some_and(|it| !it.contains_key(file));
        self.unused = closed.filter(is_unused).collect();
        self.unused_before.retain(|it| self.unused.contains(it));
    }

    /// The files that the next compaction frees.
    pub fn unused(&self) -> impl Iterator<Item = u32> {
        self.unused.iter().copied()
    }

    /// Records that a compaction begins.
    pub fn begin_compaction(&mut self) {
        self.unused_before.clone_from(&self.unused);
    }

    /// Records that the compaction has deleted the old log files. Returns the files to delete.
    pub fn end_compaction(&mut self, planted: Planted) -> BTreeSet<u32> {
        if planted.has(Defect::ValueFileDeletedEarly) {
            self.begin_compaction();
        }
        self.unused.retain(|it| !self.unused_before.contains(it));
        std::mem::take(&mut self.unused_before)
    }

    /// The closed files to clean, among those with these lengths: first those in `must_clean`,
    /// then the sparsest. Their snapshots fit into `capacity` bytes.
    pub fn to_clean(
        &self,
        closed: &BTreeMap<u32, u64>,
        must_clean: &BTreeSet<u32>,
        (mut capacity, is_short): (u64, bool),
    ) -> Vec<u32> {
        let uses = self.uses.iter().flatten().filter(|it| it.1.bytes > 0);
        let with_eighths = |(file, used): (&u32, &FileUse)| match must_clean.contains(file) {
            true => Some((0, *file, used.bytes)),
            false => Some((
                8 * used.bytes / closed.get(file)?.max(&1),
                *file,
                used.bytes,
            )),
        };
        let mut files = Vec::from_iter(uses.filter_map(with_eighths));
        files.sort_unstable();
        let limit = match is_short {
            true => CLEANED_BELOW_IF_SHORT,
            false => CLEANED_BELOW,
        };
        files.retain(|(eighths, _, bytes)| {
            let is_due = *eighths < limit && *bytes <= capacity;
            capacity -= if is_due { *bytes } else { 0 };
            is_due
        });
        files.into_iter().map(|(_, file, _)| file).collect()
    }
}
