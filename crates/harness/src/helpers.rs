//! Waits, seeds and the other small functions that most tests use.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use crate::depth::new_seed;
use crate::rng::Rng;
use crate::skipped;

/// The timeout of every wait. It is far more than needed, since the machine may be busy.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// The polling interval for conditions.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits until `condition` holds. On a timeout, panics with `what`.
#[track_caller]
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !condition() {
        assert!(
            Instant::now() < deadline,
            "not within {WAIT_TIMEOUT:?}: {what}"
        );
        thread::sleep(POLL_INTERVAL);
    }
}

/// Like [`wait_until`], in an asynchronous test.
pub async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !condition().await {
        assert!(
            Instant::now() < deadline,
            "not within {WAIT_TIMEOUT:?}: {what}"
        );
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Waits until `look` returns a value. On a timeout, panics with `what`.
#[track_caller]
pub fn wait_for<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let mut found = None;
    wait_until(what, || {
        found = look();
        found.is_some()
    });
    found.expect("it was just found")
}

/// The seed in that variable, or else a random one.
pub fn seed(variable: &str) -> u64 {
    std::env::var(variable).map_or(new_seed(), |seed| seed.parse().expect("a number"))
}

/// An RNG whose seed a failed test prints.
pub fn seeded_rng() -> Rng {
    const SEED: &str = "STATEKEEPER_TEST_SEED";
    let seed = seed(SEED);
    eprintln!("to reproduce these faults: {SEED}={seed}");
    Rng::new(seed)
}

/// Whether that program is on the `PATH`. If not, reports the test as skipped.
pub fn has(program: &str) -> bool {
    let is_there = is_on_path(program);
    if !is_there {
        let test = thread::current().name().unwrap_or_default().to_owned();
        skipped::skipped(&test, &format!("there is no '{program}' on the PATH"));
    }
    is_there
}

pub(crate) fn is_on_path(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|dir| dir.join(program).is_file())
}

/// Ignores poisoning, so that a test that panicked with a lock held can still print its
/// diagnostics.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
