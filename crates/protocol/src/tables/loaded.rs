//! The live entries of a journal in memory, and the edits that a call has made to them.
//!
//! An edit takes effect here at once, and the row that it replaces stays until the edit is known to
//! be committed. This file touches no other state.

use std::collections::VecDeque;
use std::mem::take;

use super::stored::{StoredTable, TableSize};
use crate::defect::{Defect, Planted};
use crate::history::{HistoryPage, PageEnd, Position};

/// Identifies an entry in a [`LoadedJournal`]. It stays the same when cleaning copies the entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RowId(u32);

/// A journal in memory.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct LoadedJournal {
    /// The revision before the pending edits.
    pub(super) revision: u64,
    /// The position of the last entry before the pending edits.
    pub(super) end: Position,
    /// The size before the pending edits, and after them.
    pub(super) size_before: TableSize,
    pub(super) size: TableSize,
    /// Indexed by [`RowId`].
    rows: Vec<LoadedRow>,
    free: Vec<RowId>,
    /// The row of each entry, from the oldest live one to the end. An entry is dead if its row has
    /// another number by now.
    by_age: VecDeque<RowId>,
    /// The archived pages, the oldest first.
    pub(super) pages: VecDeque<PageEnd>,
    /// The number of the last entry that differs from its row here, since that was migrated.
    pub(super) last_outdated: u64,
    pub(super) edits: Vec<PendingEdit>,
    pub(super) prepared: Option<PreparedVersion>,
    planted: Planted,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct LoadedRow {
    entry: Box<[u8]>,
    /// The number of the entry. 0 if the row is free, or its edit is pending.
    number: u64,
}

/// An edit that may not be committed yet.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct PendingEdit {
    /// Its entry, which may be a tombstone.
    pub(super) entry: RowId,
    pub(super) change: KeyChange,
}

/// What a version with the pending edits changes besides them.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct PreparedVersion {
    pub(super) revision: u64,
    pub(super) floor: Position,
    pub(super) end: Position,
    /// The rows whose entries it appends again, after the edits.
    pub(super) copied: Vec<RowId>,
    pub(super) archived: Vec<PageEnd>,
}

/// What an entry does to its key. Each variant has the row that the key had before.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum KeyChange {
    /// The entry is the next row of the key.
    Put(Option<RowId>),
    /// The entry is a tombstone.
    Remove(Option<RowId>),
}

/// What has become of the pending edits of a [`LoadedJournal`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EditsOutcome {
    /// The backup has them.
    Committed,
    /// The backup has the journal as it was before them.
    Failed,
    /// The backup has another journal. The table must be loaded again.
    Superseded,
}

/// Why a journal cannot be loaded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReplayError {
    /// The entries after this position are missing.
    Gap(Position),
    /// The layer above cannot read an entry, for this reason.
    Unreadable(String),
    /// The entries give this many rows, which is not the stored number.
    OtherCount(u64),
}

impl KeyChange {
    /// The row that the key had before.
    pub fn replaced(self) -> Option<RowId> {
        match self {
            Self::Put(row) | Self::Remove(row) => row,
        }
    }
}

impl LoadedJournal {
    /// Begins the replay of a table. None stands for an empty one, which needs no replay.
    pub fn new(stored: Option<&StoredTable>, planted: Planted) -> Self {
        Self {
            revision: stored.map_or(0, |table| table.revision),
            end: stored.map_or(Position::START, |table| table.journal.floor),
            planted,
            ..Self::default()
        }
    }

    /// Replays the next of the [pages](StoredTable::pages). None stands for a missing record.
    /// `link` gets each entry, and the id that it has if it is a row.
    ///
    /// # Errors
    /// The page is not the next one, or `link` has failed.
    pub fn replay(
        &mut self,
        stored: &StoredTable,
        page: Option<&HistoryPage>,
        mut link: impl FnMut(&[u8], RowId) -> Result<KeyChange, String>,
    ) -> Result<(), ReplayError> {
        let page = match page {
            Some(page) if page.before == self.end => page,
            _ if !self.planted.has(Defect::GapSkipped) => return Err(ReplayError::Gap(self.end)),
            Some(page) => page,
            None => return Ok(()),
        };
        for event in page.events() {
            let entry = self.allocate(&event.data);
            let change = link(&event.data, entry).map_err(ReplayError::Unreadable)?;
            self.size = self.size_after(event.data.len(), change);
            self.apply(PendingEdit { entry, change }, event.position.number);
            self.end = event.position;
        }
        let last_archived = stored.journal.segments.last();
        if last_archived.is_some_and(|segment| page.index <= segment.last.page) {
            let bytes = page.bytes() as u64;
            let last = self.end;
            self.pages.push_back(PageEnd { last, bytes });
        }
        Ok(())
    }

    /// Ends the replay.
    ///
    /// # Errors
    /// The pages have not given the whole table.
    pub fn end_replay(&mut self, stored: &StoredTable) -> Result<(), ReplayError> {
        self.size_before = self.size;
        self.skip_dead_entries();
        if self.planted.has(Defect::GapSkipped) {
            Ok(())
        } else if self.end != stored.journal.end {
            Err(ReplayError::Gap(self.end))
        } else if self.size.rows != stored.size.rows {
            Err(ReplayError::OtherCount(self.size.rows))
        } else {
            Ok(())
        }
    }

    /// Replaces the entry of a row by its migrated form, after the replay. Cleaning stores that.
    pub fn migrate(&mut self, row: RowId, entry: &[u8]) {
        self.size = self.size_after(entry.len(), KeyChange::Put(Some(row)));
        self.size_before = self.size;
        let row = self.row_mut(row);
        row.entry = entry.into();
        let number = row.number;
        self.last_outdated = self.last_outdated.max(number);
    }

    /// The size of the rows, with the pending edits.
    pub fn size(&self) -> TableSize {
        self.size
    }

    /// The size that the rows would have after an entry of this length.
    pub fn size_after(&self, entry_bytes: usize, change: KeyChange) -> TableSize {
        let mut size = self.size;
        if let Some(replaced) = change.replaced() {
            size.rows -= 1;
            size.bytes -= self.entry(replaced).len() as u64;
        }
        if let KeyChange::Put(_) = change {
            size.rows += 1;
            size.bytes += entry_bytes as u64;
        }
        size
    }

    /// The entry of a row.
    #[inline]
    pub fn entry(&self, row: RowId) -> &[u8] {
        &self.rows[row.0 as usize].entry
    }

    /// The committed rows with the numbers of their entries, the oldest first.
    pub fn live_rows(&self) -> impl Iterator<Item = (u64, RowId)> {
        let first = self.end.number + 1 - self.by_age.len() as u64;
        let entries = (first..).zip(self.by_age.iter().copied());
        entries.filter(|(number, row)| self.rows[row.0 as usize].number == *number)
    }

    /// Makes a pending edit, and returns the id of its entry.
    pub fn edit(&mut self, entry: &[u8], change: KeyChange) -> RowId {
        self.size = self.size_after(entry.len(), change);
        let entry = self.allocate(entry);
        self.edits.push(PendingEdit { entry, change });
        entry
    }

    /// The pending edits, the oldest first, each with its entry.
    pub fn pending_edits(&self) -> impl ExactSizeIterator<Item = (RowId, KeyChange)> {
        self.edits.iter().map(|edit| (edit.entry, edit.change))
    }

    /// Whether any edit is pending.
    pub fn has_edits(&self) -> bool {
        !self.edits.is_empty()
    }

    /// Ends the pending edits as the backup has decided. `stored` is the table in that backup.
    /// `undo` gets the failed edits, the last one first, each with its entry.
    pub fn settle(
        &mut self,
        stored: Option<&StoredTable>,
        mut undo: impl FnMut(&Self, RowId, KeyChange),
    ) -> EditsOutcome {
        let revision = stored.map_or(0, |table| table.revision);
        let is_committed = |version: &PreparedVersion| {
            version.revision == revision || self.planted.has(Defect::FailedEditsKept)
        };
        if let Some(version) = self.prepared.take().filter(is_committed) {
            self.commit(version);
            return EditsOutcome::Committed;
        }
        if revision != self.revision && !self.planted.has(Defect::SupersededTableKept) {
            return EditsOutcome::Superseded;
        }
        while let Some(PendingEdit { entry, change }) = self.edits.pop() {
            undo(self, entry, change);
            self.release(entry);
        }
        self.size = self.size_before;
        EditsOutcome::Failed
    }

    fn commit(&mut self, version: PreparedVersion) {
        let mut number = self.end.number;
        for edit in take(&mut self.edits) {
            number += 1;
            self.apply(edit, number);
        }
        for row in version.copied {
            number += 1;
            self.row_mut(row).number = number;
            self.by_age.push_back(row);
        }
        debug_assert_eq!(number, version.end.number, "each entry has its number");
        self.revision = version.revision;
        self.end = version.end;
        self.size_before = self.size;
        self.skip_dead_entries();
        let is_dropped = |page: &&PageEnd| page.last.number <= version.floor.number;
        let dropped = self.pages.iter().take_while(is_dropped).count();
        self.pages.drain(..dropped);
        self.pages.extend(version.archived);
    }

    /// Records that an edit is in the journal, with this number.
    fn apply(&mut self, PendingEdit { entry, change }: PendingEdit, number: u64) {
        self.by_age.push_back(entry);
        match change {
            KeyChange::Put(_) => self.row_mut(entry).number = number,
            KeyChange::Remove(_) => self.release(entry),
        }
        if let Some(replaced) = change.replaced() {
            self.release(replaced);
        }
    }

    fn skip_dead_entries(&mut self) {
        let oldest = self.live_rows().next();
        let needed = oldest.map_or(0, |(number, _)| self.end.number + 1 - number);
        self.by_age.drain(..self.by_age.len() - needed as usize);
    }

    fn allocate(&mut self, entry: &[u8]) -> RowId {
        let row = self.free.pop().unwrap_or_else(|| {
            self.rows.push(LoadedRow::default());
            RowId(self.rows.len() as u32 - 1)
        });
        self.row_mut(row).entry = entry.into();
        row
    }

    fn release(&mut self, row: RowId) {
        *self.row_mut(row) = LoadedRow::default();
        self.free.push(row);
    }

    fn row_mut(&mut self, row: RowId) -> &mut LoadedRow {
        &mut self.rows[row.0 as usize]
    }
}
