//! Configures the memory allocator, so that memory which one thread frees is reusable by all.
//!
//! A node frees most records on another thread than the one that allocated them. By default, glibc
//! and mimalloc keep such memory for that first thread. A node then takes up to twice the size of
//! its records. Both read their options from the environment before `main` runs.

use std::env;
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::sys::signal::Signal;

use super::{executable, job};

/// The options of glibc and of mimalloc. A variable that is already set stays.
const OPTIONS: [(&str, &str); 2] = [
    ("MALLOC_ARENA_MAX", "1"),
    ("MIMALLOC_PAGE_RECLAIM_ON_FREE", "-1"),
];

/// The variable that ends the repetition. glibc removes its own options from the environment of a
/// program with file capabilities.
const IS_CONFIGURED: &str = "STATEKEEPER_HAS_ALLOCATOR_OPTIONS";

/// Re-executes this process with [`OPTIONS`], and with the same pid and arguments. If that fails,
/// the node only uses more memory. Call this before any thread starts.
pub(crate) fn configure() {
    let missing = OPTIONS.into_iter().filter(|it| env::var_os(it.0).is_none());
    let missing = Vec::from_iter(missing);
    if missing.is_empty() || env::var_os(IS_CONFIGURED).is_some() {
        return;
    }
    let mut words = env::args_os();
    let mut again = Command::new(executable::file());
    again.arg0(words.next().unwrap_or_default()).args(words);
    // `exec` returns only on failure, and then a write to a closed pipe would kill the process.
    let _ = again.envs(missing).env(IS_CONFIGURED, "1").exec();
    job::block(Signal::SIGPIPE);
}
