//! `backup export --rows`, `actor rows`, and the recipes of the manual that use them.

use std::process::Command;

use serde_json::{Value, json};
use statekeeper_harness::accounts::Accounts;
use statekeeper_harness::programs::dossiers;
use statekeeper_harness::sandbox::{Ended, run};
use statekeeper_harness::skipped::skipped;

use super::restore::delivered;

fn of_kind(output: &str, kind: &str) -> Vec<Value> {
    let lines = output
        .lines()
        .map(|line| line.parse::<Value>().expect("JSON"));
    lines.filter(|line| line["kind"] == kind).collect()
}

fn field(lines: &[Value], name: &str) -> Vec<u64> {
    lines
        .iter()
        .map(|line| line[name].as_u64().expect("a number"))
        .collect()
}

/// Runs the `sh` block of a page that has this text, with `repo` as its repository.
fn follow(bank: &Accounts, page: &str, text: &str) -> Ended {
    let mut blocks = page
        .split("```")
        .filter_map(|block| block.strip_prefix("sh\n"));
    let recipe = blocks.find(|block| block.contains(text)).expect("a recipe");
    let script = format!(
        "statekeeper() {{ \"$0\" \"$@\" >&2; }}\n{}",
        recipe.replace("/mnt/backup", "repo")
    );
    let sandbox = &bank.cluster.sandbox;
    let mut shell = sandbox.command("bash");
    shell.args(["-ec", &script]).arg(dossiers());
    shell.current_dir(sandbox.path(""));
    run(shell, "")
}

#[test]
#[ignore = "slow"]
fn only_the_live_rows_are_exported_and_listed_wherever_their_pages_are() {
    let bank = Accounts::start(2);
    let set_row = |key: u32, row: Option<&str>| bank.call("ann", json!({"SetRow": [key, row]}));
    set_row(0, Some("a secret"));
    for key in ["ann", "ann:trip", "anna"] {
        bank.call(key, json!({"AddRows": 100}));
        bank.call(key, json!({"Emit": 40}));
    }
    set_row(0, None);
    set_row(7, Some("new"));
    set_row(1_000, Some("a secret"));
    set_row(1_000, None);
    delivered(&bank);
    bank.output("backup create repo");
    assert!(
        bank.output("backup export repo -").contains("a secret"),
        "the journal has it"
    );

    let all = bank.output("backup export repo - --rows");
    let counts = ["state", "event", "row"].map(|kind| of_kind(&all, kind).len());
    assert_eq!(counts, [3, 120, 300]);
    let one = bank.output("backup export repo - --rows --type account --key ann");
    let rows = of_kind(&one, "row");
    assert_eq!(field(&rows, "row_key"), (1..=100).collect::<Vec<_>>());
    assert_eq!(
        field(&of_kind(&one, "event"), "number"),
        (1..=40).collect::<Vec<_>>()
    );
    let seventh = json!({"type": "account", "key": "ann", "kind": "row", "table_name": "receipts", "row_key": 7, "version": 0, "value": "new"});
    assert_eq!(rows[6], seventh);
    for line in ["actor rows account ann", "actor rows account ann receipts"] {
        assert_eq!(of_kind(&bank.output(line), "row"), rows);
    }
    bank.run("actor rows account ann other")
        .assert_stderr(0, "only in: receipts");
    bank.run("actor rows account nobody")
        .assert_stderr(1, "nobody");
    bank.run("backup export repo - --rows --tenant an --separator :")
        .assert_stderr(1, "no such actor");

    let security = include_str!("../../../../docs/operate/security.md");
    follow(&bank, security, "--rows").assert_stderr(0, "exported 2 actors");
    let copy = std::fs::read_to_string(bank.cluster.sandbox.path("ann.jsonl")).expect("a file");
    assert_eq!(of_kind(&copy, "row").len(), 200);
    assert!(!copy.contains("a secret") && !copy.contains(r#""anna""#));

    // The points of a busy actor have some of its pages only in its outbox.
    let _service = bank.spawn("service", "backup create repo --every 10ms");
    for _ in 0..10 {
        let count = bank.call("anna", json!({"AddRows": 100}));
        assert_eq!(
            bank.output("actor rows account anna").lines().count() as i64,
            count
        );
        let rows = of_kind(
            &bank.output("backup export repo - --rows --tenant anna --separator :"),
            "row",
        );
        assert_eq!(
            field(&rows, "row_key"),
            (0..rows.len() as u64).collect::<Vec<_>>()
        );
    }
}

#[test]
#[ignore = "slow"]
fn the_sql_recipe_of_the_manual_joins_the_rows_of_all_actors_with_their_states() {
    if Command::new("duckdb").arg("--version").output().is_err() {
        return skipped("the SQL recipe", "duckdb is not installed");
    }
    let bank = Accounts::start(2);
    for (key, amount, rows) in [("ann", -5, 70), ("bob", 7, 3), ("eve", -20, 2)] {
        bank.call(key, json!({"Deposit": amount}));
        bank.call(key, json!({"AddRows": rows}));
    }
    bank.call("ann", json!({"SetRow": [0, null]}));
    bank.call("eve", json!({"Emit": 20}));
    let states = [json!(5), json!({"balance": "low"}), json!({"balance": -1})];
    let others = states.map(|state| {
        let version = json!({"generation": 1, "number": 1});
        json!({"type": "other", "key": state.to_string(), "version": version, "state": state})
    });
    let imported = run(bank.command("cluster import -"), &json!(others).to_string());
    assert_eq!(imported.code, Some(0), "{imported:?}");
    bank.output("backup create repo");

    let backup = include_str!("../../../../docs/operate/backup.md");
    follow(&bank, backup, "duckdb").assert_stdout(0, "key,receipts\nann,69\neve,2\n");
}
