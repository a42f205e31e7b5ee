//! A node that joins again reuses its previous store, as a cache of the versions that its peers
//! offer. So a restart copies only what has changed meanwhile.
//!
//! Rule: **Store cache** (offloading).
//!
//! - *The cache supplies bytes, never the fact that a key exists.* A record leaves it only when a
//!   member offers that very version, as if the Hold had arrived. So no deleted actor returns, and
//!   an evicted node still joins without data.
//! - *A version means one state,* within a cluster. The driver provides no store of another one.
//! - *Offers wait for the cache.* The node ignores them, and their senders repeat them. It stops
//!   waiting when its disk is marked failed.
//! - *A node that refuses copies caches only stubs.* The barrier waits for those copies, so the
//!   cache would keep their memory for ever.
//!
//! [`StoreCache`] owns the cached records, until the barrier is complete.

use super::inventory::Inventory;
use super::slot::Slot;
use crate::defect::{Defect, Planted};
use crate::stub;
use crate::types::{Epoch, Key};

/// The records of the previous store.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) enum StoreCache {
    #[default]
    Absent,
    /// The driver is reading the store.
    Awaited,
    Present(Box<Inventory>),
}

impl StoreCache {
    /// Removes the record of `key`, and returns it if it has this version.
    pub(super) fn take(
        &mut self,
        key: &Key,
        version: (Epoch, u64),
        planted: Planted,
    ) -> Option<Slot> {
        let Self::Present(records) = self else {
            return None;
        };
        // Another holder may still offer a later version that is cached.
        records
            .table()
            .get(key)
            .filter(|it| it.version() <= version)?;
        let is_it =
            |slot: &Slot| slot.version() == version || planted.has(Defect::CachedAnyVersion);
        records
            .remove(key)
            .filter(|it| is_it(it) && !stub::is_damaged(it.data()))
    }

    /// Frees the record of `key`, since the node has got a copy.
    pub(super) fn forget(&mut self, key: &Key) {
        if let Self::Present(records) = self {
            records.remove(key);
        }
    }

    /// Frees the snapshots, and keeps only the stubs.
    pub(super) fn shrink(&mut self) {
        if let Self::Present(records) = self {
            let slots = records.table().unsorted();
            let resident = slots.filter(|(_, slot)| !stub::is_stub(slot.data()));
            for key in Vec::from_iter(resident.map(|(key, _)| key)) {
                records.remove(&key);
            }
            // With small states, the table takes much of the memory.
            if records.table().is_empty() {
                *self = Self::Absent;
            }
        }
    }

    /// About how much memory the records take.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Present(records) => records.bytes(),
            Self::Absent | Self::Awaited => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::tests::*;
    use crate::engine::{Headroom, Input, RecoveredRecords};

    #[test]
    fn a_cache_without_stubs_frees_its_table_too() {
        let mut records = RecoveredRecords::default();
        records.put(&Fixture::of("b@h").key, Epoch(1), 1, &[1; 10]);
        let mut cache = StoreCache::Present(Box::new(records.into_inventory()));
        cache.shrink();
        assert_eq!(cache, StoreCache::Absent);
    }

    #[test]
    fn a_node_that_refuses_copies_frees_its_cache_even_if_that_arrives_later() {
        const BYTES: usize = 100_000;
        let refuse = |shard: &mut Fixture, name| {
            shard.step(Input::Headroom(Box::new(Headroom {
                refusing: vec![id(name)],
                ..Headroom::default()
            })));
        };
        let keeps_cache = |before, after| {
            let (mut shard, mut records) = (Fixture::of("b@h"), RecoveredRecords::default());
            records.put(&shard.key, Epoch(1), 1, &[1; BYTES]);
            shard.engine.await_cache();
            refuse(&mut shard, before);
            shard.engine.set_cache(records);
            refuse(&mut shard, after);
            shard.engine.stored_bytes() >= BYTES
        };
        assert!(keeps_cache("a@h", "c@h"));
        assert!(!keeps_cache("a@h", "b@h"));
        assert!(!keeps_cache("b@h", "b@h"));
    }
}
