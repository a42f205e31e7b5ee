//! How the binary and `start.sh` start and exit: arguments, exit codes, and output streams.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;

use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;
use statekeeper_harness::node::guardian_of;
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Ended, Sandbox, is_running, run};
use statekeeper_harness::{cluster::Cluster, wait_for, wait_until};

/// Replaces an executable with a copy of another, as cargo does: by renaming a new file.
///
/// A child process writes the copy. If this process did, a child that another test forks meanwhile
/// would inherit the open file, and a file that is open for writing cannot be executed ("Text file
/// busy").
fn install(program: impl AsRef<Path>, path: &Path) {
    let new = path.with_extension("new");
    let mut install = Command::new("install");
    install.args(["-m", "755"]).arg(program.as_ref()).arg(&new);
    assert!(install.status().expect("a copy").success());
    fs::rename(new, path).expect("its name");
}

pub(crate) fn start_sh() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("start.sh")
}

/// The `main.rs` of a stand-in for the binary. It prints `word`, its name, its arguments and its
/// input, and exits with 3.
fn stand_in(word: &str) -> String {
    r#"fn main() {
        let name = std::env::var("STATEKEEPER_PROGRAM").unwrap();
        let arguments: Vec<String> = std::env::args().skip(1).collect();
        let input = std::io::read_to_string(std::io::stdin()).unwrap();
        print!("WORD {name} {arguments:?} {input}");
        std::process::exit(3);
    }"#
    .replace("WORD", word)
}

/// Creates a project with `start.sh`, whose binary builds in a second.
fn create_project(sandbox: &Sandbox) -> PathBuf {
    let project = sandbox.path("a project");
    fs::create_dir_all(project.join("src")).expect("a directory");
    let package = "name = \"statekeeper\"\nversion = \"0.0.0\"\n";
    let manifest = format!("[package]\n{package}edition = \"2024\"\n[features]\ncli = []\n");
    for (file, text) in [
        ("Cargo.toml", manifest),
        (
            "Cargo.lock",
            format!("version = 4\n\n[[package]]\n{package}"),
        ),
        ("src/main.rs", stand_in("first")),
    ] {
        fs::write(project.join(file), text).expect("a file");
    }
    install(start_sh(), &project.join("start.sh"));
    project
}

/// Runs the `start.sh` of that project from the directory above it, with the real cargo.
fn start_project(sandbox: &Sandbox, arguments: &[&str]) -> Command {
    // The proxies of rustup would look for their toolchain in the sandbox.
    let toolchain = Path::new(env!("CARGO")).parent().expect("a directory");
    let path = std::env::var("PATH").unwrap_or_default();
    let mut command = sandbox.command("sh");
    command
        .arg("a project/start.sh")
        .args(arguments)
        .current_dir(sandbox.path(""))
        .env("PATH", format!("{}:{path}", toolchain.display()));
    command
}

fn assert_usage(ended: &Ended) {
    ended.assert_stderr(65, " NODE_NAME [OPTIONS]");
    assert_eq!(ended.stdout, "", "an error goes to stderr alone");
}

#[test]
#[ignore = "slow"]
fn start_sh_without_arguments_prints_its_usage_and_exits_65() {
    let sandbox = Sandbox::new();
    let ended = run(sandbox.command(start_sh()), "");
    assert_usage(&ended);
    assert!(
        ended.stderr.starts_with("Usage: start.sh NODE_NAME"),
        "{ended:?}"
    );
}

#[test]
#[ignore = "slow"]
fn start_sh_builds_once_and_executes_the_binary_in_three_terminals_at_once() {
    let sandbox = &Sandbox::new();
    create_project(sandbox);
    let start = |name| {
        let ended = run(start_project(sandbox, &[name, "x y"]), "view\n");
        let stdout = format!("first a project/start.sh [\"{name}\", \"x y\"] view\n");
        ended.assert_stdout(3, &stdout);
        ended.stderr
    };
    let logs = thread::scope(|scope| {
        let terminals = ["a", "b", "c"].map(|name| scope.spawn(move || start(name)));
        terminals.map(|terminal| terminal.join().expect("a start"))
    });
    assert_eq!(logs.concat().matches("Compiling").count(), 1, "{logs:?}");
}

#[test]
#[ignore = "slow"]
fn start_sh_follows_the_sources_and_the_target_directory() {
    let sandbox = Sandbox::new();
    let project = create_project(&sandbox);
    let start = |argument| {
        let mut command = start_project(&sandbox, &[argument]);
        command.env("CARGO_TARGET_DIR", "elsewhere");
        run(command, "")
    };
    start("--build").assert_stdout(0, "");
    assert!(sandbox.path("elsewhere/release/statekeeper").is_file());

    fs::write(project.join("src/main.rs"), stand_in("second")).expect("a file");
    start("a").assert_stdout(3, "second a project/start.sh [\"a\"] ");

    fs::write(project.join("src/main.rs"), "no Rust").expect("a file");
    start("a").assert_stdout(101, "");
}

#[test]
fn start_sh_without_cargo_says_how_to_get_it() {
    let sandbox = Sandbox::new();
    let mut command = sandbox.command(start_sh());
    command.arg("a").env("PATH", sandbox.path("home"));
    run(command, "").assert_stderr(1, "cargo is missing; install Rust");
}

#[test]
#[ignore = "slow"]
fn a_running_node_keeps_its_own_program_when_another_one_takes_its_place() {
    let sandbox = Sandbox::new();
    let program = sandbox.path("statekeeper");
    install(binary(), &program);
    let mut node = sandbox.command(&program);
    node.args(["s", "--no-shell"]).stderr(Stdio::null());
    let node = KillOnDrop::spawn(&mut node);
    let guardian = || wait_for("a guardian", || guardian_of(node.0.id()));
    let first = guardian();
    // This executable cannot act as a guardian.
    install("/bin/sleep", &program);
    signal::kill(first, Signal::SIGKILL).expect("a guardian to kill");
    wait_until("it is gone", || guardian_of(node.0.id()) != Some(first));
    let file = |pid: u32| {
        fs::metadata(format!("/proc/{pid}/exe"))
            .expect("a program")
            .ino()
    };
    let successor = guardian().as_raw().cast_unsigned();
    assert_eq!(file(successor), file(node.0.id()));
}

#[test]
#[ignore = "slow"]
fn bad_arguments_print_the_usage_and_exit_65() {
    let sandbox = Sandbox::new();
    for arguments in [
        &[][..],
        &["a", "b"],
        &["--cluster", "1"],
        &["--cluster", "10"],
        &["a", "--cluster", "3"],
        &["a", "--backups", "0"],
        &["a", "--backups", "x"],
        &["a", "--listen", "nowhere"],
        &["a", "--log", "loud"],
        &["a", "--heartbeat", "0"],
        &["a", "--lease", "100"],
        &["a", "--suspicion", "1"],
        &["a", "--unknown"],
        &[""],
        &["no name"],
        &["a/b"],
        &["a@"],
        &["a@host:21500"],
    ] {
        let ended = sandbox.run(arguments, "");
        assert_eq!(ended.code, Some(65), "{arguments:?}: {ended:?}");
        assert_usage(&ended);
    }
}

/// As `start.sh --help | head -1` does.
#[test]
#[ignore = "slow"]
fn a_reader_that_has_gone_changes_no_exit_code() {
    let sandbox = Sandbox::new();
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    for (arguments, code) in [
        (&["--help"][..], 0),
        (&["help", "view"], 0),
        (&["a b"], 65),
        (&["a", "--lease", "5"], 65),
        (&["help", "xyzzy"], 65),
        (&["status"], 1),
        (&["a", "--cookie-file", "/nothing"], 1),
    ] {
        let mut command = sandbox.command(binary());
        let (stdout, stderr) = (writer.try_clone(), writer.try_clone());
        command
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(stdout.expect("a pipe"))
            .stderr(stderr.expect("a pipe"));
        let status = command.status().expect("it starts");
        assert_eq!(status.code(), Some(code), "{arguments:?}");
    }
}

#[test]
#[ignore = "slow"]
fn help_and_version_go_to_stdout_and_exit_0() {
    let sandbox = Sandbox::new();
    let help = sandbox.run(&["--help"], "");
    assert_eq!((help.code, help.stderr.as_str()), (Some(0), ""));
    for option in [
        "--cluster",
        "--listen",
        "--connect",
        "--cookie-file",
        "--backups",
        "--no-shell",
        "--log",
    ] {
        assert!(
            help.stdout.contains(option),
            "--help does not explain {option}"
        );
    }
    let version = sandbox.run(&["--version"], "");
    assert_eq!((version.code, version.stderr.as_str()), (Some(0), ""));
    assert!(version.stdout.contains(env!("CARGO_PKG_VERSION")));
}

#[test]
#[ignore = "slow"]
fn a_cluster_with_piped_input_prints_results_alone_and_leaves_no_process() {
    let sandbox = Sandbox::new();
    let input = "reward_player player1 5\nreward_player player1 a\nreward_player player1 2\n\n# done\nlocal_players";
    let ended = sandbox.run(&["--cluster", "3"], input);
    assert_eq!(ended.code, Some(1), "one command failed: {ended:?}");
    assert_eq!(ended.stdout, "5\n7\nplayer1 7\n", "{ended:?}");
    let crash = ended
        .stderr
        .lines()
        .find(|line| line.starts_with("** CRASH "));
    assert!(crash.is_some(), "{ended:?}");

    let processes = sandbox.processes();
    assert_eq!(processes.len(), 3, "three nodes ran");
    assert!(
        !processes.iter().any(|pid| is_running(*pid)),
        "no process is left"
    );
}

#[test]
#[ignore = "slow"]
fn the_nodes_of_a_cluster_end_with_a_parent_that_is_killed() {
    let sandbox = Sandbox::new();
    let mut command = sandbox.command(binary());
    let log = sandbox.open_log("cluster");
    command
        .args(["--cluster", "3"])
        .stdin(Stdio::piped())
        .stderr(log);
    let mut parent = KillOnDrop::spawn(command.stdout(Stdio::null()));
    sandbox.wait_logged("cluster", "serve as one cluster");
    let processes = sandbox.processes();
    assert_eq!(processes.len(), 3);
    parent.kill9().expect("a child to kill");
    // The process that adopts the nodes may not reap them, so a zombie counts as ended.
    let state = |pid: &u32| fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let ended = |pid: &u32| !is_running(*pid) || state(pid).contains(") Z ");
    wait_until("no node outlives its parent", || {
        processes.iter().all(ended)
    });

    // The next cluster starts empty like the first, and does not look for the first.
    let next = sandbox.run(&["--cluster", "3"], "reward_player player1 5\n");
    assert_eq!(next.stdout, "5\n");
    assert!(!next.stderr.contains("lost"), "{next:?}");
}

#[test]
#[ignore = "slow"]
fn a_node_without_a_shell_runs_until_sigterm_and_leaves_gracefully() {
    let cluster = Cluster::start(2);
    let mut spec = cluster.spec("c").option("--connect", "a");
    spec.options.push("--no-shell".to_owned());
    let silent = cluster.add_as(spec);
    silent.end_input();
    let a = cluster.node("a");
    wait_until("c has joined", || {
        a.view().members == ["a", "b", "c"] && a.view().state == "serving"
    });
    for number in 0..20 {
        assert_eq!(a.reward(&format!("p{number}"), 5), "5");
    }
    assert_eq!(silent.terminate().code(), Some(0));
    wait_until("c has left", || a.view().members == ["a", "b"]);
    assert!(!a.view().possible_loss);
    for number in 0..20 {
        assert_eq!(cluster.node("b").points(&format!("p{number}")), 5);
    }
}

#[test]
#[ignore = "slow"]
fn options_come_from_the_environment_too() {
    let cluster = Cluster::start(2);
    let sandbox = &cluster.sandbox;
    let addr = sandbox.addr(21_700);
    let mut command = sandbox.command(binary());
    command
        .arg("c")
        .env("STATEKEEPER_LISTEN", addr.to_string())
        .env("STATEKEEPER_CONNECT", "nobody,a")
        .env("STATEKEEPER_NO_SHELL", "1")
        .env("STATEKEEPER_LOG", "info")
        .env("STATEKEEPER_THREADS", "50")
        .stdin(Stdio::null())
        .stderr(sandbox.open_log("c"));
    let mut child = KillOnDrop::spawn(&mut command);
    let a = cluster.node("a");
    wait_until("c has joined", || a.view().members == ["a", "b", "c"]);
    sandbox.wait_logged("c", &format!("listening on {addr}"));
    let threads = fs::read_dir(format!("/proc/{}/task", child.0.id())).expect("its threads");
    let threads = threads.count();
    assert!(threads > 50, "the first one, and 50: {threads}");
    child.signal(Signal::SIGTERM);
    let status = child.wait_for_end();
    assert!(status.success(), "{status}");
    wait_until("c has left", || a.view().members == ["a", "b"]);
}

#[test]
#[ignore = "slow"]
fn the_shell_of_a_cluster_goes_on_when_one_of_its_nodes_is_killed() {
    let sandbox = Sandbox::new();
    let mut command = sandbox.command(binary());
    command
        .args(["--cluster", "3"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    command.stderr(sandbox.open_log("cluster"));
    let mut child = KillOnDrop::spawn(&mut command);
    let mut stdin = child.0.stdin.take().expect("a pipe");
    let mut lines = BufReader::new(child.0.stdout.take().expect("a pipe")).lines();
    let mut ask = |line: &str| {
        writeln!(stdin, "{line}").expect("a command");
        lines.next().expect("an answer").expect("text")
    };
    assert_eq!(ask("reward_player player1 5"), "5");
    // The banner names the pid to kill.
    let log = sandbox.log("cluster");
    let (_, banner) = log.split_once(" serve as one cluster: ").expect("a banner");
    let (_, number) = banner.split_once(", app_node2@").expect("its name");
    let number = number.split(['(', ')']).nth(1);
    let pid: i32 = number
        .and_then(|number| number.parse().ok())
        .expect("a process");
    signal::kill(Pid::from_raw(pid), Signal::SIGKILL).expect("a node of that cluster");
    assert_eq!(ask("reward_player player1 2"), "7");
    wait_until("the log names the node in full", || {
        let is_it = |line: &str| line.contains("app_node2@") && line.contains(" has ended; ");
        sandbox.log("cluster").lines().any(is_it)
    });
    assert_eq!(ask("quit"), "left");
    let status = child.wait_for_end();
    assert!(status.success(), "{status}");
    let processes = sandbox.processes();
    assert!(!processes.is_empty(), "the nodes have left their records");
    assert!(!processes.into_iter().any(is_running), "no process is left");
}
