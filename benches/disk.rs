//! What a disk costs: processor time for each reward, memory, and the start from a million records.
//!
//! Each pair is a new cluster without disks and a new one with them, three nodes each. They take turns under the same load: clients in
//! every node reward players at random. The figures are the quartiles of the ratios of the pairs. The folders are in the directory for
//! temporary files (`TMPDIR`), which should be on a real disk.
//!
//! `cargo bench --bench disk [-- --pairs N] [--players N] [--in-flight N,N] [--seconds N] [--start]`

#[allow(dead_code, reason = "the other benches use more of it")]
mod support;

use std::path::Path;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use support::Res;
use support::fleet::{Fleet, Mode};
use support::options::Options;
use support::timeline::now_us;

/// As in the program.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const NODES: usize = 3;

/// Each player has two records, so each node has a million.
const PLAYERS_AT_START: usize = 1_500_000;

/// After this time the disks have all changes.
const CATCH_UP: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    support::main(support::node::play, drive)
}

fn drive() -> Res<()> {
    let options = Options::parse(
        &["--pairs", "--players", "--in-flight", "--seconds"],
        &["--start"],
    )?;
    if options.has("--start") {
        return start_of_all();
    }
    let players = options.value("--players", 10_000)?;
    let in_flights = options.list("--in-flight", &[64, 1_024])?;
    let time = Duration::from_secs(options.value("--seconds", 2)?);
    let (mut cpu, mut memory) = (vec![Vec::new(); in_flights.len()], Vec::new());
    for pair in 0..options.value("--pairs", 20)? {
        let dirs = [tempfile::tempdir()?, tempfile::tempdir()?];
        let mut fleets = [
            filled(dirs[0].path(), false, players)?,
            filled(dirs[1].path(), true, players)?,
        ];
        sleep(CATCH_UP);
        let resident = |fleet: &Fleet| Res::Ok(fleet.resident()?.iter().sum::<u64>() as f64);
        memory.push(resident(&fleets[1])? / resident(&fleets[0])?);
        for (in_flight, ratios) in in_flights.iter().zip(&mut cpu) {
            let mut costs = [0.0; 2];
            for which in [pair % 2, 1 - pair % 2] {
                costs[which] = cost(&mut fleets[which], in_flight / NODES, players, time)?;
            }
            let [without, with] = costs;
            eprintln!(
                "pair {pair}, {in_flight} in flight: {without:.2} us without disks, {with:.2} us with them"
            );
            ratios.push(with / without);
        }
    }
    for (in_flight, ratios) in in_flights.iter().zip(cpu) {
        println!(
            "processor time, {in_flight} in flight: {}",
            quartiles(ratios)
        );
    }
    println!("memory: {}", quartiles(memory));
    Ok(())
}

fn mode(has_disk: bool) -> Mode {
    Mode {
        shared: true,
        has_disk,
        ..Mode::default()
    }
}

fn filled(dir: &Path, has_disk: bool, players: usize) -> Res<Fleet> {
    let mut fleet = Fleet::start(dir.to_owned(), NODES, mode(has_disk))?;
    fleet.make(players, 1)?;
    Ok(fleet)
}

/// The microseconds that all nodes together spend on a reward. The load is steady before and after the measured time.
fn cost(fleet: &mut Fleet, in_flight: usize, players: usize, time: Duration) -> Res<f64> {
    fleet.load(in_flight, players)?;
    sleep(CATCH_UP / 2);
    let (from, before) = (now_us(), fleet.cpu_us()?);
    sleep(time);
    let (to, after) = (now_us(), fleet.cpu_us()?);
    let answers = fleet.window(from, to)?.answers;
    if let (1.., reason) = fleet.stop()? {
        return Err(format!("a reward failed: {reason}").into());
    }
    sleep(CATCH_UP / 2);
    Ok((after - before) as f64 / answers as f64)
}

/// Kills all nodes, and starts them again from their folders.
fn start_of_all() -> Res<()> {
    let dir = tempfile::tempdir()?;
    let mut fleet = filled(dir.path(), true, PLAYERS_AT_START)?;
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

fn quartiles(mut ratios: Vec<f64>) -> String {
    ratios.sort_by(f64::total_cmp);
    let [low, median, high] = [1, 2, 3].map(|quarter| ratios[ratios.len() * quarter / 4]);
    format!("{median:.3} times as much with disks (quartiles {low:.3} to {high:.3})")
}
