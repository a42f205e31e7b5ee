//! Failover: nodes are killed without warning, and restarted.

use std::fs;

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::depth::at_depth;
use statekeeper_harness::load::{self, Load, check_totals};
use statekeeper_harness::node::Spec;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::wait_until;

use super::ids::advance_incarnation;

#[test]
fn a_node_alone_refuses_and_says_what_to_do() {
    let cluster = Cluster::empty(Sandbox::new());
    let a = cluster.add("a");
    assert_eq!(a.view().state, "alone");
    for line in ["reward_player player1 5", "whereis player1"] {
        let refused = a.ask(line);
        assert!(
            refused.starts_with("error: this node is alone"),
            "{refused}"
        );
        assert!(refused.contains("connect"), "{refused}");
    }
    assert_eq!(a.ask("local_players"), "(none)");
    assert_eq!(a.view().members, ["a"]);
}

#[test]
#[ignore = "slow"]
fn players_survive_the_owners_node_then_the_keepers_node_and_then_both_come_back() {
    // When the last node suspends, its pending requests wait this long, and block the shell.
    let cluster = Cluster::start_with(Sandbox::new(), 3, |spec| {
        spec.option("--call-timeout", "4000")
    });
    let players = load::players("player", 12);
    let history = Load::run(&cluster, &["a", "b", "c"], &players, |load| {
        let owner = cluster.whereis("a", "player0").node;
        let killed_first = cluster.kill9(&owner);
        load.wait_progress();
        cluster.wait_serving();

        let survivor = cluster.nodes()[0].clone();
        let at = cluster.whereis(survivor.name(), "player0");
        assert_ne!(at.node, owner);
        assert_ne!(at.node, at.keeper);
        let killed_second = cluster.kill9(&at.keeper);
        // The last node of three has no peer to keep a backup.
        cluster.wait_state(&at.node, "alone");

        cluster.restart(&killed_first);
        cluster.restart(&killed_second);
        cluster.wait_serving();
        for node in cluster.nodes() {
            let name = node.name().to_owned();
            load.wait_acknowledged(50, |reward| reward.node == name);
        }
    });
    // No more than one node was lost between two syncs.
    load::check_nothing_lost(&history, &cluster);
}

#[test]
#[ignore = "slow"]
fn four_nodes_lose_one_after_the_other_down_to_two_and_go_on() {
    let cluster = Cluster::start(4);
    let players = load::players("player", 12);
    let history = Load::run(&cluster, &["a", "b", "c", "d"], &players, |load| {
        for name in ["a", "c"] {
            cluster.kill9(name);
            load.wait_progress();
            cluster.wait_serving();
        }
        load.wait_acknowledged(100, |reward| reward.node == "d");
    });
    for name in ["b", "d"] {
        check_totals(&history, &cluster.node(name));
    }
}

#[test]
fn when_player_and_keeper_would_share_a_node_the_keeper_moves() {
    let cluster = Cluster::start(3);
    let player = cluster.player_on("a", "b");
    cluster.kill9("a");
    // Wait for the eviction. A call that may have reached the lost node would be retried on a node
    // other than the caller's.
    cluster.wait_members(&["b", "c"]);
    // Call through the node that has the backup.
    assert_eq!(cluster.node("b").reward(&player, 4), "5");
    let at = cluster.whereis("b", &player);
    assert_eq!((at.node.as_str(), at.keeper.as_str()), ("b", "c"));
    assert_eq!(cluster.node("c").reward(&player, 1), "6");
    assert_eq!(cluster.whereis("c", &player).node, "b");

    // The new backup survives a failover, too.
    cluster.wait_serving();
    cluster.add("d");
    cluster.connect("d", "c");
    cluster.kill9("b");
    assert_eq!(cluster.node("c").reward(&player, 1), "7");
}

#[test]
fn a_player_is_brought_back_by_whichever_node_is_asked() {
    let cluster = Cluster::start(3);
    let (on_b, on_c) = (cluster.player_on("a", "b"), cluster.player_on("a", "c"));
    cluster.kill9("a");
    // Call through the node that does not have the backup.
    assert_eq!(cluster.node("c").reward(&on_b, 1), "2");
    assert_eq!(cluster.node("b").reward(&on_c, 1), "2");
    for player in [on_b, on_c] {
        let at = cluster.whereis("b", &player);
        assert_eq!(cluster.whereis("c", &player), at);
        assert_ne!(at.node, at.keeper);
    }
}

#[test]
#[ignore = "slow"]
fn the_survivor_of_two_answers_nobody_and_goes_on_with_the_other_restarted() {
    let cluster = Cluster::unguarded(2);
    let (a, b) = (cluster.node("a"), cluster.node("b"));
    for number in 0..20 {
        assert_eq!(a.reward(&format!("on-a{number}"), 5), "5");
        assert_eq!(b.reward(&format!("on-b{number}"), 6), "6");
    }
    let dead = cluster.kill9("b");
    cluster.wait_state("a", "alone");
    for player in ["on-a0", "on-b0", "new"] {
        let refused = a.reward(player, 1);
        assert!(
            refused.starts_with("error: this node is alone: start another one"),
            "{refused}"
        );
    }

    let b = cluster.restart(&dead);
    cluster.wait_serving();
    for number in 0..20 {
        assert_eq!(b.reward(&format!("on-a{number}"), 1), "6");
        assert_eq!(a.reward(&format!("on-b{number}"), 1), "7");
    }
    assert!(!a.view().possible_loss);
}

#[test]
#[ignore = "slow"]
fn a_request_during_a_failover_waits_for_it() {
    let cluster = Cluster::start(3);
    let player = cluster.player_on("a", "b");
    for (dead, asked, total) in [("a", "c", 2), ("b", "c", 3)] {
        let dead = cluster.kill9(dead);
        // Call at once, long before any node has detected the failure.
        assert_eq!(cluster.node(asked).reward(&player, 1), total.to_string());
        cluster.restart(&dead);
        cluster.wait_serving();
    }
}

#[test]
#[ignore = "slow"]
fn restarted_nodes_find_their_cluster_by_themselves_again_and_again() {
    let cluster = Cluster::start(3);
    let players = load::players("player", 10);
    let history = Load::run(&cluster, &["a", "b", "c"], &players, |load| {
        for name in ["a", "b", "c", "a"] {
            let dead = cluster.kill9(name);
            // Restart at once: the others may not have detected the failure yet.
            cluster.restart(&dead);
            cluster.wait_serving();
            load.wait_acknowledged(20, |reward| reward.node == name);
        }
    });
    for node in cluster.nodes() {
        check_totals(&history, &node);
    }
}

#[test]
#[ignore = "slow"]
fn a_restarted_node_whose_port_was_taken_joins_by_connect() {
    let cluster = Cluster::start(3);
    let a = cluster.node("a");
    assert_eq!(a.reward("player1", 5), "5");
    let dead = cluster.kill9("b");
    wait_until("b is gone", || a.view().members == ["a", "c"]);
    let spec = dead.spec.clone().listen(cluster.sandbox.addr(21_900));
    let b = cluster.add_as(spec);
    cluster.connect("b", "a");
    assert_eq!(b.points("player1"), 5);
}

#[test]
#[ignore = "slow"]
fn thousands_of_players_survive_their_node() {
    let count = at_depth(200, 1_500, 1_500);
    let cluster = Cluster::start(3);
    let a = cluster.node("a");
    for player in load::players("player", count) {
        assert_eq!(a.reward(&player, 3), "3");
    }
    a.guardian();
    cluster.kill9("a");
    let (b, c) = (cluster.node("b"), cluster.node("c"));
    for (number, player) in load::players("player", count).iter().enumerate() {
        let node = [&b, &c][number % 2];
        assert_eq!(node.reward(player, 1), "4");
    }
    let found = b.local_players().len() + c.local_players().len();
    assert_eq!(found, count);
}

#[test]
#[ignore = "slow"]
fn losing_a_player_and_its_keeper_at_once_is_said_loudly() {
    let cluster = Cluster::start_with(Sandbox::new(), 5, |spec| spec.flag("--no-disk"));
    let (lost, kept) = (cluster.player_on("a", "b"), cluster.player_on("a", "c"));
    cluster.kill_at_once(&["a", "b"]);
    cluster.wait_serving();
    for node in cluster.nodes() {
        assert!(node.view().possible_loss, "{:?}", node.lines("view"));
        assert!(cluster.sandbox.log(node.name()).contains("possible loss"));
    }
    assert_eq!(cluster.node("d").points(&lost), 0);
    assert_eq!(cluster.node("d").points(&kept), 1);
}

#[test]
#[ignore = "slow"]
fn nodes_can_refuse_to_go_on_after_a_loss() {
    let refuse = |spec: Spec| spec.option("--on-possible-loss", "refuse");
    let cluster = Cluster::start_with(Sandbox::new(), 5, refuse);
    let kept = cluster.player_on("c", "d");
    assert_eq!(
        cluster.node("c").ask("accept_loss"),
        "error: there is no possible loss that waits to be accepted"
    );
    cluster.kill_at_once(&["a", "b"]);
    for name in ["c", "d", "e"] {
        cluster.wait_state(name, "refusing, since data may be lost");
        let refused = cluster.node(name).reward(&kept, 1);
        assert!(
            refused.starts_with("error: refused, something may be lost with a@")
                && refused.contains(", b@"),
            "{refused}"
        );
    }
    assert_eq!(cluster.node("d").ask("accept_loss"), "ok");
    cluster.wait_serving();
    assert_eq!(cluster.node("e").reward(&kept, 1), "2");
}

#[test]
#[ignore = "slow"]
fn a_node_whose_clock_went_back_comes_back_all_the_same() {
    let cluster = Cluster::start(3);
    assert_eq!(cluster.node("a").reward("player1", 5), "5");
    let record = cluster.sandbox.record("b");
    // One incarnation from far in the future, and one so late that no node accepts it, including
    // this one.
    for years in [50, 5_000] {
        let dead = cluster.kill9("b");
        advance_incarnation(&record, years);
        cluster.restart(&dead);
        cluster.wait_serving();
    }
    // Then a process that has no record of the earlier incarnations.
    let dead = cluster.kill9("b");
    fs::remove_file(&record).expect("a record to forget");
    let b = cluster.restart(&dead);
    cluster.wait_serving();
    assert_eq!(b.points("player1"), 5);
}
