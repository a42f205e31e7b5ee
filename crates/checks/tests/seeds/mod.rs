//! Chooses the seeds of a test: the same ones in each run, but new ones at the depth `deep`.
//!
//! | variable | meaning |
//! | --- | --- |
//! | `SEED` | the first seed; without `SEEDS`, the only one |
//! | `SEEDS` | how many seeds are run |

use std::ops::Range;

use statekeeper_harness::depth::{at_depth, new_seed};
use statekeeper_harness::skipped::say;

/// The seeds of the calling test: `count` of them, unless the variables say otherwise.
pub(crate) fn choose(count: u64) -> Range<u64> {
    let given = number("SEED");
    let count = number("SEEDS").unwrap_or(if given.is_some() { 1 } else { count });
    let first = given.unwrap_or_else(|| at_depth(1, 1, new_seed()));
    if at_depth(false, false, true) {
        say(&format!(
            "replay all: SEEDS={count} {}\n",
            replay_command(first)
        ));
    }
    first..first + count
}

/// The command that runs the calling test with this seed. Only the thread of a test knows its name.
pub(crate) fn replay_command(seed: u64) -> String {
    format!(
        "SEED={seed} cargo test -p {} --test {} -- --nocapture {}",
        env!("CARGO_PKG_NAME"),
        env!("CARGO_CRATE_NAME"),
        std::thread::current().name().expect("a test has a name"),
    )
}

/// The number in an environment variable, if that is set.
pub(crate) fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    let number = text.parse();
    Some(number.unwrap_or_else(|_| panic!("{name} is a number, not '{text}'")))
}
