//! The variable `TEST_DEPTH` sets how thorough the tests are: `quick` (the default) for daily work,
//! `merge` for every change, `deep` for long runs. Most tests run at each depth, with
//! different amounts of work.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

/// New seeds begin below this one, so that they are short enough to read.
const FIRST_SEED_MAX: u64 = 1_000_000_000_000;

/// Returns as many seeds as the current depth asks for. They are fixed, but new at `deep`.
pub fn seeds_at_depth(quick: u64, merge: u64, deep: u64) -> Range<u64> {
    let first = at_depth(0, 0, new_seed());
    first..first + at_depth(quick, merge, deep)
}

/// A random seed.
pub fn new_seed() -> u64 {
    RandomState::new().hash_one(0) % FIRST_SEED_MAX
}

/// The value for the current depth.
///
/// # Panics
/// `TEST_DEPTH` has an unknown value.
pub fn at_depth<T>(quick: T, merge: T, deep: T) -> T {
    match std::env::var("TEST_DEPTH").as_deref() {
        Err(_) | Ok("quick") => quick,
        Ok("merge") => merge,
        Ok("deep") => deep,
        Ok(other) => panic!("TEST_DEPTH is quick, merge or deep, not '{other}'"),
    }
}
