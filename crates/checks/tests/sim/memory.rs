//! A run in which the members have no memory for the copies of a lost one. A newcomer or the lost
//! node is admitted before the barrier, and further members are lost. A budget counts records, and
//! the nodes learn of each other's memory late.

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::engine::Headroom;
use statekeeper_protocol::membership::{self, OnPossibleLoss};
use statekeeper_protocol::shard::Input;
use statekeeper_protocol::types::{Epoch, NodeId};
use statekeeper_protocol::{SHARDS, durability};

use super::cluster::{Cluster, Event, FaultEnd};
use super::disk_clients::{Run, is_whole};
use super::network::Place;
use super::process::Process;
use super::run::{self, Counts, Failure, catch_panic, judged, wait};

/// How many keys there are.
const KEYS: usize = 16;

/// The longest time from the start of a node to its admission.
const ADMISSION_MAX: u64 = 12_000;

/// The memory pressure, as seen by the driver of one process.
#[derive(Debug, Default)]
pub struct Pressure {
    /// The members that are known to refuse copies.
    refusing: Vec<NodeId>,
    /// The epoch in which the driver began to wait for the disks, to drop surplus records.
    awaits_disks: Option<Epoch>,
}

impl Pressure {
    /// Whether a member is known to refuse copies.
    pub fn is_degraded(&self) -> bool {
        !self.refusing.is_empty()
    }
}

/// One run without disks. In every third one, all other faults are injected as well.
pub fn run(seed: u64, planted: Planted, traced: bool) -> Result<Counts, Failure> {
    let mut cluster = new_cluster(seed, planted, traced);
    let end = catch_panic(|| simulate(&mut cluster, seed.is_multiple_of(3)));
    judged(cluster, end)
}

/// One run with disks.
pub fn run_with_disks(seed: u64, planted: Planted, traced: bool) -> Result<Counts, Failure> {
    let mut run = Run::new(new_cluster(seed, planted, traced), KEYS);
    let end = catch_panic(|| simulate_with_disks(&mut run));
    judged(run.cluster, end)
}

fn new_cluster(seed: u64, planted: Planted, traced: bool) -> Cluster {
    let mut cluster = Cluster::new(seed, planted, traced);
    let (plan, rng) = (&mut cluster.plan, &mut cluster.side_rng);
    plan.nodes = plan.backups + rng.between(2, 5) as usize;
    (plan.has_budgets, plan.keeps_files, plan.listed) = (true, true, plan.nodes);
    (plan.by_number, plan.has_frontends) = (false, false);
    (plan.has_watchers, plan.has_exports) = (false, false);
    plan.passivations = rng.pick(&[0, 5, 30, 30]).unwrap_or_default();
    plan.moves = rng.pick(&[0, 0, 5]).unwrap_or_default();
    cluster
}

fn simulate(cluster: &mut Cluster, has_faults: bool) -> Result<(), String> {
    run::form(cluster)?;
    cluster.run_until(cluster.now + 3_000);
    cluster.fill_up();
    let first_newcomer = cluster.next_process;
    if has_faults {
        cluster.after(500, Event::Fault);
        cluster.network.conditions = cluster.plan.conditions.clone();
    }
    for _ in 0..=cluster.plan.backups {
        let Some(lost) = cluster.lose_one() else {
            break;
        };
        if !has_faults {
            compare_reports(cluster, first_newcomer)?;
        }
        let pause = cluster.rng.between(100, 4_000);
        cluster.run_until(cluster.now + pause);
        let place = cluster.replace(lost);
        let end = cluster.now + ADMISSION_MAX;
        let is_in =
            |cluster: &mut Cluster| cluster.has_admitted(place) || has_faults && cluster.now >= end;
        let may_wait = cluster.plan.on_possible_loss == OnPossibleLoss::Refuse;
        let most = ADMISSION_MAX * if may_wait || has_faults { 5 } else { 1 };
        wait(cluster, most, "a degraded cluster admits nobody", is_in)?;
        let is_early = cluster.count_admission(place);
        let pause = cluster.rng.between(0, 3_000);
        cluster.run_until(cluster.now + pause);
        if is_early && cluster.is_healed() {
            cluster.count("clusters that a newcomer has healed");
        }
    }
    cluster.budgets.clear();
    run::heal(cluster)
}

/// If the original nodes report the latest loss, the newcomers must report it too.
fn compare_reports(cluster: &mut Cluster, first_newcomer: u64) -> Result<(), String> {
    cluster.checker.losses.reporters.clear();
    let is_evicted = |cluster: &mut Cluster| {
        let mut all = cluster.processes.values();
        all.all(|it| it.members.view().members.len() == cluster.processes.len())
    };
    wait(cluster, ADMISSION_MAX, "the lost node stays", is_evicted)?;
    let has_reported = |it: &&Process| cluster.checker.losses.reporters.contains(it.id());
    let is_old = |it: &&Process| it.number < first_newcomer;
    let (old, new): (Vec<_>, Vec<_>) = cluster.processes.values().partition(is_old);
    if !old.is_empty() && old.iter().all(has_reported) {
        if let Some(silent) = new.iter().find(|it| !has_reported(it)) {
            return Err(format!("possible loss: {} does not report it", silent.id()));
        }
        cluster.count("losses that all report");
    }
    Ok(())
}

fn simulate_with_disks(run: &mut Run) -> Result<(), String> {
    let pass = |run: &mut Run, most| {
        let time = run.cluster.rng.between(0, most);
        run.pass(time)
    };
    run.form()?;
    run.pass(3_000)?;
    run.cluster.fill_up();
    let mut has_replaced_store = false;
    for _ in 0..run.cluster.plan.backups as u64 + run.cluster.rng.between(1, 3) {
        let Some(lost) = run.cluster.lose_one() else {
            break;
        };
        pass(run, 4_000)?;
        let place = run.cluster.replace(lost);
        run.pass_until(ADMISSION_MAX, |it| it.has_admitted(place))?;
        let is_early = run.cluster.count_admission(place);
        has_replaced_store |= is_early && place == lost;
        if run.cluster.rng.percent(30) {
            let until = run.cluster.now + 4_000;
            run.lag(place, until);
        }
        pass(run, 3_000)?;
        if run.cluster.rng.percent(20) {
            run.lose_power();
            pass(run, 8_000)?;
        }
    }
    run.cluster.budgets.clear();
    run.cluster.end_all_faults();
    run.idle(4_000, |_| false)?;
    if has_replaced_store && !run.idle(20_000, is_whole)? {
        run.cluster.count("waits for a replaced store");
        run.cluster.misses_replaced_store = true;
    }
    // If no previous store is outdated, the nodes use them all, and report without waiting.
    let reports = |it: &Process| !it.members.possible_loss().is_empty();
    run.cluster.misses_replaced_store |=
        has_replaced_store && run.cluster.processes.values().any(reports);
    run.heal()
}

impl Process {
    fn records(&self) -> usize {
        self.shards.iter().map(|it| it.engine().actors()).sum()
    }
}

impl Cluster {
    /// Limits the memory of most nodes to barely more than they use.
    fn fill_up(&mut self) {
        self.log_fault(|| "the memory is full".to_owned());
        for process in self.processes.values() {
            let more = self.rng.pick(&[0, 0, 0, 1, KEYS]).unwrap_or_default();
            self.budgets.insert(process.place, process.records() + more);
        }
    }

    /// Kills a node, which restarts at the latest when the faults end. Returns its place.
    fn lose_one(&mut self) -> Option<Place> {
        let running = Vec::from_iter(self.processes.keys().copied());
        let p = self.rng.pick(&running)?;
        let (id, place) = (self.processes[&p].id().clone(), self.processes[&p].place);
        let (loses_power, random) = (self.rng.percent(30), self.rng.next_u64());
        self.kill(p, loses_power);
        self.checker.losses.gone(&id);
        if let Some(disk) = self.disks.get_mut(&place).filter(|_| loses_power) {
            disk.lose_power(random);
        }
        self.after(1_000_000, Event::FaultEnd(FaultEnd::Boot(place)));
        Some(place)
    }

    /// Starts the node at the place `lost`, or one with a new name, sometimes with too little
    /// memory. Returns its place.
    fn replace(&mut self, lost: Place) -> Place {
        let new = (0..).find(|place| !self.incarnations.contains_key(place));
        let place = new.filter(|_| self.rng.percent(60)).unwrap_or(lost);
        if self.rng.percent(40) {
            self.budgets.insert(place, 1);
        }
        self.end_fault(FaultEnd::Boot(place));
        place
    }

    /// Whether the node at that place is a member, and all members run and have that view.
    fn has_admitted(&self, place: Place) -> bool {
        let Some(view) = self.at(place).map(|it| it.members.view()) else {
            return false;
        };
        let knowing = self
            .processes
            .values()
            .filter(|it| it.members.view() == view);
        view.members.len() > 1 && !view.waits() && knowing.count() == view.members.len()
    }

    /// Returns whether the node at that place has joined a degraded cluster.
    fn count_admission(&mut self, place: Place) -> bool {
        let view = self.at(place).map(|it| it.members.view());
        let is_early = view.is_some_and(|it| !it.vanished().is_empty());
        if is_early {
            self.count("admissions before the barrier");
        }
        is_early
    }

    /// Simulates, at each tick, what a node does with a sample of its memory.
    pub(super) fn sample_memory(&mut self, p: u64) {
        if !self.plan.has_budgets || !self.processes.contains_key(&p) {
            return;
        }
        let is_full = |it: &Process| {
            self.budgets
                .get(&it.place)
                .is_some_and(|max| it.records() >= *max)
        };
        let (me, hears) = (&self.processes[&p], self.side_rng.percent(40));
        let refuses = |it: &&Process| match hears || it.number == p {
            true => is_full(it) && me.members.view().contains(it.id()),
            false => me.pressure.refusing.contains(it.id()),
        };
        let refusing = self.processes.values().filter(refuses);
        let refusing = Vec::from_iter(refusing.map(|it| it.id().clone()));
        let (epoch, needs_headroom) = (me.members.view().epoch, is_full(me) && !me.is_whole());
        let headroom = Headroom {
            short: refusing.clone(),
            full: refusing.clone(),
            refusing: refusing.clone(),
            // One record for each shard and tick.
            for_copies: self.budgets.get(&me.place).map(|_| 1),
            ..Headroom::default()
        };
        (0..SHARDS)
            .for_each(|shard| self.shard(p, shard, Input::Headroom(Box::new(headroom.clone()))));
        if !refusing.is_empty() {
            self.members(p, membership::Input::OutOfMemory(epoch));
        }
        if let Some(process) = self.processes.get_mut(&p) {
            process.pressure.refusing = refusing;
        }
        if needs_headroom {
            self.drop_surplus(p, epoch);
        }
    }

    /// Lets the shards drop surplus records, each time after a wait for all disks.
    fn drop_surplus(&mut self, p: u64, since: Epoch) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let pressure = &mut process.pressure;
        let is_on_disk = process.is_durable.take();
        if self.plan.has_disks && is_on_disk != Some(true) {
            pressure.awaits_disks.take_if(|_| is_on_disk.is_some());
            if pressure.awaits_disks.replace(since) != Some(since) {
                self.members(
                    p,
                    membership::Input::Disk(durability::Input::Durable { since }),
                );
            }
            return;
        }
        pressure.awaits_disks = None;
        let before = process.records();
        (0..SHARDS).for_each(|shard| self.shard(p, shard, Input::DropSurplus));
        if self
            .processes
            .get(&p)
            .is_some_and(|it| it.records() < before)
        {
            self.count("early drops");
        }
    }
}
