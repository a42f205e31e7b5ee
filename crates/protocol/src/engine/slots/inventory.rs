//! The slot table, with its derived counters and indexes: the number of under-replicated keys, the
//! lagging keys, the timers, and the dirty, the offloaded and the changed records.
//!
//! A stored slot changes only through a method of [`Inventory`], [`OwnedSlot`] or [`KeptRecord`],
//! and each of these methods updates the derived data. So no rule has to count.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use super::changes::ChangeTracker;
use super::dirty::DirtyRecords;
use super::disk_marks::DiskMarks;
use super::pending_patches::RecordChange;
use super::retained::Retained;
use super::slot::{Acks, ActorStatus, Dirty, InstallStamp, Own, Rec, RecordState, Slot};
use crate::blob::Blob;
use crate::defect::Defect;
use crate::delta::Delta;
use crate::engine::containers::hash_range::HashRange;
use crate::engine::containers::lagging::Lagging;
use crate::engine::containers::offloaded::OffloadIndex;
use crate::engine::containers::queue::Queue;
use crate::engine::containers::table::SlotTable;
use crate::engine::containers::timers::TimerIndex;
use crate::engine::containers::wake_ups::WakeUpIndex;
use crate::engine::effect::Effects;
use crate::engine::queues::pending::{HeldReply, PendingRequest};
use crate::snapshot;
use crate::stub::{self, OFFLOAD_BYTES_MIN, Stub};
use crate::types::{Epoch, Key, KeyRef, NodeId};

/// The memory of a slot without its snapshot: its box, and its buckets in the table.
pub const SLOT_BYTES: usize = 128;

/// The slots, and the data derived from them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Inventory {
    table: SlotTable<Slot>,
    derived: Derived,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Derived {
    /// The number of the latest install.
    stamp: InstallStamp,
    /// How many slots with this stamp lack copies.
    under_replicated: usize,
    /// How many of those are stubs.
    under_replicated_stubs: usize,
    /// The memory of the slots, each counted with [`SLOT_BYTES`].
    bytes: usize,
    /// Whether an under-replicated slot may be missing from the lists. Repair then walks through
    /// the table.
    has_unlisted: bool,
    /// Owned keys with a keeper that lacks the latest version, or with replies that only wait for
    /// the lease. A key that only this epoch's barrier waits for is only in the repair lists.
    lagging: Lagging,
    timers: TimerIndex,
    wake_ups: WakeUpIndex,
    /// The keys that have dead letters, each with their number.
    dead_letters: BTreeMap<Key, u64>,
    offloaded: OffloadIndex,
    /// The hashes that a key scan is reading.
    scanned: HashRange,
    changes: ChangeTracker,
    /// None on a node without a disk.
    dirty: Option<Box<DirtyRecords>>,
}

impl Derived {
    /// Whether an indexed state needs wake-ups.
    #[inline]
    fn needed_wake_ups(&self, data: &[u8]) -> bool {
        !self.wake_ups.is_empty() && stub::needs_wake_ups(data)
    }

    /// Indexes a new state of `key`. `needed_wake_ups` refers to the last one.
    #[inline]
    fn index(&mut self, key: impl Fn() -> Key, data: &[u8], needed_wake_ups: bool) {
        let is_unindexed = self.timers.is_empty() && self.dead_letters.is_empty();
        if is_unindexed && !needed_wake_ups && snapshot::has_only_state(data) {
            return;
        }
        match stub::dead_letter_count(data) {
            0 if self.dead_letters.is_empty() => {}
            0 => _ = self.dead_letters.remove(&key()),
            count => _ = self.dead_letters.insert(key(), count),
        }
        self.timers.update(&key, data);
        if stub::needs_wake_ups(data) != needed_wake_ups {
            self.wake_ups.set(&key, !needed_wake_ups);
        }
    }

    /// Marks the slot with this key hash as dirty. `flag` is its dirty flag. The key has an owner,
    /// so neither side of the change is a stub.
    #[inline]
    fn mark_changed(&mut self, hash: u64, flag: &mut Dirty, change: RecordChange<'_>) {
        match self.dirty.as_mut().filter(|_| *flag != Dirty::All) {
            Some(dirty) if change.new.len() < OFFLOAD_BYTES_MIN && !flag.has_base() => {
                self.offloaded.set_backing(hash, None);
                dirty.mark_dirty(
                    hash,
                    flag,
                    *flag != Dirty::Deferred && stub::has_value_of(change.old, change.new),
                );
            }
            Some(_) => self.compare(hash, flag, change),
            None => {}
        }
    }

    /// As [`mark_changed`](Self::mark_changed), even if the slot is dirty. Remembers a stub whose
    /// value the slot keeps.
    fn compare(&mut self, hash: u64, flag: &mut Dirty, change: RecordChange<'_>) {
        let RecordChange { old, new, .. } = change;
        let is_large = new.len() >= OFFLOAD_BYTES_MIN || stub::is_stub(old);
        let has_same_value = (is_large || !stub::is_stub(new)) && stub::has_value_of(old, new);
        if !has_same_value || !is_large || stub::is_stub(old) {
            let backing = has_same_value.then(|| Stub::read(old)).flatten();
            self.offloaded.set_backing(hash, backing);
        }
        if let Some(dirty) = &mut self.dirty {
            dirty.mark_changed(hash, flag, change, has_same_value);
        }
    }

    /// Updates the count of under-replicated slots, after a slot with this stamp has changed.
    fn recount(
        &mut self,
        stamp: InstallStamp,
        data: &[u8],
        was_under_replicated: bool,
        is_under_replicated: bool,
    ) {
        if stamp == self.stamp {
            self.under_replicated += usize::from(is_under_replicated);
            self.under_replicated -= usize::from(was_under_replicated);
            if was_under_replicated != is_under_replicated && stub::is_stub(data) {
                self.under_replicated_stubs += usize::from(is_under_replicated);
                self.under_replicated_stubs -= usize::from(was_under_replicated);
            }
        }
    }

    /// Stamps and counts a slot that is reconciled with the installed view.
    fn enter(&mut self, slot: &mut Slot) {
        slot.set_stamp(self.stamp);
        self.recount(self.stamp, slot.data(), false, slot.is_under_replicated());
    }

    /// Counts the data of a slot.
    fn add_data(&mut self, key: &Key, slot: &Slot) {
        debug_assert!(
            slot.as_ownerless().is_some() || !stub::is_stub(slot.data()),
            "only an ownerless record is a stub"
        );
        self.wake_ups.set(|| key.clone(), false);
        self.index(|| key.clone(), slot.data(), false);
        self.bytes += SLOT_BYTES + slot.data().len();
        if let Some(rec) = slot.as_ownerless() {
            self.offloaded.add(key.hash(), &rec.data);
        }
    }

    /// Lets a record that has lost its owner here be offloaded, once all its copies are in place.
    fn offload_if_replicated(&mut self, hash: u64, rec: &Rec) {
        if rec.acks.is_none() && rec.owner.is_none() {
            self.offloaded.include(hash, &rec.data);
        }
    }

    fn remove_data(&mut self, key: &Key, slot: &Slot) {
        self.bytes -= SLOT_BYTES + slot.data().len();
        if let Some(rec) = slot.as_ownerless() {
            self.offloaded.remove(key.hash(), &rec.data);
        }
    }

    fn leave(&mut self, key: &Key, slot: &Slot) {
        self.remove_data(key, slot);
        self.recount(slot.stamp(), slot.data(), slot.is_under_replicated(), false);
    }
}

impl Inventory {
    pub(super) fn table(&self) -> &SlotTable<Slot> {
        &self.table
    }

    /// The number of the latest install.
    pub(super) fn stamp(&self) -> InstallStamp {
        self.derived.stamp
    }

    /// Records an install: no slot is reconciled with the new view yet.
    pub(super) fn next_stamp(&mut self) {
        self.derived.stamp = self.derived.stamp.wrapping_add(1);
        (self.derived.under_replicated, self.derived.has_unlisted) = (0, false);
        self.derived.under_replicated_stubs = 0;
    }

    /// About how much memory the slots take.
    pub(super) fn bytes(&self) -> usize {
        self.derived.bytes
    }

    /// Whether an under-replicated slot may be missing from the lists.
    pub(super) fn has_unlisted(&mut self) -> &mut bool {
        &mut self.derived.has_unlisted
    }

    /// How many keys are known to lack copies in this view.
    pub(super) fn under_replicated(&self) -> usize {
        self.derived.under_replicated
    }

    /// How many of those keys have their snapshots in memory.
    pub(super) fn under_replicated_residents(&self) -> usize {
        self.derived.under_replicated - self.derived.under_replicated_stubs
    }

    pub(super) fn lagging(&self) -> &Lagging {
        &self.derived.lagging
    }

    /// See [`Lagging::take`].
    pub(super) fn take_lagging(&mut self, by: u64) -> Vec<Key> {
        self.derived.lagging.take(by)
    }

    pub(super) fn wake_ups(&mut self) -> &mut WakeUpIndex {
        &mut self.derived.wake_ups
    }

    /// The due time of the next timer that waits for memory, and the ticks that wake-ups have
    /// waited.
    pub(super) fn waiting_work(&self) -> (Option<u64>, u64) {
        (
            self.derived.timers.first_waiting_due(),
            self.derived.wake_ups.paused_ticks(),
        )
    }

    pub(super) fn paused_actors(&self) -> &BTreeSet<Key> {
        self.derived.timers.paused()
    }

    pub(super) fn dead_letters(&self) -> &BTreeMap<Key, u64> {
        &self.derived.dead_letters
    }

    pub(super) fn timers(&mut self) -> &mut TimerIndex {
        &mut self.derived.timers
    }

    pub(super) fn offloaded(&self) -> &OffloadIndex {
        &self.derived.offloaded
    }

    pub(super) fn offloaded_mut(&mut self) -> &mut OffloadIndex {
        &mut self.derived.offloaded
    }

    /// The index of a key scan, and the table that it refers to.
    pub(super) fn for_scan(&mut self) -> (&mut HashRange, &SlotTable<Slot>) {
        (&mut self.derived.scanned, &self.table)
    }

    pub(super) fn changes(&self) -> &ChangeTracker {
        &self.derived.changes
    }

    pub(super) fn changes_mut(&mut self) -> &mut ChangeTracker {
        &mut self.derived.changes
    }

    /// Stores a slot that is reconciled with the installed view. Returns the previous slot.
    pub(super) fn insert(&mut self, key: &Key, slot: Slot) -> Option<Slot> {
        self.insert_with(key, slot, false)
    }

    /// As [`insert`](Self::insert). With `defers`, the log does not get the slot of a new key: see
    /// `dirty.rs`.
    pub(super) fn insert_with(&mut self, key: &Key, mut slot: Slot, defers: bool) -> Option<Slot> {
        debug_assert!(
            !defers || slot.as_own().is_some(),
            "only an owner defers its record"
        );
        let (derived, mut flag) = (&mut self.derived, Dirty::No);
        match (self.table.get(key), &mut derived.dirty) {
            (Some(before), _) => {
                flag = before.dirty();
                derived.leave(key, before);
                // A new view replaces many slots by others with the same state.
                if before.version() != slot.version() || before.data() != slot.data() {
                    let change = RecordChange::new(before.data(), slot.data());
                    derived.compare(key.hash(), &mut flag, change);
                }
            }
            (None, Some(dirty)) if defers => dirty.defer(key.hash(), &mut flag),
            (None, Some(dirty)) => dirty.mark_dirty(key.hash(), &mut flag, false),
            (None, None) => {}
        }
        *slot.dirty_mut() = flag;
        derived.scanned.add(key.hash());
        derived.changes.note(key.hash(), Defect::InsertionUntracked);
        derived.add_data(key, &slot);
        derived.enter(&mut slot);
        let is_unacknowledged =
            slot.is_under_replicated() && slot.data().len() >= OFFLOAD_BYTES_MIN;
        let before = self.table.insert(key.clone(), slot);
        debug_assert!(
            derived.under_replicated <= self.table.len(),
            "a slot counts as under-replicated at most once"
        );
        // No other node may have this version: see `offload.rs`.
        if is_unacknowledged && matches!(before, Some(Slot::Own(_))) {
            derived.offloaded.exclude(key.hash());
        }
        before
    }

    /// Replaces the data of an ownerless record by another form of the same snapshot.
    pub(super) fn set_data(&mut self, key: &Key, data: &[u8]) {
        let (derived, bucket) = (&mut self.derived, self.table.bucket_of(key.borrowed()));
        let set = |key: &Key, slot: &mut Slot| {
            debug_assert!(
                slot.as_ownerless().is_some(),
                "only an ownerless record changes its form"
            );
            // A pass in file order may miss a stub that changes.
            derived.has_unlisted |= slot.is_under_replicated() && stub::is_stub(slot.data());
            derived.leave(key, slot);
            if let Slot::Rec(rec) = slot {
                let change = RecordChange::new(&rec.data, data);
                derived.compare(key.hash(), &mut rec.dirty, change);
                rec.data = RecordState::from(data);
            }
            derived.add_data(key, slot);
            derived.recount(slot.stamp(), slot.data(), false, slot.is_under_replicated());
        };
        bucket.and_then(|bucket| self.table.change(bucket, set));
    }

    /// Forgets the former stubs that name these files. The log may have only such a stub, so the
    /// records become dirty.
    pub(super) fn forget_backing_in(&mut self, files: &[u32]) {
        for hash in self.derived.offloaded.backed_by(files) {
            self.derived.offloaded.set_backing(hash, None);
            if let Some(dirty) = &mut self.derived.dirty {
                dirty.mark_where(&mut self.table, hash, |_| true);
            }
        }
    }

    pub(super) fn remove(&mut self, key: &Key) -> Option<Slot> {
        let slot = self.table.remove(key)?;
        let changes = &mut self.derived.changes;
        changes.note(key.hash(), Defect::RemovalUntracked);
        self.derived.dead_letters.remove(key);
        if !self.derived.timers.is_empty() {
            self.derived.timers.remove(key);
        }
        self.derived.wake_ups.set(|| key.clone(), false);
        self.derived.offloaded.set_backing(key.hash(), None);
        self.derived.leave(key, &slot);
        debug_assert!(
            self.derived.bytes >= self.table.len() * SLOT_BYTES,
            "the bytes of each slot are counted"
        );
        if let Some(dirty) = &mut self.derived.dirty {
            dirty.drop_slot(key, &slot);
        }
        Some(slot)
    }

    /// Removes a record that the disks of its holders may lack: see `retained.rs`.
    pub(super) fn remove_and_retain(&mut self, epoch: Epoch, key: &Key) {
        let slot = self.remove(key);
        if let Some((slot, retained)) = slot.zip(self.retained()) {
            retained.push(epoch, key, slot.version(), slot.data());
        }
    }

    /// Starts to track dirty records. All current slots count as being on disk.
    pub(super) fn track_dirty(&mut self) {
        self.derived.dirty.get_or_insert_default();
    }

    pub(super) fn dirty(&self) -> Option<&DirtyRecords> {
        self.derived.dirty.as_deref()
    }

    /// The dirty records, and the table from which a checkpoint copies them. None on a node without
    /// a disk.
    pub(super) fn for_checkpoint(&mut self) -> Option<(&mut DirtyRecords, &mut SlotTable<Slot>)> {
        Some((self.derived.dirty.as_deref_mut()?, &mut self.table))
    }

    /// The dropped records that other disks may lack. None on a node without a disk.
    pub(super) fn retained(&mut self) -> Option<&mut Retained> {
        self.derived
            .dirty
            .as_deref_mut()
            .map(DirtyRecords::retained)
    }

    /// Consumes the inventory, and returns its slots unordered.
    pub(super) fn into_slots(self) -> impl Iterator<Item = (Key, Slot)> {
        self.table.into_slots()
    }

    /// Applies `reconcile` to the slot in this bucket, once after each install. Returns None if
    /// that was already done.
    pub(super) fn reconcile_once<T>(
        &mut self,
        bucket: usize,
        reconcile: impl FnOnce(&Key, &mut Slot) -> T,
    ) -> Option<T> {
        self.table.change(bucket, |key, slot| {
            (slot.stamp() != self.derived.stamp).then(|| {
                let reconciled = reconcile(key, slot);
                if let Some(rec) = slot.as_rec() {
                    self.derived.offload_if_replicated(key.hash(), rec);
                }
                self.derived.enter(slot);
                reconciled
            })
        })?
    }

    /// The slot of `key`, if this node owns the key.
    pub(super) fn owned<'a>(&'a mut self, key: &'a Key) -> Option<OwnedSlot<'a>> {
        let derived = &mut self.derived;
        match self.table.get_mut(key)? {
            Slot::Own(own) => Some(OwnedSlot { key, own, derived }),
            Slot::Rec(_) => None,
        }
    }

    /// The slot of `key`, for a keeper.
    pub(super) fn stored<'a>(&'a mut self, key: KeyRef<'a>) -> Option<Stored<'a>> {
        let derived = &mut self.derived;
        Some(match self.table.find_mut(key)? {
            Slot::Own(own) => Stored::Own(own),
            Slot::Rec(rec) => Stored::Rec(KeptRecord { key, rec, derived }),
        })
    }

    /// Whether the counts of offloading are correct, and only ownerless records are stubs.
    pub(super) fn is_offloading_counted(&self) -> bool {
        let ownerless = self
            .table
            .unsorted()
            .filter(|it| it.1.as_ownerless().is_some());
        let mut owned = self.table.values().filter(|it| it.as_ownerless().is_none());
        self.offloaded()
            .is_counted(ownerless.map(|(key, slot)| (key.hash(), slot.data())))
            && !owned.any(|it| stub::is_stub(it.data()))
    }

    /// Whether the pending patches agree with the dirty flags.
    pub(super) fn are_patches_counted(&self) -> bool {
        let is_patched = |slot: &Slot| slot.dirty() == Dirty::Patched;
        let patches = self.dirty().map(DirtyRecords::patches);
        patches.is_none_or(|patches| patches.is_counted(self.table.hashes_where(is_patched)))
    }

    /// Whether the counts of bytes and of under-replicated keys are correct.
    pub(super) fn is_counted(&self) -> bool {
        let counts = |slot: &&Slot| slot.stamp() == self.stamp() && slot.is_under_replicated();
        let bytes = self.table.values().map(|it| SLOT_BYTES + it.data().len());
        let stubs = self
            .table
            .values()
            .filter(|slot| stub::is_stub(slot.data()));
        self.under_replicated() == self.table.values().filter(counts).count()
            && self.derived.under_replicated_stubs == stubs.filter(counts).count()
            && self.bytes() == bytes.sum::<usize>()
    }

    /// Clears the state that no later step depends on, provided that `key` is the only key. For the
    /// model checker.
    pub(super) fn forget_history(&mut self, key: &Key, tick: u64, has_swept: bool) {
        self.derived.lagging = Lagging::default();
        if has_swept {
            self.derived.stamp = 0;
            if let Some(slot) = self.table.get_mut(key) {
                slot.set_stamp(0);
            }
        }
        if let Some(mut owned) = self.owned(key) {
            owned.own.may_lack_copies = false;
            if !owned.under_replicated {
                owned.own.sync_ver = 0;
            }
            if std::mem::take(&mut owned.own.listed).lags {
                owned.list_as_lagging(tick);
            }
        }
    }

    #[cfg(test)]
    pub(super) fn set_stamp(&mut self, stamp: InstallStamp) {
        self.derived.stamp = stamp;
    }
}

/// Mutable access to the slot of an owned key.
pub(crate) struct OwnedSlot<'a> {
    key: &'a Key,
    own: &'a mut Own,
    derived: &'a mut Derived,
}

impl OwnedSlot<'_> {
    pub(crate) fn key(&self) -> &Key {
        self.key
    }

    pub(crate) fn running_mut(&mut self) -> &mut Queue<PendingRequest> {
        &mut self.own.running
    }

    pub(crate) fn waiting_mut(&mut self) -> &mut Queue<HeldReply> {
        &mut self.own.waiting
    }

    /// Makes this node send the waiting replies itself, since the keeper may drop them.
    pub(crate) fn revoke_delegations(&mut self) {
        for handled in self.own.waiting.iter_mut() {
            handled.set_delegated(false);
        }
    }

    /// The requests that the actor has not handled yet, then those whose replies wait.
    pub(crate) fn requests_mut(&mut self) -> impl Iterator<Item = &mut PendingRequest> {
        let handled = self.own.waiting.iter_mut().map(HeldReply::pending_mut);
        self.own.running.iter_mut().chain(handled)
    }

    pub(crate) fn set_status(&mut self, status: ActorStatus) {
        self.own.status = status;
    }

    /// Stores the next version of the state.
    pub(crate) fn write(&mut self, data: Blob) {
        let needed_wake_ups = self.derived.needed_wake_ups(&self.own.data);
        self.derived
            .index(|| self.key.clone(), &data, needed_wake_ups);
        self.own.ver += 1;
        let changes = &mut self.derived.changes;
        changes.note(self.key.hash(), Defect::OwnedWriteUntracked);
        self.remember(data);
    }

    /// Replaces the snapshot by one that differs only by more requests in its dedup window.
    pub(super) fn remember(&mut self, data: Blob) {
        let change = RecordChange::new(&self.own.data, &data);
        self.derived
            .mark_changed(self.key.hash(), &mut self.own.dirty, change);
        self.derived.bytes = self.derived.bytes + data.len() - self.own.data.len();
        self.own.data = data;
    }

    pub(crate) fn set_on_disk(&mut self, on_disk: DiskMarks) {
        self.own.on_disk = on_disk;
    }

    /// Whether a durable checkpoint has written the value. If `trusts_holders`, a deferred slot
    /// counts too, since its holders have the value without this node.
    pub(crate) fn has_value_on_disk(&mut self, trusts_holders: bool) -> bool {
        let (hash, flag) = (self.key.hash(), self.own.dirty);
        let dirty = self.derived.dirty.as_mut();
        flag == Dirty::Deferred && trusts_holders
            || dirty.is_some_and(|dirty| dirty.has_value(hash, flag))
    }

    /// Makes the next checkpoint write a deferred slot.
    pub(crate) fn end_deferral(&mut self) {
        if let Some(dirty) = &mut self.derived.dirty
            && self.own.dirty == Dirty::Deferred
        {
            dirty.mark_dirty(self.key.hash(), &mut self.own.dirty, false);
        }
    }

    /// Sends the state to every keeper that lacks it, and lists the key until all keepers have it.
    pub(crate) fn replicate(&mut self, tick: u64, out: &mut dyn Effects) {
        self.send_puts(tick, out);
        self.list_as_lagging(tick);
    }

    /// Sends the state to every keeper that lacks it.
    pub(super) fn send_puts(&mut self, tick: u64, out: &mut dyn Effects) {
        self.own.put_at = tick;
        for (to, acked) in &self.keepers {
            if *acked != Some(self.ver) {
                // A running request may wait for the backup of its attempt.
                let is_awaited = !self.waiting.is_empty() || !self.running.is_empty();
                out.copy(to, self.key, is_awaited);
            }
        }
    }

    /// Records that `from` has this version. Returns false if `from` is not a keeper.
    pub(crate) fn record_ack(&mut self, from: &NodeId, ver: u64) -> bool {
        debug_assert!(ver <= self.ver, "a keeper is never ahead of its owner");
        let own = &mut *self.own;
        let Some((_, acked)) = own.keepers.iter_mut().find(|(id, _)| id == from) else {
            return false;
        };
        *acked = (*acked).max(Some(ver));
        if own.under_replicated && own.is_synced() {
            own.under_replicated = false;
            self.derived.recount(own.stamp, &own.data, true, false);
        }
        true
    }

    /// Makes the barrier wait for this version of an under-replicated key, too.
    pub(crate) fn sync_up_to(&mut self, ver: u64) {
        debug_assert!(
            ver <= self.ver,
            "the barrier waits only for a version that exists"
        );
        self.own.sync_ver = self.own.sync_ver.max(ver);
    }

    /// Lists the key as lagging, so that the owner revisits it.
    pub(crate) fn list_as_lagging(&mut self, tick: u64) {
        let listed = &mut self.own.listed;
        self.derived.lagging.add(tick, self.key, listed);
    }

    /// Takes an under-replicated key off the lagging list, and leaves its retransmission to repair.
    pub(crate) fn leave_to_repair(&mut self) {
        debug_assert!(
            self.under_replicated && self.waiting.is_empty(),
            "repair takes over only missing copies that no client waits for"
        );
        self.derived.lagging.leave(&mut self.own.listed);
        self.derived.has_unlisted = true;
    }

    /// Takes the key off the lagging list if no reply waits, and the keepers have the latest
    /// version.
    pub(crate) fn unlist_if_caught_up(&mut self) {
        if self.listed.lags && self.waiting.is_empty() && !self.lags() {
            self.derived.lagging.leave(&mut self.own.listed);
        }
    }
}

impl Deref for OwnedSlot<'_> {
    type Target = Own;

    fn deref(&self) -> &Own {
        self.own
    }
}

/// A slot as a keeper sees it. A keeper changes only records.
pub(crate) enum Stored<'a> {
    Own(&'a Own),
    Rec(KeptRecord<'a>),
}

/// Mutable access to a record.
pub(crate) struct KeptRecord<'a> {
    key: KeyRef<'a>,
    rec: &'a mut Rec,
    derived: &'a mut Derived,
}

impl KeptRecord<'_> {
    /// Stores a later version from the confirmed owner. `delta` has made it from this record.
    pub(crate) fn write(&mut self, ver: u64, data: &[u8], delta: Option<&Delta>) {
        debug_assert!(ver >= self.ver, "the version of a record never falls");
        debug_assert!(
            self.confirmed && self.owner.is_some(),
            "only a confirmed owner updates a record in place"
        );
        let needed_wake_ups = self.derived.needed_wake_ups(&self.rec.data);
        self.rec.ver = ver;
        let changes = &mut self.derived.changes;
        changes.note(self.key.hash(), Defect::KeptWriteUntracked);
        let change = RecordChange {
            old: &self.rec.data,
            new: data,
            delta,
        };
        self.derived
            .mark_changed(self.key.hash(), &mut self.rec.dirty, change);
        if self.rec.data.len() == data.len() {
            self.rec.data.copy_from_slice(data);
        } else {
            self.derived.bytes = self.derived.bytes + data.len() - self.rec.data.len();
            self.rec.data = RecordState::from(data);
        }
        self.derived
            .index(|| self.key.to_key(), data, needed_wake_ups);
    }

    /// Records which nodes have acknowledged the record. None: all copies are in place.
    pub(super) fn set_acks(&mut self, acks: Option<Acks>) {
        debug_assert!(
            self.acks.is_some(),
            "only an under-replicated record collects acknowledgements"
        );
        let (stamp, before) = (self.stamp, self.acks.is_some());
        self.derived
            .recount(stamp, &self.rec.data, before, acks.is_some());
        self.rec.acks = acks;
        self.derived
            .offload_if_replicated(self.key.hash(), self.rec);
    }
}

impl Deref for KeptRecord<'_> {
    type Target = Rec;

    fn deref(&self) -> &Rec {
        self.rec
    }
}

#[cfg(test)]
mod tests {
    //! Tests that a shard revisits the lagging keys, and no others.

    use crate::engine::Input;
    use crate::engine::tests::*;

    #[test]
    fn what_was_acknowledged_is_not_looked_at_again() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.acked("b@h", 1);
        assert_eq!(shard.engine.slots().inventory.lagging().names(), []);
        assert_eq!(shard.engine.slots().take_lagging(0), []);
    }

    #[test]
    fn who_lags_again_in_the_tick_of_a_look_is_looked_at_again() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        let effects = shard.step(Input::Linked);
        assert_eq!(shard.copies_to("b@h", &effects).len(), 1);
        shard.acked("b@h", 1);
        shard.ask(2, request(2));
        shard.ran("two", Some("2"));
        shard.engine.audit().expect("it is listed");
        let effects = shard.step(Input::Linked);
        assert_eq!(shard.copies_to("b@h", &effects).len(), 1);
    }

    #[test]
    fn a_write_is_put_again_when_that_write_is_old_not_when_the_key_lags_for_long() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.step(Input::Tick);
        shard.ask(2, request(2));
        shard.ran("two", Some("2"));
        let mut again = Vec::new();
        for _ in 0..4 {
            let effects = shard.step(Input::Tick);
            again.push(shard.copies_to("b@h", &effects).len());
        }
        // The shard retransmits the state two ticks after the second write, and again two ticks
        // later.
        assert_eq!(again, [0, 1, 0, 1]);
    }

    #[test]
    fn what_the_lease_holds_back_is_answered_with_it_and_otherwise_after_a_while() {
        for input in [Input::Leased, Input::Tick] {
            let mut shard = Fixture::owner_of_an_unacked_version();
            shard.leased = false;
            assert_eq!(answers(&shard.acked("b@h", 1)), []);
            shard.engine.audit().expect("it is listed");
            shard.leased = true;
            let mut answered = answers(&shard.step(input.clone()));
            if input == Input::Tick {
                assert_eq!(answered, []);
                answered = answers(&shard.step(input));
            }
            assert_eq!(answered.len(), 1);
            assert_eq!(shard.engine.slots().inventory.lagging().names(), []);
        }
    }

    #[test]
    fn a_read_without_a_lease_is_answered_when_there_is_one() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.acked("b@h", 1);
        shard.leased = false;
        shard.ask(2, request(2));
        assert_eq!(answers(&shard.ran("read", None)), []);
        shard.engine.audit().expect("it is listed");
        shard.leased = true;
        assert_eq!(answers(&shard.step(Input::Leased)).len(), 1);
    }
}
