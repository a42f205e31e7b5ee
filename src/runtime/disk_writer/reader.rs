//! The reader threads, which load the snapshots of stubs. They are apart from the writer thread, so
//! that a call waits for no checkpoint. Each shard bounds the bytes that it has asked for.
//!
//! ```text
//!   clients ───────▶ eight threads ─┬─ one read for each record
//!   key scans ─────▶ eight threads ─┘
//!   scrub, repair ─▶ one thread ────┬─ one read for each extent
//!   cleaning ──────▶ one thread ────┘
//! ```
//! Each line has its own queue. So a client's read meets at most two background reads, at the disk.
//!
//! A transient error holds up a repair, and so all joins. If it cannot be fixed, an operator can
//! move the file away, which counts as damage.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use crate::log::warn;
use crate::protocol::SHARDS;
use crate::protocol::blob::Blob;
use crate::protocol::engine::ReadPriority;
use crate::protocol::stub::Stub;
use crate::protocol::types::{Key, NodeName};
use crate::storage::{Error, extents, proves_damage, read_extent, read_value};
use crate::util::sync::lock;

use super::faults;
use super::read_stats::ReadStats;
use crate::runtime::inbox::messages::{ToShard, ValueWrite};
use crate::runtime::report::cluster_log::TARGET;
use crate::runtime::shard::handle::ShardHandle;

/// How many reads a node has under way for clients, and how many for key scans. A network disk
/// needs several to reach its rate.
const THREADS: usize = 8;

/// A background load waits so long for its neighbours, since shards ask for one at a time.
const GATHER_TIME: Duration = Duration::from_millis(2);

/// While the disk delays clients, a background thread pauses for as long as its last read took,
/// within these limits. A volume whose quota is used up delays all reads, however few they are.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Reads the value files of a node's current store.
#[derive(Debug)]
pub(crate) struct ValueReader {
    node: NodeName,
    dir: PathBuf,
    /// The files in which a read has found damage. They are cleaned, which reads all their
    /// snapshots.
    pub(super) damaged: Mutex<BTreeSet<u32>>,
    pub(super) stats: Mutex<ReadStats>,
}

/// The queues of the reader threads.
#[derive(Debug, Default)]
pub(super) struct ReaderPool {
    clients: LazyQueue<ReadJob>,
    scans: LazyQueue<ReadJob>,
    background: LazyQueue<ReadJob>,
    cleaning: LazyQueue<CleaningJob>,
}

/// A queue whose threads start with the first job, and end with the queue.
type LazyQueue<Job> = OnceLock<Sender<Job>>;

/// A shard, and the stubs that it moves.
type CleaningJob = (Arc<ShardHandle>, Vec<(Key, Stub)>);

struct ReadJob {
    key: Key,
    stub: Stub,
    priority: ReadPriority,
    shard: Arc<ShardHandle>,
    since: Instant,
}

#[derive(Clone)]
enum LoadOutcome {
    Intact(Blob),
    Damaged,
    /// The error says nothing about the bytes.
    TransientError,
}

impl ReaderPool {
    /// Has a thread read a snapshot for this shard.
    pub(super) fn load(
        &self,
        reader: &Arc<ValueReader>,
        shard: &Arc<ShardHandle>,
        (key, stub): (Key, Stub),
        priority: ReadPriority,
    ) {
        let several = || reader.spawn(THREADS, ValueReader::load_next);
        let one = || reader.spawn(1, ValueReader::load_all);
        let queue = match priority {
            ReadPriority::Client => self.clients.get_or_init(several),
            ReadPriority::Scan => self.scans.get_or_init(several),
            ReadPriority::Background => self.background.get_or_init(one),
        };
        let since = Instant::now();
        lock(&reader.stats).begin(priority, since);
        let _ = queue.send(ReadJob {
            key,
            stub,
            priority,
            shard: Arc::clone(shard),
            since,
        });
    }

    /// Has a thread read the snapshots that a shard moves out of their files.
    pub(super) fn read_to_clean(&self, reader: &Arc<ValueReader>, job: CleaningJob) {
        let one = || reader.spawn(1, ValueReader::clean_next);
        let _ = self.cleaning.get_or_init(one).send(job);
    }
}

impl ValueReader {
    pub(super) fn new(node: NodeName, dir: PathBuf) -> Self {
        Self {
            node,
            dir,
            damaged: Mutex::default(),
            stats: ReadStats::new().into(),
        }
    }

    /// Reads a snapshot on this thread. Damage is marked, so the file is cleaned and repaired.
    pub(crate) fn read_in_background(&self, stub: &Stub) -> Option<Blob> {
        match self.read_paced(&[stub]).pop()? {
            LoadOutcome::Intact(snapshot) => Some(snapshot),
            LoadOutcome::Damaged | LoadOutcome::TransientError => None,
        }
    }

    /// Starts the threads of a queue. Each repeats `serve` until that finds the queue closed.
    fn spawn<Job: Send + 'static>(
        self: &Arc<Self>,
        threads: usize,
        serve: fn(&Self, &Mutex<Receiver<Job>>) -> Option<()>,
    ) -> Sender<Job> {
        let (queue, jobs) = channel();
        let jobs = Arc::new(Mutex::new(jobs));
        for _ in 0..threads {
            let reader = Arc::clone(self);
            let jobs = Arc::clone(&jobs);
            let named = std::thread::Builder::new().name("statekeeper-read".to_owned());
            // Without any thread the disk counts as hung, and the peers are asked.
            let _ = named.spawn(move || while serve(&reader, &jobs).is_some() {});
        }
        queue
    }

    fn load_next(&self, jobs: &Mutex<Receiver<ReadJob>>) -> Option<()> {
        let job = lock(jobs).recv().ok()?;
        let read = faults::before_read(self.disk()).and_then(|()| read_value(&self.dir, &job.stub));
        let outcome = self.judge(&job.stub, read);
        self.answer(job, outcome);
        Some(())
    }

    /// Serves all queued loads together.
    fn load_all(&self, jobs: &Mutex<Receiver<ReadJob>>) -> Option<()> {
        let mut queued = vec![lock(jobs).recv().ok()?];
        std::thread::sleep(GATHER_TIME);
        queued.extend(lock(jobs).try_iter());
        // The shards take turns, since one that gets no answer takes the disk for hung.
        let mut turns = [0; SHARDS];
        let mut ordered = Vec::new();
        for extent in extents(queued, |job| &job.stub) {
            let turn = &mut turns[extent[0].shard.index];
            *turn += 1;
            ordered.push((*turn, extent));
        }
        ordered.sort_by_key(|(turn, _)| *turn);
        for (_, extent) in ordered {
            let outcomes = self.read_paced(&Vec::from_iter(extent.iter().map(|job| &job.stub)));
            for (job, outcome) in extent.into_iter().zip(outcomes) {
                self.answer(job, outcome);
            }
        }
        Some(())
    }

    /// A stub with a transient error is left out, and the shard's next pass chooses it again.
    fn clean_next(&self, jobs: &Mutex<Receiver<CleaningJob>>) -> Option<()> {
        let (shard, stubs) = lock(jobs).recv().ok()?;
        let mut records = Vec::new();
        for extent in extents(stubs, |(_, stub)| stub) {
            let outcomes = self.read_paced(&Vec::from_iter(extent.iter().map(|(_, stub)| stub)));
            for ((key, stub), outcome) in extent.into_iter().zip(outcomes) {
                let snapshot = match outcome {
                    LoadOutcome::Intact(snapshot) => Some(snapshot),
                    LoadOutcome::Damaged => None,
                    LoadOutcome::TransientError => continue,
                };
                let data = stub.to_blob();
                records.push(ValueWrite {
                    key,
                    data,
                    snapshot,
                });
            }
        }
        shard.inbox.push(ToShard::ReadToClean(records));
        Some(())
    }

    /// Reads an extent. Pauses before it returns if the disk has recently delayed a client.
    fn read_paced(&self, stubs: &[&Stub]) -> Vec<LoadOutcome> {
        let began = Instant::now();
        if let Err(error) = faults::before_read(self.disk()) {
            return vec![self.judge(stubs[0], Err(error)); stubs.len()];
        }
        let reads = read_extent(&self.dir, stubs);
        if lock(&self.stats).delays_clients(Instant::now()) {
            std::thread::sleep(began.elapsed().clamp(PAUSE_MIN, PAUSE_MAX));
        }
        let reads = stubs.iter().zip(reads);
        reads.map(|(stub, read)| self.judge(stub, read)).collect()
    }

    /// Classifies and counts the result of a read. Logs the first damage in each file. The alarm
    /// logs a transient error.
    fn judge(&self, stub: &Stub, read: Result<Blob, Error>) -> LoadOutcome {
        match read {
            Ok(snapshot) => LoadOutcome::Intact(snapshot),
            Err(ref error @ Error::Io { ref source, .. }) if proves_damage(source) => {
                lock(&self.stats).counts.failed += 1;
                if lock(&self.damaged).insert(stub.file) {
                    warn!(target: TARGET, node = %self.node, "{error}: this node checks the whole file, and fetches what it cannot read from the other nodes; check this disk");
                }
                LoadOutcome::Damaged
            }
            Err(error) => {
                lock(&self.stats).record_transient(error, Instant::now());
                LoadOutcome::TransientError
            }
        }
    }

    fn answer(&self, job: ReadJob, outcome: LoadOutcome) {
        lock(&self.stats).end(job.priority, job.since, Instant::now());
        let ReadJob { key, stub, .. } = job;
        job.shard.inbox.push(match outcome {
            LoadOutcome::Intact(data) => ToShard::Loaded(Box::new((key, stub, Some(data)))),
            LoadOutcome::Damaged => ToShard::Loaded(Box::new((key, stub, None))),
            LoadOutcome::TransientError => ToShard::LoadDeferred(Box::new((key, stub))),
        });
    }

    /// The store directory, `NAME.disk`.
    fn disk(&self) -> &Path {
        self.dir.parent().unwrap_or(&self.dir)
    }
}
