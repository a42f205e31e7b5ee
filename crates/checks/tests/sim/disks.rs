//! The simulated disks of the nodes, and their writer threads. A disk lags, may be full or hang,
//! and loses the tail that was not fsynced. A replaced store stays as a previous store until a
//! durable manifest supersedes it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use statekeeper_protocol::durability::{
    Checkpoint, CommitGate, Compaction, Effect, Input, Manifest, StoreInfo, StoreSummary, ValueGc,
};
use statekeeper_protocol::engine::{CheckpointEnd, FileUses, RecoveredRecords};
use statekeeper_protocol::types::{DurableSince, Epoch, NodeName, StoreId};
use statekeeper_protocol::{SHARDS, membership, shard};

use super::cluster::{Cluster, Event};
use super::commits::RunningCommit;
use super::invariants::HungDisks;
use super::log::{Batch, Entry, check_last_patch, check_patches, last_manifest, recovered};
use super::network::Place;
use super::values::ValueFiles;
use super::workflows::{NodeEvent, ShutdownStep};

/// A log with this many entries is compacted.
const COMPACT_AT: usize = 60;

/// How often a writer that hangs looks whether its disk works again, in milliseconds.
const HUNG_POLL_MS: u64 = 100;

/// The store at one place.
#[derive(Clone, Debug)]
pub struct Disk {
    pub id: StoreId,
    log: Vec<Entry>,
    /// How many entries survive a power loss.
    synced: usize,
    /// The logs of the previous stores that have records. No node reads stores that were set aside,
    /// so those are dropped here.
    previous: Vec<Vec<Entry>>,
    pub values: ValueFiles,
    pub is_full: bool,
    has_failed_checkpoint: bool,
    /// The longest duration of a step of the writer.
    pub lag: u64,
    /// The incarnation whose checkpoint was fsynced last, and when that checkpoint began.
    pub complete: (u64, u64),
}

impl Disk {
    pub fn new(id: StoreId) -> Self {
        Self {
            id,
            log: Vec::new(),
            synced: 0,
            previous: Vec::new(),
            values: ValueFiles::default(),
            is_full: false,
            has_failed_checkpoint: false,
            lag: 5,
            complete: (0, 0),
        }
    }

    /// Loses some of the entries that are not fsynced.
    pub fn lose_power(&mut self, random: u64) {
        let unsynced = (self.log.len() - self.synced) as u64;
        self.log
            .truncate(self.synced + (random % (unsynced + 1)) as usize);
    }

    pub(super) fn fsync(&mut self) {
        self.synced = self.log.len();
    }

    /// Opens the store, and returns what a process finds in it.
    pub fn open(&mut self) -> StoreInfo {
        self.synced = self.log.len();
        self.values.close();
        StoreInfo::new(self.id, self.found())
    }

    /// The last manifest that is fsynced.
    pub fn manifest(&self) -> Option<&Manifest> {
        last_manifest(&self.log[..self.synced])
    }

    /// Whether this store shows that the other one is an old copy.
    pub fn exposes(&self, other: &Self) -> bool {
        let changes = other.manifest().map_or(0, |manifest| manifest.changes);
        let mut entries = self.manifest().into_iter().flat_map(|it| &it.entries);
        entries.any(|entry| {
            entry.store == Some(other.id) && !entry.was_marked_failed && entry.changes > changes
        })
    }

    /// Begins a new store with that manifest.
    fn replace(&mut self, manifest: Manifest, sets_aside: bool) {
        let old = std::mem::replace(&mut self.log, vec![Entry::Manifest(manifest)]);
        if old.iter().any(Entry::is_record) {
            self.previous.push(old);
            self.values.link_to_previous();
        }
        self.previous.retain(|_| !sets_aside);
        (self.synced, self.has_failed_checkpoint) = (1, false);
    }

    /// The records and stubs in the log of the current store.
    pub fn records(&self) -> impl Iterator<Item = &[u8]> {
        self.log.iter().filter_map(|entry| match entry {
            Entry::Record(.., data) => Some(&data[..]),
            Entry::Window(..) | Entry::Patch(..) | Entry::Removal(_) | Entry::Manifest(_) => None,
        })
    }

    fn found(&self) -> StoreSummary {
        let purged =
            |log: &Vec<Entry>| last_manifest(log).map_or(Epoch(0), |manifest| manifest.purged);
        let entries = self.log.iter().chain(self.previous.iter().flatten());
        let generations = entries.filter_map(Entry::generation);
        StoreSummary {
            manifest: last_manifest(&self.log).cloned().unwrap_or_default(),
            generation: generations.max().unwrap_or(Epoch(0)),
            has_records: self.log.iter().any(Entry::is_record),
            has_failed_checkpoint: self.has_failed_checkpoint,
            previous: self.previous.iter().map(purged).min(),
            ..StoreSummary::default()
        }
    }
}

/// The state of the thread that writes the disk of a process.
#[derive(Debug, Default)]
pub struct Writer {
    orders: VecDeque<Effect>,
    in_progress: Option<RunningCheckpoint>,
    last_checkpoint: Option<Checkpoint>,
    pub(super) commit_gate: CommitGate,
    /// The shards that want a commit.
    pub(super) wants_commit: BTreeSet<usize>,
    pub(super) commit: Option<RunningCommit>,
    /// The manifest of the new store, and whether the old records are set aside.
    to_clear: Option<(Manifest, bool)>,
    /// The compaction in progress, and its first entry.
    compaction: Option<(Compaction, usize)>,
    pub(super) has_records: bool,
    recovered: Vec<RecoveredRecords>,
    /// The recovered records of each previous store.
    previous: Vec<Vec<RecoveredRecords>>,
    /// Whether the shards wait for the records of the previous stores.
    owes_cache: bool,
    pub value_gc: ValueGc,
    /// The uses of the value files that each shard has reported at the end of the checkpoint.
    file_uses: [Option<FileUses>; SHARDS],
    pub(super) is_scheduled: bool,
    /// Until then the thread is blocked in its next step.
    pub hangs_until: u64,
}

impl Writer {
    /// Whether a checkpoint or a commit is in progress.
    pub fn is_checkpointing(&self) -> bool {
        self.in_progress.is_some() || self.commit.is_some()
    }

    /// Drops the records that an incarnation has read, since it has ended.
    pub fn end_incarnation(&mut self) {
        self.commit_gate.close();
        self.recovered.clear();
        self.previous.clear();
    }
}

/// A checkpoint in progress.
#[derive(Debug)]
struct RunningCheckpoint {
    checkpoint: Checkpoint,
    began: u64,
    /// The shards that have begun the checkpoint, and the outcome of each that has finished.
    shards: BTreeMap<usize, Option<CheckpointEnd>>,
    /// Whether the manifest is written, and only the fsync is left.
    has_manifest: bool,
}

impl Cluster {
    /// Executes an effect of the durability protocol.
    pub(super) fn interpret_disks(&mut self, p: u64, effect: Effect) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        match effect {
            Effect::Read | Effect::Clear { .. } | Effect::Checkpoint(_) => {
                if matches!(effect, Effect::Checkpoint(_)) {
                    // A paused process still learns of closed links, and may then request one.
                    let runs_at = self.now.max(process.paused_until);
                    self.checker.hung_disks.checkpoint_begins(p, runs_at);
                }
                let has_cache = matches!(
                    effect,
                    Effect::Clear {
                        sets_aside: false,
                        ..
                    }
                ) && process.writer.recovered.is_empty();
                process.writer.owes_cache |= has_cache;
                process.writer.orders.push_back(effect);
                let is_idle = !std::mem::replace(&mut process.writer.is_scheduled, true);
                if has_cache {
                    self.tell_shards(p, &shard::Input::AwaitCache);
                }
                if is_idle {
                    // The inputs that the membership gave the shards earlier arrive first.
                    self.pass(p, Event::Disk(p));
                }
            }
            Effect::Restore {
                has_disk,
                has_previous,
                has_memory,
                off_disk,
            } => {
                let mut recovered = std::mem::take(&mut process.writer.recovered);
                recovered.retain(|_| has_disk);
                recovered.resize(SHARDS, RecoveredRecords::default());
                let previous = std::mem::take(&mut process.writer.previous);
                for previous in previous.into_iter().filter(|_| has_previous) {
                    let both = recovered.iter_mut().zip(previous);
                    both.for_each(|(records, previous)| records.merge(previous));
                    self.count("previous stores merged");
                }
                for (at, records) in recovered.into_iter().enumerate() {
                    let records = Box::new(records.for_shard(&off_disk, has_memory));
                    self.tell_shard(p, at, shard::Input::Restore(records));
                }
                self.count(match (has_disk, has_memory) {
                    (_, true) => "survivors that recover from disks",
                    (true, false) => "stores that count",
                    (false, false) => "stores that do not count",
                });
            }
            Effect::Recorded(epoch) => self.tell_shards(p, &shard::Input::Recorded(epoch)),
            Effect::Purged(epoch) => self.tell_shards(p, &shard::Input::Purged(epoch)),
            Effect::Durable(is_on_disk) if self.plan.has_workflows => {
                self.on_durable(p, is_on_disk)
            }
            Effect::Durable(is_on_disk) => process.is_durable = Some(is_on_disk),
            Effect::Stalled => {
                let disk = self.disks.entry(process.place);
                disk.and_modify(|disk| disk.has_failed_checkpoint = true);
                self.count("stalled disks");
            }
            Effect::AwaitDrained if self.plan.has_workflows => {
                self.after_on(p, 0, NodeEvent::Shutdown(ShutdownStep::Drain));
            }
            Effect::End(mode) if self.plan.has_workflows => {
                self.after_on(p, 0, NodeEvent::Shutdown(ShutdownStep::End(mode)));
            }
            Effect::AwaitDrained | Effect::End(_) => {
                self.checker.violate("a node stops without being asked to")
            }
        }
    }

    /// Lets a node with a failed disk step out, in a run without memory budgets. The workflows need
    /// a hung disk to stay, since they check that it keeps no node from joining.
    pub(super) fn report_capacity(&mut self, p: u64) {
        let Some(process) = self.processes.get(&p).filter(|_| self.plan.has_disks) else {
            return;
        };
        let must_stay = self.plan.has_workflows && process.writer.hangs_until > self.now;
        let processes = self.processes.values();
        let capacity = membership::Input::Capacity {
            epoch: process.members.view().epoch,
            has_capacity: !self.plan.has_budgets && !must_stay,
            stepped_out: processes.filter(|it| it.members.has_stepped_out()).count(),
        };
        self.members(p, capacity);
    }

    /// Answers a probe of a node that has stepped out.
    pub(super) fn probe_disk(&mut self, p: u64) {
        let process = &self.processes[&p];
        let is_good = !self.disks[&process.place].is_full && process.writer.hangs_until <= self.now;
        self.count("disks probed");
        self.members(p, membership::Input::DiskProbed(is_good));
    }

    /// Takes one step of the writer.
    pub(super) fn write_disk(&mut self, p: u64) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        if process.writer.hangs_until > self.now {
            return self.after(HUNG_POLL_MS, Event::Disk(p));
        }
        let place = process.place;
        let writer = &mut process.writer;
        let answer = if writer.commit.is_some() {
            self.continue_commit(p, place)
        } else if writer.in_progress.is_some() {
            self.continue_checkpoint(p, place)
        } else if let Some(order) = writer.orders.pop_front() {
            self.begin_order(p, place, order)
        } else if !writer.wants_commit.is_empty() {
            self.begin_commit(p)
        } else {
            return writer.is_scheduled = false;
        };
        if let Some(answer) = answer {
            if matches!(answer, Input::Written(_) | Input::NotWritten) {
                self.checker.hung_disks.checkpoint_ends(p);
            }
            self.members(p, membership::Input::Disk(answer));
        }
        let Some(process) = self.processes.get(&p) else {
            return;
        };
        let lag = self.rng.between(0, self.disks[&place].lag + 1);
        let delay = lag.max(process.passed.saturating_sub(self.now) + 1);
        self.after(delay, Event::Disk(p));
    }

    /// How a durable call of that process begins now: see `runtime/client/durable.rs`.
    pub(super) fn durable_since(&self, p: u64) -> DurableSince {
        let process = &self.processes[&p];
        let disks = process.members.disk_progress(process.clock(self.now));
        DurableSince::of(&process.node.conditions, &disks)
    }

    /// Whether the reply to a durable call, which that process has now, needs a sync round.
    pub(super) fn needs_sync_round(&mut self, p: u64, since: DurableSince) -> bool {
        let needs = since.needs_sync_round(&self.processes[&p].node.conditions);
        if !needs {
            self.count("replies that are durable by copies");
        }
        needs
    }

    /// The members whose disks that process knows to be marked failed.
    pub(super) fn failed_disks(&self, p: u64) -> Vec<NodeName> {
        let process = &self.processes[&p];
        let statuses = process.members.disk_progress(process.clock(self.now));
        let failed = statuses.into_iter().filter(|it| it.is_failed);
        failed.map(|it| it.node).collect()
    }

    /// Checks that a member has marked its disk failed, if that has hung for long enough.
    pub(super) fn check_hung_disk(&mut self, p: u64) {
        let is_due = self.checker.hung_disks.is_due(p, self.now);
        let Some(process) = self.processes.get(&p).filter(|_| is_due) else {
            return;
        };
        let mut statuses = process.members.disk_progress(process.clock(self.now));
        statuses.retain(|it| it.node == process.id().name && it.behind.is_some());
        if let Some(own) = statuses.pop() {
            self.count("ticks with a failed disk");
            self.checker.judge(HungDisks::reports(p, own.is_failed));
        }
    }

    /// Executes the orders that a leaving process has given its writer, and gives the last
    /// checkpoint the final manifest. A disk that hangs gets neither.
    pub(super) fn finish_writes(&mut self, p: u64) {
        while let Some(process) = self.processes.get_mut(&p) {
            let (place, writer) = (process.place, &mut process.writer);
            if writer.hangs_until > self.now {
                writer.last_checkpoint = None;
                return self.checker.effects.memory_is_lost(self.now);
            } else if writer.commit.is_some() {
                self.continue_commit(p, place);
            } else if writer.in_progress.is_some() {
                self.continue_checkpoint(p, place);
            } else if let Some(order) = writer.orders.pop_front() {
                self.begin_order(p, place, order);
            } else {
                let members = &process.members;
                if let (Some(last), Some(manifest)) =
                    (&mut writer.last_checkpoint, members.manifest())
                {
                    (last.incarnation, last.manifest) =
                        (members.me().id.incarnation, manifest.clone());
                }
                return;
            }
        }
    }

    /// Writes the last checkpoint of a leaving process.
    pub(super) fn close_disk(&mut self, p: u64) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        let (place, last) = (process.place, process.writer.last_checkpoint.take());
        let Some(mut checkpoint) = last else { return };
        let recorded = self.disks[&place]
            .manifest()
            .map_or(0, |manifest| manifest.changes);
        (checkpoint.number, checkpoint.manifest.changes) = (
            checkpoint.number + 1,
            checkpoint.manifest.changes.max(recorded),
        );
        let mut answer = self.begin_order(p, place, Effect::Checkpoint(Box::new(checkpoint)));
        while answer.is_none() {
            answer = self.continue_checkpoint(p, place);
        }
    }

    fn begin_order(&mut self, p: u64, place: Place, order: Effect) -> Option<Input> {
        let is_checkpoint = matches!(order, Effect::Checkpoint(_));
        let answer = self.carry_out(p, place, order);
        let (writer, disk) = (&mut self.processes.get_mut(&p)?.writer, &self.disks[&place]);
        if is_checkpoint && std::mem::take(&mut writer.owes_cache) {
            let cluster_of = |log: &[Entry]| Some(last_manifest(log)?.view_id()?.cluster);
            let is_own = |log: &&Vec<Entry>| cluster_of(log) == cluster_of(&disk.log);
            let mut caches = vec![RecoveredRecords::default(); SHARDS];
            for log in disk
                .previous
                .iter()
                .filter(is_own)
                .filter(|_| writer.to_clear.is_none())
            {
                self.checker.judge(check_patches(log));
                caches
                    .iter_mut()
                    .zip(recovered(log))
                    .for_each(|(all, own)| all.add(own));
            }
            for (at, cache) in caches.into_iter().enumerate() {
                self.tell_shard(p, at, shard::Input::Cache(Box::new(cache)));
            }
            self.count("stores reused");
        }
        answer
    }

    fn carry_out(&mut self, p: u64, place: Place, order: Effect) -> Option<Input> {
        let (writer, disk) = (
            &mut self.processes.get_mut(&p)?.writer,
            self.disks.get_mut(&place)?,
        );
        if !matches!(order, Effect::Checkpoint(_)) {
            writer.commit_gate.close();
        }
        if let Effect::Clear {
            manifest,
            sets_aside,
        } = &order
        {
            let was_aside = writer.to_clear.as_ref().is_some_and(|(_, it)| *it);
            writer.to_clear = Some(((**manifest).clone(), *sets_aside || was_aside));
        }
        if let Some((manifest, sets_aside)) = writer.to_clear.take_if(|_| !disk.is_full) {
            disk.replace(manifest, sets_aside);
            (writer.compaction, writer.value_gc) = Default::default();
        }
        if matches!(order, Effect::Read) {
            writer.value_gc = ValueGc::default();
            disk.values.link_from_previous();
            disk.synced = disk.log.len();
            // A full disk still has the old store, and is read as if that were replaced.
            let mut read = disk.clone();
            if let Some((manifest, _)) = writer.to_clear.clone() {
                read.replace(manifest, false);
                read.has_failed_checkpoint = true;
            }
            for log in read.previous.iter().chain([&read.log]) {
                self.checker.judge(check_patches(log));
            }
            writer.recovered = recovered(&read.log);
            writer.previous = read.previous.iter().map(|log| recovered(log)).collect();
            return Some(Input::Read(Some(Box::new(read.found()))));
        }
        let Effect::Checkpoint(checkpoint) = order else {
            return None;
        };
        writer.last_checkpoint = Some((*checkpoint).clone());
        writer.wants_commit.clear();
        if disk.is_full {
            writer.commit_gate.close();
            disk.has_failed_checkpoint = true;
            return Some(Input::NotWritten);
        }
        if writer.compaction.is_none() && disk.log.len() >= COMPACT_AT {
            writer.value_gc.begin_compaction();
            writer.compaction = Some((Compaction::begin(checkpoint.number, false), disk.log.len()));
        }
        writer.in_progress = Some(RunningCheckpoint {
            checkpoint: *checkpoint,
            began: self.now,
            shards: BTreeMap::new(),
            has_manifest: false,
        });
        None
    }

    /// Lets one shard fill one batch, or writes the manifest, or fsyncs.
    fn continue_checkpoint(&mut self, p: u64, place: Place) -> Option<Input> {
        let (process, disk) = (self.processes.get_mut(&p)?, self.disks.get_mut(&place)?);
        let writer = &mut process.writer;
        let mut in_progress = writer.in_progress.take()?;
        if disk.is_full {
            writer.commit_gate.close();
            disk.has_failed_checkpoint = true;
            return Some(Input::NotWritten);
        }
        let RunningCheckpoint {
            checkpoint, shards, ..
        } = &mut in_progress;
        if let Some(at) = (0..SHARDS).find(|at| shards.get(at).is_none_or(Option::is_none)) {
            let (shard, mut batch) = (&mut process.shards[at].shard, Batch::default());
            if !shards.contains_key(&at) {
                shard.begin_checkpoint(
                    checkpoint,
                    writer.compaction.map(|(compaction, _)| compaction.walk()),
                );
            }
            if !shard.engine().is_checkpointing(checkpoint.number) {
                writer.commit_gate.close();
                return Some(Input::NotWritten);
            }
            shards.insert(at, shard.copy_next(&mut batch));
            writer.file_uses[at] = shard.file_uses();
            writer.in_progress = Some(in_progress);
            if let Some(entry) = batch.finish(shard) {
                writer.has_records = true;
                self.append_entry(place, entry);
            }
            return None;
        }
        let ends: Vec<CheckpointEnd> = shards.values().flatten().copied().collect();
        let holds = ends.iter().any(|end| end.oldest_held.is_some());
        let written = checkpoint.written(writer.has_records, holds);
        if !std::mem::replace(&mut in_progress.has_manifest, true) {
            disk.log.push(Entry::Manifest(written.manifest));
            writer.in_progress = Some(in_progress);
            return None;
        }
        disk.has_failed_checkpoint = false;
        disk.previous
            .retain(|_| !written.manifest.supersedes_previous());
        if disk.previous.is_empty() {
            disk.values.drop_previous();
        }
        let closed = disk.values.closed().into_keys();
        writer
            .value_gc
            .on_checkpoint(closed, writer.file_uses.iter().map(Option::as_ref));
        let has_ended = |(compaction, _): &mut (Compaction, usize)| {
            compaction.ends_with(in_progress.checkpoint.number, &ends)
        };
        let compacted = writer.compaction.take_if(has_ended);
        disk.log.drain(..compacted.map_or(0, |(_, first)| first));
        (disk.synced, disk.complete) = (
            disk.log.len(),
            (in_progress.checkpoint.incarnation, in_progress.began),
        );
        writer.has_records = false;
        let durable = Arc::new(in_progress.checkpoint.clone());
        writer.commit_gate.on_written(durable, &written);
        for at in (0..SHARDS).filter(|at| ends[*at].is_awaited) {
            self.tell_shard(p, at, shard::Input::Written(in_progress.checkpoint.number));
        }
        if compacted.is_some() {
            self.checker.judge(check_patches(&self.disks[&place].log));
            self.count("compactions");
            self.delete_value_files(p);
        }
        Some(Input::Written(Box::new(written)))
    }

    pub(super) fn append_entry(&mut self, place: Place, entry: Entry) {
        match &entry {
            Entry::Window(..) => self.count("windows written alone"),
            Entry::Patch(..) => self.count("patches written"),
            Entry::Record(..) | Entry::Removal(_) | Entry::Manifest(_) => {}
        }
        let log = &mut self.disks.get_mut(&place).expect("it has a disk").log;
        log.push(entry);
        self.checker.judge(check_last_patch(log));
    }
}
