//! The arguments of the `backup` commands, those that need no node, and the doubts of an export.

use std::fs;

use serde_json::{Value, json};
use statekeeper_harness::accounts::{Accounts, actor_lines, balance};
use statekeeper_harness::programs::bank;
use statekeeper_harness::sandbox::{Ended, Sandbox, run};
use statekeeper_harness::wait_for;

fn typed(sandbox: &Sandbox, line: &str, input: &str) -> Ended {
    let mut command = sandbox.command(bank());
    command.args(line.split(' ')).current_dir(sandbox.path(""));
    run(command, input)
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

#[test]
fn bad_arguments_are_explained_before_anything_is_touched() {
    let sandbox = Sandbox::new();
    let backup = |line: &str| typed(&sandbox, &format!("backup {line}"), "");
    for (line, error) in [
        ("create", "backup create REPO"),
        ("repo", "backup create|list|verify"),
        ("create repo --every 0", "such as 1m"),
        ("create repo --keep-weeks 2", "[--keep-days N]"),
        ("create repo --keep-days 0", "0 is not in 1.."),
        ("restore repo --at 2020-01-01T14:05:00", "an offset"),
        ("restore repo --at 2999-01-01T14:05:00Z", "in the future"),
        ("verify repo --all --point x", "cannot be used with"),
        ("restore repo --key ann", "--key needs --type"),
        ("restore repo --type account", "needs --key or --prefix"),
        ("restore repo --prefix=", "an empty --prefix"),
        (
            "restore repo --type a --key b --prefix c",
            "cannot be used with",
        ),
        ("create repo --begin-anew --every 1m", "cannot be used with"),
        ("restore repo --tenant= --separator :", "its name is empty"),
        ("restore repo --tenant acme", "--separator"),
        (
            "restore repo --tenant acme: --separator :",
            "ends with the separator",
        ),
        (
            "export repo - --tenant acme --separator 2",
            "cannot separate",
        ),
        ("restore repo --tenant acme --type a", "cannot be used with"),
        ("restore repo --remove-newer", "need --tenant or --prefix"),
        ("recover repo", "add --whole"),
        ("recover repo --whole --merge", "cannot be used with"),
        ("recover repo --whole --dry-run", "backup recover REPO"),
    ] {
        backup(line).assert_stderr(65, error);
    }
    for line in ["list repo", "verify repo --all", "export repo -"] {
        backup(line).assert_stderr(1, "repo");
    }
    assert!(!sandbox.path("repo").exists());
    fs::create_dir(sandbox.path("repo")).expect("a directory");
    backup("verify repo --all").assert_stderr(1, "has no restore point");
    backup("list repo").assert_stderr(0, "has no restore point");
}

#[test]
fn a_node_may_be_named_backup_and_its_shell_points_to_the_command_line() {
    let script = "view\nbackup create repo\n";
    let ended = typed(&Sandbox::new(), "backup@localhost --no-disk", script);
    assert!(ended.stdout.contains("members: backup@"), "{ended:?}");
    ended.assert_stderr(1, "bank backup --help'");
}

#[test]
#[ignore = "slow"]
fn points_are_listed_verified_and_exported_without_a_node() {
    let bank = Accounts::start(2);
    let sandbox = &bank.cluster.sandbox;
    bank.run("cluster export -")
        .assert_stderr(0, "has no actors");
    for line in ["backup create repo", "backup create repo --full"] {
        bank.call_each("k", 0..3, json!({"Deposit": 5}));
        bank.output(line);
    }
    let online = bank.run("cluster export -");
    assert_eq!(online.stderr, "");
    bank.stop_all();

    let first = &bank.points("repo")[0];
    let [id, time, cluster] = ["id", "time", "cluster"].map(|field| text(&first[field]));
    let table = bank.output("backup list repo");
    let row = table.lines().nth(1).expect("a row");
    let cells = Vec::from_iter(row.split_whitespace().take(5));
    assert_eq!(cells, [id, time, cluster, "full", "3"]);
    bank.run("backup verify repo --all")
        .assert_stdout(0, "2 of 2 points are intact\n");
    let earlier = bank.output(&format!("backup export repo - --at {time}"));
    assert_eq!(balance(&actor_lines(&earlier), "k0"), Some(5));
    let begun = id.split('-').next().expect("a time");
    for at in [id, begun] {
        assert!(
            bank.output(&format!("backup verify repo --at {at}"))
                .contains(id)
        );
    }
    bank.output("backup export repo all.jsonl");
    bank.run(&format!("backup export repo all.jsonl --point {id}"))
        .assert_stderr(1, "exists already");
    let file = fs::read_to_string(sandbox.path("all.jsonl")).expect("the export");
    assert_eq!(actor_lines(&file), actor_lines(&online.stdout));
    assert!(file.contains(r#""export_end":{"count":3}"#), "{file}");

    let index = sandbox.path(&format!("repo/{cluster}/{id}/index.jsonl.gz"));
    fs::remove_file(index).expect("the index");
    let listed = bank.points("repo");
    assert!(text(&listed[0]["damage"]).contains("index.jsonl.gz"));
    assert!(listed[1]["damage"].is_null());
    assert!(bank.output("backup verify repo").contains("is intact"));
    bank.run("backup verify repo --all")
        .assert_stderr(1, "only 1 of 2");
    bank.run(&format!("backup export repo bad.jsonl --point {id}"))
        .assert_stderr(1, "index.jsonl.gz");
    assert!(!sandbox.path("bad.jsonl").exists());
}

#[test]
#[ignore = "slow"]
fn exports_reveal_an_incomplete_point_and_a_possible_loss() {
    let bank = Accounts::start(5);
    bank.call_each("k", 0..40, json!({"Deposit": 5}));
    bank.wait_safe();
    bank.cluster.kill_at_once(&["d", "e"]);
    wait_for("the survivors serve without some keys", || {
        let export = bank.run("cluster export -");
        export.stderr.contains("is incomplete").then_some(())
    });
    bank.run("backup create repo")
        .assert_stderr(1, "incomplete");
    let id = &bank.points("repo")[0]["id"];
    bank.run(&format!("backup export repo part --point {}", text(id)))
        .assert_stderr(0, "incomplete");
    bank.run("cluster import part")
        .assert_stderr(1, "were unavailable at its restore point");

    bank.output("node forget d e --accept-loss");
    export_after_loss(&bank).assert_stderr(1, "but the cluster reports a possible loss");
    bank.output("cluster accept-loss");
    wait_for("the export succeeds without a warning", || {
        let export = bank.run("cluster export -");
        (export.code == Some(0) && export.stderr.is_empty()).then_some(())
    });
}

/// Waits for a complete export of a cluster that reports a possible loss.
pub(super) fn export_after_loss(bank: &Accounts) -> Ended {
    wait_for("the export is complete", || {
        let export = bank.run("cluster export -");
        export
            .stderr
            .contains("but the cluster reports")
            .then_some(export)
    })
}

#[test]
#[ignore = "slow"]
fn a_backup_ignores_a_hung_node_and_a_recovery_does_not_guess_its_cluster() {
    let bank = Accounts::start(2);
    bank.call("ann", json!({"Deposit": 5}));
    bank.cluster.add("z");
    bank.cluster.stop("z");
    assert!(bank.output("backup create repo").starts_with("created "));
    bank.cluster.cont("z");
    bank.run("backup recover repo --whole")
        .assert_stderr(1, "add --node");
}
