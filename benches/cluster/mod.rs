//! Measures throughput and latency with the full protocol, beside the alternatives. All are
//! measured in turn in one run.
//!
//! ```text
//!   this process
//!     ├─▶ n0 ⇄ n1, n2                     one backup; the clients are in the first
//!     ├─▶ n0 ⇄ n1, n2                     the same with two backups
//!     ├─▶ n0 ⇄ n1, n2                     the same with one thread in each node
//!     ├─▶ clients ─▶ Redis ⇄ its replica  needs `redis-server`
//!     ├─▶ naive owner ⇄ naive keepers     ractor_cluster alone
//!     └─▶ erl owner ⇄ erl keepers, twice  plain, and batched; needs `erl` (Debian: erlang-base)
//! ```
//!
//! All processes are on loopback, and are idle while another system is measured. Clients run in a
//! closed loop. Each figure is the median of the rounds. Each round has new processes, because
//! memory layout makes a process up to a tenth faster or slower for its whole lifetime. After each
//! round every total is checked: a lost or duplicated reward fails the bench.
//!
//! In the paths `everywhere` and `mixed`, all three nodes have clients. Their latencies are those
//! of the first node.
//!
//! `alloc` is the allocations of all processes of the path together, per reward. Counting them
//! costs time, so with `--allocations` the bench `allocations` does it in a short, separate run.
//!
//! `cpu` is the CPU time of all processes of the path together. `wire` is the bytes on loopback in
//! both directions, with TCP and IP headers. Both are per reward.
//!
//! # What limits throughput
//!
//! Memory access: 10,000 players do not fit into the CPU caches, and a reward touches about a dozen
//! cache lines of its player, three times. So a shard prefetches what its next steps will touch
//! (`crates/protocol/src/engine/slots/prefetch.rs`).
//!
//! With few requests in flight, packets are small, and the cost per packet dominates. So the frames
//! of all shards to one peer are coalesced (`src/net/framing/coalesce.rs`). Delaying a frame until
//! more clients have sent their requests costs more than the larger packet saves.
//!
//! # Usage
//!
//! To compare two builds, start new clusters of both several times, and measure them in turn.
//!
//! ```text
//!   cargo bench -- cluster [--json] [--seconds N] [--repeat N] [--in-flight N,N]
//!     [--paths NAME,NAME] [--allocations] [--plot FILE.svg]
//! ```

pub(crate) mod naive;
pub(crate) mod node;
mod path;
mod profile;
pub(crate) mod redis;
mod report;
mod system;

use std::process::Stdio;

use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::plot::{self, Chart};
use statekeeper_harness::bench::{Res, is_installed};

use path::Path;
use report::Report;

use crate::allocator;

const IN_FLIGHT: [usize; 4] = [1, 64, 1_024, 8_192];

pub(crate) fn run() -> Res<()> {
    let values = "--seconds --repeat --in-flight --paths --plot";
    let options = Options::parse(values, "--json --allocations")?;
    let time = options.seconds("--seconds", 3.0)?;
    let repeat: u64 = options.value("--repeat", 3)?;
    let in_flights = options.list("--in-flight", &IN_FLIGHT)?;
    let mut paths = options.list("--paths", &Path::all())?;
    paths.retain(|path| is_available(*path));
    let mut report = Report::default();
    for round in 1..=repeat {
        let mut systems = system::start(&paths)?;
        for in_flight in &in_flights {
            for system in &mut systems {
                for path in system.paths.iter().filter(|path| paths.contains(path)) {
                    eprintln!("round {round} of {repeat}: {path}, {in_flight} in flight");
                    report.add(*path, *in_flight, system.measure(*path, *in_flight, time)?);
                }
            }
        }
        for system in &mut systems {
            system.check()?;
        }
    }
    eprintln!("every total is right");
    if options.has("--allocations") && !allocator::IS_COUNTING {
        count_allocations(&options, &mut report)?;
    }
    report.print(options.has("--json"))?;
    if let Some(file) = options.text("--plot") {
        let chart = Chart {
            x: "requests in flight",
            y: "rewards per second",
            lines: report.lines(),
        };
        plot::write(file, &[chart])?;
    }
    Ok(())
}

/// Whether a path can be measured here. If not, this prints why.
fn is_available(path: Path) -> bool {
    match path {
        Path::Erlang | Path::ErlangBatched if allocator::IS_COUNTING => {
            eprintln!("SKIPPED: {path}, whose allocations cannot be counted");
            false
        }
        Path::Erlang | Path::ErlangBatched => is_installed("erl"),
        Path::Redis => is_installed(redis::PROGRAM),
        _ => true,
    }
}

/// Runs the benchmark `allocations`, and adds its counts to the report.
fn count_allocations(options: &Options, report: &mut Report) -> Res<()> {
    eprintln!("counting allocations");
    let mut cargo = allocator::counting_build();
    cargo.args(["--json", "--seconds", "1"]);
    for name in ["--in-flight", "--paths"] {
        if let Some(value) = options.text(name) {
            cargo.args([name, value]);
        }
    }
    let counted = cargo.stderr(Stdio::inherit()).output()?;
    if !counted.status.success() {
        return Err("the build that counts allocations failed".into());
    }
    report.add_allocations(&String::from_utf8(counted.stdout)?)
}
