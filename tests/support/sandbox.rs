//! Test isolation: the processes of each test get their own directories and loopback address.

use std::fs::{self, File};
use std::io::{Read, Seek, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use tempfile::TempDir;

use super::process::KillOnDrop;
use super::skipped::skipped;
use super::{wait_for, wait_until};

/// The built binary.
pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_statekeeper");
/// How many lines of each log a failed test shows.
const LOG_SHOWN: usize = 120;

/// The built example `bank`, a program on the entry point.
pub(crate) fn bank() -> &'static Path {
    static BANK: OnceLock<PathBuf> = OnceLock::new();
    BANK.get_or_init(|| example("bank", "examples/bank.rs"))
}

/// A built example. `cargo test` builds it, but not with `--test`. So it is built here if it is
/// missing or older than a source file.
pub(crate) fn example(name: &str, source: &str) -> PathBuf {
    let binary = Path::new(PROGRAM).with_file_name("examples").join(name);
    let in_crate = |program| {
        let mut command = Command::new(program);
        command.current_dir(env!("CARGO_MANIFEST_DIR"));
        command
    };
    let mut newer = in_crate("find");
    newer
        .args(["src", "crates/macros/src", "crates/protocol/src", source])
        .args(["-name", "*.rs", "-newer"])
        .arg(&binary);
    let newer = newer.output().expect("find runs");
    if !newer.status.success() || !newer.stdout.is_empty() {
        let profile = if cfg!(debug_assertions) {
            "test"
        } else {
            "release"
        };
        let mut build = in_crate(env!("CARGO"));
        // Build scripts depend on the variables that cargo has set for this test.
        let is_of_test =
            |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
        for (name, _) in std::env::vars().filter(|(name, _)| is_of_test(name)) {
            build.env_remove(name);
        }
        build.args(["build", "--example", name, "--profile", profile]);
        assert!(build.status().expect("cargo runs").success());
    }
    binary
}

/// Returns a loopback address that this process has not returned before. All of 127.0.0.0/8 is
/// loopback. So no test takes a port that another test holds, or that its restarted node needs
/// again. The process id separates test runs on one machine.
fn unused_address() -> Ipv4Addr {
    const PER_PROCESS: u32 = 1 << 11;
    const PROCESSES: u32 = 1 << 12;
    static USED: AtomicU32 = AtomicU32::new(0);

    let number = USED.fetch_add(1, Ordering::Relaxed);
    assert!(
        number < PER_PROCESS,
        "too many sandboxes: raise PER_PROCESS"
    );
    let offset = std::process::id() % PROCESSES * PER_PROCESS + number;
    Ipv4Addr::from_bits(Ipv4Addr::new(127, 64, 0, 0).to_bits() + offset)
}

/// The isolated environment of one test. If dropped while the test fails, it prints the logs of all
/// its nodes.
#[derive(Debug)]
pub(crate) struct Sandbox {
    dir: TempDir,
    ip: Ipv4Addr,
    lenient: bool,
}

impl Sandbox {
    /// A sandbox whose nodes use the binary's default timings.
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        for sub in ["home", "run", "log"] {
            let path = dir.path().join(sub);
            fs::DirBuilder::new()
                .mode(0o700)
                .create(path)
                .expect("a directory");
        }
        Self {
            dir,
            ip: unused_address(),
            lenient: false,
        }
    }

    /// A sandbox with a long lease and failure detection timeout. In tests where no node dies, an
    /// overloaded machine must not cause an eviction.
    pub(crate) fn lenient() -> Self {
        let mut sandbox = Self::new();
        sandbox.lenient = true;
        sandbox
    }

    /// An address that only this sandbox uses.
    pub(crate) fn addr(&self, port: u16) -> SocketAddr {
        SocketAddr::from((self.ip, port))
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A command for a program that sees only this sandbox.
    pub(crate) fn command(&self, program: impl AsRef<Path>) -> Command {
        self.isolate(Command::new(program.as_ref()))
    }

    /// Confines a command to this sandbox.
    pub(crate) fn isolate(&self, mut command: Command) -> Command {
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("HOME", self.path("home"))
            .env("STATEKEEPER_DATA", self.path("run"));
        if self.lenient {
            command
                .env("STATEKEEPER_LEASE", "10000")
                .env("STATEKEEPER_SUSPICION", "15000");
        }
        command
    }

    /// A command with a mount namespace of its own. It runs the shell line `mounts`, and then execs
    /// its first argument. That needs root.
    pub(crate) fn with_mounts(&self, mounts: &str) -> Command {
        let mut command = self.command("unshare");
        command.args(["-m", "sh", "-c", &format!("{mounts} && exec \"$0\" \"$@\"")]);
        command
    }

    /// Whether these mounts are permitted. If not, reports the test as skipped.
    pub(crate) fn can_mount(&self, mounts: &str) -> bool {
        let mut trial = self.with_mounts(mounts);
        trial.arg("true");
        let tried = run(trial, "");
        if tried.code != Some(0) {
            skipped("mounts of one's own, which need root", &tried.stderr);
        }
        tried.code == Some(0)
    }

    /// Runs the binary until it exits.
    pub(crate) fn run(&self, arguments: &[&str], input: &str) -> Ended {
        let mut command = self.command(PROGRAM);
        command.args(arguments);
        run(command, input)
    }

    /// Runs one command in a running node, through a remote shell.
    pub(crate) fn eval(&self, node: &str, line: &str) -> Ended {
        self.run(&["--remsh", node, "--eval", line], "")
    }

    /// Waits until the node called `name` has logged that text.
    #[track_caller]
    pub(crate) fn wait_logged(&self, name: &str, text: &str) {
        wait_until(&format!("{name} logs '{text}'"), || {
            self.log(name).contains(text)
        });
    }

    /// Waits until a node without a shell has started. It may join its cluster before that.
    #[track_caller]
    pub(crate) fn wait_started(&self, name: &str) {
        self.wait_logged(name, " listening on ");
    }

    /// What the node called `name` logged so far.
    pub(crate) fn log(&self, name: &str) -> String {
        fs::read_to_string(self.log_file(name)).unwrap_or_default()
    }

    /// The name and the text of the log of each node that has run.
    pub(crate) fn logs(&self) -> impl Iterator<Item = (String, String)> {
        let logs = fs::read_dir(self.path("log")).into_iter().flatten();
        logs.flatten().map(|log| {
            let text = fs::read_to_string(log.path()).unwrap_or_default();
            (log.file_name().to_string_lossy().into_owned(), text)
        })
    }

    /// Opens the log of the node called `name`, to append to it.
    pub(crate) fn open_log(&self, name: &str) -> File {
        let mut options = File::options();
        let log = options.create(true).append(true).open(self.log_file(name));
        log.expect("a log file")
    }

    pub(crate) fn log_file(&self, name: &str) -> PathBuf {
        self.path("log").join(name)
    }

    /// The file in which the runtime directory records the node of that short name.
    pub(crate) fn record(&self, name: &str) -> PathBuf {
        let files = fs::read_dir(self.path("run")).expect("the runtime directory");
        let is_it = |path: &PathBuf| {
            // The node's socket has the same prefix.
            let file = path.file_name().unwrap_or_default().to_string_lossy();
            file.starts_with(&format!("{name}@")) && !file.ends_with(".sock")
        };
        files
            .flatten()
            .map(|file| file.path())
            .find(is_it)
            .expect("a record of that node")
    }

    /// The pids of the nodes that ran here last, from the runtime directory.
    pub(crate) fn processes(&self) -> Vec<u32> {
        let files = fs::read_dir(self.path("run")).expect("the runtime directory");
        files
            .flatten()
            .filter_map(|file| fs::read_to_string(file.path()).ok())
            .filter_map(|record| record.split_whitespace().next()?.parse().ok())
            .collect()
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        for (name, text) in self.logs() {
            let lines: Vec<&str> = text.lines().collect();
            let shown = &lines[lines.len().saturating_sub(LOG_SHOWN)..];
            eprintln!("---- log of {name} ----\n{}", shown.join("\n"));
        }
    }
}

// The benches share `process.rs`, but not the waits of the tests.
impl KillOnDrop {
    /// None while the process runs.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().expect("its status")
    }

    /// Waits until the process ends by itself.
    #[track_caller]
    pub(crate) fn wait_for_end(&mut self) -> ExitStatus {
        wait_for("the process ends", || self.exit_status())
    }
}

/// The exit code and output of a finished process.
#[derive(Debug)]
pub(crate) struct Ended {
    /// None if a signal ended it.
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Ended {
    /// Checks the exit code, and all of the standard output.
    #[track_caller]
    pub(crate) fn assert_stdout(&self, code: i32, stdout: &str) {
        assert_eq!((self.code, &*self.stdout), (Some(code), stdout), "{self:?}");
    }

    /// Checks the exit code, and that the standard error has that text.
    #[track_caller]
    pub(crate) fn assert_stderr(&self, code: i32, text: &str) {
        assert_eq!(self.code, Some(code), "{self:?}");
        assert!(self.stderr.contains(text), "no '{text}' in {self:?}");
    }
}

/// Runs a command until it exits by itself.
pub(crate) fn run(mut command: Command, input: &str) -> Ended {
    let file = || tempfile::tempfile().expect("a temporary file");
    let (stdout, stderr) = (file(), file());
    let clone = |file: &File| file.try_clone().expect("another handle");
    command
        .stdin(Stdio::piped())
        .stdout(clone(&stdout))
        .stderr(clone(&stderr));
    let mut child = KillOnDrop::spawn(&mut command);
    if let Some(mut stdin) = child.0.stdin.take() {
        // The process may exit without reading an input that fits into the pipe.
        let _ = stdin.write_all(input.as_bytes());
    }
    let status = wait_for(&format!("{command:?} ends"), || child.exit_status());
    let text = |mut file: File| {
        let mut text = String::new();
        file.rewind()
            .and_then(|()| file.read_to_string(&mut text))
            .expect("its output");
        text
    };
    Ended {
        code: status.code(),
        stdout: text(stdout),
        stderr: text(stderr),
    }
}

/// Whether a process with that pid exists.
pub(crate) fn is_running(pid: u32) -> bool {
    Path::new(&format!("/proc/{pid}")).exists()
}
