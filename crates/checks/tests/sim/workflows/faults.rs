//! The operations and faults of these runs, and what the checker must know of each.

use statekeeper_protocol::{durability, membership};

use super::messages::Message;
use crate::sim::cluster::{Cluster, Event, FaultEnd};
use crate::sim::disk_clients::Run;
use crate::sim::faults::PLACES;

/// The most nodes that run at once.
const NODES_MAX: usize = 5;

/// From this pause on, in milliseconds, a process counts as hung.
const HUNG_FROM_MS: u64 = 1_000;

/// How long some power losses last, by the wall clocks.
pub const DOWNTIME_MS: u64 = 3_600_000;

/// A fault or an operation that hits a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    Crash,
    PowerLoss,
    HungDisk,
    Eviction,
    Operation,
}

impl Run {
    /// Does something that loses no node: an operation, or a short delay.
    pub(super) fn operate(&mut self) {
        let cluster = &mut self.cluster;
        let Some(p) = cluster.rng.pick(&cluster.serving()) else {
            return;
        };
        match cluster.rng.between(0, 20) {
            0..=5 if cluster.may_lose_a_node() => {
                cluster.count("graceful restarts");
                cluster.terminate(p);
            }
            6 | 7 => cluster.add_node(),
            8 if cluster.plan.has_disks && cluster.may_lose_a_node() => cluster.stop_all_at(p),
            9..=12 => {
                cluster.count("views renewed");
                let epoch = cluster.processes[&p].members.view().epoch;
                cluster.members(p, membership::Input::Renew(epoch));
            }
            13 => cluster.pause_for(p, 250),
            14 => cluster.drop_links(),
            _ => cluster.stall_link(p),
        }
    }

    /// Injects a fault. Without disks, the backups cover each loss.
    pub(super) fn inject(&mut self, faults: &[Fault]) {
        let cluster = &mut self.cluster;
        let running = Vec::from_iter(cluster.processes.keys().copied());
        let Some(p) = cluster.rng.pick(&running) else {
            return;
        };
        let has_disks = cluster.plan.has_disks;
        if !has_disks && !cluster.may_lose_a_node() {
            return;
        }
        // Evictions need a majority that runs.
        let may_evict = cluster.serving().len() == running.len() || cluster.rng.percent(20);
        match cluster.rng.pick(faults).expect("a fault") {
            Fault::Crash => cluster.crash_and_restart(p),
            Fault::PowerLoss if has_disks => {
                self.lose_power();
                if self.cluster.rng.percent(60) {
                    self.cluster
                        .log(|| "the power is off for an hour".to_owned());
                    self.cluster.downtime_ms += DOWNTIME_MS;
                }
            }
            Fault::HungDisk if has_disks => {
                cluster.hang_disk(p);
                if may_evict && cluster.rng.percent(60) {
                    cluster.cause_eviction(p);
                }
            }
            Fault::Eviction if may_evict => cluster.cause_eviction(p),
            _ => self.operate(),
        }
    }
}

impl Cluster {
    /// Kills the process in which the handler of a poison message runs.
    pub(super) fn die_of(&mut self, p: u64, message: Message) {
        self.count("nodes killed by poison");
        self.log_fault(|| format!("{message:?} kills process {p}"));
        let after_cold_start = self.checker.effects.may_have_rolled_back(0);
        let verdict = self.checker.poison.kills(message, after_cold_start);
        self.checker.judge(verdict);
        self.crash_and_restart(p);
    }

    /// Orders a full shutdown, if the nodes have disks.
    pub(super) fn stop_all(&mut self) {
        if let Some(p) = self.serving().pop().filter(|_| self.plan.has_disks) {
            self.stop_all_at(p);
        }
    }

    fn stop_all_at(&mut self, p: u64) {
        self.members(p, membership::Input::Disk(durability::Input::FullShutdown));
    }

    /// Records the ground truth about a process that dies now, of a crash or a power loss.
    pub fn on_death(&mut self, p: u64) {
        self.record_evidence(p);
        self.checker.outcomes.node_is_lost(self.now);
        self.checker.effects.memory_is_lost(self.now);
    }

    /// Whether all nodes serve, have all copies, and no fault or shutdown is under way.
    pub(super) fn may_lose_a_node(&self) -> bool {
        let is_up = self.serving().len() == self.processes.len();
        is_up && self.processes.len() >= 3 && self.network.is_whole() && self.is_healed()
    }

    /// The process whose disk hangs, if any. At most one does.
    pub(super) fn with_hung_disk(&self) -> Option<u64> {
        let mut processes = self.processes.values();
        let hung = processes.find(|it| it.writer.hangs_until > self.now);
        hung.map(|it| it.number)
    }

    fn record_evidence(&mut self, p: u64) {
        let Some(node) = self.processes.get(&p).map(|it| &it.node) else {
            return;
        };
        node.open_attempts()
            .for_each(|it| self.checker.poison.was_attempted(it));
        for message in Vec::from_iter(node.running()) {
            self.log(|| format!("process {p} was running {message:?}"));
            self.count("handlers that ran at a fault");
            self.checker.poison.was_running(message);
        }
    }

    fn crash_and_restart(&mut self, p: u64) {
        let process = &self.processes[&p];
        let (place, id) = (process.place, process.id().clone());
        self.count("crashes");
        self.kill(p, false);
        self.checker.losses.gone(&id);
        if self.rng.percent(self.plan.witnessed) {
            self.announce(&id);
        }
        let delay = self.rng.between(100, 3_000);
        self.after(delay, Event::FaultEnd(FaultEnd::Boot(place)));
    }

    /// Pauses or partitions a process for so long that the others evict it, although it lives.
    fn cause_eviction(&mut self, p: u64) {
        let time = self.rng.between(3_000, 6_000);
        if self.rng.percent(50) {
            self.count("long pauses");
            return self.pause_for(p, time);
        }
        let here = self.processes[&p].place;
        let others = (0..PLACES).filter(|place| *place != here);
        let pairs = others.flat_map(|place| [(here, place), (place, here)]);
        self.count("partitions");
        self.partition_for(pairs.collect(), time);
    }

    fn pause_for(&mut self, p: u64, time: u64) {
        self.log_fault(|| format!("process {p} is paused for {time} ms"));
        if time >= HUNG_FROM_MS {
            self.record_evidence(p);
        }
        if let Some(process) = self.processes.get_mut(&p) {
            process.paused_until = process.paused_until.max(self.now + time);
            self.checker.hung_disks.is_paused(p, time);
        }
    }

    /// Holds up the messages from a process to one other, for less than a lease.
    fn stall_link(&mut self, p: u64) {
        let others = self.processes.values().filter(|it| it.number != p);
        let others = Vec::from_iter(others.map(|it| it.place));
        if let Some(to) = self.rng.pick(&others).filter(|_| self.network.is_whole()) {
            self.count("slow links");
            self.partition_for(vec![(self.processes[&p].place, to)], 600);
        }
    }

    fn hang_disk(&mut self, p: u64) {
        let until = self.now + self.rng.between(4_000, 30_000);
        if self.with_hung_disk().is_none() {
            self.count("hung disks");
            self.log_fault(|| format!("the disk of process {p} hangs until {until}"));
            self.has_stalled = true;
            self.checker.outcomes.disk_fails(until);
            let process = self.processes.entry(p);
            process.and_modify(|it| it.writer.hangs_until = until);
        }
    }

    fn add_node(&mut self) {
        let place = self.incarnations.len();
        if place < NODES_MAX {
            self.count("joins");
            self.boot(place);
        }
    }
}
