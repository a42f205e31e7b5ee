//! Raises the resource limit (ulimit) on open files at startup, and checks it and the one on
//! threads. A node with lower limits fails later, in ways that look like faults of the network or
//! of other nodes.

use std::num::NonZero;
use std::sync::Mutex;
use std::thread;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// The minimum number of file descriptors, connections included. A single node uses 15, and each
/// link one more.
const FILES_MIN: u64 = 64;
/// The soft limits on open files that are tried in turn, each capped at the hard one. macOS refuses
/// the first.
const FILES_WANTED: [u64; 2] = [1 << 20, 10_240];
/// How many threads a node may need besides its workers: for file I/O, name resolution and its
/// guardian. Handlers that compute use further ones only if they can be started.
const EXTRA_THREADS: usize = 8;

/// Checks the limits for a node with that many worker threads. The default is one per processor.
///
/// # Errors
/// Which limit is too low, and how to raise it.
pub(crate) fn check(threads: Option<usize>) -> Result<(), String> {
    let files = raise_files();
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

/// Raises the soft limit on open files, and returns it. systemd and containers keep it at 1,024 for
/// programs that use `select`, and expect the others to raise it.
fn raise_files() -> u64 {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else {
        return u64::MAX;
    };
    let mut wanted = FILES_WANTED.iter().map(|it| hard.min(*it).max(soft));
    let raised = wanted.find(|it| setrlimit(Resource::RLIMIT_NOFILE, *it, hard).is_ok());
    raised.unwrap_or(soft)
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
