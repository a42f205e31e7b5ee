//! The binary's memory allocator (mimalloc), and the re-exec that configures it.

use std::env;
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::sys::signal::Signal;

use crate::app::internal::{block_signal, executable};

/// The binary allocates many small states and messages, which most allocators are slow at.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Makes memory that another thread frees in a once-full page reusable by any thread. By default it
/// waits for the thread that owned the page, which may never allocate again. Without this option a
/// node retains half of the memory of passivated players: see `benches/memory.rs`.
const RECLAIM: (&str, &str) = ("MIMALLOC_PAGE_RECLAIM_ON_FREE", "-1");

/// Applies [`RECLAIM`]. The allocator reads its options from the environment before `main` runs, so
/// the process re-executes itself with the same pid and arguments. If that fails, the node only
/// uses more memory. Call this before any thread starts.
pub(crate) fn reexec_with_reclaim() {
    let (name, value) = RECLAIM;
    // These need little memory, and scripts and probes wait for them.
    let is_tool = env::args_os()
        .nth(1)
        .is_some_and(|word| word == "--remsh" || word == "status");
    if is_tool || env::var_os(name).is_some() {
        return;
    }
    let mut words = env::args_os();
    let mut again = Command::new(executable());
    again.env(name, value);
    if let Some(own_name) = words.next() {
        again.arg0(own_name);
    }
    // `exec` returns only on failure, and then a write to a closed pipe would kill the process.
    let _ = again.args(words).exec();
    block_signal(Signal::SIGPIPE);
}
