//! Tables in restore points, in the operator's view, and beside the previous release.

use std::fs;

use serde_json::{Value, json};
use statekeeper_harness::accounts::{Accounts, actor_lines};
use statekeeper_harness::programs::{dossiers, previous_dossiers};
use statekeeper_harness::sandbox::{Sandbox, run};

use super::restore::{contents, create_point, delivered, listed};

#[test]
#[ignore = "slow"]
fn a_restore_of_one_actor_or_of_all_brings_their_tables_back() {
    let bank = Accounts::start(2);
    let add_rows = |key, count: u32| bank.call(key, json!({"AddRows": count}));
    bank.call_each("k", 0..2, json!({"AddRows": 100}));
    delivered(&bank);
    bank.output("backup create repo");
    bank.call_each("k", 0..2, json!({"AddRows": 50}));
    delivered(&bank);
    let point = contents(create_point(&bank));
    add_rows("k0", 100);
    bank.call("k1", json!({"Close": "k0"}));
    add_rows("k1", 70);
    add_rows("late", 70);

    bank.output("backup restore repo --type account --key k0 --replace");
    assert_eq!([add_rows("k0", 0), add_rows("k1", 0)], [150, 70]);
    bank.output("backup restore repo --replace");
    assert_eq!(delivered(&bank), point, "a page is missing, or left over");
    assert_eq!([add_rows("k0", 1), add_rows("k1", 1)], [151, 151]);

    let shown = bank.output("actor show account k0 --json --node a");
    let shown: Value = serde_json::from_str(&shown).expect("JSON");
    assert_eq!(shown["tables"][0]["name"], "receipts");
    assert_eq!(shown["tables"][0]["rows"], 151);
    let text = bank.output("actor show account k0 --node a");
    assert!(
        text.contains("JOURNAL") && text.contains("receipts"),
        "{text}"
    );
}

#[test]
#[ignore = "slow"]
fn a_merge_lists_the_tables_that_lost_later_pages_and_their_restore_makes_them_whole() {
    const ACCOUNTS: u64 = 24;
    let bank = Accounts::start(3);
    // The node `b` owns all accounts and pages, and `a` keeps about half of each.
    let add_to_each = |count: u32| {
        let each = json!(["k", 0..ACCOUNTS, {"AddRows": count}]);
        assert_eq!(bank.http("b", "POST /each", &each), "");
    };
    add_to_each(40);
    delivered(&bank);
    bank.output("backup create repo");
    add_to_each(150);
    add_to_each(150);
    delivered(&bank);
    bank.wait_safe();
    let specs = ["b", "c"].map(|name| bank.cluster.node(name).spec.clone());
    bank.cluster.kill_at_once(&["b", "c"]);
    for store in ["run/b.disk", "run/c.disk"] {
        fs::remove_dir_all(bank.cluster.sandbox.path(store)).expect("a store");
    }
    bank.cluster.add_all(specs);
    let reasons = listed(
        &bank.output("backup recover repo --merge --node a"),
        "reason",
    );
    assert!(reasons.values().any(|reason| reason == "rows_lost"));

    bank.cluster.wait_serving();
    let rows = |key: &str| bank.try_call("a", key, &json!({"AddRows": 0}));
    let mut restored = 0;
    for key in (0..ACCOUNTS).map(|number| format!("k{number}")) {
        if reasons.get(&key).is_none_or(|reason| reason != "rows_lost") {
            assert!(matches!(rows(&key), Ok(40 | 340)), "{key}: {reasons:?}");
            continue;
        }
        let error = rows(&key).expect_err("a gap");
        assert!(error.contains("has lost a page"), "{error}");
        if restored < 2 {
            let restore = format!("backup restore repo --type account --key {key} --replace");
            bank.output(&restore);
            assert_eq!(rows(&key), Ok(40));
            restored += 1;
        }
    }
}

#[test]
#[ignore = "builds the previous release"]
fn the_two_releases_continue_the_repository_of_each_other() {
    let bank = Accounts::start(2);
    let sandbox = &bank.cluster.sandbox;
    let output = |shell, line: &str| {
        let mut command = sandbox.command(shell);
        command.args(line.split(' ')).current_dir(sandbox.path(""));
        let ended = run(command, "");
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
        ended.stdout
    };
    let shells = [previous_dossiers(), dossiers()];
    for (round, shell) in (0..).zip(shells.into_iter().chain(shells)) {
        bank.call(&format!("k{round}"), json!({"AddRows": 100}));
        let expected = delivered(&bank);
        let created = output(shell, "backup create repo");
        assert_eq!(created.contains("level full"), round == 0, "{created}");
        for reader in shells {
            assert_eq!(
                contents(actor_lines(&output(reader, "backup export repo -"))),
                expected
            );
        }
    }
    bank.output("backup verify repo --all");

    // This actor loses its pages, and only the previous release stores it afterwards.
    let export = bank.output("cluster export -");
    let is_actor = |line: &&str| line.starts_with(r#"{"type":"account","key":"k2""#);
    let actor = export.lines().find(is_actor).expect("a line");
    fs::write(sandbox.path("half"), actor).expect("a file");
    bank.output("actor delete account k2");
    delivered(&bank);
    bank.output("cluster import half --allow-incomplete");
    output(previous_dossiers(), "backup create repo");
    bank.run("backup create repo")
        .assert_stderr(1, "account 'k2' lacks pages");
    output(previous_dossiers(), "backup create repo");
    for line in ["verify repo", "verify repo --all", "restore repo --replace"] {
        bank.run(&format!("backup {line}"))
            .assert_stderr(1, "account 'k2' lacks pages");
    }
    bank.output("backup restore repo --replace --tenant k1 --separator :");
    bank.output("backup restore repo --replace --allow-unreadable");
}

#[test]
#[ignore = "builds the previous release"]
fn a_shell_of_either_release_exports_imports_and_restores_through_a_node_of_the_other() {
    let bank = Accounts::start_with(Sandbox::new(), 3, |spec| match spec.short() {
        "c" => spec.program(previous_dossiers()),
        _ => spec,
    });
    let sandbox = &bank.cluster.sandbox;
    let add_rows = || {
        bank.call_each("k", 0..6, json!({"AddRows": 100}));
        delivered(&bank)
    };
    for (shell, node) in [(previous_dossiers(), "a"), (dossiers(), "c")] {
        let output = |line: &str, input: &str| {
            let mut command = sandbox.command(shell);
            command.args(line.split(' ')).args(["--node", node]);
            command.current_dir(sandbox.path(""));
            let ended = run(command, input);
            assert_eq!(ended.code, Some(0), "{line} through {node}: {ended:?}");
            ended.stdout
        };
        let before = add_rows();
        let export = output("cluster export -", "");
        assert_eq!(contents(actor_lines(&export)), before);
        output(&format!("backup create through-{node}"), "");

        add_rows();
        output(&format!("backup restore through-{node} --replace"), "");
        assert_eq!(delivered(&bank), before);

        let rows = bank.call("k0", json!({"AddRows": 0}));
        add_rows();
        output("cluster import - --replace", &export);
        assert_eq!(bank.call("k0", json!({"AddRows": 0})), rows);
    }
}
