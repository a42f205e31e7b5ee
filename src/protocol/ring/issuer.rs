//! The ids that a node gives to the requests that it forwards, and which of them it may still send again.
//!
//! Rule: **Ids of nodes** (retries).
//!
//! ```text
//!   an id:  who gave it, 28 bits │ the incarnation of this node, 54 bits │ a count, 46 bits
//! ```
//! A later life of a node has later ids, also if its clock was wrong: the incarnation has enough bits for every life that other
//! nodes believe, up to a century ahead (`net/incarnation.rs`). Cut off, a life could begin before its predecessor. Servers would
//! then take its requests for old ones, and never carry them out.

use std::collections::VecDeque;

use super::super::defect::{Defect, Planted};
use super::super::types::{NodeId, RequestId};

/// The bits of an id that count the requests of one life of a node: enough for two years with a million requests a second.
const COUNT_BITS: u32 = 46;

/// The bits of an id that have the incarnation, in microseconds since 1970.
const LIFE_BITS: u32 = 54;

/// The greatest incarnation that has its place in an id: a life that begins in the year 2540.
pub const LIFE_MAX: u64 = (1 << LIFE_BITS) - 1;

/// The bits of an id that have the incarnation, and the count after it.
const NUMBER_BITS: u32 = LIFE_BITS + COUNT_BITS;

/// The longest span that a request can have. The ring has other uses for the numbers above.
pub(super) const SPAN_MAX: u16 = u16::MAX - 2;

impl RequestId {
    /// The bits that identify the issuer, if a node gave this id.
    pub(crate) fn issuer(self) -> u128 {
        self.0 >> NUMBER_BITS
    }

    /// The place of this id in the sequence of its issuer.
    pub(super) fn number(self) -> u128 {
        self.0 & ((1 << NUMBER_BITS) - 1)
    }
}

/// Gives ids to requests, and knows which of them may still be retried.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Issuer {
    /// The id before the first.
    zero: RequestId,
    /// The count of the latest id.
    last: u64,
    /// The counts of the open ids, in ascending order: one for each request under way. Requests end in nearly the same
    /// order, so an id that is removed is near the front.
    open: VecDeque<u64>,
}

impl Issuer {
    /// The issuer of one part of a node. A later life of the node has later ids, so that a server need not remember each
    /// life.
    pub fn new(node: &NodeId, part: u16) -> Self {
        let name = node.name.as_str().as_bytes();
        let issuer = xxhash_rust::xxh3::xxh3_128_with_seed(name, part.into());
        let issuer = issuer >> NUMBER_BITS << NUMBER_BITS;
        let life = RequestId(u128::from(node.incarnation) << COUNT_BITS).number();
        Self {
            zero: RequestId(issuer | life),
            last: 0,
            open: VecDeque::new(),
        }
    }

    /// A new id; it is open until it is [closed](Self::close).
    pub fn issue(&mut self) -> RequestId {
        self.last += 1;
        self.open.push_back(self.last);
        self.id(self.last)
    }

    fn id(&self, count: u64) -> RequestId {
        RequestId(self.zero.0 | u128::from(count))
    }

    /// The count in `id`, if this life gave it.
    fn count(&self, id: RequestId) -> Option<u64> {
        let count = id.0 ^ self.zero.0;
        u64::try_from(count).ok().filter(|n| n >> COUNT_BITS == 0)
    }

    /// How many ids, counting back from `id` and including it, may still be retried; all older ids are finished. 0 means
    /// not known: there are too many, or another issuer gave `id`.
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

    /// Ends a request: its reply has arrived, or nobody waits for it any more. It is not sent again.
    pub fn close(&mut self, id: RequestId) {
        if let Some(count) = self.count(id)
            && let Ok(at) = self.open.binary_search(&count)
        {
            self.open.remove(at);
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

    /// The nodes believe a life that begins up to a century ahead of their clocks. So a wrong clock can begin one, and the next
    /// life has the next number, whatever its clock says.
    #[test]
    fn the_ids_of_a_node_grow_from_life_to_life_also_after_a_clock_was_wrong() {
        const YEAR: u64 = 365 * 24 * 60 * 60 * 1_000_000;
        let lives = (0..250).flat_map(|years| [years * YEAR, years * YEAR + 1]);
        let ids = lives.map(|life| Issuer::new(&NodeId::new("a@h", life), 2).issue());
        let ids: Vec<RequestId> = ids.collect();
        assert!(ids.is_sorted_by(|before, after| before < after));
        assert!(ids.iter().all(|id| id.issuer() == ids[0].issuer()));
    }
}
