//! A table in the backup of its actor. An empty table is not stored.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::codec::{UnknownFields, is_default};
use crate::defect::{Defect, Planted};
use crate::history::{EditContext, HistoryEdit, HistoryPage, StoredHistory};
use crate::sends::QueuedSend;
use crate::types::Key;

/// From this size on, a page of a journal is full. The record of a page of small rows fits into an
/// allocation of 32 KiB. With the smaller pages of events, an update writes twice as much to disk.
pub const TABLE_PAGE_BYTES: usize = 31 * 1024;

/// The most bytes of one row of a table, with its key: 64 KiB.
pub const ROW_BYTES_MAX: usize = 64 * 1024;

/// About so many bytes does a page add to each entry.
pub const ENTRY_OVERHEAD_BYTES: usize = 16;

/// A row counts with at least this size, since even an empty one takes memory and time to load.
const ROW_BYTES_MIN: u64 = 64;

/// The most bytes that a serialized table takes, without its name and its journal.
const HEADER_BYTES: usize = 48;

/// One table of an actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct StoredTable {
    /// Its name among the tables of the actor.
    pub name: SmolStr,
    /// A random number that identifies the content of the journal. 0 stands for an empty table.
    pub revision: u64,
    /// The size of its live rows.
    pub size: TableSize,
    /// Its edits.
    pub journal: StoredHistory,
    /// Whether a release after 0.2.19 has edited it. Such a table is not ignored if its actor type
    /// stops listing it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_marked: bool,
    /// Unknown fields of later releases.
    #[serde(default)]
    pub later: UnknownFields,
}

/// The size of the live rows of a table.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct TableSize {
    /// Their number.
    pub rows: u64,
    /// The bytes of their serialized keys and values.
    pub bytes: u64,
}

/// Where a page of a journal is.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum JournalPage {
    /// The backup has the page, among the recent ones or in its outbox.
    InBackup(HistoryPage),
    /// The record with this key has the page.
    Archived(Key),
}

impl TableSize {
    /// The bytes with which these rows count towards the limit of their actor.
    pub fn counted_bytes(self) -> u64 {
        self.bytes.max(self.rows.saturating_mul(ROW_BYTES_MIN))
    }
}

impl StoredTable {
    /// The pages of the journal, the oldest first. `outbox` belongs to the same backup.
    pub fn pages(
        &self,
        outbox: &[QueuedSend],
        planted: Planted,
    ) -> impl Iterator<Item = JournalPage> {
        let archived = self.journal.segments.iter().flat_map(move |segment| {
            let unsettled = segment.id.unsettled(outbox);
            let unsettled = unsettled.filter(|_| !planted.has(Defect::OutboxUnread));
            let mut unsettled = BTreeMap::from_iter(unsettled.map(|page| (page.index, page)));
            (segment.first_page..=segment.last.page).map(move |index| {
                match unsettled.remove(&index) {
                    Some(page) => JournalPage::InBackup(page),
                    None => JournalPage::Archived(segment.id.key(index)),
                }
            })
        });
        let recent = self.journal.recent.iter().cloned();
        archived.chain(recent.map(JournalPage::InBackup))
    }

    /// Whether the record with this key is a page of the journal.
    pub fn has_page(&self, key: &Key) -> bool {
        let index = key.name().rsplit('.').next();
        let Some(Ok(index)) = index.map(str::parse) else {
            return false;
        };
        self.journal.segments.iter().any(|segment| {
            (segment.first_page..=segment.last.page).contains(&index)
                && segment.id.key(index) == *key
        })
    }

    /// The sends that delete its pages, except those of the `kept` tables.
    pub fn deletions(&self, kept: &[Self], cx: EditContext<'_>) -> Vec<QueuedSend> {
        let segments = kept.iter().flat_map(|table| table.journal.segments.clone());
        let kept = StoredHistory {
            segments: segments.collect(),
            ..StoredHistory::default()
        };
        self.journal.clone().edit(HistoryEdit::Replace(kept), cx)
    }

    /// How many bytes these tables take in a backup, at most.
    pub fn weight(tables: &[Self]) -> usize {
        let of_table = |table: &Self| {
            HEADER_BYTES + table.name.len() + table.journal.weight() + table.later.len()
        };
        tables.iter().map(of_table).sum()
    }

    /// The bytes with which these tables count towards the limit of their actor.
    pub fn counted_bytes(tables: &[Self]) -> u64 {
        let sizes = tables.iter().map(|table| table.size.counted_bytes());
        sizes.fold(0, u64::saturating_add)
    }

    /// The size of the journals of these tables, with their archived pages.
    pub fn journal_bytes(tables: &[Self]) -> u64 {
        let sizes = tables.iter().map(|table| table.journal.bytes());
        sizes.fold(0, u64::saturating_add)
    }
}
