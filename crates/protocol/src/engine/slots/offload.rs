//! Offloading: under memory pressure, a node moves the snapshots of ownerless records to immutable
//! value files, and keeps their stubs (key-value separation). So memory follows the active actors,
//! and the disks all actors.
//!
//! ```text
//!   snapshot ── the driver appends it to a value file, and fsyncs ──▶ stub ── checkpoint ──▶ log
//!   stub in a sparse file ── the driver copies its snapshot ────────▶ another stub
//! ```
//!
//! Rule: **Offloading** (offloading).
//!
//! - *A stub replaces only the bytes that were written,* and only after their fsync. A record that
//!   has changed meanwhile stays as it is.
//! - *Only an ownerless record is a stub.* A grant and a Put bring the bytes, so no active actor
//!   waits for a disk.
//! - *A record that has lost its owner here waits until its holders have acknowledged it.* No other
//!   node may have its version, so one bad block would lose the actor.
//! - *Work that waits keeps no record in memory.* A stub has the next timer, and says whether its
//!   actor needs wake-ups.
//! - *Each node decides alone.* No stub names the file of another node, and no version changes.
//!   The log is still a copy of the memory, so the rules of durability hold as they are.
//! - *An unchanged value is not written twice.* The inventory remembers the former stub of a record
//!   that was loaded. When that file is cleaned, the log gets the snapshot, in case of damage.
//!
//! [`Offloads`] owns the cursors of the choice, of the cleaning and of the *scrub*, which slowly
//! reads all stubs to find damage before a failover needs the copy. The cleaning and the scrub go
//! in file order.

use std::collections::BTreeSet;

use super::file_order::FileOrder;
use super::inventory::Inventory;
use super::loads::{LoadFor, Loader};
use super::slot::{Rec, Slot};
use crate::blob::Blob;
use crate::defect::Defect;
use crate::engine::effect::Effects;
use crate::engine::input::Offloaded;
use crate::stub::{self, Stub};
use crate::types::Key;

/// How many buckets one step of the scrub visits, and one of the cleaning.
const SCRUB_VISITS: usize = 4_096;
const CLEANING_VISITS: usize = 16_384;

/// The rate limit of the scrub, in bytes per tick. For a node, that is 4 MiB a second.
const SCRUBBED_BYTES: usize = 105_000;

/// The scrub asks for the bytes of several ticks at once, so that its reads are large.
const SCRUBBED_AT_ONCE: usize = 4 * SCRUBBED_BYTES;

/// After each pass, the scrub pauses for this multiple of the time that it took.
const SCRUB_PAUSE_FACTOR: u64 = 9;
const SCRUB_PAUSE_TICKS_MIN: u64 = 50;

/// For how many damaged records one tick asks the peers.
const REFETCHED_AT_A_TICK: usize = 64;

/// The cursors of one shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Offloads {
    /// The hashes of the last offloaded record, and of the last damaged one that was tried.
    offloaded: u64,
    refetched: u64,
    cleaning: FileOrder,
    scrub: FileOrder,
    /// The scrubbed bytes that still count against the rate limit.
    scrub_debt: usize,
    /// The tick at which the current pass of the scrub begins.
    scrub_from: u64,
}

impl Offloads {
    /// Chooses the next records, until they have `bytes`, for the driver to write.
    pub(super) fn choose(&mut self, inventory: &mut Inventory, bytes: usize) -> Vec<(Key, Blob)> {
        let (mut chosen, mut total) = (Vec::new(), 0);
        // Only a checkpoint says which types must stay off the disk.
        if inventory.dirty().is_some_and(|it| !it.has_begun()) {
            return chosen;
        }
        let fits = |(_, len): &(u64, usize)| {
            total += len;
            total - len < bytes
        };
        let next = inventory.offloaded().offloadable_after(self.offloaded);
        for (hash, _) in Vec::from_iter(next.take_while(fits)) {
            self.offloaded = hash;
            let is_it = |(key, slot): &(Key, &Slot)| is_offloadable(inventory, key, slot);
            let found = inventory.table().with_hash(hash).find(is_it);
            match found {
                Some((key, slot)) => chosen.push((key, slot.data().into())),
                None => inventory.offloaded_mut().exclude(hash),
            }
        }
        chosen
    }

    /// Finds the next stubs that name these files, until their snapshots have `bytes`.
    pub(super) fn choose_to_clean(
        &mut self,
        inventory: &mut Inventory,
        files: &[u32],
        bytes: usize,
    ) -> Vec<(Key, Stub)> {
        let uses = inventory.offloaded().files();
        let has_bytes = |file: &u32| uses.get(file).is_some_and(|used| used.bytes > 0);
        let used = BTreeSet::from_iter(files.iter().copied().filter(has_bytes));
        if used.is_empty() {
            self.cleaning = FileOrder::default();
            return Vec::new();
        }
        let must_move = |_: &Slot, stub: &Stub| !stub.is_damaged && used.contains(&stub.file);
        let chosen = self
            .cleaning
            .next_stubs(inventory, CLEANING_VISITS, bytes, must_move);
        if self.cleaning.has_ended() {
            self.cleaning = FileOrder::default();
            inventory.forget_backing_in(files);
        }
        chosen
    }

    /// Counts a tick: reuses former stubs, tries damaged records again, and continues the scrub.
    pub(super) fn tick(&mut self, loader: &mut Loader<'_>, out: &mut dyn Effects) {
        reuse_stubs(loader.inventory);
        // Only a driver with a memory budget loads in the background.
        if loader.cx.headroom.for_loads.is_none() || loader.loads.is_congested() {
            return;
        }
        self.refetch(loader, out);
        let tick = loader.cx.tick;
        if loader.inventory.offloaded().counts().records == 0 {
            self.scrub = FileOrder::default();
            self.scrub_from = tick;
        } else if tick >= self.scrub_from && !loader.loads.is_slow() {
            self.scrub_next(loader, out);
        }
    }

    fn scrub_next(&mut self, loader: &mut Loader<'_>, out: &mut dyn Effects) {
        self.scrub_debt = self.scrub_debt.saturating_sub(SCRUBBED_BYTES);
        let bytes = if self.scrub_debt < SCRUBBED_BYTES {
            SCRUBBED_AT_ONCE
        } else {
            0
        };
        let stubs = self
            .scrub
            .next_stubs(loader.inventory, SCRUB_VISITS, bytes, |_, _| true);
        for (key, stub) in stubs {
            self.scrub_debt += stub.len as usize;
            loader.request(&key, LoadFor::Scrub, out);
        }
        if self.scrub.has_ended() {
            let tick = loader.cx.tick;
            let pause = SCRUB_PAUSE_TICKS_MIN.max(SCRUB_PAUSE_FACTOR * (tick - self.scrub_from));
            self.scrub = FileOrder::default();
            self.scrub_from = tick + pause;
        }
    }

    /// Tries the next damaged records again, as far as there is memory for their snapshots.
    fn refetch(&mut self, loader: &mut Loader<'_>, out: &mut dyn Effects) {
        let (index, table) = (loader.inventory.offloaded(), loader.inventory.table());
        let (mut keys, mut capacity) = (Vec::new(), loader.cx.headroom.for_refetches);
        for hash in index
            .damaged_after(self.refetched)
            .take(REFETCHED_AT_A_TICK)
        {
            for (key, slot) in table.with_hash(hash).filter(move |_| capacity > 0) {
                capacity = capacity.saturating_sub(stub::snapshot_len(slot.data()));
                self.refetched = hash;
                keys.push(key);
            }
        }
        for key in keys {
            loader.request(&key, LoadFor::Refetch, out);
        }
    }
}

/// Gives the ownerless records their former stubs. This needs no disk, so reads do not fill the
/// memory of a node whose disk is full.
fn reuse_stubs(inventory: &mut Inventory) {
    let mut stubs = Vec::new();
    for (hash, backing) in inventory.offloaded().reusable() {
        for (key, slot) in inventory.table().with_hash(hash) {
            let is_resident = |it: &&Rec| !stub::is_stub(&it.data);
            if let Some(rec) = slot.as_ownerless().filter(is_resident) {
                let stub = backing.and_then(|it| it.reused_for(&rec.data));
                stubs.push((key, stub.ok_or_else(|| Blob::from(&*rec.data))));
            }
        }
    }
    for (key, stub) in stubs {
        match stub {
            Ok(stub) => inventory.set_data(&key, &stub.to_blob()),
            Err(data) => inventory.offloaded_mut().forget_reusable(key.hash(), &data),
        }
    }
}

/// Whether a stub may replace the record in this slot.
fn is_offloadable(inventory: &Inventory, key: &Key, slot: &Slot) -> bool {
    let is_on_disk = inventory.dirty().is_none_or(|it| it.is_on_disk(key.kind()));
    is_on_disk
        && slot
            .as_ownerless()
            .is_some_and(|it| stub::may_replace(&it.data))
}

/// Replaces a record by its new stub, unless it has changed since it was chosen.
pub(super) fn finish(loader: &mut Loader<'_>, Offloaded { key, data, stub }: Offloaded) {
    let rec = loader
        .inventory
        .table()
        .get(&key)
        .and_then(Slot::as_ownerless);
    let is_late = loader.cx.planted.has(Defect::LateOffload);
    if rec.is_some_and(|rec| *rec.data == *data || is_late) {
        match (stub, Stub::read(&data)) {
            (Some(stub), _) => loader.inventory.set_data(&key, &stub.to_blob()),
            (None, Some(before)) => loader.set_damaged(&key, &before, true),
            (None, None) => {}
        }
    }
}
