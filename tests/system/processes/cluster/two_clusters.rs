//! Two clusters that meet do not merge, and a node that some members cannot reach does not block
//! the cluster.

use statekeeper_harness::cluster::{Cluster, without};
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::skipped::skipped;
use statekeeper_harness::wait_until;

const OURS: [&str; 3] = ["a", "b", "c"];
const THEIRS: [&str; 2] = ["d", "e"];

/// Restarts a node, and keeps the other members frozen until it has searched for them for a while.
fn restart(cluster: &Cluster, name: &str, others: &[&str]) {
    let node = cluster.terminate(name);
    others.iter().for_each(|other| cluster.stop(other));
    let before = cluster.sandbox.log(name).len();
    let again = cluster.restart(&node);
    wait_until("it has found nobody, or the wrong ones", || {
        let log = cluster.sandbox.log(name);
        log[before..].contains("looking for a cluster") || again.view().members.len() > 1
    });
    others.iter().for_each(|other| cluster.cont(other));
}

/// Two clusters, in which player x has 100 and 7 points. The second one has seen more restarts.
fn two_clusters() -> Cluster {
    let cluster = Cluster::empty(Sandbox::new());
    for names in [&OURS[..], &THEIRS[..]] {
        cluster.add_all(names.iter().map(|name| cluster.spec_among(name, names)));
        cluster.wait_members(names);
    }
    assert_eq!(cluster.node("a").reward("x", 100), "100");
    assert_eq!(cluster.node("d").reward("x", 7), "7");
    for _ in 0..3 {
        let e = cluster.terminate("e");
        cluster.restart(&e);
        cluster.wait_members(&THEIRS);
    }
    cluster
}

/// Asserts that every node of a cluster reports this total for player x.
fn all_have(cluster: &Cluster, names: &[&str], total: i64) {
    cluster.wait_members(names);
    for name in names {
        let node = cluster.node(name);
        assert_eq!(node.points("x"), total, "{name}");
    }
}

#[test]
#[ignore = "slow"]
fn after_a_mistyped_connect_two_clusters_stay_two_through_all_restarts() {
    let cluster = two_clusters();
    let d = format!("d@{}", cluster.node("d").addr());
    let refused = cluster.node("a").ask(&format!("connect {d}"));
    assert!(refused.contains("different clusters"), "{refused}");
    assert!(refused.contains("type 'node leave'"), "{refused}");
    for name in OURS {
        restart(&cluster, name, &without(&OURS, name));
        all_have(&cluster, &OURS, 100);
    }
    all_have(&cluster, &THEIRS, 7);
}

#[test]
#[ignore = "slow"]
fn a_machine_that_moves_to_another_cluster_takes_nobody_with_it_and_does_not_go_back() {
    let cluster = two_clusters();
    let c = cluster.take("c");
    c.ask_to_exit("leave");
    c.wait_for_end();
    // The others still have the node on their list, and dial it.
    cluster.add_as(cluster.spec_among("c", &THEIRS));
    all_have(&cluster, &["c", "d", "e"], 7);
    all_have(&cluster, &["a", "b"], 100);
    for (name, other) in [("a", "b"), ("b", "a")] {
        restart(&cluster, name, &[other]);
        all_have(&cluster, &["a", "b"], 100);
    }
    // Now the first cluster has the later view.
    let c = cluster.take("c");
    c.ask_to_exit("leave");
    c.wait_for_end();
    for _ in 0..4 {
        let b = cluster.terminate("b");
        cluster.restart(&b);
        cluster.wait_members(&["a", "b"]);
    }
    cluster.restart(&c);
    all_have(&cluster, &["c", "d", "e"], 7);
    all_have(&cluster, &["a", "b"], 100);
}

#[test]
#[ignore = "slow"]
fn a_newcomer_that_one_member_cannot_reach_comes_in_through_another() {
    let names = ["a", "b", "c", "d"];
    let (machines, cluster) = match Cluster::on_machines(&names, |spec| spec) {
        Ok(started) => started,
        Err(reason) => return skipped("network namespaces, which need root", &reason),
    };
    let d = cluster.terminate("d");
    cluster.wait_members(&OURS);
    machines.partition_between("c", "d");
    let d = cluster.restart(&d);
    cluster.wait_serving();
    assert_eq!(d.reward("x", 1), "1");
    assert_eq!(cluster.node("c").reward("x", 1), "2");
    machines.heal_between("c", "d");
    cluster.wait_serving();
}
