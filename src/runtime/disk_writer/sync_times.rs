//! The latency of the latest fsyncs, for a metric and the alarm about a slow disk.

use std::time::{Duration, Instant};

/// The alarm threshold for the latency.
pub(crate) const SLOW_SYNC: Duration = Duration::from_secs(1);

/// How many fsyncs count.
const SAMPLES: usize = 5;

/// How long they count after the last one. An idle node makes none.
const REMEMBERED: Duration = Duration::from_secs(60);

/// The fsyncs of one node's checkpoints and group commits.
#[derive(Debug, Default)]
pub(super) struct SyncTimes {
    latest: [Duration; SAMPLES],
    running_since: Option<Instant>,
    ended_at: Option<Instant>,
}

impl SyncTimes {
    pub(super) fn begin(&mut self, now: Instant) {
        self.running_since = Some(now);
    }

    pub(super) fn end(&mut self, now: Instant) {
        if let Some(began) = self.running_since.take() {
            self.latest.rotate_right(1);
            self.latest[0] = now - began;
            self.ended_at = Some(now);
        }
    }

    /// The median of the latest fsyncs, or the age of the running one if that is more.
    pub(super) fn latency(&self, now: Instant) -> Duration {
        let mut sorted = self.latest;
        sorted.sort_unstable();
        let is_recent = self.ended_at.is_some_and(|at| now - at < REMEMBERED);
        let median = is_recent.then_some(sorted[SAMPLES / 2]);
        let age = self.running_since.map(|began| now - began);
        median.max(age).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_fsyncs_neither_begin_nor_end_a_slow_phase() {
        let mut times = SyncTimes::default();
        let mut now = Instant::now();
        for (took, median) in [(2, 0), (2, 0), (2, 2), (0, 2), (9, 2)] {
            times.begin(now);
            now += Duration::from_secs(took);
            assert!(times.latency(now).as_secs() >= took);
            times.end(now);
            assert_eq!(times.latency(now).as_secs(), median);
        }
        assert_eq!(times.latency(now + REMEMBERED), Duration::ZERO);
    }
}
