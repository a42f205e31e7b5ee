//! Tests of the simulator: it finds the bugs of an application, and reports no false positives.

mod deadlines;
mod handles;
mod mistakes;
mod runs;
mod theatre;

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use statekeeper_harness::depth::seeds_at_depth;

use crate::actors::Res;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

/// The seeds that a correct application must pass.
fn seeds() -> Range<u64> {
    seeds_at_depth(20, 60, 300)
}

/// The message of a run that must fail with these words.
#[track_caller]
fn fails_with(words: &[&str], run: impl FnOnce()) -> String {
    let panic = catch_unwind(AssertUnwindSafe(run)).expect_err("the run fails");
    let message = *panic.downcast::<String>().expect("it has a message");
    for word in words {
        assert!(message.contains(word), "no '{word}' in: {message}");
    }
    message
}
