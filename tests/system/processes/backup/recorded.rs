//! Every later release must open the backups in `tests/backups`. Each has a repository, and an
//! export of its cluster at the last point. They never change. To record one for a new format:
//!
//! ```text
//!   RECORD_BACKUP=2 cargo test --test all backup::recorded -- --ignored
//! ```

use std::path::{Path, PathBuf};
use std::{env, fs, os};

use serde_json::{Value, json};
use statekeeper_harness::accounts::{Accounts, ActorLines, actor_lines};

const CENTURY_MS: u64 = 100 * 365 * 86_400_000;

pub(super) fn recorded_backups() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/backups")
}

#[test]
#[ignore = "slow"]
fn each_recorded_backup_is_verified_exported_and_restored() {
    if let Some(name) = env::var_os("RECORD_BACKUP") {
        record(&recorded_backups().join(name));
    }
    for entry in fs::read_dir(recorded_backups()).expect("a directory") {
        let directory = entry.expect("a backup").path();
        let export = fs::read_to_string(directory.join("export.jsonl")).expect("an export");
        let expected = actor_lines(&export);
        let bank = bank_with(&directory);
        assert!(bank.output("backup verify repo --all").contains("3 of 3"));
        assert_eq!(actor_lines(&bank.output("backup export repo -")), expected);

        bank.output("backup restore repo --type account --key events");
        let mut with_pages = expected.clone();
        with_pages.retain(|(actor_type, key), _| key == "events" || actor_type != "account");
        assert!(with_pages.len() > 1);
        assert_eq!(bank.export(), with_pages);

        bank.output(&format!(
            "backup restore repo --replace {}",
            bank.naming_cluster("repo")
        ));
        bank.output("cluster resume-import");
        assert_eq!(comparable(bank.export()), comparable(expected));
    }
}

/// A new cluster, for which `repo` is the repository in this directory.
fn bank_with(directory: &Path) -> Accounts {
    let bank = Accounts::start(3);
    let link = bank.cluster.sandbox.path("repo");
    os::unix::fs::symlink(directory.join("repository"), link).expect("a link");
    bank
}

/// A restored job begins its next attempt. A new cluster knows only the hash of a type that it
/// does not host.
fn comparable(mut lines: ActorLines) -> ActorLines {
    for jobs in lines.values_mut().filter_map(|line| line.get_mut("jobs")) {
        jobs[0]["attempt"] = Value::Null;
    }
    for sends in lines.values_mut().filter_map(|line| line.get_mut("sends")) {
        sends[0]["type"] = Value::Null;
    }
    lines
}

fn record(directory: &Path) {
    assert!(!directory.exists(), "a recorded backup never changes");
    fs::create_dir_all(directory.join("repository")).expect("a directory");
    let bank = bank_with(directory);
    let point = || {
        bank.settled_export();
        bank.output("backup create repo");
    };
    for key in ["idle", "same", "changed", "removed"] {
        bank.call(key, json!({"Deposit": 10}));
    }
    bank.call("timer", json!({"DepositIn": CENTURY_MS}));
    bank.call("events", json!({"Emit": 20}));
    point();
    bank.call("sender", json!({"PayNobody": 3}));
    bank.call("job", json!("StartJob"));
    bank.call("removed", json!({"Close": "changed"}));
    point();
    bank.call("same", json!({"Deposit": 1}));
    bank.call("same", json!({"Deposit": -1}));
    bank.call("changed", json!({"Deposit": 5}));
    point();
    let export = bank.output("cluster export -");
    fs::write(directory.join("export.jsonl"), export).expect("a file");
}
