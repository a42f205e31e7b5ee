//! One node under test: a process of the built binary, driven through its shell.

use std::fmt;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use serde_json::Value;

use super::process::KillOnDrop;
use super::programs::binary;
use super::sandbox::Sandbox;
use super::shell::{Reply, Shell};
use super::{WAIT_TIMEOUT, lock, wait_for};
use super::{memory, namespaces, reexec};

/// The options of `unshare` for a PID namespace that ends with `unshare` itself.
const OWN_PROCESSES: [&str; 4] = ["--pid", "--fork", "--kill-child", "--mount-proc"];

/// Checks that this user may start a node [in a container](Spec::in_container).
pub fn can_contain() -> Result<(), String> {
    let tried = Command::new("unshare")
        .args(OWN_PROCESSES)
        .arg("true")
        .output();
    match tried.map_err(|error| error.to_string())? {
        tried if tried.status.success() => Ok(()),
        tried => Err(String::from_utf8_lossy(&tried.stderr).trim().to_owned()),
    }
}

/// How a node is started, and restarted.
#[derive(Clone, Debug)]
pub struct Spec {
    pub name: String,
    /// The executable.
    pub program: PathBuf,
    pub listen: Option<SocketAddr>,
    pub options: Vec<String>,
    /// Environment variables in addition to those of the sandbox.
    pub env: Vec<(String, String)>,
    /// The file of the node's network namespace.
    pub namespace: Option<String>,
    /// Whether the program is process 1 of a PID namespace, as in a container. That needs root.
    pub is_first_process: bool,
    /// The test that is re-executed in place of the program, as a node built on the library. It
    /// gets no options, and must number its answers as `--concurrent` does.
    pub test: Option<String>,
}

impl Spec {
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            program: binary().into(),
            listen: None,
            options: Vec::new(),
            env: Vec::new(),
            namespace: None,
            is_first_process: false,
            test: None,
        }
    }

    pub fn listen(mut self, addr: SocketAddr) -> Self {
        self.listen = Some(addr);
        self
    }

    /// The same node, with another executable.
    pub fn program(mut self, program: &Path) -> Self {
        self.program = program.to_owned();
        self
    }

    pub fn option(mut self, option: &str, value: &str) -> Self {
        self.options.extend([option.to_owned(), value.to_owned()]);
        self
    }

    pub fn flag(mut self, flag: &str) -> Self {
        self.options.push(flag.to_owned());
        self
    }

    pub fn env(mut self, variable: &str, value: &str) -> Self {
        self.env.push((variable.to_owned(), value.to_owned()));
        self
    }

    pub fn in_container(mut self) -> Self {
        self.is_first_process = true;
        self
    }

    /// The name without the host.
    pub fn short(&self) -> &str {
        short(&self.name)
    }

    fn has_shell(&self) -> bool {
        !self.options.iter().any(|option| option == "--no-shell")
    }

    pub fn command(&self, sandbox: &Sandbox) -> Command {
        if let Some(test) = &self.test {
            let mut command = sandbox.isolate(reexec::again(test));
            // With more threads, the harness reports a test that runs long amid the answers.
            command.env("RUST_TEST_THREADS", "1");
            command.env(reexec::NODE, &self.name);
            command.envs(self.env.iter().cloned());
            return command;
        }
        let mut command = match &self.namespace {
            Some(file) => sandbox.isolate(namespaces::enter(file, &self.program)),
            None if self.is_first_process => {
                let mut unshare = sandbox.command("unshare");
                unshare.args(OWN_PROCESSES).arg(&self.program);
                unshare
            }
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
pub struct Gone;

/// A running node. Dropping it kills its process.
pub struct Node {
    pub spec: Spec,
    pid: u32,
    process: Mutex<KillOnDrop>,
    pub shell: Shell,
    /// Held while a caller waits for its answer, so that such commands run in order.
    asking: Mutex<()>,
    /// Keeps the sandbox, which holds the node's log, alive.
    _sandbox: Arc<Sandbox>,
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
    pub fn start(sandbox: &Arc<Sandbox>, spec: Spec) -> Self {
        let mut command = spec.command(sandbox);
        if spec.has_shell() && spec.test.is_none() {
            // In this mode, answers and errors go to one stream, and the last line of each is
            // marked.
            command.arg("--concurrent");
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = KillOnDrop::spawn(command.stderr(sandbox.open_log(spec.short())));
        Self {
            spec,
            pid: process.0.id(),
            shell: Shell::of(&mut process.0),
            asking: Mutex::new(()),
            process: Mutex::new(process),
            _sandbox: Arc::clone(sandbox),
        }
    }

    pub fn name(&self) -> &str {
        self.spec.short()
    }

    /// Distinguishes the processes that have run under one name.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    pub fn has_shell(&self) -> bool {
        self.spec.has_shell()
    }

    pub fn addr(&self) -> SocketAddr {
        self.spec
            .listen
            .expect("this node was told where to listen")
    }

    /// Types a line, and waits for the lines of its answer.
    pub fn try_ask(&self, line: &str) -> Result<Vec<String>, Gone> {
        let Reply {
            lines,
            unnumbered,
            is_complete,
            ..
        } = self.exchange(line);
        is_complete
            .then(|| [unnumbered, lines].concat())
            .ok_or(Gone)
    }

    fn exchange(&self, line: &str) -> Reply {
        let _asking = lock(&self.asking);
        let reply = self.shell.request(line).recv_timeout(WAIT_TIMEOUT);
        reply.unwrap_or_else(|_| {
            panic!(
                "{} did not answer '{line}' within {WAIT_TIMEOUT:?}",
                self.name()
            )
        })
    }

    /// Types a line, whatever else is pending. None if the node has exited, or does not answer in
    /// time.
    pub fn ask_within(&self, line: &str, timeout: Duration) -> Option<Vec<String>> {
        self.shell.ask_within(line, timeout)
    }

    pub fn view_within(&self, timeout: Duration) -> Option<View> {
        Some(View::of(&self.ask_within("view", timeout)?))
    }

    /// The lines of a command's answer.
    #[track_caller]
    pub fn lines(&self, line: &str) -> Vec<String> {
        let lines = self.try_ask(line);
        lines.unwrap_or_else(|Gone| panic!("{} ended, and did not answer '{line}'", self.name()))
    }

    /// The answer to a command, which must be one line.
    #[track_caller]
    pub fn ask(&self, line: &str) -> String {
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
    pub fn ask_to_exit(&self, line: &str) -> String {
        let name = self.name();
        assert!(!self.shell.has_ended(), "{name} had ended before '{line}'");
        let reply = self.exchange(line);
        assert!(
            !reply.is_complete,
            "{name} goes on after '{line}': {reply:?}"
        );
        [reply.lines, reply.unnumbered].concat().join("\n")
    }

    pub fn reward(&self, player: &str, amount: i64) -> String {
        self.ask(&format!("reward_player {player} {amount}"))
    }

    /// Creates these players with so many points each.
    #[track_caller]
    pub fn create_players(&self, players: &[String], points: i64) {
        for player in players {
            assert_eq!(self.reward(player, points), points.to_string(), "{player}");
        }
    }

    /// Checks that each of these players has so many points.
    #[track_caller]
    pub fn assert_points(&self, players: &[String], points: i64) {
        for player in players {
            assert_eq!(self.points(player), points, "the points of {player}");
        }
    }

    /// The player's points.
    #[track_caller]
    pub fn points(&self, player: &str) -> i64 {
        let answer = self.reward(player, 0);
        answer
            .parse()
            .unwrap_or_else(|_| panic!("{} says of {player}: {answer}", self.name()))
    }

    pub fn view(&self) -> View {
        View::of(&self.lines("view"))
    }

    /// The text after `key` in a line of the answer to a command.
    pub fn value(&self, command: &str, key: &str) -> Option<String> {
        let lines = self.lines(command);
        let value = lines.iter().find_map(|line| line.strip_prefix(key));
        value.map(str::to_owned)
    }

    /// The rows of a list that this node has reported, such as those of `unreadable list`.
    pub fn own_rows(&self, list: &str) -> Vec<Value> {
        let document: Value = self.ask(&format!("{list} --json")).parse().expect("JSON");
        let rows = document["items"].as_array().expect("a list").iter();
        let is_own = |row: &&Value| row["node"].as_str().map(short) == Some(self.name());
        rows.filter(is_own).cloned().collect()
    }

    /// Each alarm of this node, as its kind and its text.
    pub fn alarms(&self) -> Vec<String> {
        let text = |row: &Value, field: &str| row[field].as_str().expect("a text").to_owned();
        let line = |row| format!("{} {}", text(&row, "kind"), text(&row, "text"));
        self.own_rows("alarm list").into_iter().map(line).collect()
    }

    pub fn counter(&self, name: &str) -> Option<u64> {
        self.value("counters", &format!("{name}: "))?.parse().ok()
    }

    /// The moment before which the node's disk has all changes, by its own counter.
    pub fn synced(&self) -> Option<Instant> {
        let asked = Instant::now();
        // The counter is rounded down.
        asked.checked_sub(Duration::from_millis(self.counter("disk_behind_ms")? + 1))
    }

    /// Locates a player. None if the node cannot answer now, or there is no such player.
    pub fn whereis(&self, player: &str) -> Option<Whereis> {
        Whereis::of(&self.ask(&format!("whereis {player}")))
    }

    /// The names and points of the players on this node.
    pub fn local_players(&self) -> Vec<(String, i64)> {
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
    pub fn signal(&self, signal: Signal) {
        self.signal_without_waiting(signal);
        let is_stopped = |thread: fs::DirEntry| {
            let status = fs::read_to_string(thread.path().join("status"));
            status.is_ok_and(|it| it.contains("State:\tT"))
        };
        if signal == Signal::SIGSTOP {
            super::wait_until("all threads have stopped", || {
                let threads =
                    fs::read_dir(format!("/proc/{}/task", self.pid)).expect("its threads");
                threads.flatten().all(is_stopped)
            });
        }
    }

    pub fn signal_without_waiting(&self, signal: Signal) {
        lock(&self.process).signal(signal);
    }

    /// The resident memory of the process, in bytes.
    pub fn memory(&self) -> u64 {
        memory::bytes(self.pid, "VmRSS").expect("it runs")
    }

    /// Waits until the node's guardian has started, and returns its pid.
    #[track_caller]
    pub fn guardian(&self) -> Pid {
        wait_guarded(self.pid)
    }

    /// For a node in a container: its process 1, and the child of that.
    #[track_caller]
    pub fn init_and_node(&self) -> [Pid; 2] {
        let child = |pid: i32| -> i32 {
            let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
            children
                .expect("it runs")
                .trim()
                .parse()
                .expect("one child")
        };
        let init = child(self.pid.cast_signed());
        [init, child(init)].map(Pid::from_raw)
    }

    /// Kills the process with SIGKILL, and waits for its exit.
    pub fn kill9(&self) {
        lock(&self.process).kill9().expect("a child to kill");
    }

    /// Sends SIGTERM, and waits until the process has ended.
    #[track_caller]
    pub fn terminate(&self) -> ExitStatus {
        self.signal(Signal::SIGTERM);
        self.wait_for_end()
    }

    /// Closes the shell's input.
    pub fn end_input(&self) {
        self.shell.end_input();
    }

    /// None while the process runs.
    pub fn exit_status(&self) -> Option<ExitStatus> {
        lock(&self.process).exit_status()
    }

    /// Waits until the process ends by itself.
    #[track_caller]
    pub fn wait_for_end(&self) -> ExitStatus {
        let what = format!("{} ends", self.name());
        wait_for(&what, || self.exit_status())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!(
                "---- shell of {} (process {}) ----\n{}",
                self.name(),
                self.pid,
                self.shell.transcript()
            );
        }
    }
}

/// The cluster as a node's shell shows it. Names have no hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    pub cluster: String,
    pub epoch: u64,
    pub members: Vec<String>,
    pub state: String,
    pub possible_loss: bool,
}

impl View {
    pub fn of(lines: &[String]) -> Self {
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
pub struct Whereis {
    pub node: String,
    pub keeper: String,
    pub version: u64,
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

/// The guardian of a node's process, once it runs.
pub fn guardian_of(node: u32) -> Option<Pid> {
    let is_guardian = |pid: &i32| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        status.contains(&format!("PPid:\t{node}\n")) && line.contains("--guardian")
    };
    let processes = fs::read_dir("/proc").expect("the processes").flatten();
    let mut pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.find(is_guardian).map(Pid::from_raw)
}

/// Waits until the guardian of a node's process reads its input. Before that, it neither ignores
/// signals nor reports a crash.
#[track_caller]
pub fn wait_guarded(node: u32) -> Pid {
    let is_reading = |guardian: &Pid| {
        let waits_in = fs::read_to_string(format!("/proc/{guardian}/wchan"));
        waits_in.is_ok_and(|function| function.contains("pipe"))
    };
    wait_for("a guardian", || guardian_of(node).filter(is_reading))
}

pub fn short(name: &str) -> &str {
    name.split_once('@').map_or(name, |(short, _)| short)
}
