//! Writes the value files of a store, within the space that the log leaves.
//!
//! ```text
//!   │ log │ value files ──▶      │ for cleaning │ for the log's growth and compaction │ the limit
//! ```
//! When offloading stops, the memory fills, and the log with it. The log must still take the
//! tombstones of deleted actors, and cleaning needs space before it frees any. So both have a
//! reserve.
//!
//! The log can use up its reserve: if the writes during one compaction amount to the memory budget,
//! or if cold starts repeat a compaction. Each keeps its partial copy until one is complete.

use std::collections::BTreeSet;
use std::path::Path;

use super::Store;
use crate::protocol::stub::Stub;
use crate::storage::error::Error;
use crate::storage::values::{self, ValueCapacity, ValueFiles, ValueWriter};

/// The free space for the log, as a multiple of the memory budget: one for the writes that fill the
/// memory, and one for a compaction. The log's size is no part of it, since that depends on the
/// write rate.
const LOG_RESERVE: u64 = 2;

/// The reserve for cleaning, as a number of value files.
const CLEANING_RESERVE: u64 = 4;

/// A value file is closed at this fraction of the memory budget, within these limits.
const FILE_SHARE: u64 = 8;
const FILE_BYTES: (u64, u64) = (64 << 10, 256 << 20);

impl Store {
    /// The directory of the current store.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn values(&mut self) -> &mut ValueFiles {
        &mut self.values
    }

    pub(crate) fn has_values(&self) -> bool {
        self.values.bytes() > 0
    }

    /// The capacity on the disk of a node with this memory budget, and with `stored` bytes of
    /// records in its memory.
    pub(crate) fn capacity_for_values(&self, budget: u64, stored: u64) -> ValueCapacity {
        let limit = self.limit.beside(self.values.bytes());
        let total = limit.capacity(self.store_dir.dir(), self.log_bytes());
        let free = total.saturating_sub(self.log_bytes());
        let for_log = budget.saturating_mul(LOG_RESERVE);
        ValueCapacity {
            of_store: self.limit.0.min(total + self.values.bytes()),
            for_offloading: free.saturating_sub(for_log + CLEANING_RESERVE * file_bytes(budget)),
            // The next compaction frees more than the cleaning takes, so only that must fit, with
            // the writes that arrive meanwhile. Those may fill the memory, so cleaning slows down
            // before.
            for_cleaning: free
                .saturating_sub(stored + stored / 4)
                .min(free.saturating_sub(budget).max(2 * file_bytes(budget))),
        }
    }

    /// Makes snapshots durable in a value file, and returns their stubs.
    ///
    /// # Errors
    /// No stub may name any of these bytes.
    pub(crate) fn write_values(
        &mut self,
        snapshots: &[&[u8]],
        budget: u64,
    ) -> Result<Vec<Option<Stub>>, Error> {
        self.store_dir.ensure_present()?;
        self.store_dir.create_records()?;
        self.values.append(&self.dir, snapshots, file_bytes(budget))
    }

    /// Lets `read` write value files while it reads the log. They must leave the usual reserves.
    /// Without the space, or after an error, it gets no stubs. `created` gets the new files.
    pub(crate) fn with_value_writer<T>(
        &mut self,
        budget: u64,
        created: &mut Vec<u32>,
        read: impl FnOnce(&mut Self, ValueWriter<'_>) -> T,
    ) -> T {
        let mut capacity = self.capacity_for_values(budget, 0).for_offloading;
        let mut values = std::mem::take(&mut self.values);
        let dir = self.dir.clone();
        let first = values.last() + 1;
        let result = read(self, &mut |snapshots| {
            let bytes = snapshots.iter().map(|snapshot| snapshot.len() as u64).sum();
            capacity = capacity.saturating_sub(bytes);
            let written =
                (capacity > 0).then(|| values.append(&dir, snapshots, file_bytes(budget)));
            written.and_then(Result::ok).unwrap_or_default()
        });
        created.extend(first..=values.last());
        self.values = values;
        result
    }

    /// Deletes value files that no stub names. A compaction deletes any that is left.
    pub(crate) fn delete_values(&mut self, numbers: &[u32]) {
        self.values.close_if(|number| numbers.contains(&number));
        for number in numbers {
            let _ = self.values.delete(&self.dir, *number);
        }
    }

    /// Gives this store the value files of the previous ones, whose records may join it.
    pub(crate) fn link_previous_values(&mut self) -> Result<(), Error> {
        self.values.gather(&self.dir, &self.previous(false)?)
    }

    /// Counts those of these value files that were missing, and are back.
    pub(crate) fn adopt_values(&mut self, numbers: &BTreeSet<u32>) {
        self.values.adopt(&self.dir, numbers);
    }

    /// Returns the `used` value files that are missing or truncated.
    pub(crate) fn truncated_values(&self, used: impl Iterator<Item = u32>) -> BTreeSet<u32> {
        let len = |number| self.values.closed().get(&number).copied().unwrap_or(0);
        values::truncated(&self.dir, used.map(|number| (number, len(number))))
    }
}

fn file_bytes(budget: u64) -> u64 {
    (budget / FILE_SHARE).clamp(FILE_BYTES.0, FILE_BYTES.1)
}
