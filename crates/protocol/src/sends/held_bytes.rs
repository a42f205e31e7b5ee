//! Limits the memory of a courier's batches, and of its collections in progress.
//!
//! At the limit, further collections wait in order. No batch waits for a collection, so each frees
//! its bytes in the end. One receiver gets only a share of the limit, so that a slow one does not
//! hold up the collections for the others. A batch beyond that share is dropped, and its sender
//! waits in the receiver's queue until it is collected again. While members have stubs, one sender
//! gets a share too, and its further sends wait in its outbox. That share also counts the records
//! of its receivers. With more of them than fit, deliveries would time out in the queue of
//! activations, and each receiver would be loaded again to forget its mark.

use std::collections::{BTreeMap, VecDeque};

use crate::types::Key;

/// How many receivers share the limit.
const SHARES: usize = 8;

/// The memory of a batch without its calls.
pub(super) const BATCH_BYTES: usize = 512;

/// The same with its request, on the nodes of the sender and the receiver.
const DELIVERED_BATCH_BYTES: usize = 2_048;

/// A sender may always have so many batches under way.
const BATCHES_MIN: usize = 16;

/// A batch of at most this size does not count against its receiver's share. So a few short sends
/// need not wait for the backlog of other senders.
const SMALL_BATCH_BYTES: usize = BATCH_BYTES + 1_024;

/// The bytes that a courier holds.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct HeldBytes {
    pub(super) total: usize,
    pub(super) max: usize,
    /// How many offloaded receivers fit into memory, and how many senders share that number.
    pub(super) receivers_max: usize,
    pub(super) fan_outs: usize,
    by_receiver: BTreeMap<Key, usize>,
    /// The senders that wait for each receiver. No queue is empty.
    queues: BTreeMap<Key, VecDeque<Key>>,
}

impl HeldBytes {
    pub(super) fn unlimited() -> Self {
        Self {
            total: 0,
            max: usize::MAX,
            receivers_max: usize::MAX,
            fan_outs: 0,
            by_receiver: BTreeMap::new(),
            queues: BTreeMap::new(),
        }
    }

    /// The most batches that one sender may have under way. None if there is no limit.
    pub(super) fn batches_max(&self) -> Option<u32> {
        let by_bytes = self.max / SHARES / DELIVERED_BATCH_BYTES;
        let by_records = self.receivers_max / self.fan_outs.max(1);
        u32::try_from(by_bytes.min(by_records).max(BATCHES_MIN)).ok()
    }

    /// Counts a batch. Returns false if its receiver already had its share.
    pub(super) fn add_batch(&mut self, to: &Key, bytes: usize) -> bool {
        self.total += bytes;
        bytes <= SMALL_BATCH_BYTES || {
            let held = self.by_receiver.entry(to.clone()).or_default();
            std::mem::replace(held, *held + bytes) <= self.max / SHARES
        }
    }

    pub(super) fn enqueue(&mut self, from: &Key, to: &Key) {
        let queue = self.queues.entry(to.clone()).or_default();
        queue.push_back(from.clone());
    }

    /// The receivers for which senders wait.
    pub(super) fn awaited(&self) -> Vec<Key> {
        self.queues.keys().cloned().collect()
    }

    /// The next sender in the queue of this receiver, if its share has headroom.
    pub(super) fn dequeue(&mut self, to: &Key) -> Option<Key> {
        let has_headroom = self.by_receiver.get(to) <= Some(&(self.max / SHARES));
        let queue = self.queues.get_mut(to).filter(|_| has_headroom)?;
        let next = queue.pop_front();
        debug_assert!(next.is_some(), "no queue is empty");
        if queue.is_empty() {
            self.queues.remove(to);
        }
        next
    }

    pub(super) fn remove_batch(&mut self, to: &Key, bytes: usize) {
        self.total -= bytes;
        if bytes > SMALL_BATCH_BYTES
            && let Some(held) = self.by_receiver.get_mut(to)
        {
            *held -= bytes;
            debug_assert!(
                *held <= self.total,
                "the share of a receiver counts in the total"
            );
            if *held == 0 {
                self.by_receiver.remove(to);
            }
        }
    }
}
