//! A FIFO queue of keys that coalesces duplicates.

use std::collections::VecDeque;

use crate::maps::Index;
use crate::types::{Key, KeyRef};

/// Keys in arrival order, each at most once.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct KeyQueue {
    /// May still contain removed keys (lazy deletion).
    order: VecDeque<Key>,
    /// The hashes of the queued keys. Of two keys with the same hash, only one is queued. The other
    /// is not lost: a shard queues a key again as long as it needs work.
    queued: Index<()>,
}

impl KeyQueue {
    pub(super) fn push(&mut self, key: &Key) {
        let enqueue = || self.order.push_back(key.clone());
        self.queued.get_or_insert(key.hash(), enqueue);
    }

    pub(super) fn pop(&mut self) -> Option<Key> {
        loop {
            let key = self.order.pop_front()?;
            if self.queued.remove(key.hash()).is_some() {
                return Some(key);
            }
        }
    }

    pub(super) fn remove(&mut self, key: &Key) {
        if !self.is_empty() {
            self.queued.remove(key.hash());
        }
    }

    pub(super) fn contains(&self, key: &Key) -> bool {
        self.queued.get(key.hash()).is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queued.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.queued.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Key> {
        self.order.iter().filter(|key| self.contains(key))
    }

    /// The next keys, possibly including removed ones.
    pub(super) fn ahead(&self) -> impl Iterator<Item = KeyRef<'_>> {
        self.order.iter().map(Key::borrowed)
    }
}
