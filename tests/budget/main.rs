//! Performance regression tests: the budget of one reward in allocations and bytes on the wire.
//! These are counts, not times, so a busy machine does not affect them. The protocol has its own
//! budget: `checks/tests/instructions.rs`.
//!
//! ```text
//!   allocations   two node processes with a counting allocator; their idle allocations are
//!                 measured first, and subtracted
//!   wire          the counters of the two nodes' own sockets, which `ss` reads
//! ```
//!
//! Batching differs from round to round, and noise only adds, so the best of several rounds counts.
//! At `TEST_DEPTH=quick`, the first round within its budget ends the measurement.
//!
//! A figure above its budget fails the test. A figure well below is reported: then lower the
//! budget. To record all figures again, run `TEST_DEPTH=merge cargo test --test budget`, and copy
//! the output into [`BUDGET`] with a tenth added.

mod methods;
mod node;

use std::net::SocketAddr;
use std::process::{Command, ExitCode};
use std::thread;
use std::time::{Duration, Instant};

use statekeeper_harness::bench::fleet::{Fleet, Role};
use statekeeper_harness::bench::{Res, is_installed};
use statekeeper_harness::depth::at_depth;
use statekeeper_harness::skipped::skipped;

/// The most that one reward may cost: the measured value plus a tenth.
struct Budget {
    /// Allocations on the owner, which has the client, and on the keeper: with one request in
    /// flight, and with 64.
    alone: [f64; 2],
    many: [f64; 2],
    /// Bytes on loopback with all headers, in both directions, with 1024 requests in flight.
    wire: f64,
}

const BUDGET: Budget = Budget {
    alone: [5.7, 1.15],
    many: [3.9, 0.25],
    wire: 37.0,
};

/// How many times each figure is measured.
const ROUNDS: usize = 5;
/// How long the idle allocations of the nodes are counted.
const IDLE: Duration = Duration::from_secs(2);
/// The headers of IPv4 and TCP, with the timestamp option.
const HEADER_BYTES: u64 = 52;

fn main() -> ExitCode {
    statekeeper_harness::bench::main(node::run, judge)
}

fn judge() -> Res<()> {
    // Apply test filters as the standard harness does.
    let filters: Vec<String> = std::env::args().skip(1).collect();
    let filters = || filters.iter().filter(|argument| !argument.starts_with('-'));
    if std::env::args().any(|argument| argument == "--list")
        || filters().next().is_some() && !filters().any(|filter| "budget".contains(filter.as_str()))
    {
        return Ok(());
    }
    if cfg!(feature = "mimalloc") {
        return Err("allocations are counted only without the feature mimalloc".into());
    }
    // All players live on the first node, with the clients.
    let fleet = &mut Fleet::serving(Role::new("budget", ""), 2)?;
    fleet[0].order("prepare", "ready")?;
    give(fleet, 2_000, 64)?;

    let mut above = Vec::new();
    for (rewards, in_flight, budget) in [(5_000, 1, BUDGET.alone), (20_000, 64, BUDGET.many)] {
        let figures = allocations(fleet, rewards, in_flight, budget)?;
        for (node, name) in ["owner", "keeper"].iter().enumerate() {
            let what = format!("allocations at the {name}, {in_flight} at a time");
            above.extend(compare(what, figures[node], budget[node]));
        }
    }
    // The timers of an idle node add a little to each figure.
    let [with_methods, by_hand] = methods::measure()?;
    let what = "allocations with methods, against by hand".to_owned();
    above.extend(compare(what, with_methods, by_hand + 0.3));
    let what = "bytes on the wire, 1024 at a time";
    if is_installed("ss") {
        let bytes = wire(fleet, 20_000, 1_024)?;
        above.extend(compare(what.to_owned(), bytes, BUDGET.wire));
    } else {
        skipped(what, "there is no `ss` (Debian: iproute2)");
    }
    if above.is_empty() {
        return Ok(());
    }
    let above = above.join(", ");
    Err(
        format!("a reward costs more than it may: {above}; see BUDGET in tests/budget/main.rs")
            .into(),
    )
}

/// Prints a figure. Returns its name if it is above its budget.
fn compare(what: String, figure: f64, budget: f64) -> Option<String> {
    let verdict = if figure > budget {
        "ABOVE ITS BUDGET"
    } else if figure < budget * 0.7 {
        "well below: lower the budget"
    } else {
        "within"
    };
    println!("{what:<44}{figure:>10.1} per reward, budget {budget:>10.1}: {verdict}");
    (figure > budget).then_some(what)
}

fn give(fleet: &mut Fleet, rewards: u64, in_flight: usize) -> Res<()> {
    fleet[0].order(&format!("give {rewards} {in_flight}"), "given")
}

/// The allocations of each node per reward, less its idle allocations.
fn allocations(
    fleet: &mut Fleet,
    rewards: u64,
    in_flight: usize,
    budget: [f64; 2],
) -> Res<[f64; 2]> {
    let (idle, idle_time) = allocated(fleet, |_| {
        thread::sleep(IDLE);
        Ok(())
    })?;
    let mut best = [f64::INFINITY; 2];
    for _ in 0..ROUNDS {
        let (all, time) = allocated(fleet, |fleet| give(fleet, rewards, in_flight))?;
        let share = time.div_duration_f64(idle_time);
        let each = |node: usize| (all[node] - idle[node] * share) / rewards as f64;
        best = [0, 1].map(|node| best[node].min(each(node)));
        if is_enough(best[0], budget[0]) && is_enough(best[1], budget[1]) {
            break;
        }
    }
    Ok(best)
}

/// The allocations of each node during some work, and its duration.
fn allocated(
    fleet: &mut Fleet,
    work: impl FnOnce(&mut Fleet) -> Res<()>,
) -> Res<([f64; 2], Duration)> {
    let count = |fleet: &mut Fleet| fleet.gather::<f64>(|_| "allocations".into());
    let (before, begun) = (count(fleet)?, Instant::now());
    work(fleet)?;
    let after = count(fleet)?;
    Ok(([0, 1].map(|it| after[it] - before[it]), begun.elapsed()))
}

/// The bytes between the nodes per reward.
fn wire(fleet: &mut Fleet, rewards: u64, in_flight: usize) -> Res<f64> {
    let addresses: Vec<SocketAddr> = fleet.gather(|_| "address".into())?;
    let mut best = f64::INFINITY;
    for _ in 0..ROUNDS {
        let before = bytes_sent(&addresses)?;
        give(fleet, rewards, in_flight)?;
        let bytes = bytes_sent(&addresses)?.saturating_sub(before);
        if bytes < rewards {
            return Err(format!("`ss` has missed the link: {bytes} bytes in all").into());
        }
        best = best.min(bytes as f64 / rewards as f64);
        if is_enough(best, BUDGET.wire) {
            break;
        }
    }
    Ok(best)
}

/// The bytes that both ends of the connections to these addresses have sent, with their headers.
fn bytes_sent(addresses: &[SocketAddr]) -> Res<u64> {
    let ends = addresses.iter().map(|it| format!("src {it} or dst {it}"));
    let mut ss = Command::new("ss");
    ss.args(["--tcp", "--info", "--numeric", "state", "established"]);
    let output = ss.arg(Vec::from_iter(ends).join(" or ")).output()?;
    if !output.status.success() {
        return Err(format!("`ss` has failed: {output:?}").into());
    }
    let mut sum = 0;
    for word in String::from_utf8(output.stdout)?.split_whitespace() {
        match word.split_once(':') {
            Some(("bytes_sent", bytes)) => sum += bytes.parse::<u64>()?,
            Some(("segs_out", segments)) => sum += HEADER_BYTES * segments.parse::<u64>()?,
            _ => {}
        }
    }
    Ok(sum)
}

/// Whether no further round is needed to pass.
fn is_enough(figure: f64, budget: f64) -> bool {
    at_depth(figure <= budget, false, false)
}
