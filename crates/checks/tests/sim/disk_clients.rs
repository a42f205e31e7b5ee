//! What all runs with disks share: the clients and the healing phase. Each key has one client,
//! which alternately changes and reads it. The clients report to the checker what was acknowledged,
//! and when that has reached the disks.

use std::collections::{BTreeMap, BTreeSet};

use statekeeper_protocol::membership::{self, MembershipRecord};
use statekeeper_protocol::types::{DurabilityMode, DurableSince, Epoch, NodeId};
use statekeeper_protocol::{durability, shard};

use super::calls::{Call, OpId, key, shard_of};
use super::cluster::Cluster;
use super::disks::Disk;
use super::invariants::Seen;
use super::network::Place;
use super::run::{describe, wait};
use super::upgrade;

/// The interval between two steps of the clients.
const STEP: u64 = 20;

/// The timeout of a client.
const TIMEOUT_MS: u64 = 700;

/// A cluster with disks, and its clients.
pub struct Run {
    pub cluster: Cluster,
    pub harms_stores: bool,
    pub swaps_stores: bool,
    /// An earlier state of each store, and of each membership record, which is not fsynced.
    pub copies: BTreeMap<Place, Disk>,
    pub files: BTreeMap<Place, MembershipRecord>,
    /// When the disk fault at a place ends.
    pub disk_fault_ends: Vec<(u64, Place)>,
    clients: Vec<Client>,
    /// States that clients have read, and that have not reached the disks yet.
    unwritten: Vec<Unwritten>,
    /// When all keys were last available.
    whole_at: u64,
}

struct Unwritten {
    seen: Seen,
    answered_at: u64,
    /// The members at that moment.
    members: Vec<(Place, NodeId)>,
    /// The change counters of their disks when all had the state.
    changes: Option<Vec<u64>>,
}

struct Client {
    key: usize,
    doing: Doing,
    /// The operations that the client has read since the last deletion. `deleted` has the earlier
    /// ones.
    read: BTreeSet<OpId>,
    deleted: BTreeSet<OpId>,
    reads_next: bool,
    /// When the client asked for the last state that it has read.
    read_at: u64,
}

enum Doing {
    Pauses(u64),
    Waits(Asked),
    /// The client waits until that process reports that the state it has read is durable.
    AwaitsDurable(u64, Seen),
}

struct Asked {
    process: u64,
    token: u64,
    call: Call,
    at: u64,
    epoch: Epoch,
    /// None unless the call is durable.
    since: Option<DurableSince>,
    /// Whether the call is in the default mode, and began in a durable view.
    is_durable_by_default: bool,
}

impl Client {
    fn new(key: usize) -> Self {
        Self {
            key,
            doing: Doing::Pauses(0),
            read: BTreeSet::new(),
            deleted: BTreeSet::new(),
            reads_next: false,
            read_at: 0,
        }
    }
}

impl Run {
    /// Gives the nodes of `cluster` disks, and clients for this many keys. Every second key is
    /// deleted from time to time.
    pub fn new(mut cluster: Cluster, keys: usize) -> Self {
        let plan = &mut cluster.plan;
        (plan.has_disks, plan.keeps_files, plan.listed) = (true, true, plan.nodes);
        (plan.by_number, plan.has_frontends, plan.has_watchers) = (false, false, false);
        (plan.gentle, plan.tombstone_ticks) = (false, 10);
        Self {
            cluster,
            harms_stores: false,
            swaps_stores: false,
            copies: BTreeMap::new(),
            files: BTreeMap::new(),
            disk_fault_ends: Vec::new(),
            clients: (0..keys).map(Client::new).collect(),
            unwritten: Vec::new(),
            whole_at: 0,
        }
    }

    /// Starts the nodes, waits until they serve, and begins the upgrade if the run has one.
    pub fn form(&mut self) -> Result<(), String> {
        self.form_with(Self::pass)
    }

    /// The same with other clients, which `work` runs for a given time.
    pub fn form_with(
        &mut self,
        work: fn(&mut Self, u64) -> Result<(), String>,
    ) -> Result<(), String> {
        let cluster = &mut self.cluster;
        let plan = cluster.plan.clone();
        cluster.log(|| format!("{plan:?}"));
        (0..plan.nodes).for_each(|place| _ = cluster.boot(place));
        wait(cluster, 60_000, "the cluster does not form", |it| {
            it.is_healed()
        })?;
        while self.cluster.continue_upgrade()? {
            work(self, upgrade::POLL_MS)?;
        }
        self.cluster.network.conditions = plan.conditions;
        Ok(())
    }

    /// Ends all faults, and checks the run. The nodes need an operator only if a store was harmed,
    /// or an operator has acted before.
    pub fn heal(&mut self) -> Result<(), String> {
        let cluster = &mut self.cluster;
        cluster.log_fault(|| "all faults end".to_owned());
        self.disk_fault_ends.clear();
        let disks = cluster.disks.values_mut();
        disks.for_each(|disk| (disk.is_full, disk.lag, disk.values.failures) = (false, 5, 0));
        cluster.end_all_faults();
        // Paused nodes resume, and the failure detector notices silent ones.
        let resumed = cluster.processes.values().map(|it| it.paused_until).max();
        let paused = resumed.unwrap_or(0).saturating_sub(cluster.now);
        self.idle(paused + 4_000, |_| false)?;
        let mut rounds = 0;
        while !self.idle(5_000, is_whole)? {
            rounds += 1;
            if rounds >= 24 {
                let description = describe(&self.cluster);
                return Err(format!("the cluster does not heal: {description}"));
            }
            if rounds >= 4 && self.cluster.may_need_operator() {
                self.cluster.forget_the_awaited();
                self.cluster.replace_foreign_stores();
            }
        }
        self.read_all()?;
        // An operator may just have accepted a loss, in a view that some members still lack.
        self.idle(5_000, is_whole)?;
        let cluster = &self.cluster;
        let reports = cluster.processes.values();
        let reports = Vec::from_iter(reports.map(|it| it.members.possible_loss()));
        let on_disk = &cluster.checker.on_disk;
        if !cluster.plan.has_disks && cluster.checker.losses.allowed {
            // Without disks, each member reports what it has seen: see `possible_loss.rs`.
            return on_disk.verdict(&[&reports.concat()], true);
        }
        on_disk.verdict(&reports, cluster.may_need_operator())
    }

    /// Waits until each client has read its key, unless no node can read it.
    pub fn read_all(&mut self) -> Result<(), String> {
        let since = self.cluster.now;
        for client in &mut self.clients {
            client.reads_next = true;
        }
        let is_due = |it: &Client, of: &Cluster| it.read_at < since && !of.is_lost(&key(it.key));
        while let Some(key) = self.clients.iter().position(|it| is_due(it, &self.cluster)) {
            if self.cluster.now > since + 20_000 {
                let description = describe(&self.cluster);
                return Err(format!("disks: key {key} is not served: {description}"));
            }
            for client in self.clients.iter_mut().filter(|it| it.read_at < since) {
                if let Doing::Pauses(until) = &mut client.doing {
                    *until = 0;
                }
            }
            self.pass(5 * STEP)?;
        }
        Ok(())
    }

    /// Lets that time pass without new calls, or less if the condition holds. Returns whether it
    /// does.
    pub fn idle(&mut self, time: u64, until: impl Fn(&Cluster) -> bool) -> Result<bool, String> {
        let end = self.cluster.now + time;
        while self.cluster.now < end && !until(&self.cluster) {
            self.step()?;
            for at in 0..self.clients.len() {
                if !matches!(self.clients[at].doing, Doing::Pauses(_)) {
                    self.step_client(at);
                }
            }
        }
        Ok(until(&self.cluster))
    }

    /// Lets the clients work for that time.
    pub fn pass(&mut self, time: u64) -> Result<(), String> {
        self.pass_until(time, |_| false)
    }

    /// Lets the clients work for that time, or until the condition holds.
    pub fn pass_until(
        &mut self,
        time: u64,
        until: impl Fn(&Cluster) -> bool,
    ) -> Result<(), String> {
        let end = self.cluster.now + time;
        while self.cluster.now < end && !until(&self.cluster) {
            self.step()?;
            (0..self.clients.len()).for_each(|client| self.step_client(client));
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), String> {
        let cluster = &mut self.cluster;
        cluster.run_until(cluster.now + STEP);
        if let Some(violation) = cluster.checker.violations.first() {
            return Err(violation.clone());
        }
        for (_, place) in self
            .disk_fault_ends
            .extract_if(.., |(at, _)| *at <= cluster.now)
        {
            let disk = cluster.disks.entry(place);
            disk.and_modify(|disk| (disk.is_full, disk.lag) = (false, 5));
        }
        if let Some(limit) = cluster.plan.abandon_after.filter(|_| !cluster.is_harmed) {
            if is_whole(cluster) {
                self.whole_at = cluster.now;
            }
            // The clock of a node may be fast.
            cluster.is_harmed = cluster.now - self.whole_at >= limit.0 * 4 / 5;
        }
        self.report_written();
        Ok(())
    }

    fn step_client(&mut self, at: usize) {
        let cluster = &mut self.cluster;
        // The last keys are rarely changed, so that stale copies of them remain.
        let pause = cluster.now + cluster.rng.between(1, 100 << (at % 8 / 2 * 2));
        let doing = std::mem::replace(&mut self.clients[at].doing, Doing::Pauses(pause));
        self.clients[at].doing = match doing {
            Doing::Pauses(until) if until <= cluster.now => self.ask(at),
            Doing::Waits(asked) => self.check_answer(at, asked),
            Doing::AwaitsDurable(p, seen) => {
                match cluster.processes.get_mut(&p).map(|it| it.is_durable.take()) {
                    Some(None) => Some(Doing::AwaitsDurable(p, seen)),
                    Some(Some(true)) => {
                        cluster.count("durable answers");
                        cluster.checker.on_disk.is_written(seen);
                        None
                    }
                    Some(Some(false)) | None => None,
                }
            }
            pauses @ Doing::Pauses(_) => Some(pauses),
        }
        .unwrap_or(Doing::Pauses(pause));
    }

    fn ask(&mut self, at: usize) -> Option<Doing> {
        let (cluster, client) = (&mut self.cluster, &mut self.clients[at]);
        let running: Vec<u64> = cluster.processes.keys().copied().collect();
        let process = cluster.rng.pick(&running)?;
        let deletes = !client.reads_next && at % 2 == 1 && cluster.rng.percent(40);
        let call = Call {
            is_read: client.reads_next,
            deletes,
            ..Call::write(client.key, cluster.clients.op())
        };
        let is_durable = !self.swaps_stores && cluster.rng.percent(30);
        let since = is_durable.then(|| cluster.durable_since(process));
        let mode = match since {
            Some(since) if since.is_by_copies => DurabilityMode::Durable,
            None if !self.swaps_stores && call.op.is_multiple_of(3) => DurabilityMode::Default,
            _ => DurabilityMode::WriteBehind,
        };
        let view = cluster.processes[&process].members.view();
        let epoch = view.epoch;
        let is_durable_by_default = mode == DurabilityMode::Default && view.is_durable();
        let token = cluster.ask_in_mode(process, &call, mode);
        if deletes {
            cluster
                .checker
                .on_disk
                .asks_to_delete(token, (at, call.op), cluster.now);
        }
        Some(Doing::Waits(Asked {
            since,
            is_durable_by_default,
            at: cluster.now,
            epoch,
            token,
            process,
            call,
        }))
    }

    fn check_answer(&mut self, at: usize, asked: Asked) -> Option<Doing> {
        let is_free = |client: &Client| !matches!(client.doing, Doing::AwaitsDurable(..));
        // A node with a memory budget needs its single durability wait for itself.
        let may_await_round = !self.cluster.plan.has_budgets && self.clients.iter().all(is_free);
        let (cluster, client) = (&mut self.cluster, &mut self.clients[at]);
        let Some(counted) = cluster.clients.probes[&asked.token].clone() else {
            if cluster.clients.unavailable.remove(&asked.token) {
                cluster.log(|| format!("client {at}: operation {} is unavailable", asked.call.op));
                cluster.count("calls of unavailable keys");
                cluster.checker.on_disk.is_rejected(at, asked.call.op);
                client.reads_next = !asked.call.is_read;
                return None;
            }
            if cluster.now < asked.at + TIMEOUT_MS {
                return Some(Doing::Waits(asked));
            }
            let (key, token) = (key(at), asked.token);
            cluster.shard(
                asked.process,
                shard_of(&key),
                shard::Input::Cancel { key, token },
            );
            client.reads_next = true;
            return None;
        };
        client.reads_next = !asked.call.is_read;
        if counted.failed {
            return None;
        }
        let conditions = cluster
            .processes
            .get(&asked.process)
            .map(|it| &it.node.conditions);
        let is_on_disks = asked.is_durable_by_default
            && conditions.is_some_and(|it| it.released_early_at < asked.epoch);
        if !asked.call.is_read {
            let mut change = Seen {
                key: at,
                at: asked.at,
                ..Seen::default()
            };
            if asked.call.deletes {
                client.deleted.append(&mut client.read);
                change.deleted.clone_from(&client.deleted);
                let on_disk = &mut cluster.checker.on_disk;
                on_disk.may_delete(at, asked.call.op, cluster.now - 1);
            } else {
                change.log.push(asked.call.op);
            }
            cluster.checker.on_disk.is_acknowledged(change.clone());
            if is_on_disks {
                cluster.count("writes that are durable by default");
                cluster.checker.on_disk.is_written(change);
            }
            return None;
        }
        client.read_at = asked.at;
        // A deletion of the last second may have been rolled back.
        client.deleted.retain(|op| !counted.log.contains(op));
        client.read.extend(&counted.log);
        let seen = Seen {
            key: at,
            at: asked.at,
            log: counted.log,
            deleted: client.deleted.clone(),
        };
        cluster.log(|| format!("client {at} reads {:?}", seen.log));
        cluster.count("reads");
        let is_degraded = cluster
            .processes
            .values()
            .any(|it| it.pressure.is_degraded());
        let on_disk = &mut cluster.checker.on_disk;
        let is_tentative = is_degraded && !on_disk.is_replicated(&seen);
        let verdict = on_disk.reads(&seen, is_tentative, cluster.is_harmed);
        cluster.checker.judge(verdict);
        if is_tentative {
            return None;
        }
        let view = cluster.processes.get(&asked.process)?.members.view();
        if !view.outages().is_empty() {
            *cluster.counts.entry("reads in an outage").or_default() += 1;
        }
        let members = view.ids().map(|id| {
            let process = cluster.processes.values().find(|it| it.id() == id)?;
            Some((process.place, id.clone()))
        });
        // In another view, the members may not be those that had the state.
        if let Some(members) = members
            .collect::<Option<_>>()
            .filter(|_| view.epoch == asked.epoch)
        {
            self.unwritten.push(Unwritten {
                seen: seen.clone(),
                answered_at: cluster.now,
                members,
                changes: None,
            });
        }
        if is_on_disks || !cluster.needs_sync_round(asked.process, asked.since?) {
            cluster.checker.on_disk.is_written(seen);
            return None;
        }
        may_await_round.then(|| {
            let durable = durability::Input::Durable { since: asked.epoch };
            cluster.members(asked.process, membership::Input::Disk(durable));
            Doing::AwaitsDurable(asked.process, seen)
        })
    }

    /// Reports to the checker which states have reached their disks.
    fn report_written(&mut self) {
        let (cluster, swaps) = (&mut self.cluster, self.swaps_stores);
        let runs = |id: &NodeId| cluster.processes.values().any(|it| it.id() == id);
        self.unwritten
            .retain(|it| it.members.iter().all(|(_, id)| runs(id)));
        let disks = &cluster.disks;
        for written in self
            .unwritten
            .extract_if(.., |it| it.is_written(disks, swaps))
        {
            cluster.checker.on_disk.is_written(written.seen);
        }
    }
}

impl Unwritten {
    /// Whether all disks have the state, except those that the others have marked failed. An old
    /// copy of a store is recognised only once the others have recorded that it had more changes.
    fn is_written(&mut self, disks: &BTreeMap<Place, Disk>, swaps_stores: bool) -> bool {
        let members = &self.members;
        let others_say = |id: &NodeId, holds: &dyn Fn(&durability::MemberEntry) -> bool| {
            let mut others = members.iter().filter(|(_, other)| other != id);
            others.all(|(place, _)| {
                let mut entries = disks[place]
                    .manifest()
                    .into_iter()
                    .flat_map(|manifest| &manifest.entries);
                entries.any(|entry| entry.incarnation == *id && holds(entry))
            })
        };
        let has_it = |(place, id): &(Place, NodeId)| {
            let (incarnation, began) = disks[place].complete;
            incarnation == id.incarnation && began > self.answered_at
                || disks[place].is_full && others_say(id, &|entry| entry.was_marked_failed)
        };
        if !members.iter().all(has_it) {
            return false;
        }
        let changes =
            |(place, _): &(Place, NodeId)| disks[place].manifest().map_or(0, |it| it.changes);
        let changes = self
            .changes
            .get_or_insert_with(|| members.iter().map(changes).collect());
        let mut all = members.iter().zip(changes);
        !swaps_stores || all.all(|((_, id), had)| others_say(id, &|entry| entry.changes >= *had))
    }
}

/// Whether all nodes serve all keys.
pub fn is_whole(cluster: &Cluster) -> bool {
    let mut views = cluster.processes.values().map(|it| it.members.view());
    views.all(|view| view.outages().is_empty()) && cluster.is_healed()
}
