//! Runs in which an application sends, sets timers, runs jobs and emits events. Its handlers take
//! virtual time, so the checker knows which ones were running when a node died.
//!
//! ```text
//!   clients ──▶ Shard ⇄ actor: Backup, SendState, JobTable, StoredHistory ──▶ Courier, job tasks
//!                 ▲                                                                  │
//!                 └──────────── requests, after a wait for Durability ◀──────────────┘
//! ```
//!
//! | file | job |
//! | --- | --- |
//! | `messages.rs` | the calls of the application, and their serialization |
//! | `actor.rs` | what an actor does with a request |
//! | `probation.rs` | the attempts of possible poison messages |
//! | `handlers.rs` | the handlers of the application and of pages |
//! | `node.rs` | runs the actors and the courier of a node, and makes their requests |
//! | `jobs.rs` | the tasks of jobs |
//! | `dead_letters.rs` | failed work, and the operator who retries or discards it |
//! | `shutdown.rs` | graceful restarts and full shutdowns |
//! | `budget.rs` | the memory budgets |
//! | `clients.rs` | callers, and readers of events |
//! | `later_replies.rs` | callers that wait for later replies |
//! | `faults.rs` | operations and faults |
//!
//! These files imitate the drivers in `src/runtime/`, with two simplifications. No actor is
//! deleted. Timers, sends and jobs have their own sequence of ids, but overtake no call in a
//! mailbox.

mod actor;
mod budget;
mod clients;
mod dead_letters;
mod faults;
mod handlers;
mod jobs;
mod later_replies;
pub mod messages;
mod node;
mod probation;
mod shutdown;

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::history::Segment;
use statekeeper_protocol::membership::OnPossibleLoss;
use statekeeper_protocol::shard::Backup;
use statekeeper_protocol::types::{Key, Millis};

use super::calls::shard_of;
use super::cluster::Cluster;
use super::disk_clients::{Run, is_whole};
use super::network::Conditions;
use super::run::{Counts, Failure, catch_panic, describe, judged};
use faults::Fault::{self, Crash, Eviction, HungDisk, Operation, PowerLoss};
use handlers::State;
use messages::{ACCOUNTS, Kind, account};
use node::Asker;

pub use clients::Reader;
pub use later_replies::LaterCaller;
pub use node::{CALL_TIMEOUT_MS, Node, NodeEvent};
pub use shutdown::ShutdownStep;

/// The interval between two steps of the clients, in milliseconds.
const STEP_MS: u64 = 20;

/// For how long operations and faults go on.
const FAULTS_MS: u64 = 15_000;

/// The time limits for a node to join beside a hung disk, and for all work to end after the faults.
const JOIN_MAX_MS: u64 = 40_000;
const SETTLE_MAX_MS: u64 = 180_000;

/// The faults and operations of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Scenario {
    /// No node is lost, and one actor gets bursts of calls.
    Operations,
    /// These faults, often in quick succession. Not each run has all, since a crash ends a hang or
    /// a pause early.
    Faults(&'static [Fault]),
    /// Only a poison message of this kind kills nodes.
    Poison(Kind),
}

/// The scenario of a run is its seed modulo this.
pub const SCENARIOS: u64 = 8;

/// One run.
pub fn run(seed: u64, planted: Planted, traced: bool) -> Result<Counts, Failure> {
    let kinds = [Kind::Request, Kind::Send, Kind::Timer, Kind::Job];
    let scenario = match seed % SCENARIOS {
        0 | 4 => Scenario::Poison(kinds[(seed / 4 % 4) as usize]),
        1 => Scenario::Operations,
        2 => Scenario::Faults(&[HungDisk, Eviction, Operation]),
        3 => Scenario::Faults(&[Crash, Crash, Operation]),
        5 => Scenario::Faults(&[Crash, Eviction, Eviction, Operation]),
        6 => Scenario::Faults(&[Crash, PowerLoss, Operation]),
        _ => Scenario::Faults(&[Crash, Crash, PowerLoss, HungDisk, Eviction, Operation]),
    };
    run_scenario(Cluster::new(seed, planted, traced), scenario)
}

/// One run whose clients make sends faster than their receivers take them, until the memory is
/// full.
pub fn run_until_full(seed: u64, planted: Planted, traced: bool) -> Result<Counts, Failure> {
    let mut cluster = Cluster::new(seed, planted, traced);
    cluster.plan.fills_memory = true;
    let scenario = match seed % 2 {
        0 => Scenario::Operations,
        _ => Scenario::Faults(&[Crash, Operation]),
    };
    run_scenario(cluster, scenario)
}

/// One run in which some callers wait for later replies.
pub fn run_with_later_replies(
    seed: u64,
    planted: Planted,
    traced: bool,
) -> Result<Counts, Failure> {
    let mut cluster = Cluster::new(seed, planted, traced);
    cluster.plan.has_later_replies = true;
    let scenario = match seed % 3 {
        0 => Scenario::Operations,
        1 => Scenario::Faults(&[Crash, Eviction, Operation]),
        _ => Scenario::Faults(&[Crash, PowerLoss, HungDisk, Operation]),
    };
    run_scenario(cluster, scenario)
}

fn run_scenario(cluster: Cluster, scenario: Scenario) -> Result<Counts, Failure> {
    let mut run = Run::new(cluster, 0);
    let (plan, rng) = (&mut run.cluster.plan, &mut run.cluster.side_rng);
    (plan.has_workflows, plan.has_disks) = (true, rng.percent(80));
    plan.nodes = rng.pick(&[3, 3, 4, 5]).unwrap_or_default();
    // A poison request is counted only while its caller's node survives.
    if scenario == Scenario::Poison(Kind::Request) {
        plan.nodes = 5;
    }
    (plan.listed, plan.backups) = (plan.nodes, if rng.percent(10) { 2 } else { 1 });
    (plan.conditions, plan.shares_machines) = (Conditions::RELIABLE, false);
    (plan.on_possible_loss, plan.absence) = (OnPossibleLoss::Continue, Millis(600_000));
    (plan.store_timeout, plan.tombstone_ticks) = (Millis(5_000), 3_000);
    plan.fault_pace = rng.pick(&[600, 1_500, 3_000]).unwrap_or_default();
    plan.moves = rng.pick(&[0, 1, 3]).unwrap_or_default();
    plan.passivations = rng.pick(&[0, 1, 5]).unwrap_or_default();
    plan.calls_with_ids = rng.pick(&[0, 50, 100]).unwrap_or_default();
    plan.events_kept = (rng.percent(60) || plan.fills_memory).then_some(8);
    if plan.has_disks && !plan.fills_memory && rng.percent(30) {
        (plan.offloads, plan.passivations) = (30, 30);
    }
    let end = catch_panic(|| run.simulate_workflows(scenario));
    judged(run.cluster, end)
}

impl Run {
    fn simulate_workflows(&mut self, scenario: Scenario) -> Result<(), String> {
        self.cluster.log(|| format!("{scenario:?}"));
        self.cluster.add_readers();
        self.form_with(Self::work)?;
        self.work(1_000)?;
        if let Scenario::Poison(kind) = scenario {
            self.cluster.call_with_poison(kind);
        }
        let (end, pace) = (self.cluster.now + FAULTS_MS, self.cluster.plan.fault_pace);

        while self.cluster.now < end {
            let chance = match scenario {
                Scenario::Operations => 60,
                Scenario::Faults(_) | Scenario::Poison(_) => 5,
            };
            if self.cluster.rng.percent(chance) {
                self.cluster.call_in_burst();
            }
            let delay = self.cluster.rng.between(0, 60);
            self.work(delay)?;
            match scenario {
                Scenario::Operations => self.operate(),
                Scenario::Faults(faults) => self.inject(faults),
                Scenario::Poison(_) => {}
            }
            let pause = self.cluster.rng.between(pace / 10, 2 * pace);
            self.work(pause)?;
        }
        self.cluster.plan.moves = 0;
        if scenario == Scenario::Operations {
            self.pass_until(JOIN_MAX_MS, Cluster::may_lose_a_node)?;
            self.cluster.stop_all();
            self.work(4_000)?;
        }
        self.restart_beside_hung_disk()?;
        self.heal()?;
        self.finish_later_replies()?;
        self.finish_work()?;
        self.cluster.tend_dead_letters();
        self.finish_work()?;
        self.finish_reading()?;
        self.cluster.judge_effects(scenario)
    }

    /// Lets the clients work for that time.
    fn work(&mut self, time: u64) -> Result<(), String> {
        let end = self.cluster.now + time;
        while self.cluster.now < end {
            let cluster = &mut self.cluster;
            if cluster.rng.percent(15) {
                cluster.call_any();
            }
            if cluster.rng.percent(10) {
                let reader = cluster.rng.between(0, ACCOUNTS as u64);
                cluster.read_events(reader as usize);
            }
            if cluster.rng.percent(3) {
                cluster.tend_any_dead_letter();
            }
            if cluster.plan.has_later_replies {
                cluster.add_later_caller();
                cluster.step_later_callers();
            }
            self.pass(STEP_MS)?;
        }
        Ok(())
    }

    /// If a disk still hangs, another node restarts, and must be admitted all the same. Then the
    /// disk works again.
    fn restart_beside_hung_disk(&mut self) -> Result<(), String> {
        // A node that has stepped out between two hangs returns only when its disk works.
        let stays = |p: &u64| !self.cluster.processes[p].members.has_stepped_out();
        let Some(hung) = self.cluster.with_hung_disk().filter(stays) else {
            return Ok(());
        };
        let hang_until = |cluster: &mut Cluster, until| {
            cluster.checker.outcomes.disk_fails(until);
            let process = cluster.processes.entry(hung);
            process.and_modify(|it| it.writer.hangs_until = until);
        };
        let until = self.cluster.now + 2 * JOIN_MAX_MS;
        hang_until(&mut self.cluster, until);
        if self.await_members()? {
            let cluster = &mut self.cluster;
            let other = cluster.serving().into_iter().find(|p| *p != hung);
            let other = other.expect("three nodes serve");
            cluster.terminate(other);
            let place = cluster.processes[&other].place;
            let is_replaced = |it: &Cluster| it.at(place).is_some_and(|it| it.number != other);
            self.pass_until(JOIN_MAX_MS, is_replaced)?;
            if self.await_members()? {
                self.cluster.count("nodes admitted beside a hung disk");
            }
        }
        hang_until(&mut self.cluster, 0);
        Ok(())
    }

    /// Waits until all nodes are members. Returns false if they need the hung disk for a recovery.
    fn await_members(&mut self) -> Result<bool, String> {
        let needs_stores = |cluster: &Cluster| {
            let mut views = cluster.processes.values().map(|it| it.members.view());
            views.any(|it| it.waits() || !it.outages().is_empty())
        };
        let are_members = |it: &Cluster| it.may_lose_a_node() && is_whole(it);
        self.pass_until(JOIN_MAX_MS, |it| are_members(it) || needs_stores(it))?;
        if are_members(&self.cluster) || needs_stores(&self.cluster) {
            return Ok(are_members(&self.cluster));
        }
        let nodes = describe(&self.cluster);
        Err(format!("hung disks: a node is not admitted: {nodes}"))
    }

    /// Without clients, all sends, timers and jobs end.
    fn finish_work(&mut self) -> Result<(), String> {
        let end = self.cluster.now + SETTLE_MAX_MS;
        while let Some(left) = self.cluster.leftover() {
            if self.cluster.now >= end {
                return Err(format!("{left}: {}", describe(&self.cluster)));
            }
            self.cluster.unblock_work();
            self.pass(500)?;
        }
        Ok(())
    }

    /// Each caller of a later reply stops waiting.
    fn finish_later_replies(&mut self) -> Result<(), String> {
        let end = self.cluster.now + SETTLE_MAX_MS;
        while let Some(late) = self
            .cluster
            .later_callers
            .iter()
            .find(|caller| !caller.is_done())
        {
            if self.cluster.now >= end {
                return Err(format!("L1: {late:?} waits for ever"));
            }
            self.cluster.step_later_callers();
            self.pass(STEP_MS)?;
        }
        Ok(())
    }

    /// Each reader reaches the last event.
    fn finish_reading(&mut self) -> Result<(), String> {
        self.cluster.add_readers();
        let since = self.cluster.now;
        while let Some(late) = self.cluster.readers.iter().find(|it| it.at_end < since) {
            if self.cluster.now >= since + 3 * CALL_TIMEOUT_MS {
                return Err(format!("E1: {late:?} does not reach the end"));
            }
            for at in 0..self.cluster.readers.len() {
                self.cluster.read_events(at);
            }
            self.pass(10 * STEP_MS)?;
        }
        Ok(())
    }
}

impl Cluster {
    /// The newest copy of a key.
    fn newest(&self, key: &Key) -> Backup {
        let copies = self.processes.values().filter_map(|process| {
            let engine = process.shards[shard_of(key)].engine();
            let owned = engine.owned_state(key);
            let owned = owned.map(|(gen_, ver, data)| (gen_, ver, &data[..]));
            let (gen_, ver, data) = owned.or(engine.record(key).map(|it| (it.0, it.1, it.2)))?;
            Some((gen_, ver, self.snapshot_in(process.place, data)?.to_vec()))
        });
        let (_, ver, data) = copies.max().unwrap_or_default();
        Backup::read(&data, ver).expect("it is whole")
    }

    /// Describes some work that has not ended.
    fn leftover(&self) -> Option<String> {
        if !is_whole(self) || self.serving().len() < self.incarnations.len() {
            return Some("I4: the cluster is not whole".to_owned());
        }
        let mut pending = self
            .processes
            .values()
            .flat_map(|it| it.node.pending.values());
        if let Some(call) =
            pending.find(|it| matches!(it.asker, Asker::Client(_) | Asker::Operator))
        {
            return Some(format!("I4: {call:?} has no outcome"));
        }
        if self.is_full() {
            return Some("M1: the cluster stays full".to_owned());
        }
        let pages = self.checker.positions.pages.iter().cloned();
        (0..ACCOUNTS).map(account).chain(pages).find_map(|key| {
            let backup = self.newest(&key);
            let send_state = backup.send_state().filter(|it| it.is_pending());
            let (timers, jobs) = (backup.timers(), &backup.jobs().0);
            (send_state.is_some() || !timers.is_empty() || !jobs.is_empty())
                .then(|| format!("{key:?} has work left: {send_state:?} {timers:?} {jobs:?}"))
        })
    }

    /// Checks the final states, unless more state may be lost than the cluster must survive.
    fn judge_effects(&mut self, scenario: Scenario) -> Result<(), String> {
        let is_poison = matches!(scenario, Scenario::Poison(_));
        let may_have_lost = match self.plan.has_disks {
            true => self.is_harmed,
            false => self.checker.losses.allowed,
        };
        if may_have_lost && matches!(scenario, Scenario::Faults(_)) {
            self.count("runs that have abandoned state");
            return Ok(());
        }
        self.count("runs whose effects are checked");
        if let Some(violation) = self.checker.violations_unless_lost.first() {
            return Err(violation.clone());
        }
        let backups = Vec::from_iter((0..ACCOUNTS).map(|at| self.newest(&account(at))));
        let states = Vec::from_iter(backups.iter().map(State::of));
        let ends: Vec<_> = states.iter().map(|state| state.last_fact).collect();
        let effects = &self.checker.effects;
        effects.verdict(&ends, !is_poison)?;
        let letters = backups.iter().flat_map(|backup| &backup.dead_letters().0);
        let failed = letters.flat_map(dead_letters::messages_in);
        self.checker
            .stored_work
            .verdict(effects.surviving(&ends), failed)?;
        let may_be_gone = |since| effects.may_have_rolled_back(since);
        self.checker
            .later_replies
            .verdict(effects.surviving(&ends), may_be_gone)?;
        for (at, backup) in backups.iter().enumerate() {
            self.check_index(&account(at), backup)?;
        }
        for (reader, state) in self.readers.iter().zip(states.iter().cycle()) {
            if reader.seen.is_some_and(|(id, _)| id != state.last_event) {
                return Err(format!("E1: {reader:?} has not read the end of {state:?}"));
            }
        }
        let segments = backups.iter().filter_map(Backup::history);
        let wanted = Vec::from_iter(segments.flat_map(|it| &it.segments).flat_map(pages_of));
        for page in &self.checker.positions.pages {
            if self.newest(page).state().is_some() != wanted.contains(page) {
                return Err(format!("E1: {page:?} outlives its segment, or is missing"));
            }
        }
        if let Scenario::Poison(kind) = scenario
            && self.checker.poison.has_stopped_poison()
        {
            self.count(match kind {
                Kind::Request => "poison requests stopped",
                Kind::Send | Kind::OrElse | Kind::Result => "poison sends stopped",
                Kind::Timer => "poison timers stopped",
                Kind::Job => "poison jobs stopped",
            });
        }
        Ok(())
    }
}

/// The keys of the pages of a segment.
fn pages_of(segment: &Segment) -> impl Iterator<Item = Key> {
    let text = segment.last.to_string();
    let last = text.split('-').nth(1).and_then(|it| it.parse().ok());
    (segment.first_page..=last.expect("a page")).map(|index| segment.id.key(index))
}
