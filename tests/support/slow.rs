//! Leaves the slowest scenarios to `TEST_DEPTH=merge`, so that a quick run stays quick.

use std::thread;

use super::depth::at_depth;
use super::skipped::say;

/// Returns from the test at quick depth, and says so. Use it for a test that takes more than ten
/// seconds and cannot be made smaller, if another test of its subject still runs.
macro_rules! skip_at_quick_depth {
    () => {
        if $crate::support::slow::is_skipped() {
            return $crate::support::slow::TestResult::passed();
        }
    };
}
pub(crate) use skip_at_quick_depth;

pub(crate) fn is_skipped() -> bool {
    let is_skipped = at_depth(true, false, false);
    if is_skipped {
        let test = thread::current().name().unwrap_or_default().to_owned();
        say(&format!("SKIPPED without TEST_DEPTH=merge: {test}\n"));
    }
    is_skipped
}

/// What a test returns.
pub(crate) trait TestResult {
    fn passed() -> Self;
}

impl TestResult for () {
    fn passed() {}
}

impl<E> TestResult for Result<(), E> {
    fn passed() -> Self {
        Ok(())
    }
}
