//! Measures a graceful shutdown with many active players: the CPU time of the leaving node until
//! the others no longer need its process, and that of the two nodes that take over. `docker stop`
//! gives a node 10 s, even on a busy machine.
//!
//! It runs once with a ractor actor per player, and once with shared ractor actors.
//!
//! `cargo bench --bench leave [-- --players 50000,200000] [--json]`

#[allow(dead_code, reason = "the other benches use more of it")]
mod harness;

use std::process::ExitCode;
use std::time::Instant;

use harness::Res;
use harness::fleet::{Fleet, Mode};
use harness::options::Options;

/// The allocator of the binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const NODES: usize = 3;

fn main() -> ExitCode {
    harness::main(harness::node::run_role, drive)
}

fn drive() -> Res<()> {
    let options = Options::parse(&["--players"], &["--json"])?;
    for players in options.list("--players", &[50_000, 200_000])? {
        for shared in [false, true] {
            let [leaver, stayers, wall] = measure(players, shared)?;
            if options.has("--json") {
                let row = serde_json::json!({
                    "players": players, "shared": shared, "leaver_us": leaver, "stayers_us": stayers, "wall_us": wall,
                });
                println!("{row}");
                continue;
            }
            let way = if shared {
                "in shared actors"
            } else {
                "an actor each"
            };
            println!(
                "{players:>8} players, {way:<17}{leaver:>6.1} us each on the node that leaves,{stayers:>6.1} on the others; {:.2} s",
                wall * players as f64 / 1e6
            );
        }
    }
    Ok(())
}

/// Returns the cost of a leave per player, in microseconds: CPU time on the leaving node, CPU time
/// on the others, and wall time.
fn measure(players: usize, shared: bool) -> Res<[f64; 3]> {
    let dir = tempfile::tempdir()?;
    let mode = Mode {
        shared,
        ..Mode::default()
    };
    let mut fleet = Fleet::start(dir.path().to_owned(), NODES, mode)?;
    let make = format!("make 0 {players} 5");
    fleet.nodes[0].process.order(&make, "made")?;
    let cpu_us = |fleet: &Fleet| -> Res<Vec<u64>> {
        let nodes = fleet.nodes.iter();
        nodes.map(|node| node.process.cpu_us()).collect()
    };
    let (before, begun) = (cpu_us(&fleet)?, Instant::now());
    fleet.nodes[0].process.order("depart", "departed")?;
    let (wall, after) = (begun.elapsed(), cpu_us(&fleet)?);
    let used = before
        .iter()
        .zip(&after)
        .map(|(before, after)| after - before);
    let used: Vec<u64> = used.collect();
    let each = |us: u64| us as f64 / players as f64;
    Ok([
        each(used[0]),
        each(used[1..].iter().sum()),
        each(wall.as_micros() as u64),
    ])
}
