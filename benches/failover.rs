//! Measures failover time: how long the players of a lost node are unavailable, with real processes
//! and default timings.
//!
//! In each trial, three nodes serve, and node `a` owns twelve players that were just called. Then
//! `a` is lost, and both other nodes at once start calling these players, one request after the
//! other. The result is the time from the loss until a reward of the last player is acknowledged.
//! Then `a` returns, all copies are repaired, every total is checked, and the next trial begins.
//!
//! It also measures a rolling restart under load. Each node in turn leaves, restarts and rejoins,
//! while clients call through the other nodes, as behind a load balancer that drains it. The
//! results are the number of failed requests, and the longest latency.
//!
//! `cargo bench -- failover [--trials N] [--json]`. The containers and the network partition need
//! root, for namespaces.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, RwLock};
use std::thread;
use std::time::Instant;

use nix::sys::signal::{Signal, kill};
use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::report::quantile;
use statekeeper_harness::cluster::Cluster;
use statekeeper_harness::load::{self, Outcome};
use statekeeper_harness::namespaces::Namespaces;
use statekeeper_harness::node::{Node, Spec, can_contain};
use statekeeper_harness::sandbox::Sandbox;

const NODES: [&str; 3] = ["a", "b", "c"];
const PLAYERS: usize = 12;

/// What happens to node `a`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Loss {
    Kill,
    KillWithoutGuardian,
    /// The node crashes in its container, a PID namespace.
    CrashInContainer,
    /// Process 1 is killed, and with it the node and its guardian.
    KillContainer,
    Freeze,
    Partition,
}

impl Loss {
    const ALL: [Self; 6] = [
        Self::Kill,
        Self::KillWithoutGuardian,
        Self::CrashInContainer,
        Self::KillContainer,
        Self::Freeze,
        Self::Partition,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill -9",
            Self::KillWithoutGuardian => "kill -9, no guardian",
            Self::CrashInContainer => "kill -9 in a container",
            Self::KillContainer => "kill -9 of the whole container",
            Self::Freeze => "SIGSTOP",
            Self::Partition => "cable pulled, nobody is told",
        }
    }
}

pub(crate) fn run() -> Res<()> {
    let options = Options::parse("--trials", "--json")?;
    let (trials, json) = (options.value("--trials", 20)?, options.has("--json"));
    if !json {
        println!(
            "{trials} trials each, in milliseconds until all of a lost node's players answer again"
        );
        println!(
            "{:<32} {:>8} {:>8} {:>8}",
            "loss", "median", "worst", "best"
        );
    }
    for loss in Loss::ALL {
        match lose(loss, trials) {
            Ok(times) => report(loss.name(), &times, json),
            Err(reason) => println!("{:<32} skipped: {reason}", loss.name()),
        }
    }
    rolling_restart(json);
    Ok(())
}

fn report(name: &str, times_ms: &[f64], json: bool) {
    let [median, worst, best] = [0.5, 1.0, 0.0].map(|share| quantile(times_ms, share));
    if json {
        println!(
            r#"{{"loss":"{name}","trials":{},"median_ms":{median:.1},"worst_ms":{worst:.1},"best_ms":{best:.1}}}"#,
            times_ms.len()
        );
    } else {
        println!("{name:<32} {median:>8.1} {worst:>8.1} {best:>8.1}");
    }
}

/// Starts a cluster, in network namespaces if it is to be partitioned.
fn start(loss: Loss) -> Result<(Option<Namespaces>, Cluster), String> {
    match loss {
        Loss::Kill | Loss::Freeze => Ok((None, Cluster::with_short_leases(3))),
        Loss::KillWithoutGuardian => Ok((None, Cluster::unguarded(3))),
        Loss::CrashInContainer | Loss::KillContainer => {
            can_contain()?;
            Ok((
                None,
                Cluster::start_with(Sandbox::with_short_leases(), 3, Spec::in_container),
            ))
        }
        Loss::Partition => {
            let (machines, cluster) = Cluster::on_machines(&NODES, |spec| spec)?;
            Ok((Some(machines), cluster))
        }
    }
}

/// Returns the milliseconds of each trial.
fn lose(loss: Loss, trials: usize) -> Result<Vec<f64>, String> {
    let (machines, cluster) = start(loss)?;
    let mut times = Vec::new();
    for trial in 0..trials {
        let players = load::players(&format!("trial{trial}-"), PLAYERS);
        for player in &players {
            assert_eq!(cluster.node("a").reward(player, 1), "1");
        }
        let lost_at = Instant::now();
        let killed = match loss {
            Loss::Kill | Loss::KillWithoutGuardian => Some(cluster.kill9("a")),
            Loss::CrashInContainer | Loss::KillContainer => {
                let [init, node] = cluster.node("a").init_and_node();
                let victim = if loss == Loss::KillContainer {
                    init
                } else {
                    node
                };
                kill(victim, Signal::SIGKILL).expect("a process to kill");
                Some(cluster.take("a"))
            }
            Loss::Freeze => {
                cluster.stop("a");
                None
            }
            Loss::Partition => {
                machines.as_ref().expect("machines").unplug("a");
                None
            }
        };
        let (half, other_half) = players.split_at(PLAYERS / 2);
        thread::scope(|scope| {
            for (node, players) in [("b", half), ("c", other_half)] {
                let node = cluster.node(node);
                scope.spawn(move || reward_all(&node, players));
            }
        });
        times.push(lost_at.elapsed().as_secs_f64() * 1e3);
        match (loss, killed) {
            (_, Some(killed)) => {
                killed.wait_for_end();
                cluster.restart(&killed);
            }
            (Loss::Freeze, None) => cluster.cont("a"),
            (_, None) => machines.as_ref().expect("machines").plug_in("a"),
        }
        cluster.wait_serving();
        for player in &players {
            assert_eq!(cluster.node("a").points(player), 2);
        }
    }
    Ok(times)
}

/// Rewards each player once. Every request must be acknowledged, so none is retried or duplicated.
fn reward_all(node: &Node, players: &[String]) {
    for player in players {
        assert_eq!(node.reward(player, 1), "2", "a reward of {player}");
    }
}

/// Each node in turn leaves, restarts and rejoins.
fn rolling_restart(json: bool) {
    let cluster = Cluster::with_short_leases(3);
    let players = load::players("player", 100);
    for (number, player) in players.iter().enumerate() {
        cluster.node(NODES[number % 3]).reward(player, 1);
    }
    let in_service: RwLock<Vec<Arc<Node>>> = RwLock::new(cluster.nodes());
    let (stop, failed) = (AtomicBool::new(false), AtomicU64::new(0));
    let (given, longest) = (AtomicU64::new(0), AtomicU64::new(0));
    thread::scope(|scope| {
        for client in 0..6 {
            let (in_service, players) = (&in_service, &players);
            let (stop, failed, given, longest) = (&stop, &failed, &given, &longest);
            scope.spawn(move || {
                for round in client.. {
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                    // Hold the lock during the call, so that a node is drained before it leaves.
                    let nodes = in_service.read().expect("no client failed");
                    let reward = load::reward(
                        &nodes[round % nodes.len()],
                        &players[(round * 7 + client) % players.len()],
                        1,
                    );
                    drop(nodes);
                    let waited = reward.answered - reward.asked;
                    longest.fetch_max(
                        u64::try_from(waited.as_micros()).unwrap_or(u64::MAX),
                        Ordering::Relaxed,
                    );
                    match reward.outcome {
                        Outcome::Total(_) => given.fetch_add(1, Ordering::Relaxed),
                        Outcome::Refused(_) | Outcome::Unknown(_) | Outcome::Wrong(_) => {
                            failed.fetch_add(1, Ordering::Relaxed)
                        }
                    };
                }
            });
        }
        for name in NODES {
            let leaver = cluster.take(name);
            *in_service.write().expect("no client failed") = cluster.nodes();
            assert_eq!(leaver.ask_to_exit("leave"), "left");
            leaver.wait_for_end();
            cluster.restart(&leaver);
            let other = NODES.iter().find(|other| **other != name).expect("another");
            assert_eq!(cluster.node(name).ask(&format!("connect {other}")), "true");
            cluster.wait_serving();
            *in_service.write().expect("no client failed") = cluster.nodes();
        }
        stop.store(true, Ordering::Relaxed);
    });
    let (failed, given) = (failed.into_inner(), given.into_inner());
    let total: i64 = players
        .iter()
        .map(|player| cluster.node("b").points(player))
        .sum();
    assert!(
        failed > 0 || total == i64::try_from(given).expect("few") + 100,
        "{given} rewards, and {total} points: lost or doubled"
    );
    let longest_ms = longest.into_inner() as f64 / 1_000.0;
    if json {
        println!(
            r#"{{"restart":"rolling, three nodes","requests":{given},"failed":{failed},"longest_ms":{longest_ms:.1}}}"#
        );
    } else {
        println!(
            "\nrolling restart of three nodes under load: {given} requests, {failed} failed, the longest took {longest_ms:.1} ms"
        );
    }
}
