//! One run of a cluster with disks. Beside the faults of all runs, the power goes, disks lag and fill, and folders are lost or swapped
//! for old copies. Each key has one client, which changes it and reads it in turns.

use std::collections::{BTreeMap, BTreeSet};

use statekeeper::protocol::defect::Planted;
use statekeeper::protocol::members::{self, Memory, OnPossibleLoss};
use statekeeper::protocol::types::{Epoch, FolderId, NodeId};
use statekeeper::protocol::{disks, part};

use super::calls::{Call, OpId, key, part_of};
use super::cluster::{Cluster, Event, Mend};
use super::disks::Disk;
use super::invariants::Seen;
use super::network::Place;
use super::run::{Counts, Failure, judged, wait};

/// The time between two looks at the clients.
const STEP: u64 = 20;

/// How long a client waits for an answer.
const PATIENCE: u64 = 700;

/// For how long a deletion without an answer may still be carried out.
const LATE: u64 = 15_000;

/// How many keys there are. Every second one is deleted from time to time.
const KEYS: usize = 8;

/// One run.
pub fn run(seed: u64, planted: Planted, traced: bool) -> Result<Counts, Failure> {
    let mut cluster = Cluster::new(seed, planted, traced);
    let plan = &mut cluster.plan;
    plan.nodes = [3, 3, 4, 5][(seed / 2 % 4) as usize];
    (plan.has_disks, plan.keeps_files, plan.listed) = (true, true, plan.nodes);
    (plan.by_number, plan.has_frontends, plan.has_watchers) = (false, false, false);
    (plan.gentle, plan.blanks_for) = (false, 10);
    plan.fault_pace = plan.fault_pace.max(1_000) * 2;
    plan.on_possible_loss = match seed % 2 {
        0 => OnPossibleLoss::Refuse,
        _ => OnPossibleLoss::Continue,
    };
    let mut run = Run {
        harms_folders: !seed.is_multiple_of(3),
        swaps_folders: seed % 3 == 2,
        clients: (0..KEYS).map(Client::new).collect(),
        unwritten: Vec::new(),
        copies: BTreeMap::new(),
        files: BTreeMap::new(),
        mends: Vec::new(),
        cluster,
    };
    let end = run.play();
    judged(run.cluster, end)
}

struct Run {
    cluster: Cluster,
    harms_folders: bool,
    swaps_folders: bool,
    clients: Vec<Client>,
    /// States that clients have read, and that are on their way to the disks.
    unwritten: Vec<Unwritten>,
    /// An earlier state of each folder, and of each file that is not synced.
    copies: BTreeMap<Place, Disk>,
    files: BTreeMap<Place, Memory>,
    /// When the disk at a place is well again.
    mends: Vec<(u64, Place)>,
}

struct Unwritten {
    seen: Seen,
    answered_at: u64,
    /// The members at that moment.
    members: Vec<(Place, NodeId)>,
    /// How many changes their disks had when all had the state.
    changes: Option<Vec<u64>>,
}

struct Client {
    key: usize,
    doing: Doing,
    /// The operations that it has read since the last deletion, and those before.
    read: BTreeSet<OpId>,
    deleted: BTreeSet<OpId>,
    reads_next: bool,
}

enum Doing {
    Pauses(u64),
    Waits(Asked),
    /// It waits until that process says that what it has read is on disk.
    MakesSure(u64, Seen),
}

struct Asked {
    process: u64,
    token: u64,
    call: Call,
    at: u64,
    epoch: Epoch,
}

impl Client {
    fn new(key: usize) -> Self {
        Self {
            key,
            doing: Doing::Pauses(0),
            read: BTreeSet::new(),
            deleted: BTreeSet::new(),
            reads_next: false,
        }
    }
}

impl Run {
    fn play(&mut self) -> Result<(), String> {
        let cluster = &mut self.cluster;
        let plan = cluster.plan.clone();
        cluster.note(|| format!("{plan:?}"));
        (0..plan.nodes).for_each(|place| _ = cluster.boot(place));
        wait(cluster, 60_000, "the cluster does not form", |it| {
            it.is_healed()
        })?;
        cluster.after(1_500, Event::Fault);
        cluster.network.weather = plan.weather;
        let end = cluster.now + 25_000;
        while self.cluster.now < end {
            let pause = self.cluster.dice.between(100, 5_000);
            self.pass(pause)?;
            self.fault()?;
        }
        self.heal()?;
        self.pass(4_000)?;
        self.cluster.books.on_disk.verdict()
    }

    /// Ends all faults, and waits until all nodes serve. They need an operator only if a folder was harmed, or a node forgotten.
    fn heal(&mut self) -> Result<(), String> {
        let cluster = &mut self.cluster;
        cluster.note_fault(|| "all faults end".to_owned());
        cluster
            .disks
            .values_mut()
            .for_each(|disk| (disk.is_full, disk.lag) = (false, 5));
        cluster.mend_all();
        cluster.run_until(cluster.now + 8_000);
        let operator_comes = cluster.now + 20_000;
        wait(cluster, 120_000, "the cluster does not heal", |cluster| {
            if cluster.now >= operator_comes && cluster.now % 5_000 < 100 && cluster.is_harmed {
                cluster.forget_the_awaited();
            }
            cluster.is_healed()
        })?;
        let refuses = cluster.plan.on_possible_loss == OnPossibleLoss::Refuse;
        match cluster.books.on_disk.told_at {
            Some(at) if refuses && !cluster.is_harmed => Err(format!(
                "disks: a loss is told at {at}, although all folders are there"
            )),
            Some(_) | None => Ok(()),
        }
    }

    fn fault(&mut self) -> Result<(), String> {
        let cluster = &mut self.cluster;
        let places: Vec<Place> = cluster.disks.keys().copied().collect();
        let place = cluster.dice.pick(&places).unwrap_or_default();
        let until = cluster.now + cluster.dice.between(500, 16_000);
        match cluster.dice.between(0, 10) {
            0..=2 => self.cut_power(),
            3 => {
                // The power goes again while the nodes come back, or just after a change of the view.
                let views = |cluster: &Cluster| cluster.counts.get("views installed").copied();
                self.cut_power();
                let wanted = views(&self.cluster).unwrap_or(0) + self.cluster.dice.between(1, 16);
                self.pass_until(6_000, |cluster| views(cluster) >= Some(wanted))?;
                let soon = self.cluster.dice.between(0, 200);
                self.pass(soon)?;
                self.cut_power();
            }
            4 | 5 => {
                cluster.note_fault(|| format!("the disk at {place} lags until {until}"));
                cluster.disks.entry(place).and_modify(|disk| disk.lag = 250);
                self.mends.push((until, place));
            }
            6 if self.harms_folders => {
                cluster.note_fault(|| format!("the disk at {place} is full until {until}"));
                cluster.count("full disks");
                cluster.is_harmed = true;
                cluster
                    .disks
                    .entry(place)
                    .and_modify(|disk| disk.is_full = true);
                self.mends.push((until, place));
            }
            _ => {
                self.copies.insert(place, cluster.disks[&place].clone());
                self.files.clone_from(&cluster.files);
            }
        }
        Ok(())
    }

    /// All nodes end at once, and start again in any order. Meanwhile a folder may be harmed.
    fn cut_power(&mut self) {
        let cluster = &mut self.cluster;
        cluster.count("power cuts");
        let running = Vec::from_iter(cluster.processes.values().map(|p| (p.number, p.place)));
        for (p, place) in &running {
            cluster.kill(*p, true);
            let delay = cluster.dice.between(10, 2_000);
            cluster.after(delay, Event::Mend(Mend::Boot(*place)));
            if cluster.dice.percent(50) {
                let earlier = self.files.get(place).cloned().unwrap_or_default();
                cluster.files.insert(*place, earlier);
            }
        }
        for disk in cluster.disks.values_mut() {
            disk.cut_power(cluster.dice.roll());
        }
        let harms = self.harms_folders && cluster.dice.percent(50);
        let Some((_, place)) = cluster.dice.pick(&running).filter(|_| harms) else {
            return;
        };
        let copy = self.copies.get(&place).filter(|_| self.swaps_folders);
        let (what, disk) = match copy {
            Some(copy) => ("folders swapped for old copies", copy.clone()),
            None => ("folders lost", Disk::new(FolderId(cluster.dice.roll()))),
        };
        cluster.note_fault(|| format!("{what}: {place}"));
        cluster.count(what);
        cluster.is_harmed = true;
        cluster.disks.insert(place, disk);
        let name = NodeId::new(format!("n{place}@h"), 0).name;
        cluster.after(2_500, Event::Mend(Mend::ForgetFolder(name)));
    }

    fn pass(&mut self, time: u64) -> Result<(), String> {
        self.pass_until(time, |_| false)
    }

    /// Lets the clients work for that time, or until the condition holds.
    fn pass_until(&mut self, time: u64, until: impl Fn(&Cluster) -> bool) -> Result<(), String> {
        let end = self.cluster.now + time;
        while self.cluster.now < end && !until(&self.cluster) {
            let cluster = &mut self.cluster;
            cluster.run_until(cluster.now + STEP);
            if let Some(violation) = cluster.books.violations.first() {
                return Err(violation.clone());
            }
            for (_, place) in self.mends.extract_if(.., |(at, _)| *at <= cluster.now) {
                let disk = cluster.disks.entry(place);
                disk.and_modify(|disk| (disk.is_full, disk.lag) = (false, 5));
            }
            (0..KEYS).for_each(|client| self.go_on(client));
            self.note_written();
        }
        Ok(())
    }

    fn go_on(&mut self, at: usize) {
        let cluster = &mut self.cluster;
        // The last keys are rarely changed, so that old copies of them lie about.
        let pause = cluster.now + cluster.dice.between(1, 100 << (at / 2 * 2));
        let doing = std::mem::replace(&mut self.clients[at].doing, Doing::Pauses(pause));
        self.clients[at].doing = match doing {
            Doing::Pauses(until) if until <= cluster.now => self.ask(at),
            Doing::Waits(asked) => self.look_at(at, asked),
            Doing::MakesSure(p, seen) => {
                match cluster.processes.get_mut(&p).map(|it| it.sure.take()) {
                    Some(None) => Some(Doing::MakesSure(p, seen)),
                    Some(Some(true)) => {
                        cluster.count("sure answers");
                        cluster.books.on_disk.is_written(seen);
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
        let process = cluster.dice.pick(&running)?;
        let deletes = !client.reads_next && at % 2 == 1 && cluster.dice.percent(40);
        let call = Call {
            is_read: client.reads_next,
            deletes,
            ..Call::write(client.key, cluster.clients.op())
        };
        if deletes {
            cluster.books.on_disk.may_delete(at, cluster.now + LATE);
        }
        Some(Doing::Waits(Asked {
            at: cluster.now,
            epoch: cluster.processes[&process].members.view().epoch,
            token: cluster.ask_once(process, &call),
            process,
            call,
        }))
    }

    fn look_at(&mut self, at: usize, asked: Asked) -> Option<Doing> {
        let is_free = |client: &Client| !matches!(client.doing, Doing::MakesSure(..));
        let may_make_sure = !self.swaps_folders && self.clients.iter().all(is_free);
        let (cluster, client) = (&mut self.cluster, &mut self.clients[at]);
        let Some(counted) = cluster.clients.probes[&asked.token].clone() else {
            if cluster.now < asked.at + PATIENCE {
                return Some(Doing::Waits(asked));
            }
            let (key, token) = (key(at), asked.token);
            cluster.part(
                asked.process,
                part_of(&key),
                part::Input::Cancel { key, token },
            );
            client.reads_next = true;
            return None;
        };
        client.reads_next = !asked.call.is_read;
        if asked.call.deletes && !counted.failed {
            client.deleted.append(&mut client.read);
        }
        if !asked.call.is_read || counted.failed {
            return None;
        }
        // A deletion of the last second may have been taken back.
        client.deleted.retain(|op| !counted.log.contains(op));
        client.read.extend(&counted.log);
        let seen = Seen {
            key: at,
            at: asked.at,
            log: counted.log,
            deleted: client.deleted.clone(),
        };
        cluster.note(|| format!("client {at} reads {:?}", seen.log));
        cluster.count("reads");
        cluster.books.on_disk.reads(&seen);
        let view = cluster.processes.get(&asked.process)?.members.view();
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
        (may_make_sure && cluster.dice.percent(30)).then(|| {
            let sure = disks::Input::Sure { since: asked.epoch };
            cluster.members(asked.process, members::Input::Disk(sure));
            Doing::MakesSure(asked.process, seen)
        })
    }

    /// Tells the books which states have reached their disks.
    fn note_written(&mut self) {
        let (cluster, swaps) = (&mut self.cluster, self.swaps_folders);
        let runs = |id: &NodeId| cluster.processes.values().any(|it| it.id() == id);
        self.unwritten
            .retain(|it| it.members.iter().all(|(_, id)| runs(id)));
        let disks = &cluster.disks;
        for written in self
            .unwritten
            .extract_if(.., |it| it.is_written(disks, swaps))
        {
            cluster.books.on_disk.is_written(written.seen);
        }
    }
}

impl Unwritten {
    /// Whether all disks have the state, but for those that the others have given up. An old copy of a folder is known as such only
    /// when the others have noted that it had more.
    fn is_written(&mut self, disks: &BTreeMap<Place, Disk>, swaps_folders: bool) -> bool {
        let members = &self.members;
        let others_say = |id: &NodeId, holds: &dyn Fn(&disks::Seat) -> bool| {
            let mut others = members.iter().filter(|(_, other)| other != id);
            others.all(|(place, _)| {
                let mut seats = disks[place].note().into_iter().flat_map(|note| &note.seats);
                seats.any(|seat| seat.life == *id && holds(seat))
            })
        };
        let has_it = |(place, id): &(Place, NodeId)| {
            let (life, began) = disks[place].complete;
            life == id.incarnation && began > self.answered_at
                || disks[place].is_full && others_say(id, &|seat| seat.was_given_up)
        };
        if !members.iter().all(has_it) {
            return false;
        }
        let changes = |(place, _): &(Place, NodeId)| disks[place].note().map_or(0, |it| it.changes);
        let changes = self
            .changes
            .get_or_insert_with(|| members.iter().map(changes).collect());
        let mut all = members.iter().zip(changes);
        !swaps_folders || all.all(|((_, id), had)| others_say(id, &|seat| seat.changes >= *had))
    }
}
