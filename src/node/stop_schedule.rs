//! The schedule of a graceful shutdown: how its steps share the stop time.
//!
//! ```text
//!   told to leave                         -9 s       -2 s         -1 s       stop time
//!     │── drain ──│                         │          │            │            │
//!     │── running jobs ─────────────────────│ handover │ checkpoint │ actors end │
//! ```
//! Each mark is a deadline. A step that ends early leaves its time to the next ones.

use std::time::Duration;

/// The part of the stop time that neither the drain nor a job takes by default.
const RESERVE: Duration = Duration::from_secs(9);
/// The least time after the drain. With a drain of 3 s, the 10 s of `docker stop` are enough.
pub(super) const RESERVE_MIN: Duration = Duration::from_secs(7);
/// How long the running attempts have at least, from the request to stop.
pub(super) const FINISH_GRACE: Duration = Duration::from_secs(2);
/// The timeout for saying farewell and closing the network, if the handover has left that much.
/// Anything slower continues in the background.
pub(super) const DEPART_MAX: Duration = Duration::from_secs(1);
/// The timeout for stopping the actors and running the destructors of user code. Anything slower
/// continues in the background.
pub(super) const END_MAX: Duration = Duration::from_secs(1);

/// The times of a node's shutdown. All count from the request to stop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StopSchedule {
    pub(crate) drain: Duration,
    pub(crate) stop_time: Duration,
}

impl StopSchedule {
    /// A node cannot know when its platform kills it, and a kill counts against its jobs as a
    /// crash. So without a `stop_time` it takes only the reserve.
    pub(super) fn new(drain: Duration, stop_time: Option<Duration>) -> Self {
        let stop_time = stop_time.unwrap_or(drain.saturating_add(RESERVE));
        Self { drain, stop_time }
    }

    /// How much longer the jobs may take than by default.
    pub(crate) fn extension(self) -> Duration {
        self.jobs_end().saturating_sub(self.drain.max(FINISH_GRACE))
    }

    /// When the node interrupts its last jobs.
    pub(super) fn jobs_end(self) -> Duration {
        let least = self.drain.max(FINISH_GRACE);
        self.stop_time.saturating_sub(RESERVE).max(least)
    }

    /// When the node stops handing over.
    pub(super) fn handover_end(self) -> Duration {
        self.departure().saturating_sub(DEPART_MAX)
    }

    /// When the node has departed.
    pub(crate) fn departure(self) -> Duration {
        self.stop_time.saturating_sub(END_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_get_the_stop_time_less_the_reserve() {
        for (drain, stop_time, wanted) in [
            (0, None, [2, 7, 8]),
            (3, None, [3, 10, 11]),
            (3, Some(60), [51, 58, 59]),
            (3, Some(10), [3, 8, 9]),
            (0, Some(7), [2, 5, 6]),
        ] {
            let stop_time = stop_time.map(Duration::from_secs);
            let schedule = StopSchedule::new(Duration::from_secs(drain), stop_time);
            let ends = [
                schedule.jobs_end(),
                schedule.handover_end(),
                schedule.departure(),
            ];
            assert_eq!(ends, wanted.map(Duration::from_secs), "{schedule:?}");
        }
    }
}
