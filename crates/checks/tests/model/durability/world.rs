//! One state of the model, and its transitions.

use std::rc::Rc;

use statekeeper_protocol::defect::Defect;
use statekeeper_protocol::types::{ClusterId, Epoch};
use statekeeper_protocol::view::View;

use super::Config;
use super::node::{Disk, NODES, NodeIndex, Process, Version, index_of};
use super::promise::{Promise, Violation};

pub(super) const CLUSTER: ClusterId = ClusterId(1);

/// A set of nodes, one bit each.
pub(super) type NodeSet = u8;

pub(super) const ALL: NodeSet = (1 << NODES) - 1;

pub(super) const fn bit(place: NodeIndex) -> NodeSet {
    1 << place
}

pub(super) fn each(places: NodeSet) -> impl Iterator<Item = NodeIndex> {
    (0..NODES).filter(move |place| places & bit(*place) != 0)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// The node writes a checkpoint, or replaces its store. A disk that was full has space again.
    Write(NodeIndex),
    /// The node writes a checkpoint that has records of other actors.
    WriteOthers(NodeIndex),
    /// All disks that have space are written until they are idle.
    WriteAll,
    Barrier,
    /// A client of that node changes or deletes x.
    Change(NodeIndex),
    /// The same members install the next view, so that a tombstone can be dropped.
    Renew,
    VoteOutTheDead,
    Join(NodeIndex),
    /// An evicted node learns of its eviction.
    HearOfEviction(NodeIndex),
    /// These nodes meet in a view that waits, and recover from their stores.
    Restore(NodeSet),
    /// An operator copies the store of a.
    CopyStore,
    Fault(Fault),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fault {
    Kill(NodeIndex),
    PowerLoss,
    /// The others evict a member that is still running.
    Evict(NodeIndex),
    GoForGood(NodeIndex),
    LoseStore(NodeIndex),
    /// An operator replaces the store of a by the copy.
    PutCopyBack,
    /// The disk accepts no writes, and is marked failed.
    FillDisk(NodeIndex),
}

#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) disk: Disk,
    /// None if the node does not run. Such a node starts within the step in which it joins or
    /// restores.
    pub(super) process: Option<Process>,
    /// The last view of a running node that does not know of its eviction.
    pub(super) stale_view: Option<Rc<View>>,
}

/// The latest view, while any of its members runs.
#[derive(Clone, Debug)]
pub(super) struct Cluster {
    pub(super) view: Rc<View>,
    /// The members that run.
    pub(super) living: NodeSet,
    pub(super) is_synced: bool,
    /// The members that had copies at the last barrier, and have not been evicted.
    pub(super) holders: NodeSet,
    /// How many members were evicted since that barrier.
    pub(super) vanished: u32,
    /// How many of them the copies cover.
    pub(super) backups: u32,
    pub(super) tombstone: Tombstone,
}

/// The GC stage of the tombstone of x: see `engine/slots/tombstones.rs`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Tombstone {
    Unmarked,
    /// It existed when the view was installed.
    Marked,
    /// The barrier of the view drops it.
    Due,
}

#[derive(Clone, Debug)]
pub(super) struct World {
    pub(super) nodes: [Rc<Node>; NODES],
    pub(super) cluster: Option<Cluster>,
    /// The nodes that never run again.
    pub(super) gone: NodeSet,
    /// The nodes whose stores were lost or replaced. An operator forgets only these and the nodes
    /// in `gone`.
    pub(super) harmed: NodeSet,
    pub(super) copy: Option<Rc<Disk>>,
    /// How many incarnations have started.
    pub(super) incarnations: u64,
    /// How many faults may still happen.
    pub(super) faults: u8,
    pub(super) promise: Promise,
    pub(super) wrong: Option<Violation>,
}

impl Cluster {
    pub(super) fn members(&self) -> NodeSet {
        let members = self.view.members.iter();
        members.map(|member| bit(index_of(member.store))).sum()
    }

    /// Where x lives: on the first members.
    pub(super) fn homes(&self) -> NodeSet {
        let copies = self.view.cluster_config.backups as usize + 1;
        each(self.members()).take(copies).map(bit).sum()
    }
}

// Queries for the steps.
impl World {
    /// The initial state: a cluster that has served x for long, with everything durable. Then the
    /// steps of the opening follow.
    pub(super) fn first(config: &Config) -> Self {
        let node = |place| Node {
            disk: Disk::empty(place, 0),
            process: None,
            stale_view: None,
        };
        let mut world = Self {
            nodes: std::array::from_fn(|place| Rc::new(node(place))),
            cluster: None,
            gone: 0,
            harmed: 0,
            copy: None,
            incarnations: 0,
            faults: config.faults,
            promise: Promise::new(),
            wrong: None,
        };
        world.bootstrap(config);
        world.barrier(config);
        world.write_all();
        let opening = config.opening.iter();
        opening.fold(world, |world, step| world.after_opening(config, *step))
    }

    fn after_opening(&self, config: &Config, step: Step) -> Self {
        let is_possible = step == Step::WriteAll || self.steps(config).contains(&step);
        let next = is_possible.then(|| self.after(config, step)).flatten();
        let next = next.filter(|next| next.wrong.is_none());
        next.unwrap_or_else(|| panic!("the opening fails at {step:?}"))
    }

    pub(super) fn process(&self, place: NodeIndex) -> &Process {
        let process = self.nodes[place].process.as_ref();
        process.expect("the node runs")
    }

    pub(super) fn running(&self) -> NodeSet {
        places(|place| self.nodes[place].process.is_some())
    }

    /// The view in which that node runs.
    pub(super) fn view_of(&self, place: NodeIndex) -> Rc<View> {
        let latest = self.cluster.as_ref().map(|cluster| &cluster.view);
        let view = self.nodes[place].stale_view.as_ref().or(latest);
        Rc::clone(view.expect("the node runs"))
    }

    /// Whether all nodes that are left are in one view, and it serves.
    pub(super) fn is_whole(&self) -> bool {
        self.serving()
            .is_some_and(|cluster| cluster.living == ALL & !self.gone)
    }

    /// Whether no store will be read any more.
    pub(super) fn is_past_stores(&self) -> bool {
        let is_stable = |it: &Cluster| !it.view.waits() && it.living == it.members();
        self.faults == 0 && self.cluster.as_ref().is_some_and(is_stable)
    }

    /// The cluster, if clients get answers about x.
    fn serving(&self) -> Option<&Cluster> {
        let answers = |place| !self.process(place).disks.holds_answers();
        self.cluster.as_ref().filter(|cluster| {
            let homes = cluster.homes();
            let has_homes = homes.count_ones() >= 2 && homes & !cluster.living == 0;
            cluster.is_synced && has_homes && each(homes).all(answers)
        })
    }

    pub(super) fn newest(&self, among: NodeSet) -> Option<Version> {
        each(among).filter_map(|place| self.process(place).x).max()
    }

    pub(super) fn is_purged(&self, config: &Config, among: NodeSet) -> bool {
        each(among).all(|place| self.process(place).is_purged)
            || config.planted.has(Defect::TombstoneBeforeDisks)
    }

    /// Whether some manifest expects more changes than the disk of that node has.
    fn is_behind(&self, place: NodeIndex) -> bool {
        let disk = &self.nodes[place].disk;
        let mut entries = self
            .nodes
            .iter()
            .flat_map(|node| &node.disk.manifest.entries);
        entries.any(|entry| entry.store == Some(disk.id) && entry.changes > disk.manifest.changes)
    }
}

// The enabled steps.
impl World {
    pub(super) fn steps(&self, config: &Config) -> Vec<Step> {
        let mut steps = self.writes(config);
        if let Some(cluster) = self.cluster.as_ref().filter(|it| !it.view.waits()) {
            self.steps_of_cluster(config, cluster, &mut steps);
        } else {
            steps.extend((1..=ALL).filter(|it| self.can_meet(*it)).map(Step::Restore));
        }
        let stale = (0..NODES).filter(|place| self.nodes[*place].stale_view.is_some());
        steps.extend(stale.map(Step::HearOfEviction));
        if self.faults > 0 {
            if config.has_copies && self.copy.is_none() && self.harmed & bit(0) == 0 {
                steps.push(Step::CopyStore);
            }
            steps.extend(self.possible_faults(config).into_iter().map(Step::Fault));
        }
        steps
    }

    /// The order of the writes matters only when a store is read.
    fn writes(&self, config: &Config) -> Vec<Step> {
        let running = || each(self.running());
        if self.is_past_stores() {
            let full = running().filter(|place| self.process(*place).is_full);
            return full.map(Step::Write).chain([Step::WriteAll]).collect();
        }
        let behind = running().filter(|place| config.has_others && self.is_behind(*place));
        let others = behind.map(Step::WriteOthers);
        let busy = running().filter(|place| !self.is_idle(*place));
        busy.map(Step::Write).chain(others).collect()
    }

    /// Whether a checkpoint of that node would change nothing.
    fn is_idle(&self, place: NodeIndex) -> bool {
        let process = self.process(place);
        let is_answered = |other: &Process| other.heard[place].answers >= other.asks;
        let mut others = each(self.running() & !bit(place)).map(|it| self.process(it));
        let is_asked =
            process.is_full || process.durable_wait.is_some() || !others.all(is_answered);
        self.is_quiescent(place) && !is_asked
    }

    fn steps_of_cluster(&self, config: &Config, cluster: &Cluster, steps: &mut Vec<Step>) {
        if cluster.living != cluster.members() {
            steps.push(Step::VoteOutTheDead);
        } else {
            steps.extend((!cluster.is_synced).then_some(Step::Barrier));
            let down = each(ALL & !self.running() & !self.gone);
            steps.extend(down.filter(|_| self.admits(cluster)).map(Step::Join));
            steps.extend(self.wants_view(config, cluster).then_some(Step::Renew));
        }
        let may_change = config.changes && self.faults > 0 && !self.promise.has_changed();
        if may_change && self.serving().is_some() {
            let clients = if config.is_durable { NODES } else { 1 };
            steps.extend(each(cluster.living).take(clients).map(Step::Change));
        }
    }

    /// A newcomer waits until a member knows that the disks have all copies, or that they never
    /// will.
    fn admits(&self, cluster: &Cluster) -> bool {
        let knows = |place| self.process(place).have_all(&cluster.view).is_some();
        let is_settled = cluster.is_synced || cluster.living.count_ones() == 1;
        is_settled && each(cluster.living).any(knows)
    }

    fn wants_view(&self, config: &Config, cluster: &Cluster) -> bool {
        let has_tombstone = config.deletes && self.newest(cluster.living) == Some(Version::New);
        let helps =
            cluster.tombstone == Tombstone::Unmarked || self.is_purged(config, cluster.living);
        self.faults > 0 && cluster.is_synced && has_tombstone && helps
    }

    /// Whether a view that waits can have just these members.
    fn can_meet(&self, there: NodeSet) -> bool {
        let survivors = self.cluster.as_ref().map_or(0, |cluster| cluster.living);
        let are_enough = there.count_ones() > 1 || there & self.running() != 0;
        are_enough && there & self.gone == 0 && survivors & !there == 0
    }

    fn possible_faults(&self, config: &Config) -> Vec<Fault> {
        let (running, only_if) = (self.running(), |is: bool, set| {
            each(if is { set } else { 0 })
        });
        let down = ALL & !running & !self.gone;
        let used = places(|place| self.nodes[place].disk.manifest.epoch > Epoch(0));
        // Without any store or memory a new cluster would begin, which this model does not have.
        let losable = down & places(|place| (used | running) & !bit(place) != 0);
        let with_space = places(|place| running & bit(place) != 0 && !self.process(place).is_full);
        let is_three = |it: &Cluster| it.living == ALL && !it.view.waits();
        let can_vote = self.cluster.as_ref().is_some_and(is_three);
        let mut faults = Vec::from_iter((running != 0).then_some(Fault::PowerLoss));
        faults.extend(only_if(config.kills, running).map(Fault::Kill));
        faults.extend(only_if(config.evicts && can_vote, ALL).map(Fault::Evict));
        faults.extend(only_if(config.loses && self.gone == 0, losable).map(Fault::GoForGood));
        faults.extend(only_if(config.loses, losable & used).map(Fault::LoseStore));
        faults.extend(only_if(config.fills, with_space).map(Fault::FillDisk));
        faults.extend((self.copy.is_some() && down & bit(0) != 0).then_some(Fault::PutCopyBack));
        faults
    }
}

// The effects of the steps.
impl World {
    /// None if the rules refuse that step.
    pub(super) fn after(&self, config: &Config, step: Step) -> Option<Self> {
        let mut next = self.clone();
        match step {
            Step::Write(place) => next.write(place, false),
            Step::WriteOthers(place) => next.write(place, true),
            Step::WriteAll => next.write_all(),
            Step::Barrier => next.barrier(config),
            Step::Change(client) => next.change(config, client),
            Step::Renew => next.renew(config),
            Step::VoteOutTheDead => next.vote_out(config),
            Step::Join(place) => next.join(config, place),
            Step::HearOfEviction(place) => next.stop(place),
            Step::Restore(there) => next.restore(config, there)?,
            Step::CopyStore => next.copy = Some(Rc::new(self.nodes[0].disk.clone())),
            Step::Fault(fault) => next.inject(config, fault),
        }
        if !matches!(step, Step::CopyStore | Step::Fault(Fault::Kill(_))) {
            next.ping();
        }
        next.wrong = next.wrong.or(next.judge(config).err());
        Some(next)
    }

    pub(super) fn node_mut(&mut self, place: NodeIndex) -> &mut Node {
        Rc::make_mut(&mut self.nodes[place])
    }

    pub(super) fn at(&mut self, place: NodeIndex) -> (&mut Process, &mut Disk) {
        let Node { process, disk, .. } = self.node_mut(place);
        (process.as_mut().expect("the node runs"), disk)
    }

    pub(super) fn cluster_mut(&mut self) -> &mut Cluster {
        self.cluster.as_mut().expect("a member runs")
    }

    fn inject(&mut self, config: &Config, fault: Fault) {
        self.faults -= 1;
        match fault {
            Fault::Kill(place) => self.stop(place),
            Fault::PowerLoss => (0..NODES).for_each(|place| self.stop(place)),
            Fault::Evict(place) => {
                self.node_mut(place).stale_view = Some(self.view_of(place));
                self.cluster_mut().living &= !bit(place);
                self.vote_out(config);
            }
            Fault::GoForGood(place) => {
                self.gone |= bit(place);
                self.replace_store(place, Disk::empty(place, 0));
            }
            Fault::LoseStore(place) => {
                let lost_before = self.nodes[place].disk.id.0 / NODES as u64 + 1;
                self.replace_store(place, Disk::empty(place, lost_before));
            }
            Fault::PutCopyBack => {
                let copy = self.copy.take().expect("there is a copy");
                self.replace_store(0, Rc::unwrap_or_clone(copy));
            }
            Fault::FillDisk(place) => {
                let view = self.view_of(place);
                let (process, disk) = self.at(place);
                process.fill(disk, &view, config.hangs);
            }
        }
        if self.faults == 0 {
            self.copy = None;
        }
    }

    fn replace_store(&mut self, place: NodeIndex, disk: Disk) {
        self.node_mut(place).disk = disk;
        self.harmed |= bit(place);
        self.promise.lacks_store = true;
    }

    fn stop(&mut self, place: NodeIndex) {
        let node = self.node_mut(place);
        (node.process, node.stale_view) = (None, None);
        self.cluster.take_if(|cluster| {
            cluster.living &= !bit(place);
            cluster.living == 0
        });
    }

    fn write(&mut self, place: NodeIndex, has_others: bool) {
        let view = self.view_of(place);
        let (process, disk) = self.at(place);
        let had_previous = disk.previous.is_some() && process.to_clear.is_none();
        process.write(disk, &view, has_others);
        process.drive(disk, &view);
        if had_previous && disk.previous.is_none() && self.lacks_copy(&view) {
            self.wrong = Some(Violation::DeletedEarly);
        }
    }

    /// Whether that view is the latest, and the disk of one of its homes lacks x although it works.
    fn lacks_copy(&mut self, view: &View) -> bool {
        let cluster = self.cluster.as_ref().filter(|it| *it.view == *view);
        let cluster = cluster.filter(|it| !view.waits() && self.newest(it.living).is_some());
        let homes = cluster.map_or(0, |it| it.homes() & it.living);
        each(homes).any(|it| self.nodes[it].disk.x.is_none() && !self.at(it).0.is_failed())
    }

    fn write_all(&mut self) {
        // Successive checkpoints replace the store, begin a sync round, answer it, and record the
        // base, the GC epoch and the changes of the others.
        for _ in 0..6 {
            self.ping();
            let is_done = |place| self.process(place).is_full || self.is_quiescent(place);
            if each(self.running()).all(is_done) {
                return;
            }
            for place in each(self.running()) {
                if !self.process(place).is_full {
                    self.write(place, false);
                }
            }
        }
    }

    fn is_quiescent(&self, place: NodeIndex) -> bool {
        let process = self.process(place);
        process.is_purged && process.has_caught_up(&self.nodes[place].disk)
    }

    fn change(&mut self, config: &Config, client: NodeIndex) {
        let cluster = self.cluster_mut();
        let (homes, view) = (cluster.homes(), Rc::clone(&cluster.view));
        each(homes).for_each(|place| self.at(place).0.keep(Some(Version::New)));
        self.promise.change(view.epoch);
        if config.is_durable {
            self.promise.awaits_copies = config.is_by_copies;
            if !self.promise.awaits_copies {
                self.at(client).0.wait_for_disks(&view);
            }
        }
    }

    /// The members run their rules and ping each other, until none has updates.
    fn ping(&mut self) {
        let Some(Cluster { view, living, .. }) = self.cluster.clone() else {
            return;
        };
        self.drive(&view, living);
        loop {
            for from in each(living) {
                let sender = self.process(from).me.clone();
                for to in each(living & !bit(from)) {
                    let receiver = self.process(to).me.id.clone();
                    let progress = self.at(from).0.progress_for(&receiver);
                    self.at(to).0.hear(&sender, progress);
                }
            }
            if !self.drive(&view, living) {
                return;
            }
        }
    }

    fn drive(&mut self, view: &View, living: NodeSet) -> bool {
        let mut has_updates = false;
        for place in each(living) {
            let (process, disk) = self.at(place);
            has_updates |= process.drive(disk, view);
        }
        has_updates
    }

    /// Clients read x whenever they can.
    fn judge(&mut self, config: &Config) -> Result<(), Violation> {
        if let Some(cluster) = self.serving().cloned() {
            let is_deleted = config.deletes && self.promise.has_changed();
            let seen = self.newest(cluster.homes());
            let seen = seen.or(is_deleted.then_some(Version::New));
            self.promise.see(seen, cluster.view.epoch)?;
            self.raise_promise(config, &cluster);
        }
        // `model/shard/` checks that such a reply waits for these disks, and counts in one view.
        let in_view = self.cluster.as_ref();
        let homes = in_view
            .filter(|it| it.view.epoch == self.promise.changed_in)
            .map(Cluster::homes);
        self.promise.awaits_copies &= homes.is_some();
        let has_change = |place: NodeIndex| self.nodes[place].disk.x == Some(Version::New);
        // Any of the homes may be the owner.
        let is_recorded = |place: NodeIndex| self.process(place).is_recorded;
        let is_released =
            |homes| each(homes).all(has_change) && each(homes & self.running()).any(is_recorded);
        if self.promise.awaits_copies && homes.is_some_and(is_released) {
            self.promise.awaits_copies = false;
            self.promise.secure();
        }
        for place in each(self.running()) {
            if self.process(place).is_durable {
                self.at(place).0.is_durable = false;
                self.promise.secure();
            }
        }
        Ok(())
    }

    /// Makes the last state one that must come back, if the disks have it.
    fn raise_promise(&mut self, config: &Config, cluster: &Cluster) {
        let working = places(|it| cluster.living & bit(it) != 0 && !self.process(it).is_full);
        let has_change = |place: NodeIndex| self.nodes[place].disk.x == Some(Version::New);
        let is_change = self.promise.last == Some(Version::New);
        let has_recorded =
            |place: NodeIndex| self.nodes[place].disk.manifest.epoch == cluster.view.epoch;
        let is_known = is_change && each(cluster.members()).all(has_recorded);
        let is_on_both = is_known && each(cluster.homes()).all(has_change);
        let is_on_one = is_change && each(cluster.homes() & working).any(has_change);
        let are_quiescent = each(working).all(|it| self.is_quiescent(it));
        // An old copy is detected only once the other manifests have recorded the change.
        let is_everywhere =
            are_quiescent && working.count_ones() > 1 || is_on_both && !config.has_copies;
        // A hung disk cannot warn the next start that it lacks the change.
        if is_everywhere || are_quiescent && is_on_one && !config.hangs {
            self.promise.secure();
        } else if are_quiescent && is_on_one {
            self.promise.secure_with_all_stores();
        }
    }
}

pub(super) fn places(holds: impl Fn(NodeIndex) -> bool) -> NodeSet {
    (0..NODES).filter(|place| holds(*place)).map(bit).sum()
}
