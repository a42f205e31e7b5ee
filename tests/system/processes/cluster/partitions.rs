//! Network partitions and frozen processes: nodes that are alive but unreachable.

use std::thread;
use std::time::{Duration, Instant};

use statekeeper_harness::cluster::{Cluster, without};
use statekeeper_harness::load::{self, Load, Outcome, check_totals};
use statekeeper_harness::namespaces::Namespaces;
use statekeeper_harness::node::Spec;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::skipped::skipped;
use statekeeper_harness::wait_until;

/// The failure detector's timeout, the lease, and a margin for a busy machine. After this time, a
/// partitioned node has stopped answering.
const SILENT_AFTER: Duration = Duration::from_secs(4);

#[test]
#[ignore = "slow"]
fn a_frozen_node_is_left_behind_and_comes_back_without_loss() {
    let cluster = Cluster::with_short_leases(3);
    let players = load::players("player", 12);
    let history = Load::run(&cluster, &["a", "b", "c"], &players, |load| {
        for name in ["a", "b"] {
            cluster.stop(name);
            cluster.wait_members(&without(&["a", "b", "c"], name));
            load.wait_acknowledged(100, |reward| reward.node != name);
            cluster.cont(name);
            cluster.wait_serving();
            load.wait_acknowledged(20, |reward| reward.node == name);
        }
    });
    load::check_nothing_lost(&history, &cluster);
}

#[test]
#[ignore = "slow"]
fn a_node_that_is_frozen_only_for_a_moment_is_not_left_behind() {
    let cluster = Cluster::start_with(Sandbox::with_short_leases(), 3, |spec| {
        spec.option("--suspicion", "6000")
    });
    let before = cluster.node("a").view();
    cluster.stop("b");
    // A deliberate sleep, shorter than the failure detector's timeout.
    thread::sleep(Duration::from_millis(600));
    cluster.cont("b");
    cluster.wait_serving();
    assert_eq!(cluster.node("b").reward("player1", 1), "1");
    let after = cluster.node("a").view();
    assert_eq!((after.cluster, after.epoch), (before.cluster, before.epoch));
}

/// A serving cluster with each node on its own machine. None if network namespaces are not
/// permitted.
fn machines(names: &[&str]) -> Option<(Namespaces, Cluster)> {
    // When a machine is unplugged, its pending requests wait this long, and block the shell.
    let short_timeout = |spec: Spec| spec.option("--call-timeout", "4000");
    Cluster::on_machines(names, short_timeout)
        .inspect_err(|reason| skipped("network namespaces, which need root", reason))
        .ok()
}

#[test]
#[ignore = "slow"]
fn a_node_whose_cable_is_pulled_stops_answering_and_rejoins_without_loss() {
    let names = ["a", "b", "c"];
    let Some((machines, cluster)) = machines(&names) else {
        return;
    };
    let players = load::players("player", 12);
    let (mut silent, mut healed) = (None, None);
    let history = Load::run(&cluster, &names, &players, |load| {
        machines.unplug("a");
        let partitioned_at = Instant::now();
        silent = Some(partitioned_at + SILENT_AFTER);
        cluster.wait_members(&["b", "c"]);
        load.wait_for_each(&["b", "c"], 100);
        cluster.wait_state("a", "suspended");
        wait_until("a has had its chance to answer wrongly", || {
            partitioned_at.elapsed() > SILENT_AFTER + SILENT_AFTER / 2
        });
        let refused = cluster.node("a").reward("player0", 1);
        assert!(
            refused.starts_with("error: suspended: waiting for "),
            "{refused}"
        );
        healed = Some(Instant::now());
        machines.plug_in("a");
        cluster.wait_serving();
        load.wait_acknowledged(50, |reward| reward.node == "a");
    });
    let (silent, healed) = (
        silent.expect("the partition's time"),
        healed.expect("the heal's time"),
    );
    for reward in history.iter().filter(|reward| reward.node == "a") {
        let meanwhile = reward.asked > silent && reward.answered < healed;
        assert!(
            !meanwhile || !matches!(reward.outcome, Outcome::Total(_)),
            "the minority answered: {reward:?}"
        );
    }
    load::check_nothing_lost(&history, &cluster);
}

#[test]
#[ignore = "slow"]
fn two_nodes_that_cannot_hear_each_other_go_on_through_the_third() {
    let names = ["a", "b", "c"];
    let Some((machines, cluster)) = machines(&names) else {
        return;
    };
    let players = load::players("player", 12);
    let before = cluster.node("c").view();
    let history = Load::run(&cluster, &names, &players, |load| {
        machines.partition_between("a", "b");
        let partitioned_at = Instant::now();
        wait_until("one of the two would have had to go", || {
            partitioned_at.elapsed() > SILENT_AFTER
        });
        load.wait_for_each(&names, 100);
        machines.heal_between("a", "b");
        load.wait_for_each(&names, 50);
    });
    for node in cluster.nodes() {
        check_totals(&history, &node);
        let after = node.view();
        assert_eq!(
            (after.epoch, after.state.as_str()),
            (before.epoch, "serving")
        );
    }
}

#[test]
#[ignore = "slow"]
fn when_all_cables_are_pulled_nobody_answers_and_then_all_go_on() {
    let names = ["a", "b", "c"];
    let Some((machines, cluster)) = machines(&names) else {
        return;
    };
    let players = load::players("player", 12);
    let history = Load::run(&cluster, &names, &players, |load| {
        for name in names {
            machines.unplug(name);
        }
        for name in names {
            cluster.wait_state(name, "suspended");
        }
        let cluster_id = cluster.node("a").view().cluster;
        for name in names {
            machines.plug_in(name);
        }
        cluster.wait_serving();
        assert_eq!(cluster.node("a").view().cluster, cluster_id);
        load.wait_for_each(&names, 50);
    });
    load::check_nothing_lost(&history, &cluster);
}

#[test]
#[ignore = "slow"]
fn the_minority_of_five_waits_while_the_majority_keeps_serving() {
    let names = ["a", "b", "c", "d", "e"];
    let Some((machines, cluster)) = machines(&names) else {
        return;
    };
    let a = cluster.node("a");
    let mut players = load::players("player", 24);
    // A player whose actor and only backup are in the minority is lost when the minority is
    // evicted.
    players.retain(|player| a.points(player) == 0 && cluster.whereis("a", player).keeper != "b");
    let links = ["a", "b"].map(|one| ["c", "d", "e"].map(|other| (one, other)));
    let links = links.as_flattened();
    let history = Load::run(&cluster, &names, &players, |load| {
        for (one, other) in links {
            machines.partition_between(one, other);
        }
        cluster.wait_members(&["c", "d", "e"]);
        for name in ["a", "b"] {
            cluster.wait_state(name, "suspended");
        }
        load.wait_acknowledged(100, |reward| reward.node == "e");
        for (one, other) in links {
            machines.heal_between(one, other);
        }
        cluster.wait_serving();
        load.wait_for_each(&names, 20);
    });
    check_totals(&history, &cluster.node("a"));
}
