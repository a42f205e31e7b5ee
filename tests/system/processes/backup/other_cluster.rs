//! A point in another cluster: in a staging copy, after the loss of all disks, or by mistake.

use serde_json::{Value, json};
use statekeeper_harness::accounts::{Accounts, balance};
use statekeeper_harness::{wait_for, wait_until};

use super::restore::{add_paused_payer, delivered};

fn account(bank: &Accounts, key: &str) -> Value {
    bank.export()
        .remove(&("account".to_owned(), key.to_owned()))
        .unwrap_or_default()
}

/// Waits until a new timer has fired, and a new send has arrived. Restored ones were due before.
fn let_new_work_run(bank: &Accounts, receiver: &str) {
    let before = ["clock", receiver].map(|key| bank.call(key, json!("Read")));
    bank.call("clock", json!({"DepositIn": 1_500}));
    bank.call("giver", json!({"Pay": [receiver, 100]}));
    wait_until("the new work has run", || {
        ["clock", receiver].map(|key| bank.call(key, json!("Read")))
            == [before[0] + 1, before[1] + 100]
    });
}

#[test]
#[ignore = "slow"]
fn a_copy_holds_the_restored_work_until_one_command_starts_it() {
    let production = Accounts::start(2);
    production.call("job", json!("StartJob"));
    production.call("rows", json!({"AddRows": 40}));
    delivered(&production);
    add_paused_payer(&production);
    let overdue = json!({"type": "account", "key": "card", "state": {"balance": 0, "text": ""}, "timers": [{"due_ms": 1, "call": {"Credit": 1}}]});
    std::fs::write(
        production.cluster.sandbox.path("card"),
        format!("{overdue}\n{{}}\n"),
    )
    .expect("a file");
    production
        .run("cluster import card")
        .assert_stderr(1, "stay paused");
    production.output("backup create repo");
    let attempt = account(&production, "job")["jobs"][0]["attempt"].clone();

    let staging = Accounts::start(3);
    let repository = production.cluster.sandbox.path("repo");
    let restored = staging.run(&format!("backup restore {}", repository.display()));
    restored.assert_stderr(0, "of 3 actors are paused");
    restored.assert_stderr(0, " cluster resume-import");
    let assert_held = |card| {
        let_new_work_run(&staging, "card");
        let lines = staging.export();
        assert_eq!(
            [balance(&lines, "card"), balance(&lines, "payee")],
            [Some(card), None]
        );
        assert_eq!(account(&staging, "job")["jobs"][0]["attempt"], attempt);
        staging.wait_for_alarm("import_paused", "unless this cluster is a copy");
    };
    // Neither an import that skips an actor nor a new job ends the hold.
    let seed = json!({"type": "account", "key": "card", "state": {"balance": 9, "text": ""}});
    std::fs::write(staging.cluster.sandbox.path("seed"), seed.to_string()).expect("a file");
    staging.output("cluster import seed");
    staging.call("payer", json!("StartJob"));
    assert_held(100);
    let jobs = staging.output("job list");
    assert_eq!(jobs.matches("its actor is paused").count(), 2, "{jobs}");
    // These rows exceed an outbox, so their pages must be archived.
    for round in 1..=20 {
        let add = || staging.try_call("a", "card", &json!({"AddRows": 150})).ok();
        assert_eq!(wait_for("the pages are archived", add), 150 * round);
    }

    // The copy's own point has the work of production too.
    staging.output("backup create own");
    staging.call("card", json!({"Deposit": 5}));
    staging.cluster.add_all(staging.stop_all());
    staging.wait_safe();
    staging
        .run("backup restore own --replace")
        .assert_stderr(0, "are paused");
    assert_held(200);

    staging.output("cluster resume-import");
    wait_until("the work has run", || {
        ["card", "payee"].map(|key| staging.call(key, json!("Read"))) == [201, 7]
    });
    wait_until("the job has begun", || {
        account(&staging, "job")["jobs"][0]["attempt"] != attempt
    });
    wait_until("the alarm ends", || {
        !staging.output("alarm list").contains("import_paused")
    });
}

#[test]
#[ignore = "slow"]
fn the_point_of_another_cluster_replaces_no_actor_unless_that_cluster_is_named() {
    let (staging, production) = (Accounts::start(2), Accounts::start(2));
    staging.call("ann", json!({"Deposit": 1}));
    production.call("ann", json!({"Deposit": 100}));
    for bank in [&staging, &production] {
        bank.output("backup create repo");
    }
    let [theirs, ours] = [&staging, &production].map(|bank| bank.naming_cluster("repo"));
    let repository = staging.cluster.sandbox.path("repo").display().to_string();
    let restore = format!("backup restore {repository} --replace");
    for (line, code) in [
        (restore.clone(), 1),
        (format!("{restore} --dry-run"), 0),
        (format!("{restore} --tenant ann --separator :"), 1),
        (format!("backup recover {repository} --merge"), 1),
    ] {
        let refused = production.run(&line);
        refused.assert_stderr(code, &format!("add {theirs}"));
        refused.assert_stderr(
            code,
            &ours.replace("--from-cluster", "actors of the cluster"),
        );
    }
    production
        .run(&format!("{restore} {ours}"))
        .assert_stderr(1, "and not of");
    assert_eq!(production.call("ann", json!("Read")), 100);
    production.output(&format!("{restore} {theirs}"));
    assert_eq!(production.call("ann", json!("Read")), 1);
}

#[test]
#[ignore = "slow"]
fn after_the_loss_of_all_disks_the_backup_waits_for_the_restore_and_then_continues() {
    let lost = Accounts::start(2);
    lost.call("ann", json!({"Deposit": 100}));
    lost.output("backup create repo");
    let repository = lost.cluster.sandbox.path("repo").display().to_string();

    let new = Accounts::start(2);
    new.call("ann", json!({"Deposit": 1}));
    let _service = new.spawn("service", &format!("backup create {repository} --every 1s"));
    new.wait_for_alarm(
        "backup_failing",
        &format!("run 'backup restore {repository}'"),
    );
    assert!(new.output("cluster status").contains("no restore point in"));
    assert_eq!(lost.points("repo").len(), 1);

    new.output(&format!(
        "backup restore {repository} --replace {}",
        lost.naming_cluster("repo")
    ));
    new.call("ann", json!({"Deposit": 5}));
    wait_until("the newest point is that of the new cluster", || {
        lost.output("backup export repo -")
            .contains(r#""balance":105"#)
    });
    wait_until("the alarm ends", || {
        !new.output("alarm list").contains("backup_failing")
    });
}
