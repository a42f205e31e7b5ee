//! The latency and the errors of loads, for the metrics, the alarms and the pace of background
//! reads.

use std::time::{Duration, Instant};

use crate::protocol::engine::ReadPriority;
use crate::storage::Error;
use crate::vitals::{CallCounts, LoadCounts};

/// Background reads slow down after a client's load has taken so long.
const DELAYED: Duration = Duration::from_millis(20);

/// How long a delayed load slows the background, and a transient error keeps its alarm raised.
const REMEMBERED: Duration = Duration::from_secs(10);

/// The alarm threshold for a client's load.
pub(crate) const SLOW_LOAD: Duration = Duration::from_millis(500);

/// How long a slow load counts. The alarm's delay is longer, so one past load does not raise it.
const SLOW_REMEMBERED: Duration = Duration::from_secs(2);

/// The statistics of one node.
#[derive(Debug, Default)]
pub(crate) struct ReadStats {
    pub(super) counts: LoadCounts,
    /// How many loads of clients are under way, and since when none of them has ended.
    awaited: usize,
    stalled_since: Option<Instant>,
    delayed_at: Option<Instant>,
    slow_at: Option<Instant>,
    transient: Option<(Error, Instant)>,
}

impl ReadStats {
    pub(super) fn new() -> Self {
        let mut stats = Self::default();
        stats.counts.timed = vec![0; CallCounts::TIMES.len() + 1];
        stats
    }

    /// Whether the loads of clients are slow, or hang.
    pub(crate) fn is_slow(&self, now: Instant) -> bool {
        self.slow_at.is_some_and(|at| now - at < SLOW_REMEMBERED)
            || self.stalled_since.is_some_and(|at| now - at > SLOW_LOAD)
    }

    /// The latest transient error, if it is recent.
    pub(crate) fn transient_error(&self, now: Instant) -> Option<&Error> {
        let (error, at) = self.transient.as_ref()?;
        (now - *at < REMEMBERED).then_some(error)
    }

    pub(super) fn delays_clients(&self, now: Instant) -> bool {
        self.delayed_at.is_some_and(|at| now - at < REMEMBERED)
    }

    pub(super) fn begin(&mut self, priority: ReadPriority, now: Instant) {
        if priority == ReadPriority::Client {
            self.awaited += 1;
            self.stalled_since.get_or_insert(now);
        }
    }

    pub(super) fn end(&mut self, priority: ReadPriority, began: Instant, now: Instant) {
        let took = now - began;
        self.counts.timed[CallCounts::TIMES.partition_point(|limit| *limit < took)] += 1;
        self.counts.timed_us += took.as_micros() as u64;
        if priority == ReadPriority::Client {
            self.awaited -= 1;
            self.stalled_since = (self.awaited > 0).then_some(now);
            self.delayed_at = (took > DELAYED).then_some(now).or(self.delayed_at);
            self.slow_at = (took > SLOW_LOAD).then_some(now).or(self.slow_at);
        }
    }

    pub(super) fn record_transient(&mut self, error: Error, now: Instant) {
        self.transient = Some((error, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_slow_loads_of_clients_count_and_only_for_a_while() {
        for (priority, took, is_delayed, is_slow) in [
            (ReadPriority::Client, DELAYED, false, false),
            (ReadPriority::Client, SLOW_LOAD, true, false),
            (ReadPriority::Client, 2 * SLOW_LOAD, true, true),
            (ReadPriority::Background, 2 * SLOW_LOAD, false, false),
        ] {
            let mut stats = ReadStats::new();
            let began = Instant::now();
            let now = began + took;
            stats.begin(priority, began);
            assert_eq!(stats.is_slow(now), is_slow, "while it is under way");
            stats.end(priority, began, now);
            assert_eq!(stats.is_slow(now), is_slow);
            assert_eq!(stats.delays_clients(now), is_delayed);
            assert!(!stats.is_slow(now + SLOW_REMEMBERED));
            assert!(!stats.delays_clients(now + REMEMBERED));
        }
    }

    #[test]
    fn a_transient_error_is_forgotten() {
        let mut stats = ReadStats::new();
        let now = Instant::now();
        stats.record_transient(Error::Unstable, now);
        assert!(stats.transient_error(now).is_some());
        assert!(stats.transient_error(now + REMEMBERED).is_none());
    }
}
