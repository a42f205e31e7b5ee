//! Configures the memory allocator, so that memory which one thread frees is reusable by all.
//!
//! A node frees most records on another thread than the one that allocated them. By default, glibc
//! and mimalloc keep such memory for that first thread. A node then takes up to twice the size of
//! its records. Both read their options from the environment before `main` runs, and nothing else
//! reaches a mimalloc that the application has installed itself.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::{env, fs};

use nix::sys::signal::Signal;

use super::executable;
use crate::host::job;

/// The options of glibc and of mimalloc. A variable that is already set stays.
const OPTIONS: [(&str, &str); 2] = [
    ("MALLOC_ARENA_MAX", "1"),
    ("MIMALLOC_PAGE_RECLAIM_ON_FREE", "-1"),
];

/// The variable that names the added options. It also ends the repetition, since glibc removes its
/// own options from the environment of a program with file capabilities.
const ADDED: &str = "STATEKEEPER_HAS_ALLOCATOR_OPTIONS";

/// Re-executes this process with [`OPTIONS`], and with the same pid and arguments. If that fails,
/// the node only uses more memory. Call this before any thread starts.
pub(crate) fn configure() {
    // This comes first, so that the new image never has a huge page.
    #[cfg(target_os = "linux")]
    disable_huge_pages();
    if let Ok(added) = env::var(ADDED) {
        return hide_from_children(&added);
    }
    let missing = OPTIONS.into_iter().filter(|it| env::var_os(it.0).is_none());
    let missing = Vec::from_iter(missing);
    if missing.is_empty() || is_started_by_loader() {
        return;
    }
    let added = Vec::from_iter(missing.iter().map(|(name, _)| *name)).join(",");
    let mut words = env::args_os();
    let mut again = Command::new(executable::file());
    again.arg0(words.next().unwrap_or_default()).args(words);
    // `exec` returns only on failure, and then a write to a closed pipe would kill the process.
    let _ = again.envs(missing).env(ADDED, added).exec();
    job::block(Signal::SIGPIPE);
}

/// Disables transparent huge pages, since one used byte keeps such a page resident. Children
/// inherit the setting, so it changes only if the host or the allocator would use those pages.
/// A child that needs huge pages can clear it in `Command::pre_exec`.
#[cfg(target_os = "linux")]
fn disable_huge_pages() {
    let read = |file: &str| fs::read_to_string(file).unwrap_or_default();
    let is_always = read("/sys/kernel/mm/transparent_hugepage/enabled").contains("[always]");
    let has_some = read("/proc/self/smaps_rollup")
        .lines()
        .any(|line| line.starts_with("AnonHugePages:") && !line.ends_with(" 0 kB"));
    if is_always || has_some {
        // If a sandbox forbids this, the node only uses more memory.
        let _ = nix::sys::prctl::set_thp_disable(true);
    }
}

/// Removes the added variables, which the allocators have read by now.
#[expect(unsafe_code, reason = "the environment has no lock")]
fn hide_from_children(added: &str) {
    if !fs::read_dir("/proc/self/task").is_ok_and(|threads| threads.count() == 1) {
        return;
    }
    let names = OPTIONS.into_iter().map(|(name, _)| name);
    for name in names.filter(|name| added.contains(name)).chain([ADDED]) {
        // SAFETY: This is the only thread, so nothing reads the environment meanwhile.
        unsafe { env::remove_var(name) };
    }
}

/// Whether the command was `ld.so PROGRAM`. The executable is then the loader, so the process
/// cannot re-execute itself, and its user must set the variables.
fn is_started_by_loader() -> bool {
    let file = executable::file();
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    name.starts_with("ld") && name.contains(".so")
}
