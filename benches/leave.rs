//! Measures a graceful shutdown with many active players: the CPU time of the leaving node until
//! the others no longer need its process, and that of the two nodes that take over. `docker stop`
//! gives a node 10 s, even on a busy machine.
//!
//! It runs once with a ractor actor per player, and once with shared ractor actors.
//!
//! `cargo bench -- leave [--players 50000,200000] [--json]`

use std::time::Instant;

use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::fleet::{Fleet, NODES};
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::player_node::Settings;

pub(crate) fn run() -> Res<()> {
    let options = Options::parse("--players", "--json")?;
    for players in options.list("--players", &[50_000, 200_000])? {
        for shared in [false, true] {
            let settings = Settings::new(shared);
            let [leaver, stayers, wall] = measure(players, settings)?;
            if options.has("--json") {
                let row = serde_json::json!({
                    "players": players, "shared": shared, "leaver_us": leaver, "stayers_us": stayers, "wall_us": wall,
                });
                println!("{row}");
                continue;
            }
            let way = settings.hosting();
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
fn measure(players: usize, settings: Settings) -> Res<[f64; 3]> {
    let mut fleet = Fleet::serving(settings.role(), NODES)?;
    fleet[0].order(&format!("make 0 {players} 5"), "made")?;
    let cpu_us = |it: &Fleet| Res::Ok([it[0].cpu_us()?, it[1].cpu_us()? + it[2].cpu_us()?]);
    let (before, begun) = (cpu_us(&fleet)?, Instant::now());
    fleet[0].order("depart", "departed")?;
    let (wall_us, after) = (begun.elapsed().as_micros() as u64, cpu_us(&fleet)?);
    let used = [after[0] - before[0], after[1] - before[1], wall_us];
    Ok(used.map(|us| us as f64 / players as f64))
}
