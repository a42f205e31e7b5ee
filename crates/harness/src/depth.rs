//! The variable `TEST_DEPTH` sets how thorough the tests are: `quick` (the default) for daily work,
//! `merge` for every change, `deep` for long runs. Most tests run at each depth, with
//! different amounts of work.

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
