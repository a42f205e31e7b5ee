//! Generates the request ids (sequence numbers) that a node gives to the requests that it forwards,
//! and tracks which of them it may still retransmit.
//!
//! Rule: **Ids of nodes** (retries).
//!
//! ```text
//!   an id:  the issuer, 28 bits │ the incarnation of its node, 54 bits │ a counter, 46 bits
//! ```
//! A later incarnation of a node has greater ids, even if its clock was wrong: the field has enough
//! bits for every incarnation that other nodes accept, up to a century ahead
//! (`net/auth/incarnation.rs`). If it were truncated, an incarnation could sort before its
//! predecessor. Actors would then take its requests for old ones, and never execute them.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::super::defect::{Defect, Planted};
use super::super::types::{NodeId, RequestId};

/// The bits of an id that count the requests of one incarnation: enough for two years at a million
/// requests a second.
const COUNT_BITS: u32 = 46;

/// The bits of an id that hold the incarnation, in microseconds since 1970.
const INCARNATION_BITS: u32 = 54;

/// The greatest incarnation that fits into an id: one that begins in the year 2540.
pub const INCARNATION_MAX: u64 = (1 << INCARNATION_BITS) - 1;

/// The bits of an id that hold the incarnation and the counter.
const NUMBER_BITS: u32 = INCARNATION_BITS + COUNT_BITS;

/// The longest span that a request can have. The dedup window uses greater values as markers.
pub(super) const SPAN_MAX: u16 = u16::MAX - 2;

impl RequestId {
    /// The bits that identify the issuer, if a node issued this id.
    pub(crate) fn issuer(self) -> u128 {
        self.0 >> NUMBER_BITS
    }

    /// This id in a second sequence of its issuer, which a dedup window tracks apart.
    pub(crate) fn in_second_sequence(self) -> Self {
        Self(self.0 ^ (1 << NUMBER_BITS))
    }

    /// The position of this id in the sequence of its issuer.
    pub(super) fn number(self) -> u128 {
        self.0 & ((1 << NUMBER_BITS) - 1)
    }
}

/// The latest id that the [span](Issuer::span) of request `id` shows to be finished, like all ids
/// before it.
pub(crate) fn latest_finished(id: RequestId, span: u16) -> Option<RequestId> {
    (span > 0 && id.number() >= span.into()).then(|| RequestId(id.0 - u128::from(span)))
}

/// The ids that an issuer may still retransmit. Unlike a span, this acknowledges the requests after
/// a slow one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct OpenIds {
    /// The latest id that was issued.
    pub latest: RequestId,
    /// How far each open id is before the latest one, ascending.
    pub distances: Vec<u64>,
}

impl OpenIds {
    /// Whether the request with this id of the issuer is never retransmitted again.
    pub(crate) fn is_finished(&self, id: RequestId) -> bool {
        let distance = self.latest.0.checked_sub(id.0);
        let distance = distance.and_then(|it| u64::try_from(it).ok());
        distance.is_some_and(|it| self.distances.binary_search(&it).is_err())
    }
}

/// Issues request ids, and tracks which of them may still be retried.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Issuer {
    /// The id before the first.
    zero: RequestId,
    /// The counter of the latest id.
    last: u64,
    /// The counters of the open ids, ascending: one for each request in flight. Requests finish in
    /// nearly the same order, so an id that is removed is near the front.
    open: VecDeque<u64>,
}

impl Issuer {
    /// The issuer of one shard of a node. A later incarnation of the node has greater ids, so that
    /// an actor need not remember each incarnation.
    pub fn new(node: &NodeId, shard: u16) -> Self {
        let name = node.name.as_str().as_bytes();
        let issuer = xxhash_rust::xxh3::xxh3_128_with_seed(name, shard.into());
        let issuer = issuer >> NUMBER_BITS << NUMBER_BITS;
        let incarnation = RequestId(u128::from(node.incarnation) << COUNT_BITS).number();
        Self {
            zero: RequestId(issuer | incarnation),
            last: 0,
            open: VecDeque::new(),
        }
    }

    /// A new id; it is open until it is [closed](Self::close).
    pub fn issue(&mut self) -> RequestId {
        self.last += 1;
        debug_assert!(
            self.last >> COUNT_BITS == 0,
            "the counter stays out of the incarnation"
        );
        self.open.push_back(self.last);
        self.id(self.last)
    }

    fn id(&self, count: u64) -> RequestId {
        RequestId(self.zero.0 | u128::from(count))
    }

    /// The counter in `id`, if this incarnation issued it.
    fn count(&self, id: RequestId) -> Option<u64> {
        let count = id.0 ^ self.zero.0;
        u64::try_from(count).ok().filter(|n| n >> COUNT_BITS == 0)
    }

    /// How many ids, counting back from `id` and including it, may still be retried. All older ids
    /// are finished. 0 means unknown: there are too many, or `id` is from another issuer.
    pub fn span(&self, id: RequestId, planted: Planted) -> u16 {
        let Some(count) = self.count(id) else {
            return 0;
        };
        let oldest = if planted.has(Defect::UnheardForgotten) {
            self.open.iter().rfind(|open| **open <= count)
        } else {
            self.open.front().filter(|open| **open <= count)
        };
        let span = oldest.and_then(|oldest| u16::try_from(count - oldest + 1).ok());
        span.filter(|span| *span <= SPAN_MAX).unwrap_or(0)
    }

    /// Finishes a request: its reply has arrived, or no caller waits for it any more. It is not
    /// retransmitted.
    pub fn close(&mut self, id: RequestId) {
        if let Some(count) = self.count(id)
            && let Ok(at) = self.open.binary_search(&count)
        {
            self.open.remove(at);
        }
    }

    /// The open ids, for a peer that has cached replies.
    pub(crate) fn report(&self) -> OpenIds {
        debug_assert!(self.open.iter().is_sorted(), "the open ids are ascending");
        OpenIds {
            latest: self.id(self.last),
            distances: self.open.iter().rev().map(|it| self.last - it).collect(),
        }
    }

    /// The ids that are open.
    #[doc(hidden)]
    pub fn open(&self) -> impl Iterator<Item = RequestId> {
        self.open.iter().map(|count| self.id(*count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes accept an incarnation that is up to a century ahead of their clocks. So a wrong clock
    /// can produce one, and the next incarnation takes the next number, whatever its clock reads.
    #[test]
    fn the_ids_of_a_node_grow_across_incarnations_also_after_a_clock_was_wrong() {
        const YEAR: u64 = 365 * 24 * 60 * 60 * 1_000_000;
        let incarnations = (0..250).flat_map(|years| [years * YEAR, years * YEAR + 1]);
        let ids = incarnations
            .map(|incarnation| Issuer::new(&NodeId::new("a@h", incarnation), 2).issue());
        let ids: Vec<RequestId> = ids.collect();
        assert!(ids.is_sorted_by(|before, after| before < after));
        assert!(ids.iter().all(|id| id.issuer() == ids[0].issuer()));
    }
}
