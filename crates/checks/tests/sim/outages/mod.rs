//! A run in which more nodes are away than the backups cover, although no store is harmed. They are
//! killed, paused or partitioned, also in the middle of a join or a leave. They return one by one,
//! with further faults meanwhile.

mod scenarios;

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::membership::OnPossibleLoss;
use statekeeper_protocol::types::Millis;

use super::cluster::{Cluster, Event, FaultEnd};
use super::disk_clients::{Run, is_whole};
use super::faults::PLACES;
use super::network::{Conditions, Place};
use super::run::{Counts, Failure, catch_panic, describe, judged};

/// How many keys there are.
const KEYS: usize = 12;

/// The timeout for a single missing store in most runs, in place of a minute.
const SHORT_STORE_TIMEOUT: Millis = Millis(5_000);

/// One run.
pub fn run(seed: u64, planted: Planted, traced: bool) -> Result<Counts, Failure> {
    let mut cluster = Cluster::new(seed, planted, traced);
    let (plan, rng) = (&mut cluster.plan, &mut cluster.rng);
    (plan.backups, plan.nodes) = match rng.between(0, 10) {
        0 => (2, 7),
        1 => (1, 7),
        2 | 3 => (1, 6),
        _ => (1, 5),
    };
    plan.passivations = rng.pick(&[0, 5, 30, 30]).unwrap_or_default();
    plan.on_possible_loss = match rng.percent(15) {
        true => OnPossibleLoss::Refuse,
        false => OnPossibleLoss::Continue,
    };
    if !rng.percent(3) {
        plan.store_timeout = SHORT_STORE_TIMEOUT;
    }
    plan.abandon_after = rng.percent(10).then_some(Millis(7_000));
    let mut outages = Outages {
        has_operator: rng.percent(20),
        returns: Vec::new(),
        run: Run::new(cluster, KEYS),
    };
    let end = catch_panic(|| outages.simulate());
    judged(outages.run.cluster, end)
}

struct Outages {
    run: Run,
    /// Whether an operator sometimes abandons the missing stores.
    has_operator: bool,
    /// When the node at a place returns.
    returns: Vec<(u64, Place)>,
}

impl Outages {
    fn simulate(&mut self) -> Result<(), String> {
        self.run.form()?;
        self.pass(1_500, 3_000)?;
        if self.run.cluster.rng.percent(12) {
            self.lose_one_for_good()?;
        } else {
            self.outage()?;
            if self.run.cluster.rng.percent(30) {
                self.pass(0, 3_000)?;
                self.outage()?;
            }
        }
        self.run.heal()?;
        self.accept_late()
    }

    /// Too many nodes go away, and return.
    fn outage(&mut self) -> Result<(), String> {
        if self.run.cluster.rng.percent(50) {
            self.change_members();
            self.await_views()?;
        }
        let cluster = &mut self.run.cluster;
        for _ in 0..=cluster.plan.backups + usize::from(cluster.rng.percent(15)) {
            self.take_away();
            match self.run.cluster.rng.between(0, 6) {
                0 => self.pass(0, 1_000)?,
                1 => self.await_views()?,
                _ => {}
            }
        }
        let has_more_faults = self.run.cluster.rng.percent(60);
        let mut faults_left = if has_more_faults { 4 } else { 0 };
        while let Some((at, place)) = self.returns.iter().copied().min() {
            let cluster = &mut self.run.cluster;
            let (left, pause) = (
                at.saturating_sub(cluster.now),
                cluster.rng.between(200, 6_000),
            );
            self.run.pass(left.min(pause))?;
            if pause < left {
                self.operate();
            } else {
                self.returns.retain(|it| *it != (at, place));
                self.run.cluster.end_fault(FaultEnd::Boot(place));
            }
            if faults_left > 0 && self.run.cluster.rng.percent(50) {
                faults_left -= 1;
                match pause < left {
                    true => self.further_fault(),
                    false => self.fail_at_return(place)?,
                }
            }
        }
        Ok(())
    }

    /// Too many nodes of a quiescent cluster die, and all but one return. After the store timeout,
    /// they serve all keys without an operator.
    fn lose_one_for_good(&mut self) -> Result<(), String> {
        let is_durable = |cluster: &Cluster| {
            let epoch = cluster.latest().map(|it| it.members.view().epoch);
            let mut bases = cluster.disks.values().map(|it| Some(it.manifest()?.base));
            is_whole(cluster) && bases.all(|base| base == epoch)
        };
        self.run.pass_until(20_000, is_durable)?;
        let cluster = &mut self.run.cluster;
        let is_owed = is_durable(cluster);
        let first = cluster.rng.between(0, cluster.plan.nodes as u64) as usize;
        let places = (first..=first + cluster.plan.backups).map(|it| it % cluster.plan.nodes);
        let places = Vec::from_iter(places);
        places.iter().for_each(|place| self.kill(*place));
        for place in &places[1..] {
            self.pass(500, 6_000)?;
            self.run.cluster.boot(*place);
        }
        let cluster = &mut self.run.cluster;
        cluster.network.conditions = Conditions::RELIABLE;
        let timeout = cluster.plan.store_timeout.0 + 30_000;
        self.run.pass_until(timeout, is_whole)?;
        if is_whole(&self.run.cluster) {
            self.run.cluster.count("stores that stay away");
            self.run.read_all()?;
        } else if is_owed && !self.run.cluster.may_need_operator() {
            let description = describe(&self.run.cluster);
            return Err(format!(
                "keys wait for one store beyond its minute: {description}"
            ));
        }
        self.run.cluster.boot(places[0]);
        Ok(())
    }

    /// A report outlasts a join and a cold start, and ends on all members when an operator accepts
    /// the loss at one.
    fn accept_late(&mut self) -> Result<(), String> {
        let reported = |cluster: &Cluster| {
            let reports = cluster
                .processes
                .values()
                .map(|it| it.members.possible_loss());
            Vec::from_iter(reports.map(<[_]>::to_vec))
        };
        let open = reported(&self.run.cluster).pop().unwrap_or_default();
        if open.is_empty() {
            return Ok(());
        }
        self.run.cluster.count("losses that stay open");
        self.run.idle(1_500, |_| false)?;
        self.run.cluster.someone_comes();
        if self.run.cluster.rng.percent(50) {
            self.run.lose_power();
        }
        self.run.heal()?;
        let cluster = &mut self.run.cluster;
        let now = reported(cluster);
        if !now
            .iter()
            .all(|it| open.iter().all(|loss| it.contains(loss)))
        {
            return Err(format!(
                "nobody has accepted {open:?}, and the reports are {now:?}"
            ));
        }
        let running = Vec::from_iter(cluster.processes.keys().copied());
        let p = cluster.rng.pick(&running).unwrap_or_default();
        cluster.accept_loss(p);
        match self
            .run
            .idle(5_000, |it| reported(it).iter().all(Vec::is_empty))?
        {
            true => Ok(()),
            false => Err(format!(
                "an accepted loss is reported: {}",
                describe(&self.run.cluster)
            )),
        }
    }

    /// A node joins, leaves or restarts.
    fn change_members(&mut self) {
        let cluster = &mut self.run.cluster;
        match cluster.rng.between(0, 3) {
            0 => cluster.someone_comes(),
            1 => cluster.someone_leaves(),
            _ => {
                let delay = cluster.rng.between(10, 1_000);
                if let Some(place) = self.somebody() {
                    self.kill(place);
                    self.run
                        .cluster
                        .after(delay, Event::FaultEnd(FaultEnd::Boot(place)));
                }
            }
        }
    }

    /// A node is killed, paused or partitioned for up to three store timeouts.
    fn take_away(&mut self) {
        let Some(place) = self.somebody() else { return };
        let cluster = &mut self.run.cluster;
        let time = cluster.rng.between(2_000, 3 * cluster.plan.store_timeout.0);
        let until = cluster.now + time;
        self.returns.push((until, place));
        match cluster.rng.between(0, 4) {
            0 => {
                cluster.log_fault(|| format!("the node at {place} is paused until {until}"));
                let there = cluster
                    .processes
                    .values_mut()
                    .filter(|it| it.place == place);
                there.for_each(|it| it.paused_until = until);
            }
            1 => {
                cluster.log_fault(|| format!("the node at {place} is partitioned until {until}"));
                let others = (0..PLACES).filter(|other| *other != place);
                let pairs = Vec::from_iter(others.flat_map(|it| [(place, it), (it, place)]));
                pairs
                    .iter()
                    .for_each(|(a, b)| cluster.network.partition(*a, *b));
                cluster.after(time, Event::FaultEnd(FaultEnd::Partition(pairs)));
            }
            _ => self.kill(place),
        }
    }

    fn further_fault(&mut self) {
        match self.run.cluster.rng.between(0, 8) {
            0 | 1 => self.take_away(),
            2 | 3 => self.run.lose_power(),
            4 => {
                let until = self.run.cluster.now + 5_000;
                let place = self.somebody().unwrap_or_default();
                self.run.lag(place, until);
            }
            _ => self.change_members(),
        }
    }

    /// The returning node dies again, or another fault happens while its store is merged.
    fn fail_at_return(&mut self, place: Place) -> Result<(), String> {
        self.await_views()?;
        let cluster = &mut self.run.cluster;
        if cluster.rng.percent(50) {
            cluster.count("deaths at the return");
            let again = cluster.now + cluster.rng.between(100, 8_000);
            self.returns.push((again, place));
            self.kill(place);
        } else {
            self.further_fault();
        }
        Ok(())
    }

    /// The operator may end the wait for the missing stores.
    fn operate(&mut self) {
        let cluster = &mut self.run.cluster;
        let waiting = cluster
            .processes
            .values()
            .filter(|it| it.paused_until < cluster.now && !it.members.waits().is_empty());
        let waiting = Vec::from_iter(waiting.map(|it| it.number));
        let Some(p) = cluster.rng.pick(&waiting).filter(|_| self.has_operator) else {
            return;
        };
        if cluster.rng.percent(50) {
            cluster.accept_loss(p);
        } else {
            cluster.count("missing nodes forgotten");
            cluster.forget_the_gone();
        }
    }

    /// The place of a node that runs, and is not away.
    fn somebody(&mut self) -> Option<Place> {
        let cluster = &mut self.run.cluster;
        let places = cluster.processes.values().map(|it| it.place);
        let is_there = |place: &Place| self.returns.iter().all(|(_, away)| away != place);
        cluster.rng.pick(&Vec::from_iter(places.filter(is_there)))
    }

    /// Kills the process at that place. Sometimes its machine also loses power.
    fn kill(&mut self, place: Place) {
        let cluster = &mut self.run.cluster;
        let Some(p) = cluster.at(place).map(|it| it.number) else {
            return;
        };
        let (loses_power, random) = (cluster.rng.percent(50), cluster.rng.next_u64());
        cluster.kill(p, loses_power);
        if loses_power {
            cluster
                .disks
                .entry(place)
                .and_modify(|it| it.lose_power(random));
        }
    }

    /// Lets the clients work until some nodes have installed a view, and perhaps a moment longer.
    fn await_views(&mut self) -> Result<(), String> {
        let views = |cluster: &Cluster| cluster.counts.get("views installed").copied();
        let wanted = views(&self.run.cluster).unwrap_or(0) + self.run.cluster.rng.between(1, 10);
        self.run.pass_until(4_000, |it| views(it) >= Some(wanted))?;
        let most = self.run.cluster.rng.pick(&[0, 60, 600]);
        self.pass(0, most.unwrap_or_default())
    }

    /// Lets the clients work for a random time between these bounds.
    fn pass(&mut self, least: u64, most: u64) -> Result<(), String> {
        let time = self.run.cluster.rng.between(least, most);
        self.run.pass(time)
    }
}
