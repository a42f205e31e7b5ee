//! The limits on the jobs that run on a node: one for each job type, and one for all.
//!
//! An attempt needs a *permit* of its type, and then one of the node. Both are granted in order. So
//! a job that waits for its type takes nothing from the other types. A running job keeps the
//! record of its actor in memory, so it last needs its share of that.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::protocol::load::{JobLoad, JobTypeId};
use crate::util::clock;
use crate::util::sync::lock;

/// The default limit of the jobs that run on a node.
const RUNNING_MAX: u32 = 10_000;

/// Into how many permits the memory for running jobs is divided.
const MEMORY_PERMITS: u32 = 1 << 20;

/// The stages of a [`QueuePlace`]. Any other value is the Unix time since which its job waits.
const IDLE: u64 = u64::MAX;
const RUNS: u64 = u64::MAX - 1;

/// The permits of one node.
pub(crate) struct JobPermits {
    semaphore: Semaphore,
    max: AtomicU32,
    memory: Semaphore,
    bytes_max: AtomicUsize,
    /// One queue for each job type that this node has seen. The application lists them.
    queues: Mutex<BTreeMap<JobTypeId, Arc<JobQueue>>>,
}

/// The permits of one job type.
pub(crate) struct JobQueue {
    pub(crate) id: JobTypeId,
    pub(crate) max: u32,
    semaphore: Semaphore,
    /// How many jobs have a permit, or wait for one.
    count: AtomicU32,
}

/// The place of one job in the queue of its type.
pub(crate) struct QueuePlace {
    pub(crate) queue: Arc<JobQueue>,
    stage: AtomicU64,
    /// The Unix time at which the job got its latest permit.
    granted_ms: AtomicU64,
}

/// Counts a job from its request for a permit until it is dropped.
pub(crate) struct JobPermit<'a> {
    place: &'a QueuePlace,
    permits: [Option<SemaphorePermit<'a>>; 3],
}

impl Default for JobPermits {
    fn default() -> Self {
        Self {
            semaphore: Semaphore::new(RUNNING_MAX as usize),
            max: AtomicU32::new(RUNNING_MAX),
            memory: Semaphore::new(MEMORY_PERMITS as usize),
            bytes_max: AtomicUsize::new(usize::MAX),
            queues: Mutex::default(),
        }
    }
}

impl JobPermits {
    /// Sets the limit of the node, before the first job starts.
    pub(crate) fn set_max(&self, max: usize) {
        let max = max.min(Semaphore::MAX_PERMITS).min(u32::MAX as usize);
        let before = self.max.swap(max as u32, Relaxed);
        self.semaphore.forget_permits(before as usize);
        self.semaphore.add_permits(max);
    }

    /// Sets the memory for the records of running jobs.
    pub(crate) fn set_bytes_max(&self, bytes: usize) {
        self.bytes_max.store(bytes.max(1), Relaxed);
    }

    pub(crate) fn max(&self) -> usize {
        self.max.load(Relaxed) as usize
    }

    /// A place for a job of the type with this limit.
    pub(crate) fn place(&self, id: JobTypeId, max: u32) -> QueuePlace {
        let mut queues = lock(&self.queues);
        let queue = queues.entry(id).or_insert_with_key(|id| {
            Arc::new(JobQueue {
                id: id.clone(),
                max,
                semaphore: Semaphore::new(Semaphore::MAX_PERMITS.min(max as usize)),
                count: AtomicU32::new(0),
            })
        });
        QueuePlace {
            queue: Arc::clone(queue),
            stage: AtomicU64::new(IDLE),
            granted_ms: AtomicU64::new(0),
        }
    }

    /// How many jobs of this type have a place, less those that could run at a time.
    pub(crate) fn backlog(&self, place: &QueuePlace) -> usize {
        // The table holds one reference, and each place another.
        let places = Arc::strong_count(&place.queue) - 1;
        places.saturating_sub(self.max().min(place.queue.max as usize))
    }

    /// Waits for a permit, and passes the reason for each wait to `waits`. A node that stops grants
    /// none.
    pub(crate) async fn acquire<'a>(
        &'a self,
        place: &'a QueuePlace,
        record_bytes: usize,
        now_ms: u64,
        waits: impl Fn(&str),
    ) -> JobPermit<'a> {
        let memory_share = record_bytes as f64 / self.bytes_max.load(Relaxed) as f64;
        let limits = [
            (
                &place.queue.semaphore,
                1,
                "this node runs as many jobs of its type as it may",
            ),
            (&self.semaphore, 1, "this node runs as many jobs as it may"),
            (
                &self.memory,
                (memory_share.min(1.0) * f64::from(MEMORY_PERMITS)) as u32,
                "the actors of running jobs take as much memory as they may",
            ),
        ];
        place.queue.count.fetch_add(1, Relaxed);
        place.stage.store(now_ms, Relaxed);
        let mut permit = JobPermit {
            place,
            permits: [None, None, None],
        };
        for (at, (semaphore, count, reason)) in limits.into_iter().enumerate() {
            if semaphore.available_permits() < count as usize {
                waits(reason);
            }
            let Ok(acquired) = semaphore.acquire_many(count).await else {
                drop(permit);
                waits("this node stops");
                return pending().await;
            };
            permit.permits[at] = Some(acquired);
        }
        place.granted_ms.store(clock::now_ms(), Relaxed);
        place.stage.store(RUNS, Relaxed);
        permit
    }

    /// Grants no further permit. From now on the [load](Self::load) has only the running jobs.
    pub(crate) fn close(&self) {
        self.semaphore.close();
        self.memory.close();
        self.queues().iter().for_each(|it| it.semaphore.close());
    }

    pub(crate) fn queues(&self) -> Vec<Arc<JobQueue>> {
        lock(&self.queues).values().cloned().collect()
    }

    /// The jobs that have a permit, or wait for one.
    pub(crate) fn load(&self) -> JobLoad {
        let max = self.max.load(Relaxed);
        let mut load = JobLoad {
            max,
            ..JobLoad::default()
        };
        for queue in lock(&self.queues).values() {
            let count = queue.count.load(Relaxed);
            load.count += count.min(queue.max);
            if count > 0 && queue.max < u32::MAX {
                load.of_types.push((queue.id.clone(), count));
            }
        }
        load
    }
}

impl QueuePlace {
    /// Since when the job waits for a permit. None if it does not.
    pub(crate) fn waits_since_ms(&self) -> Option<u64> {
        Some(self.stage.load(Relaxed)).filter(|it| *it < RUNS)
    }

    /// How long the job has had its permit. None if it has none.
    pub(crate) fn running_time(&self) -> Option<Duration> {
        let elapsed_ms = || clock::now_ms().abs_diff(self.granted_ms.load(Relaxed));
        self.runs().then(|| Duration::from_millis(elapsed_ms()))
    }

    /// Whether the job has a permit.
    pub(crate) fn runs(&self) -> bool {
        self.stage.load(Relaxed) == RUNS
    }
}

impl Drop for JobPermit<'_> {
    fn drop(&mut self) {
        self.place.stage.store(IDLE, Relaxed);
        self.place.queue.count.fetch_sub(1, Relaxed);
    }
}
