//! Makes the next version of a journal from the pending edits.
//!
//! Rule: **Cleaning** (tables).
//!
//! While a journal is too large for its live rows, each edit also appends the oldest live entries
//! again, as in a log-structured file system. The floor then rises to the oldest live entry, and
//! sends delete the pages below it. So no task runs in the background.
//!
//! Cleaning begins at 7/4 of the live size, and copies four bytes for each that an edit adds or
//! replaces. In the worst case it must pass all live entries before it frees any. The journal grows
//! by a quarter of them meanwhile, and so stays within twice their size, plus four pages.
//!
//! This file touches no other state.

use std::collections::BTreeSet;

use super::loaded::{LoadedJournal, PreparedVersion, RowId};
use super::stored::{ENTRY_OVERHEAD_BYTES, StoredTable};
use crate::defect::Defect;
use crate::history::{EditContext, NewEvent, Retention, StoredHistory};
use crate::placement::mix;
use crate::sends::QueuedSend;

/// The most bytes that one version copies, for all its tables. With the edits of a call, their
/// pages fit into an empty outbox.
pub const COPIES_BYTES_MAX: usize = 768 * 1024;

/// How many bytes are copied for each byte that the edits add or replace.
const COPIES_PER_EDIT: usize = 4;

/// Cleaning runs above this size of a journal, in eighths of its live entries.
const EIGHTHS_MAX: u64 = 14;

/// The same for removals while memory is short. These must free memory at once.
const EIGHTHS_MAX_IF_SHORT: u64 = 9;

/// A journal with so many archived pages stores and deletes its pages in batches, which share their
/// fsyncs. Larger batches would make each version of the actor dearer.
const BATCHED_FROM_PAGES: usize = 16;
const BATCH_PAGES: usize = 2;

/// What the next version of a journal depends on.
#[derive(Clone, Copy, Debug)]
pub struct TableCommit<'a> {
    /// The name of the table.
    pub name: &'a str,
    /// A random number.
    pub random: u64,
    /// This table's share of [`COPIES_BYTES_MAX`].
    pub copies_bytes_max: usize,
    /// The version cleans as far as it may, until the floor has reached this number.
    pub rewrite_until: u64,
    /// Whether a member is short of memory.
    pub is_memory_short: bool,
    /// The actor, its outbox and the time.
    pub cx: EditContext<'a>,
}

impl LoadedJournal {
    /// Whether the pending edits remove rows, and add no bytes.
    pub fn shrinks(&self) -> bool {
        self.size.rows < self.size_before.rows && self.size.bytes <= self.size_before.bytes
    }

    /// Whether a rewrite has work left: the entries up to this number may have an overwritten or
    /// removed row, or one that has been migrated only in memory.
    pub fn needs_rewrite(&self, stored: &StoredTable, until: u64) -> bool {
        let floor = stored.journal.floor.number;
        let has_dead = self.end.number - floor > self.size.rows;
        // A journal that ends earlier has replaced the one that the rewrite has found.
        (floor < until && until <= self.end.number) && (has_dead || floor < self.last_outdated)
    }

    /// Returns the table with the pending edits, or none if it is empty, and the sends that must be
    /// committed in the same version. `before` is the table in the backup. If this journal was not
    /// loaded from that, it replaces it.
    pub fn prepare(
        &mut self,
        before: Option<&StoredTable>,
        commit: TableCommit<'_>,
    ) -> (Option<StoredTable>, Vec<QueuedSend>) {
        let base = before.filter(|table| table.revision == self.revision && self.size.rows > 0);
        let mut sends = match (before, base) {
            (Some(replaced), None) => replaced.deletions(&[], commit.cx),
            _ => Vec::new(),
        };
        if self.size.rows == 0 {
            return (None, sends);
        }
        let mut table = base.cloned().unwrap_or_else(|| StoredTable {
            name: commit.name.into(),
            revision: 0,
            size: self.size,
            journal: StoredHistory {
                retention: Retention::UNLIMITED,
                ..StoredHistory::default()
            },
            is_marked: true,
            later: Default::default(),
        });
        let (copied, mut first_needed) = self.choose_copies(&table.journal, &commit);
        first_needed += u64::from(commit.cx.planted.has(Defect::FloorTooHigh));
        let edited = self.edits.iter().map(|edit| edit.entry);
        let entries = (1..).zip(edited.chain(copied.iter().copied()));
        let entries = entries.map(|(count, row)| NewEvent {
            nonce: mix(commit.random.wrapping_add(count)),
            data: self.entry(row).into(),
        });
        let journal = &mut table.journal;
        journal.append(entries.collect(), commit.cx);
        let mut archived = Vec::new();
        let may_wait = self.pages.len() >= BATCHED_FROM_PAGES
            && journal.recent.len() <= BATCH_PAGES
            && commit.rewrite_until == 0
            && !self.shrinks();
        if !may_wait {
            sends.append(&mut journal.truncate(first_needed - 1, self.pages.iter(), commit.cx));
            sends.append(&mut journal.archive(commit.cx, |page| archived.push(page)));
        }
        table.revision = commit.random.max(1);
        table.size = self.size;
        table.is_marked = true;
        self.prepared = Some(PreparedVersion {
            revision: table.revision,
            floor: table.journal.floor,
            end: table.journal.end,
            copied,
            archived,
        });
        (Some(table), sends)
    }

    /// The rows to copy, and the number of the oldest entry that is needed afterwards.
    fn choose_copies(
        &self,
        journal: &StoredHistory,
        commit: &TableCommit<'_>,
    ) -> (Vec<RowId>, u64) {
        let stored_bytes = |row: RowId| self.entry(row).len() + ENTRY_OVERHEAD_BYTES;
        let replaced = self.edits.iter().filter_map(|edit| edit.change.replaced());
        let replaced = BTreeSet::from_iter(replaced);
        let added_bytes: usize = self.edits.iter().map(|edit| stored_bytes(edit.entry)).sum();
        let replaced_bytes: usize = replaced.iter().copied().map(stored_bytes).sum();
        let eighths_max = match commit.is_memory_short && self.shrinks() {
            true => EIGHTHS_MAX_IF_SHORT,
            false => EIGHTHS_MAX,
        };
        let live_bytes = self.size.bytes + self.size.rows * ENTRY_OVERHEAD_BYTES as u64;
        let is_too_large =
            journal.bytes().saturating_add(added_bytes as u64) > live_bytes * eighths_max / 8;
        let wanted_bytes = match is_too_large {
            true => COPIES_PER_EDIT * added_bytes.max(replaced_bytes),
            false => 0,
        };
        // An archived page is deleted only as a whole.
        let mut page_ends = self.pages.iter().map(|page| page.last.number);
        let rewritten = match commit.rewrite_until {
            0 => 0,
            until => page_ends.find(|end| *end >= until).unwrap_or(until),
        };
        let mut copied = Vec::new();
        let mut copied_bytes = 0;
        for (number, row) in self.live_rows().filter(|(_, row)| !replaced.contains(row)) {
            let is_wanted = copied_bytes < wanted_bytes || number <= rewritten;
            if !is_wanted || copied_bytes >= commit.copies_bytes_max {
                return (copied, number);
            }
            copied.push(row);
            copied_bytes += stored_bytes(row);
        }
        (copied, self.end.number + 1)
    }
}
