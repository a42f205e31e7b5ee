//! The guard of imports and restores against unreadable states.

use std::fs;

use serde_json::json;
use statekeeper_harness::accounts::Accounts;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Sandbox, run};

#[test]
#[ignore = "slow"]
fn a_state_with_a_typo_replaces_a_readable_one_only_with_the_flag() {
    // The node `b` does not host accounts.
    let bank = Accounts::start_with(Sandbox::new(), 2, |spec| match spec.short() {
        "b" => spec.program(binary().as_ref()),
        _ => spec,
    });
    let write = |lines: &str| fs::write(bank.cluster.sandbox.path("in"), lines).expect("a file");
    let balances = || ["k0", "k1"].map(|key| bank.try_call("a", key, &json!("Read")).ok());
    bank.call("k0", json!({"Deposit": 7}));
    bank.call("k1", json!({"Deposit": 1}));
    let good = bank.output("cluster export -");
    let typo = good.replace(r#""balance":7"#, r#""balance":"1,200""#);
    bank.call_each("k", 0..2, json!({"Deposit": 1}));
    write(&typo);
    for node in ["a", "b"] {
        let refused = bank.run(&format!("cluster import in --replace --node {node}"));
        refused.assert_stderr(1, "nothing was imported: an unreadable state");
    }
    assert_eq!(balances(), [Some(8), Some(2)]);

    // Only the owner can check the lines of a pipe.
    let piped = run(bank.command("cluster import - --replace --node b"), &typo);
    piped.assert_stderr(1, "--allow-unreadable");
    assert_eq!(balances(), [Some(8), Some(1)]);

    bank.output("cluster import in --replace --allow-unreadable");
    assert_eq!(balances(), [None, Some(1)]);
    bank.output("cluster import in --replace");
    bank.output("backup create repo");
    write(&good);
    bank.output("cluster import in --replace");
    let refused = bank.run("backup restore repo --replace --node b");
    refused.assert_stderr(1, "nothing was restored: an unreadable state");
    assert_eq!(balances(), [Some(7), Some(1)]);
    bank.output("backup restore repo --replace --allow-unreadable");
    assert_eq!(balances(), [None, Some(1)]);

    // A later schema version needs no flag.
    write(&typo.replace(r#""state":"#, r#""state_version":9,"state":"#));
    assert!(
        bank.output("cluster import in --replace")
            .contains("replaced 2")
    );
}
