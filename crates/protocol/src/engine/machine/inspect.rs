//! Access for tests only: the model checker in `tests/` reads the state that determines the next
//! step of a shard.

use super::Engine;
use crate::blob::Blob;
use crate::defect::Planted;
use crate::engine::queues::pending::{HeldReply, PendingRequest};
use crate::engine::replication::offers::Offers;
use crate::engine::replication::patch::Patches;
use crate::engine::slots::Slot;
#[cfg(test)]
use crate::engine::slots::Slots;
use crate::types::{Key, NodeId};

impl Engine {
    /// Plants defects, which break rules on purpose. Only builds with debug assertions have any.
    #[doc(hidden)]
    pub fn plant(&mut self, planted: impl Into<Planted>) {
        self.cx.planted = planted.into();
    }

    /// The defect that is planted, if any.
    pub(crate) fn planted(&self) -> Planted {
        self.cx.planted
    }

    /// Sets how many buckets one step of a sweep visits.
    #[doc(hidden)]
    pub fn sweep_at_once(&mut self, buckets: usize) {
        self.slots.set_swept_at_once(buckets);
    }

    /// Sets the size in bytes from which a state counts as large.
    #[doc(hidden)]
    pub fn large_from(&mut self, bytes: usize) {
        self.patches = Patches::new(bytes);
    }

    /// Sets the size in bytes from which repair offers a copy first.
    #[doc(hidden)]
    pub fn offer_from(&mut self, bytes: usize) {
        self.offers = Offers::new(bytes);
    }

    /// Whether the barrier of the installed epoch is complete.
    #[doc(hidden)]
    pub fn is_complete(&self) -> bool {
        self.cx.barrier.is_complete()
    }

    /// The version that each keeper of an owned key has acknowledged.
    #[doc(hidden)]
    pub fn acked_by(&self, key: &Key) -> &[(NodeId, Option<u64>)] {
        self.own(key).map_or(&[], |own| own.keepers.as_slice())
    }

    /// Whether an acknowledgement by `id` of the Hold of `key` changes nothing.
    #[doc(hidden)]
    pub fn is_held_by(&self, key: &Key, id: &NodeId) -> bool {
        let rec = self.slots.unswept().get(key).and_then(Slot::as_rec);
        let Some(acks) = rec.and_then(|rec| rec.acks) else {
            return true;
        };
        let rank = self.cx.layout.top(key).position(|ranked| ranked == id);
        rank.is_none_or(|rank| acks & 1 << rank != 0)
    }

    /// Whether a tombstone may be dropped here in this view, or in the next one.
    #[doc(hidden)]
    pub fn has_tombstones(&self) -> bool {
        self.slots.has_tombstones()
    }

    /// The replies that wait only for disks.
    #[doc(hidden)]
    pub fn durable_replies(&self) -> impl Iterator<Item = &Blob> {
        self.durable.replies().map(HeldReply::reply)
    }

    /// How many actors this shard has passivated.
    #[doc(hidden)]
    pub fn passivations(&self) -> u64 {
        self.passivations.count()
    }

    /// Recounts the pending requests and bytes, and compares the result with the counters.
    ///
    /// # Errors
    /// Names the count that is wrong, or the limit that is exceeded.
    #[doc(hidden)]
    pub fn audit(&self) -> Result<(), String> {
        let mut all: Vec<&PendingRequest> = Vec::new();
        let mut reply_bytes = 0;
        for own in self.slots.unswept().values().filter_map(Slot::as_own) {
            all.extend(own.running.iter());
            all.extend(own.waiting.iter().map(HeldReply::pending));
            reply_bytes += own.waiting.iter().map(|h| h.reply().len()).sum::<usize>();
        }
        all.extend(self.durable.replies().map(HeldReply::pending));
        reply_bytes += self
            .durable
            .replies()
            .map(|h| h.reply().len())
            .sum::<usize>();
        all.extend(self.unrouted.requests());
        all.extend(self.forwards.requests());
        all.extend(self.probation.requests());
        let queries = self.queries.tokens().len();
        let bytes_max = self
            .pending_requests
            .bytes_max()
            .saturating_add(self.parked.bytes_max());
        let others = [
            ("the forwarded requests", self.forwards.is_consistent()),
            ("the parked messages", self.parked.is_consistent()),
            (
                "the last placement of the lineage",
                self.cx.layout.is_consistent(),
            ),
            ("the limit of bytes", self.held_bytes() <= bytes_max),
            (
                "the limit of key recoveries",
                self.key_recoveries.is_within_limit(),
            ),
        ];
        let request_checks = self
            .pending_requests
            .audit(&all, reply_bytes, queries)
            .into_iter();
        let mut checks = request_checks
            .chain(self.slots.audit(&self.cx))
            .chain(others);
        match checks.find(|(_, holds)| !holds) {
            Some((what, _)) => Err(what.to_owned()),
            None => Ok(()),
        }
    }

    /// Whether the forwarded requests of each key are in flight to one node, except for those on
    /// probation.
    #[doc(hidden)]
    pub fn forwards_in_order(&self) -> bool {
        self.forwards.is_ordered()
    }

    /// Clears the state that no later step depends on, provided that `key` is the only key. Two
    /// shards that are equal afterwards behave alike. Pass `may_lack_memory` if a member may refuse
    /// copies.
    #[doc(hidden)]
    pub fn forget_history(&mut self, key: &Key, may_lack_memory: bool) {
        self.cx.layout.forget_history(key);
        self.cx.barrier.forget_history(self.slots.has_tombstones());
        self.forwards.forget_history();
        if !may_lack_memory {
            self.cx.lost = Default::default();
        }
        self.slots.forget_history(&self.cx, key, may_lack_memory);
    }

    /// The slots, for the tests of their own files.
    #[cfg(test)]
    pub(in super::super) fn slots(&mut self) -> &mut Slots {
        &mut self.slots
    }
}
