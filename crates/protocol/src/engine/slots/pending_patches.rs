//! Collects the changes of large records, so that a checkpoint writes a small change as a patch.
//!
//! ```text
//!   written whole ──▶ base ── changes ──▶ patched ── a checkpoint writes the deltas ──▶ base
//!                                            └── the deltas cost more than the record ──▶ dirty
//! ```
//!
//! Rule: **Log patches** (durability).
//!
//! The invariant: replaying any prefix of the log gives each patched record the very bytes that it
//! had in memory, at the version of its last entry.
//!
//! - *Only a snapshot that this table has written whole begins a chain.* So the base is never a
//!   stub, or an entry of another process or store.
//! - *Each change adds a delta, or ends the chain.* The delta is made from the old and the new
//!   bytes while both are in memory. So no copy of the base is kept, and no hash stands for it.
//! - *A whole entry drops the pending deltas,* also if a compaction writes it.
//! - *A compaction deletes no base that is needed.* Patches go on during its walk, since whole
//!   records could overload the disk. Their bases are in the old files, so a whole entry must
//!   follow: the walk writes it, or else the drop of the record.
//! - *A log that may lack entries gets no patch* until a compaction has written all records.
//! - *A read with a small dedup window stays a window update,* within the chain. It raises the
//!   version on only some disks, and a damaged record of that version would displace the others.
//!   With a large window, a patch saves enough to accept that.
//!
//! `replay.rs` reads the patches. [`PendingPatches`] owns the deltas, and `dirty.rs` the flags.

use std::collections::BTreeMap;

use super::slot::Dirty;
use crate::delta::{Delta, DeltaPiece};
use crate::log_patch::DELTA_COST_BYTES;
use crate::stub;

/// The most memory of a shard's deltas, unless memory is short. Further changes are written whole.
const BYTES_MAX: usize = 16 * 1024 * 1024;

/// About the serialized size of a piece of a delta, without its literal bytes.
const PIECE_BYTES: usize = 8;

/// The largest dedup window with which a read is not patched.
const SMALL_WINDOW_BYTES: usize = 1_024;

/// So many chunked bytes add one byte to the cost of a delta. A busy record that is slow to compare
/// is thus written whole.
const CHUNKED_PER_BYTE: usize = 16;

/// A record whose deltas cost too much is compared with exponential backoff, and at least in one of
/// so many checkpoints that write it.
const BACKOFF_MAX: u32 = 16;

/// A change of the bytes in a slot.
#[derive(Clone, Copy)]
pub(super) struct RecordChange<'a> {
    pub(super) old: &'a [u8],
    pub(super) new: &'a [u8],
    /// The delta that has made `new` from `old`, if the owner has sent one.
    pub(super) delta: Option<&'a Delta>,
}

impl<'a> RecordChange<'a> {
    pub(super) fn new(old: &'a [u8], new: &'a [u8]) -> Self {
        let delta = None;
        Self { old, new, delta }
    }
}

/// The changes of one record since its last entry.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct PendingPatch {
    pub(super) deltas: Vec<Delta>,
    /// Whether a delta has changed more than the dedup window.
    pub(super) changes_value: bool,
    /// The cost of the deltas, in bytes of a whole record.
    cost: usize,
}

impl PendingPatch {
    /// Whether a window update should take the place of the patch that ends in `snapshot`.
    pub(super) fn is_window_update(&self, snapshot: &[u8]) -> bool {
        let is_small = |window: &[u8]| window.len() <= SMALL_WINDOW_BYTES;
        !self.changes_value && stub::window(snapshot).is_some_and(is_small)
    }
}

/// The pending patches of a shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct PendingPatches {
    /// Has the key hash of each slot that is [`Dirty::Patched`]. Of keys with the same hash, only
    /// one is patched.
    by_hash: BTreeMap<u64, PendingPatch>,
    /// How often in a row the deltas of a record have cost too much, or were expected to.
    backoffs: BTreeMap<u64, u32>,
    bytes: usize,
    pub(super) bytes_max: Option<usize>,
    /// The size from which a record is patched: see `replication/patch.rs`. None before the first
    /// checkpoint.
    pub(super) record_bytes_min: Option<usize>,
}

impl PendingPatches {
    /// Whether this record can be the base or the result of a patch.
    #[inline]
    pub(super) fn accepts(&self, data: &[u8]) -> bool {
        self.record_bytes_min.is_some_and(|min| data.len() >= min) && !stub::is_stub(data)
    }

    /// Adds the delta of a change to a slot with this `flag`. None if the chain must end.
    pub(super) fn push(
        &mut self,
        hash: u64,
        flag: Dirty,
        change: RecordChange<'_>,
    ) -> Option<&mut PendingPatch> {
        let cost_so_far = self.by_hash.get(&hash).map(|pending| pending.cost);
        let is_collision = cost_so_far.is_some() && flag != Dirty::Patched;
        let is_full = self.bytes >= self.bytes_max.unwrap_or(BYTES_MAX).min(BYTES_MAX);
        if is_collision || is_full || !self.accepts(change.new) {
            return None;
        }
        let Some((delta, cost)) = self.cheap_delta(hash, change, cost_so_far.unwrap_or(0)) else {
            let misses = self.backoffs.entry(hash).or_default();
            *misses = misses.wrapping_add(1);
            return None;
        };
        self.bytes += memory_of(&delta);
        let pending = self.by_hash.entry(hash).or_default();
        pending.deltas.push(delta);
        pending.cost = cost;
        Some(pending)
    }

    /// Removes the deltas of a slot with this `flag`, if it has any.
    #[inline]
    pub(super) fn take(&mut self, hash: u64, flag: Dirty) -> Option<PendingPatch> {
        if flag != Dirty::Patched {
            return None;
        }
        let pending = self.by_hash.remove(&hash)?;
        self.bytes -= pending.deltas.iter().map(memory_of).sum::<usize>();
        Some(pending)
    }

    /// Forgets the backoff of a record that was patched, or whose snapshot leaves the memory.
    pub(super) fn end_backoff(&mut self, hash: u64) {
        self.backoffs.remove(&hash);
    }

    /// Whether a delta under this key hash has changed more than the dedup window.
    pub(super) fn changes_value(&self, hash: u64) -> bool {
        self.by_hash
            .get(&hash)
            .is_some_and(|pending| pending.changes_value)
    }

    /// The latest delta under this key hash.
    pub(super) fn last_delta(&self, hash: u64) -> Option<&Delta> {
        self.by_hash.get(&hash)?.deltas.last()
    }

    /// About how much memory the deltas take.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether exactly the slots with these key hashes have deltas, and their memory is counted.
    pub(super) fn is_counted(&self, mut patched: Vec<u64>) -> bool {
        patched.sort_unstable();
        let deltas = self.by_hash.values().flat_map(|pending| &pending.deltas);
        self.by_hash.keys().eq(&patched) && self.bytes == deltas.map(memory_of).sum::<usize>()
    }

    /// The delta of a change, and the cost of the patch with it. None if the whole record is
    /// cheaper, or is expected to be.
    fn cheap_delta(
        &self,
        hash: u64,
        change: RecordChange<'_>,
        mut cost: usize,
    ) -> Option<(Delta, usize)> {
        let RecordChange { old, new, .. } = change;
        // Tests lower `record_bytes_min`, and the cost must fall with it.
        cost += DELTA_COST_BYTES.min(self.record_bytes_min?);
        let misses = self.backoffs.get(&hash).copied().unwrap_or(0);
        let is_due = misses.is_power_of_two() || misses.is_multiple_of(BACKOFF_MAX);
        let (delta, chunked_bytes) = match change.delta {
            Some(delta) => (delta.clone(), 0),
            None if is_due && cost <= new.len() => Delta::with_chunked_bytes(old, new),
            None => return None,
        };
        cost += delta.len() + PIECE_BYTES * delta.0.len() + chunked_bytes / CHUNKED_PER_BYTE;
        (delta.is_small_for(new) && cost <= new.len()).then_some((delta, cost))
    }
}

/// The memory of a delta. Its lists may be half empty.
fn memory_of(delta: &Delta) -> usize {
    2 * (size_of::<PendingPatch>() + size_of::<DeltaPiece>() * delta.0.len()) + delta.len()
}
