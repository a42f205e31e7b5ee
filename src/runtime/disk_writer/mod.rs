//! The writer thread, which does all writes and fsyncs of a node's store, so that no actor blocks
//! on disk I/O.
//!
//! ```text
//!   membership ── checkpoint ──▶ ┌────────┐ ── a job with an empty batch ──▶ shards
//!   shard ─────── commit ──────▶ │ writer │ ◀─ the job, with its records ───
//!   membership ◀─ written ────── └────────┘ ── batches, fsync ──▶ store
//! ```
//! At most one checkpoint is requested at a time, and the shards share a request for a commit. So
//! the command queue stays short, and each shard has one batch.
//!
//! | file | job |
//! | --- | --- |
//! | `checkpoint_job.rs`, `batches.rs` | fill the batches, and write them |
//! | `commit_requests.rs`, `commits.rs` | collect the requests for a group commit, and make it |
//! | `load.rs` | reads the stores for a cold start |
//! | `offload.rs`, `reader.rs` | write value files, and read them |
//! | `rewrites.rs` | serves erasures |
//! | `checks.rs`, `scrub.rs` | check the disk, and pace that |
//! | `state.rs`, `sync_times.rs` | what the other tasks know about disks, and the times of fsyncs |
//! | `faults.rs` | the faults of tests |

mod batches;
pub(crate) mod checkpoint_job;
mod checks;
mod commit_requests;
mod commits;
mod faults;
mod load;
mod offload;
pub(crate) mod read_stats;
mod reader;
pub(crate) mod rewrites;
mod scrub;
pub(crate) mod state;
pub(crate) mod sync_times;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, Instant};

use smol_str::SmolStr;
use tokio::sync::{oneshot, watch};

use crate::log::{info, warn};
use crate::protocol::SHARDS;
use crate::protocol::defect::Planted;
use crate::protocol::durability::{
    Checkpoint, CheckpointResult, CommitGate, Compaction, Input, Manifest, Rewrite, ValueGc,
};
use crate::protocol::engine::{CheckpointEnd, ReadPriority};
use crate::protocol::stub::Stub;
use crate::protocol::types::{Key, NodeName};
use crate::storage::{
    Damage, Error, RefusedMarker, Store, WriteBatch, listed, old_stores, rescue, unused_stores,
};
use crate::util::advice::{FREE_DISK_SPACE, for_io_error, move_aside};
use crate::util::sync::lock;
use crate::vitals::LoadCounts;

use self::checkpoint_job::JobKind;
use self::commit_requests::CommitRequests;
use self::read_stats::ReadStats;
use self::reader::{ReaderPool, ValueReader};
use self::rewrites::{RewriteProgress, Rewrites};
use self::sync_times::SyncTimes;
use super::inbox::Inbox;
use super::inbox::messages::{ToDisks, ToMembers, ValueWrite};
use super::report::cluster_log::TARGET;
use super::shard::handle::ShardHandle;

/// How long a manifest may wait that has only new counters of the other members. This is less than
/// the interval of regular checkpoints, so the next of those writes it.
const COUNTERS_DELAY: Duration = Duration::from_millis(300);

/// The bytes that a checkpoint compacts, since commits wait for them. Under load it compacts
/// twice the changes since the checkpoint before, so that the compaction outruns them.
const COMPACTED_BYTES_MIN: u64 = 1 << 20;

/// A command for the writer thread.
pub(crate) enum WriterCommand {
    Read,
    /// Replaces the store by one that contains only this manifest: see [`Store::replace`]. This is
    /// retried before each checkpoint until it succeeds.
    Clear {
        manifest: Box<Manifest>,
        sets_aside: bool,
    },
    /// Reads the previous stores after the next `Clear`, and gives each shard its cache.
    LoadCache,
    Checkpoint(Box<Checkpoint>),
    /// Makes a commit for the shards that have [asked](DiskWriter::want_commit).
    Commit,
    /// Finds out whether a failed disk works again.
    Probe,
    /// Writes these records of the shard with this index to a value file. A shard has at most one
    /// such command under way.
    Offload(usize, Vec<ValueWrite>),
    /// The incarnation has ended, and its memory is gone. No final checkpoint is due until the next
    /// one is a member.
    Detach,
    /// Rewrites the log, and each value file with obsolete bytes. The map has the bytes of the
    /// current snapshots in each file.
    Rewrite(BTreeMap<u32, u64>, watch::Sender<RewriteProgress>),
    /// The incarnation and the manifest for the final checkpoint. A slow disk may have received no
    /// checkpoint in the last view, or even in this incarnation.
    FinalManifest {
        incarnation: u64,
        manifest: Box<Manifest>,
    },
    /// Ends the thread. The reply says whether the final checkpoint was written, if there was one
    /// to write.
    End(FinalAction, oneshot::Sender<bool>),
}

/// What the writer thread does before it exits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FinalAction {
    /// Write all dirty records, and close the store.
    Close,
    /// Do the same, and set the records aside, because the node has left its cluster. The other
    /// members' disks may not have these records yet.
    SetAside,
    /// Write nothing more.
    Nothing,
}

/// The handle of the writer thread.
#[derive(Debug)]
pub(crate) struct DiskWriter {
    commands: Sender<WriterCommand>,
    commit_requests: Arc<CommitRequests>,
    gauges: Arc<Gauges>,
    refused_marker: Arc<RefusedMarker>,
    reader: Arc<ValueReader>,
    readers: ReaderPool,
    /// The store directory, `NAME.disk`.
    disk: PathBuf,
    bytes_max: u64,
}

/// The status of the value files, for the shards and the alarms.
#[derive(Clone, Debug, Default)]
pub(crate) struct ValueStatus {
    /// How many more bytes may be offloaded. None before the first checkpoint.
    pub(crate) capacity: Option<u64>,
    /// The error of the last write, if it has failed.
    pub(crate) error: Option<String>,
    /// The files whose stubs must move.
    pub(crate) to_clean: Vec<u32>,
}

/// The state that the writer thread shares with other threads.
#[derive(Debug, Default)]
struct Gauges {
    bytes: AtomicU64,
    capacity: AtomicU64,
    /// Why the last checkpoint failed.
    trouble: Mutex<Option<DiskTrouble>>,
    /// See [`Manifest::types`].
    types: Mutex<Vec<SmolStr>>,
    values: Mutex<ValueStatus>,
    sync_times: Mutex<SyncTimes>,
    /// The latest damage in the log, and when it was found.
    last_damage: Mutex<Option<(Instant, Damage)>>,
    /// How often the store was replaced. A cache of an earlier store is void.
    replacements: AtomicU64,
    /// Whether a test has simulated a power loss.
    is_off: AtomicBool,
}

/// Why a disk accepts no writes, and what to do.
#[derive(Clone, Debug)]
pub(crate) struct DiskTrouble {
    pub(crate) cause: String,
    pub(crate) remedy: String,
}

impl DiskWriter {
    /// Starts the writer thread for a store and its latest manifest. `drive` has the shard with
    /// that index handle its inbox.
    pub(crate) fn start(
        node: NodeName,
        (store, manifest): (Store, Manifest),
        (shards, drive): (Vec<Arc<ShardHandle>>, impl Fn(usize) + Send + 'static),
        members: Arc<Inbox<ToMembers>>,
    ) -> std::io::Result<Self> {
        let (commands, received) = channel();
        let to_thread = commands.clone();
        let wake = move || _ = to_thread.send(WriterCommand::Commit);
        let commit_requests = Arc::new(CommitRequests::new(wake));
        let gauges = Arc::new(Gauges {
            bytes: store.bytes().into(),
            types: manifest.types.clone().into(),
            capacity: store.capacity().into(),
            last_damage: store
                .damage()
                .last()
                .map(|damage| (Instant::now(), damage.clone()))
                .into(),
            ..Gauges::default()
        });
        let (refused_marker, disk) = (store.refused_marker(), store.store_dir().dir().to_owned());
        let bytes_max = store.limit().0;
        let reader = Arc::new(ValueReader::new(node.clone(), store.dir().to_owned()));
        let thread = WriterThread {
            node,
            reader: Arc::clone(&reader),
            value_gc: ValueGc::default(),
            truncated: BTreeSet::new(),
            owes_cache: false,
            logged: store.damage().to_vec(),
            store,
            manifest,
            shards,
            drive: Box::new(drive),
            manifest_written: None,
            members,
            gauges: Arc::clone(&gauges),
            last_checkpoint: None,
            commit_requests: Arc::downgrade(&commit_requests),
            commit_gate: CommitGate::default(),
            commit_shards: 0,
            is_attached: false,
            to_clear: None,
            unwritten: VecDeque::new(),
            spare: Vec::new(),
            has_records: false,
            compaction: None,
            live_bytes: u64::MAX,
            rewrites: Rewrites::default(),
            lacks_records: false,
            changed_bytes: 0,
            scrub: scrub::Scrub::default(),
            is_damaged: false,
        };
        let named = std::thread::Builder::new().name("statekeeper-disk".to_owned());
        named.spawn(move || thread.run(&received))?;
        Ok(Self {
            commands,
            commit_requests,
            gauges,
            refused_marker,
            reader,
            readers: ReaderPool::default(),
            disk,
            bytes_max,
        })
    }

    /// Sends a command to the thread. The command is dropped if the thread has ended.
    pub(crate) fn send(&self, send: WriterCommand) {
        if matches!(send, WriterCommand::Checkpoint(_)) {
            self.refused_marker.expect_checkpoint();
        }
        let _ = self.commands.send(send);
    }

    /// Asks for a commit for the shard with this index. This never blocks.
    pub(crate) fn want_commit(&self, shard: usize) {
        self.commit_requests.add(shard);
    }

    /// Reads the snapshot of a stub, and passes it to the shard. This never blocks.
    pub(crate) fn load(&self, shard: &Arc<ShardHandle>, load: (Key, Stub), priority: ReadPriority) {
        self.readers.load(&self.reader, shard, load, priority);
    }

    /// Reads the snapshots that the shard moves, and passes them to it. This never blocks.
    pub(crate) fn read_to_clean(&self, shard: &Arc<ShardHandle>, stubs: Vec<(Key, Stub)>) {
        self.readers
            .read_to_clean(&self.reader, (Arc::clone(shard), stubs));
    }

    pub(crate) fn read_stats(&self) -> MutexGuard<'_, ReadStats> {
        lock(&self.reader.stats)
    }

    pub(crate) fn load_counts(&self) -> LoadCounts {
        self.read_stats().counts.clone()
    }

    /// See [`SyncTimes::latency`].
    pub(crate) fn sync_latency(&self) -> Duration {
        lock(&self.gauges.sync_times).latency(Instant::now())
    }

    pub(crate) fn values(&self) -> ValueStatus {
        lock(&self.gauges.values).clone()
    }

    /// Marks the store as lacking changes, because its checkpoint has stalled. The next complete
    /// checkpoint removes the marker. This never blocks.
    pub(crate) fn mark_stalled(&self) {
        if !self.gauges.is_off.load(Relaxed) {
            self.refused_marker.mark_stalled();
        }
    }

    /// The stores with records that an empty cluster would leave unused. This reads some
    /// directories, and at most 1 MiB of each store.
    pub(crate) fn unused_stores(&self) -> Vec<PathBuf> {
        unused_stores(&self.disk)
    }

    pub(crate) fn store_dir(&self) -> &Path {
        &self.disk
    }

    pub(crate) fn reader(&self) -> Arc<ValueReader> {
        Arc::clone(&self.reader)
    }

    /// The size of the store in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.gauges.bytes.load(Relaxed)
    }

    /// The size that the store can reach, as of the last checkpoint.
    pub(crate) fn capacity(&self) -> u64 {
        self.gauges.capacity.load(Relaxed)
    }

    /// The size limit of the store in bytes.
    pub(crate) fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// The error of the last checkpoint, if it failed.
    pub(crate) fn trouble(&self) -> Option<DiskTrouble> {
        lock(&self.gauges.trouble).clone()
    }

    pub(crate) fn last_damage(&self) -> Option<(Instant, Damage)> {
        lock(&self.gauges.last_damage).clone()
    }

    /// The names of all actor types in the store's manifest.
    pub(crate) fn types(&self) -> Vec<SmolStr> {
        lock(&self.gauges.types).clone()
    }

    /// For tests: simulates a power loss. Nothing reaches the disk from now on.
    pub(crate) fn simulate_power_loss(&self) {
        self.gauges.is_off.store(true, Relaxed);
    }
}

/// Logs a damaged file of a store that is used despite the damage.
pub(crate) fn log_damage(node: &NodeName, damage: &Damage) {
    warn!(target: TARGET, %node, "{damage}: this node reads all records that are intact, and other nodes may have the rest; check this disk");
}

struct WriterThread {
    node: NodeName,
    store: Store,
    /// The latest manifest in the store.
    manifest: Manifest,
    /// When this process last wrote a manifest.
    manifest_written: Option<Instant>,
    shards: Vec<Arc<ShardHandle>>,
    drive: Box<dyn Fn(usize) + Send>,
    members: Arc<Inbox<ToMembers>>,
    gauges: Arc<Gauges>,
    last_checkpoint: Option<Box<Checkpoint>>,
    /// A strong reference would keep the thread's own channel open.
    commit_requests: Weak<CommitRequests>,
    commit_gate: CommitGate,
    /// How many shards have shared the last commit.
    commit_shards: usize,
    /// Whether the shards have memory that belongs on the disk.
    is_attached: bool,
    /// The manifest of a [`WriterCommand::Clear`] that has not succeeded yet, and whether to set
    /// the records aside.
    to_clear: Option<(Box<Manifest>, bool)>,
    /// Batches that could not be written yet. They must stay in order, or old versions would
    /// overwrite newer ones.
    unwritten: VecDeque<WriteBatch>,
    spare: Vec<WriteBatch>,
    /// Whether records were written since the last manifest.
    has_records: bool,
    compaction: Option<Compaction>,
    /// About how many bytes the records of the last checkpoint would take in a compacted log.
    live_bytes: u64,
    rewrites: Rewrites,
    /// Whether the next checkpoint must write all records.
    lacks_records: bool,
    /// About how many bytes were written since the last checkpoint began, without those of a
    /// compaction.
    changed_bytes: u64,
    scrub: scrub::Scrub,
    /// Whether the scrub has found damage, and no compaction has begun since.
    is_damaged: bool,
    /// The damage that was already logged.
    logged: Vec<Damage>,
    reader: Arc<ValueReader>,
    value_gc: ValueGc,
    /// The value files that were missing or too short at the last check.
    truncated: BTreeSet<u32>,
    /// Whether the shards wait for their caches.
    owes_cache: bool,
}

impl WriterThread {
    fn run(mut self, commands: &Receiver<WriterCommand>) {
        let mut queued = None;
        while let Some(command) = queued.take().or_else(|| commands.recv().ok()) {
            let answer = match command {
                WriterCommand::End(last, reply_tx) => {
                    let is_done = self.end(last);
                    // Unlock the store first: the next node may open it as soon as the reply
                    // arrives.
                    drop(self);
                    let _ = reply_tx.send(is_done);
                    return;
                }
                _ if self.gauges.is_off.load(Relaxed) => continue,
                WriterCommand::Clear {
                    manifest,
                    sets_aside,
                } => {
                    let was_to_be = self.to_clear.as_ref().is_some_and(|(_, aside)| *aside);
                    self.to_clear = Some((manifest, sets_aside || was_to_be));
                    self.is_attached = true;
                    self.commit_gate.close();
                    continue;
                }
                WriterCommand::LoadCache => {
                    self.owes_cache = true;
                    continue;
                }
                WriterCommand::Offload(shard, records) => {
                    queued = self.offload(shard, records, commands);
                    continue;
                }
                WriterCommand::Rewrite(current_bytes, progress) => {
                    let files = self.store.values().close_and_find_obsolete(&current_bytes);
                    self.rewrites.begin(files, progress);
                    continue;
                }
                WriterCommand::Detach => {
                    self.is_attached = false;
                    self.commit_gate.close();
                    continue;
                }
                WriterCommand::FinalManifest {
                    incarnation,
                    manifest,
                } => {
                    if let Some(checkpoint) = &mut self.last_checkpoint {
                        (checkpoint.incarnation, checkpoint.manifest) = (incarnation, *manifest);
                    }
                    self.is_attached = true;
                    continue;
                }
                WriterCommand::Probe => {
                    let is_good = self.probe();
                    self.members.push(ToMembers::DiskProbed(is_good));
                    continue;
                }
                WriterCommand::Read => {
                    self.commit_gate.close();
                    self.load()
                }
                WriterCommand::Checkpoint(checkpoint) => {
                    self.checkpoint(checkpoint);
                    continue;
                }
                WriterCommand::Commit => {
                    self.commit();
                    continue;
                }
            };
            self.members.push(ToMembers::Disk(answer));
        }
    }

    fn answer(&self, input: Input) {
        self.members.push(ToMembers::Disk(ToDisks::Input(input)));
    }

    /// Writes a checkpoint, and answers the membership.
    fn checkpoint(&mut self, checkpoint: Box<Checkpoint>) {
        // It serves the shards that want a commit too.
        if let Some(requests) = self.commit_requests.upgrade() {
            drop(requests.take());
        }
        let shared = Arc::new((*checkpoint).clone());
        let written = self.write_checkpoint(&shared);
        (self.last_checkpoint, self.is_attached) = (Some(checkpoint), true);
        let Some(written) = self.report(written).flatten() else {
            self.commit_gate.close();
            return self.answer(Input::NotWritten);
        };
        self.commit_gate.on_written(shared, &written);
        // Each share of a compaction is small, so the next one follows at once.
        if self
            .compaction
            .is_some_and(|compaction| !compaction.has_walked())
        {
            self.answer(Input::Expedite);
        }
        self.answer(Input::Written(Box::new(written)));
        self.scrub_if_due();
    }

    /// Writes a checkpoint. None if the shards are in another incarnation, have ended, or need a
    /// full checkpoint.
    fn write_checkpoint(
        &mut self,
        checkpoint: &Arc<Checkpoint>,
    ) -> Result<Option<CheckpointResult>, Error> {
        let written = self.try_checkpoint(checkpoint);
        // If the store could not be replaced, the shards must not wait for it.
        self.load_cache(false);
        let is_foreign = written.as_ref().is_err_and(Error::is_foreign_dir);
        if !is_foreign && !matches!(written, Ok(None)) {
            self.store.set_refused(written.is_err());
        }
        written
    }

    fn try_checkpoint(
        &mut self,
        checkpoint: &Arc<Checkpoint>,
    ) -> Result<Option<CheckpointResult>, Error> {
        faults::before_write(self.store.store_dir().dir())?;
        if self.store.detect_external_change()? {
            let dir = self.store.store_dir().dir().display();
            warn!(target: TARGET, node = %self.node, "files in {dir} were removed or changed while this node ran: it sets the remaining files aside, and writes all its records again; keep other programs out of that directory");
        }
        if let Some(shard) = self.shards.first() {
            let bytes = shard.this_node.memory.for_dirty_pages();
            self.store.set_unsynced_max(bytes as u64);
        }
        self.clear()?;
        self.write_unwritten(JobKind::Checkpoint(None))?;
        self.lacks_records |=
            self.store.has_lost() || checkpoint.manifest.off_disk != self.manifest.off_disk;
        let is_idle = self.compaction.is_none();
        if self.lacks_records || is_idle && self.wants_compaction() {
            self.store.begin_compaction()?;
            self.value_gc.begin_compaction();
            self.rewrites.for_each(Rewrite::begin_compaction);
            self.is_damaged = false;
            let is_urgent = std::mem::take(&mut self.lacks_records);
            self.compaction = Some(Compaction::begin(checkpoint.number, is_urgent));
            self.manifest
                .off_disk
                .clone_from(&checkpoint.manifest.off_disk);
            // The manifest must be written again, because it is deleted with the old files.
            self.has_records = true;
        }
        let Some(ends) = self.copy_checkpoint(checkpoint)? else {
            return Ok(None);
        };
        let holds_removals = ends.iter().any(|end| end.oldest_held.is_some());
        let written = checkpoint.written(self.has_records, holds_removals);
        if self.has_records || self.is_due(&written.manifest) {
            self.write_manifest(&written.manifest)?;
        }
        let awaiting = (0..SHARDS).filter(|shard| ends[*shard].is_awaited);
        self.tell_written(checkpoint.number, awaiting);
        self.delete_obsolete(checkpoint.number, &ends, &written.manifest)?;
        Ok(Some(written))
    }

    fn wants_compaction(&mut self) -> bool {
        self.store.wants_compaction(self.live_bytes)
            || self.is_damaged
            || self.has_garbage()
            || self.rewrites.want_compaction()
            || self.has_cleaned_for_rewrites()
    }

    /// Deletes the files and the stores that the durable checkpoint with this number supersedes.
    fn delete_obsolete(
        &mut self,
        number: u64,
        ends: &[CheckpointEnd],
        manifest: &Manifest,
    ) -> Result<(), Error> {
        self.rewrites
            .for_each(|rewrite| rewrite.on_checkpoint(number, ends, &self.value_gc, Planted::NONE));
        if let Some(compaction) = &mut self.compaction
            && compaction.ends_with(number, ends)
        {
            let values = self.value_gc.end_compaction(Planted::NONE);
            // After an error it is unknown which files are left, so the rewrites fail.
            let mut rewrites = std::mem::take(&mut self.rewrites);
            self.store.end_compaction(&values)?;
            rewrites.for_each(|rewrite| rewrite.end_compaction(&values));
            self.rewrites = rewrites;
            self.compaction = None;
        }
        if manifest.supersedes_previous() && !self.gauges.is_off.load(Relaxed) {
            // The checkpoint is durable in any case, and the next one retries the deletion.
            let _ = self.store.delete_previous();
        }
        let has_previous = || !self.store.previous(false).is_ok_and(|dirs| dirs.is_empty());
        self.rewrites.report(has_previous);
        Ok(())
    }

    /// Whether a checkpoint without records must write this manifest. Each change raises the
    /// counters of two members, and a checkpoint must not need an fsync only for that.
    fn is_due(&self, manifest: &Manifest) -> bool {
        match self.manifest_written {
            Some(at) if at.elapsed() < COUNTERS_DELAY => {
                !manifest.equals_but_counters(&self.manifest)
            }
            Some(_) | None => *manifest != self.manifest,
        }
    }

    /// Has the shards copy their dirty records, and writes the batches. Returns how each shard has
    /// ended the checkpoint, by its index, if all have.
    fn copy_checkpoint(
        &mut self,
        checkpoint: &Arc<Checkpoint>,
    ) -> Result<Option<Vec<CheckpointEnd>>, Error> {
        let changed_bytes = std::mem::take(&mut self.changed_bytes);
        let share = self
            .compaction
            .map_or(0, |_| COMPACTED_BYTES_MIN.max(2 * changed_bytes));
        let walk = self
            .compaction
            .map(|compaction| compaction.walk().at_most(share as usize / SHARDS));
        let kind = JobKind::Checkpoint(walk);
        let (mut shards, result) = self.copy(checkpoint, kind, 0..self.shards.len());
        let result = result.and_then(|()| self.write_unwritten(kind));
        self.changed_bytes = self.changed_bytes.saturating_sub(share);
        let uses = shards
            .each_mut()
            .map(|shard| shard.as_mut()?.file_uses.take());
        self.review_values(checkpoint.number, &uses);
        let stored_bytes: u64 = shards
            .iter()
            .flatten()
            .map(|shard| shard.stored_bytes)
            .sum();
        let ends: Option<Vec<_>> = shards.into_iter().map(|shard| Some(shard?.end)).collect();
        // With the added eighth, even an entry with the longest key is less than twice its
        // estimate. So a compacted log never asks for the next compaction.
        self.live_bytes = match ends {
            Some(_) => stored_bytes + stored_bytes / 8,
            None => u64::MAX,
        };
        result.map(|()| ends.filter(|_| !self.lacks_records))
    }

    fn write_manifest(&mut self, manifest: &Manifest) -> Result<(), Error> {
        self.store.write(&mut WriteBatch::of_manifest(manifest))?;
        self.sync()?;
        self.on_durable(manifest);
        self.manifest_written = Some(Instant::now());
        Ok(())
    }

    /// Records `manifest` as the latest manifest in the store.
    fn on_durable(&mut self, manifest: &Manifest) {
        if manifest.types != self.manifest.types {
            lock(&self.gauges.types).clone_from(&manifest.types);
        }
        self.manifest.clone_from(manifest);
        self.has_records = false;
    }

    /// Executes a pending [`WriterCommand::Clear`], if there is one.
    fn clear(&mut self) -> Result<(), Error> {
        let Some((manifest, sets_aside)) = self.to_clear.clone() else {
            return Ok(());
        };
        faults::before_write(self.store.store_dir().dir())?;
        let aside = self.store.replace(&manifest, sets_aside)?;
        if !aside.is_empty() {
            let aside = listed(&aside);
            warn!(target: TARGET, node = %self.node, "the cluster has gone on without the records of this node: they are set aside in {aside}, until you remove them; if actors are missing, {}", rescue());
        }
        self.unwritten.clear();
        (self.compaction, self.lacks_records) = (None, false);
        self.on_durable(&manifest);
        (self.to_clear, self.value_gc) = (None, ValueGc::default());
        self.rewrites = Rewrites::default();
        self.gauges.replacements.fetch_add(1, Relaxed);
        self.load_cache(true);
        Ok(())
    }

    /// Updates the gauges, and logs when writes start or stop failing.
    fn report<T>(&mut self, result: Result<T, Error>) -> Option<T> {
        self.gauges.bytes.store(self.store.bytes(), Relaxed);
        // A checkpoint that fails may not have measured the capacity.
        if result.is_err() {
            self.gauges.capacity.store(self.store.capacity(), Relaxed);
        }
        let trouble = result.as_ref().err().map(|error| DiskTrouble {
            cause: error.to_string(),
            remedy: self.remedy(error),
        });
        let before = std::mem::replace(&mut *lock(&self.gauges.trouble), trouble.clone());
        match (before, trouble) {
            (None, Some(DiskTrouble { cause, remedy })) => {
                warn!(target: TARGET, node = %self.node, "the disk of this node accepts no writes: {cause}; {remedy}")
            }
            (Some(_), None) => {
                info!(target: TARGET, node = %self.node, "the disk of this node has caught up");
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
        result.ok()
    }

    /// Advice for an operator whose disk accepts no writes.
    fn remedy(&self, error: &Error) -> String {
        let old = match error.is_full() {
            true => old_stores(self.store.store_dir().dir()),
            false => Vec::new(),
        };
        match error {
            // A node that rejoins keeps its value files until it has all copies again.
            Error::AtLimit(_) if self.store.has_values() => {
                "restart this node with twice this limit".into()
            }
            // Compaction needs space before it frees any. A node that rejoins starts with an empty
            // log.
            Error::AtLimit(_) => "restart this node, with a higher limit if its actors take more than a third of this one".into(),
            Error::Replaced(dir) => format!(
                "run '{}', and this node writes its own again; to restore a backup, stop all nodes first",
                move_aside(dir)
            ),
            Error::Locked(_) => "locks do not work there: stop the node that its file 'folder' names, give that one a new --data, and restart this one".into(),
            _ if !old.is_empty() => format!(
                "move the old stores in {} to another disk, since they may have the only copy of some actors",
                listed(&old)
            ),
            Error::LowSpace(_) => FREE_DISK_SPACE.into(),
            Error::Io { source, .. } => for_io_error(source).into(),
            _ => "the disk catches up when it can".into(),
        }
    }

    fn end(&mut self, last: FinalAction) -> bool {
        let ended = match last {
            _ if self.gauges.is_off.load(Relaxed) => Ok(()),
            FinalAction::Nothing => Ok(()),
            FinalAction::Close => self.close(),
            FinalAction::SetAside => match self.close() {
                Err(error) if error.is_foreign_dir() => Err(error),
                closed => closed.and(self.set_aside()),
            },
        };
        if let Err(error) = &ended {
            warn!(target: TARGET, node = %self.node, "the disk of this node lacks the last changes: {error}; keep the data directories of all nodes, since the others may have these changes");
        }
        ended.is_ok()
    }

    /// Writes a final checkpoint, with the manifest of the previous one. A node that never was a
    /// member, or was evicted and has not rejoined, has nothing to write.
    fn close(&mut self) -> Result<(), Error> {
        let Some(mut checkpoint) = self.last_checkpoint.take() else {
            return Ok(());
        };
        checkpoint.manifest.changes = checkpoint.manifest.changes.max(self.manifest.changes);
        self.manifest_written = None;
        self.lacks_records |= self.scrub_before_close();
        // The first attempt may find that a full checkpoint is needed.
        for _ in 0..2 {
            checkpoint.number += 1;
            if self
                .write_checkpoint(&Arc::new((*checkpoint).clone()))?
                .is_some()
            {
                self.store.close()?;
                // A slow close may have counted as a stall.
                self.store.set_refused(false);
                return Ok(());
            }
        }
        if !self.is_attached {
            return Ok(());
        }
        self.store.set_refused(true);
        Err(Error::Interrupted)
    }

    fn set_aside(&mut self) -> Result<(), Error> {
        let aside = self.store.set_aside()?;
        if !aside.is_empty() {
            let aside = listed(&aside);
            info!(target: TARGET, node = %self.node, "this node has left for good: its records are set aside in {aside}; keep that until 'wait_safe' has ended on a node that stays, and its view reports no loss; if actors are missing, {}", rescue());
        }
        Ok(())
    }
}
