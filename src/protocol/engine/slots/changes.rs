//! Remembers which slots the disk lacks, and copies them into its cuts.
//!
//! ```text
//!   a slot changes ──▶ marked ──── the next cut ──▶ its latest version, once
//!   a slot is dropped ──▶ held ─── a cut that releases it ──▶ removed from the disk
//! ```
//!
//! Rule: **Changes** (disks).
//!
//! A change costs a mark in the slot, and the hash of its key in a list. So a busy server is written once in each cut, and a disk that
//! hangs makes no list longer than the table. A slot that is dropped while it is marked leaves its last version behind: its disk has to
//! keep the record for a while, see `disks/settling.rs`.
//!
//! [`Changes`] owns the lists. It reads the table, and removes the marks that it has written.

use std::collections::{BTreeSet, VecDeque};

use smallvec::SmallVec;

use super::prefetch::{PREFETCHED, prefetch_states};
use super::retained::Retained;
use super::slot::Slot;
use crate::protocol::blob::Blob;
use crate::protocol::engine::store::table::Table;
use crate::protocol::types::{Epoch, Key, Kind};

/// How many slots one step of a cut looks at. Clients get their turn between two steps.
const AT_ONCE: usize = 16 * PREFETCHED;

/// In a walk, so many bytes of a record count as one step.
const STEP_BYTES: usize = 128;

/// The most bytes that dropped slots may take here. Beyond that they are forgotten, and the disk needs a rewrite.
const DROPPED_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Takes the records of a cut.
pub trait Records {
    /// Adds the latest version of a record.
    fn put(&mut self, kind: Kind, name: &str, gen_: Epoch, ver: u64, data: &[u8]);

    /// Notes that a record is removed.
    fn remove(&mut self, kind: Kind, name: &str);

    /// Whether these records should be written before more are added.
    fn is_full(&self) -> bool;
}

/// The share of a rewrite that one cut has.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Walk {
    /// The cut with which the rewrite began. A part begins its walk again when this changes.
    pub since: u64,
    /// How many places of the table the cut looks at. A large record counts as several.
    pub steps: usize,
}

/// How a part has ended a cut.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct CutEnd {
    /// Whether the part has written all its records for the rewrite.
    pub has_walked: bool,
    /// The first cut whose dropped records are still on the disk.
    pub oldest_held: Option<u64>,
    /// Whether the part has forgotten which records it has dropped. Only a rewrite removes these.
    pub has_lost_track: bool,
}

/// What the disk lacks of a part.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Changes {
    /// The hashes of the slots that were marked since the last cut began.
    marked: Vec<u64>,
    /// The last versions of marked slots that were dropped.
    last_words: VecDeque<(Key, Epoch, u64, Blob)>,
    /// The keys that were dropped since the last cut began.
    dropped: Vec<Key>,
    /// The keys that were dropped before each cut, and that no cut has released yet.
    held: VecDeque<(u64, Vec<Key>)>,
    dropped_bytes: usize,
    retained: Retained,
    has_lost_track: bool,
    cut: Cutting,
    /// The rewrite that the walk belongs to, the next place, and the `moves` of the table at its first place.
    walked: (u64, Option<usize>, u32),
}

/// What is left of the cut that is under way.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Cutting {
    number: u64,
    marked: Vec<u64>,
    released: Vec<Key>,
    /// The keys that were dropped once more, and are not released.
    dropped_again: BTreeSet<Key>,
    steps: usize,
    off_disk: Vec<Kind>,
}

impl Changes {
    /// Marks a slot whose key has that hash. `is_marked` is its mark.
    #[inline]
    pub(super) fn mark(&mut self, hash: u64, is_marked: &mut bool) {
        if !std::mem::replace(is_marked, true) {
            self.marked.push(hash);
        }
    }

    /// Notes that a slot was dropped.
    pub(super) fn drop_slot(&mut self, key: &Key, slot: &Slot) {
        if slot.is_marked() {
            let (gen_, ver) = slot.version();
            self.dropped_bytes += size_of::<Key>() + slot.data().len();
            self.last_words
                .push_back((key.clone(), gen_, ver, slot.data().into()));
        }
        if !self.cut.released.is_empty() {
            self.cut.dropped_again.insert(key.clone());
        }
        self.dropped.push(key.clone());
        self.dropped_bytes += size_of::<Key>();
        if self.dropped_bytes > DROPPED_BYTES_MAX {
            (self.last_words, self.held, self.dropped) = Default::default();
            (self.dropped_bytes, self.has_lost_track) = (0, true);
        }
    }

    pub(super) fn retained(&mut self) -> &mut Retained {
        &mut self.retained
    }

    /// Begins the cut of that number. It takes over what is left of the cut before.
    pub(super) fn begin(
        &mut self,
        table: &Table<Slot>,
        (number, released): (u64, u64),
        walk: Option<Walk>,
        off_disk: &[Kind],
    ) {
        self.retained.begin_cut((number, released));
        let cut = &mut self.cut;
        cut.marked.append(&mut self.marked);
        if cut.marked.len() > 2 * table.len() + AT_ONCE {
            // The disk takes nothing, and slots have come and gone meanwhile.
            cut.marked = table.hashes_where(Slot::is_marked);
        }
        if !self.dropped.is_empty() {
            self.held
                .push_back((number, std::mem::take(&mut self.dropped)));
        }
        let count = self.held.partition_point(|(cut, _)| *cut <= released);
        for (_, mut keys) in self.held.drain(..count) {
            self.dropped_bytes -= keys.len() * size_of::<Key>();
            cut.released.append(&mut keys);
        }
        let held = self.held.iter().flat_map(|(_, keys)| keys);
        cut.dropped_again = match cut.released.is_empty() {
            true => BTreeSet::new(),
            false => held.cloned().collect(),
        };
        (cut.number, cut.steps) = (number, walk.map_or(0, |walk| walk.steps));
        off_disk.clone_into(&mut cut.off_disk);
        if let Some(walk) = walk.filter(|walk| walk.since != self.walked.0) {
            self.walked = (walk.since, Some(0), table.moves());
        }
    }

    /// Whether the cut of that number has begun.
    pub(super) fn is_cutting(&self, number: u64) -> bool {
        self.cut.number == number
    }

    /// Copies the next records of the cut. Returns how it has ended, if nothing is left of it.
    pub(super) fn copy_next(
        &mut self,
        table: &mut Table<Slot>,
        to: &mut impl Records,
    ) -> Option<CutEnd> {
        // A key that is back has a later version than its last words.
        if !self.last_words.is_empty() {
            self.copy_last_words(to);
        } else if !self.cut.marked.is_empty() {
            self.copy_marked(table, to);
        } else if !self.cut.released.is_empty() {
            self.remove_released(table, to);
        } else if self.cut.steps > 0 && self.walked.1.is_some() {
            self.walk(table, to);
        } else {
            // A burst of changes must not keep its memory for ever.
            self.cut.marked.shrink_to(AT_ONCE);
            self.marked.shrink_to(2 * self.marked.len() + AT_ONCE);
            self.cut.released = Vec::new();
            let next = (!self.dropped.is_empty()).then_some(self.cut.number + 1);
            return Some(CutEnd {
                has_walked: self.walked.1.is_none() && self.walked.0 > 0,
                oldest_held: self.held.front().map(|(cut, _)| *cut).or(next),
                has_lost_track: std::mem::take(&mut self.has_lost_track),
            });
        }
        None
    }

    fn copy_last_words(&mut self, to: &mut impl Records) {
        for _ in 0..AT_ONCE {
            let next = (!to.is_full()).then(|| self.last_words.pop_front());
            let Some((key, gen_, ver, data)) = next.flatten() else {
                return;
            };
            self.dropped_bytes -= size_of::<Key>() + data.len();
            if !self.cut.off_disk.contains(&key.kind()) {
                to.put(key.kind(), key.name(), gen_, ver, &data);
            }
        }
    }

    fn copy_marked(&mut self, table: &mut Table<Slot>, to: &mut impl Records) {
        let Cutting {
            marked, off_disk, ..
        } = &mut self.cut;
        for copied in 0..AT_ONCE {
            if copied % PREFETCHED == 0 {
                let next = marked.iter().rev().take(PREFETCHED);
                let places: SmallVec<[usize; PREFETCHED]> =
                    next.filter_map(|hash| table.guess_by_hash(*hash)).collect();
                prefetch_states(table, &places);
            }
            let Some(hash) = marked.pop_if(|_| !to.is_full()) else {
                return;
            };
            if let Some((key, slot)) = table.find_by_hash(hash, Slot::is_marked) {
                *slot.mark_mut() = false;
                put(to, off_disk, (key.kind(), key.name()), slot);
            }
        }
    }

    fn remove_released(&mut self, table: &Table<Slot>, to: &mut impl Records) {
        for _ in 0..AT_ONCE {
            let Some(key) = self.cut.released.pop_if(|_| !to.is_full()) else {
                return;
            };
            if table.get(&key).is_none() && !self.cut.dropped_again.contains(&key) {
                to.remove(key.kind(), key.name());
            }
        }
    }

    fn walk(&mut self, table: &Table<Slot>, to: &mut impl Records) {
        let (_, next, moves) = &mut self.walked;
        if std::mem::replace(moves, table.moves()) != table.moves() {
            // The table has moved slots, perhaps to places that we have passed.
            *next = Some(0);
        }
        let from = next.unwrap_or_default();
        let mut place = from;
        while place < table.places().min(from + AT_ONCE) && self.cut.steps > 0 && !to.is_full() {
            if place % PREFETCHED == 0 {
                let places: SmallVec<[usize; PREFETCHED]> = (place..place + PREFETCHED).collect();
                prefetch_states(table, &places);
            }
            let mut steps = 1;
            if let Some((key, slot)) = table.content_at(place) {
                put(to, &self.cut.off_disk, (key.kind(), key.name()), slot);
                steps += slot.data().len() / STEP_BYTES;
            }
            self.cut.steps = self.cut.steps.saturating_sub(steps);
            place += 1;
        }
        *next = (place < table.places()).then_some(place);
    }
}

#[inline]
fn put(to: &mut impl Records, off_disk: &[Kind], (kind, name): (Kind, &str), slot: &Slot) {
    if !off_disk.contains(&kind) {
        let (gen_, ver) = slot.version();
        to.put(kind, name, gen_, ver, slot.data());
    }
}
