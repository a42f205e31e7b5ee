//! `drill` kills a node on purpose, and reports on the failover.

use std::thread;

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::node::{Node, Spec};
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::wait_for;

/// Runs a drill as soon as the cluster permits one. A busy machine may have raised an alarm.
fn drill(node: &Node, line: &str) -> Vec<String> {
    wait_for("a drill", || {
        Some(node.lines(line)).filter(|lines| !lines[0].contains("no drill"))
    })
}

#[test]
#[ignore = "slow"]
fn a_drill_in_a_cluster_of_one_machine_loses_nothing_leaves_nothing_and_starts_its_node_again() {
    let cluster = Cluster::empty(Sandbox::new());
    let node = Node::start(&cluster.sandbox, Spec::new("--cluster=3"));
    assert_eq!(node.reward("ann", 5), "5");
    for victim in ["app_node2", "app_node3"] {
        let report = drill(&node, &format!("drill {victim}"));
        assert!(
            report[0].starts_with(&format!("killed {victim}@")),
            "{report:?}"
        );
        assert!(
            report[0].ends_with("12 of the drill's 12 players"),
            "{report:?}"
        );
        assert!(
            report[2].ends_with(" rewards: 0 lost, 0 counted twice"),
            "{report:?}"
        );
        assert!(report[4].ends_with(" runs again"), "{report:?}");
        assert_eq!(node.view().members.len(), 3);
    }
    assert_eq!(node.lines("players"), ["ann"]);
    for (asked, line) in [("app_node2", "drill"), ("app_node2", "drill app_node1")] {
        let refused = cluster.sandbox.eval(asked, line);
        assert!(
            refused.stderr.contains("run the drill there"),
            "{}",
            refused.stderr
        );
    }
}

#[test]
#[ignore = "slow"]
fn of_two_drills_at_once_one_kills_and_tells_the_line_that_starts_its_node_and_two_nodes_bear_none()
{
    let cluster = Cluster::start(3);
    let [a, b] = ["a", "b"].map(|name| cluster.node(name));
    let reports = wait_for("a drill", || {
        let reports = thread::scope(|scope| {
            let other = scope.spawn(|| b.lines("drill c"));
            [a.lines("drill c"), other.join().expect("it ends")]
        });
        let done = Vec::from_iter(reports.into_iter().filter(|it| !it[0].contains("no drill")));
        (!done.is_empty()).then_some(done)
    });
    let [report] = &reports[..] else {
        panic!("{reports:?}");
    };
    assert!(!cluster.take("c").wait_for_end().success());
    assert!(cluster.sandbox.log("c").contains("a drill kills this node"));
    let (_, line) = report[4].split_once("this starts it: cd ").expect("a line");
    assert!(
        line.contains("statekeeper c ") && line.contains(" --listen "),
        "{line}"
    );
    assert!(
        a.ask("drill")
            .contains("nothing was done: two nodes must be left")
    );
}

/// The drill waits for the disk of the frozen node until that node is evicted. The two remaining
/// nodes then hold all copies.
#[test]
#[ignore = "slow"]
fn a_drill_kills_nobody_if_a_node_is_lost_while_it_prepares() {
    let cluster = Cluster::with_short_leases(3);
    let a = cluster.node("a");
    assert_eq!(a.ask("wait_safe"), "ok");
    cluster.stop("c");
    let refused = a.ask("drill b");
    assert!(refused.contains("nothing was done"), "{refused}");
    assert!(!cluster.sandbox.log("b").contains("a drill kills"));
}
