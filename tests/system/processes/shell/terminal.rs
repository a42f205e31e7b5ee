//! The interactive shell, in a pseudo terminal.

use std::process::Command;

use rexpect::process::Signal;
use rexpect::reader::Options;
use rexpect::session::{PtySession, spawn_with_options};
use rustix::termios::{LocalModes, tcgetattr};
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{WAIT_TIMEOUT, wait_until};

/// A node in its own terminal.
struct Terminal {
    session: PtySession,
    name: String,
}

impl Terminal {
    fn start(sandbox: &Sandbox, name: &str, options: &[&str]) -> Self {
        Self::run(sandbox, name, &[&[name], options].concat())
    }

    /// A shell attached to a running node.
    fn attach(sandbox: &Sandbox, name: &str) -> Self {
        Self::run(sandbox, name, &["--remsh", name])
    }

    fn run(sandbox: &Sandbox, name: &str, arguments: &[&str]) -> Self {
        let mut command: Command = sandbox.command(binary());
        command
            .args(arguments)
            .env("TERM", "xterm")
            .env("NO_COLOR", "1");
        let options = Options::new()
            .timeout_ms(Some(
                u64::try_from(WAIT_TIMEOUT.as_millis()).expect("a minute"),
            ))
            .strip_ansi_escape_codes(true);
        let mut session =
            spawn_with_options(command, options).expect("the program starts in a terminal");
        // A failing test does not wait for a graceful shutdown.
        session.process_mut().set_kill_timeout(Some(0));
        Self {
            session,
            name: name.to_owned(),
        }
    }

    /// Waits for a text.
    #[track_caller]
    fn expect(&mut self, text: &str) -> String {
        self.session
            .exp_string(text)
            .unwrap_or_else(|e| panic!("'{text}' never came: {e}"))
    }

    /// Waits for the prompt of the `number`th line, and returns the output before it.
    #[track_caller]
    fn prompt(&mut self, number: u32) -> String {
        let name = self.name.clone();
        let prompt = self
            .session
            .exp_regex(&format!(r"\({name}@[A-Za-z0-9_.-]+\){number}> "));
        prompt
            .unwrap_or_else(|e| panic!("no prompt {number}: {e}"))
            .0
    }

    fn keys(&mut self, keys: &str) {
        self.session
            .send(keys)
            .and_then(|_| self.session.flush())
            .expect("keys to press");
    }

    fn control(&mut self, letter: char) {
        self.session.send_control(letter).expect("a key to press");
    }

    /// Types a line.
    fn line(&mut self, line: &str) {
        self.keys(&format!("{line}\r"));
    }

    /// Waits for the process to exit, and returns its exit code.
    fn end(mut self) -> i32 {
        let output = self.session.exp_eof().expect("the end of the output");
        match self.session.process().wait() {
            Ok(rexpect::process::WaitStatus::Exited(_, code)) => code,
            other => panic!("{other:?} after {output}"),
        }
    }
}

#[test]
fn a_node_that_ends_at_its_prompt_restores_the_terminal() {
    let sandbox = Sandbox::new();
    let mut terminal = Terminal::start(&sandbox, "t", &["--no-disk"]);
    terminal.prompt(1);
    let process = terminal.session.process_mut();
    let device = process.get_file_handle().expect("the terminal");
    let reads_lines = || {
        let settings = tcgetattr(&device).expect("its settings");
        settings.local_modes.contains(LocalModes::ICANON)
    };
    assert!(!reads_lines());
    process.signal(Signal::SIGTERM).expect("a process");
    assert_eq!(terminal.end(), 0);
    assert!(reads_lines());
}

#[test]
#[ignore = "slow"]
fn the_shell_shows_prompts_and_keepers_and_ctrl_d_leaves() {
    let cluster = Cluster::start(2);
    let mut terminal = Terminal::start(&cluster.sandbox, "t", &[]);
    terminal.prompt(1);
    terminal.line("connect a");
    terminal.expect("true\r\n");
    terminal.prompt(2);
    terminal.line("reward_player player1 5");
    terminal.expect("\r\n5\r\n");
    terminal.prompt(3);
    terminal.line("reward_player player1 a");
    terminal.expect("** CRASH ");
    terminal.prompt(4);
    terminal.line("reward_player player1 2");
    terminal.expect("\r\n7\r\n");
    terminal.prompt(5);
    terminal.line("local_players");
    terminal.expect("player1 7   keeper ");
    terminal.expect("version 3");
    terminal.prompt(6);

    terminal.control('d');
    assert_eq!(terminal.end(), 0);
    let a = cluster.node("a");
    wait_until("t has left", || a.view().members == ["a", "b"]);
    assert_eq!(a.points("player1"), 7);
}

#[test]
#[ignore = "slow"]
fn the_shell_completes_commands_and_players() {
    let cluster = Cluster::start(2);
    let mut terminal = Terminal::start(&cluster.sandbox, "t", &["--connect", "a"]);
    terminal.prompt(1);
    terminal.line("reward_player scrooge 5");
    terminal.expect("\r\n5\r\n");
    terminal.prompt(2);
    terminal.keys("rew\t");
    terminal.expect("reward_player ");
    terminal.keys("scr\t");
    terminal.expect("scrooge ");
    terminal.line("2");
    terminal.expect("\r\n7\r\n");
    terminal.prompt(3);
    terminal.keys("whe\tscr\t");
    terminal.expect("whereis scrooge ");
    terminal.line("");
    terminal.expect("node t@");
    terminal.prompt(4);
    terminal.control('d');
    assert_eq!(terminal.end(), 0);
}

#[test]
#[ignore = "slow"]
fn ctrl_c_cancels_a_line_and_the_shell_goes_on() {
    let sandbox = Sandbox::new();
    let mut terminal = Terminal::start(&sandbox, "t", &[]);
    terminal.prompt(1);
    terminal.keys("reward_player player1 5");
    terminal.expect("reward_player player1 5");
    terminal.control('c');
    // Wait for the end of the line before the new prompt, because every key redraws the old prompt.
    terminal.expect("\r\n");
    terminal.prompt(1);
    terminal.line("local_players");
    let shown = terminal.expect("(none)");
    assert!(
        !shown.contains("error"),
        "the cancelled line was not carried out: {shown}"
    );
    terminal.prompt(2);
    terminal.control('c');
    terminal.expect("Ctrl-D");
    terminal.prompt(2);
    terminal.line("quit");
    terminal.expect("left");
    assert_eq!(terminal.end(), 0);
}

#[test]
#[ignore = "slow"]
fn lines_that_are_typed_ahead_are_answered_one_after_the_other() {
    let cluster = Cluster::start(2);
    let mut terminal = Terminal::start(&cluster.sandbox, "t", &["--connect", "a"]);
    terminal.prompt(1);
    terminal.keys("reward_player player1 5\rreward_player player1 6\rreward_player player1 7\r");
    for (total, number) in [("5", 2), ("11", 3), ("18", 4)] {
        terminal.expect(&format!("\r\n{total}\r\n"));
        terminal.prompt(number);
    }
    terminal.control('d');
    assert_eq!(terminal.end(), 0);
}

#[test]
#[ignore = "slow"]
fn the_history_lasts_across_starts() {
    let sandbox = Sandbox::new();
    let mut terminal = Terminal::start(&sandbox, "t", &[]);
    terminal.prompt(1);
    terminal.line("help forget");
    terminal.prompt(2);
    terminal.line("view");
    terminal.prompt(3);
    // Arrow up twice: the line before the last.
    terminal.keys("\u{1b}[A\u{1b}[A");
    terminal.expect("help forget");
    terminal.line("");
    terminal.expect("Usage: node forget");
    terminal.prompt(4);
    terminal.line("quit");
    assert_eq!(terminal.end(), 0);

    let mut terminal = Terminal::start(&sandbox, "t", &[]);
    terminal.prompt(1);
    terminal.keys("\u{1b}[A\u{1b}[A");
    terminal.expect("help forget");
    terminal.line("");
    terminal.expect("Usage: node forget");
    terminal.prompt(2);
    terminal.control('d');
    assert_eq!(terminal.end(), 0);
}

#[test]
#[ignore = "slow"]
fn a_suspended_node_says_so_at_the_prompt() {
    let cluster = Cluster::with_short_leases(2);
    let mut terminal = Terminal::start(&cluster.sandbox, "t", &["--connect", "a"]);
    terminal.prompt(1);
    let a = cluster.node("a");
    wait_until("t has joined", || a.view().members == ["a", "b", "t"]);
    for name in ["a", "b"] {
        cluster.stop(name);
    }
    let mut number = 1;
    wait_until("the shell tells of it", || {
        terminal.line("reward_player player1 1");
        number += 1;
        terminal
            .prompt(number)
            .contains("error: suspended: waiting for ")
    });
    terminal.line("forget nobody");
    terminal.expect("knows nobody called nobody");
    terminal.prompt(number + 1);
    terminal.control('d');
    assert_eq!(terminal.end(), 1, "it could not hand over");
}

#[test]
#[ignore = "slow"]
fn a_shell_that_is_attached_to_a_service_works_as_its_own_would_and_detaches() {
    let cluster = Cluster::start(2);
    let mut spec = cluster.spec("c").option("--connect", "a");
    spec.options.push("--no-shell".to_owned());
    let service = cluster.add_as(spec);
    let a = cluster.node("a");
    wait_until("c has joined", || a.view().members == ["a", "b", "c"]);
    cluster.sandbox.wait_started("c");

    let mut terminal = Terminal::attach(&cluster.sandbox, "c");
    terminal.expect("the node keeps running");
    terminal.prompt(1);
    terminal.line("reward_player scrooge 5");
    terminal.expect("\r\n5\r\n");
    terminal.prompt(2);
    terminal.keys("whe\tscr\t");
    terminal.expect("whereis scrooge ");
    terminal.line("");
    terminal.expect("node c@");
    terminal.prompt(3);
    terminal.line("xyzzy");
    terminal.expect("error: unknown command");
    terminal.prompt(4);
    terminal.control('c');
    terminal.expect("to detach");
    terminal.prompt(4);
    terminal.control('d');
    assert_eq!(terminal.end(), 0);

    let mut terminal = Terminal::attach(&cluster.sandbox, "c");
    terminal.prompt(1);
    // Arrow up three times: a line from the previous shell.
    terminal.keys("\u{1b}[A\u{1b}[A\u{1b}[A");
    terminal.expect("reward_player scrooge 5");
    terminal.line("");
    terminal.expect("\r\n10\r\n");
    terminal.prompt(2);
    terminal.line("quit");
    assert_eq!(terminal.end(), 0);
    assert_eq!(a.view().members, ["a", "b", "c"], "the node went on");

    let mut terminal = Terminal::attach(&cluster.sandbox, "c");
    terminal.prompt(1);
    terminal.line("leave");
    terminal.expect("left");
    assert_eq!(terminal.end(), 0);
    assert_eq!(service.wait_for_end().code(), Some(0));
    wait_until("c has left", || a.view().members == ["a", "b"]);
}

#[test]
#[ignore = "slow"]
fn after_leave_a_node_does_not_look_for_its_cluster_and_after_quit_it_does() {
    let cluster = Cluster::start(2);
    let start = |options: &[&str], members: &str, end: &str| {
        let mut terminal = Terminal::start(&cluster.sandbox, "t", options);
        terminal.prompt(1);
        terminal.line("view");
        terminal.expect(members);
        terminal.prompt(2);
        terminal.line(end);
        terminal.expect("left");
        assert_eq!(terminal.end(), 0);
    };
    start(&["--connect", "a"], "members: a@", "quit");
    start(&[], "members: a@", "leave");
    start(&[], "members: t@", "quit");
}

#[test]
#[ignore = "slow"]
fn the_shell_names_the_file_that_makes_a_crash_happen_again() {
    let cluster = Cluster::start(2);
    let mut terminal = Terminal::start(&cluster.sandbox, "t", &["--connect", "a"]);
    terminal.prompt(1);
    terminal.line("reward_player player1 a");
    let before = terminal.expect("-player.crash");
    let (_, file) = before.rsplit_once("file=").expect("a file");
    let file = format!("{file}-player.crash");
    let replayed = cluster.sandbox.run(&["replay", &file], "");
    assert!(replayed.stderr.contains("0 + a"), "{replayed:?}");
}

#[test]
#[ignore = "slow"]
fn a_log_line_appears_above_the_line_that_is_being_edited() {
    let cluster = Cluster::start(2);
    let mut terminal = Terminal::start(&cluster.sandbox, "t", &["--connect", "a", "--log", "info"]);
    terminal.prompt(1);
    terminal.keys("reward_player ann 4");
    terminal.expect("ann 4");
    cluster.kill9("b");
    terminal.expect("b@");
    terminal.prompt(1);
    terminal.expect("reward_player ann 4");
    terminal.line("2");
    terminal.expect("\r\n42\r\n");
}
