//! Nodes without `/proc`, as on macOS and in some containers.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{self, Command, Stdio};

use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Sandbox, run};
use statekeeper_harness::wait_for;

const HIDE_PROC: &str = "mount -t tmpfs none /proc";

/// An environment with an empty `/proc`. The path of its data directory is too long for a socket
/// address.
struct NoProc {
    sandbox: Sandbox,
    data: PathBuf,
}

impl NoProc {
    /// Returns None, and reports the test as skipped, if this system does not permit the mount.
    fn new() -> Option<Self> {
        let sandbox = Sandbox::new();
        let data = sandbox.path(&"long".repeat(30));
        sandbox
            .can_mount(HIDE_PROC)
            .then_some(Self { sandbox, data })
    }

    /// A command that runs the shell line `before`, and then `program`.
    fn command(&self, before: &str, program: &str) -> Command {
        let mut command = self
            .sandbox
            .with_mounts(&format!("{HIDE_PROC} && {before}"));
        command.arg(program).env("STATEKEEPER_DATA", &self.data);
        command
    }

    /// Starts nodes that get no commands. Their lease is so long that only their guardians can
    /// report a crash.
    fn start(&self, before: &str, arguments: &[&str], input: Stdio) -> KillOnDrop {
        let log = self.sandbox.open_log("nodes");
        let mut command = self.command(before, binary());
        command
            .args(arguments)
            .args([
                "--log",
                "info",
                "--lease",
                "300000",
                "--suspicion",
                "300000",
            ])
            .stdin(input)
            .stdout(Stdio::null())
            .stderr(log);
        KillOnDrop::spawn(&mut command)
    }

    /// Retries a command on a node until it succeeds, and returns the answer.
    fn ask(&self, node: &str, line: &str) -> String {
        self.run(&["--remsh", node, "--eval", line])
    }

    /// Retries the binary until it succeeds, and returns its output.
    fn run(&self, arguments: &[&str]) -> String {
        wait_for(&format!("{arguments:?} succeeds"), || {
            let mut command = self.command("true", binary());
            command.args(arguments);
            let ended = run(command, "");
            (ended.code == Some(0)).then(|| ended.stdout.trim().to_owned())
        })
    }

    /// The pid of a node, from its file.
    fn process(&self, node: &str) -> i32 {
        let files = fs::read_dir(&self.data).expect("the data").flatten();
        let is_its = |path: &PathBuf| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            name.starts_with(&format!("{node}@")) && name.ends_with(".node")
        };
        let file = files.map(|file| file.path()).find(is_its);
        let text = fs::read_to_string(file.expect("its file")).expect("a text");
        let number = text.split(' ').next().expect("a word");
        number.parse().expect("a number")
    }
}

/// Whether a process ignores a signal, according to the test's own `/proc`.
fn ignores(process: i32, signal: Signal) -> bool {
    let status = fs::read_to_string(Path::new("/proc").join(process.to_string()).join("status"));
    let status = status.expect("it runs");
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = u64::from_str_radix(mask.expect("a mask").trim(), 16).expect("a number");
    mask >> (signal as i32 - 1) & 1 == 1
}

#[test]
#[ignore = "slow"]
fn a_cluster_without_proc_answers_and_hears_of_a_crash_from_the_guardian() {
    let Some(place) = NoProc::new() else { return };
    let _cluster = place.start("true", &["--cluster", "3"], Stdio::piped());
    assert_eq!(place.ask("app_node2", "reward_player player1 5"), "5");
    let status = place.run(&["status"]);
    assert_eq!(status.matches(": serving").count(), 3, "{status}");
    let crashed = Pid::from_raw(place.process("app_node3"));
    signal::kill(crashed, Signal::SIGKILL).expect("a node to kill");
    place.sandbox.wait_logged("nodes", "says its guardian");
    assert_eq!(place.ask("app_node2", "reward_player player1 1"), "6");
}

#[test]
#[ignore = "slow"]
fn services_without_proc_find_each_other_and_ignore_what_they_were_told_to() {
    let Some(place) = NoProc::new() else { return };
    let _a = place.start("trap '' HUP", &["a"], Stdio::null());
    let _b = place.start("true", &["b", "--connect", "a"], Stdio::null());
    assert_eq!(place.ask("a", "reward_player player1 5"), "5");
    assert_eq!(place.ask("b", "reward_player player1 1"), "6");
    assert!(ignores(place.process("a"), Signal::SIGHUP));
    // The process that runs this test may ignore the signal, too.
    let own = process::id().try_into().expect("a number");
    let usual = ignores(own, Signal::SIGHUP);
    assert_eq!(ignores(place.process("b"), Signal::SIGHUP), usual);
}
