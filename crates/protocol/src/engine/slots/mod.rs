//! The in-memory state of a shard: one slot for each key, and the tracking of missing copies. All
//! access goes through [`Slots`]. Its main methods are above the line, and its files below:
//!
//! ```text
//!   touch(key) ──▶ Swept ──▶ get, owned, stored, insert, remove        for the rules outside
//!   ─────────────────────────────────────────────────────────────
//!   sweep (when a slot meets a new view) ──▶ reconcile (what the view does to the slot)
//!   repair (sends missing copies)            tombstones (drops those of deleted actors)
//!   recovered (records read from disk)       retained (dropped records that an outage needs)
//!   inventory (the table, and all counts)    dirty (what the next checkpoint writes)
//!   offload (moves snapshots to value files) loads (brings them back)
//!   store_cache (reuses a previous store)    stubs (the methods for these three)
//!   slot (the entry of one key)              prefetch (warms the CPU cache for a batch)
//!   file_order (lists stubs by their places) replay (applies the entries of a log)
//!   rereads (before a lost key is discarded) pending_patches (the changes that the log lacks)
//!   stub_repair (when repair offers stubs)   changes (the hashes that a backup must read again)
//!   disk_marks (the versions that the disks of an owned key have)
//! ```
//!
//! After an install, a slot may still reflect the old view. So a rule names a slot by a [`Swept`]
//! key, and only [`Slots::touch`] creates one.

mod changes;
mod dirty;
mod disk_marks;
mod file_order;
mod inventory;
mod loads;
mod offload;
mod pending_patches;
mod prefetch;
mod reconcile;
mod recovered;
mod repair;
mod replay;
mod rereads;
mod retained;
mod slot;
mod store_cache;
mod stub_repair;
mod stubs;
mod sweep;
#[cfg(test)]
mod tests;
mod tombstones;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, Range};
use std::sync::Arc;

use super::containers::hash_range::HashRange;
use super::containers::table::{SlotRole, SlotTable, Tagged};
use super::containers::timers::TimerIndex;
use super::effect::Effects;
use super::epoch::context::StepContext;
use super::epoch::headroom::Headroom;
use super::epoch::layout::ViewDiff;
use super::messages::Copied;
use crate::blob::Blob;
use crate::defect::{Defect, Planted};
use crate::delta::Delta;
use crate::engine::queues::pending::HeldReply;
use crate::snapshot::is_tombstone;
use crate::stub::{self, OFFLOAD_BYTES_MIN};
use crate::types::{ActorKind, Epoch, Key, KeyRef, NodeId};
use changes::ChangeTracker;
use inventory::Inventory;
use loads::Loads;
use offload::Offloads;
use repair::{Repair, Repairer};
use store_cache::StoreCache;
use sweep::{ReleaseActor, Sweep, Sweeper};
use tombstones::Tombstones;

pub use dirty::{CheckpointEnd, CompactionShare, RecordSink, WindowUpdate};
pub(super) use disk_marks::{DiskMarks, DiskNeed};
pub use inventory::SLOT_BYTES;
pub(super) use inventory::{OwnedSlot, Stored};
pub(super) use loads::{LoadFor, NotLoaded};
pub use prefetch::PREFETCHED;
pub use recovered::RecoveredRecords;
pub use replay::LogReplay;
pub(super) use slot::{ActorStatus, Own, Rec, Slot};

/// A record may always grow by this many bytes. A forwarded call adds its reply to the dedup
/// window, even if the state does not grow.
const WINDOW_GROWTH_MAX: usize = 256;

/// How many slots of each role a shard has, not counting tombstones.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Holdings {
    /// The keys that the shard owns.
    pub owned: usize,
    /// The records that the shard keeps for their owners.
    pub kept: usize,
    /// The other records, mostly those of passivated actors.
    pub loose: usize,
    /// How many of all these slots are known to lack copies.
    pub under_replicated: usize,
}

impl Holdings {
    /// The number of records, owned or copied.
    pub fn total(&self) -> usize {
        self.owned + self.kept + self.loose
    }
}

/// A key whose slot, if there is one, is reconciled with the installed view. It is a borrow, so no
/// rule can keep it for a later step.
#[derive(Clone, Copy)]
pub(super) struct Swept<'a>(&'a Key);

impl<'a> Swept<'a> {
    pub(super) fn to_key(self) -> Key {
        self.0.clone()
    }

    pub(super) fn borrowed(self) -> SweptRef<'a> {
        SweptRef(self.0.borrowed())
    }
}

impl Deref for Swept<'_> {
    type Target = Key;

    fn deref(&self) -> &Key {
        self.0
    }
}

/// As [`Swept`], for a key that borrows its name from a frame.
#[derive(Clone, Copy)]
pub(super) struct SweptRef<'a>(KeyRef<'a>);

impl SweptRef<'_> {
    /// Builds the key, which may allocate, and lends it to `then`.
    pub(super) fn with_key<T>(self, then: impl FnOnce(Swept<'_>) -> T) -> T {
        then(Swept(&self.0.to_key()))
    }

    pub(super) fn to_key(self) -> Key {
        self.0.to_key()
    }
}

/// The slots of a shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Slots {
    inventory: Inventory,
    sweep: Sweep,
    repair: Repair,
    tombstones: Tombstones,
    loads: Loads,
    offloads: Offloads,
    cache: StoreCache,
    /// How many keys this shard may have, owned or copied, before it refuses new actors.
    max: usize,
}

/// Operations on one key.
impl Slots {
    /// Reconciles the slot of `key` with the installed view, if the sweep has not done so.
    pub(super) fn touch<'k>(
        &mut self,
        cx: &StepContext,
        key: &'k Key,
        out: &mut dyn Effects,
    ) -> Swept<'k> {
        if self.sweep.is_running() {
            self.sweeper(cx).touch(key.borrowed(), out);
        }
        Swept(key)
    }

    /// As [`touch`](Self::touch), for a borrowed key.
    pub(super) fn touch_ref<'k>(
        &mut self,
        cx: &StepContext,
        key: KeyRef<'k>,
        out: &mut dyn Effects,
    ) -> SweptRef<'k> {
        if self.sweep.is_running() {
            self.sweeper(cx).touch(key, out);
        }
        SweptRef(key)
    }

    pub(super) fn get(&self, key: Swept<'_>) -> Option<&Slot> {
        self.inventory.table().get(&key)
    }

    pub(super) fn is_owned(&self, key: Swept<'_>) -> bool {
        matches!(self.get(key), Some(Slot::Own(_)))
    }

    /// Opens the slot of `key`, if this node owns the key.
    pub(super) fn owned<'a>(&'a mut self, key: Swept<'a>) -> Option<OwnedSlot<'a>> {
        self.inventory.owned(key.0)
    }

    /// Opens the slot of `key`, if this node owns the key in this generation.
    pub(super) fn owned_in<'a>(&'a mut self, key: Swept<'a>, gen_: Epoch) -> Option<OwnedSlot<'a>> {
        self.owned(key).filter(|own| own.gen_ == gen_)
    }

    /// Opens the slot of `key` for a keeper.
    pub(super) fn stored<'a>(&'a mut self, key: SweptRef<'a>) -> Option<Stored<'a>> {
        self.inventory.stored(key.0)
    }

    pub(super) fn insert(&mut self, key: Swept<'_>, slot: Slot) {
        self.cache.forget(&key);
        self.inventory.insert(&key, slot);
    }

    /// Stores the slot of a key that was just granted. The disk may not need it: see `dirty.rs`.
    pub(super) fn insert_granted(&mut self, cx: &StepContext, key: Swept<'_>, own: Own) {
        let defers = own.data.len() >= OFFLOAD_BYTES_MIN
            && cx.barrier.is_complete()
            && !cx.layout.belongs_here(&key);
        self.cache.forget(&key);
        self.inventory
            .insert_with(&key, Slot::Own(Box::new(own)), defers);
    }

    /// Drops the tombstone of `key`, if it has this version.
    pub(super) fn erase(&mut self, key: Swept<'_>, gen_: Epoch, ver: u64) {
        tombstones::erase(&mut self.inventory, &key, gen_, ver);
    }

    /// Sends the record of `key` to the nodes that lack it, and retransmits it until they
    /// acknowledge.
    pub(super) fn send_holds(&mut self, cx: &StepContext, key: Swept<'_>, out: &mut dyn Effects) {
        self.repairer(cx).send_holds(&key, out);
    }

    /// Records that `from` has this version of the record of `key`.
    pub(super) fn hold_ack(
        &mut self,
        cx: &StepContext,
        from: &NodeId,
        key: Swept<'_>,
        gen_: Epoch,
        ver: u64,
    ) {
        self.repairer(cx).hold_ack(from, &key, gen_, ver);
    }

    /// Records that all copies of the record of `key` are in place.
    pub(super) fn mark_replicated(&mut self, cx: &StepContext, key: Swept<'_>) {
        self.repairer(cx).mark_replicated(&key);
    }

    /// Whether `key` is a new actor for which there is no capacity. Only the home with authority
    /// asks, since it knows whether the actor exists.
    pub(super) fn is_full_for(&self, cx: &StepContext, key: Swept<'_>) -> bool {
        // Tombstones have a separate limit of the same size. Only those beyond it take capacity
        // from actors.
        let tombstones = self.inventory.table().tombstones().saturating_sub(self.max);
        let is_left_over = |slot: &Slot| slot.role() == SlotRole::Tombstone;
        let is_full =
            self.actors() + tombstones >= self.max || cx.headroom.is_full_for(&cx.layout, &key);
        is_full && self.get(key).is_none_or(is_left_over)
    }

    /// Whether there is memory for this copy: see `headroom.rs`. A copy that is hardly larger than
    /// the stored state always fits.
    #[inline]
    pub(super) fn has_headroom_for(
        &self,
        cx: &StepContext,
        key: SweptRef<'_>,
        copied: Copied<'_>,
        is_awaited: bool,
    ) -> bool {
        let takes = |is_new_key| cx.headroom.takes(cx.layout.me(), self.bytes(), is_new_key);
        if takes(true) && takes(false) {
            return true;
        }
        let is_admitted = self.offload_counts().records > 0
            && (!copied.is_hold || cx.barrier.is_complete() || copied.gen_ == cx.layout.epoch())
            && !cx.planted.has(Defect::AdmittedCopyRefused);
        match self.inventory.table().find(key.0).map(Slot::data) {
            Some(_) if is_admitted => true,
            Some(kept) if copied.data.len() <= kept.len() + WINDOW_GROWTH_MAX => true,
            kept => takes(kept.is_none() && !is_awaited && !is_tombstone(copied.data)),
        }
    }

    /// Whether `key` is unavailable: see `proof.rs`. Only the home with authority asks, since it
    /// has the latest copy of all members.
    pub(super) fn is_unavailable(&self, cx: &StepContext, key: &Key) -> bool {
        let gen_ = || self.inventory.table().get(key).map(|slot| slot.version().0);
        !cx.proof.is_needless() && cx.proof.is_lacking(key, gen_())
    }

    /// The copy of `key` that `to` lacks now. None for a stub that is neither loaded nor damaged.
    #[inline]
    pub(super) fn copy_of(&self, cx: &StepContext, key: &Key, to: &NodeId) -> Option<Copied<'_>> {
        let mut copied = self.missing_copy(cx, key, to)?;
        if stub::is_stub(copied.data) && !cx.planted.has(Defect::StubSent) {
            let is_damaged = stub::is_damaged(copied.data);
            copied.data = self
                .loaded_snapshot(key)
                .ok()
                .or(is_damaged.then_some(copied.data))?;
        }
        Some(copied)
    }

    /// As [`copy_of`](Self::copy_of), but the copy may be a stub.
    #[inline]
    pub(super) fn missing_copy(
        &self,
        cx: &StepContext,
        key: &Key,
        to: &NodeId,
    ) -> Option<Copied<'_>> {
        let table = self.inventory.table();
        let bucket = table.bucket_of(key.borrowed())?;
        if self.sweep.is_stale(cx, &self.inventory, bucket) {
            // The copy was queued under an earlier view.
            return None;
        }
        repair::copy_for(cx, key, table.at(bucket)?, to)
    }

    /// The serialized snapshot of an actor, or its stub. A view change does not alter a snapshot,
    /// so the key need not be swept.
    pub(super) fn snapshot_or_stub(&self, key: &Key) -> Option<&[u8]> {
        self.inventory.table().get(key).map(Slot::data)
    }

    /// Makes these replies of an owned key wait for its keepers again, just before an install.
    pub(super) fn requeue(&mut self, key: &Key, mut replies: Vec<HeldReply>, tick: u64) {
        let mut own = self
            .inventory
            .owned(key)
            .expect("a key that waits for its disks stays owned");
        replies.extend(std::mem::take(own.waiting_mut()));
        replies.sort_by_key(HeldReply::ver);
        for handled in replies {
            own.waiting_mut().push_back(handled);
        }
        own.list_as_lagging(tick);
    }

    /// Replaces the snapshot of an owned actor by one with more requests in its dedup window.
    /// Returns false if the actor has another version.
    pub(super) fn remember(&mut self, key: &Key, gen_: Epoch, ver: u64, data: Blob) -> bool {
        let own = self.inventory.owned(key);
        let own = own.filter(|own| (own.gen_, own.ver) == (gen_, ver));
        own.map(|mut own| own.remember(data)).is_some()
    }
}

/// Checkpoints and restore.
impl Slots {
    /// Starts to track dirty records.
    pub(super) fn track_dirty(&mut self) {
        self.inventory.track_dirty();
    }

    fn end_deferrals(&mut self, cx: &StepContext) {
        if let Some((dirty, table)) = self.inventory.for_checkpoint() {
            dirty.install(cx, table);
        }
    }

    pub(super) fn has_disk(&self) -> bool {
        self.inventory.dirty().is_some()
    }

    /// See [`DirtyRecords::allow_patches`](dirty::DirtyRecords::allow_patches).
    pub(super) fn allow_patches(&mut self, record_bytes_min: usize, planted: Planted) {
        if let Some((dirty, _)) = self.inventory.for_checkpoint() {
            dirty.allow_patches(record_bytes_min, planted);
        }
    }

    /// The latest delta that the log lacks of `key`, or of a key with the same hash.
    pub(super) fn last_delta(&self, key: &Key) -> Option<&Delta> {
        self.inventory.dirty()?.patches().last_delta(key.hash())
    }

    /// Whether a durable checkpoint has written the value that the slot of `key` has now.
    pub(super) fn has_value_on_disk(&mut self, key: &Key) -> bool {
        self.inventory
            .for_checkpoint()
            .is_some_and(|(dirty, table)| {
                table
                    .get(key)
                    .is_some_and(|slot| dirty.has_value(key.hash(), slot.dirty()))
            })
    }

    /// Records that the checkpoint of this number is durable.
    pub(super) fn written(&mut self, number: u64) {
        if let Some((dirty, _)) = self.inventory.for_checkpoint() {
            dirty.written(number);
        }
    }

    /// Begins a checkpoint. `numbers` holds its own number, and the number of the last checkpoint
    /// whose dropped records may be removed.
    pub(super) fn begin_checkpoint(
        &mut self,
        numbers: (u64, u64),
        walk: Option<CompactionShare>,
        off_disk: &[ActorKind],
    ) {
        if let Some((dirty, table)) = self.inventory.for_checkpoint() {
            dirty.begin(table, numbers, walk, off_disk);
        }
    }

    /// Begins a commit that extends the last checkpoint.
    pub(super) fn begin_commit(&mut self, planted: Planted) {
        if let Some((dirty, _)) = self.inventory.for_checkpoint() {
            dirty.begin_commit(planted);
        }
    }

    /// Records that no disk can restore a copy from before this epoch. The retained records must
    /// not do so either.
    pub(super) fn record_purged(&mut self, epoch: Epoch) {
        if let Some(retained) = self.inventory.retained() {
            retained.purge(epoch);
        }
    }

    /// Forgets the dropped records that the memory has no headroom for, and limits the patches.
    pub(super) fn limit_unwritten(&mut self, headroom: &Headroom) {
        if let Some((dirty, _)) = self.inventory.for_checkpoint() {
            dirty.limit_patches(headroom.for_caches);
            dirty.shrink_to(headroom.for_final_versions.unwrap_or(usize::MAX));
            let retained = dirty.retained();
            retained.shrink_to(headroom.for_retained.unwrap_or(usize::MAX));
        }
    }

    /// Whether the checkpoint with this number has begun on the current slots.
    pub(super) fn is_checkpointing(&self, number: u64) -> bool {
        let dirty = self.inventory.dirty();
        dirty.is_some_and(|dirty| dirty.is_checkpointing(number))
    }

    /// Copies the next records of the checkpoint. Returns the result once the checkpoint is
    /// finished.
    pub(super) fn copy_next(&mut self, to: &mut impl RecordSink) -> Option<CheckpointEnd> {
        let (dirty, table) = self.inventory.for_checkpoint()?;
        dirty.copy_next(table, to)
    }

    /// Loads the recovered records, just before an install. `release` gets all keys that this node
    /// owned.
    pub(super) fn restore(
        &mut self,
        recovered: RecoveredRecords,
        release: ReleaseActor<'_>,
        out: &mut dyn Effects,
    ) {
        // The driver may have replaced the store again, and then sends no cache.
        self.cache = StoreCache::Absent;
        recovered.replace(&mut self.inventory, release, out);
    }
}

/// Operations on all keys.
impl Slots {
    pub(super) fn new() -> Self {
        Self {
            inventory: Inventory::default(),
            sweep: Sweep::new(),
            repair: Repair::default(),
            tombstones: Tombstones::default(),
            loads: Loads::default(),
            offloads: Offloads::default(),
            cache: StoreCache::Absent,
            max: usize::MAX,
        }
    }

    pub(super) fn set_max(&mut self, max: usize) {
        self.max = max;
    }

    pub(super) fn set_tombstone_ticks(&mut self, ticks: u64) {
        self.tombstones.set_grace_ticks(ticks);
    }

    pub(super) fn set_swept_at_once(&mut self, buckets: usize) {
        self.sweep.set_at_once(buckets);
    }

    /// All slots as they are, read-only. During a sweep, their owners and keepers may be those of
    /// an earlier view.
    pub(super) fn unswept(&self) -> &SlotTable<Slot> {
        self.inventory.table()
    }

    /// The slots with the hashes of `range`, in the order of their hashes. The next scans find
    /// those up to `indexed_to` without visiting the table.
    pub(super) fn scan(
        &mut self,
        range: Range<u64>,
        indexed_to: u64,
    ) -> impl Iterator<Item = (Key, &Slot)> {
        let (index, table) = self.inventory.for_scan();
        if !index.covers(&range) {
            *index = HashRange::new(range.start..indexed_to.max(range.end), table.hashes());
        }
        index.of(range).flat_map(|hash| table.with_hash(hash))
    }

    pub(super) fn changes(&mut self) -> &mut ChangeTracker {
        self.inventory.changes_mut()
    }

    /// The memory of change tracking. [`bytes`](Self::bytes) omits it, since each copy calls that.
    pub(super) fn tracked_bytes(&self) -> usize {
        self.inventory.changes().bytes()
    }

    /// Prefetches the memory that the next steps with these keys will need.
    pub(super) fn prefetch<'a>(&self, keys: impl Iterator<Item = KeyRef<'a>>) {
        prefetch::prefetch_keys(self.inventory.table(), keys);
    }

    /// How many actors this shard has, owned or copied.
    pub(super) fn actors(&self) -> usize {
        self.inventory.table().len() - self.inventory.table().tombstones()
    }

    pub(super) fn holdings(&self) -> Holdings {
        let table = self.inventory.table();
        Holdings {
            owned: table.count(SlotRole::Owned),
            kept: table.count(SlotRole::Kept),
            loose: table.count(SlotRole::Loose),
            under_replicated: self.under_replicated(),
        }
    }

    /// About how much memory the slots take.
    pub(super) fn bytes(&self) -> usize {
        let dirty = self.inventory.dirty();
        let of_patches = dirty.map_or(0, |dirty| dirty.patches().bytes());
        self.inventory.bytes() + self.loads.bytes() + self.cache.bytes() + of_patches
    }

    /// How many keys are known to lack copies in this view.
    pub(super) fn under_replicated(&self) -> usize {
        self.inventory.under_replicated()
    }

    /// The initial version of a new actor.
    pub(super) fn first_version(&self) -> u64 {
        self.tombstones.first_version()
    }

    /// Counts a tick, and returns the actors that this node, as their home, must wake.
    pub(super) fn due_wake_ups(&mut self, cx: &StepContext) -> Vec<Key> {
        let bytes_max = cx.headroom.for_wake_ups.unwrap_or(usize::MAX);
        let mut keys = self.inventory.wake_ups().tick(cx.layout.epoch(), bytes_max);
        keys.retain(|key| cx.layout.is_home(key) && cx.layout.serves());
        keys.retain(|key| !self.is_unavailable(cx, key));
        let is_fast = self.inventory.wake_ups().is_fast();
        // An actor that was active in this view has told its node.
        let is_repeated = |rec: &Rec| rec.gen_ == cx.layout.epoch();
        let stays_offloaded = |rec: &Rec| {
            stub::is_stub(&rec.data)
                && (is_fast && is_repeated(rec)
                    || stub::is_paused(&rec.data)
                    || cx.planted.has(Defect::StubNotWoken))
        };
        keys.retain(|key| {
            !self
                .unswept()
                .get(key)
                .and_then(Slot::as_rec)
                .is_some_and(stays_offloaded)
        });
        if is_fast {
            let is_member = |owner: &Arc<NodeId>| cx.layout.view().contains(owner);
            keys.retain(|key| match self.inventory.table().get(key) {
                Some(Slot::Rec(rec)) => !rec.owner.as_ref().is_some_and(is_member),
                Some(Slot::Own(own)) => own.status != ActorStatus::Up,
                None => false,
            });
        }
        let with_size = |key| match self.inventory.table().get(&key) {
            Some(Slot::Rec(rec)) if is_repeated(rec) => (key, stub::snapshot_len(&rec.data)),
            Some(_) | None => (key, 0),
        };
        let due = keys.into_iter().map(with_size).collect();
        self.inventory.wake_ups().limit(due, bytes_max)
    }

    /// Makes the next wake-ups begin with `key`, for which there is no memory yet.
    pub(super) fn pause_wake_ups_at(&mut self, key: &Key) {
        self.inventory.wake_ups().pause_at(key);
    }

    /// See [`Inventory::waiting_work`].
    pub(super) fn waiting_work(&self) -> (Option<u64>, u64) {
        self.inventory.waiting_work()
    }

    /// The keys of the slots whose actors an import has paused.
    pub(super) fn paused_actors(&self) -> &BTreeSet<Key> {
        self.inventory.paused_actors()
    }

    /// The keys of the slots that have dead letters, each with their number.
    pub(super) fn dead_letters(&self) -> &BTreeMap<Key, u64> {
        self.inventory.dead_letters()
    }

    /// The index of the actors' timers.
    pub(super) fn timers(&mut self) -> &mut TimerIndex {
        self.inventory.timers()
    }

    /// Removes and returns the keys that have lagged since tick `by` or earlier, and some keys that
    /// no longer lag.
    pub(super) fn take_lagging(&mut self, by: u64) -> Vec<Key> {
        self.inventory.take_lagging(by)
    }

    /// Begins to reconcile the slots with the view that was just installed. `was_complete`: whether
    /// the previous barrier was complete. If this node is leaving, `release` gets all keys that it
    /// owned.
    pub(super) fn install(
        &mut self,
        cx: &StepContext,
        change: ViewDiff,
        was_complete: bool,
        release: ReleaseActor<'_>,
        out: &mut dyn Effects,
    ) {
        self.tombstones.age(cx.tick, was_complete && change.is_next);
        // After a complete barrier, only lagging keys and ownerless records can lack copies. The
        // sweep visits those anyway.
        let was_reconciled = was_complete && !cx.planted.has(Defect::DoneWithoutAcks);
        let growth = change.growth.filter(|_| was_reconciled);
        self.loads.clear();
        self.changes().install(cx);
        self.end_deferrals(cx);
        self.prove_owned(cx, release, out);
        self.take_back(cx);
        self.sweeper(cx).begin(growth, release, out);
        self.repair_next(cx, out);
    }

    /// Whether [`repair_next`](Self::repair_next) has work to do.
    pub(super) fn is_repairing(&self) -> bool {
        self.sweep.is_running() || self.repair.has_unsent()
    }

    /// Continues the sweep, and sends the next copies.
    pub(super) fn repair_next(&mut self, cx: &StepContext, out: &mut dyn Effects) {
        if self.repair.wants_keys() {
            self.sweeper(cx).advance(out);
        }
        self.try_end_resident_repair(cx);
        self.repairer(cx).send_next(out);
    }

    /// Makes [`repair_next`](Self::repair_next) retransmit all unacknowledged copies: a peer has
    /// reconnected, and copies may have been lost with its previous connection.
    pub(super) fn reopen_copies(&mut self) {
        self.repair.reopen(&mut self.inventory);
    }

    /// Retransmits some unacknowledged copies; those of an owned key only if its last Put is `age`
    /// ticks old.
    pub(super) fn resend_copies(&mut self, cx: &StepContext, age: u64, out: &mut dyn Effects) {
        let has_sent_all = !self.is_repairing();
        self.repairer(cx).resend(age, has_sent_all, out);
    }

    /// Ends the repair if all copies that this node is responsible for are in place. Returns
    /// whether they are.
    pub(super) fn try_end_repair(&mut self, cx: &StepContext) -> bool {
        if self.sweep.is_running() {
            return false;
        }
        if self.under_replicated() > 0 {
            return cx.planted.has(Defect::DoneWithoutAcks);
        }
        self.repair.clear();
        *self.inventory.has_unlisted() = false;
        true
    }

    /// Returns whether only stubs lack copies, and lets their repair begin then. They do not wait
    /// in a degraded cluster, where other copies may never fit.
    pub(super) fn try_end_resident_repair(&mut self, cx: &StepContext) -> bool {
        if self.sweep.is_running() {
            return false;
        }
        let has_ended = self.inventory.under_replicated_residents() == 0
            || cx.planted.has(Defect::ResidentDoneWithoutAcks);
        if has_ended || !cx.headroom.refusing.is_empty() {
            self.repair.stubs.release();
        }
        has_ended
    }

    /// Drops the cache, surplus records and old tombstones, since the barrier is complete.
    /// `retains`: whether all holders of a key may be new to it, so that none of their disks has
    /// the record yet.
    pub(super) fn drop_surplus(&mut self, cx: &StepContext, retains: bool, out: &mut dyn Effects) {
        debug_assert!(
            cx.barrier.is_complete(),
            "no record is surplus before the barrier is complete"
        );
        self.cache = StoreCache::Absent;
        self.sweep.drop_surplus(cx, &mut self.inventory, retains);
        self.tombstones.drop_old(cx, &mut self.inventory, out);
    }

    /// Drops surplus records that their new holders have, although the barrier is not complete.
    pub(super) fn drop_surplus_early(&mut self, cx: &StepContext) {
        self.sweep.drop_surplus_early(cx, &mut self.inventory);
    }

    /// Drops old tombstones if this node serves alone.
    pub(super) fn drop_tombstones_alone(&mut self, cx: &StepContext) {
        self.tombstones.drop_alone(cx, &mut self.inventory);
    }

    /// Whether tombstones wait for a new view.
    pub(super) fn wants_view(&self, cx: &StepContext) -> bool {
        self.tombstones.wants_view(cx, &self.inventory)
    }

    /// Whether a tombstone may be dropped in this view, or in the next one.
    pub(super) fn has_tombstones(&self) -> bool {
        !self.tombstones.is_empty()
    }

    /// Checks all slots. Returns the name and the result of each check.
    pub(super) fn audit(&self, cx: &StepContext) -> [(&'static str, bool); 5] {
        let table = self.inventory.table();
        let is_stale = |bucket| self.sweep.is_stale(cx, &self.inventory, bucket);
        let all_reconciled = table.unsorted().all(|(key, slot)| {
            table.bucket_of(key.borrowed()).is_some_and(is_stale)
                || self.is_reconciled(cx, &key, slot)
        });
        [
            ("the roles in the slot table", table.is_tagged()),
            ("the reconciled slots", all_reconciled),
            ("the pending patches", self.inventory.are_patches_counted()),
            ("the stubs", self.inventory.is_offloading_counted()),
            (
                "the bytes and the under-replicated keys",
                self.inventory.is_counted(),
            ),
        ]
    }

    /// Clears the state that no later step depends on, provided that `key` is the only key. For the
    /// model checker.
    pub(super) fn forget_history(&mut self, cx: &StepContext, key: &Key, may_lack_memory: bool) {
        let slot = self.inventory.table().get(key);
        let is_surplus = matches!(slot, Some(Slot::Rec(_))) && !cx.layout.belongs_here(key);
        let is_under_replicated = slot.is_some_and(Slot::is_under_replicated);
        let has_swept = !self.sweep.is_running();
        self.sweep.forget_history(is_surplus.then_some(key));
        self.repair
            .forget_history(is_under_replicated.then_some(key));
        self.tombstones.forget_history();
        if !may_lack_memory
            && !self.has_disk()
            && let Some(mut own) = self.inventory.owned(key)
        {
            own.waiting_mut()
                .iter_mut()
                .for_each(|it| it.forget_history());
        }
        self.inventory.forget_history(key, cx.tick, has_swept);
    }

    /// Releases the keys whose only proof is their owner, and keeps each as a record of this
    /// generation: see `proof.rs`.
    fn prove_owned(&mut self, cx: &StepContext, release: ReleaseActor<'_>, out: &mut dyn Effects) {
        if cx.proof.is_needless() {
            return;
        }
        let version = |key: &Key, own: &Own| {
            let is_lacking = cx.proof.is_lacking(key, Some(own.gen_));
            is_lacking.then_some((cx.layout.epoch(), own.ver))
        };
        self.release_owned(version, release, out);
    }

    /// Releases all keys for restore mode, just before an install. Each record gets the version of
    /// a passivation.
    pub(super) fn release_all(
        &mut self,
        cx: &StepContext,
        release: ReleaseActor<'_>,
        out: &mut dyn Effects,
    ) {
        let version = |_: &Key, own: &Own| match cx.planted.has(Defect::RestoreRaisesGeneration) {
            true => Some((cx.layout.epoch(), own.ver)),
            false => Some((own.gen_, own.ver + 1)),
        };
        self.release_owned(version, release, out);
    }

    /// Releases each owned key for which `version` returns the version of its record.
    fn release_owned(
        &mut self,
        version: impl Fn(&Key, &Own) -> Option<(Epoch, u64)>,
        release: ReleaseActor<'_>,
        out: &mut dyn Effects,
    ) {
        let slots = self.inventory.table().unsorted();
        let released = slots.filter_map(|(key, slot)| Some((version(&key, slot.as_own()?)?, key)));
        for ((gen_, ver), key) in released.collect::<Vec<_>>() {
            let own = self.inventory.table().get(&key).and_then(Slot::as_own);
            let rec = own.map(|own| Rec::without_owner(gen_, ver, &own.data));
            if let Some(Slot::Own(own)) =
                rec.and_then(|it| self.inventory.insert(&key, Slot::Rec(it)))
            {
                release(&key, *own, out);
            }
        }
    }

    /// Reinserts the retained records of unavailable keys, which the missing disks may lack: see
    /// `retained.rs`.
    fn take_back(&mut self, cx: &StepContext) {
        let Some(retained) = self
            .inventory
            .retained()
            .filter(|_| !cx.proof.is_needless())
        else {
            return;
        };
        let lacking = retained.take(|it| cx.proof.is_lacking(&it.key, Some(it.version.0)));
        for it in lacking.into_iter().rev() {
            if self.inventory.table().get(&it.key).is_none() {
                let rec = Rec::without_owner(it.version.0, it.version.1, &it.data);
                self.inventory.insert(&it.key, Slot::Rec(rec));
            }
        }
    }

    /// Whether a slot is reconciled with the view.
    fn is_reconciled(&self, cx: &StepContext, key: &Key, slot: &Slot) -> bool {
        match slot {
            Slot::Own(own) => {
                let is_listed = own.listed.lags && self.inventory.lagging().has(key, own.listed);
                // Repair retransmits its copies, so their keys need not be in `lagging`. Without
                // keepers there are no copies.
                let is_elsewhere = own.under_replicated || own.keepers.is_empty();
                cx.layout.keepers(key, cx.layout.me()).eq(own.keeper_ids())
                    && (is_listed || is_elsewhere || own.waiting.is_empty() && !own.lags())
            }
            Slot::Rec(rec) => rec.owner.iter().all(|owner| cx.layout.is_active(owner)),
        }
    }

    fn sweeper<'a>(&'a mut self, cx: &'a StepContext) -> Sweeper<'a> {
        Sweeper {
            cx,
            sweep: &mut self.sweep,
            inventory: &mut self.inventory,
            repair: &mut self.repair,
            tombstones: &mut self.tombstones,
        }
    }

    fn repairer<'a>(&'a mut self, cx: &'a StepContext) -> Repairer<'a> {
        Repairer {
            cx,
            repair: &mut self.repair,
            inventory: &mut self.inventory,
        }
    }
}
