//! Passivation: an idle player is passivated, and activated again on the node that calls it next.

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::node::{Node, short};
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::{wait_for, wait_until};

/// Three nodes with a short idle timeout.
fn start_with_short_idle() -> Cluster {
    Cluster::start_with(Sandbox::new(), 3, |spec| spec.option("--idle", "300"))
}

/// The nodes that hold the records of a passivated player. None if it is not passivated.
fn keepers_if_passivated(node: &Node, player: &str) -> Option<Vec<String>> {
    let line = node.ask(&format!("whereis {player}"));
    let tail = line.strip_prefix("node (at rest) keeper ")?;
    let (keepers, _) = tail.split_once(" version ")?;
    let names = keepers.split([' ', ',']).filter(|name| !name.is_empty());
    Some(names.map(|name| short(name).to_owned()).collect())
}

#[test]
fn an_idle_player_is_passivated_into_two_records_and_activated_where_it_is_called() {
    let cluster = start_with_short_idle();
    let (a, c) = (cluster.node("a"), cluster.node("c"));
    for (number, player) in (0..12).map(|n| (n, format!("player{n}"))) {
        assert_eq!(a.reward(&player, 5 + number), (5 + number).to_string());
    }
    wait_until("no player is active", || a.local_players().is_empty());
    for (number, player) in (0..12).map(|n| (n, format!("player{n}"))) {
        let keepers = wait_for("its home knows that it is passivated", || {
            keepers_if_passivated(&c, &player)
        });
        assert_eq!(keepers.len(), 2, "{player} is kept by {keepers:?}");
        assert_eq!(c.reward(&player, 1), (6 + number).to_string());
    }
    // A player that keeps being called stays active, on the node that called it.
    let at = wait_for("player0 is active", || {
        c.points("player0");
        c.whereis("player0")
    });
    assert_eq!(at.node, "c");
}

#[test]
#[ignore = "slow"]
fn a_passivated_player_survives_the_loss_of_either_of_its_nodes() {
    for lost in 0..2 {
        let cluster = start_with_short_idle();
        let a = cluster.node("a");
        let players: Vec<String> = (0..20).map(|n| format!("player{n}")).collect();
        a.create_players(&players, 5);
        let keepers = wait_for("all are passivated", || {
            let passivated = players
                .iter()
                .map(|player| keepers_if_passivated(&a, player));
            passivated.collect::<Option<Vec<_>>>()
        });
        let victim = &keepers[0][lost];
        cluster.kill9(victim);
        for player in &players {
            for node in cluster.nodes() {
                node.points(player);
            }
            assert_eq!(
                cluster.nodes()[0].reward(player, 1),
                "6",
                "without {victim}"
            );
        }
        cluster.wait_serving();
        cluster.assert_no_loss();
    }
}

#[test]
#[ignore = "slow"]
fn the_active_limit_passivates_players_and_the_total_limit_refuses_new_ones() {
    let cluster = Cluster::start_with(Sandbox::new(), 2, |spec| {
        let spec = spec.option("--active-max", "40");
        spec.option("--actors-max", "400")
    });
    let a = cluster.node("a");
    let create = |n: usize| a.reward(&format!("player{n}"), 1);
    let refused = wait_for("there is no room for one more", || {
        (0..800)
            .map(create)
            .find(|answer| answer.starts_with("error"))
    });
    assert!(refused.contains("no room for a new player"), "{refused}");
    assert_ne!(a.reward("player0", 1), refused, "those that exist go on");
    wait_until("the others are passivated", || {
        a.local_players().len() <= 40
    });
    assert!(cluster.sandbox.log("a").contains("no room for a new name"));
    let b = cluster.node("b");
    for n in 1..=40 {
        assert_eq!(b.ask(&format!("delete_player player{n}")), "deleted");
    }
    wait_until("there is room again", || b.reward("newcomer", 1) == "1");
}

/// Each player leaves a record of its first request, which failed.
#[test]
#[ignore = "slow"]
fn players_that_only_ever_crashed_are_too_many_at_some_time_as_well() {
    let cluster = Cluster::start_with(Sandbox::new(), 2, |spec| spec.option("--actors-max", "100"));
    let a = cluster.node("a");
    let crash = |n: usize| a.ask(&format!("reward_player bad{n} x"));
    let refused = wait_for("there is no room for one more", || {
        (0..1_000)
            .map(crash)
            .find(|answer| answer.starts_with("error"))
    });
    assert!(refused.contains("no room"), "{refused}");
}
