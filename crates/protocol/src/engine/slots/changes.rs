//! Change tracking: while a backup asks for it, a shard notes the hashes of its changed slots. So a
//! backup copies the actors while sends run, and pauses them only for the last changes. This is the
//! pre-copy of live migration.
//!
//! ```text
//!   cursor ─▶ versions ─▶ fetch ─▶ changes ─▶ fetch ─▶ … ─▶ pause ─▶ changes ─▶ fetch ─▶ resume
//! ```
//!
//! Invariant B1: a restore point equals an export made during its pause. The backup has read each
//! key from its home, or found it absent, after it got a cursor. During the pause, the home lists
//! its changes since that cursor. The backup then reads a listed key again, as an export would. Any
//! other key has the same record as before, so an export would have read that record at the time
//! of the home's answer.
//!
//! - *The home sees each change.* It is the owner or a keeper, and `inventory.rs` notes each write,
//!   insertion and removal. A stub stands for the same snapshot, so offloading is no change.
//! - *A request consumes nothing.* Each answer begins a new *round*, and its cursor names that
//!   round. Each hash has the round of its last change. So requests and answers may be lost or
//!   repeated, and several backups share one set.
//! - *A cursor is valid only in its view.* In another view a key may have another home, or become
//!   unavailable without a change of its slot.
//! - *A cursor lapses if a later change may be forgotten.* No round is used twice in a view. The
//!   backup then gets a new cursor, and compares all versions.
//! - *A truncated page loses nothing.* All ranges are asked with the old cursor. The backup
//!   continues with the cursor of the first range, which precedes the answers for the others.
//!
//! The set has one entry for each hash, so its size does not depend on the rate of writes.
//!
//! Rule: **Change tracking** (directory).
//!
//! [`ChangeTracker`] owns the set and the rounds. It reads the context.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::ops::Range;

use hashbrown::HashTable;

use crate::defect::{Defect, Planted};
use crate::engine::epoch::context::StepContext;
use crate::engine::selection::ChangeCursor;
use crate::types::spread;

/// A change is kept for at least so many ticks, and for at most twice as many. The tracking ends so
/// many ticks after the last request.
const KEPT_TICKS: u64 = 3_000;

/// So many changes enter the table together, so that their cache misses overlap.
const BATCH_HASHES: usize = 256;

/// The set may have so many more hashes than the shard has slots.
const REMOVED_HASHES_MAX: usize = 16_384;

/// The change tracking of one shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct ChangeTracker {
    /// None while no backup asks.
    set: Option<Box<ChangeSet>>,
    round: u64,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct ChangeSet {
    /// The changes of this round that `rounds` lacks.
    batch: Vec<u64>,
    rounds: RoundsByHash,
    /// The set has all changes from this round on.
    first_round: u64,
    /// The first round after the next expiry.
    next_first_round: u64,
    /// The tick of the last request.
    asked_at: u64,
    planted: Planted,
}

/// Each changed hash, with the round of its last change.
#[derive(Clone, Debug, Default)]
struct RoundsByHash(HashTable<(u64, u64)>);

impl ChangeTracker {
    /// Notes a change of the slot with this hash, unless that defect is planted.
    #[inline]
    pub(super) fn note(&mut self, hash: u64, unless: Defect) {
        if let Some(set) = &mut self.set
            && !set.planted.has(unless)
        {
            set.batch.push(hash);
            if set.batch.len() == BATCH_HASHES {
                set.flush(self.round);
            }
        }
    }

    /// Begins a round, and the tracking if necessary. Returns the cursor for the later changes.
    pub(crate) fn next_round(&mut self, cx: &StepContext) -> ChangeCursor {
        let set = self.set.get_or_insert_with(|| {
            Box::new(ChangeSet {
                first_round: self.round + 1,
                next_first_round: self.round + 1,
                planted: cx.planted,
                ..ChangeSet::default()
            })
        });
        set.flush(self.round);
        set.asked_at = cx.tick;
        self.round += 1;
        ChangeCursor {
            member: cx.layout.me().clone(),
            view: cx.layout.view().id(),
            round: self.round,
        }
    }

    /// The hashes in `range` whose home this node is, and which have changed between its cursor and
    /// this round. They are in no order. None if the cursor has lapsed.
    pub(crate) fn since(
        &self,
        cx: &StepContext,
        cursors: &[ChangeCursor],
        range: &Range<u64>,
    ) -> Option<Vec<u64>> {
        let set = self.set.as_ref()?;
        let me = cx.layout.me();
        let cursor = cursors.iter().find(|cursor| cursor.member == *me)?;
        let is_same_view =
            cursor.view == cx.layout.view().id() || cx.planted.has(Defect::CursorAcrossViews);
        let is_covered = (set.first_round..self.round).contains(&cursor.round)
            || cx.planted.has(Defect::CursorOutlivesChanges);
        let entries = set.rounds.0.iter();
        let hashes = entries
            .filter(|(_, round)| *round >= cursor.round)
            .map(|(hash, _)| *hash)
            .filter(|hash| range.contains(hash) && cx.layout.is_home_of_hash(*hash));
        (is_same_view && is_covered).then(|| hashes.collect())
    }

    /// Frees the set, whose cursors have lapsed with the new view.
    pub(super) fn install(&mut self, cx: &StepContext) {
        if !cx.planted.has(Defect::CursorAcrossViews) {
            self.set = None;
        }
    }

    /// Lets old changes expire. Drops a set that nobody asks for, or that is too large for a shard
    /// with so many `slots`.
    pub(super) fn tick(&mut self, cx: &StepContext, slots: usize) {
        let Some(set) = &mut self.set else {
            return;
        };
        let hashes_max = slots + REMOVED_HASHES_MAX;
        let is_crowded = set.rounds.0.len() > 2 * hashes_max;
        let is_expiry_due = cx.tick.is_multiple_of(KEPT_TICKS);
        if is_expiry_due {
            set.first_round = std::mem::replace(&mut set.next_first_round, self.round);
        }
        let table = &mut set.rounds.0;
        if is_expiry_due || is_crowded {
            // An owner also notes the keys of other homes, since a ranking would slow each write.
            table.retain(|(hash, round)| {
                *round >= set.first_round && cx.layout.is_home_of_hash(*hash)
            });
            table.shrink_to_fit(|(hash, _)| spread(*hash));
        }
        if is_crowded && table.len() > hashes_max || cx.tick - set.asked_at >= KEPT_TICKS {
            self.set = None;
        }
    }

    /// The memory of the set.
    pub(super) fn bytes(&self) -> usize {
        let set = self.set.as_ref();
        set.map_or(0, |set| set.rounds.0.allocation_size())
    }
}

impl ChangeSet {
    #[inline(never)]
    fn flush(&mut self, round: u64) {
        let table = &mut self.rounds.0;
        for hash in self.batch.drain(..) {
            table
                .entry(
                    spread(hash),
                    |entry| entry.0 == hash,
                    |entry| spread(entry.0),
                )
                .insert((hash, round));
        }
    }
}

impl RoundsByHash {
    fn sorted(&self) -> BTreeSet<&(u64, u64)> {
        self.0.iter().collect()
    }
}

impl PartialEq for RoundsByHash {
    fn eq(&self, other: &Self) -> bool {
        self.sorted() == other.sorted()
    }
}

impl Eq for RoundsByHash {}

impl Hash for RoundsByHash {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.sorted().hash(state);
    }
}
