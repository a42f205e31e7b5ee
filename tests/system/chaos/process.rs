//! One node as a process on its own machine. Its shell executes lines concurrently: each request
//! has a number, and its reply may arrive after the caller has moved on.

use std::collections::HashMap;
use std::fs::OpenOptions;
use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdin, ChildStdout, Stdio};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;

use crate::support::WAIT_TIMEOUT;
use crate::support::node::{Spec, View, lock};
use crate::support::sandbox::{KillOnDrop, Sandbox};

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reply {
    /// The caller's tag for the request.
    pub(crate) tag: usize,
    /// None if the process ended first.
    pub(crate) lines: Option<Vec<String>>,
}

type Waiting = Arc<Mutex<Open>>;

#[derive(Default)]
struct Open {
    ended: bool,
    asked: u64,
    questions: HashMap<u64, (usize, Sender<Reply>)>,
}

/// A running node. Dropping it kills its process.
pub(crate) struct Process {
    pub(crate) spec: Spec,
    pid: u32,
    child: Mutex<KillOnDrop>,
    stdin: Mutex<Option<ChildStdin>>,
    waiting: Waiting,
}

impl Process {
    /// Starts the binary, with a deliberate defect if one is named.
    pub(crate) fn start(sandbox: &Sandbox, spec: Spec, defect: Option<&str>) -> Self {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(sandbox.log_file(spec.short()))
            .expect("a log file");
        let mut command = spec.command(sandbox);
        if let Some(defect) = defect {
            // A disk would restore what the defect has lost.
            command.env("STATEKEEPER_DEFECT", defect).arg("--no-disk");
        }
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .expect("the program starts");
        let waiting = Waiting::default();
        let stdout = child.stdout.take().expect("a pipe");
        let answers = Arc::clone(&waiting);
        thread::spawn(move || read_answers(stdout, &answers));
        Self {
            spec,
            pid: child.id(),
            stdin: Mutex::new(child.stdin.take()),
            child: Mutex::new(KillOnDrop(child)),
            waiting,
        }
    }

    pub(crate) fn name(&self) -> &str {
        self.spec.short()
    }

    /// Distinguishes the processes that have run under one name.
    pub(crate) fn pid(&self) -> u32 {
        self.pid
    }

    pub(crate) fn has_ended(&self) -> bool {
        lock(&self.waiting).ended
    }

    /// Sends a request. Exactly one reply, of whatever kind, goes to `to`.
    pub(crate) fn send(&self, line: &str, tag: usize, to: &Sender<Reply>) {
        // Requests are numbered by input line, so they must be written in the order of their
        // numbers.
        let mut stdin = lock(&self.stdin);
        {
            let mut open = lock(&self.waiting);
            if open.ended {
                // The caller may have stopped waiting.
                let _ = to.send(Reply { tag, lines: None });
                return;
            }
            open.asked += 1;
            let number = open.asked;
            open.questions.insert(number, (tag, to.clone()));
        }
        if let Some(stdin) = stdin.as_mut() {
            // If the process has exited, the end of its output reports that.
            let _ = stdin.write_all(format!("{line}\n").as_bytes());
        }
    }

    /// Sends a request, and waits for the lines of the reply, with a timeout.
    pub(crate) fn ask_within(&self, line: &str, timeout: Duration) -> Option<Vec<String>> {
        let (to, replies) = channel();
        self.send(line, 0, &to);
        replies.recv_timeout(timeout).ok()?.lines
    }

    /// Sends a request, and waits for the lines of the reply. None if the process has exited.
    pub(crate) fn ask(&self, line: &str) -> Option<Vec<String>> {
        self.ask_within(line, WAIT_TIMEOUT)
    }

    pub(crate) fn view_within(&self, timeout: Duration) -> Option<View> {
        self.ask_within("view", timeout)
            .map(|lines| View::of(&lines))
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.pid).expect("a process number"));
        // The child has not been reaped, so its pid cannot have been reused.
        signal::kill(pid, signal).expect("a signal to a child");
    }

    /// Kills the process with SIGKILL, and waits for its exit.
    pub(crate) fn kill9(&self) {
        let mut child = lock(&self.child);
        let killed = child.0.kill().and_then(|()| child.0.wait());
        killed.expect("a child to kill");
    }

    /// Whether the process exited successfully. None while it runs.
    pub(crate) fn ended_with(&self) -> Option<bool> {
        let status = lock(&self.child).0.try_wait().expect("its status");
        status.map(|status| status.success())
    }
}

/// Routes each reply to its caller. At the end of the output, notifies all callers that still wait.
fn read_answers(stdout: ChildStdout, waiting: &Mutex<Open>) {
    let mut begun: HashMap<u64, Vec<String>> = HashMap::new();
    for line in BufReader::new(stdout).lines().map_while(Result::ok) {
        // The format is "17- one line", "17: the last one". Only the exit message has no number.
        let digits = line.find(|c: char| !c.is_ascii_digit()).unwrap_or(0);
        let Ok(number) = line[..digits].parse::<u64>() else {
            continue;
        };
        let (mark, text) = line[digits..].split_at(1);
        let lines = begun.entry(number).or_default();
        lines.push(text.trim_start().to_owned());
        if mark == ":"
            && let Some(lines) = begun.remove(&number)
            && let Some((tag, to)) = lock(waiting).questions.remove(&number)
        {
            let lines = Some(lines);
            let _ = to.send(Reply { tag, lines });
        }
    }
    let mut open = lock(waiting);
    open.ended = true;
    for (_, (tag, to)) in open.questions.drain() {
        let _ = to.send(Reply { tag, lines: None });
    }
}
