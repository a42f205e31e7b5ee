//! A paired comparison of two kinds of clusters, each new and with three nodes. Clients in every
//! node reward random players: mostly its own, or with `--forwarded` those of the next node. The
//! figures are the quartiles of the ratios of the pairs. With `--control`, both clusters are of the
//! first kind, which shows the noise of the method.
//!
//! Both clusters run at the same time, and on one core. So whatever else slows the machine slows
//! both. On two cores, equal clusters differ by a tenth or more, depending on how their threads
//! happen to wake each other.

use std::thread::sleep;
use std::time::Duration;

use nix::sched::{CpuSet, sched_getcpu, sched_setaffinity};
use nix::unistd::Pid;

use super::fleet::{Fleet, NODES, Role};
use super::options::Options;
use super::report::quantile;
use super::{Res, now_us};

/// After this time all changes are on disk.
pub const CATCH_UP: Duration = Duration::from_secs(1);

/// The options of a comparison.
pub const OPTIONS: &str = "--pairs --players --in-flight --seconds";

/// Prints the cost of the second kind relative to the first, which lacks `what`.
pub fn compare(options: &Options, roles: [Role; 2], what: &str) -> Res<()> {
    keep_to_one_core()?;
    let roles = [&roles[0], &roles[usize::from(!options.has("--control"))]];
    let players = options.value("--players", 10_000)?;
    let in_flights = options.list("--in-flight", &[64, 1_024])?;
    let shift = usize::from(options.has("--forwarded"));
    let time = options.seconds("--seconds", 2.0)?;
    let (mut cpu, mut memory) = (vec![Vec::new(); in_flights.len()], Vec::new());
    for pair in 0..options.value("--pairs", 20)? {
        // Alternate which kind starts first.
        let start = |which: usize| filled(roles[which].clone(), players);
        let mut fleets = [start(pair % 2)?, start(1 - pair % 2)?];
        fleets.rotate_left(pair % 2);
        sleep(CATCH_UP);
        memory.push(fleets[1].resident()? as f64 / fleets[0].resident()? as f64);
        for (in_flight, ratios) in in_flights.iter().zip(&mut cpu) {
            for fleet in &mut fleets {
                fleet.load_shifted(in_flight / NODES, players, shift)?;
            }
            let [without, with] = costs(&mut fleets, time)?;
            eprintln!(
                "pair {pair}, {in_flight} in flight: {without:.2} us without {what}, {with:.2} us with"
            );
            ratios.push(with / without);
        }
    }
    for (in_flight, ratios) in in_flights.iter().zip(cpu) {
        print_quartiles(
            &format!("processor time, {in_flight} in flight"),
            &ratios,
            what,
        );
    }
    print_quartiles("memory", &memory, what);
    Ok(())
}

/// A new cluster with that many players.
pub fn filled(role: Role, players: usize) -> Res<Fleet> {
    let mut fleet = Fleet::serving(role, NODES)?;
    fleet.make(players)?;
    Ok(fleet)
}

/// The CPU time per reward of each cluster, in microseconds, summed over its nodes. The load is
/// steady before and after the measured time, and is then stopped.
fn costs(fleets: &mut [Fleet; 2], time: Duration) -> Res<[f64; 2]> {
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

fn print_quartiles(cost: &str, ratios: &[f64], what: &str) {
    let [low, median, high] = [0.25, 0.5, 0.75].map(|share| quantile(ratios, share));
    println!("{cost}: {median:.3} times as much with {what} (quartiles {low:.3} to {high:.3})");
}
