//! A hash table from numbers to values. It must be fast, since every forwarded request is looked up
//! in one. Iteration is in numeric order, so that equal shards take equal steps. A new value reuses
//! the slab entry of the last removed one: that memory is in the cache, and needs no allocation.

use std::fmt;
use std::hash::{Hash, Hasher};

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use slab::Slab;

use crate::placement::mix;

/// A map from numbers to values. The numbers are sequential, so we mix them for the hash.
#[derive(Clone)]
pub(crate) struct Index<V> {
    /// For each number, the index of its value in `values`.
    places: HashTable<(u64, usize)>,
    values: Slab<V>,
}

impl<V> Index<V> {
    pub(crate) fn get(&self, number: u64) -> Option<&V> {
        let found = self.places.find(mix(number), |entry| entry.0 == number);
        found.map(|entry| &self.values[entry.1])
    }

    pub(crate) fn get_mut(&mut self, number: u64) -> Option<&mut V> {
        let found = self.places.find(mix(number), |entry| entry.0 == number);
        found.map(|entry| &mut self.values[entry.1])
    }

    pub(crate) fn get_or_insert(&mut self, number: u64, value: impl FnOnce() -> V) -> &mut V {
        let is_it = |entry: &(u64, usize)| entry.0 == number;
        let entry = self.places.entry(mix(number), is_it, |entry| mix(entry.0));
        let entry = entry.or_insert_with(|| (number, self.values.insert(value())));
        &mut self.values[entry.get().1]
    }

    /// Stores a value, and replaces the one that was there.
    pub(crate) fn insert(&mut self, number: u64, value: V) {
        let is_it = |entry: &(u64, usize)| entry.0 == number;
        let hash = |entry: &(u64, usize)| mix(entry.0);
        match self.places.entry(mix(number), is_it, hash) {
            Entry::Occupied(entry) => self.values[entry.get().1] = value,
            Entry::Vacant(entry) => {
                entry.insert((number, self.values.insert(value)));
            }
        }
    }

    pub(crate) fn remove(&mut self, number: u64) -> Option<V> {
        self.remove_if(number, |_| true)
    }

    pub(crate) fn remove_if(
        &mut self,
        number: u64,
        is_meant: impl FnOnce(&mut V) -> bool,
    ) -> Option<V> {
        let is_it = |entry: &(u64, usize)| entry.0 == number;
        let entry = self.places.find_entry(mix(number), is_it).ok()?;
        let place = entry.get().1;
        is_meant(&mut self.values[place]).then(|| {
            entry.remove();
            self.values.remove(place)
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.places.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// All values, in the order of their numbers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &V)> {
        let sorted = self.sorted().into_iter();
        sorted.map(|(number, place)| (number, &self.values[place]))
    }

    /// Changes all values, in the order of their numbers.
    pub(crate) fn for_each_mut(&mut self, mut change: impl FnMut(u64, &mut V)) {
        for (number, place) in self.sorted() {
            change(number, &mut self.values[place]);
        }
    }

    /// Changes all values, in the order of their numbers, and keeps those for which `keep` returns
    /// true. An index that is empty afterwards frees its memory.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&mut V) -> bool) {
        for (number, place) in self.sorted() {
            if !keep(&mut self.values[place]) {
                self.remove(number);
            }
        }
        if self.is_empty() {
            self.clear();
        }
    }

    /// All values, in the order of their numbers.
    pub(crate) fn into_values(mut self) -> impl Iterator<Item = V> {
        let sorted = self.sorted().into_iter();
        sorted.map(move |(_, place)| self.values.remove(place))
    }

    fn sorted(&self) -> Vec<(u64, usize)> {
        let mut sorted: Vec<_> = self.places.iter().copied().collect();
        sorted.sort_unstable();
        sorted
    }
}

impl<V> Default for Index<V> {
    fn default() -> Self {
        Self {
            places: HashTable::new(),
            values: Slab::new(),
        }
    }
}

impl<V> FromIterator<(u64, V)> for Index<V> {
    fn from_iter<I: IntoIterator<Item = (u64, V)>>(all: I) -> Self {
        let mut index = Self::default();
        for (number, value) in all {
            index.insert(number, value);
        }
        index
    }
}

impl<V: PartialEq> PartialEq for Index<V> {
    fn eq(&self, other: &Self) -> bool {
        let is_there =
            |(number, place): &(u64, usize)| other.get(*number) == self.values.get(*place);
        self.places.len() == other.places.len() && self.places.iter().all(is_there)
    }
}

impl<V: Eq> Eq for Index<V> {}

impl<V: Hash> Hash for Index<V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.places.len());
        self.iter().for_each(|entry| entry.hash(state));
    }
}

impl<V: fmt::Debug> fmt::Debug for Index<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_walked_in_order_however_it_was_filled() {
        let one: Index<char> = [(9, 'c'), (1, 'a'), (5, 'b')].into_iter().collect();
        let mut other: Index<char> = [(1, 'a'), (5, 'b')].into_iter().collect();
        assert_ne!(one, other);
        other.insert(9, 'x');
        assert_ne!(one, other);
        other.insert(9, 'c');
        assert_eq!(one, other);
        assert_eq!(one.iter().map(|(n, _)| n).collect::<Vec<_>>(), [1, 5, 9]);
        assert_eq!(one.into_values().collect::<String>(), "abc");
    }

    #[test]
    fn a_removal_frees_capacity_for_the_next_value() {
        let mut index: Index<char> = [(1, 'a'), (2, 'b')].into_iter().collect();
        assert_eq!(index.remove_if(1, |value| *value == 'b'), None);
        assert_eq!(index.remove_if(1, |value| *value == 'a'), Some('a'));
        assert_eq!(index.get(1), None);
        assert_eq!(index.remove(1), None);
        let capacity = index.values.capacity();
        for number in 3..100 {
            index.insert(number, 'c');
            assert_eq!(index.get(number), Some(&'c'));
            assert_eq!(index.remove(number), Some('c'));
        }
        assert_eq!(index.values.capacity(), capacity);
        assert_eq!(index, [(2, 'b')].into_iter().collect());
    }
}
