//! The command line of a user's program: two-word commands, help, durations and variables.

use std::fs::{self, File};
use std::process::Command;

use serde_json::Value;
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::programs::{bank, binary};
use statekeeper_harness::sandbox::{Ended, Sandbox, run};

fn command(sandbox: &Sandbox, line: &str) -> Command {
    let mut command = sandbox.command(bank());
    command.args(line.split(' ')).env("COLUMNS", "80");
    command
}

fn typed(sandbox: &Sandbox, line: &str) -> Ended {
    run(command(sandbox, line), "")
}

#[track_caller]
fn json(ended: &Ended) -> Value {
    assert_eq!(ended.code, Some(0), "{ended:?}");
    serde_json::from_str(&ended.stdout).expect("JSON")
}

#[test]
#[ignore = "slow"]
fn a_command_chooses_a_node_unless_the_choice_matters() {
    let cluster = Cluster::start_with(Sandbox::new(), 3, |spec| spec.program(bank()));
    let sandbox = &cluster.sandbox;
    let typed = |line: &str| typed(sandbox, line);
    assert!(json(&typed("cluster status --json")).is_object());
    assert_eq!(
        json(&typed("status --json"))["items"][2]["status"],
        "serving"
    );
    typed(r#"actor call account “ann” {"deposit":[5]}"#).assert_stdout(0, "5\n");
    assert_eq!(
        cluster.node("b").ask("accounts ann"),
        "0",
        "a key keeps its quotes"
    );
    typed("actor read account “ann” --node c").assert_stdout(0, "5\n");
    typed("actor read account -- --node").assert_stderr(1, "no account '--node'");
    typed("actor call account ann {deposit:[5]}").assert_stderr(1, "single quotes");
    typed(r#"actor call account ann {"deposit":[0]} --fail"#).assert_stdout(0, "0\n");
    typed("node leave").assert_stderr(1, "add --node with one of: a@");
    typed("node ok-to-stop").assert_stderr(1, "add --node");
    typed("node ok-to-stop b --wait 1m").assert_stdout(0, "ok\n");
    typed("node ok-to-stop s9").assert_stderr(1, "use 'cluster status'");

    let mut in_container = command(sandbox, "job list --json --data");
    in_container.arg(sandbox.path("run")).envs([
        ("STATEKEEPER_CONNECT", "app"),
        ("STATEKEEPER_BOOTSTRAP_EXPECT", "3"),
        ("STATEKEEPER_NO_SHELL", "1"),
    ]);
    in_container.env("STATEKEEPER_DATA", sandbox.path("elsewhere"));
    assert!(json(&run(in_container, ""))["items"].is_array());

    cluster.add("other");
    typed("job list").assert_stderr(1, "different clusters");
    cluster.stop("other");
    typed("cluster stop").assert_stderr(1, "its cluster is unknown; nothing was done");
    cluster.kill9("other");

    cluster.stop("a");
    let jobs = json(&typed("job list --json"));
    let silent = jobs["unanswered"][0]["node"].as_str();
    assert!(silent.is_some_and(|node| node.starts_with("a@")), "{jobs}");
}

#[test]
#[ignore = "slow"]
fn a_script_can_tell_that_a_call_was_refused() {
    let cluster = Cluster::start(2);
    let reward = |options: &[&str]| {
        let mut command = cluster.sandbox.command(binary());
        let call = format!(r#"{{"Reward": [{}]}}"#, i64::MAX);
        command.args(["actor", "call", "player", "p", &call]);
        command.args(options);
        run(command, "")
    };
    assert_eq!(json(&reward(&["--fail"]))["Ok"], i64::MAX);
    assert!(json(&reward(&[])).get("Err").is_some());
    reward(&["--fail"]).assert_stderr(1, "has refused the call: {\"Err\":");
}

#[test]
fn bad_arguments_of_a_command_exit_with_65_before_a_node_is_asked() {
    let sandbox = Sandbox::new();
    for line in [
        "job lst",
        "help job lst",
        "actor show account",
        "actor list account --jsno",
        "actor list account --node",
        "actor top --by colour",
        "node ok-to-stop --wait soon",
    ] {
        typed(&sandbox, line).assert_stderr(65, "error: ");
    }
    typed(&sandbox, "job list").assert_stderr(1, "no node runs here");
    typed(&sandbox, "status").assert_stderr(1, "may have stopped");
    typed(&sandbox, "clsuter status").assert_stderr(65, "did you mean 'cluster status'?");
    typed(&sandbox, "jobs list").assert_stderr(65, "did you mean 'job list'?");
    typed(&sandbox, "node list").assert_stderr(65, "node connect|ok-to-stop|leave|forget");
}

#[test]
fn the_help_is_short_or_grouped_and_shows_nothing_of_the_demo() {
    let sandbox = Sandbox::new();
    let help = |line| typed(&sandbox, line).stdout;
    let short = help("-h");
    assert!(short.lines().count() <= 40, "{short}");
    assert!(short.lines().all(|line| line.len() <= 80), "{short}");
    assert!(short.contains("begin with 'cluster status'"), "{short}");
    let long = help("--help");
    for text in [&short, &long] {
        assert!(
            text.contains("--bonus") && text.contains("job list"),
            "{text}"
        );
    }
    for group in long.split(":\n      --") {
        assert!(group.matches("\n      --").count() < 12, "{group}");
        assert_eq!(
            group.contains("  --durable\n"),
            group.contains("  --no-disk\n")
        );
    }
    for text in [short, long, help("completions zsh")] {
        assert!(!text.to_lowercase().contains("player"), "{text}");
    }
    assert!(help("help job").contains("job run TYPE KEY NAME"));
    assert!(help("job list --help").contains("--node <NODE_NAME>"));
    assert!(help("help status").contains("--json"));
    for line in ["help job list", "job list -h"] {
        assert!(help(line).contains("job list [--json]"), "{line}");
    }
}

#[test]
fn a_near_miss_of_a_command_starts_no_node() {
    let sandbox = Sandbox::new();
    for (name, meant) in [
        ("stauts", "status"),
        ("top", "actor top"),
        ("cluster", "cluster --help"),
        ("accounts", "--remsh NODE_NAME --eval accounts"),
    ] {
        let ended = run(command(&sandbox, &format!("{name} --no-disk")), "view\n");
        ended.assert_stderr(
            65,
            &format!(" {meant}'? To start a node called {name}, type {name}@HOST"),
        );
        assert_eq!(
            sandbox.path("run").read_dir().expect("a directory").count(),
            0
        );
    }
    let ended = run(command(&sandbox, "top@host --no-disk"), "view\n");
    assert!(ended.stdout.contains("members: top@host"), "{ended:?}");
}

#[test]
#[ignore = "slow"]
fn a_closed_pipe_is_no_error() {
    let cluster = Cluster::start_with(Sandbox::new(), 2, |spec| spec.program(bank()));
    let sandbox = &cluster.sandbox;
    cluster
        .node("a")
        .ask(r#"call account ann {"deposit": [5]}"#);
    let repository = sandbox.path("repo").display().to_string();
    let mut lines = vec![
        format!("backup create {repository}"),
        "actor delete account ann".to_owned(),
    ];
    for action in ["list", "verify", "restore --dry-run", "restore --prefix a"] {
        lines.push(format!("backup {action} {repository}"));
    }
    let others = [
        "backup abort",
        "status",
        "cluster status",
        "help",
        "help job",
        "completions bash",
        "--help",
    ];
    lines.extend(others.map(String::from));
    for line in lines {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let ended = command(sandbox, &line)
            .stdout(writer)
            .output()
            .expect("it runs");
        let stderr = String::from_utf8_lossy(&ended.stderr);
        assert!(
            ended.status.success() && !stderr.contains("error"),
            "{line}: {ended:?}"
        );
    }
    assert_eq!(cluster.node("a").ask("read account ann"), "5");

    let script = sandbox.path("script");
    fs::write(&script, "call account bob {\"deposit\": [1]}\n".repeat(20)).expect("a file");
    let mut shell = command(sandbox, "--remsh a");
    shell.stdin(File::open(script).expect("a script"));
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    assert!(shell.stdout(writer).status().expect("it runs").success());
    assert_eq!(cluster.node("a").ask("read account bob"), "20");
}

#[test]
fn a_retired_variable_lets_no_node_start_and_names_the_new_one() {
    let sandbox = Sandbox::new();
    for (names, error_of_new) in [
        (["SURE", "DURABLE"], "--durable needs a disk"),
        (["NO_PLAYERS", "NO_ACTORS"], "'--no-actors'"),
        (["PLAYERS_MAX", "ACTORS_MAX"], "'--actors-max"),
        (["AWAKE_MAX", "ACTIVE_MAX"], "'--active-max"),
        (["BEGIN_WITH", "BOOTSTRAP_EXPECT"], "'--bootstrap-expect"),
    ] {
        let [retired, new] = names.map(|name| format!("STATEKEEPER_{name}"));
        let typed = |line, retired_value, new_value| {
            let mut command = command(&sandbox, line);
            command.env(&retired, retired_value).env(&new, new_value);
            run(command, "")
        };
        let refusal =
            format!("{retired} is no longer read, so no node was started; rename it to {new}");
        typed("a", "1", "").assert_stderr(65, &refusal);
        typed("--cluster 2", "1", "").assert_stderr(65, &refusal);
        // The new variable is read: its value is not valid here.
        typed("--cluster 2 --no-disk", "", "1").assert_stderr(65, error_of_new);
        typed("job list", "1", "").assert_stderr(1, "no node runs here");
    }
}

#[test]
#[ignore = "slow"]
fn a_local_cluster_starts_with_durations_that_have_units() {
    let line = "--cluster 2 --no-http --log info --idle 1m30s --call-timeout 20000";
    let ended = typed(&Sandbox::new(), line);
    ended.assert_stderr(0, "--call-timeout 20000 --idle 90000");
    ended.assert_stderr(0, "serve as one cluster");
}
