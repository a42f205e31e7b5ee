//! Signal handling for graceful shutdown: SIGINT, SIGTERM and SIGHUP.
//!
//! One shutdown request often arrives as several signals. A closing terminal sends SIGHUP both to
//! the shell, which forwards it, and to the foreground job. systemd sends SIGTERM, and SIGHUP right
//! after it. A wrapper forwards a Ctrl-C that the terminal has sent to both processes. So the first
//! signal makes the node leave, and those that accompany it are ignored.

use std::future::pending;
use std::io;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;

use crate::host::job;

/// Shells report a process killed by a signal with this exit code plus the signal's number.
pub(crate) const KILLED: i32 = 128;
/// The debounce window: signals of one kind within it count as one request. The last one may be
/// late on a busy machine.
const DEBOUNCE: Duration = Duration::from_secs(1);

/// Receives SIGINT, SIGTERM and SIGHUP, which do not kill the process while this exists. A SIGINT
/// or SIGHUP that was ignored at startup stays ignored.
#[derive(Debug)]
pub(crate) struct Signals {
    interrupt: Option<Signal>,
    terminate: Signal,
    hangup: Option<Signal>,
    /// The last signal, and when it came.
    last: Option<(Received, Instant)>,
}

impl Signals {
    /// Receives these signals from now on; earlier ones are not seen.
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            interrupt: unless_ignored(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: unless_ignored(SignalKind::hangup())?,
            last: None,
        })
    }

    /// Waits for the next signal. Cancel safe.
    pub(crate) async fn any(&mut self) -> Received {
        let received = tokio::select! {
            () = next(&mut self.interrupt) => Received::Interrupt,
            _ = self.terminate.recv() => Received::Terminate,
            () = next(&mut self.hangup) => Received::Hangup,
        };
        self.last = Some((received, Instant::now()));
        received
    }

    /// During a graceful shutdown: waits for a request to exit at once. That is a second Ctrl-C or
    /// a second SIGTERM, some time after the first. SIGHUP never forces an exit.
    pub(crate) async fn forced_exit(&mut self) -> Received {
        let mut firsts: Vec<(Received, Instant)> = self.last.into_iter().collect();
        loop {
            let received = self.any().await;
            let first = firsts.iter().find(|(kind, _)| *kind == received);
            match (received, first) {
                (Received::Hangup, _) => {}
                (_, None) => firsts.push((received, Instant::now())),
                (_, Some((_, first))) if first.elapsed() < DEBOUNCE => {}
                (_, Some(_)) => return received,
            }
        }
    }

    /// Discards each SIGINT so far, because it was not a shutdown request.
    pub(crate) fn forget_interrupts(&mut self) -> io::Result<()> {
        if self.interrupt.is_some() {
            self.interrupt = Some(signal(SignalKind::interrupt())?);
        }
        self.last
            .take_if(|(received, _)| *received == Received::Interrupt);
        Ok(())
    }
}

fn unless_ignored(kind: SignalKind) -> io::Result<Option<Signal>> {
    if job::ignores(kind) {
        return Ok(None);
    }
    signal(kind).map(Some)
}

async fn next(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => drop(signal.recv().await),
        None => pending().await,
    }
}

/// A received signal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Received {
    /// SIGINT: a Ctrl-C that the line editor did not handle, or a signal sent directly.
    Interrupt,
    /// SIGTERM: a request to shut down.
    Terminate,
    /// SIGHUP: the terminal is gone.
    Hangup,
}

impl Received {
    /// The exit code of a process that exits at once on this signal.
    pub(crate) fn code(self) -> i32 {
        let kind = match self {
            Self::Interrupt => SignalKind::interrupt(),
            Self::Terminate => SignalKind::terminate(),
            Self::Hangup => SignalKind::hangup(),
        };
        KILLED + kind.as_raw_value()
    }
}
