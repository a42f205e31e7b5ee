//! The restart policy of a supervisor, with OTP's names: which actors are restarted, and with what
//! backoff.
//!
//! If a request crashes its actor, that request is at fault, and the actor restarts at once for all
//! other requests. Only an actor that fails to start backs off, and no other actor is affected.
//! OTP's supervisor terminates instead, and takes its other children with it.

use std::time::{Duration, Instant};

/// After which exits an actor is restarted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum RestartKind {
    /// Every exit.
    #[default]
    Permanent,
    /// Only an abnormal one (a panic, a kill).
    Transient,
    /// None: the next request starts the actor again.
    Temporary,
}

/// When an actor is restarted (one-for-one strategy): at once, unless it failed to start.
#[doc(alias = "supervisor", alias = "supervision")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Restart {
    /// Which exits are followed by a restart.
    pub kind: RestartKind,
    /// The backoff after a failed start: [`init`](crate::GenServer::init) panicked, or the backup
    /// cannot be deserialized. It doubles with every further failure, up to `backoff_max`.
    pub backoff_min: Duration,
    /// The longest backoff.
    pub backoff_max: Duration,
}

impl Default for Restart {
    /// Permanent; after a failed start 100 ms, 200 ms, … up to 10 s.
    fn default() -> Self {
        Self {
            kind: RestartKind::Permanent,
            backoff_min: Duration::from_millis(100),
            backoff_max: Duration::from_secs(10),
        }
    }
}

/// What a supervisor does about an exit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RestartDecision {
    /// Restart the actor after this delay.
    Again(Duration),
    /// Leave the actor stopped until the next request.
    Down,
}

/// How an actor ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Exit {
    /// By itself.
    Normal,
    /// By a panic in a handler, or by a kill.
    Crashed,
    /// It failed to start.
    FailedToStart,
}

/// The consecutive failed starts of one actor, for exponential backoff.
#[derive(Debug)]
pub(crate) struct FailedStarts {
    count: u32,
    last: Instant,
}

impl FailedStarts {
    /// None yet.
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            count: 0,
            last: now,
        }
    }

    /// Records that the actor ended at `now`, and decides what to do.
    pub(crate) fn exited(&mut self, now: Instant, policy: &Restart, exit: Exit) -> RestartDecision {
        match policy.kind {
            RestartKind::Permanent => {}
            RestartKind::Transient if exit != Exit::Normal => {}
            RestartKind::Transient | RestartKind::Temporary => return RestartDecision::Down,
        }
        if exit != Exit::FailedToStart || self.are_over(now, policy) {
            self.count = 0;
        }
        if exit != Exit::FailedToStart {
            return RestartDecision::Again(Duration::ZERO);
        }
        let wait = policy.backoff_min.saturating_mul(1 << self.count.min(20));
        self.count += 1;
        self.last = now;
        RestartDecision::Again(wait.min(policy.backoff_max))
    }

    /// Whether the actor has started successfully since its last failure. Otherwise it would have
    /// failed again by now.
    pub(crate) fn are_over(&self, now: Instant, policy: &Restart) -> bool {
        let since = now.saturating_duration_since(self.last);
        self.count == 0 || since > policy.backoff_max * 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waits(exits: &[Exit], policy: &Restart) -> Vec<u128> {
        let mut now = Instant::now();
        let mut starts = FailedStarts::new(now);
        let wait = |exit: &Exit| {
            let RestartDecision::Again(wait) = starts.exited(now, policy, *exit) else {
                unreachable!("it is permanent");
            };
            now += wait;
            wait.as_millis()
        };
        exits.iter().map(wait).collect()
    }

    #[test]
    fn an_actor_that_crashes_on_requests_always_restarts_at_once() {
        let waits = waits(&[Exit::Crashed; 100], &Restart::default());
        assert_eq!(waits, [0; 100]);
    }

    #[test]
    fn an_actor_that_fails_to_start_backs_off_until_it_starts() {
        let policy = Restart::default();
        let waits = waits(
            &[
                &[Exit::FailedToStart; 12][..],
                &[Exit::Crashed, Exit::FailedToStart],
            ]
            .concat(),
            &policy,
        );
        assert_eq!(waits[..5], [100, 200, 400, 800, 1_600]);
        assert_eq!(waits[11..], [policy.backoff_max.as_millis(), 0, 100]);
    }

    #[test]
    fn failed_starts_of_long_ago_are_forgiven() {
        let (policy, now) = (Restart::default(), Instant::now());
        let mut starts = FailedStarts::new(now);
        for _ in 0..5 {
            starts.exited(now, &policy, Exit::FailedToStart);
        }
        assert!(!starts.are_over(now + policy.backoff_max, &policy));
        let later = now + policy.backoff_max * 3;
        assert!(starts.are_over(later, &policy));
        let verdict = starts.exited(later, &policy, Exit::FailedToStart);
        assert_eq!(verdict, RestartDecision::Again(policy.backoff_min));
    }

    #[test]
    fn transient_actors_restart_after_a_crash_only_and_temporary_ones_never() {
        let now = Instant::now();
        let verdict = |kind, exit| {
            let policy = Restart {
                kind,
                ..Restart::default()
            };
            FailedStarts::new(now).exited(now, &policy, exit)
        };
        let at_once = RestartDecision::Again(Duration::ZERO);
        assert_eq!(
            verdict(RestartKind::Transient, Exit::Normal),
            RestartDecision::Down
        );
        assert_eq!(verdict(RestartKind::Transient, Exit::Crashed), at_once);
        assert_eq!(
            verdict(RestartKind::Temporary, Exit::Crashed),
            RestartDecision::Down
        );
    }
}
