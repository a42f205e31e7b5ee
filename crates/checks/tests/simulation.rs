//! Deterministic simulation of whole clusters under faults, in virtual time: see [`sim`].
//!
//! This runs a million seeds on all cores:
//!
//! ```text
//! TEST_DEPTH=nightly cargo test --release --test rules simulation::clusters -- --nocapture
//! ```
//!
//! To resume, set `SIM_FROM=` to the last number shown. `SIM_SEED=17 SIM_TRACE=1000000` runs one
//! seed, with its full trace.

mod sim;

use std::thread;

use crate::sim::run::{Counts, Failure, run};
use crate::sim::runner::{format_failure, number, run_all};
use crate::sim::{memory, moves, outages, power, workflows};
use statekeeper_harness::depth::at_depth;
#[cfg(debug_assertions)]
use statekeeper_protocol::defect::Defect;
use statekeeper_protocol::defect::Planted;

/// Coverage: what must occur in [`CASE_SEEDS`] runs, since the invariants of casts, timers,
/// watchers, hints and exports would hold vacuously otherwise.
const CASES: [&str; 13] = [
    "exports",
    "offered copies",
    "delegated replies",
    "casts of handlers",
    "handlers held back",
    "handlers that waited in vain",
    "reports received by actors",
    "timers fired",
    "timers quarantined",
    "changes notified in quiescent periods",
    "hints at the owner",
    "hints at another member",
    "hints at a node that is gone",
];
const CASE_SEEDS: u64 = 600;

/// The same for the runs with disks.
const DISK_CASES: [&str; 11] = [
    "replies that are durable by copies",
    "stores that count",
    "stores that do not count",
    "survivors that recover from disks",
    "stores lost",
    "stores swapped for old copies",
    "full disks",
    "durable answers",
    "compactions",
    "previous stores merged",
    "tombstones dropped",
];
const DISK_SEEDS: u64 = 200;

/// The same for the runs with offloading.
const OFFLOAD_CASES: [&str; 10] = [
    "records offloaded",
    "slow loads",
    "failed loads",
    "records fetched",
    "lost keys",
    "stubs moved",
    "value files deleted",
    "stores reused",
    "windows written alone",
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
const WORKFLOW_CASES: [&str; 39] = [
    "slow loads",
    "sends handled",
    "or_else calls handled",
    "sends dropped",
    "timers fired",
    "jobs ended",
    "further attempts",
    "attempts released",
    "temporary failures",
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
const BACKLOG_CASES: [&str; 6] = [
    "writes refused as full",
    "writes from the reserve",
    "or_else calls handled",
    "jobs ended",
    "pages stored",
    "pages deleted",
];
const BACKLOG_SEEDS: u64 = 16;

/// The defects that runs with workflows must find: each with the first seed of the scenario that
/// shows it, and with some words of the violation.
#[cfg(debug_assertions)]
const OF_WORKFLOWS: [(Defect, u64, &str); 5] = [
    (Defect::BlamedWithoutAttempt, 6, "without evidence"),
    (Defect::ReplyNotCached, 1, "unknown outcome"),
    (Defect::HungDiskForgotten, 2, "hung disks"),
    (Defect::PoisonRetriedForever, 4, "has killed"),
    (Defect::SendOvertakes, 3, "effects"),
];

/// The defects that runs with moves must find, and runs in which memory is short.
#[cfg(debug_assertions)]
const OF_MOVES: [Defect; 2] = [Defect::MoveWithoutDrain, Defect::MoveForgetsWatchers];
#[cfg(debug_assertions)]
const OF_MEMORY: [Defect; 2] = [Defect::WriteWithoutKeeper, Defect::NewcomerUnwarned];

/// The defects that runs with outages must find.
#[cfg(debug_assertions)]
const OF_OUTAGES: [Defect; 4] = [
    Defect::OutageIgnored,
    Defect::AnyCopyProves,
    Defect::GcDuringOutage,
    Defect::AbandonedByTimeout,
];

/// The defects that runs with offloading must find.
#[cfg(debug_assertions)]
const OF_OFFLOADING: [Defect; 6] = [
    Defect::LateOffload,
    Defect::StubSent,
    Defect::StubUnreported,
    Defect::DamagedIsAbsent,
    Defect::CachedAnyVersion,
    Defect::ValueFileDeletedEarly,
];

/// The defects that runs with disks must find.
#[cfg(debug_assertions)]
const OF_DISKS: [Defect; 2] = [Defect::LossFromLatest, Defect::BaseWithoutSyncRound];

/// Within how many runs a planted defect must show. Any change of a message changes the runs, and
/// rare defects need many.
#[cfg(debug_assertions)]
const DEFECT_SEEDS: u64 = 6_000;

/// The defects that need hundreds of runs. Only `TEST_DEPTH=nightly` looks for them here. The model
/// checks or the rule's own tests find them too.
#[cfg(debug_assertions)]
const RARE: [Defect; 7] = [
    Defect::LossFromLatest,
    Defect::MachinesIgnored,
    Defect::UnboundedDead,
    Defect::ReadAhead,
    Defect::NoPhase1,
    Defect::GrantIsAck,
    Defect::ListBeforeBarrier,
];

/// The defects that no run is expected to find: a late message of an earlier epoch that happens to
/// fit, an unconfirmed grant whose home is lost just then, an outcome that is needlessly reported
/// as unknown, an outsider that counts votes, accepted views of several ballots, a lease that is
/// wrong for a moment, two machines with one name, an old copy of a deleted actor, a seed list that
/// names too few, the membership records of one machine, last nodes that leave, a second cluster, a
/// newcomer that some cannot reach, poison messages, members with other settings, a leaving owner
/// whose keepers lack its latest version, an attempt that is later than any pause, repeating
/// timers, a full shutdown, a late grant or a changed order after a move, schema versions, and a
/// loss just after a degraded read or an early drop. Runs with disks are slow, and miss many more.
/// Runs with workflows are slower still, and look only for [`OF_WORKFLOWS`]. The model checks or
/// the rule's own tests find these.
#[cfg(debug_assertions)]
const UNSEEN: [Defect; 86] = [
    Defect::SameValueDropped,
    Defect::DamagedCopyAcked,
    Defect::DeferredAcrossViews,
    Defect::ResultReplaced,
    Defect::VersionIgnored,
    Defect::DurableOnOwner,
    Defect::SyncedUnkept,
    Defect::SyncedByEarlierCheckpoint,
    Defect::DelegatedEarly,
    Defect::DurableAcrossViews,
    Defect::DurableBeforeBase,
    Defect::TagUnchecked,
    Defect::PausedTimerFires,
    Defect::QuarantinedAtFirstLoss,
    Defect::LeaveIsEvidence,
    Defect::EvictionIsEvidence,
    Defect::RollbackIsEvidence,
    Defect::OutboxUnread,
    Defect::GroupJoinsLater,
    Defect::DelegatedUnkept,
    Defect::PositionReused,
    Defect::PositionUnchecked,
    Defect::DeletionOvertakes,
    Defect::SplitRenamesPages,
    Defect::StaleAttemptAccepted,
    Defect::ReplacedJobAccepted,
    Defect::JobKeptAfterEnd,
    Defect::JobLossUncounted,
    Defect::LostJobDropped,
    Defect::DeliveredBeforeStable,
    Defect::SettledBeforeStable,
    Defect::ForgottenBeforeStable,
    Defect::NoFloor,
    Defect::RouteIgnored,
    Defect::CommittedReadAtOnce,
    Defect::MoveKeepsClaims,
    Defect::ReadWithoutLoss,
    Defect::BarrierSkipsRead,
    Defect::SurplusDroppedEarly,
    Defect::DrainsAlone,
    Defect::FullDiskWitness,
    Defect::FailureEndsRepeats,
    Defect::NoEpochCheckOnPut,
    Defect::TombstoneDroppedEarly,
    Defect::OnlyDeadOwnersPushed,
    Defect::UnheardForgotten,
    Defect::DelegatedReplyNotCached,
    Defect::RetransmittedElsewhere,
    Defect::LeaverDropsReplies,
    Defect::OvertakenForgotten,
    Defect::Outsider,
    Defect::LowestAccepted,
    Defect::ClaimBelieved,
    Defect::NoGrace,
    Defect::NoWedge,
    Defect::WedgeButSelf,
    Defect::NamesNotGossiped,
    Defect::HelloIsEnough,
    Defect::AnyIncarnationFollows,
    Defect::AnotherCluster,
    Defect::NotAskedBack,
    Defect::NeighboursUnasked,
    Defect::LastLeavesAtOnce,
    Defect::AllLeaveAtOnce,
    Defect::ForeignFollowed,
    Defect::LeftInOtherView,
    Defect::UnmetAdmitted,
    Defect::PoisonRetriedAtOnce,
    Defect::OwnConfig,
    Defect::PromiseForgotten,
    Defect::KeepersPresumed,
    Defect::TombstoneForgotten,
    Defect::FirstStoresRestore,
    Defect::LatestUnawaited,
    Defect::StaleStoreCounts,
    Defect::TombstoneBeforeDisks,
    Defect::SurvivorsGoOn,
    Defect::RemovedAtOnce,
    Defect::FirstRankingOnly,
    Defect::JoinerEmpties,
    Defect::OutdatedLeftOut,
    Defect::OldCopyUnseen,
    Defect::JoinerKeeps,
    Defect::DurableOnOne,
    Defect::AnswersFirst,
    Defect::ForgottenJoins,
];

/// One kind of run.
type Simulate = fn(u64, Planted, bool) -> Result<Counts, Failure>;

/// Simulates this many seeds. If there are at least `case_seeds`, they must cover all `cases`.
/// `test` is the name by which a seed is replayed.
fn simulate_all(test: &str, simulate: Simulate, seeds: u64, (cases, case_seeds): (&[&str], u64)) {
    // Runs a seed with a trace: again after it failed, or for the first time.
    let replay = |seed| {
        simulate(seed, Planted::NONE, true)
            .unwrap_or_else(|failure| panic!("{}", format_failure(test, seed, &failure)))
    };
    if let Some(seed) = number("SIM_SEED") {
        return println!("{:#?}", replay(seed));
    }
    let from = number("SIM_FROM").unwrap_or(1);
    let end = from.max(seeds) + 1;
    match run_all(from..end, |seed| simulate(seed, Planted::NONE, false)) {
        Ok(total) => {
            println!("{} seeds: {total:#?}", end - from);
            let missing = cases.iter().find(|case| !total.contains_key(*case));
            assert!(
                missing.is_none() || end - from < case_seeds,
                "no run had {missing:?}"
            );
        }
        Err((seed, failure)) => {
            replay(seed);
            panic!("seed {seed} fails only without a trace: {}", failure.what);
        }
    }
}

#[test]
fn clusters_lose_nothing_under_faults_and_heal_after_them() {
    simulate_all(
        "clusters",
        run,
        at_depth(10, CASE_SEEDS, 1_000_000),
        (&CASES, CASE_SEEDS),
    );
}

#[test]
fn disks_bring_a_cluster_back_after_power_losses() {
    simulate_all(
        "disks",
        power::run,
        at_depth(6, DISK_SEEDS, 200_000),
        (&DISK_CASES, DISK_SEEDS),
    );
}

#[test]
fn offloading_loses_nothing_when_loads_are_slow_or_fail() {
    let (seeds, cases) = (at_depth(4, OFFLOAD_SEEDS, 100_000), &OFFLOAD_CASES[..]);
    simulate_all(
        "offloading",
        power::run_with_offloading,
        seeds,
        (cases, OFFLOAD_SEEDS),
    );
}

#[test]
fn outages_abandon_nothing_that_is_on_a_disk() {
    simulate_all(
        "outages",
        outages::run,
        at_depth(4, OUTAGE_SEEDS, 100_000),
        (&OUTAGE_CASES, OUTAGE_SEEDS),
    );
}

#[test]
fn moves_lose_no_call_timer_or_watcher() {
    let seeds = at_depth(4, MOVE_SEEDS, 200_000);
    simulate_all("moves", moves::run, seeds, (&MOVE_CASES, MOVE_SEEDS));
}

#[test]
fn full_members_report_every_loss() {
    let seeds = at_depth(3, MEMORY_SEEDS, 100_000);
    simulate_all(
        "full_members",
        memory::run,
        seeds,
        (&MEMORY_CASES, MEMORY_SEEDS),
    );
}

#[test]
fn full_stores_abandon_nothing_that_is_on_a_disk() {
    let (seeds, cases) = (at_depth(2, MEMORY_SEEDS, 100_000), &MEMORY_CASES[..2]);
    simulate_all(
        "full_stores",
        memory::run_with_disks,
        seeds,
        (cases, MEMORY_SEEDS),
    );
}

#[test]
fn workflows_take_effect_once_and_fail_only_for_a_reason() {
    let seeds = at_depth(8, WORKFLOW_SEEDS, 20_000);
    let cases = (&WORKFLOW_CASES[..], WORKFLOW_SEEDS);
    simulate_all("workflows", workflows::run, seeds, cases);
}

#[test]
fn a_full_cluster_works_off_its_backlog() {
    let seeds = at_depth(2, BACKLOG_SEEDS, 5_000);
    let cases = (&BACKLOG_CASES[..], BACKLOG_SEEDS);
    simulate_all("a_full_cluster", workflows::run_until_full, seeds, cases);
}

/// A seed shows a defect only if it passes without that defect.
#[cfg(debug_assertions)]
fn assert_passes_unplanted(simulate: Simulate, seed: u64) {
    if let Err(failure) = simulate(seed, Planted::NONE, false) {
        panic!("seed {seed} fails without a defect: {}", failure.what);
    }
}

#[cfg(debug_assertions)]
#[test]
fn workflows_show_false_quarantines_forgotten_replies_and_hung_disks() {
    for (defect, first, violation) in OF_WORKFLOWS {
        let seeds = (first..32 * WORKFLOW_SEEDS).step_by(workflows::SCENARIOS as usize);
        let mut failures = seeds.filter_map(|seed| {
            let failure = workflows::run(seed, defect.into(), false).err()?;
            assert_passes_unplanted(workflows::run, seed);
            Some(format!("{defect:?}: seed {seed}: {:.200}", failure.what))
        });
        let found = failures.find(|it| it.contains(violation));
        println!(
            "{}",
            found.unwrap_or_else(|| panic!("{defect:?} is not found"))
        );
    }
}

/// Every defect that can show in a whole cluster is found. `TEST_DEPTH=quick` checks only some, and
/// `SIM_DEFECT=NoGrace` only that one.
#[cfg(debug_assertions)]
#[test]
fn each_defect_is_found() {
    let only = std::env::var("SIM_DEFECT").ok();
    let only = only.map(|name| name.parse::<Defect>().expect("SIM_DEFECT names a defect"));
    let wanted = |defect: &&Defect| match only {
        Some(only) => **defect == only,
        None if RARE.contains(defect) => at_depth(false, false, true),
        None => !UNSEEN.contains(defect) && OF_WORKFLOWS.iter().all(|it| it.0 != **defect),
    };
    let mut unseen = Vec::new();
    for defect in Defect::ALL
        .iter()
        .filter(wanted)
        .step_by(at_depth(18, 1, 1))
    {
        let planted = Planted::from(*defect);
        let simulate: Simulate = if OF_DISKS.contains(defect) {
            power::run
        } else if OF_OFFLOADING.contains(defect) {
            power::run_with_offloading
        } else if OF_OUTAGES.contains(defect) {
            outages::run
        } else if OF_MOVES.contains(defect) {
            moves::run
        } else if OF_MEMORY.contains(defect) {
            memory::run
        } else if *defect == Defect::NoReserve {
            workflows::run_until_full
        } else {
            run
        };
        match run_all(1..DEFECT_SEEDS + 1, |seed| simulate(seed, planted, false)) {
            Ok(_) => unseen.push(defect),
            Err((seed, failure)) => {
                assert_passes_unplanted(simulate, seed);
                let what = failure.what.lines().next().unwrap_or_default();
                println!("{defect:?}: seed {seed}: {what:.120}");
            }
        }
    }
    assert!(
        unseen.is_empty(),
        "not found in {DEFECT_SEEDS} seeds: {unseen:?}"
    );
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
