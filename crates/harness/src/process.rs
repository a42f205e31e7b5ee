//! Child processes: the handle that all tests and benchmarks use, and a line-based protocol with
//! this same executable in a role. Also reads CPU time, memory and traffic from `/proc`.

use std::error::Error;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;
use tokio::sync::mpsc;

use super::{memory, wait_for};

pub type Failed = Box<dyn Error + Send + Sync>;
pub type Res<T> = Result<T, Failed>;

/// The CPU time of one tick in `/proc/PID/stat`, in microseconds. Every Linux has 100 ticks per
/// second.
const TICK_US: u64 = 10_000;

/// A child process that is killed when dropped, so it does not outlive its test.
#[derive(Debug)]
pub struct KillOnDrop(pub Child);

impl KillOnDrop {
    #[track_caller]
    pub fn spawn(command: &mut Command) -> Self {
        match command.spawn() {
            Ok(child) => Self(child),
            Err(error) => panic!("{command:?} does not start: {error}"),
        }
    }

    /// Sends a signal. The child must not have been reaped, or its pid may have been reused.
    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.0.id().cast_signed());
        signal::kill(pid, signal).expect("a signal to a child");
    }

    /// Kills the process with SIGKILL, and waits for its exit.
    pub fn kill9(&mut self) -> std::io::Result<()> {
        self.0.kill()?;
        self.0.wait().map(drop)
    }

    /// None while the process runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().expect("its status")
    }

    /// Waits until the process ends by itself.
    #[track_caller]
    pub fn wait_for_end(&mut self) -> ExitStatus {
        wait_for("the process ends", || self.exit_status())
    }

    /// The CPU time that the process has used, in microseconds.
    pub fn cpu_us(&self) -> Res<u64> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.0.id()))?;
        let after = stat.rsplit(") ").next().ok_or("an odd stat")?;
        let fields: Vec<&str> = after.split(' ').collect();
        let (user, system): (u64, u64) = (fields[11].parse()?, fields[12].parse()?);
        Ok((user + system) * TICK_US)
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.kill9();
    }
}

/// A process that answers a line with a line. Dropping this ends it.
pub struct Process {
    pub child: KillOnDrop,
    /// How long an answer may take. Without a limit by default.
    pub timeout: Duration,
    stdin: Option<ChildStdin>,
    answers: Receiver<String>,
}

impl Process {
    pub fn start(mut command: Command) -> Res<Self> {
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = KillOnDrop(child.map_err(|e| format!("{command:?}: {e}"))?);
        let stdout = BufReader::new(child.0.stdout.take().ok_or("no output")?);
        let (to, answers) = channel();
        thread::spawn(move || {
            stdout
                .lines()
                .map_while(Result::ok)
                // The test harness of a child that runs for long says so between its answers.
                .filter(|line| !line.contains(" has been running for over "))
                .try_for_each(|line| to.send(line))
        });
        let mut process = Self {
            stdin: child.0.stdin.take(),
            child,
            timeout: Duration::MAX,
            answers,
        };
        // The test harness prints some lines first.
        while process.answer()? != "up" {}
        Ok(process)
    }

    pub fn ask(&mut self, line: &str) -> Res<String> {
        let stdin = self.stdin.as_mut().ok_or("it has ended")?;
        writeln!(stdin, "{line}")?;
        self.answer()
    }

    pub fn tell(&mut self, line: &str) -> Res<()> {
        Ok(writeln!(
            self.stdin.as_mut().ok_or("it has ended")?,
            "{line}"
        )?)
    }

    pub fn answer(&mut self) -> Res<String> {
        match self.answers.recv_timeout(self.timeout) {
            Ok(line) => Ok(line.trim_end().to_owned()),
            Err(RecvTimeoutError::Timeout) => Err("a process does not answer".into()),
            Err(RecvTimeoutError::Disconnected) => Err("a process has ended; see above".into()),
        }
    }

    pub fn expect(&mut self, wanted: &str) -> Res<()> {
        let said = self.answer()?;
        if said == wanted {
            return Ok(());
        }
        Err(format!("'{said}' instead of '{wanted}'").into())
    }

    /// Sends a line, and expects the answer `wanted`.
    pub fn order(&mut self, line: &str, wanted: &str) -> Res<()> {
        self.tell(line)?;
        self.expect(wanted)
            .map_err(|e| format!("{line}: {e}").into())
    }

    /// Kills the process with SIGKILL.
    pub fn kill9(&mut self) -> Res<()> {
        Ok(self.child.kill9()?)
    }

    /// The resident memory of the process, in bytes.
    pub fn resident(&self) -> Res<u64> {
        Ok(memory::bytes(self.child.0.id(), "VmRSS")?)
    }

    /// The CPU time that the process has used, in microseconds.
    pub fn cpu_us(&self) -> Res<u64> {
        self.child.cpu_us()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.stdin = None;
        // Kill the process if it does not exit at the end of its input.
        for _ in 0..100 {
            if self.child.0.try_wait().is_ok_and(|status| status.is_some()) {
                return;
            }
            thread::sleep(Duration::from_millis(50));
        }
    }
}

pub fn free_port() -> Res<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

/// The total bytes transferred over loopback so far.
pub fn wire_bytes() -> Res<u64> {
    let devices = fs::read_to_string("/proc/net/dev")?;
    let line = devices
        .lines()
        .find_map(|line| line.trim().strip_prefix("lo:"));
    let bytes = line.and_then(|line| line.split_whitespace().next());
    Ok(bytes.ok_or("no loopback")?.parse()?)
}

/// The lines of standard input, until it ends.
pub fn lines() -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(16);
    thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    receiver
}
