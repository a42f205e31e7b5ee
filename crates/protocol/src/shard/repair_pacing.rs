//! Throttles the bandwidth of repair (re-replication): how many repair copies, which no client
//! waits for, go into a frame. Repair should finish soon without stalling clients. So a frame has
//! about as many repair copies as messages that clients wait for. Clients then keep about half of a
//! busy machine, however many they are and wherever the copies go, and a busy node repairs no
//! slower. The bytes of repair in flight are limited too, since a call waits behind them.
//!
//! A peer may receive copies faster than it offloads them. Its acknowledgements then pause the
//! repair until the next tick (backpressure), so that it need not refuse copies or writes. Each
//! tick lets some repair pass, since clients can keep a peer backlogged for ever.
//!
//! Rule: **Repair pacing** (frames).

use super::frame::FRAME_BYTES;
use crate::engine::Engine;

/// How many more repair copies than awaited messages go into a frame, since there may be few
/// awaited messages.
const EXTRA_COPIES: usize = 12;

/// The batch size of repair copies while no client waits for the shard.
const IDLE_COPIES: usize = 32;

/// While a node leaves, the two batch sizes above grow by this factor. The node waits for the
/// copies and may have only seconds, and on a busy machine each frame waits for its turn.
const LEAVE_FACTOR: usize = 8;

/// Every frame has space for this many bytes of repair copies.
const BYTES_MIN: usize = 32 * 1024;

/// With this many bytes of repair in flight to a peer, a shard adds no more. The four shards then
/// fill a link of 1 Gbit/s with a round trip of up to 4 ms, and delay a call by at most that long.
pub(super) const IN_FLIGHT_BYTES: usize = 128 * 1024;

/// An offer counts the bytes of its record, divided by this. So the copies that a peer wants arrive
/// long before it asks another holder.
pub(super) const OFFER_DIVISOR: usize = 16;

/// Backpressure: when this many repair copies (one frame) are queued for one peer, the shard looks
/// for no more. The copies must still be in the CPU cache when they are sent.
pub(super) const AHEAD_MAX: usize = IDLE_COPIES;

/// The backpressure of one peer on the repair.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) enum RepairPause {
    #[default]
    Running,
    Paused,
    /// A tick has ended the pause, and no frame has taken repair copies since.
    Expired,
}

impl RepairPause {
    pub(super) fn on_ack(&mut self, is_backlogged: bool) {
        if *self != Self::Expired {
            *self = if is_backlogged {
                Self::Paused
            } else {
                Self::Running
            };
        }
    }

    pub(super) fn tick(&mut self) {
        if *self == Self::Paused {
            *self = Self::Expired;
        }
    }
}

/// The budget of repair copies for one frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RepairBudget {
    /// At most this many copies.
    pub(super) count: usize,
    /// No further copy after this many bytes.
    pub(super) bytes: usize,
}

impl RepairBudget {
    /// The budget of a frame that has `awaited` messages, of `bytes` bytes, that clients wait for.
    pub(super) fn beside(awaited: usize, bytes: usize, engine: &Engine) -> Self {
        let is_urgent = !engine.view().leaving.is_empty();
        Self::of(awaited, bytes, engine.held_bytes() > 0, is_urgent)
    }

    /// `is_asked`: clients wait for the shard, though perhaps for nothing in this frame.
    /// `is_urgent`: a leaving node waits for the copies.
    fn of(awaited: usize, bytes: usize, is_asked: bool, is_urgent: bool) -> Self {
        let times = if is_urgent { LEAVE_FACTOR } else { 1 };
        let count = if is_asked || awaited > 0 {
            awaited + EXTRA_COPIES * times
        } else {
            IDLE_COPIES * times
        };
        Self {
            count,
            bytes: bytes.clamp(BYTES_MIN, FRAME_BYTES),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pace(awaited: usize, bytes: usize, is_asked: bool) -> (usize, usize) {
        let RepairBudget { count, bytes } = RepairBudget::of(awaited, bytes, is_asked, false);
        (count, bytes)
    }

    #[test]
    fn the_acknowledgements_of_clients_frames_do_not_extend_a_pause() {
        let mut pause = RepairPause::default();
        pause.on_ack(true);
        assert_eq!(pause, RepairPause::Paused);
        pause.tick();
        pause.on_ack(true);
        assert_ne!(pause, RepairPause::Paused);
    }

    #[test]
    fn clients_get_no_less_than_repair_and_repair_continues_under_any_load() {
        let few = pace(2, 60, true);
        assert_eq!(few, (2 + EXTRA_COPIES, BYTES_MIN));
        let many = pace(1_000, 100_000, true);
        assert_eq!(many, (1_000 + EXTRA_COPIES, 100_000));
        let long = pace(1, 4 * 1024 * 1024, true);
        assert_eq!(long, (1 + EXTRA_COPIES, FRAME_BYTES));
    }

    #[test]
    fn a_frame_without_awaited_messages_is_throttled_while_the_shard_has_clients() {
        assert_eq!(pace(0, 0, true).0, EXTRA_COPIES);
        assert_eq!(pace(0, 0, false).0, IDLE_COPIES);
    }

    #[test]
    fn a_node_that_leaves_waits_for_fewer_frames_and_clients_for_no_longer_ones() {
        for is_asked in [false, true] {
            let (normal, bytes) = pace(0, 0, is_asked);
            let hurried = RepairBudget::of(0, 0, is_asked, true);
            assert_eq!(
                (hurried.count, hurried.bytes),
                (LEAVE_FACTOR * normal, bytes)
            );
        }
    }
}
