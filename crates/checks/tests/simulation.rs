//! Deterministic simulation of whole clusters under faults, in virtual time: see [`sim`].
//!
//! [`seeds`] says which seeds are run. This runs one of them, and shows its whole trace if it
//! fails:
//!
//! ```text
//! SEED=17 SIM_TRACE=1000000 cargo test -p statekeeper-checks --test simulation clusters
//! ```

mod seeds;
mod sim;

use std::thread;

use crate::sim::run::{Counts, Simulate, run};
use crate::sim::runner::{format_failure, run_all};
use crate::sim::{
    activations, backups, memory, moves, outages, power, resident, upgrade, workflows,
};
use statekeeper_harness::depth::at_depth;
use statekeeper_protocol::defect::Planted;

/// The runs allocate for every event, which is faster with this allocator.
#[cfg(not(feature = "mimalloc"))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The depth `deep` runs this many times the seeds of `merge`.
const DEEP_FACTOR: u64 = 6;

/// Coverage: what must occur in [`CASE_SEEDS`] runs, since the invariants of casts, timers,
/// watchers, hints and exports would hold vacuously otherwise.
const CASES: [&str; 12] = [
    "exports",
    "offered copies",
    "delegated replies",
    "casts of handlers",
    "handlers held back",
    "handlers that waited in vain",
    "reports received by actors",
    "timers fired",
    "changes notified in quiescent periods",
    "hints at the owner",
    "hints at another member",
    "hints at a node that is gone",
];
const CASE_SEEDS: u64 = 600;

/// The same for the runs with disks.
const DISK_CASES: [&str; 15] = [
    "power losses in a mixed view",
    "writes that are durable by default",
    "replies that are durable by copies",
    "stores that count",
    "stores that do not count",
    "survivors that recover from disks",
    "stores lost",
    "stores swapped for old copies",
    "full disks",
    "durable answers",
    "commits",
    "compactions",
    "patches written",
    "previous stores merged",
    "tombstones dropped",
];
const DISK_SEEDS: u64 = 200;

/// The same for the runs with offloading.
const OFFLOAD_CASES: [&str; 12] = [
    "records offloaded",
    "slow loads",
    "deferred loads",
    "failed loads",
    "records fetched",
    "lost keys",
    "stubs moved",
    "value files deleted",
    "stores reused",
    "windows written alone",
    "patches written",
    "power losses",
];
const OFFLOAD_SEEDS: u64 = 150;

/// The same for the runs with outages.
const OUTAGE_CASES: [&str; 8] = [
    "reads in an outage",
    "calls of unavailable keys",
    "deaths at the return",
    "power losses",
    "stores that stay away",
    "missing nodes forgotten",
    "losses accepted",
    "losses that stay open",
];
const OUTAGE_SEEDS: u64 = 150;

/// The same for the runs with moves.
const MOVE_CASES: [&str; 5] = [
    "moves",
    "moves that wait",
    "timers fired",
    "reports received by actors",
    "changes notified in quiescent periods",
];
const MOVE_SEEDS: u64 = 200;

/// The same for the runs in which memory is short. Those with disks have the first two.
const MEMORY_CASES: [&str; 4] = [
    "admissions before the barrier",
    "early drops",
    "losses that all report",
    "clusters that a newcomer has healed",
];
const MEMORY_SEEDS: u64 = 100;

/// The same for the runs with workflows: their features, then their operations and faults.
const WORKFLOW_CASES: [&str; 63] = [
    "slow loads",
    "sends handled",
    "or_else calls handled",
    "results handled",
    "timers fired",
    "jobs ended",
    "further attempts",
    "attempts released",
    "temporary failures",
    "temporary errors of overdue timers",
    "back pressure on overdue timers",
    "back pressure on last calls",
    "last calls refused",
    "jobs that wait for one of their name",
    "jobs replaced",
    "jobs cancelled",
    "timers replaced",
    "timers cancelled",
    "dead letters of timers",
    "dead letters of timers after their retries",
    "dead letters of sends",
    "dead letters of results",
    "dead letters of or_else calls",
    "dead letters of jobs",
    "dead letters of poison",
    "dead letters that outlive a cold start",
    "dead letters discarded",
    "dead letters discarded by their name",
    "timers retried",
    "sends retried",
    "jobs retried",
    "failures dropped beside an old member",
    "failures ignored",
    "reads of events",
    "reads that continue in a page",
    "readers told of dropped events",
    "pages deleted",
    "durable answers",
    "replies that are durable by copies",
    "bursts",
    "delegated replies",
    "attempts on probation",
    "attempts that wait for the disks",
    "isolated attempts",
    "isolated attempts of jobs",
    "graceful restarts",
    "nodes stopped in a full shutdown",
    "joins",
    "moves",
    "slow links",
    "crashes",
    "handlers that ran at a fault",
    "evictions of nodes that live",
    "power losses",
    "stores that count",
    "ticks with a failed disk",
    "nodes admitted beside a hung disk",
    "unknown outcomes",
    "poison requests stopped",
    "poison sends stopped",
    "poison timers stopped",
    "poison jobs stopped",
    "runs whose effects are checked",
];
const WORKFLOW_SEEDS: u64 = 128;

/// The same for the runs with workflows that fill the memory.
const BACKLOG_CASES: [&str; 7] = [
    "results offered without being stored",
    "writes refused as full",
    "writes from the reserve",
    "or_else calls handled",
    "jobs ended",
    "pages stored",
    "pages deleted",
];
const BACKLOG_SEEDS: u64 = 16;

/// The same for the runs with a backup.
const BACKUP_CASES: [&str; 3] = ["restore points", "lapsed cursors", "truncated pages"];
const BACKUP_SEEDS: u64 = 32;

const RESIDENT_SEEDS: u64 = 16;

/// Twelve consecutive seeds have each source of work under each condition.
const ACTIVATION_SEEDS: u64 = 24;

/// Simulates `count` seeds. If there are at least `case_seeds`, they must cover all `cases`, and
/// those of upgrades.
fn simulate_all(simulate: Simulate, count: u64, (cases, case_seeds): (&[&str], u64)) {
    let seeds = seeds::choose(count);
    let count = seeds.end - seeds.start;
    match run_all(seeds, |seed| simulate(seed, Planted::NONE, false)) {
        Ok(total) => {
            println!("{count} seeds: {total:#?}");
            let cases = cases.iter().chain(&upgrade::CASES);
            let missing = Vec::from_iter(cases.filter(|case| !total.contains_key(*case)));
            assert!(
                missing.is_empty() || count < case_seeds,
                "no run had {missing:?}"
            );
        }
        Err((seed, failure)) => match simulate(seed, Planted::NONE, true) {
            Err(traced) => panic!("{}", format_failure(seed, &traced)),
            Ok(_) => panic!("seed {seed} fails only without a trace: {}", failure.what),
        },
    }
}

#[test]
fn clusters_lose_nothing_under_faults_and_heal_after_them() {
    simulate_all(
        run,
        at_depth(10, CASE_SEEDS, DEEP_FACTOR * CASE_SEEDS),
        (&CASES, CASE_SEEDS),
    );
}

#[test]
fn disks_bring_a_cluster_back_after_power_losses() {
    simulate_all(
        power::run,
        at_depth(6, DISK_SEEDS, DEEP_FACTOR * DISK_SEEDS),
        (&DISK_CASES, DISK_SEEDS),
    );
}

#[test]
fn offloading_loses_nothing_when_loads_are_slow_or_fail() {
    let (seeds, cases) = (
        at_depth(4, OFFLOAD_SEEDS, DEEP_FACTOR * OFFLOAD_SEEDS),
        &OFFLOAD_CASES[..],
    );
    simulate_all(power::run_with_offloading, seeds, (cases, OFFLOAD_SEEDS));
}

#[test]
fn a_crash_at_the_resident_barrier_loses_no_write() {
    let seeds = seeds::choose(at_depth(4, RESIDENT_SEEDS, DEEP_FACTOR * RESIDENT_SEEDS));
    let count = seeds.end - seeds.start;
    match run_all(seeds, |seed| resident::run(seed, Planted::NONE, count == 1)) {
        Ok(total) => {
            assert!(total.contains_key("crashes at the resident barrier") || count < RESIDENT_SEEDS)
        }
        Err((seed, failure)) => panic!("{}", format_failure(seed, &failure)),
    }
}

#[test]
fn backups_miss_no_change() {
    let seeds = seeds::choose(at_depth(3, BACKUP_SEEDS, DEEP_FACTOR * BACKUP_SEEDS));
    let count = seeds.end - seeds.start;
    match run_all(seeds, |seed| backups::run(seed, Planted::NONE, count == 1)) {
        Ok(total) => {
            println!("{count} seeds: {total:#?}");
            let has_all_cases = BACKUP_CASES.iter().all(|case| total.contains_key(case));
            assert!(has_all_cases || count < BACKUP_SEEDS);
        }
        Err((seed, failure)) => panic!("{}", format_failure(seed, &failure)),
    }
}

#[test]
fn outages_abandon_nothing_that_is_on_a_disk() {
    simulate_all(
        outages::run,
        at_depth(4, OUTAGE_SEEDS, DEEP_FACTOR * OUTAGE_SEEDS),
        (&OUTAGE_CASES, OUTAGE_SEEDS),
    );
}

#[test]
fn moves_lose_no_call_timer_or_watcher() {
    let seeds = at_depth(4, MOVE_SEEDS, DEEP_FACTOR * MOVE_SEEDS);
    simulate_all(moves::run, seeds, (&MOVE_CASES, MOVE_SEEDS));
}

#[test]
fn full_members_report_every_loss() {
    let seeds = at_depth(3, MEMORY_SEEDS, DEEP_FACTOR * MEMORY_SEEDS);
    simulate_all(memory::run, seeds, (&MEMORY_CASES, MEMORY_SEEDS));
}

#[test]
fn full_stores_abandon_nothing_that_is_on_a_disk() {
    let (seeds, cases) = (
        at_depth(2, MEMORY_SEEDS, DEEP_FACTOR * MEMORY_SEEDS),
        &MEMORY_CASES[..2],
    );
    simulate_all(memory::run_with_disks, seeds, (cases, MEMORY_SEEDS));
}

#[test]
fn workflows_take_effect_once_and_fail_only_for_a_reason() {
    let seeds = at_depth(8, WORKFLOW_SEEDS, DEEP_FACTOR * WORKFLOW_SEEDS);
    let cases = (&WORKFLOW_CASES[..], WORKFLOW_SEEDS);
    simulate_all(workflows::run, seeds, cases);
}

#[test]
fn a_full_cluster_works_off_its_backlog() {
    let seeds = at_depth(2, BACKLOG_SEEDS, DEEP_FACTOR * BACKLOG_SEEDS);
    let cases = (&BACKLOG_CASES[..], BACKLOG_SEEDS);
    simulate_all(workflows::run_until_full, seeds, cases);
}

#[test]
fn a_waiting_caller_gets_the_first_later_reply() {
    const SEEDS: u64 = 24;
    let cases = [
        "later replies",
        "retries of pending replies",
        "runs whose effects are checked",
    ];
    let seeds = at_depth(3, SEEDS, DEEP_FACTOR * SEEDS);
    simulate_all(workflows::run_with_later_replies, seeds, (&cases, SEEDS));
}

/// With this seed, the claims are queued before a keeper with a slow disk has sent any report.
#[test]
fn a_queued_activation_counts_on_a_member_that_reports_later() {
    let outcome = activations::run(690_330_800_993, Planted::NONE, false);
    assert_eq!(outcome.err().map(|failure| failure.what), None);
}

#[test]
fn work_on_offloaded_actors_stays_within_the_budget_and_ends() {
    let seeds = seeds::choose(at_depth(
        4,
        ACTIVATION_SEEDS,
        DEEP_FACTOR * ACTIVATION_SEEDS,
    ));
    let simulate = |seed| activations::run(seed, Planted::NONE, false);
    if let Err((seed, failure)) = run_all(seeds, simulate) {
        panic!("{}", format_failure(seed, &failure));
    }
}

#[test]
fn the_repair_of_a_joining_node_leaves_clients_their_memory_and_ends() {
    let seeds = seeds::choose(at_depth(
        2,
        ACTIVATION_SEEDS,
        DEEP_FACTOR * ACTIVATION_SEEDS,
    ));
    let simulate = |seed| activations::join::run(seed, Planted::NONE, false);
    if let Err((seed, failure)) = run_all(seeds, simulate) {
        panic!("{}", format_failure(seed, &failure));
    }
}

#[test]
fn a_seed_always_gives_the_same_run_on_any_thread() {
    let seeds = at_depth(2, 4, 4);
    let runs = move |traced| -> Vec<Counts> {
        (1..=seeds)
            .filter_map(|seed| run(seed, Planted::NONE, traced).ok())
            .collect()
    };
    let here = runs(false);
    let there = thread::spawn(move || runs(true));
    assert_eq!(here, there.join().expect("it ran"));
    assert_eq!(here.len() as u64, seeds);
}
