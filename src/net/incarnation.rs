//! Incarnations: the numbers of a node's lives, and which numbers we believe.
//!
//! A life takes the microseconds of the wall clock as its number, or one more than the latest life that a peer knows. The
//! next life of a name needs a greater number than the last. If peers remembered the greatest possible number, that name
//! would be locked out until all of them had restarted. So the greatest number that we believe grows with the clock.

use std::time::Duration;

use crate::clock;

/// How far a life may be ahead of our clock. We refuse one that is further ahead, and do not remember it. A clock that
/// was never set, or that fell back to its first day, is wrong by less than a century.
const AHEAD_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// The microseconds of the wall clock: most likely greater than the number of any life before. If the clock went back,
/// the peers tell the node the number that they know, and the node takes the next one.
pub(crate) fn now() -> u64 {
    micros(clock::now())
}

/// The greatest number that we believe now.
pub(crate) fn latest() -> u64 {
    now().saturating_add(micros(AHEAD_MAX))
}

/// Whether a life can have that number.
pub(crate) fn is_credible(incarnation: u64) -> bool {
    incarnation <= latest()
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX / 2)
}
