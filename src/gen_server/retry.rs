//! Retries of one call: the state that its tries share, and the exponential backoff between them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use crate::call::CallId;
use crate::error::{CallError, Outcome};
use crate::protocol::dedup::{CallHash, IdStamp, REMEMBERED_MS};
use crate::protocol::types::RequestId;

/// The longest retry period. It leaves the last try a minute to reach an actor that still remembers
/// the id.
pub(super) const RETRIES_MAX: Duration = Duration::from_millis(REMEMBERED_MS - 60_000);

const BACKOFF_FIRST_MS: u64 = 10;
const BACKOFF_MAX_MS: u64 = 1_000;
const OVERLOAD_BACKOFF_MAX_MS: u64 = 5_000;

/// The tries that share one client id.
pub(super) struct Tries {
    pub(super) id: RequestId,
    /// None if the caller has chosen the id.
    pub(super) stamp: Option<IdStamp>,
    pub(super) call_hash: CallHash,
    /// Whether some try may have been carried out.
    is_outcome_unknown: AtomicBool,
    /// The time that a handler may have seen. 0 if no try has reached one.
    made_ms: AtomicU64,
}

impl Tries {
    pub(super) fn new(id: RequestId) -> Self {
        Self {
            id,
            call_hash: CallHash::default(),
            stamp: None,
            is_outcome_unknown: AtomicBool::new(false),
            made_ms: AtomicU64::new(0),
        }
    }

    pub(super) fn with_id(id: CallId) -> Self {
        Self {
            stamp: id.stamp(),
            ..Self::new(id.into())
        }
    }

    /// The timestamp for the next try: the one that a handler may have seen, as long as the id is
    /// remembered.
    pub(super) fn time(&self, now_ms: u64) -> u64 {
        let made_ms = self.made_ms.load(Relaxed);
        match made_ms > 0 && now_ms.abs_diff(made_ms) < REMEMBERED_MS {
            true => made_ms,
            false => now_ms,
        }
    }

    /// Records that a try begins, with this timestamp.
    pub(super) fn begin(&self, made_ms: u64) -> InFlightTry<'_> {
        InFlightTry(Some((self, made_ms)))
    }

    /// Whether some try may have been carried out.
    pub(super) fn is_outcome_unknown(&self) -> bool {
        self.is_outcome_unknown.load(Relaxed)
    }

    pub(super) fn answered(&self) {
        self.is_outcome_unknown.store(false, Relaxed);
    }

    /// Records the error of a try, and returns the error for the client. If an earlier try may have
    /// been carried out, only a permanent error from the actor itself resolves the uncertainty.
    /// `by_actor` is whether the error is an outcome from the actor.
    pub(super) fn failed(&self, error: CallError, by_actor: bool, made_ms: u64) -> CallError {
        let is_unknown = error.outcome() == Outcome::Unknown;
        if is_unknown || by_actor {
            self.made_ms.store(made_ms, Relaxed);
        }
        if is_unknown || by_actor && !error.is_temporary() {
            self.is_outcome_unknown.store(is_unknown, Relaxed);
        } else if self.is_outcome_unknown() {
            return CallError::Lost;
        }
        error
    }
}

/// A try in flight. If its client drops it, the call continues, and its outcome is unknown.
pub(super) struct InFlightTry<'a>(Option<(&'a Tries, u64)>);

impl InFlightTry<'_> {
    pub(super) fn end(mut self) {
        self.0 = None;
    }
}

impl Drop for InFlightTry<'_> {
    fn drop(&mut self) {
        if let Some((tries, made_ms)) = self.0 {
            tries.failed(CallError::Lost, false, made_ms);
        }
    }
}

/// Exponential backoff: the pause after `before` earlier pauses. It doubles up to a limit. Half of
/// it is random jitter, so that clients do not retry in lockstep.
pub(super) fn backoff(before: u32, random: u128) -> Duration {
    backoff_up_to(BACKOFF_MAX_MS, before, random)
}

/// The pause after `before` earlier refusals for overload. It grows faster and further, since each
/// try adds to that overload.
pub(super) fn overload_backoff(before: u32, random: u128) -> Duration {
    backoff_up_to(OVERLOAD_BACKOFF_MAX_MS, before.saturating_mul(2), random)
}

fn backoff_up_to(max_ms: u64, doublings: u32, random: u128) -> Duration {
    let half = BACKOFF_FIRST_MS
        .saturating_mul(2_u64.saturating_pow(doublings))
        .min(max_ms)
        / 2;
    Duration::from_millis(half + random as u64 % half)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tries_share_the_time_that_a_handler_may_have_seen() {
        let tries = Tries::new(RequestId(1));
        assert_eq!(tries.failed(CallError::Alone, false, 10), CallError::Alone);
        assert_eq!(tries.time(20), 20);
        tries.failed(CallError::Lost, false, 20);
        assert_eq!(tries.failed(CallError::Alone, false, 20), CallError::Lost);
        assert_eq!(tries.time(30), 20);
        assert_eq!(tries.time(20 + REMEMBERED_MS), 20 + REMEMBERED_MS);
    }

    #[test]
    fn pauses_after_overload_grow_up_to_five_seconds() {
        let shortest = [0, 1, 2, 5, u32::MAX].map(|before| overload_backoff(before, 0).as_millis());
        assert_eq!(shortest, [5, 20, 80, 2_500, 2_500]);
    }

    #[test]
    fn pauses_grow_up_to_a_second() {
        let shortest = [0, 1, 2, 7, u32::MAX].map(|before| backoff(before, 0).as_millis());
        assert_eq!(shortest, [5, 10, 20, 500, 500]);
        assert_eq!(backoff(u32::MAX, 999).as_millis(), 999);
    }
}
