//! Reads the latest version of each record of a log, for a reader that cannot keep all of them in
//! memory.
//!
//! ```text
//!   first pass:    the position of each key's last whole entry, and of its last patch
//!   second pass:   records without patches ─────────────────────────────────────▶ the reader
//!                  a base that fits ── stays here until its last patch ── whole ─▶ the reader
//!   further ones:  the bases that did not fit
//! ```
//! The reader gets each record once, and then its window updates. It gets no removal, and patches
//! only if it asks for them.

use std::collections::{HashMap, HashSet};

use super::batch::StoreEntry;
use super::error::Error;
use super::read::{Contents, Damage};
use crate::protocol::engine::{LogReplay, SLOT_BYTES};
use crate::protocol::snapshot::BACKUP_BYTES_MAX;
use crate::protocol::types::Key;

/// How many bits of an [`IndexedRecord`] have its length.
const LEN_BITS: u32 = 24;
const LEN_MAX: usize = (1 << LEN_BITS) - 1;

const _: () = assert!(BACKUP_BYTES_MAX <= LEN_MAX);

/// Beside its base, a held record takes so many bytes, and this fraction of its length.
const CHAIN_BYTES: usize = 512;
const CHAIN_SHARE: usize = 4;

/// Passes all intact entries of one log to its argument, oldest first.
pub(crate) type LogScan<'a> =
    &'a mut dyn FnMut(&mut dyn FnMut(&StoreEntry<'_>)) -> Result<Contents, Error>;

/// A log, and the records that the reader has not got yet.
pub(crate) struct LogIndex<'a> {
    scan: LogScan<'a>,
    records: HashMap<Key, IndexedRecord>,
    /// The position of the last entry of each record that has patches.
    chain_ends: HashMap<Key, u64>,
    damage: Vec<Damage>,
}

impl<'a> LogIndex<'a> {
    /// Runs the first pass.
    pub(crate) fn build(scan: LogScan<'a>) -> Result<Self, Error> {
        let mut records = HashMap::new();
        let mut chain_ends = HashMap::new();
        let contents = scan_keys(scan, |key, position, entry| match entry {
            StoreEntry::Record { data, .. } => {
                if !chain_ends.is_empty() {
                    chain_ends.remove(&key);
                }
                records.insert(key, IndexedRecord::new(position, data.len()));
            }
            StoreEntry::Patch { patch, .. } => {
                let without_base = IndexedRecord::new(position, 0);
                let record = records.entry(key.clone()).or_insert(without_base);
                *record = IndexedRecord::new(record.start(), record.len().max(patch.record_len));
                chain_ends.insert(key, position);
            }
            StoreEntry::Window { .. } => {
                if let Some(end) = chain_ends.get_mut(&key) {
                    *end = position;
                }
            }
            StoreEntry::Removal { .. } | StoreEntry::Manifest(_) => {
                chain_ends.remove(&key);
                records.remove(&key);
            }
        })?;
        Ok(Self {
            scan,
            records,
            chain_ends,
            damage: contents.damage,
        })
    }

    /// About how much memory all records would take, together with this index.
    pub(crate) fn bytes(&self) -> u64 {
        let of_index = 2 * self.records.len() * size_of::<(Key, IndexedRecord)>();
        let lens = self.records.values().map(|record| record.len());
        of_index as u64 + lens.map(|len| (SLOT_BYTES + len) as u64).sum::<u64>()
    }

    pub(crate) fn has_patches(&self) -> bool {
        !self.chain_ends.is_empty()
    }

    /// Passes all records and their patches to `take`, in one pass. No base is held here.
    pub(crate) fn read_with_patches(
        mut self,
        take: impl FnMut(&StoreEntry<'_>),
    ) -> Result<Contents, Error> {
        self.chain_ends = HashMap::new();
        self.read_where(|_, _| true, take)
    }

    /// Passes all records to `take`. A base waits for the next pass while the held ones take more
    /// than `held_bytes_max` returns.
    pub(crate) fn read_all(
        mut self,
        held_bytes_max: impl Fn() -> u64,
        mut take: impl FnMut(&StoreEntry<'_>),
    ) -> Result<Contents, Error> {
        loop {
            let chains = self.chain_ends.len();
            let contents = self.pass(&held_bytes_max, |_, _| true, &mut take)?;
            if self.chain_ends.is_empty() {
                return Ok(contents);
            }
            if self.chain_ends.len() == chains {
                return Err(Error::Unstable);
            }
            self.records
                .retain(|key, _| self.chain_ends.contains_key(key));
        }
    }

    /// Passes the wanted records to `take`, in one pass. `is_wanted` gets the first entry of each
    /// record, and its greatest length. `take` may also get window updates of other records.
    pub(crate) fn read_where(
        mut self,
        is_wanted: impl FnMut(&StoreEntry<'_>, usize) -> bool,
        take: impl FnMut(&StoreEntry<'_>),
    ) -> Result<Contents, Error> {
        self.pass(|| u64::MAX, is_wanted, take)
    }

    fn pass(
        &mut self,
        held_bytes_max: impl Fn() -> u64,
        mut is_wanted: impl FnMut(&StoreEntry<'_>, usize) -> bool,
        mut take: impl FnMut(&StoreEntry<'_>),
    ) -> Result<Contents, Error> {
        let mut held = HashSet::new();
        let mut held_bytes = 0;
        let mut replay = LogReplay::default();
        let contents = scan_keys(self.scan, |key, position, entry| {
            let record = self.records.get(&key);
            let Some(record) = record.filter(|record| record.start() <= position) else {
                return;
            };
            let is_first = position == record.start();
            if is_first && !is_wanted(entry, record.len()) {
                return;
            }
            let Some(&end) = self.chain_ends.get(&key) else {
                return take(entry);
            };
            if is_first && held_bytes <= held_bytes_max() {
                held.insert(key.clone());
                held_bytes += record.held_bytes();
            } else if !held.contains(&key) {
                return;
            }
            entry.replay(&key, &mut replay);
            if position == end
                && let Some(((gen_, ver), data)) = replay.get(&key)
            {
                take(&StoreEntry::Record {
                    kind: key.kind(),
                    name: key.name().as_bytes(),
                    gen_,
                    ver,
                    data,
                });
                replay.remove(&key);
                held.remove(&key);
                held_bytes -= record.held_bytes();
                self.chain_ends.remove(&key);
            }
        })?;
        // Other damage shifts the positions, so `take` would have missed intact records.
        match contents.damage == self.damage {
            true => Ok(contents),
            false => Err(Error::Unstable),
        }
    }
}

/// The position of a record's last whole entry, and its greatest length since. They share a word,
/// since a cold start needs its memory for millions of stubs.
#[derive(Clone, Copy)]
struct IndexedRecord(u64);

impl IndexedRecord {
    fn new(start: u64, len: usize) -> Self {
        Self(start << LEN_BITS | len.min(LEN_MAX) as u64)
    }

    fn start(self) -> u64 {
        self.0 >> LEN_BITS
    }

    fn len(self) -> usize {
        self.0 as usize & LEN_MAX
    }

    /// About how much memory the record takes while it waits for its patches.
    fn held_bytes(self) -> u64 {
        (SLOT_BYTES + CHAIN_BYTES + self.len() + self.len() / CHAIN_SHARE) as u64
    }
}

/// Passes each entry that has a key to `take`, with its position.
fn scan_keys(
    scan: LogScan<'_>,
    mut take: impl FnMut(Key, u64, &StoreEntry<'_>),
) -> Result<Contents, Error> {
    let mut position = 0;
    scan(&mut |entry| {
        position += 1;
        if let Some(key) = entry.key() {
            take(key.to_key(), position, entry);
        }
    })
}
