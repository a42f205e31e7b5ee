//! A node that waits for peers reports why it has no link to them, and what to do, both to its
//! clients and in its log.

use std::fs;
use std::net::TcpListener;

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::erlang::write_cookie;
use statekeeper_harness::node::Node;
use statekeeper_harness::programs::binary;
use statekeeper_harness::sandbox::{Sandbox, run};
use statekeeper_harness::{wait_for, wait_until};

/// Waits until the node refuses with an error that contains this text, and returns the error.
fn refused(node: &Node, text: &str) -> String {
    wait_for(&format!("{} says '{text}'", node.name()), || {
        let refused = node.reward("player1", 1);
        assert!(refused.starts_with("error: "), "{refused}");
        refused.contains(text).then_some(refused)
    })
}

#[test]
#[ignore = "slow"]
fn each_reason_has_its_own_advice() {
    let cluster = Cluster::empty(Sandbox::new());
    let silent = TcpListener::bind(cluster.sandbox.addr(21_700)).expect("a free port");
    let silent = silent.local_addr().expect("its address");
    let other = cluster.add("x");
    let twin = cluster.spec("a").listen(cluster.sandbox.addr(21_701));
    let elsewhere = cluster.sandbox.path("elsewhere");
    let twin = Node::start(
        &cluster.sandbox,
        twin.option("--data", &elsewhere.to_string_lossy()),
    );
    twin.lines("help node");
    let nobody = cluster.sandbox.addr(21_702);
    for (peer, fact, advice) in [
        (format!("b@{nobody}"), "nobody listens at", "start it there"),
        (
            format!("c@{silent}"),
            "no answer from",
            "start it, or see why",
        ),
        (
            format!("d@{}", other.addr()),
            "is called x@",
            "correct the address",
        ),
        (
            format!("e@{}", twin.addr()),
            "a living node has the same name",
            "start each node under a name of its own",
        ),
    ] {
        let addr = peer.split_once('@').expect("an address").1.to_owned();
        let node = cluster.add_as(cluster.spec("a").option("--connect", &peer));
        let refused = refused(&node, fact);
        for piece in ["waiting for ", &addr, advice] {
            assert!(refused.contains(piece), "no '{piece}' in {refused}");
        }
        assert!(!refused.contains("forget"), "at a first start: {refused}");
        let view = node.lines("view");
        let reason = view.iter().find(|line| line.starts_with("no link to "));
        assert!(reason.is_some_and(|line| line.contains(fact)), "{view:?}");
        cluster.sandbox.wait_logged("a", fact);
        cluster.kill9("a");
        fs::remove_file(cluster.sandbox.record("a")).expect("its file");
        fs::remove_file(cluster.sandbox.log_file("a")).expect("its log");
    }
}

/// The test has its own `nsswitch.conf`, which resolves names from files only.
#[test]
#[ignore = "slow"]
fn a_mistyped_host_is_called_by_its_name() {
    // The refusal comes after the suspicion timeout.
    let sandbox = Sandbox::with_short_leases();
    let names = sandbox.path("nsswitch.conf");
    fs::write(&names, "passwd: files\nhosts: files\n").expect("a file");
    let mount = format!("mount --bind '{}' /etc/nsswitch.conf", names.display());
    if !sandbox.can_mount(&mount) {
        return;
    }
    let mut command = sandbox.with_mounts(&mount);
    command.args([binary(), "a", "--listen", &sandbox.addr(21_500).to_string()]);
    command.args(["--connect", "b@hots2"]);
    let ended = run(command, "reward_player player1 5\n");
    let answer = ended.stderr.lines().find(|line| line.contains("error: "));
    let answer = answer.expect("an error");
    assert!(
        answer.contains("the host of hots2:21500 cannot be found"),
        "{answer}"
    );
    assert!(answer.contains("correct its name"), "{answer}");
    let logged = ended.stderr.lines().find(|line| line.contains(" WARN "));
    assert!(
        logged.is_some_and(|line| line.contains("no link to b@hots2")),
        "{ended:?}"
    );
}

/// How many of a node's handshakes have failed, in either direction, because of a cookie or a name.
fn refusals(node: &Node) -> u64 {
    let counters = node.lines("counters");
    let counted = counters.iter().filter_map(|line| {
        let (name, count) = line.split_once(": ")?;
        let counts = ["refused_cookie", "refused_name"].contains(&name);
        counts.then(|| count.parse::<u64>().expect("a number"))
    });
    counted.sum()
}

#[test]
#[ignore = "slow"]
fn a_stranger_on_the_port_of_a_stopped_node_is_told_once_with_the_name_of_that_node() {
    let listed = |spec: statekeeper_harness::node::Spec| spec.option("--connect", "a,b,c");
    let cluster = Cluster::start_with(Sandbox::new(), 3, listed);
    let a = cluster.terminate("a");
    let cookie = cluster.sandbox.path("cookie");
    write_cookie(&cookie, "a secret of thirty-two characters");
    let stranger = cluster.spec("t").listen(a.addr());
    let elsewhere = cluster.sandbox.path("elsewhere");
    let stranger = stranger.option("--data", &elsewhere.to_string_lossy());
    let stranger = cluster.add_as(stranger.option("--cookie-file", &cookie.to_string_lossy()));
    let b = cluster.node("b");
    wait_until("they have met again and again", || {
        refusals(&b) >= 4 && refusals(&stranger) >= 4
    });
    let reported = |name: &str| {
        let log = cluster.sandbox.log(name);
        let lines = log
            .lines()
            .filter(|line| line.contains(" WARN ") && line.contains("cookie"));
        Vec::from_iter(lines.map(str::to_owned))
    };
    let lines = reported("b");
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert!(lines[0].contains("no link to a@"), "{lines:?}");
    assert_eq!(reported("t").len(), 1, "the stranger says it once, too");
}

#[test]
#[ignore = "slow"]
fn a_node_that_finds_itself_under_another_name_does_not_warn() {
    let cluster = Cluster::empty(Sandbox::new());
    let itself = format!("service@{}", cluster.spec("a").listen.expect("an address"));
    let node = cluster.add_as(cluster.spec("a").option("--connect", &itself));
    wait_until("it has met itself", || refusals(&node) > 0);
    assert_eq!(node.view().state, "alone");
    let log = cluster.sandbox.log("a");
    assert!(!log.contains("no link to"), "{log}");
    assert!(!log.contains("refused a connection"), "{log}");
}
