//! Coalescing: decides which frames of the shards leave together. If these frames and their
//! acknowledgements left one by one, each would cost both nodes a packet and a thread wake-up,
//! which is more than handling the frame costs.
//!
//! ```text
//!   our shards                      the peer's
//!     0 ──┐                          ┌──▶ 0 ──┐
//!     1 ──┼───────── a group ────────┼──▶ 1 ──┼── their acks, together
//!     2 ──┘                          └──▶ 2 ──┘
//! ```
//! While the window is closed, shards hold back their [ack-eliciting](AckFlags::asks) frames. It
//! has one group for a near peer, and several for a distant one: see `pace.rs`. When it opens, we
//! expect a frame from each shard that was acknowledged or that waited. The last of these shards to
//! send, or to pass, flushes the frames of all. Likewise, our acknowledgements leave when all
//! shards that got a frame of the peer's group have acknowledged it. A lone frame is never delayed.

use std::collections::VecDeque;

use tokio::time::Instant;

use super::frames::AckFlags;
use super::pace::Pace;

/// A set of lanes.
pub(crate) type Lanes = u64;

/// Ack-eliciting frames that leave together.
#[derive(Clone, Copy, Debug)]
struct SentGroup {
    /// The shards whose frames are not acknowledged yet.
    unacked: Lanes,
    sent_at: Instant,
    /// Whether no other group was in flight then.
    was_alone: bool,
}

/// The groups of one link, in both directions.
#[derive(Clone, Debug, Default)]
pub(super) struct Groups {
    /// Oldest first. The windows of the shards bound their number.
    in_flight: VecDeque<SentGroup>,
    /// Whether the last group is not written yet, so that other shards can join it.
    is_open: bool,
    pace: Pace,
    /// Shards that wait for the window.
    waiting: Lanes,
    /// Shards that have waited, and may send one frame even if they miss their group.
    admitted: Lanes,
    /// Shards that are about to send or to pass.
    expected: Lanes,
    /// Shards that owe the peer an acknowledgement.
    owed: Lanes,
}

impl Groups {
    /// Whether a shard may send an ack-eliciting frame now. If not, it waits, and a later call
    /// reports when it may. Also returns the other shards that waited, and may send now.
    pub(crate) fn may_ask(
        &mut self,
        lane: usize,
        is_in_flight: bool,
        now: impl FnOnce() -> Instant,
    ) -> (bool, Lanes) {
        let lane = 1 << lane;
        if !is_in_flight {
            // The shard has given up any frame that is still counted.
            self.in_flight.iter_mut().for_each(|it| it.unacked &= !lane);
            self.drop_acknowledged();
        } else if !self.is_pipelined() {
            return (false, 0);
        }
        if self.in_flight.is_empty() || self.admitted & lane != 0 || self.may_join(lane) {
            return (true, 0);
        }
        self.waiting |= lane;
        let admitted = self.admit(now);
        (admitted != 0, admitted & !lane)
    }

    /// Whether the window has space for more than one group.
    pub(super) fn is_pipelined(&self) -> bool {
        self.pace.window() > 1
    }

    /// Records that a shard sends a frame, or passes.
    pub(crate) fn sends(&mut self, lane: usize, ack_flags: AckFlags) {
        let lane = 1 << lane;
        self.expected &= !lane;
        if ack_flags.answers {
            self.owed &= !lane;
        }
        if !ack_flags.asks {
            return;
        }
        (self.admitted, self.waiting) = (self.admitted & !lane, self.waiting & !lane);
        let may_join = self.may_join(lane);
        match self.in_flight.back_mut() {
            Some(group) if may_join => group.unacked |= lane,
            last => {
                let group = SentGroup {
                    unacked: lane,
                    sent_at: Instant::now(),
                    was_alone: last.is_none(),
                };
                self.in_flight.push_back(group);
                self.is_open = true;
            }
        }
    }

    /// Whether the frames can be written now, because no shard is about to add another one.
    pub(super) fn is_whole(&self) -> bool {
        self.expected | self.owed == 0
    }

    /// Records that all queued frames are written. No shard is expected after that.
    pub(crate) fn written(&mut self) {
        (self.is_open, self.expected, self.owed) = (false, 0, 0);
    }

    /// Records frames that arrived from the peer. Returns the shards that waited for others, and
    /// may send now.
    pub(crate) fn arrived(
        &mut self,
        frames: impl Iterator<Item = (usize, AckFlags)>,
        now: Instant,
    ) -> Lanes {
        let mut answers = 0;
        for (lane, ack_flags) in frames {
            self.owed |= u64::from(ack_flags.asks) << lane;
            let answer = u64::from(ack_flags.answers) << lane;
            answers |= answer;
            if let Some(group) = self
                .in_flight
                .iter_mut()
                .find(|it| it.unacked & answer != 0)
            {
                group.unacked &= !answer;
                self.pace.record(now - group.sent_at, group.was_alone, now);
            }
        }
        if answers == 0 {
            return 0;
        }
        self.drop_acknowledged();
        self.expected |= answers;
        self.admit(|| now) & !answers
    }

    /// Records that the oldest frame of a shard has timed out. Returns what its acknowledgement
    /// would.
    pub(super) fn time_out(&mut self, lane: usize, now: Instant) -> Lanes {
        self.pace.time_out(now);
        self.arrived(std::iter::once((lane, AckFlags::ANSWERS)), now)
    }

    /// When [`admit`](Self::admit) must be called, if shards wait only for the spacing.
    pub(super) fn paced_until(&self) -> Option<Instant> {
        let has_capacity = self.in_flight.len() < self.pace.window();
        self.pace
            .next_at()
            .filter(|_| self.waiting != 0 && has_capacity)
    }

    /// Takes the waiting shards, if the window is open. Only a pipelined link reads the clock.
    pub(super) fn admit(&mut self, now: impl FnOnce() -> Instant) -> Lanes {
        let (count, window) = (self.in_flight.len(), self.pace.window());
        if self.waiting == 0 || count >= window || count > 0 && !self.pace.take_token(now()) {
            return 0;
        }
        self.expected |= self.waiting;
        if window > 1 {
            self.admitted |= self.waiting;
        }
        std::mem::take(&mut self.waiting)
    }

    fn may_join(&self, lane: Lanes) -> bool {
        self.is_open
            && self
                .in_flight
                .back()
                .is_some_and(|it| it.unacked & lane == 0)
    }

    fn drop_acknowledged(&mut self) {
        self.is_open &= self.in_flight.back().is_some_and(|it| it.unacked != 0);
        self.in_flight.retain(|it| it.unacked != 0);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::protocol::shard::WINDOW_FRAMES;

    const ASKS: AckFlags = AckFlags {
        asks: true,
        answers: false,
    };

    /// Whether a shard without a frame in flight may send one.
    fn may_ask(groups: &mut Groups, lane: usize) -> bool {
        groups.may_ask(lane, false, Instant::now).0
    }

    /// Returns a state with a group of these shards in flight.
    fn in_flight(lanes: &[usize]) -> Groups {
        let mut groups = Groups::default();
        for lane in lanes {
            assert!(may_ask(&mut groups, *lane));
            groups.sends(*lane, ASKS);
        }
        assert!(groups.is_whole());
        groups.written();
        groups
    }

    /// The frames arrive without delay. By the real clock, a stall would make the peer distant.
    fn arrived(groups: &mut Groups, ack_flags: AckFlags, lanes: &[usize]) -> Lanes {
        let sent_at = groups.in_flight.front().map(|group| group.sent_at);
        let frames = lanes.iter().map(|lane| (*lane, ack_flags));
        groups.arrived(frames, sent_at.unwrap_or_else(Instant::now))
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
            assert!(may_ask(&mut groups, lane));
            groups.sends(lane, ASKS);
            assert!(groups.is_whole());
            groups.written();
        }
    }

    #[test]
    fn who_comes_while_a_group_is_in_flight_waits_for_all_its_answers() {
        let mut groups = in_flight(&[0, 1]);
        assert!(!may_ask(&mut groups, 2));
        assert_eq!(arrived(&mut groups, AckFlags::ANSWERS, &[0]), 0);
        assert!(!may_ask(&mut groups, 0), "the second is not answered");
        assert_eq!(arrived(&mut groups, AckFlags::ANSWERS, &[1]), 0b101);
        assert!(may_ask(&mut groups, 2));
    }

    #[test]
    fn a_group_is_whole_when_all_who_are_expected_have_sent_or_passed() {
        let mut groups = in_flight(&[0, 1]);
        assert!(!may_ask(&mut groups, 3));
        assert_eq!(arrived(&mut groups, AckFlags::ANSWERS, &[0, 1]), 0b1000);
        groups.sends(1, ASKS);
        groups.sends(3, ASKS);
        assert!(!groups.is_whole());
        groups.sends(0, AckFlags::default());
        assert!(groups.is_whole());
        groups.written();
        assert!(!may_ask(&mut groups, 0));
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
        assert!(!may_ask(&mut groups, 1));
    }

    #[test]
    fn a_shard_that_gave_its_frame_up_does_not_wait_for_it() {
        let mut groups = in_flight(&[1]);
        assert!(may_ask(&mut groups, 1));
    }

    /// So long that the time of a test does not count.
    const ROUND_TRIP: Duration = Duration::from_secs(24_000);

    /// A link that has measured that round trip.
    fn with_round_trip(time: Duration) -> Groups {
        let mut groups = Groups::default();
        groups.pace.record(time, true, Instant::now());
        groups
    }

    /// A distant link whose shard 0 has used up the burst.
    fn after_a_burst() -> Groups {
        let (mut groups, now) = (with_round_trip(ROUND_TRIP), Instant::now() + ROUND_TRIP);
        while groups.may_ask(0, true, || now).0 {
            groups.sends(0, ASKS);
            groups.written();
        }
        groups
    }

    #[test]
    fn an_acknowledgement_measures_the_round_trip() {
        let mut groups = in_flight(&[0]);
        let answer = std::iter::once((0, AckFlags::ANSWERS));
        groups.arrived(answer, Instant::now() + ROUND_TRIP);
        assert_eq!(groups.pace.window(), WINDOW_FRAMES);
    }

    #[test]
    fn a_shard_has_one_frame_in_flight_to_a_near_peer() {
        let mut groups = with_round_trip(Duration::from_micros(100));
        groups.sends(0, ASKS);
        groups.written();
        let later = Instant::now() + ROUND_TRIP;
        assert_eq!(groups.may_ask(0, true, || later), (false, 0));
        assert_eq!(groups.paced_until(), None);
    }

    #[test]
    fn all_shards_that_wait_for_the_spacing_are_admitted_together() {
        let mut groups = after_a_burst();
        assert!(!may_ask(&mut groups, 1));
        let until = groups.paced_until().expect("they wait for the spacing");
        assert_eq!(groups.may_ask(2, false, || until), (true, 0b011));
        groups.sends(2, ASKS);
        groups.written();
        assert!(may_ask(&mut groups, 1), "it has missed its group");
        assert!(!may_ask(&mut groups, 3));
    }

    #[test]
    fn a_peer_that_does_not_answer_gets_no_more_than_the_window() {
        let mut groups = after_a_burst();
        while let Some(until) = groups.paced_until() {
            assert_eq!(groups.admit(|| until), 0b1);
            groups.sends(0, ASKS);
            groups.written();
            assert!(!groups.may_ask(0, true, || until).0);
        }
        assert_eq!(groups.in_flight.len(), WINDOW_FRAMES);
    }
}
