//! Decides when a frame need not ask for an acknowledgement, since the peer answers each of its
//! messages anyway. Under a light load, that saves a third of the packets.
//!
//! ```text
//!   caller ── Forward ──▶ owner ── Put, Sync ──▶ keeper
//!          ◀── Reply ────       ◀── Synced ─────
//! ```
//!
//! Rule: **Implicit acknowledgements** (frames).
//!
//! - *A `Synced` acknowledges its version,* if that keeper has acknowledged an earlier one. It says
//!   that the keeper has the version, in this epoch. Only a copy that it has kept since the earlier
//!   acknowledgement can have brought that version, and such a copy is what it would acknowledge.
//! - *The first frame after each tick asks.* It has the retransmissions. So a refused copy or a
//!   slow disk delays an acknowledgement, and with it a write-behind read of that actor, only until
//!   the retransmission. A silent peer still closes the window, and round trips are still measured.
//! - *Such a frame overtakes none.* It is small, and no other is in flight.
//! - *A busy shard always asks,* since the window then makes its batches grow. So does one with any
//!   distant peer, where the packets do not matter and the delegated reply does.
//!
//! A keeper of any release answers in this way. [`ImplicitAcks`] owns one flag for one peer.

use crate::engine::{Engine, Msg};
use crate::types::{Key, NodeId};

/// The most pending requests of a shard whose load counts as light.
const PENDING_MAX: usize = 16;

/// The largest frame that does not ask. A link sends a larger one in pieces.
pub const UNASKED_BYTES_MAX: usize = 12 * 1024;

/// Whether the frames to one peer may rely on its answers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct ImplicitAcks {
    /// Whether a frame has asked since the last tick, and all peers are near.
    are_allowed: bool,
}

impl ImplicitAcks {
    pub(super) fn are_allowed(self) -> bool {
        self.are_allowed
    }

    /// Whether they are allowed, the load is light, and no copy is likely to be refused.
    pub(super) fn are_usable(self, engine: &Engine) -> bool {
        self.are_allowed && engine.pending() <= PENDING_MAX && !engine.has_refusing_members()
    }

    /// Records that a frame asks.
    pub(super) fn on_asked(&mut self, are_all_near: bool) {
        self.are_allowed = are_all_near;
    }

    pub(super) fn tick(&mut self) {
        self.are_allowed = false;
    }

    /// Whether a frame of this size may rely on them.
    pub(super) fn is_small(frame_bytes: usize) -> bool {
        frame_bytes <= UNASKED_BYTES_MAX
    }

    /// Whether a reply takes the place of the acknowledgement of this request.
    pub(super) fn is_request_answered(request: &Msg) -> bool {
        matches!(request, Msg::Forward { request, .. } if !request.again)
    }

    /// Whether the `Synced` of this keeper will acknowledge the latest version of the key.
    pub(super) fn is_copy_answered(key: &Key, keeper: &NodeId, engine: &Engine) -> bool {
        let Some(Msg::Sync(asked)) = engine.sync_of(key.clone(), keeper) else {
            return false;
        };
        let has_acked = |(id, acked): &(NodeId, Option<u64>)| id == keeper && acked.is_some();
        let latest = engine.owned_state(key).map(|(_, ver, _)| ver);
        latest == Some(asked.ver) && engine.acked_by(key).iter().any(has_acked)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Pair;
    use super::super::{FrameLinks, Input, requests};
    use super::*;
    use crate::blob::Blob;
    use crate::defect::Planted;
    use crate::engine::{LARGE_BYTES, Request};

    struct Near;

    impl FrameLinks for Near {
        fn is_pipelined(&self) -> bool {
            false
        }
    }

    /// Whether the next frame asks. It then leaves the window at once.
    fn asks(pair: &mut Pair) -> bool {
        let mut messages: Vec<Msg> = Vec::new();
        let (_, head) = pair.owner.next_frame(&mut Near, &mut messages).unwrap();
        acknowledge(pair, head.number);
        head.number > 0
    }

    /// Takes a frame out of the window. Its copies do not count as kept.
    fn acknowledge(pair: &mut Pair, number: u64) {
        let queue = pair.owner.out.exchange.peer_queue(&pair.keeper.me);
        queue.acked(number, Planted::NONE);
    }

    /// Lets the owner forward a call, and returns whether its frame asks.
    fn forward_asks(pair: &mut Pair, again: bool) -> bool {
        let request = Request {
            again,
            ..Request::default()
        };
        let (key, token) = (pair.key.clone(), 1);
        let forward = Msg::Forward {
            key,
            token,
            request,
        };
        let keeper = pair.keeper.me.clone();
        pair.owner.out.send(&keeper, forward);
        asks(pair)
    }

    #[test]
    fn only_the_first_call_after_a_tick_and_a_retry_ask() {
        let mut pair = Pair::new();
        for _ in 0..2 {
            let asked = [false, false, true, false].map(|again| forward_asks(&mut pair, again));
            assert_eq!(asked, [true, false, true, false]);
            pair.tick();
        }
    }

    #[test]
    fn a_copy_that_no_disk_reports_asks() {
        let mut pair = Pair::new();
        forward_asks(&mut pair, false);
        pair.change();
        assert!(asks(&mut pair));
    }

    #[test]
    fn a_large_copy_whose_disk_stays_silent_is_sent_again_and_then_asks() {
        let mut pair = Pair::with_disks();
        forward_asks(&mut pair, false);
        let durable = Request {
            is_durable: true,
            ..requests::plain(Blob::EMPTY)
        };
        pair.call(durable, Some(vec![7; LARGE_BYTES].into()));
        assert!(!asks(&mut pair));
        let is_repeated = (0..5).any(|_| {
            pair.tick();
            let mut messages = Vec::new();
            let head = pair.owner.next_frame(&mut Near, &mut messages);
            let Some(number) = head.map(|(_, head)| head.number) else {
                return false;
            };
            assert!(number > 0);
            acknowledge(&mut pair, number);
            messages.iter().any(|msg| matches!(msg, Msg::Put { .. }))
        });
        assert!(is_repeated);
    }

    #[test]
    fn a_busy_shard_asks() {
        let mut pair = Pair::new();
        forward_asks(&mut pair, false);
        for token in 0..=PENDING_MAX as u64 {
            assert!(!forward_asks(&mut pair, false));
            pair.step(Input::Call {
                token,
                key: pair.key.clone(),
                request: requests::plain(Blob::EMPTY),
                is_inside: false,
            });
        }
        assert!(forward_asks(&mut pair, false));
    }
}
