//! Fault injection: crashes, partitions, pauses, slow networks, joins and leaves, and when each
//! ends.

use statekeeper_protocol::membership::Status;
use statekeeper_protocol::types::NodeId;

use super::cluster::{Cluster, Event, FaultEnd};
use super::network::{Payload, Place, name_at};
use super::process::{Leaving, Process};

/// The most nodes that run at once. They run at `PLACES` places.
const NODES_MAX: usize = 7;
pub(super) const PLACES: usize = 9;

/// The state of the fault injector.
#[derive(Debug, Default)]
pub struct Faults {
    pub stopped: bool,
    /// Messages for paused processes: process, its identity, sender, content.
    pub held: Vec<(u64, NodeId, NodeId, Payload)>,
}

impl Cluster {
    /// Injects a random fault.
    pub fn fault(&mut self) {
        if self.faults.stopped {
            return;
        }
        let pace = self.plan.fault_pace;
        let next = self.rng.between(pace / 2, pace * 2);
        self.after(next, Event::Fault);
        let doomed = self.processes.values().any(|p| p.steps_to_crash.is_some());
        let is_quiescent =
            self.checker.losses.is_none() && self.network.is_whole() && self.is_synced();
        if self.plan.gentle && (doomed || !is_quiescent) {
            return;
        }
        if !self.plan.gentle && self.rng.percent(5) {
            return self.disaster();
        }
        if self.plan.pauses > 0 && self.rng.percent(self.plan.pauses) {
            return self.pause();
        }
        match self.rng.between(0, 100) {
            0..=9 => self.crash(),
            10..=19 => self.crash_midway(),
            20..=24 if self.plan.shares_machines => self.lose_machine(),
            20..=24 => {
                self.crash();
                if !self.plan.gentle {
                    self.crash();
                }
            }
            25..=39 => self.drop_links(),
            40..=54 => self.isolate(),
            55..=64 => self.partition_pair(),
            65..=73 => self.pause(),
            74..=78 => self.slow_down(),
            79..=82 => self.slow_node(),
            83..=91 => self.someone_leaves(),
            _ => self.someone_comes(),
        }
    }

    /// Whether all members of the latest view run, and have completed its barrier.
    fn is_synced(&self) -> bool {
        let Some(view) = self.latest().map(|p| p.members.view()) else {
            return true;
        };
        view.ids().all(|id| {
            self.processes
                .values()
                .any(|p| p.id() == id && p.members.view() == view && p.is_whole())
        })
    }

    /// The processes that are in the latest view of the cluster, and how many members it has.
    fn members_running(&self) -> (Vec<u64>, usize) {
        let Some(view) = self.latest().map(|p| p.members.view()) else {
            return (Vec::new(), 0);
        };
        // A node that was admitted but has not learned of it holds no data yet.
        let is_in =
            |p: &&Process| p.members.view().cluster == view.cluster && view.contains(p.id());
        let running = self.processes.values().filter(is_in);
        (running.map(|p| p.number).collect(), view.members.len())
    }

    /// A process whose death the others can survive, with or without its next incarnation.
    fn victim(&mut self) -> Option<u64> {
        let (running, members) = self.members_running();
        let stays = |p: &u64| {
            self.processes.get(p).is_some_and(|process| {
                process.leaving == Leaving::No && process.steps_to_crash.is_none()
            })
        };
        let staying = running.iter().filter(|p| stays(p)).count();
        // Sometimes the majority is lost at once, and the survivors wait for the others.
        let reckless = !self.plan.gentle && self.rng.percent(4);
        if staying * 2 < members + 2 && !reckless {
            return None;
        }
        self.rng.pick(&running)
    }

    /// Crashes a process now.
    fn crash(&mut self) {
        if let Some(p) = self.victim() {
            self.crash_process(p);
        }
    }

    /// Crashes all processes of a machine now, if the others are a majority.
    fn lose_machine(&mut self) {
        let Some(victim) = self.victim() else {
            return;
        };
        let (running, members) = self.members_running();
        let machine = |p: &u64| self.plan.machine(self.processes[p].place);
        let lost = machine(&victim);
        let (lost, others): (Vec<u64>, Vec<u64>) =
            running.into_iter().partition(|p| machine(p) == lost);
        if 2 * others.len() > members {
            self.count("machines lost");
            lost.into_iter().for_each(|p| self.crash_process(p));
        }
    }

    /// Crashes a process in the middle of its work, a few steps from now.
    fn crash_midway(&mut self) {
        let (victim, steps) = (self.victim(), self.rng.between(0, 60) as u32);
        if let Some(process) = victim.and_then(|p| self.processes.get_mut(&p)) {
            process.steps_to_crash.get_or_insert(steps);
        }
    }

    /// Called before each action of a process. Returns whether the process crashes instead.
    pub(super) fn dies_first(&mut self, p: u64) -> bool {
        let Some(Process {
            steps_to_crash: Some(steps),
            ..
        }) = self.processes.get_mut(&p)
        else {
            return false;
        };
        if let Some(fewer) = steps.checked_sub(1) {
            *steps = fewer;
            return false;
        }
        self.count("crashes midway");
        self.crash_process(p);
        true
    }

    /// Kills a process, and schedules the consequences: death notices, the operator's action, and a
    /// new incarnation.
    fn crash_process(&mut self, p: u64) {
        let members = self.latest().map_or(0, |p| p.members.view().members.len());
        let Some(process) = self.processes.get(&p) else {
            return;
        };
        let (place, id) = (process.place, process.id().clone());
        let silent = self.rng.percent(25);
        self.count("crashes");
        self.kill(p, silent);
        self.checker.losses.gone(&id);
        if self.rng.percent(self.plan.witnessed) {
            self.announce(&id);
        }
        if self.rng.percent(10) && members > 2 {
            // The machine is gone for good, and the operator forgets the node.
            let delay = self.rng.between(2_500, 6_000);
            self.after(delay, Event::FaultEnd(FaultEnd::Forget(place)));
            self.after(delay + 10_000, Event::FaultEnd(FaultEnd::Boot(place)));
        } else {
            let delay = self.rng.between(100, 6_000);
            self.after(delay, Event::FaultEnd(FaultEnd::Boot(place)));
        }
    }

    /// Some of the other nodes get a death notice, at once or much later.
    pub(super) fn announce(&mut self, id: &NodeId) {
        self.count("deaths witnessed");
        let others: Vec<u64> = self.processes.keys().copied().collect();
        for process in others {
            let (hears, late) = (self.rng.percent(80), self.rng.percent(30));
            let delay = self.rng.between(0, if late { 4_000 } else { 20 });
            if hears {
                let of = id.clone();
                self.after(delay, Event::DeathNotice { process, of });
            }
        }
    }

    /// One node is partitioned, and all others restart meanwhile.
    fn disaster(&mut self) {
        let places = self.places();
        let Some(survivor) = self.rng.pick(&places) else {
            return;
        };
        self.count("disasters");
        let others = places.into_iter().filter(|place| *place != survivor);
        let others: Vec<Place> = others.collect();
        let both = |other: &Place| [(survivor, *other), (*other, survivor)];
        self.partition(others.iter().flat_map(both).collect());
        for place in others {
            let Some(process) = self.at(place) else {
                continue;
            };
            let (number, id) = (process.number, process.id().clone());
            self.kill(number, false);
            self.checker.losses.gone(&id);
            let delay = self.rng.between(50, 1_500);
            self.after(delay, Event::FaultEnd(FaultEnd::Boot(place)));
        }
    }

    pub(super) fn drop_links(&mut self) {
        self.count("links dropped");
        for link in self.network.all() {
            if self.rng.percent(40) {
                self.hang_up(link);
            }
        }
    }

    fn places(&self) -> Vec<Place> {
        self.processes.values().map(|p| p.place).collect()
    }

    fn partition(&mut self, pairs: Vec<(Place, Place)>) {
        self.count("partitions");
        let time = self.rng.between(200, 8_000);
        self.partition_for(pairs, time);
    }

    pub(super) fn partition_for(&mut self, pairs: Vec<(Place, Place)>, time: u64) {
        self.log_fault(|| format!("partition {pairs:?}"));
        for (a, b) in &pairs {
            self.network.partition(*a, *b);
        }
        self.after(time, Event::FaultEnd(FaultEnd::Partition(pairs)));
    }

    /// Partitions some nodes from the others.
    fn isolate(&mut self) {
        let places = self.places();
        let (some, others): (Vec<Place>, Vec<Place>) = {
            let one = self.rng.pick(&places);
            let few = self.plan.gentle;
            places
                .into_iter()
                .partition(|p| Some(*p) == one || !few && p % 2 == 0)
        };
        // In both directions, or in only one (an asymmetric partition).
        let ways = self.rng.pick(&[3, 3, 1, 2]).unwrap_or(3);
        let between = |a: &Place, b: &Place| [(*a, *b), (*b, *a)];
        let pairs = some
            .iter()
            .flat_map(|a| others.iter().flat_map(move |b| between(a, b)))
            .zip([1, 2].into_iter().cycle())
            .filter(|(_, way)| ways & way != 0)
            .map(|(pair, _)| pair)
            .collect();
        self.partition(pairs);
    }

    /// Partitions two nodes from each other, in both directions or in one.
    fn partition_pair(&mut self) {
        let places = self.places();
        let (Some(a), Some(b)) = (self.rng.pick(&places), self.rng.pick(&places)) else {
            return;
        };
        if a != b {
            let pairs = if self.rng.percent(30) {
                vec![(a, b)]
            } else {
                vec![(a, b), (b, a)]
            };
            self.partition(pairs);
        }
    }

    /// Pauses a process for a while. Its clock keeps running, so afterwards it has jumped ahead,
    /// and the process reads what arrived meanwhile.
    fn pause(&mut self) {
        let running: Vec<u64> = self.processes.keys().copied().collect();
        let (Some(p), time) = (self.rng.pick(&running), self.rng.between(100, 5_000)) else {
            return;
        };
        self.count("pauses");
        let until = self.now + time;
        if let Some(process) = self.processes.get_mut(&p) {
            process.paused_until = until;
            let id = process.id().clone();
            self.log_fault(|| format!("{id} is paused for {time} ms"));
        }
    }

    /// Delays the messages between the components of one node.
    fn slow_node(&mut self) {
        let running: Vec<u64> = self.processes.keys().copied().collect();
        let (Some(p), latency) = (self.rng.pick(&running), self.rng.between(10, 300)) else {
            return;
        };
        self.count("slow nodes");
        self.log_fault(|| format!("process {p} is slow by {latency} ms"));
        if let Some(process) = self.processes.get_mut(&p) {
            process.latency = latency;
        }
        let delay = self.rng.between(500, 5_000);
        self.after(delay, Event::FaultEnd(FaultEnd::SlowNode(p)));
    }

    fn slow_down(&mut self) {
        self.count("slow networks");
        self.log_fault(|| "the network is slow".to_owned());
        self.network.conditions.delay_max = self.rng.pick(&[20, 100, 400]).unwrap_or(20);
        let delay = self.rng.between(500, 5_000);
        self.after(delay, Event::FaultEnd(FaultEnd::SlowNetwork));
    }

    pub(super) fn someone_leaves(&mut self) {
        let (running, members) = self.members_running();
        if running.len() < members || members < 2 {
            return;
        }
        let Some(p) = self.rng.pick(&running) else {
            return;
        };
        let Some(process) = self.processes.get(&p) else {
            return;
        };
        if process.leaving != Leaving::No
            || process.members.status(process.clock(self.now)) != Status::Serving
        {
            return;
        }
        let place = process.place;
        self.count("leaves");
        self.leave(p);
        let delay = self.rng.between(8_000, 15_000);
        self.after(delay, Event::FaultEnd(FaultEnd::Boot(place)));
    }

    pub(super) fn someone_comes(&mut self) {
        // If the membership record does not outlive its process, every node has to be on the seed
        // list. If a cluster bootstraps by number, there are never more nodes than that.
        if self.processes.len() >= NODES_MAX || !self.plan.keeps_files || self.plan.by_number {
            return;
        }
        let free: Vec<Place> = (0..PLACES)
            .filter(|place| self.at(*place).is_none())
            .collect();
        if let Some(place) = self.rng.pick(&free)
            && !self.incarnations.contains_key(&place)
        {
            self.count("joins");
            self.boot(place);
        }
    }

    pub fn end_fault(&mut self, end_fault: FaultEnd) {
        match end_fault {
            FaultEnd::Partition(pairs) => {
                self.log_fault(|| format!("heal {pairs:?}"));
                for (a, b) in pairs {
                    for arrival in self.network.heal(a, b) {
                        self.after(1, Event::Arrive(arrival));
                    }
                }
            }
            FaultEnd::Boot(place) => {
                if self.at(place).is_none() {
                    self.boot(place);
                } else if self.at(place).is_some_and(|p| p.leaving != Leaving::No) {
                    self.after(2_000, Event::FaultEnd(FaultEnd::Boot(place)));
                }
            }
            FaultEnd::Forget(place) => {
                // Without the stores that expose an old copy, no node can detect it.
                let store = self.disks.get(&place);
                let is_witness =
                    store.is_some_and(|it| self.disks.values().any(|other| it.exposes(other)));
                if !is_witness && self.at(place).is_none() {
                    self.forget(&name_at(place));
                }
            }
            FaultEnd::ForgetStore(name) => {
                let is_awaited = |p: &Process| p.members.waiting_for().contains(&name);
                if self.processes.values().any(is_awaited) {
                    self.forget(&name);
                }
            }
            // With all stores present, the nodes need no operator.
            FaultEnd::AcceptLoss(p) if self.plan.has_disks && !self.may_need_operator() => {
                self.processes
                    .entry(p)
                    .and_modify(|it| it.is_noticed = false);
            }
            FaultEnd::AcceptLoss(p) => {
                if let Some(process) = self.processes.get_mut(&p) {
                    process.is_noticed = false;
                    self.accept_loss(p);
                }
            }
            FaultEnd::SlowNetwork => {
                self.network.conditions.delay_max = self.plan.conditions.delay_max
            }
            FaultEnd::SlowNode(p) => {
                if let Some(process) = self.processes.get_mut(&p) {
                    process.latency = 0;
                }
            }
        }
    }
}
