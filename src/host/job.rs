//! Unix job control: whether this process is a background job, and whether it ignores signals in
//! order to outlive its terminal.

use std::fs;
use std::io;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{getpgrp, tcgetpgrp};
use tokio::signal::unix::SignalKind;

/// How often a background job polls whether it has the terminal.
const FOREGROUND_POLL: Duration = Duration::from_millis(100);

/// Whether the parent made this process ignore a signal, as `nohup` does with SIGHUP, and as
/// scripts do with SIGINT for background jobs. A signal that this process handles is not ignored.
pub(crate) fn ignores(signal: SignalKind) -> bool {
    match fs::read_to_string("/proc/self/status") {
        Ok(status) => has_ignored(&status, signal.as_raw_value()),
        Err(_) => child_ignores(signal.as_raw_value()),
    }
}

/// Whether the terminal at standard input belongs to another job, as after `./start.sh a &`. The
/// system suspends a background job that reads the terminal (SIGTTIN) or changes its settings
/// (SIGTTOU).
pub(crate) fn is_in_background() -> bool {
    // This fails if it is not our controlling terminal, which we can then read. It returns 0 if the
    // foreground job is not visible to this process.
    tcgetpgrp(io::stdin()).is_ok_and(|job| job.as_raw() > 0 && job != getpgrp())
}

/// Blocks a signal, so that it neither suspends nor kills this process. Threads that already run
/// still receive it.
pub(crate) fn block(signal: Signal) {
    // This fails only for a signal that does not exist.
    let _ = SigSet::from(signal).thread_block();
}

/// Blocks until this job is in the foreground, without a timeout.
pub(crate) fn wait_for_foreground() {
    while is_in_background() {
        thread::sleep(FOREGROUND_POLL);
    }
}

/// Suspends this job, as Ctrl-Z does. Returns when it resumes.
pub(crate) fn stop() {
    // The signal goes to the whole process group. Using `kill` of `sh` avoids unsafe code. If it
    // fails, the job keeps running.
    let _ = Command::new("sh")
        .args(["-c", "kill -TSTP 0"])
        .stdin(Stdio::null())
        .status();
}

/// The fallback of [`ignores`] without `/proc`. A child ignores exactly the signals that its parent
/// ignores. So a child sends the signal to itself, and succeeds if it survives.
fn child_ignores(signal: i32) -> bool {
    let mut child = Command::new("sh");
    child.args(["-c", &format!("kill -{signal} $$")]);
    child
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    child.status().is_ok_and(|status| status.success())
}

fn has_ignored(status: &str, signal: i32) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> (signal - 1) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mask_tells_which_signals_are_ignored() {
        let status = "Name:\tx\nSigBlk:\t0000000000000003\nSigIgn:\t0000000000001001\nSigCgt:\t0\n";
        assert!(has_ignored(status, 1));
        assert!(!has_ignored(status, 2));
        assert!(has_ignored(status, 13));
        assert!(!has_ignored("", 1));
    }
}
