//! The slots of a shard, in a hash table of boxes. Every request looks its key up several times,
//! and records take most of the memory of an idle node. A key carries its hash, from which
//! [`spread`] derives the hash for the table. The table stores each key's hash beside its box, so
//! neither a search for another key nor a resize touches the box. It also stores the role of each
//! slot: for most keys, that is enough to see that a new view changes nothing. Iteration is in key
//! order, so that equal shards take equal steps.

use std::fmt;
use std::hash::{Hash, Hasher};

use hashbrown::{HashTable, hash_table};

use crate::types::{Key, KeyRef, Unhashed, spread};

/// The slots of a shard, by key.
#[derive(Clone)]
pub(crate) struct SlotTable<V> {
    entries: HashTable<TableEntry<V>>,
    /// How often the table may have rehashed, which moves slots to other buckets.
    rehashes: u32,
    /// How many slots have each [`SlotRole`].
    counts: [usize; 4],
}

/// The kind of a slot. The table knows it without reading the slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SlotRole {
    /// The key is owned here.
    Owned,
    /// A record of an owner that has confirmed it.
    Kept,
    /// Any other record.
    Loose,
    /// A record without an owner and without a state: the tombstone of a deleted actor.
    Tombstone,
}

/// The lowest of the bits that hashes leave free.
const ROLE_BIT: u32 = (!Key::HASH_BITS).trailing_zeros();

/// A slot that reports its role, which the table caches.
pub(crate) trait Tagged {
    /// The role of the slot now.
    fn role(&self) -> SlotRole;
}

/// The content of a box in the table.
pub(crate) type KeyedSlot<V> = (Unhashed, V);

#[derive(Clone)]
struct TableEntry<V> {
    /// The key's hash, and the role of its slot.
    tagged: u64,
    content: Box<KeyedSlot<V>>,
}

impl<V: Tagged> TableEntry<V> {
    fn new(key: Key, slot: V) -> Self {
        Self {
            tagged: key.hash(),
            content: Box::new((key.into_unhashed(), slot)),
        }
    }

    fn hash(&self) -> u64 {
        self.tagged & Key::HASH_BITS
    }

    fn role(&self) -> SlotRole {
        match (self.tagged & !Key::HASH_BITS) >> ROLE_BIT {
            0 => SlotRole::Owned,
            1 => SlotRole::Kept,
            2 => SlotRole::Loose,
            _ => SlotRole::Tombstone,
        }
    }

    /// Caches the current role of the slot, and updates the counts.
    fn tag(&mut self, counts: &mut [usize; 4]) {
        let (before, now) = (self.role(), self.content.1.role());
        self.tagged = self.hash() | (now as u64) << ROLE_BIT;
        counts[now as usize] += 1;
        counts[before as usize] -= 1;
    }

    fn is_of(&self, key: KeyRef<'_>) -> bool {
        self.hash() == key.hash() && self.content.0.is(key)
    }

    fn key(&self) -> Key {
        self.content.0.with(self.hash())
    }

    fn key_and_slot(&self) -> (Key, &V) {
        (self.key(), &self.content.1)
    }
}

impl<V: Tagged> SlotTable<V> {
    pub(crate) fn get(&self, key: &Key) -> Option<&V> {
        self.find(key.borrowed())
    }

    pub(crate) fn find(&self, key: KeyRef<'_>) -> Option<&V> {
        let found = self
            .entries
            .find(spread(key.hash()), |entry| entry.is_of(key));
        found.map(|entry| &entry.content.1)
    }

    /// The most likely bucket of this key. Compares only a few hash bits, so the search for the
    /// next key can start early.
    pub(crate) fn guess(&self, key: KeyRef<'_>) -> Option<usize> {
        self.guess_by_hash(key.hash())
    }

    /// The same, for the hash of a key.
    pub(crate) fn guess_by_hash(&self, hash: u64) -> Option<usize> {
        self.entries.find_bucket_index(spread(hash), |_| true)
    }

    /// A slot whose key has this hash, and for which `is_wanted` holds. A change of its role must
    /// go through [`change`](Self::change).
    pub(crate) fn find_by_hash(
        &mut self,
        hash: u64,
        is_wanted: impl Fn(&V) -> bool,
    ) -> Option<(&Unhashed, &mut V)> {
        let is_it = |entry: &TableEntry<V>| entry.hash() == hash && is_wanted(&entry.content.1);
        let (key, slot) = &mut *self.entries.find_mut(spread(hash), is_it)?.content;
        Some((key, slot))
    }

    /// The slots whose keys have this hash. There is rarely more than one.
    pub(crate) fn with_hash(&self, hash: u64) -> impl Iterator<Item = (Key, &V)> {
        let entries = self.entries.iter_hash(spread(hash));
        let entries = entries.filter(move |it| it.hash() == hash);
        entries.map(TableEntry::key_and_slot)
    }

    /// The hashes of all keys, in no order. This touches no slot.
    pub(crate) fn hashes(&self) -> impl Iterator<Item = u64> {
        self.entries.iter().map(TableEntry::hash)
    }

    /// The hashes of the keys for whose slots `is_wanted` holds, in no order.
    pub(crate) fn hashes_where(&self, is_wanted: impl Fn(&V) -> bool) -> Vec<u64> {
        let wanted = self.entries.iter().filter(|it| is_wanted(&it.content.1));
        wanted.map(TableEntry::hash).collect()
    }

    /// All slots with their keys, in no order.
    pub(crate) fn contents(&self) -> impl Iterator<Item = &KeyedSlot<V>> {
        self.entries.iter().map(|entry| &*entry.content)
    }

    /// Consumes the table, and returns its slots in no order.
    pub(crate) fn into_slots(self) -> impl Iterator<Item = (Key, V)> {
        let entries = self.entries.into_iter();
        entries.map(|entry| (entry.key(), entry.content.1))
    }

    pub(crate) fn get_mut(&mut self, key: &Key) -> Option<&mut V> {
        self.find_mut(key.borrowed())
    }

    /// The slot of this key. A change of its role must go through [`change`](Self::change).
    pub(crate) fn find_mut(&mut self, key: KeyRef<'_>) -> Option<&mut V> {
        let found = self
            .entries
            .find_mut(spread(key.hash()), |entry| entry.is_of(key));
        found.map(|entry| &mut entry.content.1)
    }

    /// Stores a slot. Returns the one that was there before.
    pub(crate) fn insert(&mut self, key: Key, slot: V) -> Option<V> {
        let is_full = self.entries.len() == self.entries.capacity();
        // The table reserves capacity for one more entry before it checks whether the key exists.
        self.rehashes = self.rehashes.wrapping_add(is_full.into());
        let is_it = |entry: &TableEntry<V>| entry.is_of(key.borrowed());
        match self
            .entries
            .entry(spread(key.hash()), is_it, |entry| spread(entry.hash()))
        {
            hash_table::Entry::Occupied(mut entry) => {
                let entry = entry.get_mut();
                let before = std::mem::replace(&mut entry.content.1, slot);
                entry.tag(&mut self.counts);
                Some(before)
            }
            hash_table::Entry::Vacant(entry) => {
                let entry = entry.insert(TableEntry::new(key, slot));
                self.counts[entry.get().role() as usize] += 1;
                entry.into_mut().tag(&mut self.counts);
                None
            }
        }
    }

    pub(crate) fn remove(&mut self, key: &Key) -> Option<V> {
        let is_it = |entry: &TableEntry<V>| entry.is_of(key.borrowed());
        let found = self.entries.find_entry(spread(key.hash()), is_it);
        let (entry, _) = found.ok()?.remove();
        self.counts[entry.role() as usize] -= 1;
        Some(entry.content.1)
    }

    /// The number of buckets. A slot stays in its bucket while [`rehashes`](Self::rehashes) does
    /// not change.
    pub(crate) fn buckets(&self) -> usize {
        self.entries.num_buckets()
    }

    /// A count that changes whenever slots may have moved to other buckets.
    pub(crate) fn rehashes(&self) -> u32 {
        self.rehashes
    }

    /// The bucket of this key.
    pub(crate) fn bucket_of(&self, key: KeyRef<'_>) -> Option<usize> {
        let is_it = |entry: &TableEntry<V>| entry.is_of(key);
        self.entries.find_bucket_index(spread(key.hash()), is_it)
    }

    /// The hash and the role of the slot in this bucket, if there is one.
    pub(crate) fn role_at(&self, bucket: usize) -> Option<(u64, SlotRole)> {
        let entry = self.entries.get_bucket(bucket)?;
        Some((entry.hash(), entry.role()))
    }

    /// The slot in this bucket.
    pub(crate) fn at(&self, bucket: usize) -> Option<&V> {
        self.content_at(bucket).map(|(_, slot)| slot)
    }

    /// The slot in this bucket, with its key.
    pub(crate) fn content_at(&self, bucket: usize) -> Option<&KeyedSlot<V>> {
        self.entries.get_bucket(bucket).map(|entry| &*entry.content)
    }

    /// The key in this bucket.
    pub(crate) fn key_at(&self, bucket: usize) -> Option<Key> {
        self.entries.get_bucket(bucket).map(TableEntry::key)
    }

    /// The hash, the key and the slot in this bucket. A change of its role must go through
    /// [`change`](Self::change).
    pub(crate) fn at_mut(&mut self, bucket: usize) -> Option<(u64, &Unhashed, &mut V)> {
        let entry = self.entries.get_bucket_mut(bucket)?;
        let hash = entry.hash();
        let (key, slot) = &mut *entry.content;
        Some((hash, key, slot))
    }

    /// Changes the slot in this bucket, and caches its new role.
    pub(crate) fn change<T>(
        &mut self,
        bucket: usize,
        change: impl FnOnce(&Key, &mut V) -> T,
    ) -> Option<T> {
        let entry = self.entries.get_bucket_mut(bucket)?;
        let changed = change(&entry.key(), &mut entry.content.1);
        entry.tag(&mut self.counts);
        Some(changed)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// How many slots are [`SlotRole::Tombstone`].
    pub(crate) fn tombstones(&self) -> usize {
        self.count(SlotRole::Tombstone)
    }

    /// How many slots have that role.
    pub(crate) fn count(&self, role: SlotRole) -> usize {
        self.counts[role as usize]
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// All slots, in the order of the keys.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Key, &V)> {
        let mut sorted: Vec<_> = self.unsorted().collect();
        sorted.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        sorted.into_iter()
    }

    /// All slots, in no order.
    pub(crate) fn unsorted(&self) -> impl Iterator<Item = (Key, &V)> {
        self.entries.iter().map(TableEntry::key_and_slot)
    }

    /// All slots without their keys, in no order.
    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.entries.iter().map(|entry| &entry.content.1)
    }

    /// Whether the table has the right role for every slot, and the right counts.
    pub(crate) fn is_tagged(&self) -> bool {
        let is_true = |entry: &TableEntry<V>| {
            let key = entry.key();
            key == Key::new(key.kind(), key.name()) && entry.role() == entry.content.1.role()
        };
        let mut counts = [0; 4];
        for entry in &self.entries {
            counts[entry.role() as usize] += 1;
        }
        self.entries.iter().all(is_true) && counts == self.counts
    }
}

impl<V> Default for SlotTable<V> {
    fn default() -> Self {
        Self {
            entries: HashTable::new(),
            rehashes: 0,
            counts: [0; 4],
        }
    }
}

impl<V: Tagged + PartialEq> PartialEq for SlotTable<V> {
    fn eq(&self, other: &Self) -> bool {
        self.entries.len() == other.entries.len()
            && self
                .unsorted()
                .all(|(key, slot)| other.get(&key) == Some(slot))
    }
}

impl<V: Tagged + Eq> Eq for SlotTable<V> {}

impl<V: Tagged + Hash> Hash for SlotTable<V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.entries.len());
        for entry in self.iter() {
            entry.hash(state);
        }
    }
}

impl<V: Tagged + fmt::Debug> fmt::Debug for SlotTable<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}
