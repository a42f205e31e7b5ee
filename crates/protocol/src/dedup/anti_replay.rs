//! An anti-replay window, as in IPsec: exactly which of a node's latest ids have lost their reply.
//!
//! Rule: **Anti-replay window** (retries).
//!
//! A request can be overtaken by later ones of its node, if a link has lost it or a node has
//! redirected it. The high-water mark of the evicted ids then passes it, although it was never
//! executed. This window tells such a request from a late duplicate.
//!
//! The window only refines the high-water mark: every evicted id is at or below its floor, or
//! listed. So it needs no backup, and costs a write no bytes. The next activation has the mark as
//! its floor.

use std::collections::VecDeque;

use super::super::types::RequestId;

/// How many ids the window covers above its floor. No span is longer.
const WIDTH: u16 = u16::MAX;

/// The evicted ids of one issuer.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct AntiReplayWindow {
    /// Each id up to this one may have been evicted.
    floor: RequestId,
    /// The lowest 16 bits of the evicted ids above the floor, in the order of the ids.
    evicted: VecDeque<u16>,
}

impl AntiReplayWindow {
    pub(super) fn above(floor: RequestId) -> Self {
        let evicted = VecDeque::new();
        Self { floor, evicted }
    }

    /// Whether this is the window of the issuer of `id`.
    pub(super) fn is_for(&self, id: RequestId) -> bool {
        self.floor.issuer() == id.issuer()
    }

    /// Whether `id` may have been evicted.
    pub(super) fn may_have(&self, id: RequestId) -> bool {
        id <= self.floor
            || id.0 - self.floor.0 <= WIDTH.into() && self.evicted.contains(&(id.0 as u16))
    }

    /// Records an evicted id.
    pub(super) fn insert(&mut self, id: RequestId) {
        self.raise_floor(RequestId(id.0.saturating_sub(WIDTH.into())));
        if id > self.floor {
            let height = |low: u16| low.wrapping_sub(self.floor.0 as u16);
            let (low, evicted) = (id.0 as u16, &mut self.evicted);
            match evicted.back() {
                Some(last) if height(*last) >= height(low) => {
                    if let Err(at) = evicted.binary_search_by_key(&height(low), |it| height(*it)) {
                        evicted.insert(at, low);
                    }
                }
                Some(_) | None => evicted.push_back(low),
            }
        }
    }

    /// Counts all ids up to `floor` as evicted.
    pub(super) fn raise_floor(&mut self, floor: RequestId) {
        if floor <= self.floor {
            return;
        }
        let before = std::mem::replace(&mut self.floor, floor).0;
        let is_below = |low: &u16| u128::from(low.wrapping_sub(before as u16)) <= floor.0 - before;
        while self.evicted.front().is_some_and(is_below) {
            self.evicted.pop_front();
        }
    }
}
