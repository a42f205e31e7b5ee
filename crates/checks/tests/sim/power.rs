//! A run of a cluster with disks. In addition to the usual faults, the power fails, disks lag and
//! fill up, reads fail, and stores are lost or swapped for old copies.

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::membership::OnPossibleLoss;
use statekeeper_protocol::types::StoreId;

use super::cluster::{Cluster, Event, FaultEnd};
use super::disk_clients::Run;
use super::disks::Disk;
use super::network::{Place, name_at};
use super::run::{Counts, Failure, catch_panic, judged};
use super::upgrade::is_mixed;

/// How many keys there are.
const KEYS: usize = 8;

/// One run.
pub fn run(seed: u64, planted: Planted, traced: bool) -> Result<Counts, Failure> {
    run_in(Cluster::new(seed, planted, traced), seed)
}

/// One run whose states are large, and often passivated and offloaded.
pub fn run_with_offloading(seed: u64, planted: Planted, traced: bool) -> Result<Counts, Failure> {
    let mut cluster = Cluster::new(seed, planted, traced);
    let (plan, rng) = (&mut cluster.plan, &mut cluster.side_rng);
    plan.large_from = 0;
    plan.passivations = rng.pick(&[5, 30, 100]).unwrap_or_default();
    plan.offloads = rng.pick(&[10, 50, 100]).unwrap_or_default();
    run_in(cluster, seed)
}

fn run_in(mut cluster: Cluster, seed: u64) -> Result<Counts, Failure> {
    let plan = &mut cluster.plan;
    plan.nodes = [3, 3, 4, 5][(seed / 2 % 4) as usize];
    plan.fault_pace = plan.fault_pace.max(1_000) * 2;
    plan.on_possible_loss = match seed % 2 {
        0 => OnPossibleLoss::Refuse,
        _ => OnPossibleLoss::Continue,
    };
    let mut run = Run::new(cluster, KEYS);
    (run.harms_stores, run.swaps_stores) = (!seed.is_multiple_of(3), seed % 3 == 2);
    let end = catch_panic(|| run.simulate());
    judged(run.cluster, end)
}

impl Run {
    fn simulate(&mut self) -> Result<(), String> {
        self.form()?;
        self.cluster.after(1_500, Event::Fault);
        let end = self.cluster.now + 25_000;
        while self.cluster.now < end {
            let pause = self.cluster.rng.between(100, 5_000);
            self.pass(pause)?;
            self.fault()?;
        }
        self.heal()
    }

    fn fault(&mut self) -> Result<(), String> {
        let cluster = &mut self.cluster;
        let places: Vec<Place> = cluster.disks.keys().copied().collect();
        let place = cluster.rng.pick(&places).unwrap_or_default();
        let until = cluster.now + cluster.rng.between(500, 16_000);
        match cluster.rng.between(0, 10) {
            0..=2 => self.lose_power(),
            3 => {
                // The power fails again while the nodes restart, or just after a view change.
                let views = |cluster: &Cluster| cluster.counts.get("views installed").copied();
                self.lose_power();
                let wanted = views(&self.cluster).unwrap_or(0) + self.cluster.rng.between(1, 16);
                self.pass_until(6_000, |cluster| views(cluster) >= Some(wanted))?;
                let soon = self.cluster.rng.between(0, 200);
                self.pass(soon)?;
                self.lose_power();
            }
            4 | 5 => self.lag(place, until),
            6 if self.harms_stores => {
                cluster.log_fault(|| format!("the disk at {place} is full until {until}"));
                cluster.count("full disks");
                cluster.is_harmed = true;
                cluster
                    .disks
                    .entry(place)
                    .and_modify(|disk| disk.is_full = true);
                self.disk_fault_ends.push((until, place));
            }
            7 if cluster.plan.offloads > 0 => {
                let is_lasting = cluster.rng.percent(50);
                cluster.log_fault(|| format!("the reads at {place} fail; for good: {is_lasting}"));
                let disk = cluster.disks.entry(place);
                disk.and_modify(|disk| match is_lasting {
                    true => disk.values.damage(),
                    false => disk.values.failures = 30,
                });
            }
            _ => {
                self.copies.insert(place, cluster.disks[&place].clone());
                self.files.clone_from(&cluster.files);
            }
        }
        Ok(())
    }

    /// The disk at that place is slow until then.
    pub(super) fn lag(&mut self, place: Place, until: u64) {
        let cluster = &mut self.cluster;
        cluster.log_fault(|| format!("the disk at {place} lags until {until}"));
        cluster.disks.entry(place).and_modify(|disk| disk.lag = 250);
        cluster.checker.on_disk.may_miss_changes(until);
        self.disk_fault_ends.push((until, place));
    }

    /// A power loss: all nodes stop at once, and restart in any order. Meanwhile a store may be
    /// harmed.
    pub(super) fn lose_power(&mut self) {
        let cluster = &mut self.cluster;
        cluster.count("power losses");
        let view = cluster.latest().map(|process| process.members.view());
        if view.is_some_and(is_mixed) {
            cluster.count("power losses in a mixed view");
        }
        let running = Vec::from_iter(cluster.processes.values().map(|p| (p.number, p.place)));
        for (p, place) in &running {
            cluster.kill(*p, true);
            let delay = cluster.rng.between(10, 2_000);
            cluster.after(delay, Event::FaultEnd(FaultEnd::Boot(*place)));
            if cluster.rng.percent(50) {
                let earlier = self.files.get(place).cloned().unwrap_or_default();
                cluster.files.insert(*place, earlier);
            }
        }
        for disk in cluster.disks.values_mut() {
            disk.lose_power(cluster.rng.next_u64());
        }
        let harms = self.harms_stores && cluster.rng.percent(50);
        let Some((_, place)) = cluster.rng.pick(&running).filter(|_| harms) else {
            return;
        };
        let others = cluster.disks.iter().filter(|(at, _)| **at != place);
        let manifests = others.filter_map(|(_, disk)| disk.manifest());
        let latest = manifests.max_by_key(|it| it.epoch);
        // Older stores that look sufficient cannot detect that all later stores are gone. An old
        // copy can complete their majority, and one store of two members is sufficient alone.
        let own = cluster.disks[&place].manifest().map(|it| it.epoch);
        let older = latest.filter(|it| Some(it.epoch) < own);
        if older.is_some_and(|it| self.swaps_stores || it.members().count() <= 2) {
            return;
        }
        if self.swaps_stores && is_only_witness(cluster, place) {
            return;
        }
        // Only another store can show that a copy is old, and a lost one may have been the only one
        // that could.
        let mut others = cluster.disks.iter().filter(|(at, _)| **at != place);
        let swaps = self.swaps_stores && others.all(|(_, disk)| disk.manifest().is_some());
        let copy = self.copies.get(&place).filter(|_| swaps);
        let (what, disk) = match copy {
            Some(copy) => ("stores swapped for old copies", copy.clone()),
            None => ("stores lost", Disk::new(StoreId(cluster.rng.next_u64()))),
        };
        cluster.log_fault(|| format!("{what}: {place}"));
        cluster.count(what);
        cluster.is_harmed = true;
        cluster.disks.insert(place, disk);
        let name = name_at(place);
        cluster.after(2_500, Event::FaultEnd(FaultEnd::ForgetStore(name)));
    }
}

/// Whether only the store at that place shows that another store is an old copy. Without it, no
/// node can tell.
fn is_only_witness(cluster: &Cluster, place: Place) -> bool {
    let others = || cluster.disks.iter().filter(|(at, _)| **at != place);
    others().any(|(_, copy)| {
        cluster.disks[&place].exposes(copy) && !others().any(|(_, other)| other.exposes(copy))
    })
}
