//! Measures the CPU time of an idle cluster, in which each node sends heartbeats to every other.
//! Also measures how long the others take to recover after one is killed.
//!
//! `cargo bench -- rest [--nodes 3,10,20,50] [--seconds N] [--json]`

use std::thread;
use std::time::{Duration, Instant};

use statekeeper_harness::bench::Res;
use statekeeper_harness::bench::fleet::Fleet;
use statekeeper_harness::bench::options::Options;
use statekeeper_harness::bench::player_node::Settings;

pub(crate) fn run() -> Res<()> {
    let options = Options::parse("--nodes --seconds", "--json")?;
    let time = options.seconds("--seconds", 10.0)?;
    for nodes in options.list("--nodes", &[3, 10, 20, 50])? {
        let [share, whole] = measure(nodes, time)?;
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
fn measure(nodes: usize, time: Duration) -> Res<[f64; 2]> {
    let mut fleet = Fleet::serving(Settings::default().role(), nodes)?;
    thread::sleep(Duration::from_secs(1));
    let (before, begun) = (fleet.cpu_us()?, Instant::now());
    thread::sleep(time);
    let share = (fleet.cpu_us()? - before) as f64 / begun.elapsed().as_micros() as f64;
    let killed = Instant::now();
    fleet.kill9(nodes - 1)?;
    fleet.wait()?;
    Ok([share, killed.elapsed().as_secs_f64()])
}
