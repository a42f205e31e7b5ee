//! A paired comparison of two kinds of clusters, each new and with three nodes. Clients in every
//! node reward random players. The figures are the quartiles of the ratios of the pairs. With
//! `--control`, both clusters are of the first kind, which shows the noise of the method.
//!
//! Both clusters run at the same time, and on one core. So whatever else slows the machine slows
//! both. On two cores, equal clusters differ by a tenth or more, depending on how their threads
//! happen to wake each other.

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use nix::sched::{CpuSet, sched_getcpu, sched_setaffinity};
use nix::unistd::Pid;

use super::Res;
use super::fleet::{Fleet, Mode};
use super::options::Options;
use super::timeline::now_us;

pub(crate) const NODES: usize = 3;

/// After this time all changes are on disk.
pub(crate) const CATCH_UP: Duration = Duration::from_secs(1);

/// The options of a comparison.
pub(crate) const OPTIONS: [&str; 4] = ["--pairs", "--players", "--in-flight", "--seconds"];

/// Prints the cost of the second kind relative to the first, which lacks `what`.
pub(crate) fn compare(options: &Options, modes: [Mode; 2], what: &str) -> Res<()> {
    keep_to_one_core()?;
    let modes = [modes[0], modes[usize::from(!options.has("--control"))]];
    let players = options.value("--players", 10_000)?;
    let in_flights = options.list("--in-flight", &[64, 1_024])?;
    let time = Duration::from_secs(options.value("--seconds", 2)?);
    let (mut cpu, mut memory) = (vec![Vec::new(); in_flights.len()], Vec::new());
    for pair in 0..options.value("--pairs", 20)? {
        let dirs = [tempfile::tempdir()?, tempfile::tempdir()?];
        // Alternate which kind starts first.
        let start = |which: usize| filled(dirs[which].path(), modes[which], players);
        let mut fleets = [start(pair % 2)?, start(1 - pair % 2)?];
        fleets.rotate_left(pair % 2);
        sleep(CATCH_UP);
        let resident = |fleet: &Fleet| Res::Ok(fleet.resident()?.iter().sum::<u64>() as f64);
        memory.push(resident(&fleets[1])? / resident(&fleets[0])?);
        for (in_flight, ratios) in in_flights.iter().zip(&mut cpu) {
            let [without, with] = costs(&mut fleets, in_flight / NODES, players, time)?;
            eprintln!(
                "pair {pair}, {in_flight} in flight: {without:.2} us without {what}, {with:.2} us with"
            );
            ratios.push(with / without);
        }
    }
    for (in_flight, ratios) in in_flights.iter().zip(cpu) {
        println!(
            "processor time, {in_flight} in flight: {}",
            quartiles(ratios, what)
        );
    }
    println!("memory: {}", quartiles(memory, what));
    Ok(())
}

/// A new cluster with that many players.
pub(crate) fn filled(dir: &Path, mode: Mode, players: usize) -> Res<Fleet> {
    let mut fleet = Fleet::start(dir.to_owned(), NODES, mode)?;
    fleet.make(players, 1)?;
    Ok(fleet)
}

/// The CPU time per reward of each cluster, in microseconds, summed over its nodes. The load is
/// steady before and after the measured time.
fn costs(
    fleets: &mut [Fleet; 2],
    in_flight: usize,
    players: usize,
    time: Duration,
) -> Res<[f64; 2]> {
    for fleet in &mut *fleets {
        fleet.load(in_flight, players)?;
    }
    sleep(CATCH_UP / 2);
    let mark = |fleet: &Fleet| Res::Ok((now_us(), fleet.cpu_us()?));
    let before = [mark(&fleets[0])?, mark(&fleets[1])?];
    sleep(time);
    let after = [mark(&fleets[0])?, mark(&fleets[1])?];
    let mut costs = [0.0; 2];
    for (which, fleet) in fleets.iter_mut().enumerate() {
        let ((from, cpu_before), (to, cpu_after)) = (before[which], after[which]);
        costs[which] = (cpu_after - cpu_before) as f64 / fleet.window(from, to)?.answers as f64;
        if let (1.., reason) = fleet.stop()? {
            return Err(format!("a reward failed: {reason}").into());
        }
    }
    sleep(CATCH_UP / 2);
    Ok(costs)
}

/// Pins this thread to one core. The processes that it starts inherit the affinity.
fn keep_to_one_core() -> Res<()> {
    let mut cores = CpuSet::new();
    cores.set(sched_getcpu()?)?;
    Ok(sched_setaffinity(Pid::from_raw(0), &cores)?)
}

fn quartiles(mut ratios: Vec<f64>, what: &str) -> String {
    ratios.sort_by(f64::total_cmp);
    let [low, median, high] = [1, 2, 3].map(|quarter| ratios[ratios.len() * quarter / 4]);
    format!("{median:.3} times as much with {what} (quartiles {low:.3} to {high:.3})")
}
