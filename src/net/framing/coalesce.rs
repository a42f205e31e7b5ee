//! Coalescing: decides which frames of the shards leave together. Every shard has one frame in
//! flight to a peer. If these frames and their acknowledgements left one by one, each would cost
//! both nodes a packet and a thread wake-up, which is more than handling the frame costs.
//!
//! ```text
//!   our shards                      the peer's
//!     0 ──┐                          ┌──▶ 0 ──┐
//!     1 ──┼── one group in flight ───┼──▶ 1 ──┼── their acks, together ──▶ the next group
//!     2 ──┘                          └──▶ 2 ──┘
//! ```
//! While a group is in flight, other shards hold back their [ack-eliciting](AckFlags::asks) frames.
//! When the last acknowledgement has arrived, we expect a frame from each shard that was
//! acknowledged or that waited. The last of these shards to send, or to pass, flushes the frames of
//! all. Likewise, our acknowledgements leave when all shards that got a frame of the peer's group
//! have acknowledged it. A lone frame is never delayed.

use super::frames::AckFlags;

/// A set of lanes.
pub(crate) type Lanes = u64;

/// The groups of one link, in both directions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Groups {
    /// Shards whose ack-eliciting frame is queued, but not written yet.
    asking: Lanes,
    /// Shards whose frame is written, but not acknowledged yet.
    unacked: Lanes,
    /// Shards that wait until the group in flight is acknowledged.
    waiting: Lanes,
    /// Shards that are about to send or to pass.
    expected: Lanes,
    /// Shards that owe the peer an acknowledgement.
    owed: Lanes,
}

impl Groups {
    /// Whether a shard may send an ack-eliciting frame now. If not, it waits, and
    /// [`arrived`](Self::arrived) reports when it may.
    pub(crate) fn may_ask(&mut self, lane: usize) -> bool {
        // The shard's own frame does not count: it has timed out.
        let may = self.unacked & !(1 << lane) == 0;
        if !may {
            self.waiting |= 1 << lane;
        }
        may
    }

    /// Records that a shard sends a frame, or passes.
    pub(crate) fn sends(&mut self, lane: usize, ack_flags: AckFlags) {
        self.asking |= u64::from(ack_flags.asks) << lane;
        self.expected &= !(1 << lane);
        self.owed &= !(u64::from(ack_flags.answers) << lane);
    }

    /// Whether the frames can be written now, because no shard is about to add another one.
    pub(super) fn is_whole(&self) -> bool {
        self.expected | self.owed == 0
    }

    /// Records that all queued frames are written. No shard is expected after that.
    pub(crate) fn written(&mut self) {
        self.unacked |= std::mem::take(&mut self.asking);
        (self.expected, self.owed) = (0, 0);
    }

    /// Records frames that arrived from the peer. Returns the shards that waited for others, and
    /// may send now.
    pub(crate) fn arrived(&mut self, frames: impl Iterator<Item = (usize, AckFlags)>) -> Lanes {
        let mut answers = 0;
        for (lane, ack_flags) in frames {
            self.owed |= u64::from(ack_flags.asks) << lane;
            answers |= u64::from(ack_flags.answers) << lane;
        }
        if answers == 0 {
            return 0;
        }
        self.unacked &= !answers;
        self.expected |= answers;
        if self.unacked != 0 {
            return 0;
        }
        let waited = std::mem::take(&mut self.waiting);
        self.expected |= waited;
        waited & !answers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ASKS: AckFlags = AckFlags {
        asks: true,
        answers: false,
    };

    /// Returns a state with a group of these shards in flight.
    fn in_flight(lanes: &[usize]) -> Groups {
        let mut groups = Groups::default();
        for lane in lanes {
            assert!(groups.may_ask(*lane));
            groups.sends(*lane, ASKS);
        }
        assert!(groups.is_whole());
        groups.written();
        groups
    }

    fn arrived(groups: &mut Groups, ack_flags: AckFlags, lanes: &[usize]) -> Lanes {
        groups.arrived(lanes.iter().map(|lane| (*lane, ack_flags)))
    }

    #[test]
    fn a_lone_frame_waits_for_nobody() {
        let mut groups = in_flight(&[1]);
        for lane in [1, 2, 2] {
            assert_eq!(arrived(&mut groups, AckFlags::ANSWERS, &[1, 2]), 0);
            // Both acknowledged shards pass.
            for other in [1, 2] {
                groups.sends(other, AckFlags::default());
            }
            assert!(groups.may_ask(lane));
            groups.sends(lane, ASKS);
            assert!(groups.is_whole());
            groups.written();
        }
    }

    #[test]
    fn who_comes_while_a_group_is_in_flight_waits_for_all_its_answers() {
        let mut groups = in_flight(&[0, 1]);
        assert!(!groups.may_ask(2));
        assert_eq!(arrived(&mut groups, AckFlags::ANSWERS, &[0]), 0);
        assert!(!groups.may_ask(0), "the second is not answered");
        assert_eq!(arrived(&mut groups, AckFlags::ANSWERS, &[1]), 0b101);
        assert!(groups.may_ask(2));
    }

    #[test]
    fn a_group_is_whole_when_all_who_are_expected_have_sent_or_passed() {
        let mut groups = in_flight(&[0, 1]);
        assert!(!groups.may_ask(3));
        assert_eq!(arrived(&mut groups, AckFlags::ANSWERS, &[0, 1]), 0b1000);
        groups.sends(1, ASKS);
        groups.sends(3, ASKS);
        assert!(!groups.is_whole());
        groups.sends(0, AckFlags::default());
        assert!(groups.is_whole());
        groups.written();
        assert!(!groups.may_ask(0));
    }

    #[test]
    fn answers_leave_when_all_are_there() {
        let mut groups = Groups::default();
        assert_eq!(arrived(&mut groups, ASKS, &[0, 2]), 0);
        groups.sends(2, AckFlags::ANSWERS);
        assert!(!groups.is_whole());
        // Shard 0 sends its own frame, and still owes its acknowledgement.
        groups.sends(0, ASKS);
        assert!(!groups.is_whole());
        groups.sends(0, AckFlags::ANSWERS);
        assert!(groups.is_whole());
    }

    #[test]
    fn what_is_written_without_those_who_are_expected_waits_for_them_no_more() {
        let mut groups = in_flight(&[0, 1]);
        arrived(&mut groups, AckFlags::ANSWERS, &[0, 1]);
        groups.sends(0, ASKS);
        groups.written();
        assert!(groups.is_whole());
        assert!(!groups.may_ask(1));
    }

    #[test]
    fn a_shard_that_gave_its_frame_up_does_not_wait_for_it() {
        let mut groups = in_flight(&[1]);
        assert!(groups.may_ask(1));
    }
}
