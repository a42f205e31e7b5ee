//! The sorted hashes of the keys in one range. Without it, each page of a key scan would visit the
//! whole table, and an export would take quadratic time.

use std::collections::BTreeSet;
use std::ops::Range;

/// For how many ticks the index is kept. It does not learn of removed keys, so it must not last.
const TTL_TICKS: u64 = 100;

/// An index that has the hash of each key in its range, and perhaps of removed keys.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct HashRange {
    range: Range<u64>,
    hashes: BTreeSet<u64>,
    ticks: u64,
}

impl HashRange {
    /// Indexes those of all hashes that are in the range.
    pub(crate) fn new(range: Range<u64>, all: impl Iterator<Item = u64>) -> Self {
        let hashes = all.filter(|it| range.contains(it)).collect();
        Self {
            range,
            hashes,
            ticks: 0,
        }
    }

    /// Records that the table has a key with this hash.
    #[inline]
    pub(crate) fn add(&mut self, hash: u64) {
        if self.range.contains(&hash) {
            self.hashes.insert(hash);
        }
    }

    pub(crate) fn covers(&self, range: &Range<u64>) -> bool {
        self.range.start <= range.start && range.end <= self.range.end
    }

    /// The hashes of a range that the index covers, in order.
    pub(crate) fn of(&self, range: Range<u64>) -> impl Iterator<Item = u64> {
        let later = self.hashes.range(range.start..).copied();
        later.take_while(move |it| *it < range.end)
    }

    /// Counts a tick, and drops an index that has expired.
    pub(crate) fn tick(&mut self) {
        self.ticks += u64::from(!self.range.is_empty());
        if self.ticks >= TTL_TICKS {
            *self = Self::default();
        }
    }
}
