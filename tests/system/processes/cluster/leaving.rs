//! Graceful shutdown and handover: no request fails, and nothing is lost.

use std::process::Stdio;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::depth::at_depth;
use statekeeper_harness::load::{self, Load, check_totals, failures};
use statekeeper_harness::node::{Node, Spec};
use statekeeper_harness::process::KillOnDrop;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Sandbox, run};
use statekeeper_harness::wait_until;

/// `docker stop` kills a process this long after SIGTERM.
const STOP_MAX: Duration = Duration::from_secs(10);

/// A node that owns many players leaves, while clients call them through the other nodes.
#[track_caller]
fn no_request_fails_when_a_node_leaves(leave: impl FnOnce(&Node)) {
    let cluster = Cluster::start(3);
    let players = load::players("player", 40);
    cluster.node("a").create_players(&players, 0);
    assert_eq!(cluster.node("a").local_players().len(), players.len());
    let history = Load::run(&cluster, &["b", "c"], &players, |load| {
        let a = cluster.take("a");
        leave(&a);
        assert_eq!(a.wait_for_end().code(), Some(0));
        load.wait_progress();
    });
    assert!(failures(&history).is_empty(), "{:?}", failures(&history));
    cluster.wait_serving();
    load::check_nothing_lost(&history, &cluster);
}

#[test]
#[ignore = "slow"]
fn no_request_fails_when_a_node_is_told_to_leave() {
    no_request_fails_when_a_node_leaves(|node| assert_eq!(node.ask_to_exit("leave"), "left"));
}

#[test]
#[ignore = "slow"]
fn no_request_fails_when_a_node_gets_sigterm() {
    no_request_fails_when_a_node_leaves(|node| node.signal(Signal::SIGTERM));
}

#[test]
#[ignore = "slow"]
fn no_request_fails_when_a_nodes_input_ends() {
    no_request_fails_when_a_node_leaves(Node::end_input);
}

#[test]
fn a_node_that_left_comes_back_as_a_new_one() {
    let cluster = Cluster::start(3);
    let players = load::players("player", 10);
    let history = Load::run(&cluster, &["b", "c"], &players, |load| {
        for _ in 0..2 {
            let a = cluster.take("a");
            assert_eq!(a.ask_to_exit("quit"), "left");
            assert_eq!(a.wait_for_end().code(), Some(0));
            cluster.restart(&a);
            cluster.connect("a", "b");
            load.wait_progress();
        }
    });
    assert!(failures(&history).is_empty(), "{:?}", failures(&history));
    check_totals(&history, &cluster.node("a"));
}

/// Restarts all nodes of a cluster, and checks that no state is lost.
fn nothing_is_lost(restart: impl Fn(&Cluster, [Arc<Node>; 3]) -> [Node; 3]) {
    for _ in 0..at_depth(2, 6, 6) {
        let listed = |spec: Spec| spec.option("--connect", "a,b,c");
        let cluster = Cluster::start_with(Sandbox::new(), 3, listed);
        let players = load::players("player", 20);
        cluster.node("a").create_players(&players, 5);
        let nodes = restart(&cluster, ["a", "b", "c"].map(|name| cluster.take(name)));
        wait_until("all serve again", || {
            let views = nodes.iter().map(Node::view);
            views
                .into_iter()
                .all(|view| view.state == "serving" && view.members.len() == 3)
        });
        nodes[1].assert_points(&players, 5);
    }
}

fn start_again(cluster: &Cluster, node: &Node) -> Node {
    assert_eq!(node.wait_for_end().code(), Some(0));
    Node::start(&cluster.sandbox, node.spec.clone())
}

/// Like a script that restarts services without a readiness check. The last node holds all the data
/// when the first ones start.
#[test]
#[ignore = "slow"]
fn nodes_that_are_restarted_one_right_after_the_other_lose_nothing() {
    nothing_is_lost(|cluster, nodes| {
        nodes.map(|node| {
            node.signal(Signal::SIGTERM);
            start_again(cluster, &node)
        })
    });
}

#[test]
#[ignore = "slow"]
fn nodes_that_are_all_restarted_at_once_lose_nothing() {
    nothing_is_lost(|cluster, nodes| {
        nodes.iter().for_each(|node| node.signal(Signal::SIGTERM));
        thread::scope(|scope| {
            let started = nodes
                .each_ref()
                .map(|node| scope.spawn(|| start_again(cluster, node)));
            started.map(|node| node.join().expect("it starts again"))
        })
    });
}

#[test]
#[ignore = "slow"]
fn one_of_two_leaves_and_the_other_goes_on_with_any_new_node() {
    let cluster = Cluster::start(2);
    let players = load::players("player", 20);
    cluster.node("b").create_players(&players, 5);
    let b = cluster.take("b");
    assert!(b.ask("leave").contains("nothing was done"));
    assert_eq!(b.ask_to_exit("leave --force"), "left");
    assert!(b.wait_for_end().success());
    let refused = cluster.node("a").reward("player0", 1);
    assert!(refused.starts_with("error: "), "{refused}");

    cluster.add("c");
    cluster.connect("c", "a");
    cluster.node("c").assert_points(&players, 5);
}

#[test]
#[ignore = "slow"]
fn a_node_alone_leaves_at_once() {
    let cluster = Cluster::empty(Sandbox::new());
    let a = cluster.add("a");
    assert_eq!(a.ask_to_exit("leave"), "left");
    assert_eq!(a.wait_for_end().code(), Some(0));
}

#[test]
#[ignore = "slow"]
fn two_nodes_leave_at_the_same_time() {
    let cluster = Cluster::start(4);
    let players = load::players("player", 40);
    cluster.node("a").create_players(&players, 0);
    let history = Load::run(&cluster, &["b", "c"], &players, |_| {
        let leavers = ["a", "d"].map(|name| cluster.take(name));
        for leaver in &leavers {
            leaver.signal(Signal::SIGTERM);
        }
        for leaver in &leavers {
            assert_eq!(leaver.wait_for_end().code(), Some(0));
        }
    });
    assert!(failures(&history).is_empty(), "{:?}", failures(&history));
    cluster.wait_serving();
    load::check_nothing_lost(&history, &cluster);
}

#[test]
#[ignore = "slow"]
fn a_leave_in_which_nobody_answers_ends_in_time_and_loses_nothing() {
    let cluster = Cluster::start(3);
    let players = load::players("player", 20);
    cluster.node("a").create_players(&players, 5);
    let a = cluster.take("a");
    ["b", "c"].iter().for_each(|name| cluster.stop(name));
    let begun = Instant::now();
    a.signal(Signal::SIGTERM);
    let ended = a.wait_for_end();
    let took = begun.elapsed();
    ["b", "c"].iter().for_each(|name| cluster.cont(name));
    assert!(took < STOP_MAX, "it would have been killed: {took:?}");
    assert_eq!(ended.code(), Some(1));
    let log = cluster.sandbox.log("a");
    assert!(log.contains("left without handing over"), "{log}");
    cluster.wait_serving();
    cluster.node("b").assert_points(&players, 5);
}

/// As on a busy machine, where every node is slow at times.
#[test]
#[ignore = "slow"]
fn a_node_that_others_do_not_answer_for_a_moment_still_hands_over() {
    let cluster = Cluster::with_short_leases(3);
    assert_eq!(cluster.node("a").reward("player1", 5), "5");
    ["b", "c"].iter().for_each(|name| cluster.stop(name));
    cluster.wait_state("a", "suspended");
    let a = cluster.take("a");
    a.signal(Signal::SIGTERM);
    ["b", "c"].iter().for_each(|name| cluster.cont(name));
    assert_eq!(a.wait_for_end().code(), Some(0));
    cluster.wait_serving();
    assert_eq!(cluster.node("b").points("player1"), 5);
}

/// Stopping the actors takes longer than handing them over, and the other nodes wait for neither.
#[test]
#[ignore = "slow"]
fn a_node_that_leaves_does_not_end_its_players_before_it_has_left() {
    let count = at_depth(200, 500, 500);
    let cluster = Cluster::start(2);
    let mut input: String = (0..count)
        .map(|number| format!("reward_player player{number} 5\n"))
        .collect();
    input.push_str("quit\n");
    let mut node = cluster.sandbox.command(binary());
    node.args(["c", "--connect", "a"])
        .env("RUST_LOG", "ractor=trace,statekeeper::net=info");
    let ended = run(node, &input);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let until_left = ended.stderr.rsplit_once("link down");
    let (until_left, _) = until_left.expect("its links end when it has left");
    // ractor logs this for each ractor actor that is stopped.
    let stopped = until_left.matches("stopped with no reason").count();
    assert!(stopped < count / 10, "{stopped} actors were stopped");
    let last = format!("player{}", count - 1);
    assert_eq!(cluster.node("a").points(&last), 5);
}

#[test]
#[ignore = "slow"]
fn requests_typed_before_the_end_of_the_input_are_all_answered() {
    let cluster = Cluster::start(2);
    let mut input: String = (0..500).map(|_| "reward_player player1 2\n").collect();
    input.push_str("quit\nreward_player player1 2\n");
    let ended = cluster.sandbox.run(&["c", "--connect", "a"], &input);
    let mut expected: Vec<String> = (1..=500).map(|number| (2 * number).to_string()).collect();
    expected.push("left".to_owned());
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert_eq!(ended.stdout.lines().collect::<Vec<_>>(), expected);
    assert_eq!(
        cluster.node("a").points("player1"),
        1000,
        "nothing after 'quit' is carried out"
    );
}

/// There is no command and no signal, and the input stays open. (Only a debug build supports this
/// injected failure.)
#[test]
#[cfg_attr(not(debug_assertions), ignore = "needs debug assertions")]
fn a_node_whose_inside_fails_ends_with_a_reason_and_exit_code_1() {
    for options in [&["a"][..], &["a", "--no-shell"]] {
        let sandbox = Sandbox::new();
        let mut command = sandbox.command(binary());
        command
            .args(options)
            .env("STATEKEEPER_BREAKS_DOWN", "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(sandbox.open_log("a"));
        let mut node = KillOnDrop::spawn(&mut command);
        let ended = node.wait_for_end();
        let log = sandbox.log("a");
        assert_eq!(ended.code(), Some(1), "{options:?}: {log}");
        assert!(log.contains("error: this node has stopped"), "{log}");
    }
}
