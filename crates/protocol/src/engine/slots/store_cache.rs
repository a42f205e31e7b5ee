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

    /// Frees the snapshots, and keeps only the stubs. They get a new table, since with small states
    /// the table takes much of the memory.
    pub(super) fn shrink(&mut self) {
        if let Self::Present(records) = self {
            let slots = std::mem::take(records).into_slots();
            for (key, slot) in slots.filter(|it| stub::is_stub(it.1.data())) {
                records.insert(&key, slot);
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
    use crate::engine::RecoveredRecords;
    use crate::engine::tests::*;

    #[test]
    fn a_shrunk_cache_keeps_its_stubs_in_a_small_table() {
        let (mut records, key) = (RecoveredRecords::default(), Fixture::of("b@h").key);
        records.put(&key, Epoch(1), 1, stub::DAMAGED);
        for name in 0..1_000 {
            records.put(
                &Key::new(key.kind(), name.to_string()),
                Epoch(1),
                1,
                &[1; 10],
            );
        }
        let mut cache = StoreCache::Present(Box::new(records.into_inventory()));
        cache.shrink();
        let StoreCache::Present(records) = cache else {
            panic!("the stub is lost");
        };
        assert!(records.table().get(&key).is_some());
        assert!(records.table().buckets() < 100);
    }

    #[test]
    fn a_node_that_refuses_copies_frees_its_cache_even_if_that_arrives_later() {
        const BYTES: usize = 100_000;
        let keeps_cache = |before, after| {
            let (mut shard, mut records) = (Fixture::of("b@h"), RecoveredRecords::default());
            records.put(&shard.key, Epoch(1), 1, &[1; BYTES]);
            shard.engine.await_cache();
            shard.report_refusing(&[before]);
            shard.engine.set_cache(records);
            shard.report_refusing(&[after]);
            shard.engine.stored_bytes() >= BYTES
        };
        assert!(keeps_cache("a@h", "c@h"));
        assert!(!keeps_cache("a@h", "b@h"));
        assert!(!keeps_cache("b@h", "b@h"));
    }
}
