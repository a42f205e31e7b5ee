//! Measures the CPU time of an idle cluster, in which each node sends heartbeats to every other.
//! Also measures how long the others take to recover after one is killed.
//!
//! `cargo bench --bench rest [-- --nodes 3,10,20,50] [--seconds N] [--json]`

#[allow(dead_code, reason = "the other benches use more of it")]
mod harness;

use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use harness::Res;
use harness::fleet::{Fleet, Mode};
use harness::options::Options;

/// The allocator of the binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    harness::main(harness::node::run_role, drive)
}

fn drive() -> Res<()> {
    let options = Options::parse(&["--nodes", "--seconds"], &["--json"])?;
    let seconds = options.value("--seconds", 10)?;
    for nodes in options.list("--nodes", &[3, 10, 20, 50])? {
        let [share, whole] = measure(nodes, seconds)?;
        if options.has("--json") {
            let row = serde_json::json!({"nodes": nodes, "cores": share, "whole_s": whole});
            println!("{row}");
        } else {
            let percent = share * 100.0;
            println!(
                "{nodes:>4} nodes: {percent:>5.1} % of a core at rest; whole {whole:.2} s after a kill"
            );
        }
    }
    Ok(())
}

/// Returns how many cores the nodes use together, and the seconds until all copies are in place
/// after a kill.
fn measure(nodes: usize, seconds: u64) -> Res<[f64; 2]> {
    let dir = tempfile::tempdir()?;
    let mut fleet = Fleet::start(dir.path().to_owned(), nodes, Mode::default())?;
    let cpu_us = |fleet: &Fleet| -> Res<u64> {
        let nodes = fleet.nodes.iter();
        nodes.map(|node| node.process.cpu_us()).sum()
    };
    thread::sleep(Duration::from_secs(1));
    let (before, begun) = (cpu_us(&fleet)?, Instant::now());
    thread::sleep(Duration::from_secs(seconds));
    let share = (cpu_us(&fleet)? - before) as f64 / begun.elapsed().as_micros() as f64;
    let killed = Instant::now();
    fleet.kill9(nodes - 1)?;
    fleet.wait()?;
    Ok([share, killed.elapsed().as_secs_f64()])
}
