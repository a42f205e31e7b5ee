//! The simulation finds the planted defects, each from its seed in `defects.txt`.
//!
//! A change of the protocol or of the simulator changes the runs. If a seed no longer shows its
//! defect, the test searches the following ones, and prints the seed to record.
//! `SIM_DEFECT=NoBarrier` looks for only that defect, and `SEEDS` changes the bound of the search.

use statekeeper_harness::depth::at_depth;
use statekeeper_harness::skipped::say;
use statekeeper_protocol::defect::{Defect, Planted};

use super::cluster::Cluster;
use super::run::{Simulate, run};
use super::{activations, backups, memory, moves, outages, power, resident, workflows};
use crate::seeds::number;

/// The test reads this file when it runs, so a new seed needs no build.
const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/sim/defects.txt");

/// The operators of a condition.
const OPERATORS: [char; 3] = ['<', '=', '>'];

/// The most seeds whose plans a search looks at.
const PLANS_MAX: usize = 1_000_000;

/// A run that shows a defect.
struct Recorded {
    kind: String,
    seed: u64,
    /// A search tries only the plans that meet these, such as `gentle=false` or `keys>8`.
    conditions: Vec<String>,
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
    let Recorded {
        kind,
        seed,
        conditions,
        words,
    } = recorded;
    // The slower the runs, the fewer are tried.
    let (simulate, tries_max): (Simulate, u64) = match kind.as_str() {
        "clusters" => (run, 2_000),
        "backups" => (backups::run, 128),
        "moves" => (moves::run, 1_000),
        "full_members" => (memory::run, 1_000),
        "disks" => (power::run, 500),
        "offloading" => (power::run_with_offloading, 500),
        "resident" => (resident::run, 128),
        "outages" => (outages::run, 500),
        "full_stores" => (memory::run_with_disks, 500),
        "workflows" => (workflows::run, 512),
        "backlog" => (workflows::run_until_full, 128),
        "later_replies" => (workflows::run_with_later_replies, 128),
        "activations" => (activations::run, 128),
        "join" => (activations::join::run, 128),
        _ => panic!("{FILE}: '{kind}' is no kind of run"),
    };
    // A search among workflows stays in the scenario of the recorded seed.
    let stride = if kind == "workflows" {
        workflows::SCENARIOS
    } else {
        1
    };
    let attempt = |seed: u64| {
        let failure = simulate(seed, defect.into(), false).err()?;
        failure.what.contains(words).then_some((seed, failure))
    };
    let following = (seed + stride..).step_by(stride as usize).take(PLANS_MAX);
    let tries_max = number("SEEDS").unwrap_or(tries_max) as usize;
    let promising = following
        .filter(|seed| plan_meets(*seed, conditions))
        .take(tries_max);
    let mut seeds = std::iter::once(*seed).chain(promising);
    let Some((seed, failure)) = seeds.find_map(attempt) else {
        return false;
    };
    if let Err(failure) = simulate(seed, Planted::NONE, false) {
        panic!(
            "{kind}: seed {seed} fails without a defect: {}",
            failure.what
        );
    }
    let what = failure.what.lines().next().unwrap_or_default();
    println!("{defect:?}: seed {seed}: {what:.120}");
    if seed != recorded.seed {
        say(&format!("record in {FILE}: {defect:?} {kind} {seed}\n"));
    }
    true
}

/// Whether the plan that a seed draws meets all conditions. A kind of run may change it later.
fn plan_meets(seed: u64, conditions: &[String]) -> bool {
    let plan = format!("{:?}", Cluster::new(seed, Planted::NONE, false).plan);
    let as_number = |text: &str| text.parse::<u64>().expect("only numbers have an order");
    conditions.iter().all(|condition| {
        let (field, wanted) = condition.split_once(OPERATORS).expect("it has an operator");
        let Some((_, tail)) = plan.split_once(&format!(" {field}: ")) else {
            panic!("{FILE}: a plan has no field '{field}'");
        };
        let value = tail.split([',', ' ']).next().unwrap_or_default();
        match condition.as_bytes()[field.len()] {
            b'<' => as_number(value) < as_number(wanted),
            b'>' => as_number(value) > as_number(wanted),
            _ => value == wanted,
        }
    })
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
    let mut fields = line.split_whitespace();
    let defect = fields.next()?.parse().ok()?;
    let Some(kind) = fields.next() else {
        return Some((defect, None));
    };
    let seed = fields.next()?.parse().ok()?;
    let (conditions, words): (Vec<_>, Vec<_>) = fields
        .map(str::to_owned)
        .partition(|field| field.contains(OPERATORS));
    let recorded = Recorded {
        kind: kind.to_owned(),
        seed,
        conditions,
        words: words.join(" "),
    };
    Some((defect, Some(recorded)))
}
