//! Compares two kinds of clusters, in pairs of new ones with three nodes each. The two take turns under the same load: clients in every node
//! reward players at random. The figures are the quartiles of the ratios of the pairs.

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use super::Res;
use super::fleet::{Fleet, Mode};
use super::options::Options;
use super::timeline::now_us;

pub(crate) const NODES: usize = 3;

/// After this time the disks have all changes.
pub(crate) const CATCH_UP: Duration = Duration::from_secs(1);

/// The options of a comparison.
pub(crate) const OPTIONS: [&str; 4] = ["--pairs", "--players", "--in-flight", "--seconds"];

/// Prints what the second kind costs against the first one, which lacks `what`.
pub(crate) fn compare(options: &Options, modes: [Mode; 2], what: &str) -> Res<()> {
    let players = options.value("--players", 10_000)?;
    let in_flights = options.list("--in-flight", &[64, 1_024])?;
    let time = Duration::from_secs(options.value("--seconds", 2)?);
    let (mut cpu, mut memory) = (vec![Vec::new(); in_flights.len()], Vec::new());
    for pair in 0..options.value("--pairs", 20)? {
        let dirs = [tempfile::tempdir()?, tempfile::tempdir()?];
        let mut fleets = [
            filled(dirs[0].path(), modes[0], players)?,
            filled(dirs[1].path(), modes[1], players)?,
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

/// A new cluster with so many players.
pub(crate) fn filled(dir: &Path, mode: Mode, players: usize) -> Res<Fleet> {
    let mut fleet = Fleet::start(dir.to_owned(), NODES, mode)?;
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

fn quartiles(mut ratios: Vec<f64>, what: &str) -> String {
    ratios.sort_by(f64::total_cmp);
    let [low, median, high] = [1, 2, 3].map(|quarter| ratios[ratios.len() * quarter / 4]);
    format!("{median:.3} times as much with {what} (quartiles {low:.3} to {high:.3})")
}
