//! Visits the records of this node for an erasure. A shard looks up a small batch at a time,
//! between its rounds, so clients are not delayed.

use std::time::Instant;

use tokio::time::sleep;

use crate::protocol::SHARDS;
use crate::protocol::blob::Blob;
use crate::protocol::engine::{Engine, SLOT_BYTES, SlotInfo};
use crate::protocol::types::Key;

use super::waiter::STOPPING;
use crate::runtime::shard::handle::shard_of;
use crate::runtime::shared::Shared;

/// A batch ends when its records have this many bytes.
const BATCH_BYTES: usize = 64 * 1024;

/// The keys that are still to be visited, as their hashes, for each shard. A hash takes a 16th of
/// the memory of the smallest slot.
#[derive(Default)]
pub(super) struct RecordWalk([Vec<u64>; SHARDS]);

impl RecordWalk {
    /// A walk through all records that this node has now.
    pub(super) async fn of_all(shared: &Shared) -> Result<Self, String> {
        let mut walk = Self::default();
        for (shard, hashes) in walk.0.iter_mut().enumerate() {
            *hashes = query(shared, shard, Engine::key_hashes).await?;
        }
        Ok(walk)
    }

    pub(super) fn push(&mut self, key: &Key) {
        self.0[shard_of(key.borrowed())].push(key.hash());
    }

    pub(super) fn len(&self) -> usize {
        self.0.iter().map(Vec::len).sum()
    }

    /// Visits the next batch, and returns what `pick` has found in it. None at the end. A record
    /// that is gone by now is skipped.
    pub(super) async fn next<T: Send + 'static>(
        &mut self,
        shared: &Shared,
        pick: impl Fn(&Engine, SlotInfo<'_>) -> Option<T> + Send + 'static,
    ) -> Result<Option<Vec<T>>, String> {
        let Some(shard) = self.0.iter().position(|hashes| !hashes.is_empty()) else {
            return Ok(None);
        };
        let mut hashes = std::mem::take(&mut self.0[shard]);
        let visit = move |engine: &Engine| {
            let mut found = Vec::new();
            let mut bytes = 0;
            while let Some(hash) = hashes.pop_if(|_| bytes < BATCH_BYTES) {
                bytes += SLOT_BYTES;
                for slot in engine.slots_with_hash(hash) {
                    bytes += slot.data.len();
                    found.extend(pick(engine, slot));
                }
            }
            (hashes, found)
        };
        let (hashes, found) = query(shared, shard, visit).await?;
        self.0[shard] = hashes;
        Ok(Some(found))
    }
}

/// Queries a shard. The step fails if the node stops.
pub(super) async fn query<T: Send + 'static>(
    shared: &Shared,
    shard: usize,
    read: impl FnOnce(&Engine) -> T + Send + 'static,
) -> Result<T, String> {
    let answer = shared.shards[shard].query(read).await;
    answer.ok_or_else(|| STOPPING.to_owned())
}

/// Reads the snapshot of a stub. A pause follows, which leaves clients half of the disk's time.
pub(super) async fn load(shared: &Shared, stub: &[u8]) -> Result<Blob, String> {
    let began = Instant::now();
    let snapshot = shared.disk.load(stub).await;
    sleep(began.elapsed()).await;
    Ok(snapshot?)
}
