//! The typed half of a loaded table: the maps from its keys, and from the values of its indexes, to
//! the rows in its [`LoadedJournal`].
//!
//! The maps hold only keys and values that were deserialized from an entry. So they are the same
//! after a load, and the removal of a row finds what its insertion has added.

use std::any::Any;
use std::collections::BTreeMap;
use std::mem::{needs_drop, take};
use std::ops::Bound;

use crate::encoding::origin::ValueOrigin;
use crate::protocol::blob::Blob;
use crate::protocol::tables::{KeyChange, LoadedJournal, RowId, TableSize};

use super::definition::{IndexId, TableIndex, TableKey, TableRow};
use super::entry::{self, JournalEntry};
use super::reader;
use crate::stored::decoder::Decoder;

/// The memory that a [`LoadedJournal`] and the allocator add to each entry, in bytes.
const ROW_OVERHEAD_BYTES: usize = 56;

/// A key or an indexed value with a destructor is assumed to own an allocation of this size.
const OWNED_BYTES: usize = 48;

/// Why a table is unreadable whose release takes two of its keys for one.
pub(super) const KEYS_COLLIDE: &str = "the type of its keys must keep different keys apart";

/// A table in memory.
pub(super) struct LoadedTable {
    pub(super) name: &'static str,
    pub(super) journal: LoadedJournal,
    pub(super) maps: Box<dyn AnyMaps>,
}

/// The maps of a table of any type.
pub(super) trait AnyMaps: Any + Send {
    /// The schema version of the rows.
    fn version(&self) -> u32;
    /// Applies an entry of a replay. If it is a row, that has this id.
    fn link(&mut self, entry: &[u8], id: RowId) -> Result<KeyChange, String>;
    /// Lets a replay compare keys by their bytes. The type may have told them apart back then.
    fn link_by_bytes(&mut self);
    /// Ends a replay, and deserializes the live keys that it has linked by their bytes.
    fn end_replay(&mut self, journal: &LoadedJournal) -> Result<(), String>;
    /// Checks that a live row is readable. Returns its new entry if it is outdated.
    fn check_row(&mut self, entry: &[u8]) -> Result<Option<Blob>, String>;
    /// The MessagePack of a loaded row, without its unknown fields.
    fn known_row(&self, entry: &[u8]) -> Vec<u8>;
    /// Takes back an edit with this entry.
    fn undo(&mut self, journal: &LoadedJournal, entry: RowId, change: KeyChange);
    /// The same maps without rows.
    fn emptied(&self) -> Box<dyn AnyMaps>;
    /// The memory of the maps for each row, in bytes.
    fn row_bytes(&self) -> usize;
}

pub(super) struct TableMaps<K, V> {
    pub(super) decoder: Decoder<V>,
    pub(super) keys: BTreeMap<K, RowId>,
    /// During a replay, the keys that are not deserialized. A removed one need not be readable.
    key_bytes: BTreeMap<Vec<u8>, RowId>,
    links_by_bytes: bool,
    /// Why a write waits that would lose an unknown field. None if no loaded row had one.
    pub(super) loss_reason: Option<String>,
    indexes: Vec<(IndexId, Box<dyn AnyIndex<K, V>>)>,
}

/// The map of an index with any type of values.
trait AnyIndex<K, V>: Any + Send {
    fn insert(&mut self, key: &K, row: &V, id: RowId);
    fn remove(&mut self, key: &K, row: &V);
    fn emptied(&self) -> Box<dyn AnyIndex<K, V>>;
    fn row_bytes(&self) -> usize;
}

pub(super) struct IndexMap<K, V, I> {
    index: TableIndex<V, I>,
    pub(super) rows: BTreeMap<(I, KeyBound<K>), RowId>,
    /// The keys from here on may not be in `rows` yet. None once the index is built.
    unbuilt: Option<Bound<K>>,
}

/// A key, or a bound that is below or above all keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum KeyBound<K> {
    Below,
    At(K),
    Above,
}

/// The bounds of the values of an index.
pub(super) trait IndexValue: Ord + Clone + Send + 'static {}

impl<I: Ord + Clone + Send + 'static> IndexValue for I {}

impl LoadedTable {
    /// The memory that the table takes with rows of this size.
    pub(super) fn memory_for(&self, size: TableSize) -> usize {
        let overhead = (ROW_OVERHEAD_BYTES + self.maps.row_bytes()) as u64;
        let bytes = size
            .bytes
            .saturating_add(size.rows.saturating_mul(overhead));
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// Its journal and its maps, whose types the caller has checked.
    pub(super) fn typed<K: TableKey, V: TableRow>(
        &mut self,
    ) -> (&mut LoadedJournal, &mut TableMaps<K, V>) {
        let maps = <dyn Any>::downcast_mut(&mut *self.maps);
        (
            &mut self.journal,
            maps.expect("a handle has the types of its table"),
        )
    }
}

impl<K: TableKey, V: TableRow> TableMaps<K, V> {
    pub(super) fn new(decoder: Decoder<V>) -> Self {
        Self {
            decoder,
            keys: BTreeMap::new(),
            key_bytes: BTreeMap::new(),
            links_by_bytes: false,
            loss_reason: None,
            indexes: Vec::new(),
        }
    }

    /// Makes a row that of its key, in place of the `replaced` one.
    pub(super) fn put(
        &mut self,
        journal: &LoadedJournal,
        (key, row): (K, V),
        id: RowId,
        replaced: Option<RowId>,
    ) {
        // A panic of an index function drops the indexes, and their next use builds them again.
        let mut indexes = take(&mut self.indexes);
        if let Some(replaced) = replaced.filter(|_| !indexes.is_empty()) {
            let (key, row) = entry::read_again(journal.entry(replaced));
            for (_, index) in &mut indexes {
                index.remove(&key, &row);
            }
        }
        for (_, index) in &mut indexes {
            index.insert(&key, &row, id);
        }
        self.keys.insert(key, id);
        self.indexes = indexes;
    }

    /// Removes a row from all maps.
    pub(super) fn remove(&mut self, key: &K, row: &V) {
        let mut indexes = take(&mut self.indexes);
        self.keys.remove(key);
        for (_, index) in &mut indexes {
            index.remove(key, row);
        }
        self.indexes = indexes;
    }

    pub(super) fn index<I: IndexValue>(&self, id: IndexId) -> Option<&IndexMap<K, V, I>> {
        let mut named = self.indexes.iter().filter(|(own, _)| *own == id);
        named.find_map(|(_, index)| <dyn Any>::downcast_ref(&**index))
    }

    /// Adds up to `count` further rows to an index, which may be new. Returns whether it has all.
    pub(super) fn build<I: IndexValue>(
        &mut self,
        journal: &LoadedJournal,
        index: TableIndex<V, I>,
        count: usize,
    ) -> bool {
        if self.index::<I>(index.id).is_none() {
            let map = IndexMap {
                index,
                rows: BTreeMap::new(),
                unbuilt: Some(Bound::Unbounded),
            };
            self.indexes.push((index.id, Box::new(map)));
        }
        // After a panic of the function, a rollback must not run it on that row again.
        let mut indexes = take(&mut self.indexes);
        let mut named = indexes.iter_mut().filter(|(id, _)| *id == index.id);
        let map = named.find_map(|(_, map)| <dyn Any>::downcast_mut(&mut **map));
        let map: &mut IndexMap<K, V, I> = map.expect("it was just added");
        if let Some(from) = map.unbuilt.take() {
            let mut unbuilt = self.keys.range((from, Bound::Unbounded));
            for (_, id) in unbuilt.by_ref().take(count) {
                let (key, row) = entry::read_again(journal.entry(*id));
                map.insert(&key, &row, *id);
            }
            map.unbuilt = unbuilt.next().map(|(key, _)| Bound::Included(key.clone()));
        }
        let is_built = map.unbuilt.is_none();
        self.indexes = indexes;
        is_built
    }
}

impl<K: TableKey, V: TableRow> AnyMaps for TableMaps<K, V> {
    fn version(&self) -> u32 {
        self.decoder.version
    }

    fn link(&mut self, entry: &[u8], id: RowId) -> Result<KeyChange, String> {
        fn link<K: Ord>(keys: &mut BTreeMap<K, RowId>, key: K, row: Option<RowId>) -> KeyChange {
            match row {
                Some(row) => KeyChange::Put(keys.insert(key, row)),
                None => KeyChange::Remove(keys.remove(&key)),
            }
        }
        let JournalEntry { key, row } = JournalEntry::parse(entry)?;
        let row = row.map(|_| id);
        Ok(
            match (!self.links_by_bytes).then(|| reader::read_key(key)) {
                Some(Ok(key)) => link(&mut self.keys, key, row),
                _ => link(
                    &mut self.key_bytes,
                    ValueOrigin::Unmarked.marked_copy(key.bytes()),
                    row,
                ),
            },
        )
    }

    fn link_by_bytes(&mut self) {
        self.links_by_bytes = true;
    }

    fn end_replay(&mut self, journal: &LoadedJournal) -> Result<(), String> {
        for id in take(&mut self.key_bytes).into_values() {
            let (key, _) = JournalEntry::parse_row(journal.entry(id));
            if self.keys.insert(reader::read_key(key)?, id).is_some() {
                return Err(format!("two of its rows have one key; {KEYS_COLLIDE}"));
            }
        }
        Ok(())
    }

    fn check_row(&mut self, entry: &[u8]) -> Result<Option<Blob>, String> {
        let checked = reader::check_row::<K, V>(self.decoder, entry)?;
        self.loss_reason = self.loss_reason.take().or(checked.loss_reason);
        Ok(checked.replacement)
    }

    fn known_row(&self, entry: &[u8]) -> Vec<u8> {
        reader::known_row(self.decoder, entry)
    }

    fn undo(&mut self, journal: &LoadedJournal, entry: RowId, change: KeyChange) {
        if let KeyChange::Put(_) = change {
            let (key, row) = entry::read_again(journal.entry(entry));
            self.remove(&key, &row);
        }
        if let Some(replaced) = change.replaced() {
            let row = entry::read_again(journal.entry(replaced));
            self.put(journal, row, replaced, None);
        }
    }

    fn emptied(&self) -> Box<dyn AnyMaps> {
        let indexes = self.indexes.iter();
        Box::new(Self {
            indexes: indexes.map(|(id, index)| (*id, index.emptied())).collect(),
            ..Self::new(self.decoder)
        })
    }

    fn row_bytes(&self) -> usize {
        let of_indexes = self.indexes.iter().map(|(_, index)| index.row_bytes());
        map_entry_bytes::<K>() + of_indexes.sum::<usize>()
    }
}

impl<K: TableKey, V: TableRow, I: IndexValue> IndexMap<K, V, I> {
    /// The memory of the index for each row, in bytes.
    pub(super) const ROW_BYTES: usize = map_entry_bytes::<I>() + map_entry_bytes::<KeyBound<K>>();

    pub(super) fn position(&self, key: &K, row: &V) -> (I, KeyBound<K>) {
        ((self.index.value_of)(row), KeyBound::At(key.clone()))
    }
}

impl<K: TableKey, V: TableRow, I: IndexValue> AnyIndex<K, V> for IndexMap<K, V, I> {
    fn insert(&mut self, key: &K, row: &V, id: RowId) {
        self.rows.insert(self.position(key, row), id);
    }

    fn remove(&mut self, key: &K, row: &V) {
        let was_there = self.rows.remove(&self.position(key, row)).is_some();
        let is_built = match &self.unbuilt {
            Some(Bound::Included(from)) => key < from,
            Some(_) => false,
            None => true,
        };
        assert!(
            was_there || !is_built,
            "the index '{}' gives one row two values; its function must depend only on the row",
            self.index.id.name
        );
    }

    fn emptied(&self) -> Box<dyn AnyIndex<K, V>> {
        Box::new(Self {
            index: self.index,
            rows: BTreeMap::new(),
            unbuilt: None,
        })
    }

    fn row_bytes(&self) -> usize {
        Self::ROW_BYTES
    }
}

/// The memory of a value in a `BTreeMap`, whose nodes may be half empty.
const fn map_entry_bytes<T>() -> usize {
    2 * (size_of::<T>() + size_of::<RowId>()) + if needs_drop::<T>() { OWNED_BYTES } else { 0 }
}
