//! A minimal init process, which gives a node in a container its fast failover.
//!
//! When process 1 of a container ends, the kernel kills all its other processes. So if the node is
//! process 1, its guardian dies with it, and the other members must wait for its lease to expire.
//! The usual init programs do not help, since they exit as soon as their child has.
//!
//! ```text
//!   init (process 1) ── signals ─▶ node ── will ─▶ guardian
//!     └─ exits with the node's code, once the guardian has sent its death notice
//! ```

use std::env;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use futures_util::future::select_all;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustix::process::{WaitOptions, wait};
use tokio::signal::unix::{self, SignalKind, signal};
use tokio::time::timeout;

use super::executable;
use crate::host::job;
use crate::host::signals::KILLED;

/// The variable that tells a node that its parent is this init process.
const IS_CHILD: &str = "STATEKEEPER_HAS_INIT";
/// The signals that are passed on to the node.
const FORWARDED: [Signal; 6] = [
    Signal::SIGTERM,
    Signal::SIGINT,
    Signal::SIGHUP,
    Signal::SIGQUIT,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
];
/// How long other processes may outlive the node. A guardian notifies all members at once, so only
/// its retries for an unreachable member are cut off.
const LINGER_MAX: Duration = Duration::from_secs(1);

/// Whether this process is the node of a container, with or without an init process of ours.
pub(crate) fn is_container() -> bool {
    is_first_process() || env::var_os(IS_CHILD).is_some()
}

/// Whether this is process 1.
pub(crate) fn is_first_process() -> bool {
    std::process::id() == 1
}

/// Runs this executable again with the same arguments, as a child. Forwards signals to it, reaps
/// orphans, and returns its exit code.
pub(crate) async fn run() -> io::Result<u8> {
    // Listen first: the kernel drops the signals that process 1 does not handle.
    let mut ended = signal(SignalKind::child())?;
    let mut forwarded = Vec::new();
    for number in FORWARDED {
        let kind = SignalKind::from_raw(number as i32);
        // The child must inherit that a signal is ignored.
        if !job::ignores(kind) {
            forwarded.push((number, signal(kind)?));
        }
    }
    let mut words = env::args_os();
    let mut command = Command::new(executable::file());
    command.arg0(words.next().unwrap_or_default()).args(words);
    let node = Pid::from_raw(command.env(IS_CHILD, "1").spawn()?.id().cast_signed());
    let mut code = None;
    let code = loop {
        reap(node, &mut code);
        if let Some(code) = code {
            break code;
        }
        tokio::select! {
            _ = ended.recv() => {}
            // This fails only if the node has just ended.
            received = next(&mut forwarded), if !forwarded.is_empty() => drop(kill(node, received)),
        }
    };
    let all_ended = async {
        while reap(node, &mut None) {
            ended.recv().await;
        }
    };
    let _ = timeout(LINGER_MAX, all_ended).await;
    Ok(code)
}

async fn next(signals: &mut [(Signal, unix::Signal)]) -> Signal {
    let waits = signals.iter_mut().map(|(number, signal)| {
        Box::pin(async move {
            signal.recv().await;
            *number
        })
    });
    select_all(waits).await.0
}

/// Reaps all children that have ended, and sets `code` if `node` is one of them. Returns whether a
/// child still runs.
fn reap(node: Pid, code: &mut Option<u8>) -> bool {
    loop {
        // nix's `waitpid` fails for a child that a real-time signal has killed.
        match wait(WaitOptions::NOHANG) {
            Ok(None) => return true,
            Ok(Some((pid, status))) if pid.as_raw_nonzero().get() == node.as_raw() => {
                let killed = status.terminating_signal().map(|by| KILLED + by);
                *code = killed.or(status.exit_status()).map(|it| it as u8);
            }
            Ok(Some(_)) => {}
            Err(_) => return false,
        }
    }
}
