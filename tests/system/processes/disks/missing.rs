//! Tests what an operator sees of lost members and of a slow disk.

use std::fs;

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::node::{Node, short};
use statekeeper_harness::programs::previous_release;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::wait_until;

use super::stage::{ABC, POWER_CUTS, Stage, awaited_by};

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
fn only_the_nodes_that_the_alarm_asks_for_replace_a_host() {
    let cluster = Cluster::start_with(Sandbox::new(), 4, |spec| match spec.short() {
        "a" => spec.flag("--write-behind"),
        _ => spec.flag("--no-disk").flag("--write-behind"),
    });
    let a = cluster.node("a");
    wait_until("the last disk may not stop", || {
        a.ask("node ok-to-stop a").contains("the last working disk")
    });
    let diskless = |name| {
        cluster
            .spec(name)
            .flag("--no-disk")
            .flag("--write-behind")
            .option("--connect", "a")
    };
    let wait_alarm = |size: &str, advice: &str| {
        let text = format!(
            "has {size} nodes; start it again; if you cannot, add {advice}, or run 'node forget d@"
        );
        wait_until(&text, || a.alarms().concat().contains(&text));
        let status = a.lines("cluster status").join("\n");
        assert!(status.contains(&format!("{size} nodes serve")), "{status}");
    };
    cluster.kill9("d");
    cluster.wait_serving();
    cluster.leave("c");
    cluster.add_as(diskless("e").flag("--no-actors"));
    cluster.wait_serving();
    wait_alarm(
        "3 of 4",
        "2 hosts without a disk (also for 1 that left since)",
    );
    cluster.add_all(["f", "g"].map(diskless));
    wait_until("d is replaced", || missing(&a).is_empty());
}

#[test]
#[ignore = "builds the previous release"]
fn the_previous_release_rejoins_from_a_node_file_with_lost_members() {
    let previous = previous_release();
    let cluster = Cluster::empty(Sandbox::new());
    cluster.add_all(ABC.map(|name| cluster.spec_among(name, &ABC).flag("--no-disk")));
    cluster.wait_serving();
    cluster.kill9("c");
    cluster.wait_serving();
    wait_until("the file has the lost member", || {
        let files = fs::read_dir(cluster.data("a")).expect("the data").flatten();
        let mut texts = files.filter_map(|file| fs::read_to_string(file.path()).ok());
        texts.any(|text| text.contains("\nlost: "))
    });

    // Without seeds, a store or a running peer, the node can know b only from its file.
    cluster.stop("b");
    cluster.kill9("a");
    let spec = cluster.with_own_data(cluster.spec("a")).flag("--no-disk");
    let a = cluster.add_as(spec.program(previous));
    wait_until("it waits for b", || {
        awaited_by(&a).contains(&"b".to_owned())
    });
    assert!(!a.lines("view").concat().contains("lost:"));
    cluster.cont("b");
    cluster.wait_serving();
}

#[test]
#[ignore = "slow"]
fn slow_fsyncs_raise_an_alarm_on_their_node() {
    let stage = Stage::new();
    let has_alarm = |name| {
        let alarms = stage.cluster.node(name).alarms();
        alarms.iter().any(|line| line.starts_with("disk_slow"))
    };
    stage.break_disk("b", "slow fsync");
    wait_until("the alarm begins", || has_alarm("b"));
    assert!(!has_alarm("a") && !has_alarm("c"));
    stage.fix_disk("b");
    wait_until("the alarm ends", || !has_alarm("b"));
}
