//! The operations of [`Slots`] on stubs: loads, offloading, and the cache of a previous store.

use super::loads::{LoadFor, Loader, NotLoaded};
use super::store_cache::StoreCache;
use super::{RecoveredRecords, Slot, Slots, offload};
use crate::blob::Blob;
use crate::engine::containers::offloaded::{FileUse, FileUses, OffloadCounts};
use crate::engine::effect::Effects;
use crate::engine::epoch::context::StepContext;
use crate::engine::input::Offloaded;
use crate::engine::messages::{KeyVersion, Msg};
use crate::stub::Stub;
use crate::types::{Epoch, Key, NodeId};

/// See [`Slots::mean_record_bytes`].
const UNKNOWN_RECORD_BYTES: usize = 1 << 20;

/// Loads. A view change does not alter a snapshot, so no key need be swept.
impl Slots {
    /// The snapshot of `key`, which is empty if there is none. For a stub, a load begins.
    pub(crate) fn load(
        &mut self,
        cx: &StepContext,
        key: &Key,
        purpose: LoadFor<'_>,
        out: &mut dyn Effects,
    ) -> Result<&[u8], NotLoaded> {
        self.loader(cx).request(key, purpose, out);
        self.loaded_snapshot(key)
    }

    /// As [`load`](Self::load), but no load begins.
    pub(crate) fn loaded_snapshot(&self, key: &Key) -> Result<&[u8], NotLoaded> {
        let slot = self.inventory.table().get(key);
        slot.map_or(Ok(&[]), |slot| self.loads.snapshot(key, slot))
    }

    /// As [`loaded_snapshot`](Self::loaded_snapshot), but a load that has failed before this
    /// discard restarts.
    pub(crate) fn reread(
        &mut self,
        cx: &StepContext,
        key: &Key,
        discard_id: u64,
        out: &mut dyn Effects,
    ) -> Result<&[u8], NotLoaded> {
        match self.loader(cx).reread(key, discard_id, out) {
            true => self.loaded_snapshot(key),
            false => Err(NotLoaded::Pending),
        }
    }

    /// Whether the disk or a peer is asked for the snapshot of `key`.
    pub(crate) fn is_loading(&self, key: &Key) -> bool {
        self.loads.has(key)
            && self
                .loaded_snapshot(key)
                .is_err_and(|it| it != NotLoaded::Lost)
    }

    /// Parks a message until the load of `key` has advanced.
    pub(crate) fn park(&mut self, key: &Key, from: &NodeId, msg: Msg) {
        self.loads.park(key, from, msg);
    }

    pub(crate) fn take_parked(&mut self, key: &Key) -> Vec<(NodeId, Msg)> {
        self.loads.take_parked(key)
    }

    /// Handles the result of a read.
    pub(crate) fn loaded(
        &mut self,
        cx: &StepContext,
        (key, stub): (&Key, &Stub),
        data: Option<Blob>,
        out: &mut dyn Effects,
    ) {
        self.loader(cx).loaded(key, stub, data, out);
    }

    /// Handles a transient error of a read.
    pub(crate) fn defer_load(
        &mut self,
        cx: &StepContext,
        (key, stub): &(Key, Stub),
        out: &mut dyn Effects,
    ) {
        self.loader(cx).defer(key, stub, out);
    }

    /// Handles a peer's answer to a `Fetch` or a `Reread`.
    pub(crate) fn fetched(
        &mut self,
        cx: &StepContext,
        from: &NodeId,
        (version, data): (&KeyVersion, Option<&[u8]>),
        discard_id: Option<u64>,
        out: &mut dyn Effects,
    ) {
        self.loader(cx)
            .fetched(from, version, data, discard_id, out);
    }

    /// Records that `user` no longer needs the loaded bytes of `key`.
    #[inline]
    pub(crate) fn release(
        &mut self,
        cx: &StepContext,
        key: &Key,
        user: Option<&NodeId>,
        out: &mut dyn Effects,
    ) {
        if !self.loads.is_empty() {
            self.loader(cx).release(key, user, out);
        }
    }

    /// Whether repair should offer no more, since the copies that peers want wait for the disk.
    pub(crate) fn awaits_loads(&self) -> bool {
        self.loads.is_congested() && !self.repair.stubs.is_held()
    }

    /// Counts a tick for the loads, the scrub, the index of key scans and change tracking.
    pub(crate) fn tick(&mut self, cx: &StepContext, out: &mut dyn Effects) {
        self.inventory.for_scan().0.tick();
        let slots = self.inventory.table().len();
        self.changes().tick(cx, slots);
        let mut loader = Loader {
            cx,
            loads: &mut self.loads,
            inventory: &mut self.inventory,
        };
        loader.tick(out);
        self.offloads.tick(&mut loader, out);
    }

    fn loader<'a>(&'a mut self, cx: &'a StepContext) -> Loader<'a> {
        Loader {
            cx,
            loads: &mut self.loads,
            inventory: &mut self.inventory,
        }
    }
}

/// Offloading.
impl Slots {
    pub(crate) fn choose_to_offload(&mut self, bytes: usize) -> Vec<(Key, Blob)> {
        self.offloads.choose(&mut self.inventory, bytes)
    }

    pub(crate) fn choose_to_clean(&mut self, files: &[u32], bytes: usize) -> Vec<(Key, Stub)> {
        self.offloads
            .choose_to_clean(&mut self.inventory, files, bytes)
    }

    pub(crate) fn offloaded(&mut self, cx: &StepContext, offloaded: Offloaded) {
        offload::finish(&mut self.loader(cx), offloaded);
    }

    pub(crate) fn offload_counts(&self) -> OffloadCounts {
        self.inventory.offloaded().counts()
    }

    /// The mean size of the records here, as an estimate for one that is not. A shard without
    /// records assumes a large one.
    pub(crate) fn mean_record_bytes(&self) -> usize {
        let total = self.inventory.bytes() + self.offload_counts().bytes as usize;
        total
            .checked_div(self.actors())
            .unwrap_or(UNKNOWN_RECORD_BYTES)
    }

    /// How the records and the cache use the value files. None while the cache is awaited.
    pub(crate) fn file_uses(&self) -> Option<FileUses> {
        let own = self.inventory.offloaded().files().clone();
        match &self.cache {
            StoreCache::Absent => Some(own),
            StoreCache::Awaited => None,
            StoreCache::Present(cached) => Some(FileUse::sum(own, cached.offloaded().files())),
        }
    }
}

/// The cache of the previous store.
impl Slots {
    pub(crate) fn await_cache(&mut self) {
        self.cache = StoreCache::Awaited;
    }

    pub(crate) fn awaits_cache(&self) -> bool {
        matches!(self.cache, StoreCache::Awaited)
    }

    /// Ends the wait for the cache. Records that nobody waits for are dropped.
    pub(crate) fn set_cache(&mut self, records: RecoveredRecords) {
        if self.awaits_cache() {
            self.cache = StoreCache::Present(Box::new(records.into_inventory()));
        }
    }

    /// Takes the record of `key` out of the cache, if it has this version.
    pub(crate) fn take_cached(
        &mut self,
        cx: &StepContext,
        key: &Key,
        version: (Epoch, u64),
    ) -> Option<Slot> {
        self.cache.take(key, version, cx.planted)
    }

    /// Frees most of the memory of the cache.
    pub(crate) fn shrink_cache(&mut self) {
        self.cache.shrink();
    }
}
