//! Signals as terminals, service managers and shells really send them.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{ChildStdin, Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Sandbox, is_running};
use statekeeper_harness::{wait_for, wait_until};

/// A terminal emulator that runs a shell.
struct Window {
    program: KillOnDrop,
    /// The keys that the test types go in here.
    keys: ChildStdin,
    /// The file with the terminal's output.
    log: PathBuf,
}

impl Window {
    fn open(sandbox: &Sandbox, title: &str) -> Self {
        // `script` is the terminal emulator. Only it holds the master end of the pseudo terminal.
        let log = sandbox.log_file(title);
        let mut command = with_default_signals(sandbox, "script");
        command
            .args(["-qfc", "exec bash --norc --noprofile -i", "/dev/null"])
            .env("TERM", "xterm")
            .stdin(Stdio::piped())
            .stdout(File::create(&log).expect("a log"));
        let mut program = KillOnDrop::spawn(&mut command);
        let keys = program.0.stdin.take().expect("a pipe");
        Self { program, keys, log }
    }

    fn line(&mut self, line: &str) {
        write!(self.keys, "{line}\r").expect("keys to press");
    }

    /// Types a line, and waits until the terminal shows that text after it. Counting occurrences
    /// would not work: a shell draws a wrapped line in pieces, and some letters twice.
    fn answers(&mut self, line: &str, text: &str) {
        let before = fs::read_to_string(&self.log).unwrap_or_default().len();
        self.line(line);
        wait_until(&format!("'{text}' is shown after '{line}'"), || {
            let shown = fs::read_to_string(&self.log).unwrap_or_default();
            shown.get(before..).is_some_and(|new| new.contains(text))
        });
    }

    /// Kills the terminal emulator, so that the kernel hangs up the terminal.
    fn close(&mut self) {
        self.program.0.kill().expect("a child to kill");
    }
}

/// A command that ignores no signal, however this test was started.
fn with_default_signals(sandbox: &Sandbox, program: &str) -> Command {
    let mut command = sandbox.command("env");
    command.args(["--default-signal=HUP,INT,TERM", program]);
    command
}

fn send(process: u32, signal: Signal) {
    let process = Pid::from_raw(i32::try_from(process).expect("a number"));
    signal::kill(process, signal).expect("a signal to a process of this test");
}

#[test]
#[ignore = "slow"]
fn signals_that_come_together_are_one_request_to_leave() {
    let cluster = Cluster::start(3);
    let a = cluster.node("a");
    for (number, together) in [
        [Signal::SIGTERM, Signal::SIGHUP],
        [Signal::SIGHUP, Signal::SIGTERM],
        [Signal::SIGTERM, Signal::SIGINT],
    ]
    .iter()
    .enumerate()
    {
        let players: Vec<String> = (0..20).map(|n| format!("p{number}-{n}")).collect();
        let c = cluster.take("c");
        c.create_players(&players, 5);
        for signal in together {
            c.signal(*signal);
        }
        assert_eq!(c.wait_for_end().code(), Some(0), "{together:?}");
        for player in &players {
            assert_eq!(a.points(player), 5, "{together:?}");
        }
        cluster.restart(&c);
        cluster.wait_serving();
    }
    let log = cluster.sandbox.log("a");
    assert_eq!(log.matches(" left node=").count(), 3, "{log}");
}

#[test]
#[ignore = "slow"]
fn nodes_whose_windows_are_closed_at_once_hand_everything_over() {
    let cluster = Cluster::empty(Sandbox::new());
    let a = cluster.add("a");
    let names = ["w1", "w2", "w3", "w4"];
    let mut windows = names.map(|name| {
        let mut window = Window::open(&cluster.sandbox, name);
        window.line(&format!("{program} {name} --connect a", program = binary()));
        window
    });
    wait_until("all have joined", || {
        let view = a.view();
        view.members.len() == 5 && view.state == "serving"
    });
    for name in names {
        for number in 0..15 {
            let line = format!("reward_player {name}-{number} 7");
            let answer = cluster.sandbox.eval(name, &line);
            assert_eq!(answer.stdout, "7\n", "{answer:?}");
        }
    }
    windows.iter_mut().for_each(Window::close);
    wait_until("all have left", || a.view().members == ["a"]);
    // A sole member would not serve.
    cluster.add_as(cluster.spec("b").option("--connect", "a"));
    cluster.wait_serving();
    for name in names {
        for number in 0..15 {
            assert_eq!(a.points(&format!("{name}-{number}")), 7);
        }
    }
    let log = cluster.sandbox.log("a");
    assert!(!log.contains("was lost"), "{log}");
}

#[test]
#[ignore = "slow"]
fn only_a_second_sigterm_some_time_later_ends_a_node_that_still_leaves() {
    let cluster = Cluster::start(2);
    let mut command = with_default_signals(&cluster.sandbox, binary());
    command
        .args(["c", "--connect", "a", "--no-shell"])
        .stderr(cluster.sandbox.open_log("c"));
    let mut c = KillOnDrop::spawn(&mut command);
    let a = cluster.node("a");
    wait_until("c has joined", || {
        let view = a.view();
        view.members == ["a", "b", "c"] && view.state == "serving"
    });
    // The node cannot hand over to frozen nodes.
    cluster.stop("a");
    cluster.stop("b");
    let begun = Instant::now();
    let status = wait_for("c ends", || {
        send(c.0.id(), Signal::SIGHUP);
        send(c.0.id(), Signal::SIGTERM);
        c.exit_status()
    });
    assert_eq!(status.code(), Some(128 + 15));
    assert!(begun.elapsed() >= Duration::from_secs(1));
    cluster.cont("a");
    cluster.cont("b");
}

#[test]
#[ignore = "slow"]
fn what_is_ignored_at_the_start_stays_ignored_by_all_processes_of_a_cluster() {
    let sandbox = Sandbox::new();
    let mut command = sandbox.command("sh");
    let script = r#"trap "" HUP INT; exec "$0" --cluster 3 --no-shell"#;
    command
        .args(["-c", script, binary()])
        .stderr(sandbox.open_log("cluster"));
    let mut cluster = KillOnDrop::spawn(&mut command);
    sandbox.wait_logged("cluster", "serve as one cluster");
    let nodes = sandbox.processes();
    assert_eq!(nodes.len(), 3);
    for node in &nodes {
        let status = fs::read_to_string(format!("/proc/{node}/status")).expect("its status");
        let ignored = status
            .lines()
            .find_map(|line| line.strip_prefix("SigIgn:\t"));
        let ignored = u64::from_str_radix(ignored.expect("a mask"), 16).expect("a number");
        assert_eq!(ignored & 0b11, 0b11, "SIGHUP and SIGINT: {status}");
        send(*node, Signal::SIGHUP);
        send(*node, Signal::SIGINT);
    }
    assert_eq!(sandbox.eval("app_node2", "reward_player p 5").stdout, "5\n");
    // As systemd does.
    for node in &nodes {
        send(*node, Signal::SIGTERM);
    }
    assert_eq!(cluster.wait_for_end().code(), Some(0));
}

#[test]
#[ignore = "slow"]
fn a_guardian_outlives_the_signals_that_service_managers_send_to_all_processes() {
    let cluster = Cluster::start(3);
    let c = cluster.node("c");
    let guardian = c.guardian();
    for signal in [Signal::SIGTERM, Signal::SIGHUP, Signal::SIGINT] {
        signal::kill(guardian, signal).expect("a signal to a guardian");
    }
    cluster.kill9("c");
    cluster
        .sandbox
        .wait_logged("a", "was lost: its process ended");
}

#[test]
#[ignore = "slow"]
fn a_node_in_the_background_of_a_terminal_is_a_service() {
    let cluster = Cluster::start(2);
    let sandbox = &cluster.sandbox;
    let mut window = Window::open(sandbox, "window");
    // Also stop background jobs that write to the terminal.
    window.line("stty tostop");
    let a = cluster.node("a");
    window.line(&format!("{} t --connect a &", binary()));
    wait_until("it has joined", || a.view().members == ["a", "b", "t"]);
    sandbox.wait_logged("window", "--remsh t@");
    assert_eq!(sandbox.eval("t", "reward_player p 5").code, Some(0));
    // The node keeps running in the foreground, and Ctrl-C ends it.
    window.answers("fg; echo status $?", " t --connect a");
    assert_eq!(sandbox.eval("t", "reward_player p 5").code, Some(0));
    window.line("\u{3}");
    wait_until("it has left", || a.view().members == ["a", "b"]);
    sandbox.wait_logged("window", "status 0");
    assert_eq!(a.points("p"), 10);
}

#[test]
#[ignore = "slow"]
fn a_node_that_is_put_into_the_background_goes_on_and_its_shell_waits() {
    let cluster = Cluster::start(2);
    let sandbox = &cluster.sandbox;
    let mut window = Window::open(sandbox, "window");
    let shown = |text: &str| sandbox.wait_logged("window", text);
    window.line(&format!("{program} t --connect a", program = binary()));
    shown(")1> ");
    window
        .keys
        .write_all(b"reward_player p 1\x1a")
        .expect("keys");
    shown("Stopped");
    window.line("bg");
    assert_eq!(sandbox.eval("t", "reward_player p 5").stdout, "5\n");
    // The line that was being typed is there again, and can be finished.
    window.answers("fg", "reward_player p 1");
    window.line("0");
    shown("\r\n15\r\n");
    window.line("quit");
    shown("left");
}

#[test]
#[ignore = "slow"]
fn a_node_under_nohup_outlives_its_window() {
    let cluster = Cluster::start(2);
    let sandbox = &cluster.sandbox;
    let mut window = Window::open(sandbox, "window");
    let log = sandbox.path("nohup");
    window.line(&format!(
        "nohup {program} t --connect a >{} 2>&1 &",
        log.display(),
        program = binary()
    ));
    let a = cluster.node("a");
    wait_until("t has joined", || a.view().members == ["a", "b", "t"]);
    let file = sandbox.path("shell");
    window.line(&format!("echo $$ >{}", file.display()));
    let shell = wait_for("the shell's number", || {
        let number = fs::read_to_string(&file).ok()?;
        number.trim().parse().ok()
    });
    window.close();
    wait_until("the shell has told its jobs, and ended", || {
        !is_running(shell)
    });
    assert_eq!(sandbox.eval("t", "reward_player p 5").stdout, "5\n");
    assert_eq!(a.view().members, ["a", "b", "t"]);
    assert_eq!(sandbox.eval("t", "leave").stdout, "left\n");
}
