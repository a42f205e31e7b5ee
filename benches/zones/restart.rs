//! Measures a rolling restart with passivated actors, over links of 1 Gbit/s with a round trip of
//! 2 ms: the bytes that the nodes exchange, the rate of repair, and the calls meanwhile.
//!
//! The nodes have disks, and states of 16 KB. Each node in turn leaves, starts again at once, and
//! waits until it is safe to stop the next. The other nodes have a few clients, and a failed call
//! fails the benchmark. At the end, every state is checked.
//!
//! Each stop must move the copies of one node, which makes twice all data. A return moves none,
//! since the node reuses its store.
//!
//! `cargo bench -- restart [--nodes N] [--megabytes PER_NODE] [--round-trip MS] [--gigabits N]`

use std::thread::sleep;
use std::time::{Duration, Instant};

use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::fleet::NODES;
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::report::{median, print_table, quantile, verdict};
use statekeeper_harness::delay::LinkDelay;

use super::links::Zones;
use super::node::STATE_BYTES;

const IDLE: Duration = Duration::from_secs(1);

/// The most bytes that the nodes may exchange, as a multiple of all data.
const TRAFFIC_MAX: f64 = 2.6;

pub(crate) fn run() -> Res<()> {
    let options = Options::parse("--nodes --megabytes --round-trip --gigabits", "")?;
    let nodes = options.value("--nodes", NODES)?;
    let delay = LinkDelay {
        one_way: Duration::try_from_secs_f64(options.value("--round-trip", 2.0)? / 2e3)?,
        bits_per_second: Some(options.value("--gigabits", 1.0)? * 1e9),
        ..LinkDelay::default()
    };
    // Each state has two copies.
    let count = options.value("--megabytes", 500)? * 1_000_000 * nodes / 2 / STATE_BYTES;

    let mut zones = Zones::start(nodes, delay, IDLE)?;
    let all_states = |zones: &mut Zones, step: &str| {
        let line = |node| format!("{step} {node} {nodes} {count}");
        zones.fleet.order_all(line, "done")
    };
    all_states(&mut zones, "fill")?;
    while zones.fleet.vitals()?.iter().any(|it| it.awake > 0) {
        sleep(IDLE);
    }
    zones.fleet.order_all(|_| "wait-safe".into(), "done")?;

    let before = zones.bytes();
    let rows = (0..nodes).map(|_| restart_first(&mut zones));
    print_table(rows.collect::<Res<Vec<_>>>()?.into_iter());
    let traffic = (zones.bytes() - before) as f64 / (count * STATE_BYTES) as f64;
    all_states(&mut zones, "check")?;
    println!("\nall {count} states are right; the nodes exchanged {traffic:.2} times all data");
    let target = format!("at most {TRAFFIC_MAX} times all data");
    verdict(traffic <= TRAFFIC_MAX, &target);
    Ok(())
}

/// Restarts the node that has run longest. Returns a row of the table.
fn restart_first(zones: &mut Zones) -> Res<[(&'static str, String); 7]> {
    let mut leaver = zones.fleet.nodes.remove(0);
    zones.fleet.order_all(|_| "start".into(), "done")?;
    let (began, before) = (Instant::now(), zones.bytes());
    let is_handed_over = leaver.process.ask("depart")? == "departed";
    let (leave, bytes) = (began.elapsed().as_secs_f64(), zones.bytes() - before);
    leaver.process.kill9()?;
    zones.fleet.add_named(&leaver.name)?;
    zones.fleet.wait()?;
    zones.fleet.order_all(|_| "wait-safe".into(), "done")?;
    let restart = began.elapsed().as_secs_f64();
    let ms = zones.fleet.gather::<Vec<f64>>(|_| "stop".into())?.concat();
    Ok([
        ("leave s", format!("{leave:.1}")),
        ("handed over", is_handed_over.to_string()),
        (
            "Gbit/s in the leave",
            format!("{:.2}", bytes as f64 * 8e-9 / leave),
        ),
        ("restart s", format!("{restart:.1}")),
        ("median call ms", format!("{:.1}", median(&ms))),
        ("p99", format!("{:.1}", quantile(&ms, 0.99))),
        ("longest", format!("{:.0}", quantile(&ms, 1.0))),
    ])
}
