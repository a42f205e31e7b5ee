//! A hash table from keys to values, for frequent lookups. A B-tree would compare names, and shift
//! large values. Iteration is in the order of the hashes, so that equal maps take equal steps.

use smallvec::SmallVec;

use super::index::Index;
use crate::types::Key;

/// A map by [`Key`]. Keys with the same hash share a bucket, and no bucket is empty.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct KeyMap<V>(Index<SmallVec<(Key, V), 1>>);

impl<V> Default for KeyMap<V> {
    fn default() -> Self {
        Self(Index::default())
    }
}

impl<V> KeyMap<V> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn get(&self, key: &Key) -> Option<&V> {
        let mut bucket = self.0.get(key.hash())?.iter();
        bucket.find_map(|(of, value)| (of == key).then_some(value))
    }

    pub(crate) fn get_mut(&mut self, key: &Key) -> Option<&mut V> {
        let mut bucket = self.0.get_mut(key.hash())?.iter_mut();
        bucket.find_map(|(of, value)| (of == key).then_some(value))
    }

    pub(crate) fn get_or_insert(&mut self, key: &Key, value: impl FnOnce() -> V) -> &mut V {
        let bucket = self.0.get_or_insert(key.hash(), SmallVec::new);
        let at = bucket.iter().position(|(of, _)| of == key);
        let at = at.unwrap_or_else(|| {
            bucket.push((key.clone(), value()));
            bucket.len() - 1
        });
        &mut bucket[at].1
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        self.0.remove_if(key.hash(), |bucket| {
            bucket.retain(|(of, _)| of != key);
            bucket.is_empty()
        });
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(Key, V)> {
        self.0.iter().flat_map(|(_, bucket)| bucket)
    }

    /// Changes all values, and keeps those for which `keep` returns true.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&Key, &mut V) -> bool) {
        self.0.retain(|bucket| {
            bucket.retain_mut(|(key, value)| keep(key, value));
            !bucket.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ActorKind;

    #[test]
    fn keys_that_share_a_bucket_keep_their_own_values() {
        let [a, b] = ["a", "b"].map(|name| Key::new(ActorKind(1), name));
        let mut map = KeyMap::default();
        map.0.insert(a.hash(), [(b.clone(), 2)].into());
        assert_eq!(map.get(&a), None);
        *map.get_or_insert(&a, || 0) += 1;
        assert_eq!(map.get_mut(&a), Some(&mut 1));
        map.remove(&a);
        assert_eq!(Vec::from_iter(map.iter()), [&(b, 2)]);
        map.retain(|_, value| *value != 2);
        assert!(map.is_empty());
    }
}
