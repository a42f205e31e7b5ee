//! A backup that stops protecting the cluster does not stay unnoticed.

use std::fs;

use serde_json::{Value, json};
use statekeeper_harness::accounts::Accounts;
use statekeeper_harness::{wait_for, wait_until};

/// The age of each repository with this name, as `cluster status` shows it.
fn ages(bank: &Accounts, name: &str) -> Vec<Option<u64>> {
    let status: Value = bank.output("cluster status --json").parse().expect("JSON");
    let is_named = |row: &&Value| {
        row["location"]
            .as_str()
            .is_some_and(|path| path.ends_with(name))
    };
    let named = status["repositories"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(is_named);
    named
        .map(|row| row["restore_point_age_ms"].as_u64())
        .collect()
}

fn wait_until_healthy(bank: &Accounts) {
    wait_until("no alarm is on", || {
        !bank.output("alarm list").contains("backup_failing")
    });
}

#[test]
#[ignore = "slow"]
fn a_service_whose_points_are_gone_fails_until_they_return_or_it_begins_anew() {
    let bank = Accounts::start(2);
    let sandbox = &bank.cluster.sandbox;
    let (repository, share) = (sandbox.path("repo"), sandbox.path("share"));
    bank.call("ann", json!({"Deposit": 1}));
    bank.run("backup create typo/repo")
        .assert_stderr(1, "create the directory above");
    let service = bank.spawn("service", "backup create repo --every 1s");
    sandbox.wait_logged("service", "beginning a new repository");
    sandbox.wait_logged("service", "created ");

    fs::rename(&repository, &share).expect("an unmount");
    bank.wait_for_alarm("backup_failing", "are gone");
    assert_eq!(ages(&bank, "repo"), [None]);
    // A point that was under way may have left files.
    let _ = fs::remove_dir_all(&repository);
    fs::rename(&share, &repository).expect("a mount");
    wait_until_healthy(&bank);
    assert_eq!(sandbox.log("service").matches("level full").count(), 1);

    // All machines restart, and the service starts before the mount.
    drop(service);
    wait_until("the nodes have saved the repository", || {
        let files = fs::read_dir(sandbox.path("run"))
            .expect("a directory")
            .flatten();
        files
            .filter(|file| file.path().extension().is_some_and(|end| end == "repo"))
            .count()
            == 2
    });
    bank.cluster.add_all(bank.stop_all());
    bank.cluster.wait_serving();
    fs::rename(&repository, &share).expect("an unmount");
    fs::create_dir(&repository).expect("a mount point");
    let _service = bank.spawn("restarted", "backup create repo --every 1s");
    sandbox.wait_logged("restarted", "are gone");
    assert_eq!(fs::read_dir(&repository).expect("a directory").count(), 0);

    bank.run("backup create repo --begin-anew")
        .assert_stderr(0, "beginning a new repository");
    sandbox.wait_logged("restarted", "created ");
    wait_until_healthy(&bank);
    wait_until("only the new repository is tracked", || {
        matches!(ages(&bank, "repo")[..], [Some(_)])
    });
}

#[test]
#[ignore = "slow"]
fn each_repository_has_an_age_and_an_alarm_that_outlive_its_command() {
    let bank = Accounts::start(2);
    let sandbox = &bank.cluster.sandbox;
    bank.call("ann", json!({"Deposit": 1}));
    let _near = bank.spawn("near", "backup create near --every 1s");
    let far = bank.spawn("far", "backup create far --every 1s");
    sandbox.wait_logged("far", "created ");
    wait_until("a file is in the way", || {
        let _ = fs::remove_dir_all(sandbox.path("far"));
        fs::write(sandbox.path("far"), "").is_ok()
    });
    bank.wait_for_alarm("backup_failing", "/far");
    drop(far);
    assert!(bank.output("cluster status").contains("1 problem"));
    bank.output("backup create once");
    let metric = |name: &str| {
        let metrics = bank.http("b", "GET /metrics", &Value::Null);
        let labels = format!(
            "age_seconds{{repository=\"{}\"",
            sandbox.path(name).display()
        );
        let line = metrics.lines().find(|line| line.contains(&labels))?;
        line.rsplit(' ').next()?.parse::<f64>().ok()
    };
    wait_for("the other member has an age for each", || {
        (metric("once")? > metric("near")? + 2.0).then_some(())
    });

    bank.run("backup forget other")
        .assert_stderr(1, "no such repository");
    for name in ["far", "once"] {
        bank.output(&format!("backup forget {name}"));
    }
    wait_until_healthy(&bank);
    wait_until("both members have forgotten", || metric("once").is_none());
    assert!(metric("near").is_some());
}

#[test]
#[ignore = "slow"]
fn points_expire_without_a_node_and_only_by_an_explicit_retention() {
    let bank = Accounts::start(2);
    bank.call("ann", json!({"Deposit": 1}));
    let create = "backup create repo --full";
    bank.run(&format!("{create} --keep-days 365"))
        .assert_stderr(0, "--keep-days 365");
    let second = bank.run(&format!("{create} --keep-hours 5"));
    second.assert_stderr(
        0,
        "now --keep-minutes 2880 --keep-hours 5 --keep-days 365, in place of",
    );
    bank.output(create);
    bank.output(create);
    bank.stop_all();

    bank.run("backup expire repo")
        .assert_stderr(0, "0 of 4 points");
    let shorten = "backup expire repo --keep-minutes 0 --keep-hours 0";
    let planned = bank.output(&format!("{shorten} --dry-run"));
    assert_eq!(bank.points("repo").len(), 4);
    let expired = bank.output(shorten);
    assert_eq!(expired, planned.replace("would expire", "expired"));
    assert_eq!(bank.points("repo").len(), 4 - expired.lines().count());
    assert!(!expired.is_empty());
    bank.output("backup verify repo --all");
}
