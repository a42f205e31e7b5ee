//! Tests the size of a journal, its rewrite, and its replay after long runs of edits.

use std::collections::BTreeMap;

use super::*;
use crate::defect::Planted;
use crate::history::{EditContext, HistoryPage, PageOrder};
use crate::placement::mix;
use crate::types::Key;

/// An entry is its key, its value, and padding. A tombstone is only its key.
const ENTRY_BYTES: usize = 100;
const KEY_BYTES: usize = 8;

/// With pages of this size, the tables of these tests are large enough for batches.
const PAGE_BYTES: usize = 400;
const ROWS: u64 = 500;

/// One actor, whose sends arrive at once.
#[derive(Default)]
struct Owner {
    stored: Option<StoredTable>,
    pages: BTreeMap<Key, HistoryPage>,
    journal: LoadedJournal,
    keys: BTreeMap<u64, RowId>,
    versions: u64,
    is_memory_short: bool,
}

fn number_at(entry: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(entry[offset..][..8].try_into().expect("eight bytes"))
}

fn entry(key: u64, value: u64) -> Vec<u8> {
    let mut entry = [key.to_le_bytes(), value.to_le_bytes()].concat();
    entry.resize(ENTRY_BYTES, 0);
    entry
}

impl Owner {
    fn with_rows() -> Self {
        let mut owner = Self::default();
        for key in 0..ROWS {
            owner.put(key, 0);
            owner.commit(0);
        }
        owner
    }

    fn put(&mut self, key: u64, value: u64) {
        let change = KeyChange::Put(self.keys.get(&key).copied());
        let id = self.journal.edit(&entry(key, value), change);
        self.keys.insert(key, id);
    }

    fn remove(&mut self, key: u64) {
        let change = KeyChange::Remove(self.keys.remove(&key));
        self.journal.edit(&key.to_le_bytes(), change);
    }

    fn commit(&mut self, rewrite_until: u64) {
        self.versions += 1;
        let commit = TableCommit {
            name: "tickets",
            random: mix(self.versions),
            copies_bytes_max: 25 * PAGE_BYTES,
            rewrite_until,
            is_memory_short: self.is_memory_short,
            cx: EditContext {
                actor: ("project", "a"),
                is_on_disk: true,
                outbox: &[],
                now_ms: 0,
                page_bytes: PAGE_BYTES,
                planted: Planted::NONE,
            },
        };
        let (next, mut sends) = self.journal.prepare(self.stored.as_ref(), commit);
        self.stored = next;
        while let Some(send) = sends.pop() {
            match PageOrder::of_call(&send.call).expect("an order") {
                PageOrder::Store(.., page) => drop(self.pages.insert(send.to, page)),
                PageOrder::Delete(segment, pages) => {
                    self.pages.remove(&send.to).expect("a stored page");
                    sends.extend(segment.pass_on(pages));
                }
            }
        }
        match self.stored {
            Some(_) => assert_eq!(self.settle(), EditsOutcome::Committed),
            None => self.journal = LoadedJournal::default(),
        }
    }

    fn settle(&mut self) -> EditsOutcome {
        let undo = |journal: &LoadedJournal, entry, change: KeyChange| {
            let key = number_at(journal.entry(entry), 0);
            match change.replaced() {
                Some(row) => self.keys.insert(key, row),
                None => self.keys.remove(&key),
            };
        };
        self.journal.settle(self.stored.as_ref(), undo)
    }

    fn reload(&mut self) -> Result<(), ReplayError> {
        let stored = self.stored.as_ref().expect("rows");
        self.journal = LoadedJournal::new(Some(stored), Planted::NONE);
        self.keys.clear();
        for page in stored.pages(&[], Planted::NONE) {
            let page = match &page {
                JournalPage::InBackup(page) => Some(page),
                JournalPage::Archived(key) => self.pages.get(key),
            };
            self.journal.replay(stored, page, |entry, id| {
                Ok(match entry.len() {
                    KEY_BYTES => KeyChange::Remove(self.keys.remove(&number_at(entry, 0))),
                    _ => KeyChange::Put(self.keys.insert(number_at(entry, 0), id)),
                })
            })?;
        }
        self.journal.end_replay(stored)
    }

    /// Takes all steps of a rewrite, and returns their number.
    fn rewrite(&mut self) -> usize {
        let until = self.table().journal.end.number();
        let mut steps = 0;
        while self.journal.needs_rewrite(self.table(), until) {
            self.commit(until);
            steps += 1;
        }
        steps
    }

    fn table(&self) -> &StoredTable {
        self.stored.as_ref().expect("rows")
    }

    fn rows(&self) -> BTreeMap<u64, u64> {
        let value = |id: &RowId| number_at(self.journal.entry(*id), KEY_BYTES);
        let rows = self.keys.iter().map(|(key, id)| (*key, value(id)));
        rows.collect()
    }

    /// The number of entries in all pages, dead or live.
    fn entries(&self) -> u64 {
        let pages = self.pages.values().chain(&self.table().journal.recent);
        pages.flat_map(HistoryPage::events).count() as u64
    }
}

#[test]
fn a_journal_stays_within_twice_its_rows_whichever_are_updated() {
    type KeyOfUpdate = fn(u64) -> u64;
    let patterns: [(&str, KeyOfUpdate); _] = [
        ("random rows", |update| mix(update) % ROWS),
        ("one row", |_| 7),
        ("all in turn", |update| update % ROWS),
        ("a tenth", |update| mix(update) % (ROWS / 10)),
    ];
    for (name, key_of) in patterns {
        let mut owner = Owner::with_rows();
        let live_bytes = ROWS * (ENTRY_BYTES + ENTRY_OVERHEAD_BYTES) as u64;
        let updates = 8 * ROWS;
        for update in 1..=updates {
            owner.put(key_of(update), update);
            owner.commit(0);
            let bytes = owner.table().journal.bytes();
            let bytes_max = 2 * live_bytes + 4 * PAGE_BYTES as u64;
            assert!(bytes <= bytes_max, "{name}: {bytes} bytes after {update}");
        }
        let copies = owner.table().journal.end.number() - ROWS - updates;
        assert!(copies <= 2 * updates, "{name}: {copies} copies");
        assert!(owner.pages.keys().all(|key| owner.table().has_page(key)));
    }
}

#[test]
fn a_table_equals_a_map_through_rollbacks_and_loads() {
    let mut owner = Owner::default();
    let mut expected = BTreeMap::new();
    for call in 0..3_000 {
        let mut edited = expected.clone();
        // The table grows and shrinks in turn.
        let removals_in_four = if call / 500 % 2 == 0 { 1 } else { 4 };
        for edit in 0..=mix(call) % 5 {
            let random = mix(call << 8 | edit);
            let key = random % 60;
            if (random >> 32) % 4 >= removals_in_four {
                owner.put(key, call);
                edited.insert(key, call);
            } else if edited.remove(&key).is_some() {
                owner.remove(key);
            }
        }
        if call % 7 == 0 {
            assert_eq!(owner.settle(), EditsOutcome::Failed);
        } else {
            owner.commit(0);
            expected = edited;
        }
        if call % 50 == 0 && !expected.is_empty() {
            assert_eq!(owner.reload(), Ok(()));
        }
        assert_eq!(owner.rows(), expected, "call {call}");
    }
    assert!(expected.is_empty() && owner.stored.is_none() && owner.pages.is_empty());
}

#[test]
fn each_missing_page_is_a_gap() {
    let mut owner = Owner::with_rows();
    assert!(owner.pages.len() > 100);
    for key in Vec::from_iter(owner.pages.keys().cloned()) {
        let page = owner.pages.remove(&key).expect("a page");
        assert_eq!(owner.reload(), Err(ReplayError::Gap(page.before)));
        owner.pages.insert(key, page);
    }
    assert_eq!(owner.reload(), Ok(()));
}

#[test]
fn a_rewrite_leaves_no_removed_row_and_is_needed_only_once() {
    let mut owner = Owner::with_rows();
    assert_eq!(owner.rewrite(), 0);
    owner.remove(ROWS - 1);
    owner.commit(0);
    assert_eq!(owner.entries(), ROWS + 1);
    assert!(owner.rewrite() > 1, "each version copies a bounded share");
    assert_eq!(owner.entries(), ROWS - 1);
    assert_eq!(owner.rewrite(), 0);
}

#[test]
fn a_rewrite_stores_the_migrated_rows() {
    let mut owner = Owner::with_rows();
    owner.journal.migrate(owner.keys[&100], &entry(100, 42));
    owner.rewrite();
    assert_eq!(owner.reload(), Ok(()));
    assert_eq!(owner.rows()[&100], 42);
}

#[test]
fn removals_shrink_the_journal_sooner_while_memory_is_short() {
    let [relaxed, short] = [false, true].map(|is_memory_short| {
        let mut owner = Owner::with_rows();
        owner.is_memory_short = is_memory_short;
        for key in (0..ROWS).rev().take(200) {
            owner.remove(key);
            owner.commit(0);
        }
        owner.table().journal.bytes()
    });
    assert!(short < relaxed * 9 / 10, "{short} against {relaxed}");
}
