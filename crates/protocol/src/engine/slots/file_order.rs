//! Lists the stubs of a shard in the order of their places, so that the driver can merge the reads
//! of neighbours. A cloud volume limits operations long before bytes.
//!
//! An index by place would cost memory for every stub. So a *pass* walks the table several times,
//! and each walk selects the next batch of places while the previous batch is handed out. A pass
//! lists a stub exactly once if the stub stays wanted, and does not move, during the whole pass.

use std::collections::BTreeSet;

use super::inventory::Inventory;
use super::slot::Slot;
use crate::stub::Stub;
use crate::types::Key;

/// A batch has this fraction of the stubs, so a pass takes about so many walks.
const BATCH_SHARE: usize = 16;
const BATCH_MIN: usize = 1_024;

/// The file and the offset of a stub, and the hash of its key.
type StubPlace = (u32, u64, u64);

/// One pass through the stubs. The default is its start.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct FileOrder {
    /// The newest file at the start. A pass that followed later files might never end.
    last_file: Option<u32>,
    /// The places that are handed out next.
    batch: BTreeSet<StubPlace>,
    is_last_batch: bool,
    /// The last place of `batch`.
    after: Option<StubPlace>,
    /// The next batch: the lowest places beyond `after` that the walk has found so far.
    found: BTreeSet<StubPlace>,
    /// The size of the walk's batch, its next bucket, and the table's `rehashes` at its start.
    found_max: usize,
    bucket: usize,
    rehashes: u32,
}

impl FileOrder {
    /// The next wanted stubs, until their snapshots have `bytes`. One call visits at most `visits`
    /// buckets, and as many places. So it may return nothing before the pass has ended.
    pub(super) fn next_stubs(
        &mut self,
        inventory: &Inventory,
        visits: usize,
        bytes: usize,
        is_wanted: impl Fn(&Slot, &Stub) -> bool,
    ) -> Vec<(Key, Stub)> {
        let wanted = |slot: &Slot| Stub::read(slot.data()).filter(|stub| is_wanted(slot, stub));
        if !self.is_last_batch {
            self.walk(inventory, visits, wanted);
        }
        let mut stubs = Vec::new();
        let mut total = 0;
        for _ in 0..visits {
            let next = (total < bytes).then(|| self.batch.pop_first());
            let Some(place @ (.., hash)) = next.flatten() else {
                break;
            };
            for (key, slot) in inventory.table().with_hash(hash) {
                if let Some(stub) = wanted(slot)
                    && (stub.file, stub.offset, hash) == place
                {
                    total += stub.len as usize;
                    stubs.push((key, stub));
                }
            }
        }
        stubs
    }

    pub(super) fn has_ended(&self) -> bool {
        self.is_last_batch && self.batch.is_empty()
    }

    /// Continues the walk. After its end, its places become the batch as soon as that is empty.
    fn walk(
        &mut self,
        inventory: &Inventory,
        visits: usize,
        wanted: impl Fn(&Slot) -> Option<Stub>,
    ) {
        let table = inventory.table();
        let index = inventory.offloaded();
        self.last_file = self.last_file.or(index.files().keys().next_back().copied());
        // A rehash may have moved slots to buckets that the walk has passed.
        if self.bucket == 0 || self.rehashes != table.rehashes() {
            self.found.clear();
            self.found_max = BATCH_MIN.max(index.counts().records as usize / BATCH_SHARE);
            self.bucket = 0;
            self.rehashes = table.rehashes();
        }
        let end = table.buckets().min(self.bucket + visits);
        for bucket in self.bucket..end {
            if let Some((hash, _)) = table.role_at(bucket)
                && let Some(stub) = table.at(bucket).and_then(&wanted)
                && Some(stub.file) <= self.last_file
            {
                self.select((stub.file, stub.offset, hash));
            }
        }
        self.bucket = end;
        if end == table.buckets() && self.batch.is_empty() {
            self.batch = std::mem::take(&mut self.found);
            self.is_last_batch = self.batch.len() < self.found_max;
            self.after = self.batch.last().copied();
            self.bucket = 0;
        }
    }

    /// Keeps a place if it is among the first ones after the batch.
    fn select(&mut self, place: StubPlace) {
        let is_full = self.found.len() == self.found_max;
        let is_next = self.after < Some(place) && (!is_full || Some(&place) < self.found.last());
        if is_next && self.found.insert(place) && is_full {
            self.found.pop_last();
        }
    }
}
