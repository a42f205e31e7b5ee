//! The simulation finds the planted defects, each from its seed in `defects.txt`.
//!
//! A change of the protocol or of the simulator changes the runs. If a seed no longer shows its
//! defect, the test searches the following ones, and prints the line to record.
//! `SIM_DEFECT=NoBarrier` looks for only that defect, and `SEEDS` changes the bound of the search.

use statekeeper_harness::depth::at_depth;
use statekeeper_harness::skipped::say;
use statekeeper_protocol::defect::{Defect, Planted};

use super::run::{Counts, Simulate, run};
use super::runner::run_all;
use super::{memory, moves, outages, power, workflows};
use crate::seeds::number;

/// The test reads this file when it runs, so a new seed needs no build.
const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/sim/defects.txt");

/// A run that shows a defect.
struct Recorded {
    kind: String,
    seed: u64,
    /// Some words of the violation. If there are none, any violation counts.
    words: String,
}

#[test]
fn each_defect_is_found() {
    let only = std::env::var("SIM_DEFECT").ok();
    let only = only.map(|name| name.parse::<Defect>().expect("SIM_DEFECT names a defect"));
    let wanted = read_file()
        .into_iter()
        .filter(|(defect, _)| only.is_none_or(|only| only == *defect))
        .filter_map(|(defect, recorded)| Some((defect, recorded?)));
    let mut wanted = Vec::from_iter(wanted.step_by(at_depth(6, 1, 1)));
    assert!(!wanted.is_empty(), "{FILE} has no seed for {only:?}");
    wanted.retain(|(defect, recorded)| !is_found(*defect, recorded));
    let missed = Vec::from_iter(wanted.iter().map(|(defect, _)| defect));
    assert!(missed.is_empty(), "no run shows {missed:?}");
}

#[test]
fn each_defect_has_a_seed_or_is_left_to_other_checks() {
    let lines = read_file();
    for defect in Defect::ALL {
        let count = lines.iter().filter(|(named, _)| named == defect).count();
        assert_eq!(count, 1, "{defect:?} needs one line in {FILE}");
    }
}

fn is_found(defect: Defect, recorded: &Recorded) -> bool {
    let Recorded { kind, seed, words } = recorded;
    // The slower the runs, the fewer are tried.
    let (simulate, tries_max): (Simulate, u64) = match kind.as_str() {
        "clusters" => (run, 6_000),
        "moves" => (moves::run, 3_000),
        "full_members" => (memory::run, 3_000),
        "disks" => (power::run, 2_000),
        "offloading" => (power::run_with_offloading, 2_000),
        "outages" => (outages::run, 2_000),
        "full_stores" => (memory::run_with_disks, 2_000),
        "workflows" => (workflows::run, 512),
        "backlog" => (workflows::run_until_full, 128),
        _ => panic!("{FILE}: '{kind}' is no kind of run"),
    };
    // A search among workflows stays in the scenario of the recorded seed.
    let stride = if kind == "workflows" {
        workflows::SCENARIOS
    } else {
        1
    };
    let attempt = |index: u64| match simulate(seed + index * stride, defect.into(), false) {
        Err(failure) if failure.what.contains(words) => Err(failure),
        _ => Ok(Counts::new()),
    };
    let search = |_| run_all(1..number("SEEDS").unwrap_or(tries_max), attempt);
    let Err((index, failure)) = run_all(0..1, attempt).and_then(search) else {
        return false;
    };
    let seed = seed + index * stride;
    if let Err(failure) = simulate(seed, Planted::NONE, false) {
        panic!(
            "{kind}: seed {seed} fails without a defect: {}",
            failure.what
        );
    }
    let what = failure.what.lines().next().unwrap_or_default();
    println!("{defect:?}: seed {seed}: {what:.120}");
    if index > 0 {
        say(&format!(
            "record in {FILE}: {defect:?} {kind} {seed} {words}\n"
        ));
    }
    true
}

fn read_file() -> Vec<(Defect, Option<Recorded>)> {
    let text = std::fs::read_to_string(FILE).expect("the recorded seeds");
    let lines = text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let parsed = |line| parse(line).unwrap_or_else(|| panic!("{FILE}: cannot read '{line}'"));
    lines.map(parsed).collect()
}

fn parse(line: &str) -> Option<(Defect, Option<Recorded>)> {
    let mut fields = line.trim().splitn(4, ' ');
    let defect = fields.next()?.parse().ok()?;
    let Some(kind) = fields.next() else {
        return Some((defect, None));
    };
    let recorded = Recorded {
        kind: kind.to_owned(),
        seed: fields.next()?.parse().ok()?,
        words: fields.next().unwrap_or_default().to_owned(),
    };
    Some((defect, Some(recorded)))
}
