//! Child processes with a line-based protocol: this same executable in a role. Also reads their CPU
//! time, memory and traffic from `/proc`.

use std::error::Error;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use tokio::sync::mpsc;

use super::memory;

pub(crate) type Failed = Box<dyn Error + Send + Sync>;
pub(crate) type Res<T> = Result<T, Failed>;

/// The CPU time of one tick in `/proc/PID/stat`, in microseconds. Every Linux has 100 ticks per
/// second.
const TICK_US: u64 = 10_000;

/// A process that answers a line with a line. Dropping this ends it.
pub(crate) struct Process {
    child: Child,
    stdin: Option<ChildStdin>,
    stdout: BufReader<ChildStdout>,
}

impl Process {
    pub(crate) fn start(mut command: Command) -> Res<Self> {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|e| format!("{command:?}: {e}"))?;
        let stdin = child.stdin.take();
        let stdout = BufReader::new(child.stdout.take().ok_or("no output")?);
        let mut process = Self {
            child,
            stdin,
            stdout,
        };
        // Skip the output of the test harness.
        while process.answer()? != "up" {}
        Ok(process)
    }

    pub(crate) fn ask(&mut self, line: &str) -> Res<String> {
        let stdin = self.stdin.as_mut().ok_or("it has ended")?;
        writeln!(stdin, "{line}")?;
        self.answer()
    }

    pub(crate) fn tell(&mut self, line: &str) -> Res<()> {
        Ok(writeln!(
            self.stdin.as_mut().ok_or("it has ended")?,
            "{line}"
        )?)
    }

    pub(crate) fn answer(&mut self) -> Res<String> {
        let mut line = String::new();
        if self.stdout.read_line(&mut line)? == 0 {
            return Err("a process has ended; see above".into());
        }
        Ok(line.trim_end().to_owned())
    }

    pub(crate) fn expect(&mut self, wanted: &str) -> Res<()> {
        let said = self.answer()?;
        if said == wanted {
            return Ok(());
        }
        Err(format!("'{said}' instead of '{wanted}'").into())
    }

    /// Sends a line, and expects the answer `wanted`.
    pub(crate) fn order(&mut self, line: &str, wanted: &str) -> Res<()> {
        self.tell(line)?;
        self.expect(wanted)
            .map_err(|e| format!("{line}: {e}").into())
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill9(&mut self) -> Res<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// The resident memory of the process, in bytes.
    pub(crate) fn resident(&self) -> Res<u64> {
        Ok(memory::bytes(self.child.id(), "VmRSS")?)
    }

    /// The CPU time that the process has used, in microseconds.
    pub(crate) fn cpu_us(&self) -> Res<u64> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.child.id()))?;
        let after = stat.rsplit(") ").next().ok_or("an odd stat")?;
        let fields: Vec<&str> = after.split(' ').collect();
        let (user, system): (u64, u64) = (fields[11].parse()?, fields[12].parse()?);
        Ok((user + system) * TICK_US)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.stdin = None;
        // Kill the process if it does not exit at the end of its input.
        for _ in 0..100 {
            if self.child.try_wait().is_ok_and(|status| status.is_some()) {
                return;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(crate) fn free_port() -> Res<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

/// The total bytes transferred over loopback so far.
pub(crate) fn wire_bytes() -> Res<u64> {
    let devices = fs::read_to_string("/proc/net/dev")?;
    let line = devices
        .lines()
        .find_map(|line| line.trim().strip_prefix("lo:"));
    let bytes = line.and_then(|line| line.split_whitespace().next());
    Ok(bytes.ok_or("no loopback")?.parse()?)
}

/// The lines of standard input, until it ends.
pub(crate) fn lines() -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(16);
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    receiver
}
