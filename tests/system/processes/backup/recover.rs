//! `backup recover`, after the loss of more stores than `--backups`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use statekeeper::admin::requests::backup::BackupRequest;
use statekeeper::admin::requests::transfer::{TransferReply, TransferRequest};
use statekeeper_harness::accounts::{Accounts, ActorLines, balance, total};
use statekeeper_harness::clients::ClientLoop;
use statekeeper_harness::node::Spec;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::wait_until;

use super::restore::{contents, create_point, delivered, kill_after_first_imports, listed};

const ACCOUNTS: u64 = 60;
/// So many of them have pages.
const WITH_PAGES: u64 = 10;
/// Each account has 1 in its outdated replica, and then these balances.
const IN_POINT: i64 = 11;
const IN_LEDGER: i64 = 111;

/// A cluster with outdated replicas, which has continued after its point. Also returns that point.
fn cluster_with_point(nodes: usize) -> (Accounts, ActorLines) {
    let bank = Accounts::start(nodes);
    // An import passivates the actors. One that then starts elsewhere leaves a replica behind.
    let line = |key| {
        json!({"type": "account", "key": key, "state": {"balance": 1, "text": ""}}).to_string()
            + "\n"
    };
    fs::write(
        bank.cluster.sandbox.path("in"),
        String::from_iter(keys().map(line)),
    )
    .expect("a file");
    bank.output("cluster import in");
    let each = |count: u64, order: Value| {
        assert_eq!(
            bank.http("b", "POST /each", &json!(["k", 0..count, order])),
            ""
        );
    };
    each(ACCOUNTS, json!({"Deposit": IN_POINT - 1}));
    each(ACCOUNTS, json!({"DepositIn": 3_600_000}));
    each(WITH_PAGES, json!({"Emit": 20}));
    delivered(&bank);
    let point = contents(create_point(&bank));
    each(ACCOUNTS, json!({"Deposit": IN_LEDGER - IN_POINT}));
    // There are so many later pages that each loss takes some of them.
    each(WITH_PAGES, json!({"Emit": 100}));
    delivered(&bank);
    bank.wait_safe();
    (bank, point)
}

fn keys() -> impl Iterator<Item = String> + Clone {
    (0..ACCOUNTS).map(|number| format!("k{number}"))
}

/// Destroys the nodes `b` and `c` with their stores. Returns the specs of their replacements.
fn lose_two(bank: &Accounts) -> [Spec; 2] {
    let specs = ["b", "c"].map(|name| bank.cluster.node(name).spec.clone());
    bank.cluster.kill_at_once(&["b", "c"]);
    for name in ["b", "c"] {
        fs::remove_dir_all(bank.cluster.sandbox.path(&format!("run/{name}.disk")))
            .expect("a store");
    }
    specs
}

/// Runs the steps while a client on each node checks that no account is new or outdated.
fn with_readers<T>(bank: &Accounts, steps: impl FnOnce() -> T) -> T {
    let clients = &ClientLoop::default();
    let reader = |node: String| {
        move || {
            let mut keys = keys().cycle();
            clients.repeat(|| {
                let key = keys.next().expect("a cycle");
                if let Ok(seen) = bank.try_call(&node, &key, &json!("Read")) {
                    assert!(
                        [IN_POINT, IN_LEDGER].contains(&seen),
                        "{key} is lost: {seen}"
                    );
                }
                Duration::from_millis(20)
            });
        }
    };
    clients.run(bank.cluster.names().into_iter().map(reader), steps)
}

/// Checks the accounts and their pages after a merge that has listed these reasons.
fn check_merged(bank: &Accounts, point: &ActorLines, reasons: &BTreeMap<String, String>) {
    let merged = delivered(bank);
    let pages = |lines: &ActorLines, key: &str| {
        let own = lines.iter().filter(|(_, line)| line["state"]["key"] == key);
        BTreeSet::from_iter(own.map(|(name, _)| name.clone()))
    };
    let mut balances = BTreeSet::new();
    for key in keys() {
        let reason = reasons.get(&key).map(String::as_str);
        let is_restored = matches!(
            reason,
            Some("missing" | "older_replica" | "restored_before")
        );
        let expected = if is_restored { IN_POINT } else { IN_LEDGER };
        assert_eq!(
            balance(&merged, &key),
            Some(expected),
            "{key} is lost: {reason:?}"
        );
        assert!(
            pages(&merged, &key).is_superset(&pages(point, &key)),
            "{key} has lost pages"
        );
        assert!(
            !is_restored || pages(&merged, &key) == pages(point, &key),
            "{key} has orphans"
        );
        balances.insert(expected);
    }
    assert_eq!(balances.len(), 2, "some are restored, and some kept");
    bank.cluster.assert_no_loss();
}

#[test]
#[ignore = "slow"]
fn a_whole_recovery_from_two_lost_stores_of_three_gives_the_point() {
    let (bank, point) = cluster_with_point(3);
    bank.run("backup recover repo --merge")
        .assert_stderr(1, "has lost nothing");
    with_readers(&bank, || {
        bank.cluster.add_all(lose_two(&bank));
        bank.output("backup recover repo --whole --node a");
        bank.cluster.wait_serving();
    });
    assert_eq!(delivered(&bank), point);
    assert_eq!(bank.call("k0", json!({"Deposit": 1})), IN_POINT + 1);
    bank.cluster.assert_no_loss();
}

#[test]
#[ignore = "slow"]
fn a_killed_and_repeated_merge_lists_each_account_that_went_back() {
    let (bank, point) = cluster_with_point(3);
    let merge = "backup recover repo --merge --node a";
    let list = with_readers(&bank, || {
        bank.cluster.add_all(lose_two(&bank));
        kill_after_first_imports(&bank, merge);
        bank.output(merge)
    });
    assert!(bank.cluster.sandbox.log("killed").contains("older_replica"));
    assert!(list.contains("restored_before"), "{list}");
    check_merged(&bank, &point, &listed(&list, "reason"));
}

/// Five nodes, of which three serve the keys that they can prove.
fn cluster_in_outage() -> (Accounts, ActorLines) {
    let (bank, point) = cluster_with_point(5);
    lose_two(&bank);
    wait_until("the outage has begun", || {
        bank.cluster.node("a").view().possible_loss
    });
    (bank, point)
}

#[test]
#[ignore = "slow"]
fn a_merge_after_two_lost_stores_of_five_omits_the_proven_accounts() {
    let (bank, point) = cluster_in_outage();
    bank.run("backup restore repo --replace --node a")
        .assert_stderr(1, "'backup recover'");
    let ended = with_readers(&bank, || bank.run("backup recover repo --merge --node a"));
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert!(
        ended.stderr.contains("abandoning the stores of b@"),
        "{ended:?}"
    );
    let reasons = listed(&ended.stdout, "reason");
    assert!(keys().any(|key| !reasons.contains_key(&key)));
    assert!(reasons.values().any(|reason| reason == "events_lost"));
    check_merged(&bank, &point, &reasons);
}

#[test]
#[ignore = "slow"]
fn a_merge_after_an_accepted_loss_names_an_account_that_clients_have_used() {
    let (bank, _) = cluster_in_outage();
    bank.output("cluster accept-loss --node a");
    bank.cluster.wait_serving();
    let stale = keys().find(|key| bank.call(key, json!("Read")) < IN_POINT);
    let ended = bank.run("backup recover repo --merge --node a");
    assert!(
        ended.stderr.contains("may have started from init"),
        "{ended:?}"
    );
    let stale = stale.expect("an account is affected");
    assert_eq!(listed(&ended.stdout, "reason")[&stale], "used_after_loss");
    bank.output(&format!(
        "backup restore repo --type account --key {stale} --replace --node a"
    ));
    assert_eq!(bank.call(&stale, json!("Read")), IN_POINT);
}

#[test]
#[ignore = "slow"]
fn a_merge_into_a_new_cluster_keeps_its_accounts_and_adds_the_missing_ones() {
    let old = Accounts::start(2);
    old.call_each("k", 0..2, json!({"Deposit": 5}));
    old.call("k0", json!({"Deposit": 5}));
    old.output("backup create repo");
    let new = Accounts::start(2);
    new.call("k0", json!({"Deposit": 1}));
    let repository = old.cluster.sandbox.path("repo");
    let naming = old.naming_cluster("repo");
    let list = new.output(&format!(
        "backup recover {} --merge {naming}",
        repository.display()
    ));
    let reasons = listed(&list, "reason");
    assert_eq!(
        [&reasons["k0"], &reasons["k1"]],
        ["other_cluster", "missing"]
    );
    assert_eq!(["k0", "k1"].map(|key| new.call(key, json!("Read"))), [1, 5]);
}

#[test]
#[ignore = "slow"]
fn a_recovery_that_finds_no_loss_ends_restore_mode() {
    let bank = Accounts::start(3);
    bank.call("ann", json!({"Deposit": 1}));
    bank.output("backup create repo");
    bank.call("ann", json!({"Deposit": 1}));
    bank.wait_safe();
    // The cold start waits for the third store, although the others have all actors.
    for spec in bank.stop_all().into_iter().take(2) {
        bank.cluster.spawn(spec);
    }
    wait_until("the node waits", || {
        let abort = bank.run("backup abort --node a");
        abort.stderr.contains("does not serve")
    });
    bank.run("backup recover repo --whole --node a")
        .assert_stderr(1, "nothing was restored: the cluster has lost nothing");
    assert_eq!(bank.call("ann", json!("Read")), 2);
}

#[test]
#[ignore = "slow"]
fn a_cluster_that_lost_all_stores_has_points_of_its_own_also_after_a_cold_start() {
    let bank = Accounts::start(2);
    bank.call("ann", json!({"Deposit": 5}));
    bank.output("backup create repo");
    let specs = ["a", "b"].map(|name| bank.cluster.node(name).spec.clone());
    bank.cluster.kill_at_once(&["a", "b"]);
    // The nodes still remember their cluster, and so continue under its id.
    for name in ["a", "b"] {
        let store = bank.cluster.sandbox.path(&format!("run/{name}.disk"));
        fs::remove_dir_all(store).expect("a store");
    }
    bank.cluster.add_all(specs);
    bank.wait_safe();
    bank.call("bob", json!({"Deposit": 1}));
    bank.output("backup create repo --begin-anew");
    bank.cluster.add_all(bank.stop_all());
    bank.wait_safe();
    bank.output("backup create repo");

    let mut points = bank.points("repo");
    points.sort_by_key(|point| point["time"].to_string());
    assert_ne!(points[0]["cluster"], points[1]["cluster"]);
    assert_eq!(points[1]["id"], points[2]["parent"]);
    let id = points[0]["id"].as_str().expect("an id");
    let from = points[0]["cluster"].as_str().expect("an id");
    bank.output(&format!(
        "backup recover repo --merge --point {id} --from-cluster {from}"
    ));
    assert_eq!(
        ["ann", "bob"].map(|key| bank.call(key, json!("Read"))),
        [5, 1]
    );
}

#[test]
#[ignore = "slow"]
fn a_cluster_without_disks_that_refuses_after_a_loss_is_recovered() {
    let bank = Accounts::start_with(Sandbox::new(), 3, |spec| {
        spec.flag("--no-disk")
            .option("--on-possible-loss", "refuse")
    });
    let each = json!(["k", 0..ACCOUNTS, {"Deposit": 1}]);
    assert_eq!(bank.http("b", "POST /each", &each), "");
    bank.output("backup create repo");
    let specs = ["b", "c"].map(|name| bank.cluster.node(name).spec.clone());
    bank.cluster.kill_at_once(&["b", "c"]);
    bank.cluster.add_all(specs);
    wait_until("the loss is reported", || {
        bank.cluster.node("a").view().possible_loss
    });
    let list = bank.output("backup recover repo --merge --node a");
    assert!(list.contains("missing"), "{list}");
    assert_eq!(total(&bank.export()), ACCOUNTS as i64);
}

#[test]
#[ignore = "slow"]
fn a_recovery_that_begins_while_the_survivor_has_its_lease_succeeds() {
    let bank = Accounts::start(3);
    bank.call("ann", json!({"Deposit": 1}));
    bank.output("backup create repo");
    bank.wait_safe();
    // The guardians of frozen nodes report nothing, so the survivor goes on until its lease ends.
    bank.cluster.stop("b");
    bank.cluster.stop("c");
    let mut command = bank.spawn("recover", "backup recover repo --whole --node a");
    let sandbox = &bank.cluster.sandbox;
    sandbox.wait_logged("recover", "entering restore mode");
    bank.cluster.add_all(lose_two(&bank));
    assert!(command.wait_for_end().success());
    assert_eq!(bank.call("ann", json!("Read")), 1);
}

#[test]
#[ignore = "slow"]
fn a_recovery_waits_until_it_can_tell_the_survivor_from_the_other_nodes() {
    let bank = Accounts::start(3);
    bank.call("ann", json!({"Deposit": 1}));
    bank.output("backup create repo");
    bank.wait_safe();
    bank.cluster.stop("b");
    bank.cluster.stop("c");
    let mut command = bank.spawn("recover", "backup recover repo --whole");
    let sandbox = &bank.cluster.sandbox;
    sandbox.wait_logged("recover", "waiting: a node here is joining");
    bank.cluster.add_all(lose_two(&bank));
    let status = command.wait_for_end();
    assert!(status.success(), "{}", sandbox.log("recover"));
    assert_eq!(bank.call("ann", json!("Read")), 1);
}

#[test]
#[ignore = "slow"]
fn the_repetition_of_a_needless_and_interrupted_recovery_ends_restore_mode() {
    let bank = Accounts::start(2);
    bank.call("ann", json!({"Deposit": 1}));
    bank.output("backup create repo");
    bank.call("ann", json!({"Deposit": 1}));
    // This is all that the interrupted command has done.
    let begin = TransferRequest::Backup(BackupRequest::BeginRestore {
        command: 1,
        abandons: true,
    });
    let data = bank.cluster.sandbox.path("run");
    let node = statekeeper::admin::Attached::to("a", Some(&data)).expect("it runs");
    let socket = data.join(format!("{}.sock", node.name()));
    wait_until("restore mode has begun", || {
        let reply = crate::system::processes::export::proxy::transfer(&socket, &begin);
        matches!(reply, Some(TransferReply::Backup(_)))
    });
    assert!(bank.try_call("a", "ann", &json!("Read")).is_err());
    bank.run("backup recover repo --whole")
        .assert_stderr(1, "nothing was restored: the cluster has lost nothing");
    assert_eq!(bank.call("ann", json!("Read")), 2);
}
