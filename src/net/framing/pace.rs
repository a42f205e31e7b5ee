//! Sizes the window of a link by its round-trip time, and spaces the groups of frames within it.
//!
//! The *least* round-trip time measures the distance, and sizes the window. If the smoothed time is
//! over twice that, the peer is busy rather than distant. The link is then stop-and-wait, so that
//! its batches grow. Without spacing, a burst would use up the window at once, and the next write
//! would wait for a whole round trip.

use std::time::Duration;

use tokio::time::Instant;

use crate::protocol::shard::WINDOW_FRAMES;

/// The least mean time between two groups in flight. Below twice this round-trip time, a link is
/// stop-and-wait: a further packet would cost more time than it saves.
const SPACING_MIN: Duration = Duration::from_micros(200);

/// How many groups may leave without a pause (the size of the token bucket).
const BURST: u32 = 4;

/// After this time, a longer round trip replaces the least one, since the route may have changed.
const ESTIMATE_LIFETIME: Duration = Duration::from_secs(30);

/// For this long after a timeout, no round trip counts. A late acknowledgement would be taken for
/// that of a younger group.
const DISTRUST_TIME: Duration = Duration::from_secs(5);

/// The round-trip time of one link, and its token bucket.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    /// The least round-trip time, and when it was measured.
    least: Option<(Duration, Instant)>,
    /// The moving average of the round-trip times.
    smoothed: Duration,
    /// How many groups leave in one round trip, if that is more than one.
    per_round_trip: Option<u32>,
    /// When the next token is available.
    next_at: Option<Instant>,
    distrusted_until: Option<Instant>,
}

impl Pace {
    /// Records the round-trip time of a group. `was_alone`: it has not queued behind another.
    pub(super) fn record(&mut self, time: Duration, was_alone: bool, now: Instant) {
        if self.distrusted_until >= Some(now) {
            return;
        }
        let is_replaced = |&(least, at): &(_, Instant)| {
            time <= least || was_alone && now - at > ESTIMATE_LIFETIME
        };
        let kept = self.least.filter(|it| !is_replaced(it));
        let (least, _) = *self.least.insert(kept.unwrap_or((time, now)));
        // A single stall must not close the window.
        self.smoothed = (self.smoothed * 7 + time.min(least * 4)) / 8;
        let count = least.div_duration_f32(SPACING_MIN) as u32;
        let is_distant = count > 1 && self.smoothed <= least * 2;
        self.per_round_trip = is_distant.then_some(count.min(WINDOW_FRAMES as u32 - BURST));
    }

    /// Records that a frame has timed out.
    pub(super) fn time_out(&mut self, now: Instant) {
        self.distrusted_until = Some(now + DISTRUST_TIME);
    }

    /// The most groups in flight.
    pub(super) fn window(&self) -> usize {
        self.per_round_trip.map_or(1, |it| (it + BURST) as usize)
    }

    /// When the next group may follow those in flight. None if it may at any time.
    pub(super) fn next_at(&self) -> Option<Instant> {
        self.next_at
    }

    /// Takes a token, if there is one.
    pub(super) fn take_token(&mut self, now: Instant) -> bool {
        let (Some((least, _)), Some(count)) = (self.least, self.per_round_trip) else {
            return false;
        };
        if self.next_at > Some(now) {
            return false;
        }
        let spacing = least / count;
        let full_since = now.checked_sub(spacing * (BURST - 1)).unwrap_or(now);
        self.next_at = Some(self.next_at.map_or(full_since, |it| it.max(full_since)) + spacing);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn only_a_long_round_trip_opens_a_window() {
        let (mut pace, now) = (Pace::default(), Instant::now());
        assert_eq!(pace.window(), 1);
        for (time, window) in [(40 * MS, WINDOW_FRAMES), (MS, 9), (MS / 3, 1), (40 * MS, 1)] {
            (0..50).for_each(|_| pace.record(time, true, now));
            assert_eq!(pace.window(), window, "{time:?}");
        }
    }

    #[test]
    fn the_window_is_closed_while_the_peer_is_busy() {
        let (mut pace, now) = (Pace::default(), Instant::now());
        let phases = [(50, MS, 9), (1, 100 * MS, 9), (10, 3 * MS, 1), (10, MS, 9)];
        for (count, time, window) in phases {
            (0..count).for_each(|_| pace.record(time, true, now));
            assert_eq!(pace.window(), window, "{count} of {time:?}");
        }
    }

    #[test]
    fn an_old_estimate_gives_way_to_a_group_that_was_alone() {
        let (mut pace, now) = (Pace::default(), Instant::now());
        pace.record(MS / 10, true, now);
        let later = now + 2 * ESTIMATE_LIFETIME;
        pace.record(40 * MS, false, later);
        assert_eq!(pace.window(), 1);
        pace.record(40 * MS, true, later);
        assert_eq!(pace.window(), WINDOW_FRAMES);
    }

    #[test]
    fn a_late_acknowledgement_closes_no_window() {
        let (mut pace, now) = (Pace::default(), Instant::now());
        pace.record(40 * MS, true, now);
        pace.time_out(now);
        pace.record(MS / 10, false, now + MS);
        assert_eq!(pace.window(), WINDOW_FRAMES);
    }

    #[test]
    fn groups_are_spaced_after_a_burst() {
        let (mut pace, now) = (Pace::default(), Instant::now());
        pace.record(12 * MS, true, now);
        let mut tokens = |at| std::iter::from_fn(|| pace.take_token(at).then_some(())).count();
        assert_eq!(tokens(now), BURST as usize);
        assert_eq!(tokens(now + MS / 2), 0);
        assert_eq!(tokens(now + MS), 1);
        assert_eq!(tokens(now + 100 * MS), BURST as usize);
    }
}
