//! A rolling restart changes the cluster config: the options that all nodes share.

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::load::{self, Load, check_totals, failures};
use statekeeper_harness::node::Spec;
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::wait_until;

/// Restarts three nodes under load, one after the other, with one more option.
fn change_by_a_rolling_restart(option: &str, value: &str) -> Cluster {
    let listed = |spec: Spec| spec.option("--connect", "a,b,c");
    let cluster = Cluster::start_with(Sandbox::new(), 3, listed);
    let mut history = Vec::new();
    for (name, others) in [("a", ["b", "c"]), ("b", ["a", "c"]), ("c", ["a", "b"])] {
        let players = load::players(name, 10);
        history.extend(Load::run(&cluster, &others, &players, |load| {
            let node = cluster.take(name);
            assert_eq!(node.terminate().code(), Some(0));
            cluster.add_as(node.spec.clone().option(option, value));
            cluster.wait_serving();
            load.wait_progress();
        }));
    }
    assert!(failures(&history).is_empty(), "{:?}", failures(&history));
    check_totals(&history, &cluster.node("a"));
    let message = format!("all members were started with {option} {value}");
    let is_reported = || cluster.sandbox.log("b").contains(&message);
    wait_until("the log says that it counts now", is_reported);
    cluster
}

#[test]
#[ignore = "slow"]
fn players_get_another_backup_by_a_rolling_restart() {
    let cluster = change_by_a_rolling_restart("--backups", "2");
    let whereis = format!("whereis {}", load::players("a", 1)[0]);
    wait_until("there are two keepers", || {
        cluster.node("a").ask(&whereis).matches('@').count() == 3
    });
}

#[test]
#[ignore = "slow"]
fn a_lease_changes_by_a_rolling_restart() {
    change_by_a_rolling_restart("--lease", "1500");
}

#[test]
#[ignore = "slow"]
fn a_cluster_learns_to_refuse_after_a_loss_by_a_rolling_restart() {
    change_by_a_rolling_restart("--on-possible-loss", "refuse");
}
