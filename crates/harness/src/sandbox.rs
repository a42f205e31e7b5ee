//! Test isolation: the processes of each test get their own directories and loopback address.

use std::fs::{self, File};
use std::io::{Read, Seek, Write};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;

use tempfile::TempDir;

use super::process::KillOnDrop;
use super::programs::binary;
use super::skipped::skipped;
use super::{wait_for, wait_until};

/// How many lines of each log a failed test shows.
const LOG_SHOWN: usize = 120;
/// The UDP port with which a sandbox claims its address.
const CLAIM_PORT: u16 = 21_499;

/// Binds a random loopback address, so that no other sandbox of any process takes it. All of
/// 127.0.0.0/8 is loopback. So no test takes a port that another test holds, or that its restarted
/// node needs again.
fn claim_address() -> UdpSocket {
    wait_for("a free loopback address", || {
        let [a, b, c] = [64..192, 0..255, 1..255].map(rand::random_range);
        UdpSocket::bind((Ipv4Addr::new(127, a, b, c), CLAIM_PORT)).ok()
    })
}

/// The isolated environment of one test. If dropped while the test fails, it prints the logs of all
/// its nodes.
#[derive(Debug)]
pub struct Sandbox {
    dir: TempDir,
    claim: UdpSocket,
    has_long_leases: bool,
}

impl Sandbox {
    /// A sandbox whose nodes have long leases, so that a busy machine causes no eviction. Only
    /// their guardians report a death quickly.
    pub fn new() -> Self {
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
            claim: claim_address(),
            has_long_leases: true,
        }
    }

    /// A sandbox for a test of failure detection. Its nodes have the binary's default timings.
    pub fn with_short_leases() -> Self {
        let mut sandbox = Self::new();
        sandbox.has_long_leases = false;
        sandbox
    }

    /// An address that only this sandbox uses.
    pub fn addr(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.claim.local_addr().expect("it is bound").ip(), port)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A command for a program that sees only this sandbox.
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        self.isolate(Command::new(program.as_ref()))
    }

    /// Confines a command to this sandbox.
    pub fn isolate(&self, mut command: Command) -> Command {
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("HOME", self.path("home"))
            .env("STATEKEEPER_DATA", self.path("run"));
        if self.has_long_leases {
            command
                .env("STATEKEEPER_LEASE", "10000")
                .env("STATEKEEPER_SUSPICION", "15000");
        }
        command
    }

    /// A command with a mount namespace of its own. It runs the shell line `mounts`, and then execs
    /// its first argument. That needs root.
    pub fn with_mounts(&self, mounts: &str) -> Command {
        let mut command = self.command("unshare");
        command.args(["-m", "sh", "-c", &format!("{mounts} && exec \"$0\" \"$@\"")]);
        command
    }

    /// Whether these mounts are permitted. If not, reports the test as skipped.
    pub fn can_mount(&self, mounts: &str) -> bool {
        let mut trial = self.with_mounts(mounts);
        trial.arg("true");
        let tried = run(trial, "");
        if tried.code != Some(0) {
            skipped("mounts of one's own, which need root", &tried.stderr);
        }
        tried.code == Some(0)
    }

    /// Runs the binary until it exits.
    pub fn run(&self, arguments: &[&str], input: &str) -> Ended {
        let mut command = self.command(binary());
        command.args(arguments);
        run(command, input)
    }

    /// Runs one command in a running node, through a remote shell.
    pub fn eval(&self, node: &str, line: &str) -> Ended {
        self.run(&["--remsh", node, "--eval", line], "")
    }

    /// Waits until the node called `name` has logged that text.
    #[track_caller]
    pub fn wait_logged(&self, name: &str, text: &str) {
        wait_until(&format!("{name} logs '{text}'"), || {
            self.log(name).contains(text)
        });
    }

    /// Waits until a node without a shell has started. It may join its cluster before that.
    #[track_caller]
    pub fn wait_started(&self, name: &str) {
        self.wait_logged(name, " listening on ");
    }

    /// What the node called `name` logged so far.
    pub fn log(&self, name: &str) -> String {
        fs::read_to_string(self.log_file(name)).unwrap_or_default()
    }

    /// The name and the text of the log of each node that has run.
    pub fn logs(&self) -> impl Iterator<Item = (String, String)> {
        let logs = fs::read_dir(self.path("log")).into_iter().flatten();
        logs.flatten().map(|log| {
            let text = fs::read_to_string(log.path()).unwrap_or_default();
            (log.file_name().to_string_lossy().into_owned(), text)
        })
    }

    /// Opens the log of the node called `name`, to append to it.
    pub fn open_log(&self, name: &str) -> File {
        let mut options = File::options();
        let log = options.create(true).append(true).open(self.log_file(name));
        log.expect("a log file")
    }

    pub fn log_file(&self, name: &str) -> PathBuf {
        self.path("log").join(name)
    }

    /// The file in which the runtime directory records the node of that short name.
    pub fn record(&self, name: &str) -> PathBuf {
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
    pub fn processes(&self) -> Vec<u32> {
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

/// The exit code and output of a finished process.
#[derive(Debug)]
pub struct Ended {
    /// None if a signal ended it.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Ended {
    /// Checks the exit code, and all of the standard output.
    #[track_caller]
    pub fn assert_stdout(&self, code: i32, stdout: &str) {
        assert_eq!((self.code, &*self.stdout), (Some(code), stdout), "{self:?}");
    }

    /// Checks the exit code, and that the standard error has that text.
    #[track_caller]
    pub fn assert_stderr(&self, code: i32, text: &str) {
        assert_eq!(self.code, Some(code), "{self:?}");
        assert!(self.stderr.contains(text), "no '{text}' in {self:?}");
    }
}

/// Runs a command until it exits by itself.
pub fn run(mut command: Command, input: &str) -> Ended {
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
pub fn is_running(pid: u32) -> bool {
    Path::new(&format!("/proc/{pid}")).exists()
}
