//! The API with which a handler reads a table in the order of an index.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};

use tokio::task::yield_now;

use crate::error::CallError;
use crate::protocol::tables::{KeyChange, LoadedJournal, RowId};

use super::definition::{IndexId, TableIndex, TableKey, TableRow};
use super::entry;
use super::handle::TableHandle;
use super::load::ROWS_AT_ONCE;
use super::maps::{IndexMap, IndexValue, KeyBound, TableMaps};
use super::rows::{RangeCursor, RangeSide, Rows};
use super::session::TableSession;

/// An open [`TableIndex`] with the values `I`: see [`TableHandle::index`]. Its rows are ordered by
/// their values, and then by their keys.
pub struct IndexHandle<'a, K, V, I> {
    session: &'a TableSession,
    place: usize,
    id: IndexId,
    /// The positions between which the handle reads.
    after: Option<(I, KeyBound<K>)>,
    before: Option<(I, KeyBound<K>)>,
    row: PhantomData<fn() -> V>,
}

impl<'a, K: TableKey, V: TableRow> TableHandle<'a, K, V> {
    /// Opens an index of this table. Its first use after a load builds it from all rows. From then
    /// on each edit updates it.
    ///
    /// ```
    /// # use statekeeper::{CallError, TableHandle, TableIndex};
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Ticket { is_open: bool }
    /// const BY_STATUS: TableIndex<Ticket, bool> =
    ///     TableIndex::new("by_status", |ticket| ticket.is_open);
    ///
    /// /// The open tickets after the last one of the previous page.
    /// async fn page(
    ///     tickets: &TableHandle<'_, u64, Ticket>,
    ///     last: Option<u64>,
    /// ) -> Result<Vec<(u64, Ticket)>, CallError> {
    ///     let by_status = tickets.index(BY_STATUS).await?;
    ///     let rest = by_status.after(last.map(|number| (true, number)));
    ///     Ok(rest.get(true).take(50).collect())
    /// }
    /// ```
    ///
    /// # Errors
    /// The node has no memory for the index now. The error is temporary.
    pub async fn index<I: Ord + Clone + Send + 'static>(
        &self,
        index: TableIndex<V, I>,
    ) -> Result<IndexHandle<'a, K, V, I>, CallError> {
        if self.with(|_, maps| maps.index::<I>(index.id).is_none()) {
            let reserved = self
                .session
                .reserve(self.len() * IndexMap::<K, V, I>::ROW_BYTES);
            reserved
                .await
                .map_err(|error| self.session.fail(error.into()))?;
        }
        while !self.with(|journal, maps| maps.build(journal, index, ROWS_AT_ONCE)) {
            self.session.lock().count_memory(0);
            yield_now().await;
        }
        Ok(IndexHandle {
            session: self.session,
            place: self.place,
            id: index.id,
            after: None,
            before: None,
            row: PhantomData,
        })
    }
}

impl<'a, K: TableKey, V: TableRow, I: Ord + Clone + Send + 'static> IndexHandle<'a, K, V, I> {
    /// Omits the rows up to the one with this value and key, which need not exist. Pass the last
    /// row of a page to get the next page. None omits nothing.
    #[doc(alias = "cursor", alias = "pagination")]
    #[must_use]
    pub fn after(mut self, row: impl Into<Option<(I, K)>>) -> Self {
        self.after = row.into().map(|(value, key)| (value, KeyBound::At(key)));
        self
    }

    /// Like [`after`](Self::after), for pages in descending order: omits the rows from this one on.
    #[must_use]
    pub fn before(mut self, row: impl Into<Option<(I, K)>>) -> Self {
        self.before = row.into().map(|(value, key)| (value, KeyBound::At(key)));
        self
    }

    /// The rows that have this value, in the order of their keys.
    pub fn get(&self, value: I) -> Rows<'a, K, V> {
        self.range((Bound::Included(&value), Bound::Included(&value)))
    }

    /// All rows.
    pub fn iter(&self) -> Rows<'a, K, V> {
        self.range(..)
    }

    /// The rows whose values are in this range. `rev` gives the opposite order. A range whose start
    /// is after its end is empty, so write `Reverse(20)..=Reverse(10)`.
    pub fn range(&self, values: impl RangeBounds<I>) -> Rows<'a, K, V> {
        let start = match values.start_bound().cloned() {
            Bound::Included(value) => Some((value, KeyBound::Below)),
            Bound::Excluded(value) => Some((value, KeyBound::Above)),
            Bound::Unbounded => None,
        };
        let end = match values.end_bound().cloned() {
            Bound::Included(value) => Some((value, KeyBound::Above)),
            Bound::Excluded(value) => Some((value, KeyBound::Below)),
            Bound::Unbounded => None,
        };
        let start = start.into_iter().chain(self.after.clone()).max();
        let end = end.into_iter().chain(self.before.clone()).min();
        let [start, end] =
            [start, end].map(|bound| bound.map_or(Bound::Unbounded, Bound::Excluded));
        let range = RangeCursor::new(start, end);
        let mut cursor = IndexCursor {
            id: self.id,
            rest: range.clone(),
            range,
            edit_count: None,
            passed: BTreeSet::new(),
            missed: BTreeSet::new(),
            removed: BTreeSet::new(),
        };
        Rows::new(self.session, self.place, move |journal, maps, side| {
            cursor.step(journal, maps, side)
        })
    }
}

/// Gives each row of a range once, although edits move rows across its position.
struct IndexCursor<K, I> {
    id: IndexId,
    range: RangeCursor<(I, KeyBound<K>)>,
    rest: RangeCursor<(I, KeyBound<K>)>,
    /// How many pending edits it has seen. None before its first step.
    edit_count: Option<usize>,
    /// The keys of the rows that it has given, and that were edited since.
    passed: BTreeSet<K>,
    /// The keys of the rows that were moved behind it before it has reached them.
    missed: BTreeSet<K>,
    /// The keys of the rows that were removed before it has reached them.
    removed: BTreeSet<K>,
}

impl<K: TableKey, I: IndexValue> IndexCursor<K, I> {
    fn step<V: TableRow>(
        &mut self,
        journal: &LoadedJournal,
        maps: &TableMaps<K, V>,
        side: RangeSide,
    ) -> Option<RowId> {
        let index = maps
            .index::<I>(self.id)
            .expect("only a panic drops an index");
        let edits = journal.pending_edits();
        let seen = self.edit_count.replace(edits.len()).unwrap_or(edits.len());
        for (entry, change) in edits.skip(seen) {
            self.follow_edit(journal, index, entry, change);
        }
        while let Some(key) = self.missed.pop_first() {
            if let Some(row) = maps.keys.get(&key) {
                self.passed.insert(key);
                return Some(*row);
            }
        }
        loop {
            let row = self.rest.step(journal, &index.rows, side)?;
            let key = || entry::read_again::<K, V>(journal.entry(row)).0;
            if self.passed.is_empty() || !self.passed.contains(&key()) {
                return Some(row);
            }
        }
    }

    fn follow_edit<V: TableRow>(
        &mut self,
        journal: &LoadedJournal,
        index: &IndexMap<K, V, I>,
        entry: RowId,
        change: KeyChange,
    ) {
        let locate = |id| {
            let (key, row) = entry::read_again(journal.entry(id));
            (index.position(&key, &row), key)
        };
        let before = change.replaced().map(locate);
        let after = matches!(change, KeyChange::Put(_)).then(|| locate(entry));
        let Some((_, key)) = before.as_ref().or(after.as_ref()) else {
            return;
        };
        if self.missed.contains(key) || self.passed.contains(key) {
            return;
        }
        let is_behind = |(position, _): &((I, KeyBound<K>), K)| {
            self.range.contains(position) && !self.rest.contains(position)
        };
        let was_ahead = match &before {
            Some((position, _)) => self.rest.contains(position),
            None => self.removed.remove(key),
        };
        if before.as_ref().is_some_and(is_behind) {
            self.passed.insert(key.clone());
        } else if was_ahead && after.is_none() {
            self.removed.insert(key.clone());
        } else if was_ahead && after.as_ref().is_some_and(is_behind) {
            self.missed.insert(key.clone());
        }
    }
}

impl<'a, K: TableKey, V: TableRow, I: Ord + Clone + Send + 'static> IntoIterator
    for &IndexHandle<'a, K, V, I>
{
    type Item = (K, V);
    type IntoIter = Rows<'a, K, V>;

    fn into_iter(self) -> Rows<'a, K, V> {
        self.iter()
    }
}

impl<K: Clone, V, I: Clone> Clone for IndexHandle<'_, K, V, I> {
    fn clone(&self) -> Self {
        Self {
            after: self.after.clone(),
            before: self.before.clone(),
            ..*self
        }
    }
}

impl<K, V, I> fmt::Debug for IndexHandle<'_, K, V, I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("IndexHandle").field(&self.id.name).finish()
    }
}
