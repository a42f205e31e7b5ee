//! Measures the cost of durability: CPU time per reward, memory, and a cold start from a million
//! records.
//!
//! The benchmark compares pairs of clusters, without disks and with them: see `bench/pairs.rs`.
//! The stores are in the directory for temporary files (`TMPDIR`), which should be on a real disk.
//!
//! With `--old`, the clusters without disks are of an earlier release. It takes the path that
//! `cargo bench --no-run` prints in a clone of that release. If that has several benchmark targets,
//! add `--bench scale`. `--old-has-disks` gives that release disks too, so that the result is the
//! difference between the releases. `--start` measures the cold start instead of the pairs.
//! With `--tracked`, both kinds have disks, and the second tracks its changes as for a backup.
//!
//! ```text
//!   cargo bench -- disk [--pairs N] [--players N] [--in-flight N,N] [--seconds N]
//!     [--old PATH [--old-has-disks]] [--control] [--forwarded] [--start] [--tracked]
//! ```

use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::fleet::{NODES, Role};
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::pairs::{self, CATCH_UP, filled};
use statekeeper_harness::bench::player_node::Settings;

/// Each player has two records, so each node has a million.
const PLAYERS_AT_START: usize = 1_500_000;

pub(crate) fn run() -> Res<()> {
    let values = format!("{} --old", pairs::OPTIONS);
    let flags = "--control --forwarded --start --old-has-disks --tracked";
    let options = Options::parse(&values, flags)?;
    if options.has("--start") {
        return cold_start();
    }
    if options.has("--tracked") {
        let tracked = Settings {
            has_disk: true,
            tracks_changes: true,
            ..Settings::new(true)
        };
        return pairs::compare(&options, [role(true), tracked.role()], "change tracking");
    }
    let mut without = role(options.has("--old-has-disks"));
    without.program = options.text("--old").map(PathBuf::from);
    pairs::compare(&options, [without, role(true)], "disks")
}

fn role(has_disk: bool) -> Role {
    let mut settings = Settings::new(true);
    settings.has_disk = has_disk;
    settings.role()
}

/// Kills all nodes, and measures the cold start from their stores.
fn cold_start() -> Res<()> {
    let mut fleet = filled(role(true), PLAYERS_AT_START)?;
    sleep(3 * CATCH_UP);
    (0..NODES).rev().try_for_each(|node| fleet.kill9(node))?;
    let began = Instant::now();
    (0..NODES).try_for_each(|node| fleet.add_named(&format!("n{node}")))?;
    fleet.wait()?;
    let cpu = Duration::from_micros(fleet.cpu_us()? / NODES as u64);
    println!(
        "all copies in place after {:.1?}, with {cpu:.1?} of processor time for each node",
        began.elapsed()
    );
    Ok(())
}
