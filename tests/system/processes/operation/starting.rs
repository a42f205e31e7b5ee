//! How the binary and `start.sh` start and exit: arguments, exit codes, and output streams.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;
use statekeeper_harness::node::guardian_of;
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Ended, Sandbox, is_running, run};
use statekeeper_harness::{cluster::Cluster, wait_for, wait_until};

/// Sets the time of the last build, to make it older or newer than all sources.
fn date_build(target: &Path, time: SystemTime) {
    let stamp = File::create(target.join("release/.statekeeper-built")).expect("a stamp");
    stamp.set_modified(time).expect("its date");
}

/// A target directory with the binary under test as an up-to-date build.
pub(crate) fn built(sandbox: &Sandbox) -> PathBuf {
    let target = sandbox.path("target");
    fs::create_dir_all(target.join("release")).expect("a directory");
    symlink(binary(), target.join("release/statekeeper")).expect("a link");
    date_build(&target, SystemTime::now());
    target
}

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

/// `start.sh`, with the binary under test, and with a script in place of cargo.
struct Starter {
    sandbox: Arc<Sandbox>,
    target: PathBuf,
}

impl Starter {
    fn new(sandbox: &Arc<Sandbox>, cargo: &str) -> Self {
        let (target, sandbox) = (built(sandbox), Arc::clone(sandbox));
        fs::create_dir(sandbox.path("bin")).expect("a directory");
        let starter = Self { sandbox, target };
        starter.script(
            "bin/cargo",
            &format!("echo \"$@\" >>{}; {cargo}", starter.calls().display()),
        );
        starter
    }

    fn script(&self, name: &str, what: &str) {
        let text = self.sandbox.path("script");
        fs::write(&text, format!("#!/bin/sh\n{what}\n")).expect("a script");
        install(text, &self.sandbox.path(name));
    }

    fn calls(&self) -> PathBuf {
        self.sandbox.path("cargo-calls")
    }

    /// How often cargo was called since the last call of this method.
    fn builds(&self) -> usize {
        let calls = fs::read_to_string(self.calls()).unwrap_or_default();
        let _ = fs::remove_file(self.calls());
        calls.lines().count()
    }

    /// Replaces the binary with a script that prints its arguments and exits.
    fn replace_program(&self, says: &str) {
        self.script("target/release/statekeeper", &format!("echo {says} \"$@\""));
    }

    /// Makes the build older than the sources, as `git pull` does.
    fn make_stale(&self) {
        date_build(&self.target, SystemTime::UNIX_EPOCH);
    }

    fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = self.sandbox.command(program);
        let path = std::env::var("PATH").unwrap_or_default();
        let path = format!("{}:{path}", self.sandbox.path("bin").display());
        command
            .env("PATH", path)
            .env("CARGO_TARGET_DIR", &self.target);
        command
    }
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
fn start_sh_passes_its_arguments_on() {
    let sandbox = Sandbox::new();
    let target = built(&sandbox);
    let call = |arguments: &[&str], input| {
        let mut command = sandbox.command(start_sh());
        command.env("CARGO_TARGET_DIR", &target).args(arguments);
        run(command, input)
    };
    assert_usage(&call(&["a", "--no-such-option"], ""));
    assert_usage(&call(&["a b", "c"], ""));
    let ended = call(&["a"], "nodes\n");
    ended.assert_stdout(0, "(none)\n");
}

#[test]
#[ignore = "slow"]
fn services_that_are_all_restarted_after_a_change_of_the_sources_keep_their_players() {
    let sandbox = Arc::new(Sandbox::new());
    let starter = Starter::new(&sandbox, "exit 1");
    let names = ["s1", "s2", "s3"];
    let start = |name: &str| {
        let log = sandbox.open_log(name);
        let mut command = starter.command(start_sh());
        command
            .args([name, "--connect", "s1,s2,s3"])
            .stdin(Stdio::null())
            .stderr(log);
        KillOnDrop::spawn(&mut command)
    };
    let ask = |line: &str| sandbox.eval("s1", line).stdout;
    let mut services = names.map(start);
    wait_until("the cluster serves", || ask("reward_player p 0") == "0\n");
    assert_eq!(ask("reward_player p 100"), "100\n");

    starter.make_stale();
    for service in &services {
        service.signal(Signal::SIGTERM);
    }
    // Restart each node as soon as it exits, as a service manager does. The last one does not wait
    // long for a peer.
    let mut ending: Vec<_> = names.iter().zip(&mut services).collect();
    wait_until("all services are restarted", || {
        ending.retain_mut(|(name, service)| {
            let Some(status) = service.exit_status() else {
                return true;
            };
            assert!(status.success(), "{status}");
            **service = start(name);
            false
        });
        ending.is_empty()
    });
    wait_until("the cluster serves again", || {
        ask("reward_player p 0") == "100\n"
    });
    assert_eq!(starter.builds(), 0);
}

#[test]
#[ignore = "slow"]
fn only_services_start_a_stale_program() {
    let starter = Starter::new(&Arc::new(Sandbox::new()), "");
    starter.replace_program("started");
    let (null, closed, file, pipe) = ("</dev/null", "<&-", "<Cargo.toml", "<pipe");
    for (arguments, variable, input, is_service) in [
        ("a", "", null, true),
        ("a", "", closed, true),
        ("--cluster 3", "", closed, true),
        ("--remsh a --eval view", "", null, true),
        ("a", "", file, false),
        ("a", "", pipe, false),
        ("a --no-shell", "", pipe, true),
        ("--no-shell a", "", file, true),
        ("a", "1", pipe, true),
        ("a", "yes", pipe, true),
        ("a", "0", pipe, false),
        ("a", "False", pipe, false),
        ("a", "off", pipe, false),
        ("--version", "", null, false),
        ("replay x", "", null, false),
        ("a --connect replay", "", null, true),
    ] {
        starter.make_stale();
        let input = if input == pipe { "" } else { input };
        let mut command = starter.command("sh");
        command
            .args([
                "-c",
                &format!("exec {} {arguments} {input}", start_sh().display()),
            ])
            .env("STATEKEEPER_NO_SHELL", variable)
            .current_dir(env!("CARGO_MANIFEST_DIR"));
        let ended = run(command, "");
        let case = format!("{arguments}, {variable}, {input}: {ended:?}");
        assert_eq!(ended.stdout, format!("started {arguments}\n"), "{case}");
        assert_eq!(starter.builds(), usize::from(!is_service), "{case}");
        assert_eq!(ended.stderr.contains("is stale"), is_service, "{case}");
    }
}

#[test]
#[ignore = "slow"]
fn a_change_to_a_source_of_either_crate_makes_the_program_stale() {
    let starter = Starter::new(&Arc::new(Sandbox::new()), "");
    starter.replace_program("started");
    let files = [
        ("src/lib.rs", true),
        ("crates/protocol/src/lib.rs", true),
        ("crates/protocol/Cargo.toml", true),
        ("Cargo.toml", true),
        ("Cargo.lock", true),
        ("crates/macros/src/lib.rs", true),
        ("crates/harness/src/lib.rs", false),
    ];
    let project = starter.sandbox.path("project");
    let date = |file: &str, time| {
        let path = project.join(file);
        fs::create_dir_all(path.parent().expect("a directory")).expect("a directory");
        let file = File::create(path).expect("a file");
        file.set_modified(time).expect("its date");
    };
    let (now, hour) = (SystemTime::now(), Duration::from_secs(3_600));
    for (file, _) in files {
        assert!(
            start_sh().with_file_name(file).is_file(),
            "{file} has moved"
        );
        date(file, now);
    }
    install(start_sh(), &project.join("start.sh"));
    date_build(&starter.target, now + hour);
    for (file, is_source) in files {
        date(file, now + 2 * hour);
        let mut command = starter.command(project.join("start.sh"));
        command.args(["a", "--no-shell"]);
        let ended = run(command, "");
        ended.assert_stdout(0, "started a --no-shell\n");
        assert_eq!(ended.stderr.contains("is stale"), is_source, "{file}");
        date(file, now);
    }
}

#[test]
#[ignore = "slow"]
fn who_waits_for_an_answer_gets_it_from_a_stale_program_without_a_word() {
    let starter = Starter::new(&Arc::new(Sandbox::new()), "");
    starter.replace_program("started");
    starter.make_stale();
    for arguments in [
        &["status"][..],
        &["status", "a"],
        &["completions", "bash"],
        &["job", "list"],
        &["--node", "a", "cluster", "status"],
    ] {
        let mut command = starter.command(start_sh());
        command.args(arguments);
        let ended = run(command, "");
        let said = format!("started {}\n", arguments.join(" "));
        assert_eq!((&*ended.stdout, &*ended.stderr), (&*said, ""));
        assert_eq!(starter.builds(), 0, "{arguments:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_service_without_a_program_builds_one() {
    let starter = Starter::new(
        &Arc::new(Sandbox::new()),
        "mv \"$CARGO_TARGET_DIR/new\" \"$CARGO_TARGET_DIR/release/statekeeper\"",
    );
    starter.script("target/new", "echo built");
    fs::remove_file(starter.target.join("release/statekeeper")).expect("a link");
    let mut service = starter.command(start_sh());
    service.args(["a", "--no-shell"]);
    let ended = run(service, "");
    ended.assert_stdout(0, "built\n");
}

#[test]
#[ignore = "slow"]
fn the_command_that_a_stale_service_names_builds_what_its_next_start_takes_and_starts_nothing() {
    let starter = Starter::new(&Arc::new(Sandbox::new()), "");
    starter.replace_program("started");
    starter.make_stale();
    let service = || {
        let mut service = starter.command(start_sh());
        service.args(["a", "--no-shell"]);
        run(service, "")
    };
    let said = service().stderr;
    let (_, command) = said
        .trim_end()
        .split_once("To build the new one: ")
        .expect("a command");
    // An operator types this command in another directory, and without the variables of the
    // service.
    let mut typed = starter.command("sh");
    typed
        .args(["-c", command])
        .current_dir("/")
        .env_remove("CARGO_TARGET_DIR");
    let ended = run(typed, "");
    ended.assert_stdout(0, "");
    let calls = fs::read_to_string(starter.calls()).expect("a call");
    let target = format!("--target-dir {}", starter.target.display());
    assert!(calls.contains(&target), "{calls}");
    let next = service();
    assert_eq!(
        (&*next.stdout, &*next.stderr),
        ("started a --no-shell\n", "")
    );
}

#[test]
#[ignore = "slow"]
fn a_build_that_fails_or_is_interrupted_leaves_the_old_program() {
    let starter = Starter::new(&Arc::new(Sandbox::new()), "exit 1");
    starter.replace_program("started");
    for cargo in [
        "exit 1",
        "kill -TERM $PPID",
        "kill -INT $PPID",
        "kill -KILL $PPID",
    ] {
        starter.make_stale();
        starter.script("bin/cargo", cargo);
        // A script cannot catch a signal that was ignored when it started, as in a background job.
        let mut build = starter.command("env");
        build.args(["--default-signal=INT".as_ref(), start_sh().as_os_str()]);
        build.arg("--build");
        assert_ne!(run(build, "").code, Some(0), "{cargo}");
        let mut service = starter.command(start_sh());
        service.args(["a", "--no-shell"]);
        let ended = run(service, "");
        assert_eq!(ended.stdout, "started a --no-shell\n", "{cargo}");
        assert!(ended.stderr.contains("is stale"), "{cargo}: {ended:?}");
    }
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
