//! Reports the tests that this machine cannot run, and fails them in CI.

use std::io::Write;

/// Reports that something is not tested here, and why.
///
/// # Panics
/// The variable `CI` is set: no test may be skipped there.
pub fn skipped(what: &str, reason: &str) {
    say(&format!("\nSKIPPED, {what}: {reason}\n\n"));
    assert!(
        std::env::var_os("CI").is_none(),
        "under CI nothing may be skipped: {what}"
    );
}

/// Prints a text, also if the test passes.
pub fn say(text: &str) {
    // The test runner would capture the output of a print macro.
    let _ = std::io::stderr().write_all(text.as_bytes());
}
