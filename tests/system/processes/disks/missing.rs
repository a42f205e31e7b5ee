//! What an operator sees of lost members and of a slow disk.

use statekeeper_harness::node::{Node, short};
use statekeeper_harness::wait_until;

use super::stage::{POWER_CUTS, Stage};

fn missing(node: &Node) -> Vec<String> {
    let view = node.lines("view");
    let lines = view
        .iter()
        .filter_map(|line| line.strip_prefix("missing: "));
    lines.map(str::to_owned).collect()
}

/// Waits until all running nodes serve, and miss these members since the same times.
#[track_caller]
fn all_miss(stage: &Stage, names: &[&str]) {
    stage.cluster.wait_serving();
    wait_until(&format!("all nodes miss {names:?}"), || {
        let lists = Vec::from_iter(stage.cluster.nodes().iter().map(|node| missing(node)));
        let first = Vec::from_iter(lists[0].iter().map(|line| short(line)));
        first == names && lists.iter().all(|list| *list == lists[0])
    });
}

#[test]
#[ignore = "slow"]
fn a_lost_member_stays_missing_through_restarts_until_it_is_forgotten() {
    let stage = Stage::with(&["a", "b", "c", "d"], |spec| spec.env(POWER_CUTS, "1000"));
    stage.wait_safe("a");
    stage.kill(&["d"]);
    all_miss(&stage, &["d"]);

    // The newcomer seems to replace d, until c stops.
    stage.start_as(vec![stage.spec_among("e", &["a", "b"])]);
    all_miss(&stage, &[]);
    assert!(stage.terminate(&["c"]));
    all_miss(&stage, &["d"]);

    let rest = ["a", "b", "e"];
    stage.wait_safe("a");
    stage.wait_on_disk();
    stage.stop_all();
    stage.start_as(rest.map(|name| stage.spec_among(name, &rest)).into());
    all_miss(&stage, &["d"]);
    stage.wait_logged("a", "the epoch jumps ahead");

    // This node has never met d.
    assert_eq!(stage.cluster.node("e").ask("forget d"), "ok");
    all_miss(&stage, &[]);

    stage.wait_safe("a");
    stage.wait_on_disk();
    stage.stop_all();
    stage.start_as(["a", "b"].map(|name| stage.spec_among(name, &rest)).into());
    all_miss(&stage, &["e"]);
}

#[test]
#[ignore = "slow"]
fn slow_fsyncs_raise_an_alarm_on_their_node() {
    let stage = Stage::new();
    let has_alarm = |name| {
        let alarms = stage.cluster.node(name).lines("alarms");
        alarms.iter().any(|line| line.starts_with("disk_slow"))
    };
    stage.break_disk("b", "slow fsync");
    wait_until("the alarm begins", || has_alarm("b"));
    assert!(!has_alarm("a") && !has_alarm("c"));
    stage.fix_disk("b");
    wait_until("the alarm ends", || !has_alarm("b"));
}
