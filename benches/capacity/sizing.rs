//! Compares the memory of nodes with the sizing formula of the manual:
//!
//! ```text
//!   BASE + BUFFERS × state
//!        + stored copies × (9/8 state + COPY)
//!        + active actors × (9/8 state + ACTIVE)
//! ```
//!
//! The stored copies of a node are all its records, including those of its active actors.

use std::thread::sleep;
use std::time::{Duration, Instant};

use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::fleet::NODES;
use statekeeper_harness::bench::report::verdict;
use statekeeper_harness::memory;

use super::cluster::Cluster;
use super::node::{MIB, Settings, mib};

const BASE_BYTES: u64 = 20 * MIB;
const BUFFERS: u64 = 12;
const COPY_BYTES: u64 = 200;
/// For an actor that has a ractor actor of its own: see `benches/memory.rs`.
const ACTIVE_BYTES: u64 = 11_900;

const TOLERANCE: f64 = 0.25;
/// The owner's copy and one backup.
const COPIES: u64 = 2;
const IDLE: Duration = Duration::from_millis(200);
const PASSIVATION_MAX: Duration = Duration::from_secs(60);
/// How long the allocator gets to release free memory.
const SETTLE: Duration = Duration::from_secs(5);

pub(crate) fn run(sizes: impl Iterator<Item = Settings>) -> Res<()> {
    println!(
        "| state | actors | node | copies | active | predicted MiB | anonymous MiB | measured / predicted | VmRSS MiB | memory_used MiB |"
    );
    println!("{}|", "| --- ".repeat(10));
    let mut ratios = Vec::new();
    for settings in sizes {
        ratios.extend(measure(settings, true)?);
        ratios.extend(measure(settings, false)?);
    }
    println!();
    let is_met = ratios.iter().all(|it| (it - 1.0).abs() <= TOLERANCE);
    verdict(is_met, "the formula is right within a quarter");
    Ok(())
}

fn predicted(state: u64, copies: u64, active: u64) -> u64 {
    let fixed = BASE_BYTES + BUFFERS * state;
    // The eighth is for the allocator, which rounds sizes up.
    let state = state + state / 8;
    fixed + copies * (state + COPY_BYTES) + active * (state + ACTIVE_BYTES)
}

/// Gives each node states for about half of the limit, under a far larger budget. Returns measured
/// / predicted for each node.
fn measure(settings: Settings, stays_active: bool) -> Res<Vec<f64>> {
    let state = settings.state_bytes as u64;
    let each = predicted(state, COPIES, stays_active.into()) - predicted(state, 0, 0);
    let per_node = (settings.limit_bytes / 2).div_ceil(each);
    let mut cluster = Cluster::start(Settings {
        limit_bytes: 16 * settings.limit_bytes,
        idle: Some(if stays_active { Duration::ZERO } else { IDLE }),
        ..settings
    })?;
    let made = cluster.fill(usize::try_from(per_node)?)?.acknowledged();
    if made < per_node * NODES as u64 {
        eprintln!(
            "only {made} of {} states were made",
            per_node * NODES as u64
        );
    }
    let filled = Instant::now();
    while !stays_active && cluster.fleet.vitals()?.iter().any(|it| it.awake > 0) {
        if filled.elapsed() > PASSIVATION_MAX {
            return Err("idle actors stay active".into());
        }
        sleep(IDLE);
    }
    sleep(SETTLE);
    let actors = if stays_active { "active" } else { "passivated" };
    let mut ratios = Vec::new();
    for (node, it) in cluster.fleet.vitals()?.iter().enumerate() {
        let pid = cluster.fleet[node].child.0.id();
        let copies = it.awake + it.at_rest + it.kept;
        let predicted = mib(predicted(state, copies, it.awake));
        let measured = mib(memory::bytes(pid, "RssAnon")?);
        let ratio = measured / predicted;
        println!(
            "| {state} B | {actors} | n{node} | {copies} | {} | {predicted:.1} | {measured:.1} | {ratio:.2} | {:.1} | {:.1} |",
            it.awake,
            mib(memory::bytes(pid, "VmRSS")?),
            mib(it.memory_used),
        );
        ratios.push(ratio);
    }
    Ok(ratios)
}
