//! The restore and the deletion of a tenant, and the points that are made meanwhile.

use std::fs;

use serde_json::{Value, json};
use statekeeper_harness::accounts::{Accounts, ActorLines};
use statekeeper_harness::wait_until;

use super::restore::{contents, create_point, delivered, listed};

/// The lines of the tenant `acme` with its pages, and all others.
fn split(lines: ActorLines) -> (ActorLines, ActorLines) {
    let is_of_acme = |key: &Value| {
        key.as_str()
            .is_some_and(|key| key == "acme" || key.starts_with("acme:"))
    };
    lines
        .into_iter()
        .partition(|(_, line)| is_of_acme(&line["key"]) || is_of_acme(&line["state"]["key"]))
}

fn with_two_tenants() -> Accounts {
    let bank = Accounts::start(3);
    for key in ["acme", "acme:ann", "acme2", "acme2:ann"] {
        bank.call(key, json!({"AddRows": 40}));
        bank.call(key, json!({"Emit": 20}));
    }
    bank
}

#[test]
#[ignore = "slow"]
fn one_command_restores_a_tenant_once_its_newer_actors_have_a_fate() {
    let bank = with_two_tenants();
    delivered(&bank);
    let (point, _) = split(contents(create_point(&bank)));
    for key in ["acme:ann", "acme:new", "acme2:ann", "acme2:new"] {
        bank.call(key, json!({"AddRows": 70}));
    }
    bank.call("acme", json!({"Close": "nobody"}));
    let before = delivered(&bank);

    let restore = "backup restore repo --tenant acme --separator : --replace";
    for line in [restore, "backup restore repo --prefix acme: --replace"] {
        bank.run(line)
            .assert_stderr(1, "lacks 1 actor, such as one of the type account");
    }
    assert_eq!(delivered(&bank), before);
    let kept = listed(&bank.output(&format!("{restore} --keep-newer")), "action");
    assert_eq!(kept, [("acme:new".into(), "keep".into())].into());
    assert_eq!(bank.call("acme:new", json!({"AddRows": 0})), 70);

    let removed = listed(&bank.output(&format!("{restore} --remove-newer")), "action");
    assert_eq!(removed, [("acme:new".into(), "remove".into())].into());
    assert_eq!(split(delivered(&bank)), (point, split(before).1));
    assert_eq!(bank.call("acme:ann", json!({"AddRows": 1})), 41);
}

#[test]
#[ignore = "slow"]
fn a_tenant_is_only_counted_without_a_confirmation_and_leaves_no_page() {
    let bank = with_two_tenants();
    let version = json!({"generation": 1, "number": 1});
    let unhosted = json!({"type": "retired", "key": "acme:old", "version": version, "state": 1});
    fs::write(bank.cluster.sandbox.path("old"), format!("{unhosted}\n")).expect("a file");
    bank.output("cluster import old");
    let before = delivered(&bank);

    let counted = bank.output("tenant delete acme --separator :");
    assert!(
        counted.contains("2 of account") && counted.contains("add --yes"),
        "{counted}"
    );
    bank.run("tenant delete acme: --separator : --yes")
        .assert_stderr(1, "nothing was deleted");
    assert_eq!(delivered(&bank), before);

    assert_eq!(
        bank.output("tenant delete acme --separator : --yes"),
        counted
            .lines()
            .next()
            .expect("a line")
            .replace("would delete", "deleted")
            + "\n"
    );
    assert_eq!(
        split(delivered(&bank)),
        (ActorLines::new(), split(before).1)
    );
    assert_eq!(
        bank.output("tenant delete acme --separator : --yes"),
        "deleted: no actors\n"
    );
}

#[test]
#[ignore = "slow"]
fn a_point_is_marked_and_no_page_is_called_lost_while_it_is_on_its_way() {
    let bank = Accounts::start(2);
    bank.call("acme", json!({"AddRows": 100}));
    delivered(&bank);
    bank.output("backup create repo");
    // The invalid line ends this import as an interruption would: with the actor, and no page.
    let export = bank.output("backup export repo -");
    let actor = export
        .lines()
        .find(|line| line.starts_with(r#"{"type":"account""#))
        .expect("a line");
    fs::write(
        bank.cluster.sandbox.path("half"),
        format!("{actor}\n{{}}\n"),
    )
    .expect("a file");
    bank.output("tenant delete acme --separator : --yes");
    wait_until("the pages are deleted", || delivered(&bank).is_empty());
    bank.run("cluster import half --allow-incomplete")
        .assert_stderr(1, "stay paused");

    let error = bank
        .try_call("a", "acme", &json!({"AddRows": 0}))
        .expect_err("no pages");
    assert!(error.contains("still being restored"), "{error}");
    assert!(!bank.output("unreadable list").contains("acme"));
    bank.run("actor rows account acme")
        .assert_stderr(1, "a page is missing");
    let marked = bank.run("backup create repo");
    marked.assert_stderr(1, "account 'acme' lacks pages");
    marked.assert_stderr(1, "marked incomplete");
    bank.wait_for_alarm("backup_failing", "may lack data");
    let point = bank.points("repo").pop().expect("a point");
    let export = format!(
        "backup export repo - --rows --point {}",
        point["id"].as_str().expect("an id")
    );
    bank.run(&export).assert_stderr(
        1,
        "the table 'receipts' of account 'acme': a page is missing",
    );

    bank.output("backup restore repo --tenant acme --separator : --replace");
    assert_eq!(bank.call("acme", json!({"AddRows": 0})), 100);
    bank.output("backup create repo");
    bank.output("backup verify repo --all");
}
