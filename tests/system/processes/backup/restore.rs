//! `backup restore`: of a whole cluster, of one actor, and of a prefix.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use statekeeper_harness::accounts::{Accounts, ActorLines, actor_lines, balance, total};
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{lock, wait_until};

/// Makes a point in `repo`. Returns its actors.
pub(super) fn create_point(bank: &Accounts) -> ActorLines {
    bank.output("backup create repo");
    actor_lines(&bank.output("backup export repo -"))
}

/// One field of each line of a listing, by key.
pub(super) fn listed(output: &str, field: &str) -> BTreeMap<String, String> {
    let text = |line: &Value| line[field].as_str().unwrap_or_default().to_owned();
    let lines = actor_lines(output).into_iter();
    lines.map(|((_, key), line)| (key, text(&line))).collect()
}

/// The lines without the marks and the numbers of sends, which change while nothing else does.
pub(super) fn contents(mut lines: ActorLines) -> ActorLines {
    for line in lines.values_mut().filter_map(Value::as_object_mut) {
        line.retain(|field, _| !["received", "stream", "last_send"].contains(&field.as_str()));
        line.retain(|_, value| *value != json!([]));
    }
    lines.retain(|_, line| line["deleted"] != true);
    lines
}

/// The contents of the cluster, once all sends have arrived.
pub(super) fn delivered(bank: &Accounts) -> ActorLines {
    statekeeper_harness::wait_for("all sends are settled", || {
        // Exports without a gap would keep the sends paused.
        std::thread::sleep(Duration::from_millis(300));
        let is_settled = |line: &Value| line["sends"][0].is_null();
        Some(bank.export())
            .filter(|lines| lines.values().all(is_settled))
            .map(contents)
    })
}

/// Lets a restore run in short steps, and freezes it when its imports have added accounts.
fn freeze_after_first_imports(bank: &Accounts, line: &str) -> KillOnDrop {
    let command = bank.spawn("killed", line);
    let node = bank.cluster.node("a");
    let mut before = None;
    bank.cluster
        .sandbox
        .wait_logged("killed", "entering restore mode");
    wait_until("accounts are imported", || {
        command.signal(Signal::SIGCONT);
        std::thread::sleep(Duration::from_millis(2));
        command.signal(Signal::SIGSTOP);
        let keys = node.lines("actor list account");
        let count = (!keys.concat().contains("error")).then_some(keys.len());
        before = before.or(count);
        count > before
    });
    command
}

pub(super) fn kill_after_first_imports(bank: &Accounts, line: &str) {
    let mut command = freeze_after_first_imports(bank, line);
    command.kill9().expect("the command runs");
    let refusal = bank
        .try_call("a", "k0", &json!("Read"))
        .expect_err("the restore is unfinished");
    assert!(refusal.contains("restore"), "{refusal}");
}

/// Imports an account whose send of 7 to `payee` is under way. The invalid line keeps it paused.
pub(super) fn add_paused_payer(bank: &Accounts) {
    let send = json!({"type": "account", "key": "payee", "number": 1, "made_ms": 1, "call": {"Credit": 7}});
    let payer = json!({
        "type": "account", "key": "payer", "state": {"balance": -7, "text": ""},
        "stream": "0000000000000001", "last_send": 1, "sends": [send],
    });
    fs::write(
        bank.cluster.sandbox.path("payer"),
        format!("{payer}\n{{}}\n"),
    )
    .expect("a file");
    bank.run("cluster import payer")
        .assert_stderr(1, "imported 1 actor");
}

#[test]
#[ignore = "slow"]
fn a_whole_restore_undoes_a_bad_deploy_and_keeps_sends_exactly_once() {
    let bank = Accounts::start(3);
    let wait_for_load = || {
        let before = lock(&bank.closed).len();
        wait_until("the load runs", || lock(&bank.closed).len() > before + 1);
    };
    let order = r#"actor call account buyer {"Do":{"order":{"Deposit":5}}} --id 1"#;
    bank.call_each("k", 0..21, json!({"Deposit": 100}));
    bank.call_each("log", 0..2, json!({"Emit": 20}));
    bank.call("log0", json!({"DepositIn": 3_600_000}));
    let idle = delivered(&bank);
    add_paused_payer(&bank);
    bank.under_load(20, || {
        wait_for_load();
        assert_eq!(total(&create_point(&bank)), 2_100);
        bank.output("cluster resume-import");
        wait_until("the send arrives", || {
            bank.call("payee", json!("Read")) == 7
        });
        bank.call_each("k", 0..21, json!({"Deposit": 1_000}));
        bank.call("log0", json!({"Emit": 20}));
        bank.call("log1", json!({"Close": "k0"}));
        assert_eq!(bank.cluster.node("b").ask(order), "5");
        for order in [
            json!({"PayNobody": 3}),
            json!({"Emit": 20}),
            json!("StartJob"),
        ] {
            bank.call("late", order);
        }
        bank.output("backup create repo");
        let points: Value =
            serde_json::from_str(&bank.output("backup list repo --json")).expect("JSON");
        let time = points["items"][0]["time"].as_str().expect("a time");
        let restore = format!("backup restore repo --at {time}");
        bank.run(&restore).assert_stderr(1, "--replace allows that");
        let changes = listed(&bank.output(&format!("{restore} --dry-run")), "action");
        assert_eq!(
            [&changes["late"], &changes["log0"]],
            ["remove", "overwrite"]
        );
        assert_eq!(bank.call("late", json!("Read")), -3);
        bank.output(&format!("{restore} --replace"));
        wait_for_load();
    });
    let restored = delivered(&bank);
    assert_eq!(total(&restored), 2_100, "money is lost, or paid twice");
    assert_eq!(balance(&restored, "payee"), Some(7));
    let without_load = |mut lines: ActorLines| {
        lines.retain(|(_, key), _| {
            !["k", "temp", "pay"]
                .iter()
                .any(|start| key.starts_with(start))
        });
        lines
    };
    assert_eq!(without_load(restored), without_load(idle));
    // The id of a call that was taken back is free again.
    assert_eq!(bank.cluster.node("b").ask(order), "5");
    assert_eq!(bank.call("buyer", json!("Read")), 5);
}

#[test]
#[ignore = "slow"]
fn a_killed_restore_into_a_new_cluster_is_finished_by_the_same_command() {
    let old = Accounts::start(2);
    old.call_each("k", 0..60, json!({"DepositIn": 3_600_000}));
    old.call("log", json!({"Emit": 20}));
    delivered(&old);
    let point = contents(create_point(&old));
    let new = Accounts::start(2);
    let restore = format!(
        "backup restore {}",
        old.cluster.sandbox.path("repo").display()
    );
    kill_after_first_imports(&new, &restore);
    new.run(&format!("{restore} --prefix k"))
        .assert_stderr(1, "is in restore mode");
    new.output(&restore);
    assert_eq!(delivered(&new), point);
    new.output("cluster resume-import");
    new.call("k0", json!({"DepositIn": 1}));
    wait_until("the actor is not paused", || {
        new.call("k0", json!("Read")) == 1
    });
    assert!(new.output("backup abort").contains("not in restore mode"));
}

#[test]
#[ignore = "slow"]
fn an_abort_lets_a_partly_restored_cluster_serve() {
    let old = Accounts::start(2);
    old.call_each("k", 0..60, json!({"DepositIn": 3_600_000}));
    old.output("backup create repo");
    let new = Accounts::start(2);
    let repository = old.cluster.sandbox.path("repo");
    let restore = format!("backup restore {}", repository.display());
    let mut command = freeze_after_first_imports(&new, &restore);
    // A frozen node keeps the command from finishing before it has handled the signal.
    new.cluster.stop("b");
    command.signal(Signal::SIGTERM);
    command.signal(Signal::SIGCONT);
    assert!(!command.wait_for_end().success());
    new.cluster.cont("b");
    let log = new.cluster.sandbox.log("killed");
    assert!(log.contains("the restore was interrupted"), "{log}");
    new.run("cluster export -")
        .assert_stderr(1, "may mix restored actors with others");
    new.run("backup create repo")
        .assert_stderr(1, "is in restore mode");
    new.run("backup abort")
        .assert_stderr(0, "some actors may be restored and others not");
    assert_eq!(new.call("ann", json!({"Deposit": 1})), 1);

    // The work of the other cluster stays paused through a restore of this one's own point.
    new.output("backup create own");
    new.call_each("k", 0..60, json!({"Deposit": 1}));
    new.run("backup restore own --replace")
        .assert_stderr(0, "are paused");
}

#[test]
#[ignore = "slow"]
fn a_second_restore_fences_the_first() {
    check_fenced_after(|_| {});
}

#[test]
#[ignore = "slow"]
fn a_fenced_restore_that_has_lost_its_connection_advises_no_repetition() {
    check_fenced_after(|new| {
        new.cluster.add_all(new.stop_all());
        new.cluster.wait_serving();
    });
}

/// Freezes a restore, and lets it go on after a second one and after `meanwhile`.
fn check_fenced_after(meanwhile: fn(&Accounts)) {
    let old = Accounts::start(2);
    // These take more bytes than a command has in flight, so the first one has imports left.
    old.call_each("k", 0..1_000, json!({"Write": 5_000}));
    for _ in 0..2 {
        old.call_each("k", 0..1_000, json!({"Deposit": 1}));
        old.output("backup create repo");
    }
    let repository = old.cluster.sandbox.path("repo");
    let [first, second] = [0, 1].map(|number| {
        let point = &old.points("repo")[number];
        let id = point["id"].as_str().expect("an id");
        format!(
            "backup restore {} --replace --point {id} {}",
            repository.display(),
            old.naming_cluster("repo")
        )
    });
    let new = Accounts::start(2);
    let mut frozen = freeze_after_first_imports(&new, &first);
    new.output(&second);
    meanwhile(&new);
    frozen.signal(Signal::SIGCONT);
    assert!(!frozen.wait_for_end().success());
    assert!(
        new.cluster
            .sandbox
            .log("killed")
            .contains("would undo its result")
    );
    assert_eq!(total(&new.export()), 2_000);
}

#[test]
#[ignore = "slow"]
fn a_restore_does_not_stop_a_cluster_with_a_failed_disk() {
    let bank = Accounts::start_with(Sandbox::new(), 3, |spec| match spec.short() {
        "c" => spec.option("--disk-max", "1M"),
        _ => spec,
    });
    bank.call("ann", json!({"Deposit": 1}));
    bank.output("backup create repo");
    bank.call_each("k", 0..200, json!({"Write": 20_000}));
    wait_until("the disk has failed", || {
        let view = bank.cluster.node("a").lines("view");
        view.concat().contains("given up")
    });
    bank.run("backup restore repo --replace --node a")
        .assert_stderr(1, "nothing was restored: a restore needs all disks");
    assert_eq!(bank.call("ann", json!({"Deposit": 1})), 2);
}

#[test]
#[ignore = "slow"]
fn a_partial_restore_brings_pages_along_and_a_damaged_point_changes_nothing() {
    let bank = Accounts::start(2);
    bank.call_each("eu-", 0..2, json!({"Emit": 20}));
    bank.call("us-0", json!({"Deposit": 1}));
    delivered(&bank);
    let mut expected = contents(create_point(&bank));
    bank.call("eu-0", json!({"Close": "us-0"}));
    bank.call("eu-1", json!({"Emit": 20}));
    bank.call("eu-2", json!({"Deposit": 2}));
    bank.call("us-0", json!({"Deposit": 1}));
    let changed = delivered(&bank);

    let entries = |dir| {
        fs::read_dir(dir)
            .expect("a directory")
            .flatten()
            .map(|entry| entry.path())
    };
    let mut files = entries(bank.cluster.sandbox.path("repo"))
        .flat_map(entries)
        .flat_map(entries);
    let file = files
        .find(|file| file.to_string_lossy().contains("actors-"))
        .expect("a data file");
    let intact = fs::read(&file).expect("a file");
    let mut damaged = intact.clone();
    damaged[intact.len() / 2] ^= 1;
    fs::remove_file(&file).expect("a file");
    for next in [damaged, intact] {
        bank.run("backup restore repo --replace")
            .assert_stderr(1, "nothing was restored");
        fs::write(&file, next).expect("a file");
    }
    bank.run("backup restore repo --type account --key eu-2 --replace")
        .assert_stderr(1, "no such actor");
    bank.run("backup restore repo --prefix eu-")
        .assert_stderr(1, "--replace allows that");
    assert_eq!(contents(bank.export()), changed);

    let one = bank.run("backup restore repo --type account --key eu-0 --replace");
    assert!(one.stderr.contains("may be lost or repeated"), "{one:?}");
    let of_actor = |(_, line): &(_, Value)| line["key"] == "eu-0" || line["state"]["key"] == "eu-0";
    let mut with_one = changed.clone();
    with_one.extend(expected.clone().into_iter().filter(of_actor));
    assert!(with_one.len() > changed.len() + 1, "the actor has pages");
    assert_eq!(delivered(&bank), with_one);

    let lacking = listed(
        &bank.output("backup restore repo --prefix eu- --replace --keep-newer"),
        "reason",
    );
    assert_eq!(lacking, [("eu-2".into(), "not_in_point".into())].into());
    expected.extend(
        changed
            .into_iter()
            .filter(|((_, key), _)| key == "eu-2" || key == "us-0"),
    );
    assert_eq!(delivered(&bank), expected);
}
