//! The options and commands for memory and for rebalancing.

use crate::support::cluster::Cluster;
use crate::support::load::{self, Load, check_totals, failures};
use crate::support::node::{Node, Spec};
use crate::support::sandbox::Sandbox;
use crate::support::{wait_for, wait_until};

fn counter(lines: &[String], name: &str) -> u64 {
    let value = |line: &String| line.strip_prefix(name)?.strip_prefix(": ")?.parse().ok();
    let found = lines.iter().find_map(value);
    found.unwrap_or_else(|| panic!("no {name} in {lines:?}"))
}

/// Creates all players on `a`, and calls them through all nodes while `watch` runs.
fn with_one_busy_node(rebalance_after: &str, watch: impl FnOnce(&Cluster)) {
    let options = |spec: Spec| spec.option("--rebalance-after", rebalance_after);
    let cluster = Cluster::start_with(Sandbox::calm(), 3, options);
    let (a, players) = (cluster.node("a"), load::players("busy", 60));
    for player in &players {
        assert_eq!(a.reward(player, 0), "0");
    }
    let book = Load::run(&cluster, &["a", "b", "c"], &players, |_| watch(&cluster));
    assert!(failures(&book).is_empty(), "{:?}", failures(&book));
    check_totals(&book, &a);
}

#[test]
fn each_node_of_a_cluster_shows_the_budget_that_it_was_given_and_what_it_uses() {
    let cluster = Cluster::empty(Sandbox::calm());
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
fn busy_players_move_by_themselves_after_the_given_time() {
    with_one_busy_node("1", |cluster| {
        let moves = || counter(&cluster.node("a").lines("counters"), "moves");
        wait_until("players move", || moves() > 0);
    });
}

#[test]
fn the_command_moves_busy_players_although_they_never_move_by_themselves() {
    with_one_busy_node("never", |cluster| {
        let a = cluster.node("a");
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
