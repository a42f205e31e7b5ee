//! The reader threads, which load the snapshots of stubs. They are apart from the writer thread, so
//! that a call waits for no checkpoint. Each shard bounds the bytes that it has asked for.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use crate::log::warn;
use crate::protocol::blob::Blob;
use crate::protocol::stub::Stub;
use crate::protocol::types::{Key, NodeName};
use crate::storage::read_value;
use crate::util::sync::lock;
use crate::vitals::{CallCounts, LoadCounts};

use super::faults;
use crate::runtime::inbox::messages::ToShard;
use crate::runtime::report::cluster_log::TARGET;
use crate::runtime::shard::handle::ShardHandle;

/// How many reads a node has under way. A network disk needs several to reach its rate.
const THREADS: usize = 8;

/// A stub, the shard that needs its snapshot, and since when.
type ReadJob = (Box<(Key, Stub)>, Arc<ShardHandle>, Instant);

/// Reads the value files of a node's current store.
#[derive(Debug)]
pub(crate) struct ValueReader {
    node: NodeName,
    dir: PathBuf,
    /// The files in which a read has failed. They are cleaned, which reads all their snapshots.
    pub(super) damaged: Mutex<BTreeSet<u32>>,
    counts: Mutex<LoadCounts>,
}

/// The queue of the reader threads. They start with the first load, and end with the queue.
#[derive(Debug, Default)]
pub(super) struct ReaderPool(OnceLock<Sender<ReadJob>>);

impl ValueReader {
    pub(super) fn new(node: NodeName, dir: PathBuf) -> Self {
        let counts = LoadCounts {
            timed: vec![0; CallCounts::TIMES.len() + 1],
            ..LoadCounts::default()
        };
        Self {
            node,
            dir,
            damaged: Mutex::default(),
            counts: counts.into(),
        }
    }

    pub(crate) fn counts(&self) -> LoadCounts {
        lock(&self.counts).clone()
    }

    /// Reads a snapshot on this thread. Logs the first failure in each file.
    pub(super) fn read(&self, stub: &Stub) -> Option<Blob> {
        let read = read_value(&self.dir, stub).inspect_err(|error| {
            lock(&self.counts).failed += 1;
            if lock(&self.damaged).insert(stub.file) {
                warn!(target: TARGET, node = %self.node, "{error}: this node checks the whole file, and fetches what it cannot read from the other nodes; check this disk");
            }
        });
        read.ok()
    }

    fn serve(&self, jobs: &Mutex<Receiver<ReadJob>>) {
        let next = || lock(jobs).recv();
        while let Ok((load, shard, since)) = next() {
            faults::wait_while_slow(self.dir.parent().unwrap_or(&self.dir));
            let (key, stub) = *load;
            let data = self.read(&stub);
            let took = since.elapsed();
            shard
                .inbox
                .push(ToShard::Loaded(Box::new((key, stub, data))));
            let mut counts = lock(&self.counts);
            counts.timed[CallCounts::TIMES.partition_point(|it| *it < took)] += 1;
            counts.timed_us += took.as_micros() as u64;
        }
    }
}

impl ReaderPool {
    /// Has a thread read a snapshot for this shard.
    pub(super) fn load(
        &self,
        reader: &Arc<ValueReader>,
        shard: &Arc<ShardHandle>,
        load: Box<(Key, Stub)>,
    ) {
        let queue = self.0.get_or_init(|| {
            let (queue, jobs) = channel();
            let jobs = Arc::new(Mutex::new(jobs));
            for _ in 0..THREADS {
                let (reader, jobs) = (Arc::clone(reader), Arc::clone(&jobs));
                let named = std::thread::Builder::new().name("statekeeper-read".to_owned());
                // Without any thread the disk counts as hung, and the peers are asked.
                let _ = named.spawn(move || reader.serve(&jobs));
            }
            queue
        });
        let _ = queue.send((load, Arc::clone(shard), Instant::now()));
    }
}
