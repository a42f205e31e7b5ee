//! Cluster bootstrap, and how restarted nodes rejoin. A player's total reveals a split brain: two
//! clusters would have two totals.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::depth::at_depth;
use statekeeper_harness::node::Node;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{wait_for, wait_until};

/// How often nodes are started, or restarted, at the same instant.
fn rounds() -> usize {
    at_depth(3, 12, 12)
}

/// Rewards the player once through every node concurrently, and returns the sorted totals. A node
/// that is in no cluster yet refuses, and is retried.
fn totals(nodes: &[Arc<Node>], player: &str) -> Vec<u64> {
    static IDS: AtomicU64 = AtomicU64::new(1);
    let reward = |node: &Arc<Node>| {
        let what = format!("{} answers", node.name());
        // A reward that waits during a cold start has an unknown outcome, so retry under one id.
        let line = format!(
            "reward_player {player} 1 --id {}",
            IDS.fetch_add(1, Relaxed)
        );
        wait_for(&what, || node.ask(&line).parse().ok())
    };
    let mut totals: Vec<u64> = thread::scope(|scope| {
        let asked: Vec<_> = nodes.iter().map(|n| scope.spawn(|| reward(n))).collect();
        asked
            .into_iter()
            .map(|t| t.join().expect("a total"))
            .collect()
    });
    totals.sort_unstable();
    totals
}

#[test]
#[ignore = "slow"]
fn nodes_with_one_list_that_start_at_the_same_instant_are_one_cluster() {
    let all = ["a", "b", "c", "d", "e", "f"];
    for round in 0..rounds() {
        let names = &all[..if round % 3 == 0 { 6 } else { 4 }];
        let cluster = Cluster::empty(Sandbox::new());
        let nodes = cluster.add_all(names.iter().map(|name| match round % 2 {
            0 => cluster.spec(name).option("--connect", &names.join(",")),
            _ => cluster.spec_among(name, names),
        }));
        let expected: Vec<u64> = (1..=names.len() as u64).collect();
        assert_eq!(totals(&nodes, "player1"), expected, "round {round}");
    }
}

#[test]
#[ignore = "slow"]
fn a_request_waits_for_a_node_on_the_list_that_starts_after_it() {
    let cluster = Cluster::empty(Sandbox::new());
    let spec = |name| {
        let spec = cluster.spec(name).option("--connect", "a,b");
        let spec = spec.option("--suspicion", "60000");
        spec.option("--call-timeout", "60000")
    };
    let a = cluster.add_as(spec("a"));
    let total = thread::scope(|scope| {
        let asked = scope.spawn(|| a.reward("player1", 1));
        cluster.add_as(spec("b"));
        asked.join().expect("an answer")
    });
    assert_eq!(total, "1");
}

/// In each round, stops b and c of three nodes, and restarts both at once. Every node must see
/// every reward, including those from before the restart.
fn restart_two_of_three(cluster: &Cluster, end: impl Fn(&Node) + Sync) {
    // Create the player on a, where it stays, because more nodes fail at once than the backups
    // cover.
    assert_eq!(totals(&[cluster.node("a")], "player1"), [1]);
    let mut total = 1;
    for round in 0..rounds() {
        let counted = totals(&cluster.nodes(), "player1");
        assert_eq!(counted, [total + 1, total + 2, total + 3], "round {round}");
        total += 3;
        let ended = ["b", "c"].map(|name| cluster.take(name));
        thread::scope(|scope| {
            ended
                .iter()
                .for_each(|node| drop(scope.spawn(|| end(node))))
        });
        cluster.add_all(ended.iter().map(|node| node.spec.clone()));
    }
}

#[test]
#[ignore = "slow"]
fn two_of_three_that_are_killed_and_restarted_find_the_node_that_has_the_data() {
    let names = ["a", "b", "c"];
    let cluster = Cluster::empty(Sandbox::new());
    // With disks, the player would move at each cold start.
    cluster.add_all(names.map(|name| cluster.spec_among(name, &names).flag("--no-disk")));
    restart_two_of_three(&cluster, Node::kill9);
}

#[test]
#[ignore = "slow"]
fn two_of_three_that_are_stopped_and_restarted_find_the_third() {
    let cluster = Cluster::start(3);
    restart_two_of_three(&cluster, |node| {
        node.terminate();
    });
}

#[test]
#[ignore = "slow"]
fn a_node_that_waits_for_others_says_for_whom_and_goes_on_without_them_when_told() {
    let names = ["a", "b", "c"];
    // The refusal comes after the suspicion timeout.
    let cluster = Cluster::empty(Sandbox::with_short_leases());
    let two = cluster.add_all(["a", "b"].map(|name| cluster.spec_among(name, &names)));
    for node in &two {
        let refused = node.reward("player1", 1);
        assert!(refused.contains("waiting for c@"), "{refused}");
    }
    assert_eq!(two[1].ask("node forget c"), "ok");
    assert_eq!(totals(&two, "player1"), [1, 2]);
    let c = cluster.add_as(cluster.spec_among("c", &names));
    assert_eq!(totals(&[c], "player1"), [3], "it comes all the same");
}

#[test]
#[ignore = "slow"]
fn a_name_that_nodes_of_two_hosts_have_is_not_enough_to_forget_one() {
    let cluster = Cluster::empty(Sandbox::new());
    let others = "x@127.0.0.8:9,x@127.0.0.9:9";
    let node = cluster.add_as(cluster.spec("a").option("--connect", others));
    wait_for("both are waited for", || {
        let view = node.lines("view");
        let waits = "waiting for: x@127.0.0.8,x@127.0.0.9";
        view.iter().any(|line| line == waits).then_some(())
    });
    let refused = "error: several nodes are called x; type the whole name, as 'view' shows it";
    assert_eq!(node.ask("forget x"), refused);
    assert_eq!(node.ask("forget x@127.0.0.8"), "ok");
    assert_eq!(node.ask("forget x"), "ok", "one is left");
}

#[test]
#[ignore = "slow"]
fn with_refuse_and_no_disks_nobody_answers_after_a_loss_until_it_is_accepted_on_any_node() {
    let names = ["a", "b", "c"];
    let cluster = Cluster::empty(Sandbox::new());
    let spec = |name| {
        cluster
            .spec_among(name, &names)
            .option("--on-possible-loss", "refuse")
            .flag("--no-disk")
    };
    cluster.add_all(names.map(spec));
    cluster.wait_serving();
    let player = cluster.player_on("a", "b");
    let dead = ["b", "c"].map(|name| cluster.kill9(name));
    let back = cluster.add_all(dead.iter().map(|node| node.spec.clone()));
    for name in names {
        let node = cluster.node(name);
        wait_until("it refuses", || {
            node.reward(&player, 1)
                .starts_with("error: refused, something may be lost")
        });
    }
    assert_eq!(back[1].ask("accept_loss"), "ok");
    cluster.wait_serving();
    assert_eq!(cluster.node("c").reward(&player, 1), "2");
}
