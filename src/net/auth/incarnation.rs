//! Incarnation numbers: how a node chooses one, and which ones are credible.
//!
//! A new incarnation takes the wall clock in microseconds as its number, or one more than the
//! latest incarnation that a peer knows. Each incarnation of a name must be greater than the last.
//! If peers remembered the greatest possible number, that name would be locked out until all of
//! them had restarted. So there is an upper bound on credible numbers, which grows with the clock.

use std::time::Duration;

use crate::util::clock;

/// How far an incarnation may be ahead of our clock. One that is further ahead is refused, and not
/// remembered. A clock that was never set, or was reset to its epoch, is wrong by less than a
/// century.
const AHEAD_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// The wall clock in microseconds, which is most likely greater than any earlier incarnation. If
/// the clock went back, the peers report the incarnation that they know, and the node takes the
/// next one.
pub(crate) fn now() -> u64 {
    micros(clock::now())
}

/// The greatest incarnation that is credible now.
pub(crate) fn latest() -> u64 {
    now().saturating_add(micros(AHEAD_MAX))
}

/// Whether an incarnation is within the credible bound.
pub(crate) fn is_credible(incarnation: u64) -> bool {
    incarnation <= latest()
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX / 2)
}
