//! The iterator over a range of a table or an index. It keeps its bounds, and no reference into a
//! map, so the table may be edited meanwhile.

use std::collections::BTreeMap;
use std::fmt;
use std::hint::black_box;
use std::ops::{Bound, RangeBounds};

use crate::protocol::tables::{LoadedJournal, RowId};

use super::definition::{TableKey, TableRow};
use super::entry;
use super::maps::TableMaps;
use super::session::TableSession;

/// So many rows are brought into the processor's cache at once. In a large table, each one alone
/// would wait for the memory several times.
const PREFETCHED_ROWS: usize = 50;

/// The rows of a range, each with its key. A row is deserialized when the iterator returns it, so
/// `take` costs only the rows that it takes. `count` and `skip` deserialize none, but still take a
/// step for each row.
///
/// The table may be edited during the iteration, which then sees the edits ahead of it. Each row
/// comes once, also if an edit moves it within the range of an index.
#[must_use = "an iterator reads nothing until it is consumed"]
pub struct Rows<'a, K, V> {
    session: &'a TableSession,
    place: usize,
    step: RangeStep<K, V>,
}

/// Takes the next row off one side of a range.
type RangeStep<K, V> =
    Box<dyn FnMut(&LoadedJournal, &TableMaps<K, V>, RangeSide) -> Option<RowId> + Send>;

#[derive(Clone, Copy)]
pub(super) enum RangeSide {
    Front,
    Back,
}

/// The remainder of a range of a map.
#[derive(Clone)]
pub(super) struct RangeCursor<P> {
    start: Bound<P>,
    end: Bound<P>,
    steps: usize,
}

impl<P: Ord + Clone> RangeCursor<P> {
    pub(super) fn new(start: Bound<P>, end: Bound<P>) -> Self {
        let steps = 0;
        Self { start, end, steps }
    }

    pub(super) fn contains(&self, position: &P) -> bool {
        (self.start.as_ref(), self.end.as_ref()).contains(position)
    }

    pub(super) fn step(
        &mut self,
        journal: &LoadedJournal,
        map: &BTreeMap<P, RowId>,
        side: RangeSide,
    ) -> Option<RowId> {
        use Bound::{Excluded, Included};
        // The map would panic at some of these ranges.
        let is_empty = match (&self.start, &self.end) {
            (Included(start), Included(end)) => start > end,
            (Included(start) | Excluded(start), Included(end) | Excluded(end)) => start >= end,
            _ => false,
        };
        if is_empty {
            return None;
        }
        let mut range = map.range((self.start.as_ref(), self.end.as_ref()));
        let ((position, row), bound) = match side {
            RangeSide::Front => (range.next()?, &mut self.start),
            RangeSide::Back => (range.next_back()?, &mut self.end),
        };
        // A reader that wants only one row prefetches none.
        if self.steps % PREFETCHED_ROWS == 1 {
            match side {
                RangeSide::Front => prefetch(journal, range.map(|(_, row)| *row)),
                RangeSide::Back => prefetch(journal, range.rev().map(|(_, row)| *row)),
            }
        }
        self.steps += 1;
        *bound = Excluded(position.clone());
        Some(*row)
    }
}

/// Reads a few bytes of the next rows. The reads of one loop do not depend on each other, so the
/// processor overlaps them.
fn prefetch(journal: &LoadedJournal, rows: impl Iterator<Item = RowId>) {
    let rows = Vec::from_iter(rows.take(PREFETCHED_ROWS));
    let entries = Vec::from_iter(rows.into_iter().map(|row| journal.entry(row)));
    let sample = |entry: &[u8]| entry[0] ^ entry[entry.len() / 2] ^ entry[entry.len() - 1];
    black_box(
        entries
            .into_iter()
            .fold(0, |all, entry| all ^ sample(entry)),
    );
}

impl<'a, K: TableKey, V: TableRow> Rows<'a, K, V> {
    pub(super) fn new(
        session: &'a TableSession,
        place: usize,
        step: impl FnMut(&LoadedJournal, &TableMaps<K, V>, RangeSide) -> Option<RowId> + Send + 'static,
    ) -> Self {
        let step = Box::new(step);
        Self {
            session,
            place,
            step,
        }
    }

    /// Skips so many rows on one side, and returns the next one.
    fn take_one(&mut self, skipped: usize, side: RangeSide) -> Option<(K, V)> {
        let mut state = self.session.lock();
        let (journal, maps) = state.tables[self.place].typed();
        for _ in 0..skipped {
            (self.step)(journal, maps, side)?;
        }
        let row = (self.step)(journal, maps, side)?;
        Some(entry::read_again(journal.entry(row)))
    }
}

impl<K: TableKey, V: TableRow> Iterator for Rows<'_, K, V> {
    type Item = (K, V);

    fn next(&mut self) -> Option<(K, V)> {
        self.take_one(0, RangeSide::Front)
    }

    fn nth(&mut self, skipped: usize) -> Option<(K, V)> {
        self.take_one(skipped, RangeSide::Front)
    }

    fn last(mut self) -> Option<(K, V)> {
        self.next_back()
    }

    fn count(mut self) -> usize {
        let mut state = self.session.lock();
        let (journal, maps) = state.tables[self.place].typed();
        std::iter::from_fn(|| (self.step)(journal, maps, RangeSide::Front)).count()
    }
}

impl<K: TableKey, V: TableRow> DoubleEndedIterator for Rows<'_, K, V> {
    fn next_back(&mut self) -> Option<(K, V)> {
        self.take_one(0, RangeSide::Back)
    }

    fn nth_back(&mut self, skipped: usize) -> Option<(K, V)> {
        self.take_one(skipped, RangeSide::Back)
    }
}

impl<K, V> fmt::Debug for Rows<'_, K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rows").finish_non_exhaustive()
    }
}
