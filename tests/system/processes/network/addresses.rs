//! Addressing and zones: nodes that are reached at another address than they know, and nodes that
//! fail together.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::namespaces::Namespaces;
use statekeeper_harness::node::{Node, Spec};
use statekeeper_harness::sandbox::Sandbox;
use statekeeper_harness::skipped::skipped;
use statekeeper_harness::{wait_for, wait_until};

/// Adds a node whose host name no other node can resolve.
fn add(cluster: &Cluster, machines: &Namespaces, name: &str, list: &str) -> Arc<Node> {
    let spec = Spec::new(&format!("{name}@of-{name}"))
        .listen(([0, 0, 0, 0], 21_500).into())
        .option("--connect", list);
    cluster.add_as(Spec {
        namespace: Some(machines.file(name)),
        ..cluster.with_own_data(spec)
    })
}

#[test]
#[ignore = "slow"]
fn nodes_whose_host_names_nobody_else_knows_are_reached_where_they_were_seen() {
    let names = ["a", "b", "c", "d"];
    let machines = match Namespaces::new(&names) {
        Ok(machines) => machines,
        Err(reason) => return skipped("network namespaces, which need root", &reason),
    };
    let cluster = Cluster::empty(Sandbox::new());
    // Each newcomer is given one node, and discovers the others through it.
    let at = |name| format!("{name}@{}", machines.address(name));
    add(&cluster, &machines, "a", &at("b"));
    add(&cluster, &machines, "b", &at("a"));
    cluster.wait_serving();
    for (newcomer, known) in [("c", "a"), ("d", "c")] {
        add(&cluster, &machines, newcomer, &at(known));
        cluster.wait_serving();
    }
    for (number, name) in (1..).zip(names) {
        let total = cluster.node(name).reward("player1", 1);
        assert_eq!(total, number.to_string());
    }
    // The others learn of a crash at once, because the guardian notifies them at these addresses.
    cluster.kill9("b");
    cluster.wait_members(&["a", "c", "d"]);
    let reported = |name| {
        let log = cluster.sandbox.log(name);
        log.contains("its process has ended, says its guardian")
    };
    assert!(["a", "c", "d"].into_iter().any(reported));
}

#[test]
#[ignore = "slow"]
fn a_node_whose_machine_gets_another_address_stays_in_its_cluster() {
    let names = ["a", "b", "c"];
    let machines = match Namespaces::new(&names) {
        Ok(machines) => machines,
        Err(reason) => return skipped("network namespaces, which need root", &reason),
    };
    let cluster = Cluster::empty(Sandbox::with_short_leases());
    let list = names.map(|name| format!("{name}@{}", machines.address(name)));
    for name in names {
        add(&cluster, &machines, name, &list.join(","));
    }
    cluster.wait_serving();
    assert_eq!(cluster.node("b").reward("player1", 1), "1");
    // Renumber each machine in turn, until none has the address that the others were given.
    for (number, name) in (1..).zip(names) {
        machines.renumber(name, 10 + number);
        wait_until("the others have noticed it", || {
            cluster
                .nodes()
                .iter()
                .any(|node| node.view().state != "serving")
        });
        cluster.wait_serving();
        let total = (number + 1).to_string();
        // Another state change can end the first wait, so the node may only now lose its lease.
        let answer = wait_for("the node answers", || {
            let answer = cluster.node(name).reward("player1", 1);
            Some(answer).filter(|it| !it.starts_with("error: suspended"))
        });
        assert_eq!(answer, total);
    }
}

/// Publishes a port: forwards each connection to `inside`. Counts the connections.
fn publish(at: SocketAddr, inside: SocketAddr) -> Arc<AtomicUsize> {
    let listener = TcpListener::bind(at).expect("a free port");
    let count = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&count);
    thread::spawn(move || {
        for outer in listener.incoming().flatten() {
            counted.fetch_add(1, Ordering::Relaxed);
            let Ok(inner) = TcpStream::connect(inside) else {
                continue;
            };
            let pump = |mut from: TcpStream, mut to: TcpStream| {
                thread::spawn(move || io::copy(&mut from, &mut to));
            };
            if let (Ok(from), Ok(to)) = (outer.try_clone(), inner.try_clone()) {
                pump(outer, inner);
                pump(to, from);
            }
        }
    });
    count
}

#[test]
#[ignore = "slow"]
fn a_node_behind_a_published_port_is_reached_at_the_address_that_it_tells() {
    let cluster = Cluster::empty(Sandbox::new());
    let outside = cluster.sandbox.addr(31_501);
    let a = cluster.spec("a");
    let connections = publish(outside, a.listen.expect("an address"));
    cluster.add_as(a.option("--advertise", &outside.to_string()));
    for (name, peer) in [("b", format!("a@{outside}")), ("c", "b".to_owned())] {
        cluster.add(name);
        cluster.connect(name, &peer);
    }
    assert!(connections.load(Ordering::Relaxed) > 0);
    // The third node was not given that address. It learned it from the others.
    let log = cluster.sandbox.log("c");
    assert!(log.contains(&format!("addr={outside}")));
    assert_eq!(cluster.node("c").reward("player1", 1), "1");
}

/// Starts the members `a`, `b` and `c`, and the newcomer `d`, which dials `a`. `c` and `d`
/// advertise addresses that do not lead to them, as behind published ports. Checks the reports.
fn with_a_newcomer_that_is_kept_out(member_addr: impl Fn(&Cluster) -> SocketAddr) -> Cluster {
    let cluster = Cluster::empty(Sandbox::new());
    let (of_c, of_d) = (member_addr(&cluster), cluster.sandbox.addr(31_503));
    let a = cluster.add("a");
    cluster.add("b");
    assert_eq!(a.ask("connect b"), "true");
    cluster.add_as(on_its_own_machine(&cluster, "c", Some(of_c)));
    cluster.wait_serving();
    let d = cluster.add_as(on_its_own_machine(&cluster, "d", Some(of_d)));
    let text = format!(
        "d@of-d cannot join without a link to the member c@of-c: it dials {of_c}, and the member \
         dials {of_d}; if both run, restart one with a reachable --advertise HOST:PORT"
    );
    let logs_why = |name: &&str| cluster.sandbox.log(name).contains(&text);
    let asked = wait_for("the member that was asked logs why", || {
        ["a", "b"].into_iter().find(logs_why)
    });
    for name in [asked, "c", "d"] {
        wait_until(&format!("{name} logs why"), || logs_why(&name));
        // Unlike the log, the view has the reason only while the link is known to be missing.
        wait_until(&format!("the view of {name} says why"), || {
            cluster.node(name).lines("view").concat().contains(&text)
        });
    }
    // At first, a joining node lets calls wait.
    let refused = wait_for("the newcomer says why it refuses calls", || {
        Some(d.reward("player2", 1)).filter(|it| it.contains("--advertise"))
    });
    let connected = cluster.node(asked).ask(&format!("connect d@{}", d.addr()));
    for error in [refused, connected] {
        assert!(error.contains("waiting for c@of-c: "), "{error}");
        assert!(error.contains("--advertise"), "{error}");
    }
    cluster
}

/// A node that has its own data directory, and so knows only the address of `a`.
fn on_its_own_machine(cluster: &Cluster, name: &str, advertise: Option<SocketAddr>) -> Spec {
    let listen = cluster.spec(name).listen.expect("an address");
    cluster
        .with_own_data(Spec::new(&format!("{name}@of-{name}")).listen(listen))
        .option("--connect", &format!("a@{}", cluster.node("a").addr()))
        .option("--advertise", &advertise.unwrap_or(listen).to_string())
}

fn restart_with_a_reachable_address(cluster: &Cluster, name: &str) {
    cluster.terminate(name);
    cluster.add_as(on_its_own_machine(cluster, name, None));
    cluster.wait_members(&["a", "b", "c", "d"]);
    assert_eq!(cluster.node("d").reward("player1", 1), "1");
    for node in cluster.nodes() {
        assert!(!node.lines("view").concat().contains("cannot join"));
    }
}

#[test]
#[ignore = "slow"]
fn a_newcomer_that_cannot_reach_a_member_joins_once_it_advertises_its_address() {
    let cluster = with_a_newcomer_that_is_kept_out(|it| it.sandbox.addr(31_502));
    restart_with_a_reachable_address(&cluster, "d");
}

#[test]
#[ignore = "slow"]
fn a_newcomer_that_finds_itself_at_the_address_of_a_member_joins_once_that_advertises_another() {
    let cluster = with_a_newcomer_that_is_kept_out(|it| it.spec("d").listen.expect("an address"));
    restart_with_a_reachable_address(&cluster, "c");
}

#[test]
#[ignore = "slow"]
fn a_zone_that_is_lost_takes_no_player_with_it() {
    let zones = [("a", "1"), ("b", "1"), ("c", "2"), ("d", "3"), ("e", "3")];
    let zone_of = |name: &str| zones.iter().find(|(node, _)| *node == name).expect("it").1;
    let cluster = Cluster::start_with(Sandbox::new(), 5, |spec| {
        let zone = zone_of(spec.short());
        spec.option("--zone", zone)
    });
    let players: Vec<String> = (0..60).map(|number| format!("player{number}")).collect();
    for (number, player) in players.iter().enumerate() {
        // Half of them live in the zone that will be lost.
        let node = cluster.node(["a", "b", "c", "d"][number % 4]);
        assert_eq!(node.reward(player, 7), "7");
    }
    // Kill both at once, so that neither can hand anything over to a third node.
    let lost = ["a", "b"].map(|name| cluster.take(name));
    lost.iter().for_each(|node| node.kill9());
    cluster.wait_members(&["c", "d", "e"]);
    for player in &players {
        assert_eq!(cluster.node("c").reward(player, 1), "8", "{player}");
    }
    assert!(!cluster.node("d").view().possible_loss);
}
