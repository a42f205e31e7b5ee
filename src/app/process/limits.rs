//! Checks at startup the resource limits (ulimit) on open files and threads. A node with lower
//! limits fails later, in ways that look like faults of the network or of other nodes.

use std::num::NonZero;
use std::sync::Mutex;
use std::thread;

use nix::sys::resource::{Resource, getrlimit};

/// The minimum number of file descriptors, connections included. A single node uses 15, and each
/// link one more.
const FILES_MIN: u64 = 64;
/// How many threads a node may need besides its workers: for file I/O, name resolution and its
/// guardian.
const EXTRA_THREADS: usize = 8;

/// Checks the limits for a node with that many worker threads. The default is one per processor.
///
/// # Errors
/// Which limit is too low, and how to raise it.
pub(crate) fn check(threads: Option<usize>) -> Result<(), String> {
    let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(now, _)| now);
    if files < FILES_MIN {
        return Err(format!(
            "this process may open only {files} files and connections; raise its limit to 1024 or more: ulimit -n, or LimitNOFILE= of \
             systemd, or --ulimit nofile= of Docker"
        ));
    }
    let workers =
        threads.unwrap_or_else(|| thread::available_parallelism().map_or(1, NonZero::get));
    let needed = workers + EXTRA_THREADS;
    let started = threads_at_once(needed);
    if started < needed {
        return Err(format!(
            "a node with {workers} threads (--threads) has up to {needed}, and the system starts only {started}; raise the limit: \
             ulimit -u, or TasksMax= of systemd, or --pids-limit of Docker"
        ));
    }
    Ok(())
}

/// Spawns up to `most` threads at once, stops them, and returns how many the system allowed. The
/// limit cannot be queried, because it also counts the other processes of the user or the
/// container.
fn threads_at_once(most: usize) -> usize {
    let (all_run, mut started) = (Mutex::new(()), 0);
    thread::scope(|scope| {
        let hold = all_run.lock();
        for _ in 0..most {
            let waits = || drop(all_run.lock());
            if thread::Builder::new().spawn_scoped(scope, waits).is_err() {
                break;
            }
            started += 1;
        }
        drop(hold);
    });
    started
}
