//! The options and commands for memory limits and for rebalancing.

use std::fs;
use std::time::{Duration, Instant};

use serde_json::json;
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::depth::at_depth;
use statekeeper_harness::load::{self, Load, check_totals, failures};
use statekeeper_harness::node::{Node, Spec};
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{wait_for, wait_until};

fn counter(lines: &[String], name: &str) -> u64 {
    let value = |line: &String| line.strip_prefix(name)?.strip_prefix(": ")?.parse().ok();
    let found = lines.iter().find_map(value);
    found.unwrap_or_else(|| panic!("no {name} in {lines:?}"))
}

/// Creates all players on `a`, and calls them through all nodes while `watch` runs.
fn with_one_busy_node(rebalance_after: &str, watch: impl FnOnce(&Cluster)) {
    let options = |spec: Spec| spec.option("--rebalance-after", rebalance_after);
    let cluster = Cluster::start_with(Sandbox::new(), 3, options);
    let (a, players) = (cluster.node("a"), load::players("busy", 60));
    a.create_players(&players, 0);
    let history = Load::run(&cluster, &["a", "b", "c"], &players, |_| watch(&cluster));
    assert!(failures(&history).is_empty(), "{:?}", failures(&history));
    check_totals(&history, &a);
}

/// Imports players whose states have an unused field of that many bytes. A node may refuse some.
fn import_large(cluster: &Cluster, names: &[String], bytes: usize) {
    let state = json!({"points": 1, "notes": "x".repeat(bytes)});
    let line = |name| {
        format!(
            "{}\n",
            json!({"type": "player", "key": name, "state": state})
        )
    };
    let file = cluster.sandbox.path("large.jsonl");
    fs::write(&file, String::from_iter(names.iter().map(line))).expect("a file");
    let import = format!("import {}", file.display());
    let ended = cluster.sandbox.eval("a", &import);
    assert!(
        ended.code == Some(0) || ended.stderr.contains("no room"),
        "{ended:?}"
    );
}

#[test]
#[ignore = "slow"]
fn each_node_of_a_cluster_shows_the_budget_that_it_was_given_and_what_it_uses() {
    let cluster = Cluster::empty(Sandbox::new());
    let spec = Spec::new("--cluster=2").option("--memory-max", "512M");
    let node = Node::start(&cluster.sandbox, spec);
    assert_eq!(node.reward("ann", 5), "5");
    for name in ["app_node1", "app_node2"] {
        let asked = ["--remsh", name, "--eval", "counters"];
        wait_until("it has measured its memory", || {
            let text = cluster.sandbox.run(&asked, "").stdout;
            let lines = Vec::from_iter(text.lines().map(str::to_owned));
            assert_eq!(counter(&lines, "memory_max"), 512 << 20);
            (1..512 << 20).contains(&counter(&lines, "memory_used"))
        });
    }
}

#[test]
#[ignore = "slow"]
fn one_node_makes_the_cluster_refuse_growth_that_leaves_no_headroom_for_a_failover() {
    let cluster = Cluster::start_with(Sandbox::new(), 3, |spec| {
        let spec = spec.option("--memory-max", "64M").flag("--no-disk");
        match spec.short() {
            "c" => spec.flag("--reserve-for-failover"),
            _ => spec,
        }
    });
    let mut batches = 0..;
    let alarm = wait_for("there is no room for a failover", || {
        let names = load::players(&format!("large{}-", batches.next()?), 20);
        import_large(&cluster, &names, 100_000);
        let mut alarms = cluster.nodes().into_iter().flat_map(|it| it.alarms());
        alarms.find(|line| line.starts_with("no_failover_room"))
    });
    assert!(alarm.contains("no state can grow"), "{alarm}");
}

#[test]
#[ignore = "slow"]
fn a_state_near_its_limit_is_an_alarm_that_forbids_no_drill() {
    let cluster = Cluster::start(3);
    let a = cluster.node("a");
    import_large(&cluster, &["large".to_owned()], 3_500_000);
    let is_raised = |line: &String| line.starts_with("state_near_limit");
    wait_until("the alarm begins", || a.alarms().iter().any(is_raised));
    wait_until("a drill runs", || {
        let report = a.lines("drill c");
        assert!(!report[0].contains("state_near_limit"), "{report:?}");
        report[0].starts_with("killed c@")
    });
}

#[test]
#[ignore = "slow"]
fn busy_players_move_by_themselves_after_the_given_time() {
    with_one_busy_node("1", |cluster| {
        let moves = || counter(&cluster.node("a").lines("counters"), "moves");
        wait_until("players move", || moves() > 0);
    });
}

#[test]
#[ignore = "slow"]
fn the_command_moves_busy_players_although_they_never_move_by_themselves() {
    only_the_command_moves_players("never");
}

#[test]
#[ignore = "slow"]
fn the_command_does_not_wait_for_the_given_time() {
    only_the_command_moves_players("3600");
}

fn only_the_command_moves_players(rebalance_after: &str) {
    with_one_busy_node(rebalance_after, |cluster| {
        let (a, began) = (cluster.node("a"), Instant::now());
        // By default the players would move after 30 s.
        let default_delay = Duration::from_secs(at_depth(0, 35, 35));
        wait_until("the default time is over", || {
            began.elapsed() >= default_delay
        });
        wait_until("all players are busy", || {
            counter(&a.lines("counters"), "busy") == 60
        });
        assert_eq!(counter(&a.lines("counters"), "moves"), 0);
        let moved = wait_for("the command moves players", || {
            Some(counter(&cluster.node("b").lines("rebalance"), "moved")).filter(|it| *it > 0)
        });
        wait_until("their node has counted them", || {
            counter(&a.lines("counters"), "moves") == moved
        });
    });
}
