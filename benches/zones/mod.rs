//! Counts the round trips of a write when the nodes are apart, beside Redis and etcd.
//!
//! ```text
//!   n0 ──▶ proxy ──▶ n1      each node advertises a proxy, which delays all bytes
//! ```
//!
//! The delay is long, so that the time of the processors and the disks hardly counts. Clients in
//! all nodes call 120 actors in an open loop, with random intervals. A figure is a latency, divided
//! by the round-trip time. A send counts from the call of its sender until its receiver's handler
//! runs. The sender is on the caller's node, and the receiver on another.
//!
//! `peers.rs` puts the same load on Redis and etcd. `restart.rs` uses the same links for a rolling
//! restart.
//!
//! ```text
//!   cargo bench -- zones [--nodes N] [--round-trip MS] [--rate CALLS_PER_SECOND] [--seconds N]
//!     [--no-peers]
//! ```

mod links;
pub(crate) mod node;
mod open_loop;
mod peers;
pub(crate) mod restart;

use std::time::Duration;

use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::fleet::NODES;
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::report::{median, print_table, quantile, verdict};
use statekeeper_harness::delay::LinkDelay;

use links::Zones;
use open_loop::OpenLoop;

/// The workloads of `node.rs`, each with its title and its target for the median.
const WORKLOADS: [(&str, &str, Option<f64>); 5] = [
    (
        "plain owner",
        "write-behind, on the owner's node",
        Some(1.2),
    ),
    (
        "plain other",
        "write-behind, through another node",
        Some(1.7),
    ),
    ("durable owner", "durable, on the owner's node", Some(1.3)),
    ("durable other", "durable, through another node", Some(2.1)),
    ("send owner", "a send, until its effect", None),
];

/// How far the p99 may be above the target for the median.
const P99_MARGIN: f64 = 0.7;

pub(crate) fn run() -> Res<()> {
    let options = Options::parse("--nodes --round-trip --rate --seconds", "--no-peers")?;
    let nodes = options.value("--nodes", NODES)?;
    let round_trip_ms = options.value("--round-trip", 40.0_f64)?;
    let delay = LinkDelay {
        one_way: Duration::try_from_secs_f64(round_trip_ms / 2e3)?,
        ..LinkDelay::default()
    };
    let load = OpenLoop {
        rate: options.value("--rate", 200.0)?,
        seconds: options.value("--seconds", 5.0)?,
    };

    let mut zones = Zones::start(nodes, delay, Duration::ZERO)?;
    for step in ["create", "visit"] {
        let line = |node| format!("{step} {node} {nodes}");
        zones.fleet.order_all(line, "done")?;
    }
    let (mut rows, rate) = (Vec::new(), load.rate / nodes as f64);
    for (workload, title, _) in WORKLOADS {
        let line = |node| format!("measure {workload} {node} {nodes} {rate} {}", load.seconds);
        let mut latencies = zones.fleet.gather::<Vec<f64>>(line)?.concat();
        if workload.starts_with("send") {
            latencies = zones.deliveries(latencies.len())?;
        }
        rows.push((title, latencies));
    }
    drop(zones);
    if !options.has("--no-peers") {
        rows.extend(peers::measure(delay, load)?);
    }

    let figures = |ms: &[f64]| [median(ms), quantile(ms, 0.99)].map(|it| it / round_trip_ms);
    print_table(rows.iter().map(|(title, latencies)| {
        let [median, p99] = figures(latencies).map(|it| format!("{it:.2}"));
        [("write", (*title).into()), ("median", median), ("p99", p99)]
    }));
    for ((_, title, target), (_, latencies)) in WORKLOADS.iter().zip(&rows) {
        let ([median, p99], Some(target)) = (figures(latencies), *target) else {
            continue;
        };
        let p99_max = target + P99_MARGIN;
        let text = format!("{title}: a median of {target} round trips, and a p99 of {p99_max:.1}");
        verdict(median <= target && p99 <= p99_max, &text);
    }
    Ok(())
}
