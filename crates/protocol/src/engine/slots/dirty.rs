//! Tracks the dirty slots, whose latest version is not on disk, and copies them into incremental
//! checkpoints.
//!
//! ```text
//!   a slot changes ──▶ dirty ───── the next checkpoint ──▶ its latest version, once
//!   a slot is dropped ──▶ held ─── a checkpoint that releases it ──▶ removed from the disk
//! ```
//!
//! Rule: **Dirty records** (durability).
//!
//! A change costs a dirty flag in the slot, and the hash of its key in a list. So writes are
//! coalesced: a busy actor is written once per checkpoint, and a hung disk makes no list longer
//! than the table. A slot that is dropped while dirty leaves its final version behind, since the
//! disk must keep the record for a while: see `durability/gc.rs`.
//!
//! A small change of a large record is written as a patch: see `pending_patches.rs`. A read does
//! not write a large record again:
//!
//! - *If the value is unchanged, the log gets only the version and the dedup window,* or a patch if
//!   that window is large. A window update names the value by its digest, so it never gives a later
//!   version to another value.
//! - *An owner that is not among the holders of a key defers its record.* It got the grant under a
//!   complete barrier, so the `backups + 1` holders have the value without it. A change of the
//!   value, a request for the version or a new view ends that.
//!
//! The flags also tell whether the disk has the value of a slot. A checkpoint clears a flag before
//! it is durable, so the changed values that it has copied stay listed until then.
//!
//! [`DirtyRecords`] owns the lists. It reads the table, and clears the dirty flags of the slots
//! that it has written.

use std::collections::{BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::pending_patches::{PendingPatches, RecordChange};
use super::prefetch::{PREFETCHED, prefetch_states};
use super::retained::Retained;
use super::slot::{Dirty, Slot};
use crate::blob::{Blob, Raw};
use crate::defect::{Defect, Planted};
use crate::engine::containers::table::SlotTable;
use crate::engine::epoch::context::StepContext;
use crate::log_patch::LogPatch;
use crate::stub::{self, Digest, OFFLOAD_BYTES_MIN};
use crate::types::{ActorKind, Epoch, Key, Unhashed};

/// The batch size: how many slots one step of a checkpoint visits. Clients are served between two
/// steps.
const AT_ONCE: usize = 16 * PREFETCHED;

/// During compaction, this many bytes of a record count as one step.
const STEP_BYTES: usize = 128;

/// The most bytes that dropped slots may take here. Beyond that they are forgotten, and the disk
/// needs a compaction.
const DROPPED_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Receives the records of a checkpoint.
pub trait RecordSink {
    /// Adds the latest version of a record.
    fn put(&mut self, kind: ActorKind, name: &str, gen_: Epoch, ver: u64, data: &[u8]);

    /// Adds a version that differs from the last one only by its dedup window.
    fn put_window(&mut self, kind: ActorKind, name: &str, update: WindowUpdate<'_>);

    /// Adds the changes of a record since its last entry.
    fn put_patch(&mut self, kind: ActorKind, name: &str, patch: LogPatch<'_>);

    /// Records the removal of a key.
    fn remove(&mut self, kind: ActorKind, name: &str);

    /// Whether these records should be written before more are added.
    fn is_full(&self) -> bool;
}

/// A version of a record whose value the log has already.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WindowUpdate<'a> {
    /// The generation and the version.
    pub version: (Epoch, u64),
    /// The digest of the value.
    pub digest: Digest,
    #[serde(borrow)]
    window: Raw<'a>,
}

impl WindowUpdate<'_> {
    /// The record after the update. None if it has another value, since the log is damaged.
    pub fn apply(&self, data: &[u8]) -> Option<Blob> {
        stub::with_window(data, self.window.0).filter(|_| stub::digest(data) == Some(self.digest))
    }
}

/// One checkpoint's share of a compaction.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct CompactionShare {
    /// The checkpoint with which the compaction began. A shard restarts its walk through the table
    /// when this changes.
    pub since: u64,
    /// How many buckets of the table the checkpoint visits. A large record counts as several.
    pub steps: usize,
}

impl CompactionShare {
    /// Limits the share to about so many bytes, unless one checkpoint must write all records.
    pub fn at_most(self, bytes: usize) -> Self {
        if self.is_urgent() {
            return self;
        }
        let steps = self.steps.min(1 + bytes / STEP_BYTES);
        Self { steps, ..self }
    }

    /// Whether one checkpoint must write all records, since the log lacks some.
    pub fn is_urgent(self) -> bool {
        self.steps == usize::MAX
    }
}

/// The result of a shard's checkpoint.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct CheckpointEnd {
    /// Whether the shard has written all its records for the compaction.
    pub has_walked: bool,
    /// The first checkpoint whose dropped records are still on the disk.
    pub oldest_held: Option<u64>,
    /// Whether the shard has forgotten which records it dropped. Only a compaction removes those
    /// from the disk.
    pub has_lost_track: bool,
    /// Whether outputs wait for this checkpoint, or it has changed values. The shard must then be
    /// told when it is durable.
    pub is_awaited: bool,
}

/// The changes of a shard that are not on disk yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct DirtyRecords {
    /// The hashes of the slots that became dirty since the last checkpoint began.
    dirty: Vec<u64>,
    /// The hashes of the slots that were deferred in this view.
    deferred: BTreeSet<u64>,
    /// The final versions of the slots that were dropped while dirty.
    final_versions: VecDeque<(Key, Epoch, u64, Blob)>,
    /// The keys that were dropped since the last checkpoint began.
    dropped: Vec<Key>,
    /// The keys that were dropped before each checkpoint, and that no checkpoint has released yet.
    held: VecDeque<(u64, Vec<Key>)>,
    dropped_bytes: usize,
    retained: Retained,
    has_lost_track: bool,
    checkpoint: OpenCheckpoint,
    /// The compaction that the walk belongs to, the next bucket, and the table's `rehashes` at the
    /// first bucket.
    walked: (u64, Option<usize>, u32),
    patches: PendingPatches,
    /// The hashes of the slots that were patched during the walk. The compaction may delete their
    /// bases.
    patched_in_walk: BTreeSet<u64>,
    unsynced: UnsyncedValues,
    planted: Planted,
}

/// The hashes of the slots whose changed values were copied since the last checkpoint that is known
/// to be durable. Lookups are rare, so the list is sorted only for them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct UnsyncedValues {
    hashes: Vec<u64>,
    /// The length of the list when it was last sorted.
    sorted: usize,
}

impl UnsyncedValues {
    fn sort(&mut self) -> &[u64] {
        if self.sorted != self.hashes.len() {
            self.hashes.sort_unstable();
            self.hashes.dedup();
            self.sorted = self.hashes.len();
        }
        &self.hashes
    }

    fn clear(&mut self) {
        self.hashes.clear();
        self.hashes.shrink_to(AT_ONCE);
        self.sorted = 0;
    }
}

/// The remaining work of the current checkpoint.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct OpenCheckpoint {
    number: u64,
    dirty: Vec<u64>,
    released: Vec<Key>,
    /// The keys that were dropped again, and are not released.
    dropped_again: BTreeSet<Key>,
    steps: usize,
    /// Whether the log may lack earlier entries.
    lacks_bases: bool,
    off_disk: Vec<ActorKind>,
}

impl DirtyRecords {
    /// Marks the slot with this key hash as dirty. `flag` is its dirty flag.
    #[inline]
    pub(super) fn mark_dirty(&mut self, hash: u64, flag: &mut Dirty, has_same_value: bool) {
        let pending = self.patches.take(hash, *flag);
        let has_same_value = has_same_value && pending.is_none_or(|patch| !patch.changes_value);
        let next = match *flag {
            _ if !has_same_value => Dirty::All,
            Dirty::No | Dirty::Base | Dirty::Patched => Dirty::Window,
            Dirty::Window | Dirty::All | Dirty::Deferred => *flag,
        };
        self.set_flag(hash, flag, next);
    }

    /// As [`mark_dirty`](Self::mark_dirty), but the change becomes a patch if it can.
    pub(super) fn mark_changed(
        &mut self,
        hash: u64,
        flag: &mut Dirty,
        change: RecordChange<'_>,
        has_same_value: bool,
    ) {
        if stub::is_stub(change.new) {
            self.patches.end_backoff(hash);
        }
        let has_base =
            flag.has_base() || *flag == Dirty::No && self.planted.has(Defect::PatchWithoutBase);
        if has_base && let Some(pending) = self.patches.push(hash, *flag, change) {
            pending.changes_value |= !has_same_value;
            self.set_flag(hash, flag, Dirty::Patched);
        } else {
            self.mark_dirty(hash, flag, has_same_value);
        }
    }

    /// Sets the size from which records are patched.
    pub(super) fn allow_patches(&mut self, record_bytes_min: usize, planted: Planted) {
        self.patches.record_bytes_min = Some(record_bytes_min);
        self.planted = planted;
    }

    /// Limits the memory of further deltas.
    pub(super) fn limit_patches(&mut self, bytes_max: Option<usize>) {
        self.patches.bytes_max = bytes_max;
    }

    pub(super) fn patches(&self) -> &PendingPatches {
        &self.patches
    }

    /// Marks the slots with this key hash as wholly dirty, if their flag `matches`.
    pub(super) fn mark_where(
        &mut self,
        table: &mut SlotTable<Slot>,
        hash: u64,
        matches: fn(Dirty) -> bool,
    ) {
        let is_due = |slot: &Slot| slot.dirty() != Dirty::All && matches(slot.dirty());
        while let Some((_, slot)) = table.find_by_hash(hash, is_due) {
            self.mark_dirty(hash, slot.dirty_mut(), false);
        }
    }

    /// Defers a new slot.
    pub(super) fn defer(&mut self, hash: u64, flag: &mut Dirty) {
        debug_assert!(*flag == Dirty::No, "only a new slot is deferred");
        *flag = Dirty::Deferred;
        self.deferred.insert(hash);
    }

    /// Records a new view, and marks the deferred slots as dirty.
    pub(super) fn install(&mut self, cx: &StepContext, table: &mut SlotTable<Slot>) {
        if cx.planted.has(Defect::DeferredAcrossViews) {
            return;
        }
        for hash in std::mem::take(&mut self.deferred) {
            self.mark_where(table, hash, |it| it == Dirty::Deferred);
        }
    }

    /// Whether a durable checkpoint has written the value of the slot with this key hash and flag.
    pub(super) fn has_value(&mut self, hash: u64, flag: Dirty) -> bool {
        let is_copied = flag != Dirty::Deferred && !self.is_value_dirty(hash, flag);
        let is_synced = self.unsynced.sort().binary_search(&hash).is_err();
        is_copied && (is_synced || self.planted.has(Defect::CopiedIsSynced))
    }

    /// Records that the checkpoint of this number is durable.
    pub(super) fn written(&mut self, number: u64) {
        if number == self.checkpoint.number {
            self.unsynced.clear();
        }
    }

    /// Whether any checkpoint has begun.
    pub(super) fn has_begun(&self) -> bool {
        self.checkpoint.number > 0
    }

    /// Whether the records of this type may be written to the disk.
    pub(super) fn is_on_disk(&self, kind: ActorKind) -> bool {
        !self.checkpoint.off_disk.contains(&kind)
    }

    /// Records that a slot was dropped.
    pub(super) fn drop_slot(&mut self, key: &Key, slot: &Slot) {
        self.deferred.remove(&key.hash());
        self.patches.take(key.hash(), slot.dirty());
        self.patches.end_backoff(key.hash());
        let may_lose_base = self.patched_in_walk.contains(&key.hash())
            && !self.planted.has(Defect::PatchOutlivesBase);
        if slot.is_dirty() || may_lose_base {
            let (gen_, ver) = slot.version();
            self.dropped_bytes += size_of::<Key>() + slot.data().len();
            self.final_versions
                .push_back((key.clone(), gen_, ver, slot.data().into()));
        }
        if !self.checkpoint.released.is_empty() {
            self.checkpoint.dropped_again.insert(key.clone());
        }
        self.dropped.push(key.clone());
        self.dropped_bytes += size_of::<Key>();
        self.shrink_to(DROPPED_BYTES_MAX);
    }

    /// Forgets all dropped slots if they take more than that. The disk then needs a compaction.
    /// The numbers of their checkpoints stay, so that the old files outlast their release.
    pub(super) fn shrink_to(&mut self, bytes_max: usize) {
        if self.dropped_bytes <= bytes_max {
            return;
        }
        let next = self.checkpoint.number + 1;
        if !self.dropped.is_empty() && self.held.back().is_none_or(|it| it.0 < next) {
            self.held.push_back((next, Vec::new()));
        }
        self.held.iter_mut().for_each(|it| it.1 = Vec::new());
        (self.final_versions, self.dropped, self.checkpoint.released) = Default::default();
        (self.dropped_bytes, self.has_lost_track) = (0, true);
    }

    pub(super) fn retained(&mut self) -> &mut Retained {
        &mut self.retained
    }

    /// Begins the checkpoint with this number. It inherits the remaining work of the previous
    /// checkpoint.
    pub(super) fn begin(
        &mut self,
        table: &SlotTable<Slot>,
        (number, released): (u64, u64),
        walk: Option<CompactionShare>,
        off_disk: &[ActorKind],
    ) {
        self.retained.begin_checkpoint((number, released));
        // A disk that keeps failing makes the list no longer than the table.
        self.unsynced.sort();
        let checkpoint = &mut self.checkpoint;
        checkpoint.dirty.append(&mut self.dirty);
        if checkpoint.dirty.len() > 2 * table.len() + AT_ONCE {
            // The disk is stalled, and slots have come and gone meanwhile.
            checkpoint.dirty = table.hashes_where(Slot::is_dirty);
        }
        if !self.dropped.is_empty() {
            self.held
                .push_back((number, std::mem::take(&mut self.dropped)));
        }
        let count = self
            .held
            .partition_point(|(checkpoint, _)| *checkpoint <= released);
        for (_, mut keys) in self.held.drain(..count) {
            self.dropped_bytes -= keys.len() * size_of::<Key>();
            checkpoint.released.append(&mut keys);
        }
        let held = self.held.iter().flat_map(|(_, keys)| keys);
        checkpoint.dropped_again = match checkpoint.released.is_empty() {
            true => BTreeSet::new(),
            false => held.cloned().collect(),
        };
        (checkpoint.number, checkpoint.steps) = (number, walk.map_or(0, |walk| walk.steps));
        off_disk.clone_into(&mut checkpoint.off_disk);
        if let Some(walk) = walk.filter(|walk| walk.since != self.walked.0) {
            self.walked = (walk.since, Some(0), table.rehashes());
        }
        checkpoint.lacks_bases = walk.is_some_and(CompactionShare::is_urgent)
            && self.walked.1.is_some()
            && !self.planted.has(Defect::PatchAfterLostWrite);
    }

    /// Extends the last checkpoint, which is durable, by the slots that are dirty now.
    pub(super) fn begin_commit(&mut self, planted: Planted) {
        let checkpoint = &mut self.checkpoint;
        checkpoint.dirty.append(&mut self.dirty);
        checkpoint.steps = 0;
        checkpoint.lacks_bases = false;
        if planted.has(Defect::CommitCountsDrops) && !self.dropped.is_empty() {
            let dropped = std::mem::take(&mut self.dropped);
            self.held.push_back((checkpoint.number, dropped));
        }
    }

    /// Whether the checkpoint with this number has begun.
    pub(super) fn is_checkpointing(&self, number: u64) -> bool {
        self.checkpoint.number == number
    }

    /// Copies the next records of the checkpoint. Returns the result once the checkpoint is
    /// finished.
    pub(super) fn copy_next(
        &mut self,
        table: &mut SlotTable<Slot>,
        to: &mut impl RecordSink,
    ) -> Option<CheckpointEnd> {
        // Final versions go first: a key that has returned has a later version.
        if !self.final_versions.is_empty() {
            self.copy_final_versions(to);
        } else if !self.checkpoint.dirty.is_empty() {
            self.copy_dirty(table, to);
        } else if !self.checkpoint.released.is_empty() {
            self.remove_released(table, to);
        } else if self.checkpoint.steps > 0 && self.walked.1.is_some() {
            self.walk(table, to);
        } else {
            debug_assert!(
                self.dropped_bytes == 0 || !self.dropped.is_empty() || !self.held.is_empty(),
                "released records count no bytes"
            );
            // A burst of changes must not keep its memory for ever.
            self.checkpoint.dirty.shrink_to(AT_ONCE);
            self.dirty.shrink_to(2 * self.dirty.len() + AT_ONCE);
            self.checkpoint.released = Vec::new();
            let next = (!self.dropped.is_empty()).then_some(self.checkpoint.number + 1);
            return Some(CheckpointEnd {
                has_walked: self.walked.1.is_none() && self.walked.0 > 0,
                oldest_held: self
                    .held
                    .front()
                    .map(|(checkpoint, _)| *checkpoint)
                    .or(next),
                has_lost_track: std::mem::take(&mut self.has_lost_track),
                is_awaited: !self.unsynced.hashes.is_empty(),
            });
        }
        None
    }

    /// Whether the next checkpoint has to write another value than the log has.
    fn is_value_dirty(&self, hash: u64, flag: Dirty) -> bool {
        flag == Dirty::All || flag == Dirty::Patched && self.patches.changes_value(hash)
    }

    /// Records that the checkpoint in progress copies a slot.
    #[inline]
    fn record_copy(&mut self, hash: u64, flag: Dirty) {
        if self.is_value_dirty(hash, flag) {
            self.unsynced.hashes.push(hash);
        }
    }

    #[inline]
    fn set_flag(&mut self, hash: u64, flag: &mut Dirty, next: Dirty) {
        if next.is_due() && !flag.is_due() {
            self.dirty.push(hash);
        }
        *flag = next;
    }

    fn copy_final_versions(&mut self, to: &mut impl RecordSink) {
        for _ in 0..AT_ONCE {
            let next = (!to.is_full()).then(|| self.final_versions.pop_front());
            let Some((key, gen_, ver, data)) = next.flatten() else {
                return;
            };
            self.dropped_bytes -= size_of::<Key>() + data.len();
            if !self.checkpoint.off_disk.contains(&key.kind()) {
                to.put(key.kind(), key.name(), gen_, ver, &data);
            }
        }
    }

    fn copy_dirty(&mut self, table: &mut SlotTable<Slot>, to: &mut impl RecordSink) {
        for copied in 0..AT_ONCE {
            let dirty = &mut self.checkpoint.dirty;
            if copied % PREFETCHED == 0 {
                let next = dirty.iter().rev().take(PREFETCHED);
                let buckets: SmallVec<usize, PREFETCHED> =
                    next.filter_map(|hash| table.guess_by_hash(*hash)).collect();
                prefetch_states(table, &buckets);
            }
            let Some(hash) = dirty.pop_if(|_| !to.is_full()) else {
                return;
            };
            if let Some((key, slot)) = table.find_by_hash(hash, Slot::is_dirty) {
                *slot.dirty_mut() = self.put_changes(hash, key, slot, to);
            }
        }
    }

    /// Writes the part of a dirty slot that the log lacks, and returns its new flag.
    #[inline]
    fn put_changes(
        &mut self,
        hash: u64,
        key: &Unhashed,
        slot: &Slot,
        to: &mut impl RecordSink,
    ) -> Dirty {
        self.record_copy(hash, slot.dirty());
        let pending = self.patches.take(hash, slot.dirty());
        if !self.is_on_disk(key.kind()) {
            return Dirty::No;
        }
        let is_read = pending
            .as_ref()
            .is_some_and(|patch| patch.is_window_update(slot.data()));
        // A window update of a small record would save nothing.
        let is_large = slot.data().len() >= OFFLOAD_BYTES_MIN || stub::is_stub(slot.data());
        if (is_read || slot.dirty() == Dirty::Window && is_large)
            && let Some(update) = window_update(slot)
        {
            to.put_window(key.kind(), key.name(), update);
            return if is_read { Dirty::Base } else { Dirty::No };
        }
        let may_patch = self.patches.accepts(slot.data()) && !self.checkpoint.lacks_bases;
        let Some(pending) = pending.filter(|_| may_patch) else {
            return self.put_whole(key, slot, to);
        };
        let mut buffer = Vec::new();
        let patch = LogPatch::new(slot.version(), &pending.deltas, slot.data(), &mut buffer);
        to.put_patch(key.kind(), key.name(), patch);
        self.patches.end_backoff(hash);
        if self.walked.1.is_some() {
            self.patched_in_walk.insert(hash);
        }
        Dirty::Base
    }

    /// Writes a slot whole, and returns the flag for a slot that the log has in this form.
    #[inline]
    fn put_whole(&self, key: &Unhashed, slot: &Slot, to: &mut impl RecordSink) -> Dirty {
        let (gen_, ver) = slot.version();
        to.put(key.kind(), key.name(), gen_, ver, slot.data());
        match self.patches.accepts(slot.data()) {
            true => Dirty::Base,
            false => Dirty::No,
        }
    }

    /// Writes a slot for a compaction. The new entry is the base of the next patch.
    fn compact(&mut self, hash: u64, key: &Unhashed, slot: &mut Slot, to: &mut impl RecordSink) {
        if !self.is_on_disk(key.kind()) {
            return;
        }
        let written = self.put_whole(key, slot, to);
        match slot.dirty() {
            Dirty::Patched if self.planted.has(Defect::PatchRepeatedAfterWalk) => {}
            flag @ (Dirty::No | Dirty::Base | Dirty::Patched) => {
                self.record_copy(hash, flag);
                self.patches.take(hash, flag);
                *slot.dirty_mut() = written;
            }
            Dirty::Window | Dirty::All | Dirty::Deferred => {}
        }
    }

    fn remove_released(&mut self, table: &SlotTable<Slot>, to: &mut impl RecordSink) {
        for _ in 0..AT_ONCE {
            let Some(key) = self.checkpoint.released.pop_if(|_| !to.is_full()) else {
                return;
            };
            if table.get(&key).is_none() && !self.checkpoint.dropped_again.contains(&key) {
                to.remove(key.kind(), key.name());
            }
        }
    }

    fn walk(&mut self, table: &mut SlotTable<Slot>, to: &mut impl RecordSink) {
        let (_, next, rehashes) = &mut self.walked;
        if std::mem::replace(rehashes, table.rehashes()) != table.rehashes() {
            // The table has rehashed, perhaps moving slots to buckets that we have passed.
            *next = Some(0);
        }
        let from = next.unwrap_or_default();
        let mut bucket = from;
        while bucket < table.buckets().min(from + AT_ONCE)
            && self.checkpoint.steps > 0
            && !to.is_full()
        {
            if bucket % PREFETCHED == 0 {
                let buckets: SmallVec<usize, PREFETCHED> = (bucket..bucket + PREFETCHED).collect();
                prefetch_states(table, &buckets);
            }
            let mut steps = 1;
            if let Some((hash, key, slot)) = table.at_mut(bucket) {
                self.compact(hash, key, slot, to);
                steps += slot.data().len() / STEP_BYTES;
            }
            self.checkpoint.steps = self.checkpoint.steps.saturating_sub(steps);
            bucket += 1;
        }
        self.walked.1 = (bucket < table.buckets()).then_some(bucket);
        if self.walked.1.is_none() {
            self.patched_in_walk.clear();
        }
    }
}

fn window_update(slot: &Slot) -> Option<WindowUpdate<'_>> {
    Some(WindowUpdate {
        version: slot.version(),
        window: Raw(stub::window(slot.data())?),
        digest: stub::digest(slot.data())?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    struct NoDisk;

    impl RecordSink for NoDisk {
        fn put(&mut self, _: ActorKind, _: &str, _: Epoch, _: u64, _: &[u8]) {}

        fn put_window(&mut self, _: ActorKind, _: &str, _: WindowUpdate<'_>) {}

        fn put_patch(&mut self, _: ActorKind, _: &str, _: LogPatch<'_>) {}

        fn remove(&mut self, _: ActorKind, name: &str) {
            panic!("{name} was not forgotten");
        }

        fn is_full(&self) -> bool {
            false
        }
    }

    #[test]
    fn only_a_compaction_that_is_not_urgent_gets_a_smaller_share() {
        let steps = |steps| {
            CompactionShare { since: 1, steps }
                .at_most(9 * STEP_BYTES)
                .steps
        };
        assert_eq!([5, 50, usize::MAX].map(steps), [5, 10, usize::MAX]);
    }

    #[test]
    fn forgotten_records_keep_the_old_files_until_they_are_released() {
        let (mut records, mut table) = (DirtyRecords::default(), SlotTable::default());
        records.dropped.push(Key::new(ActorKind(1), "b"));
        records.dropped_bytes = size_of::<Key>();
        records.shrink_to(0);
        let mut checkpoint = |number, released| {
            records.begin(&table, (number, released), None, &[]);
            let end = records.copy_next(&mut table, &mut NoDisk).expect("no work");
            (end.oldest_held, end.has_lost_track)
        };
        assert_eq!(checkpoint(1, 0), (Some(1), true));
        assert_eq!(checkpoint(2, 0), (Some(1), false));
        assert_eq!(checkpoint(3, 1), (None, false));
    }
}
