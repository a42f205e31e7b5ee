//! The guardian process reports the crash of its node, so failover need not wait for the lease to
//! expire.

use std::env;
use std::process::Stdio;

use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;
use statekeeper::guardian;
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::node::{Spec, can_contain, wait_guarded};
use statekeeper_harness::sandbox::{Sandbox, is_running};
use statekeeper_harness::skipped::skipped;
use statekeeper_harness::{reexec, wait_until};
use tokio::runtime::Runtime;

fn is_alive(pid: Pid) -> bool {
    is_running(pid.as_raw().unsigned_abs())
}

/// Whether one of these nodes has heard from a guardian.
fn has_death_notice(cluster: &Cluster, names: [&str; 2]) -> bool {
    let logs = names.map(|name| cluster.sandbox.log(name));
    logs.iter().any(|log| log.contains("says its guardian"))
}

/// Nodes whose lease is longer than the call timeout.
fn start_with_long_lease(count: u8) -> Cluster {
    Cluster::start_with(Sandbox::new(), count, with_long_lease)
}

fn with_long_lease(spec: Spec) -> Spec {
    let spec = spec
        .option("--lease", "300000")
        .option("--suspicion", "300000");
    spec.option("--call-timeout", "60000")
}

#[test]
fn after_a_witnessed_death_nobody_waits_for_the_lease() {
    let cluster = start_with_long_lease(3);
    let player = cluster.player_on("a", "b");
    let a = cluster.kill9("a");
    assert_eq!(cluster.node("c").reward(&player, 1), "2");
    // The guardian notifies one node at a time. The first may notify the second before the guardian
    // does.
    assert!(has_death_notice(&cluster, ["b", "c"]));
    cluster.restart(&a);
    cluster.wait_serving();
    assert_eq!(cluster.node("a").reward(&player, 1), "3");
}

#[test]
#[ignore = "slow"]
fn in_a_container_a_crash_is_reported_too_and_a_signal_reaches_the_node() {
    if let Err(reason) = can_contain() {
        return skipped("a node as process 1, which needs root", &reason);
    }
    let cluster = Cluster::start_with(Sandbox::new(), 3, |spec| {
        with_long_lease(spec).in_container()
    });
    let player = cluster.player_on("a", "b");
    let a = cluster.take("a");
    let [_, node] = a.init_and_node();
    wait_guarded(node.as_raw().unsigned_abs());
    signal::kill(node, Signal::SIGKILL).expect("a node to kill");
    assert_eq!(cluster.node("c").reward(&player, 1), "2");
    assert_eq!(a.wait_for_end().code(), Some(128 + 9));

    let b = cluster.take("b");
    let [init, _] = b.init_and_node();
    signal::kill(init, Signal::SIGTERM).expect("a container to stop");
    assert_eq!(b.wait_for_end().code(), Some(0));
}

#[test]
#[ignore = "slow"]
fn a_container_ends_when_a_real_time_signal_has_killed_its_node() {
    if let Err(reason) = can_contain() {
        return skipped("a node as process 1, which needs root", &reason);
    }
    let cluster = Cluster::start_with(Sandbox::new(), 2, Spec::in_container);
    let a = cluster.take("a");
    let [_, node] = a.init_and_node();
    let mut kill = cluster.sandbox.command("sh");
    kill.args(["-c", &format!("kill -40 {node}")]);
    assert!(kill.status().expect("a shell").success());
    assert_eq!(a.wait_for_end().code(), Some(128 + 40));
}

#[test]
#[ignore = "slow"]
fn the_survivor_of_two_is_alone_and_goes_on_with_any_other_node() {
    let cluster = start_with_long_lease(2);
    let player = cluster.player_on("a", "b");
    cluster.kill9("a");
    let b = cluster.node("b");
    wait_until("b is alone", || b.view().state == "alone");
    cluster.add_as(with_long_lease(cluster.spec("c")));
    cluster.connect("b", "c");
    assert_eq!(cluster.node("c").reward(&player, 1), "2");
}

#[test]
#[ignore = "slow"]
fn where_the_guardian_is_lost_as_well_the_lease_runs_out() {
    let cluster = Cluster::with_short_leases(3);
    let player = cluster.player_on("a", "b");
    let guardian = cluster.node("a").guardian();
    // A frozen node cannot replace its guardian.
    cluster.stop("a");
    signal::kill(guardian, Signal::SIGKILL).expect("a guardian to kill");
    cluster.kill9("a");
    assert_eq!(cluster.node("c").reward(&player, 1), "2");
    assert!(!has_death_notice(&cluster, ["b", "c"]));
}

#[test]
#[ignore = "slow"]
fn a_lost_guardian_is_replaced_and_its_successor_reports_the_crash() {
    let cluster = start_with_long_lease(3);
    let player = cluster.player_on("a", "b");
    let a = cluster.node("a");
    let first = a.guardian();
    signal::kill(first, Signal::SIGKILL).expect("a guardian to kill");
    cluster
        .sandbox
        .wait_logged("a", "another one has taken its place");
    assert_ne!(a.guardian(), first);
    cluster.kill9("a");
    assert_eq!(cluster.node("c").reward(&player, 1), "2");
}

#[test]
#[ignore = "slow"]
fn a_guardian_says_nothing_of_a_node_that_leaves_or_is_frozen() {
    let cluster = Cluster::with_short_leases(3);
    cluster.stop("b");
    cluster.wait_members(&["a", "c"]);
    cluster.cont("b");
    cluster.wait_serving();
    let leaver = cluster.take("c");
    let guardian = leaver.guardian();
    assert_eq!(leaver.ask_to_exit("leave"), "left");
    wait_until("the guardian ends with its node", || !is_alive(guardian));
    cluster.wait_serving();
    assert!(!has_death_notice(&cluster, ["a", "b"]));
}

#[test]
#[ignore = "slow"]
fn a_guardian_ends_after_its_node_was_killed() {
    let cluster = Cluster::start(2);
    let guardian = cluster.node("a").guardian();
    cluster.kill9("a");
    wait_until("the guardian ends after its node", || !is_alive(guardian));
}

/// The test re-executes itself as the guardian of an application whose `main` is async.
#[test]
#[ignore = "slow"]
fn a_program_can_be_its_own_guardian_inside_a_runtime() {
    const GUARDS: &str = "STATEKEEPER_TEST_GUARDS";
    if env::var_os(GUARDS).is_some() {
        let runtime = Runtime::new().expect("a runtime");
        return runtime.block_on(async { guardian::watch() });
    }
    let mut guardian = reexec::again(&reexec::this_test());
    guardian.env(GUARDS, "1").stdin(Stdio::null());
    let ended = guardian.output().expect("it runs");
    // The harness also succeeds if it finds no test.
    let has_run = String::from_utf8_lossy(&ended.stdout).contains(" 1 passed");
    assert!(ended.status.success() && has_run, "{ended:?}");
}
