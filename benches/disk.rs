//! Measures the cost of durability: CPU time per reward, memory, and a cold start from a million
//! records.
//!
//! It compares pairs of clusters, without disks and with them: see `harness/pairs.rs`. The stores
//! are in the directory for temporary files (`TMPDIR`), which should be on a real disk.
//!
//! With `--old`, the clusters without disks are of an earlier release. It takes the path that
//! `cargo bench --bench scale --no-run` prints in a clone of that release. `--old-has-disks` gives
//! that release disks too, so that the result is the difference between the releases. `--start`
//! measures the cold start instead of the pairs.
//!
//! ```text
//!   cargo bench --bench disk [-- --pairs N] [--players N] [--in-flight N,N] [--seconds N]
//!     [--old PATH [--old-has-disks]] [--control] [--start]
//! ```

#[allow(dead_code, reason = "the other benches use more of it")]
mod harness;

use std::path::PathBuf;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use harness::Res;
use harness::fleet::{Fleet, Mode};
use harness::options::Options;
use harness::pairs::{self, CATCH_UP, NODES, filled};

/// The allocator of the binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Each player has two records, so each node has a million.
const PLAYERS_AT_START: usize = 1_500_000;

fn main() -> ExitCode {
    harness::main(harness::node::run_role, drive)
}

fn drive() -> Res<()> {
    let values = [&pairs::OPTIONS[..], &["--old"]].concat();
    let options = Options::parse(&values, &["--control", "--start", "--old-has-disks"])?;
    if options.has("--start") {
        return cold_start();
    }
    let without = Mode {
        program: options.text("--old").map(|it| &*PathBuf::from(it).leak()),
        ..mode(options.has("--old-has-disks"))
    };
    pairs::compare(&options, [without, mode(true)], "disks")
}

fn mode(has_disk: bool) -> Mode {
    Mode {
        shared: true,
        has_disk,
        ..Mode::default()
    }
}

/// Kills all nodes, and measures the cold start from their stores.
fn cold_start() -> Res<()> {
    let dir = tempfile::tempdir()?;
    let mut fleet = filled(dir.path(), mode(true), PLAYERS_AT_START)?;
    sleep(3 * CATCH_UP);
    for node in (0..NODES).rev() {
        fleet.nodes[node].process.kill9()?;
    }
    let began = Instant::now();
    let mut fleet = Fleet::empty(dir.path().to_owned(), mode(true));
    (0..NODES).try_for_each(|_| fleet.add())?;
    fleet.wait()?;
    let cpu = Duration::from_micros(fleet.cpu_us()? / NODES as u64);
    println!(
        "all copies in place after {:.1?}, with {cpu:.1?} of processor time for each node",
        began.elapsed()
    );
    Ok(())
}
