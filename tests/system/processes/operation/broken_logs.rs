//! A log that cannot be written loses log lines, and has no other effect.

use std::ffi::OsStr;
use std::io::{PipeReader, pipe};

use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::wait_until;

use super::logging::{LoggingNode, is_node, to_file};

/// Breaks the logs of a cluster. The cluster keeps serving and admits another node, which every
/// member logs.
fn run_with_broken_logs(level: &str) {
    if is_node() {
        return;
    }
    let envs = [("RUST_LOG", OsStr::new(level))];
    let sandbox = Sandbox::new();
    let mut readers: Vec<PipeReader> = Vec::new();
    let mut nodes = ["a", "b", "c"].map(|name| {
        let (reader, log) = pipe().expect("a pipe");
        readers.push(reader);
        let log = [log.try_clone().expect("another handle").into(), log.into()];
        LoggingNode::start(&sandbox, name, &envs, log)
    });
    wait_until("the nodes serve", || {
        nodes[0].ask("first").starts_with("Ok")
    });
    assert!(nodes[1].ask("total").starts_with("Ok"));
    drop(readers);
    let log = to_file(&sandbox, "d");
    let mut newcomer = LoggingNode::start(&sandbox, "d", &envs, log);
    wait_until("the newcomer serves", || {
        newcomer.ask("first").starts_with("Ok")
    });
    assert_eq!(newcomer.ask("total"), "Ok(2)");
    // Players are passivated and activated again, and a node is lost.
    let [mut a, mut b, c] = nodes;
    for n in 0..20 {
        assert_eq!(a.ask(&format!("new-{n}")), "Ok(1)");
    }
    drop(c);
    wait_until("the others go on", || b.ask("last").starts_with("Ok"));
    for n in 0..20 {
        assert_eq!(b.ask(&format!("new-{n}")), "Ok(2)");
    }
    assert_eq!(newcomer.ask("total"), "Ok(3)");
    assert!(a.runs() && b.runs() && newcomer.runs());
}

#[test]
#[ignore = "slow"]
fn a_cluster_whose_logs_break_goes_on() {
    run_with_broken_logs("info");
}

#[test]
#[ignore = "slow"]
fn a_cluster_whose_detailed_logs_break_goes_on() {
    run_with_broken_logs("debug");
}
