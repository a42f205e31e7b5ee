//! The records that a shard recovers from its disk. The thread that reads the disk builds the
//! table, so the shard only has to swap it in.

use std::collections::BTreeMap;

use super::inventory::{Inventory, SLOT_BYTES};
use super::slot::{Rec, Slot};
use super::sweep::ReleaseActor;
use crate::engine::effect::Effects;
use crate::snapshot::is_tombstone;
use crate::stub::{self, Stub};
use crate::types::{ActorKind, Epoch, Key};

/// The ownerless records that a disk holds for one shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct RecoveredRecords {
    inventory: Inventory,
    /// Whether the slots that the shard has in memory are outdated.
    replaces_memory: bool,
}

impl RecoveredRecords {
    /// Adds a record, replacing the one that was read from the disk before it.
    pub fn put(&mut self, key: &Key, gen_: Epoch, ver: u64, data: &[u8]) {
        let rec = Rec::without_owner(gen_, ver, data);
        self.inventory.insert(key, Slot::Rec(rec));
    }

    /// As [`put`](Self::put), without a copy.
    pub(super) fn put_owned(&mut self, key: &Key, gen_: Epoch, ver: u64, data: Vec<u8>) {
        let mut rec = Rec::without_owner(gen_, ver, &[]);
        rec.data = data.into();
        self.inventory.insert(key, Slot::Rec(rec));
    }

    /// The version and the data of a record.
    pub fn get(&self, key: &Key) -> Option<((Epoch, u64), &[u8])> {
        let slot = self.inventory.table().get(key)?;
        Some((slot.version(), slot.data()))
    }

    /// Removes a record.
    pub fn remove(&mut self, key: &Key) {
        self.inventory.remove(key);
    }

    /// Merges the records of another store, keeping the later of two copies. The next checkpoint
    /// writes the records taken from `other`.
    pub fn merge(&mut self, other: Self) {
        self.inventory.track_dirty();
        self.add(other);
    }

    /// Adds the records of another store that are later than those here.
    pub fn add(&mut self, other: Self) {
        if self.inventory.table().is_empty() && self.inventory.dirty().is_none() {
            return self.inventory = other.inventory;
        }
        for (key, slot) in other.inventory.into_slots() {
            let (gen_, ver) = slot.version();
            let own = self.inventory.table().get(&key);
            if own.is_none_or(|own| rank(own) < rank(&slot)) {
                self.put(&key, gen_, ver, slot.data());
            }
        }
    }

    /// Offloads records of about `bytes`, so that a store fits into memory while it is read.
    /// `write` makes their snapshots durable, and returns their stubs.
    pub fn offload(&mut self, bytes: usize, write: impl FnOnce(&[&[u8]]) -> Vec<Option<Stub>>) {
        let (mut keys, mut snapshots, mut total) = (Vec::new(), Vec::new(), 0);
        let hashes = self.inventory.offloaded().offloadable_after(0);
        for (key, slot) in hashes.flat_map(|(hash, _)| self.inventory.table().with_hash(hash)) {
            if total >= bytes {
                break;
            }
            if stub::may_replace(slot.data()) {
                total += slot.data().len();
                keys.push(key);
                snapshots.push(slot.data());
            }
        }
        if keys.is_empty() {
            return;
        }
        for (key, stub) in keys.iter().zip(write(&snapshots)) {
            if let Some(stub) = stub {
                self.inventory.set_data(key, &stub.to_blob());
            }
        }
    }

    /// About how much memory the records take.
    pub fn bytes(&self) -> usize {
        self.inventory.bytes()
    }

    /// Frees the records one by one, and returns the size of each.
    pub fn into_sizes(self) -> impl Iterator<Item = (Key, usize)> {
        let slots = self.inventory.into_slots();
        slots.map(|(key, slot)| (key, SLOT_BYTES + slot.data().len()))
    }

    /// Adds the number of recovered actors of each type to `counts`.
    pub fn count(&self, counts: &mut BTreeMap<ActorKind, u64>) {
        for (key, slot) in self.inventory.table().contents() {
            *counts.entry(key.kind()).or_default() += u64::from(!is_tombstone(slot.data()));
        }
    }

    /// Prepares the records for their shard: drops those of the `off_disk` types, and sets whether
    /// the shard's slots in memory are still valid.
    #[must_use]
    pub fn for_shard(mut self, off_disk: &[ActorKind], has_memory: bool) -> Self {
        if !off_disk.is_empty() {
            let keys = self.inventory.table().unsorted().map(|(key, _)| key);
            let keys: Vec<Key> = keys.filter(|key| off_disk.contains(&key.kind())).collect();
            keys.iter().for_each(|key| self.remove(key));
        }
        self.replaces_memory = !has_memory;
        self
    }

    pub(super) fn into_inventory(self) -> Inventory {
        self.inventory
    }

    /// Replaces the shard's slots in `memory`, keeping the later of two copies. The shard releases
    /// all its actors, since a disk may have a later state of any of them.
    pub(super) fn replace(
        self,
        memory: &mut Inventory,
        release: ReleaseActor<'_>,
        out: &mut dyn Effects,
    ) {
        let mut inventory = self.inventory;
        inventory.track_dirty();
        for (key, slot) in std::mem::replace(memory, inventory).into_slots() {
            let (gen_, ver) = slot.version();
            let is_later = |on_disk: &Slot| rank(on_disk) > rank(&slot);
            if !self.replaces_memory && !memory.table().get(&key).is_some_and(is_later) {
                let rec = Rec::without_owner(gen_, ver, slot.data());
                memory.insert(&key, Slot::Rec(rec));
            }
            if let Slot::Own(own) = slot {
                release(&key, *own, out);
            }
        }
    }
}

/// Orders two copies of a key: the later one is greater, and then the one that can be read.
fn rank(slot: &Slot) -> ((Epoch, u64), bool) {
    (slot.version(), !stub::is_damaged(slot.data()))
}
