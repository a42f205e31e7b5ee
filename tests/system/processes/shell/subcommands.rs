//! The subcommands that start no node: `help`, `status`, `completions`, `replay`. Also empty
//! environment variables.

use std::process::Command;

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Ended, Sandbox, run};

fn status(sandbox: &Sandbox, arguments: &[&str]) -> Ended {
    sandbox.run(&[&["status"], arguments].concat(), "")
}

#[test]
#[ignore = "slow"]
fn status_tells_in_one_line_and_by_its_exit_code_whether_a_node_serves() {
    let cluster = Cluster::empty(Sandbox::with_short_leases());
    let sandbox = &cluster.sandbox;
    let none = status(sandbox, &[]);
    none.assert_stdout(1, "");
    assert!(
        none.stderr.starts_with("error: no node runs here"),
        "{none:?}"
    );

    cluster.add("a");
    let alone = status(sandbox, &[]);
    assert_eq!(alone.code, Some(1), "{alone:?}");
    assert!(
        alone.stdout.starts_with("a@") && alone.stdout.ends_with(": alone\n"),
        "{alone:?}"
    );

    for name in ["b", "c"] {
        cluster.add(name);
        assert_eq!(cluster.node("a").ask(&format!("connect {name}")), "true");
    }
    cluster.wait_serving();
    let one = status(sandbox, &["b"]);
    assert_eq!(one.code, Some(0), "{one:?}");
    assert!(
        one.stdout.starts_with("b@") && one.stdout.ends_with(": serving\n"),
        "{one:?}"
    );
    let all = status(sandbox, &[]);
    let names: Vec<&str> = all.stdout.split_inclusive('\n').map(|l| &l[..2]).collect();
    assert_eq!((all.code, &names[..]), (Some(0), &["a@", "b@", "c@"][..]));
    let missing = status(sandbox, &["d"]);
    missing.assert_stderr(1, "no node called d runs here");

    for name in ["a", "b"] {
        cluster.stop(name);
    }
    cluster.wait_state("c", "suspended");
    let lonely = status(sandbox, &["c"]);
    assert_eq!(lonely.code, Some(1), "{lonely:?}");
    assert!(
        lonely.stdout.contains(": suspended; waiting for: ") && lonely.stdout.lines().count() == 1,
        "{lonely:?}"
    );
    let frozen = status(sandbox, &[]);
    assert_eq!(frozen.code, Some(1), "{frozen:?}");
    assert_eq!(frozen.stdout.lines().count(), 3, "{frozen:?}");
}

#[test]
fn help_replay_and_completions_explain_and_start_no_node() {
    let sandbox = Sandbox::new();
    let help = sandbox.run(&["help"], "");
    assert_eq!(
        (help.code, &help.stdout),
        (Some(0), &sandbox.run(&["--help"], "").stdout),
        "{help:?}"
    );
    let command = sandbox.run(&["help", "points"], "");
    assert!(
        command.code == Some(0) && command.stdout.contains("Usage: points PLAYER"),
        "{command:?}"
    );
    assert_eq!(sandbox.run(&["help", "xyzzy"], "").code, Some(65));
    let replay = sandbox.run(&["replay"], "");
    replay.assert_stderr(65, "Usage: statekeeper replay FILE");
    assert!(
        !sandbox
            .path("run")
            .read_dir()
            .expect("a directory")
            .any(|_| true),
        "no node has started"
    );
}

#[test]
#[ignore = "slow"]
fn a_shell_that_sources_the_completions_knows_the_options() {
    let sandbox = Sandbox::new();
    let script = sandbox.run(&["completions", "bash"], "");
    assert_eq!((script.code, &*script.stderr), (Some(0), ""));
    let complete = r#"
        COMP_WORDS=(statekeeper --conn) COMP_CWORD=1
        _statekeeper statekeeper --conn statekeeper
        echo "${COMPREPLY[@]}"
        COMP_WORDS=(statekeeper job l) COMP_CWORD=2
        _statekeeper statekeeper l job
        echo "${COMPREPLY[@]}"
        COMP_WORDS=(statekeeper job list --j) COMP_CWORD=3
        _statekeeper statekeeper --j list
        echo "${COMPREPLY[@]}"
    "#;
    let mut bash = sandbox.command("bash");
    bash.args(["-c", &format!("{}\n{complete}", script.stdout)]);
    let completed = run(bash, "");
    assert_eq!(
        completed.stdout, "--connect\nlist\n--json\n",
        "{completed:?}"
    );
    for shell in ["zsh", "fish"] {
        let script = sandbox.run(&["completions", shell], "");
        assert!(script.stdout.contains("cookie-file"), "{shell}");
    }
    assert_eq!(sandbox.run(&["completions", "x"], "").code, Some(65));
}

#[test]
#[ignore = "slow"]
fn a_node_that_is_called_like_a_command_starts_with_its_host() {
    let sandbox = Sandbox::new();
    let ended = sandbox.run(&["help@host"], "view\n");
    assert!(ended.stdout.contains("members: help@host\n"), "{ended:?}");
}

#[test]
#[ignore = "slow"]
fn the_texts_name_the_program_as_it_was_called() {
    let sandbox = Sandbox::new();
    let own = sandbox.run(&["--help"], "").stdout;
    assert!(own.contains("Usage: statekeeper NODE_NAME") && own.contains(binary()));
    assert!(!own.contains("start.sh"), "{own}");
    let mut script = sandbox.command(binary());
    script
        .env("STATEKEEPER_PROGRAM", "./start.sh")
        .arg("--help");
    let script = run(script, "").stdout;
    assert!(script.contains("Usage: start.sh NODE_NAME"), "{script}");
    assert!(script.contains("./start.sh --build"), "{script}");
}

#[test]
#[ignore = "slow"]
fn variables_that_are_set_but_empty_count_as_unset() {
    let sandbox = Sandbox::new();
    let mut node = Command::new(binary());
    node.env_clear()
        .arg("a")
        .env("HOME", sandbox.path("home"))
        .env("XDG_STATE_HOME", sandbox.path("run"));
    for name in [
        "LISTEN",
        "CONNECT",
        "DATA",
        "COOKIE_FILE",
        "BACKUPS",
        "ON_POSSIBLE_LOSS",
        "NO_SHELL",
        "NO_GUARDIAN",
        "NO_CRASH_FILES",
        "CONCURRENT",
        "LOG",
        "HEARTBEAT",
        "LEASE",
        "PROMISE",
        "SUSPICION",
        "CALL_TIMEOUT",
        "IDLE",
        "SHARE_ACTORS",
        "NO_ACTORS",
        "THREADS",
        "ACTORS_MAX",
        "ACTIVE_MAX",
        "WAITING_BYTES",
        // A node refuses this one if it is set.
        "SURE",
    ] {
        node.env(format!("STATEKEEPER_{name}"), "");
    }
    let ended = run(node, "local_players\n");
    ended.assert_stdout(0, "(none)\n");
}

#[test]
fn a_pasted_command_line_starts_no_node() {
    let sandbox = Sandbox::new();
    sandbox.run(&["“c”"], "").assert_stderr(65, "“c”");
    sandbox
        .run(&["c", "—connect", "a"], "")
        .assert_stderr(65, "—connect");
}

#[test]
#[ignore = "slow"]
fn a_node_whose_list_is_misspelt_tells_which_nodes_run() {
    let cluster = Cluster::start(2);
    let mut node = cluster.sandbox.command(binary());
    node.args(["c", "--connect", "aa"]);
    let ended = run(node, "local_players\n");
    assert_eq!(ended.stdout, "(none)\n", "{ended:?}");
    let reported = ended
        .stderr
        .lines()
        .find(|line| line.contains("nobody else of its list"));
    let reported = reported.expect("a hint");
    for text in ["c@", "(aa)", " a@", ", b@"] {
        assert!(reported.contains(text), "{text}: {reported}");
    }
}
