//! One node under test: a process of the built binary, driven through its shell.

use std::collections::VecDeque;
use std::fmt;
use std::fs::{self, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;

use super::sandbox::{KillOnDrop, PROGRAM, Sandbox};
use super::{WAIT_TIMEOUT, wait_for};
use super::{memory, namespaces};

/// How many shell exchanges a failed test prints.
const EXCHANGES_SHOWN: usize = 40;

/// How a node is started, and restarted.
#[derive(Clone, Debug)]
pub(crate) struct Spec {
    pub(crate) name: String,
    /// The executable.
    pub(crate) program: PathBuf,
    pub(crate) listen: Option<SocketAddr>,
    pub(crate) options: Vec<String>,
    /// Environment variables in addition to those of the sandbox.
    pub(crate) env: Vec<(String, String)>,
    /// The file of the node's network namespace.
    pub(crate) namespace: Option<String>,
}

impl Spec {
    pub(crate) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            program: PROGRAM.into(),
            listen: None,
            options: Vec::new(),
            env: Vec::new(),
            namespace: None,
        }
    }

    pub(crate) fn listen(mut self, addr: SocketAddr) -> Self {
        self.listen = Some(addr);
        self
    }

    /// The same node, with another executable.
    pub(crate) fn program(mut self, program: &Path) -> Self {
        self.program = program.to_owned();
        self
    }

    pub(crate) fn option(mut self, option: &str, value: &str) -> Self {
        self.options.extend([option.to_owned(), value.to_owned()]);
        self
    }

    pub(crate) fn flag(mut self, flag: &str) -> Self {
        self.options.push(flag.to_owned());
        self
    }

    pub(crate) fn env(mut self, variable: &str, value: &str) -> Self {
        self.env.push((variable.to_owned(), value.to_owned()));
        self
    }

    /// The name without the host.
    pub(crate) fn short(&self) -> &str {
        short(&self.name)
    }

    fn has_shell(&self) -> bool {
        !self.options.iter().any(|option| option == "--no-shell")
    }

    pub(crate) fn command(&self, sandbox: &Sandbox) -> Command {
        let mut command = match &self.namespace {
            Some(file) => sandbox.isolate(namespaces::enter(file, &self.program)),
            None => sandbox.command(&self.program),
        };
        command
            .args([&self.name, "--log", "info"])
            .args(&self.options)
            .envs(self.env.iter().cloned());
        if let Some(addr) = self.listen {
            command.arg("--listen").arg(addr.to_string());
        }
        // On every second node, players share ractor actors. This must make no observable
        // difference.
        if self.short().bytes().last().is_some_and(|b| b % 2 == 0) {
            command.arg("--share-actors");
        }
        command
    }
}

/// The node's process exited before it answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Gone;

/// A running node. Dropping it kills its process.
pub(crate) struct Node {
    pub(crate) spec: Spec,
    pid: u32,
    process: Mutex<KillOnDrop>,
    shell: Mutex<Shell>,
    /// The last exchanges, printed if the test fails.
    shown: Arc<Mutex<VecDeque<String>>>,
    /// Keeps the sandbox, which holds the node's log, alive.
    _sandbox: Arc<Sandbox>,
}

/// The writing end of a shell. It passes each pending question to the reader thread.
struct Shell {
    stdin: Option<ChildStdin>,
    waiting: Sender<Question>,
    asked: u64,
}

struct Question {
    line: String,
    /// The number of the input line, which prefixes every line of its answer.
    number: u64,
    answer: Sender<Answer>,
}

/// All lines of an answer, or the lines until the process exited.
struct Answer {
    lines: Vec<String>,
    ended: bool,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("spec", &self.spec)
            .field("pid", &self.pid)
            .finish_non_exhaustive()
    }
}

impl Node {
    pub(crate) fn start(sandbox: &Arc<Sandbox>, spec: Spec) -> Self {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(sandbox.log_file(spec.short()))
            .expect("a log file");
        let mut command = spec.command(sandbox);
        if spec.has_shell() {
            // In this mode, answers and errors go to one stream, and the last line of each is
            // marked.
            command.arg("--concurrent");
        }
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .expect("the program starts");
        let (waiting, questions) = channel();
        let shown = Arc::new(Mutex::new(VecDeque::new()));
        let stdout = child.stdout.take().expect("a pipe");
        let name = spec.short().to_owned();
        let transcript = Arc::clone(&shown);
        thread::spawn(move || read_answers(&name, stdout, &questions, &transcript));
        Self {
            spec,
            pid: child.id(),
            shell: Mutex::new(Shell {
                stdin: child.stdin.take(),
                waiting,
                asked: 0,
            }),
            process: Mutex::new(KillOnDrop(child)),
            shown,
            _sandbox: Arc::clone(sandbox),
        }
    }

    pub(crate) fn name(&self) -> &str {
        self.spec.short()
    }

    pub(crate) fn has_shell(&self) -> bool {
        self.spec.has_shell()
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        self.spec
            .listen
            .expect("this node was told where to listen")
    }

    /// Types a line, and waits for the lines of its answer.
    pub(crate) fn try_ask(&self, line: &str) -> Result<Vec<String>, Gone> {
        let Answer { lines, ended } = self.exchange(line)?;
        if ended { Err(Gone) } else { Ok(lines) }
    }

    fn exchange(&self, line: &str) -> Result<Answer, Gone> {
        let (answer, answers) = channel();
        // One question at a time, because the shell would answer concurrent ones in any order.
        let mut shell = lock(&self.shell);
        {
            shell.asked += 1;
            let number = shell.asked;
            let text = format!("{line}\n");
            let stdin = shell.stdin.as_mut().ok_or(Gone)?;
            // The write fails once the process has exited.
            stdin
                .write_all(text.as_bytes())
                .and_then(|()| stdin.flush())
                .map_err(|_| Gone)?;
            shell
                .waiting
                .send(Question {
                    line: line.to_owned(),
                    number,
                    answer,
                })
                .map_err(|_| Gone)?;
        }
        match answers.recv_timeout(WAIT_TIMEOUT) {
            Ok(answer) => Ok(answer),
            Err(RecvTimeoutError::Disconnected) => Err(Gone),
            Err(RecvTimeoutError::Timeout) => {
                panic!(
                    "{} did not answer '{line}' within {WAIT_TIMEOUT:?}",
                    self.name()
                )
            }
        }
    }

    /// The lines of a command's answer.
    #[track_caller]
    pub(crate) fn lines(&self, line: &str) -> Vec<String> {
        let lines = self.try_ask(line);
        lines.unwrap_or_else(|Gone| panic!("{} ended, and did not answer '{line}'", self.name()))
    }

    /// The answer to a command, which must be one line.
    #[track_caller]
    pub(crate) fn ask(&self, line: &str) -> String {
        match <[String; 1]>::try_from(self.lines(line)) {
            Ok([answer]) => answer,
            Err(lines) => panic!(
                "{} answered '{line}' with {lines:?} instead of one line",
                self.name()
            ),
        }
    }

    /// Types a command that ends the shell, and returns its final output.
    #[track_caller]
    pub(crate) fn ask_to_exit(&self, line: &str) -> String {
        match self.exchange(line) {
            Ok(Answer { lines, ended: true }) => lines.join("\n"),
            Ok(Answer {
                lines,
                ended: false,
            }) => panic!("{} goes on after '{line}': {lines:?}", self.name()),
            Err(Gone) => panic!("{} had ended before '{line}'", self.name()),
        }
    }

    pub(crate) fn reward(&self, player: &str, amount: i64) -> String {
        self.ask(&format!("reward_player {player} {amount}"))
    }

    /// The player's points.
    #[track_caller]
    pub(crate) fn points(&self, player: &str) -> i64 {
        let answer = self.reward(player, 0);
        answer
            .parse()
            .unwrap_or_else(|_| panic!("{} says of {player}: {answer}", self.name()))
    }

    pub(crate) fn view(&self) -> View {
        View::of(&self.lines("view"))
    }

    /// Locates a player. None if the node cannot answer now, or there is no such player.
    pub(crate) fn whereis(&self, player: &str) -> Option<Whereis> {
        Whereis::of(&self.ask(&format!("whereis {player}")))
    }

    /// The names and points of the players on this node.
    pub(crate) fn local_players(&self) -> Vec<(String, i64)> {
        let lines = self.lines("local_players");
        if lines == ["(none)"] {
            return Vec::new();
        }
        let player = |line: String| {
            let (name, points) = line.rsplit_once(' ').expect("a name and points");
            (name.to_owned(), points.parse().expect("points"))
        };
        lines.into_iter().map(player).collect()
    }

    /// Sends a signal. After SIGSTOP, waits until all threads have stopped, since they can run on
    /// for a moment on a busy machine.
    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.pid).expect("a process number"));
        // The child has not been reaped, so its pid cannot have been reused.
        signal::kill(pid, signal).expect("a signal to a child");
        let is_stopped = |thread: fs::DirEntry| {
            let status = fs::read_to_string(thread.path().join("status"));
            status.is_ok_and(|it| it.contains("State:\tT"))
        };
        if signal == Signal::SIGSTOP {
            super::wait_until("all threads have stopped", || {
                let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("its threads");
                threads.flatten().all(is_stopped)
            });
        }
    }

    /// The resident memory of the process, in bytes.
    pub(crate) fn memory(&self) -> u64 {
        memory::bytes(self.pid, "VmRSS").expect("it runs")
    }

    /// The pid of the node's guardian.
    #[track_caller]
    pub(crate) fn guardian(&self) -> Pid {
        let processes = fs::read_dir("/proc").expect("the processes").flatten();
        let is_guardian = |pid: &i32| {
            let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
            let parent = stat
                .rsplit(") ")
                .next()
                .and_then(|tail| tail.split(' ').nth(1));
            let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            parent == Some(&self.pid.to_string()) && line.contains("--guardian")
        };
        let mut pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        Pid::from_raw(pids.find(is_guardian).expect("a guardian"))
    }

    /// Kills the process with SIGKILL, and waits for its exit.
    pub(crate) fn kill9(&self) {
        let mut process = lock(&self.process);
        process
            .0
            .kill()
            .and_then(|()| process.0.wait())
            .expect("a child to kill");
    }

    /// Closes the shell's input.
    pub(crate) fn end_input(&self) {
        lock(&self.shell).stdin = None;
    }

    /// Waits until the process ends by itself.
    #[track_caller]
    pub(crate) fn wait_for_end(&self) -> ExitStatus {
        let what = format!("{} ends", self.name());
        wait_for(&what, || {
            lock(&self.process).0.try_wait().expect("its status")
        })
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if thread::panicking() {
            let shown: Vec<String> = lock(&self.shown).iter().cloned().collect();
            eprintln!(
                "---- shell of {} (process {}) ----\n{}",
                self.name(),
                self.pid,
                shown.join("\n")
            );
        }
    }
}

/// Reads the answers, and routes each to its caller.
fn read_answers(
    name: &str,
    stdout: ChildStdout,
    questions: &Receiver<Question>,
    transcript: &Mutex<VecDeque<String>>,
) {
    let show = |question: &str, answer: &[String]| {
        let mut shown = lock(transcript);
        if shown.len() == EXCHANGES_SHOWN {
            shown.pop_front();
        }
        shown.push_back(format!("{name}> {question} => {}", answer.join("\n      ")));
    };
    let mut lines = BufReader::new(stdout).lines().map_while(Result::ok);
    while let Ok(question) = questions.recv() {
        let (more, last) = (
            format!("{}- ", question.number),
            format!("{}: ", question.number),
        );
        let mut answer = Answer {
            lines: Vec::new(),
            ended: false,
        };
        loop {
            let Some(line) = lines.next() else {
                answer.ended = true;
                break;
            };
            if let Some(line) = line.strip_prefix(&last) {
                // A line without a command has an empty answer.
                answer
                    .lines
                    .extend((!line.is_empty()).then(|| line.to_owned()));
                break;
            }
            // The message of a node that leaves has no number.
            let line = line.strip_prefix(&more).unwrap_or(&line);
            answer.lines.push(line.to_owned());
        }
        show(&question.line, &answer.lines);
        // The caller may have given up. Once the output has ended, every question gets an empty
        // answer.
        let _ = question.answer.send(answer);
    }
}

/// The cluster as a node's shell shows it. Names have no hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct View {
    pub(crate) cluster: String,
    pub(crate) epoch: u64,
    pub(crate) members: Vec<String>,
    pub(crate) state: String,
    pub(crate) possible_loss: bool,
}

impl View {
    pub(crate) fn of(lines: &[String]) -> Self {
        let value = |key: &str| {
            let line = lines
                .iter()
                .find_map(|line| line.strip_prefix(key)?.strip_prefix(": "));
            line.unwrap_or_else(|| panic!("no '{key}' in {lines:?}"))
        };
        Self {
            cluster: value("cluster").to_owned(),
            epoch: value("epoch").parse().expect("a number"),
            members: value("members")
                .split(' ')
                .map(|name| short(name).to_owned())
                .collect(),
            state: value("state").to_owned(),
            possible_loss: lines.iter().any(|line| line.starts_with("POSSIBLE LOSS")),
        }
    }
}

/// The location of a player. Names have no hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Whereis {
    pub(crate) node: String,
    pub(crate) keeper: String,
    pub(crate) version: u64,
}

impl Whereis {
    fn of(line: &str) -> Option<Self> {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["node", node, "keeper", keeper, "version", version] => Some(Self {
                node: short(node).to_owned(),
                keeper: short(keeper).to_owned(),
                version: version.parse().ok()?,
            }),
            _ => None,
        }
    }
}

pub(crate) fn short(name: &str) -> &str {
    name.split_once('@').map_or(name, |(short, _)| short)
}

/// Ignores poisoning, so that a test that panicked with a lock held can still print its
/// diagnostics.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
