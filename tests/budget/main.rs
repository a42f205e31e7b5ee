//! Performance regression tests: the budget of one reward in allocations and bytes on the wire.
//! These are counts, not times, so a busy machine does not affect them. The protocol has its own
//! budget: `protocol/tests/instructions.rs`.
//!
//! ```text
//!   allocations   two node processes with a counting allocator; their idle allocations are
//!                 measured first, and subtracted
//!   wire          the same two nodes; rounds with other loopback traffic do not count
//! ```
//!
//! Batching differs from round to round, and noise only adds, so the best of several rounds counts.
//! At `TEST_DEPTH=quick`, the first round within its budget ends the measurement.
//!
//! A figure above its budget fails the test. A figure well below is reported: then lower the
//! budget. To record all figures again, run `TEST_DEPTH=merge cargo test --test budget`, and copy
//! the output into [`BUDGET`] with a tenth added.

#[path = "../../crates/protocol/tests/support/depth.rs"]
mod depth;
#[path = "../../benches/harness/mod.rs"]
#[allow(dead_code, reason = "the benches use more of it")]
mod harness;
mod node;

use std::alloc::System;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use depth::at_depth;
use harness::process::{Process, wire_bytes};
use harness::timeline::now_us;
use harness::{Res, this};
use stats_alloc::StatsAlloc;

#[global_allocator]
static ALLOCATOR: StatsAlloc<System> = StatsAlloc::system();

/// The most that one reward may cost: the measured value plus a tenth.
struct Budget {
    /// Allocations on the owner, which has the client, and on the keeper: with one request in
    /// flight, and with 64.
    alone_owner: f64,
    alone_keeper: f64,
    many_owner: f64,
    many_keeper: f64,
    /// Bytes on loopback with all headers, in both directions, with 1024 requests in flight.
    wire: f64,
}

const BUDGET: Budget = Budget {
    alone_owner: 6.8,
    alone_keeper: 2.2,
    many_owner: 3.9,
    many_keeper: 0.25,
    wire: 37.0,
};

/// How many times each figure is measured.
const ROUNDS: usize = 5;
/// The most attempts to get enough undisturbed rounds for the wire.
const TRIES: usize = 30;
/// The share of a round's bytes that may be other traffic.
const DISTURBED: f64 = 0.02;
/// How long loopback is monitored for other traffic.
const LISTEN: Duration = Duration::from_millis(100);
/// How long the idle allocations of the nodes are counted.
const IDLE: Duration = Duration::from_secs(2);

fn main() -> ExitCode {
    harness::main(run_role, judge)
}

async fn run_role(role: String) -> Res<()> {
    match role.split(' ').collect::<Vec<_>>()[..] {
        ["node", name] => node::run(name).await,
        _ => Err(format!("no such role: {role}").into()),
    }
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
    let dir = tempfile::tempdir()?;
    let start = |name: &str| {
        let mut command = this(&format!("node {name}"))?;
        command
            .env("STATEKEEPER_DATA", dir.path().join("run"))
            .env("HOME", dir.path());
        Process::start(command)
    };
    let mut pair = Pair {
        owner: start("owner")?,
        keeper: start("keeper")?,
    };
    pair.owner.order("connect keeper", "connected")?;
    pair.owner.order("prepare", "ready")?;

    let mut judged = Judged::default();
    pair.give(2_000, 64)?;
    let alone = (BUDGET.alone_owner, BUDGET.alone_keeper);
    let alone = pair.allocations(5_000, 1, alone)?;
    judged.figure(
        "allocations at the owner, one at a time",
        alone.0,
        BUDGET.alone_owner,
    );
    judged.figure(
        "allocations at the keeper, one at a time",
        alone.1,
        BUDGET.alone_keeper,
    );
    let many = (BUDGET.many_owner, BUDGET.many_keeper);
    let many = pair.allocations(20_000, 64, many)?;
    judged.figure(
        "allocations at the owner, 64 at a time",
        many.0,
        BUDGET.many_owner,
    );
    judged.figure(
        "allocations at the keeper, 64 at a time",
        many.1,
        BUDGET.many_keeper,
    );
    match pair.wire(20_000, 1_024)? {
        Some(bytes) => judged.figure("bytes on the wire, 1024 at a time", bytes, BUDGET.wire),
        None => println!("bytes on the wire: not measured, others use loopback all the time"),
    }
    judged.verdict()
}

/// The figures so far, and which of them are too high.
#[derive(Default)]
struct Judged {
    above: Vec<&'static str>,
}

impl Judged {
    fn figure(&mut self, what: &'static str, figure: f64, budget: f64) {
        let verdict = if figure > budget {
            self.above.push(what);
            "ABOVE ITS BUDGET"
        } else if figure < budget * 0.7 {
            "well below: lower the budget"
        } else {
            "within"
        };
        println!("{what:<44}{figure:>10.1} per reward, budget {budget:>10.1}: {verdict}");
    }

    fn verdict(self) -> Res<()> {
        if self.above.is_empty() {
            return Ok(());
        }
        Err(format!(
            "a reward costs more than it may: {}; see BUDGET in tests/budget/main.rs",
            self.above.join(", ")
        )
        .into())
    }
}

/// Two nodes of one cluster. All players live on the first, with the clients.
struct Pair {
    owner: Process,
    keeper: Process,
}

impl Pair {
    fn give(&mut self, rewards: u64, in_flight: usize) -> Res<()> {
        self.owner
            .order(&format!("give {rewards} {in_flight}"), "given")
    }

    fn count(&mut self) -> Res<(f64, f64)> {
        Ok((
            self.owner.ask("allocations")?.parse()?,
            self.keeper.ask("allocations")?.parse()?,
        ))
    }

    /// The allocations of each node per reward, less its idle allocations.
    fn allocations(
        &mut self,
        rewards: u64,
        in_flight: usize,
        budget: (f64, f64),
    ) -> Res<(f64, f64)> {
        let idle = self.allocated(|_| {
            thread::sleep(IDLE);
            Ok(())
        })?;
        let mut best = (f64::INFINITY, f64::INFINITY);
        for _ in 0..ROUNDS {
            let round = self.allocated(|pair| pair.give(rewards, in_flight))?;
            let share = round.us / idle.us;
            let each = |all: f64, idle: f64| (all - idle * share) / rewards as f64;
            best.0 = best.0.min(each(round.owner, idle.owner));
            best.1 = best.1.min(each(round.keeper, idle.keeper));
            if is_enough(best.0, budget.0) && is_enough(best.1, budget.1) {
                break;
            }
        }
        Ok(best)
    }

    fn allocated(&mut self, work: impl FnOnce(&mut Self) -> Res<()>) -> Res<Allocated> {
        let (before, start) = (self.count()?, now_us());
        work(self)?;
        let (after, end) = (self.count()?, now_us());
        Ok(Allocated {
            owner: after.0 - before.0,
            keeper: after.1 - before.1,
            us: (end - start) as f64,
        })
    }

    /// The bytes on loopback per reward. None if there was always other traffic.
    fn wire(&mut self, rewards: u64, in_flight: usize) -> Res<Option<f64>> {
        let (mut best, mut rounds) = (None, 0);
        for _ in 0..TRIES {
            let quiet_before = bytes_per_us(|| {
                thread::sleep(LISTEN);
                Ok(())
            })?;
            let before = wire_bytes()?;
            let rate = bytes_per_us(|| self.give(rewards, in_flight))?;
            let each = (wire_bytes()? - before) as f64 / rewards as f64;
            let quiet_after = bytes_per_us(|| {
                thread::sleep(LISTEN);
                Ok(())
            })?;
            if quiet_before.max(quiet_after) > rate * DISTURBED {
                continue;
            }
            best = Some(best.map_or(each, |best: f64| best.min(each)));
            rounds += 1;
            if rounds == ROUNDS || is_enough(each, BUDGET.wire) {
                break;
            }
        }
        Ok(best)
    }
}

/// Whether no further round is needed to pass.
fn is_enough(figure: f64, budget: f64) -> bool {
    at_depth(figure <= budget, false, false)
}

/// The allocations during an interval.
struct Allocated {
    owner: f64,
    keeper: f64,
    us: f64,
}

fn bytes_per_us(work: impl FnOnce() -> Res<()>) -> Res<f64> {
    let (before, start) = (wire_bytes()?, now_us());
    work()?;
    Ok((wire_bytes()? - before) as f64 / (now_us() - start).max(1) as f64)
}
