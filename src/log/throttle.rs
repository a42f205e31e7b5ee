//! A log rate limiter: at most one line per interval, whatever its text. Use it for lines that
//! others can trigger at will, so that a hostile peer cannot fill the log. For lasting conditions,
//! use [`Repeats`](super::repeats::Repeats).

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The default for the minimum interval between two lines.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The rate limiter for one kind of log line.
#[derive(Debug)]
pub(crate) struct Throttle {
    start: Instant,
    interval_ms: u64,
    /// When the next line may be logged, in milliseconds since `start`.
    next_ms: AtomicU64,
    suppressed: AtomicU64,
    total: AtomicU64,
}

impl Default for Throttle {
    fn default() -> Self {
        Self::every(INTERVAL_MIN)
    }
}

impl Throttle {
    /// A limiter that passes one line per `interval`.
    pub(crate) fn every(interval: Duration) -> Self {
        Self {
            start: Instant::now(),
            interval_ms: interval.as_millis() as u64,
            next_ms: AtomicU64::new(0),
            suppressed: AtomicU64::new(0),
            total: AtomicU64::new(0),
        }
    }

    /// The number of lines so far, logged or suppressed.
    pub(crate) fn total(&self) -> u64 {
        self.total.load(Relaxed)
    }

    /// Returns `Some(n)` if a line may be logged now, where `n` is the number suppressed since the
    /// last one.
    pub(crate) fn pass(&self) -> Option<u64> {
        self.total.fetch_add(1, Relaxed);
        let now = u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX);
        let next = self.next_ms.load(Relaxed);
        if now < next
            || self
                .next_ms
                .compare_exchange(next, now + self.interval_ms, Relaxed, Relaxed)
                .is_err()
        {
            self.suppressed.fetch_add(1, Relaxed);
            return None;
        }
        Some(self.suppressed.swap(0, Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_line_within_a_second_is_suppressed() {
        let throttle = Throttle::default();
        assert_eq!(throttle.pass(), Some(0));
        assert_eq!(throttle.pass(), None);
        throttle.next_ms.store(0, Relaxed);
        assert_eq!(throttle.pass(), Some(1));
    }
}
