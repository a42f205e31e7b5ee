//! The jobs of a node's actors: a task for each, and their counts. `driver.rs` has what a task
//! does.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{AbortHandle, AbortRegistration};
use smol_str::SmolStr;
use tokio::sync::Notify;

use crate::log::throttle::Throttle;
use crate::protocol::jobs::{JobId, JobTable, StoredJob};
use crate::protocol::types::Key;
use crate::util::clock;
use crate::util::sync::lock;

use super::permits::{JobPermits, JobQueue, QueuePlace};
use crate::runtime::actor::poison::attempts::Isolation;

/// How many jobs of one type have a task that waits. Further ones wait in their backups, until
/// their home wakes their actor again. That happens about every ten seconds, and `job list` omits
/// them meanwhile. Above half of this number, jobs in a backoff wait there too.
const WAITING_MAX: usize = 10_000;

/// The least time between two restarts of jobs, so that a failover does not start all at once.
const RESTART_INTERVAL_MS: u64 = 1;

/// The name, the limit and the stop time of a job's type. All unknown types share the empty name.
pub(crate) type TypeLimit<'a> = &'a dyn Fn(&StoredJob) -> (&'static str, u32, Duration);

/// The jobs of one node.
#[derive(Default)]
pub(crate) struct NodeJobs {
    tasks: Mutex<JobTasks>,
    /// The number of tasks, readable without the lock.
    count: AtomicUsize,
    /// Notified for each new task.
    pub(crate) added: Notify,
    pub(crate) permits: JobPermits,
    /// Isolated jobs queue here first, so that at most one of them makes the handlers wait.
    pub(crate) isolation: Isolation,
    next_restart_ms: Mutex<u64>,
    pub(crate) counts: JobCounts,
    /// Limits the log lines about failed attempts.
    pub(crate) throttle: Throttle,
}

#[derive(Default)]
struct JobTasks {
    by_actor: BTreeMap<Key, Vec<Arc<JobTask>>>,
    /// Whether the node is stopping, and starts no further job.
    is_closed: bool,
}

/// The counters of a node's attempts and ended jobs. See [`Vitals`](crate::Vitals).
#[derive(Default)]
pub(crate) struct JobCounts {
    pub(crate) attempts: AtomicU64,
    pub(crate) errors: AtomicU64,
    pub(crate) completed: AtomicU64,
    pub(crate) failed: AtomicU64,
    pub(crate) dropped: AtomicU64,
}

/// The task of one job.
pub(crate) struct JobTask {
    pub(crate) key: Key,
    pub(crate) id: JobId,
    pub(crate) status: Mutex<JobStatus>,
    pub(crate) place: QueuePlace,
    /// Whether its actor was passivated since its last attempt, so that none is open.
    pub(crate) is_passivated: AtomicBool,
    /// Ends its pause, so that it asks its actor again.
    pub(super) woken: Notify,
    is_paused: bool,
    /// See [`Job::STOP_TIME`](crate::Job::STOP_TIME).
    stop_time: Duration,
    abort: AbortHandle,
}

/// A job and the status of its task, for the listing and the metrics.
#[derive(Clone, Default)]
pub(crate) struct JobStatus {
    pub(crate) name: SmolStr,
    pub(crate) kind: SmolStr,
    pub(crate) started_ms: u64,
    /// The number of the latest attempt.
    pub(crate) attempt: u32,
    /// Why the job waits. None while an attempt runs.
    pub(crate) waits_for: Option<SmolStr>,
    pub(crate) last_error: Option<SmolStr>,
    /// The end of the latest backoff.
    retry_ms: u64,
}

/// An actor with jobs that wait in one queue.
pub(crate) struct WaitingActor {
    /// Since when the first of them waits.
    pub(crate) since_ms: u64,
    pub(crate) key: Key,
    pub(crate) count: usize,
    /// Whether it also has jobs that wait in other queues.
    pub(crate) waits_elsewhere: bool,
}

/// Removes a task from its node when it ends or is dropped.
pub(crate) struct JobGuard {
    pub(crate) jobs: Arc<NodeJobs>,
    pub(crate) task: Arc<JobTask>,
}

impl NodeJobs {
    pub(crate) fn len(&self) -> usize {
        self.count.load(Relaxed)
    }

    /// Whether a task that would only sleep should end, to leave its place to a job that can run.
    pub(crate) fn is_nearly_full(&self, task: &JobTask) -> bool {
        self.permits.backlog(&task.place) > WAITING_MAX / 2
    }

    /// Whether this actor has a job here.
    pub(crate) fn has(&self, key: &Key) -> bool {
        self.len() > 0 && lock(&self.tasks).by_actor.contains_key(key)
    }

    /// Whether a job of this actor has a permit.
    pub(crate) fn runs(&self, key: &Key) -> bool {
        let runs = |of_actor: &Vec<Arc<JobTask>>| of_actor.iter().any(|it| it.place.runs());
        self.len() > 0 && lock(&self.tasks).by_actor.get(key).is_some_and(runs)
    }

    /// Whether an attempt of this actor has run for less than `grace` and its type's stop time.
    pub(crate) fn is_in_grace(&self, key: &Key, grace: Duration) -> bool {
        let tasks = lock(&self.tasks);
        tasks.by_actor.get(key).into_iter().flatten().any(|task| {
            let running_time = task.place.running_time();
            running_time.is_some_and(|time| time < grace.min(task.stop_time))
        })
    }

    /// The actors that have a job here.
    pub(crate) fn actors(&self) -> Vec<Key> {
        lock(&self.tasks).by_actor.keys().cloned().collect()
    }

    /// The actors that run no job, and have some that wait in this queue.
    pub(crate) fn waiting_in(&self, queue: &Arc<JobQueue>) -> Vec<WaitingActor> {
        let (tasks, mut found) = (lock(&self.tasks), Vec::new());
        for (key, of_actor) in &tasks.by_actor {
            let places = of_actor.iter().map(|it| &it.place);
            let here = places.clone().filter(|it| Arc::ptr_eq(&it.queue, queue));
            let times = here.filter_map(QueuePlace::waits_since_ms);
            if let Some(since_ms) = times.clone().min()
                && !places.clone().any(QueuePlace::runs)
            {
                let count = times.count();
                found.push(WaitingActor {
                    since_ms,
                    key: key.clone(),
                    count,
                    waits_elsewhere: places.filter_map(QueuePlace::waits_since_ms).count() > count,
                });
            }
        }
        found
    }

    pub(crate) fn all(&self) -> Vec<Arc<JobTask>> {
        lock(&self.tasks)
            .by_actor
            .values()
            .flatten()
            .cloned()
            .collect()
    }

    pub(crate) fn task(&self, key: &Key, id: JobId) -> Option<Arc<JobTask>> {
        let tasks = lock(&self.tasks);
        let of_actor = tasks.by_actor.get(key)?;
        of_actor.iter().find(|task| task.id == id).cloned()
    }

    /// Lets the tasks of an actor ask it again. A job that is still in its backoff keeps waiting.
    pub(crate) fn wake(&self, key: &Key) {
        for task in lock(&self.tasks).by_actor.get(key).into_iter().flatten() {
            task.woken.notify_one();
        }
    }

    /// Takes the current jobs of an actor, and stops its others. Returns the tasks to spawn.
    pub(crate) fn update(
        self: &Arc<Self>,
        key: &Key,
        table: &JobTable,
        limit_of: TypeLimit<'_>,
    ) -> Vec<(JobGuard, AbortRegistration)> {
        // A job that an import has paused or resumed needs a new task.
        let is_current = |task: &JobTask, job: &StoredJob| job.is_paused == task.is_paused;
        self.stop_where(key, |task| {
            !table.get(task.id).is_some_and(|job| is_current(task, job))
        });
        let (mut tasks, mut added) = (lock(&self.tasks), Vec::new());
        for job in &table.0 {
            let mut known = tasks.by_actor.get(key).into_iter().flatten();
            if let Some(task) = known.find(|task| task.id == job.id) {
                lock(&task.status).set_failure(job);
                continue;
            }
            if tasks.is_closed {
                continue;
            }
            let (name, max, stop_time) = limit_of(job);
            let place = self
                .permits
                .place((key.kind(), SmolStr::new_static(name)), max);
            if self.permits.backlog(&place) > WAITING_MAX {
                continue;
            }
            let (abort, registration) = AbortHandle::new_pair();
            let task = Arc::new(JobTask {
                key: key.clone(),
                id: job.id,
                status: Mutex::new(JobStatus::of(job, Some("starting"))),
                place,
                is_passivated: AtomicBool::new(false),
                woken: Notify::new(),
                is_paused: job.is_paused,
                stop_time,
                abort,
            });
            tasks
                .by_actor
                .entry(key.clone())
                .or_default()
                .push(Arc::clone(&task));
            self.count.fetch_add(1, Relaxed);
            self.added.notify_one();
            let jobs = Arc::clone(self);
            added.push((JobGuard { jobs, task }, registration));
        }
        added
    }

    /// Stops the jobs of an actor that this node no longer owns.
    pub(crate) fn stop(&self, key: &Key) {
        self.stop_where(key, |_| true);
    }

    /// Leaves the waiting jobs of a passivated actor in their queues. Those that an import has
    /// paused stop, since the resumption starts them again.
    pub(crate) fn record_passivation(&self, key: &Key) {
        self.stop_where(key, |task| {
            task.is_passivated.store(true, Relaxed);
            task.is_paused
        });
    }

    /// Stops one job. If its actor still has it, the next update starts it again.
    pub(crate) fn stop_job(&self, key: &Key, id: JobId) {
        self.stop_where(key, |task| task.id == id);
    }

    /// Stops all jobs of these actors, and returns them. The actors' wake-ups start them again.
    pub(crate) fn stop_of_actors(&self, is_it: impl Fn(&Key) -> bool) -> Vec<Arc<JobTask>> {
        let (mut tasks, mut stopped) = (lock(&self.tasks), Vec::new());
        tasks.by_actor.retain(|key, of_actor| {
            stopped.extend(of_actor.extract_if(.., |_| is_it(key)));
            !of_actor.is_empty()
        });
        self.count.fetch_sub(stopped.len(), Relaxed);
        stopped.iter().for_each(|it| it.abort.abort());
        stopped
    }

    /// Stops the running jobs whose stop time is over after the node has `waited` so long, and
    /// returns them. Such a job goes on while another one keeps its actor here.
    pub(crate) fn stop_overdue(&self, waited: Duration) -> Vec<Arc<JobTask>> {
        let mut overdue = Vec::new();
        for of_actor in lock(&self.tasks).by_actor.values() {
            let running = of_actor.iter().filter(|task| task.place.runs());
            if running.clone().all(|task| task.stop_time <= waited) {
                overdue.extend(running.cloned());
            }
        }
        for task in &overdue {
            self.stop_job(&task.key, task.id);
        }
        overdue
    }

    /// Stops all jobs for good, and returns them.
    pub(crate) fn close(&self) -> Vec<Arc<JobTask>> {
        lock(&self.tasks).is_closed = true;
        self.stop_of_actors(|_| true)
    }

    /// Reserves the next time at which a job may restart, and returns the wait until then.
    pub(crate) fn restart_delay(&self, now_ms: u64) -> Duration {
        let mut next_ms = lock(&self.next_restart_ms);
        // A longer wait means that the clock was set back.
        let longest_ms = self.len() as u64 * RESTART_INTERVAL_MS;
        let wait_ms = next_ms.saturating_sub(now_ms).min(longest_ms);
        *next_ms = now_ms + wait_ms + RESTART_INTERVAL_MS;
        Duration::from_millis(wait_ms)
    }

    fn stop_where(&self, key: &Key, stops: impl Fn(&Arc<JobTask>) -> bool) {
        if self.len() == 0 {
            return;
        }
        let mut tasks = lock(&self.tasks);
        let Some(of_actor) = tasks.by_actor.get_mut(key) else {
            return;
        };
        for task in of_actor.extract_if(.., |it| stops(it)) {
            task.abort.abort();
            self.count.fetch_sub(1, Relaxed);
        }
        if of_actor.is_empty() {
            tasks.by_actor.remove(key);
        }
    }
}

impl JobStatus {
    pub(crate) fn of(job: &StoredJob, waits_for: Option<&str>) -> Self {
        let mut status = Self {
            name: job.name.clone(),
            kind: job.kind.clone(),
            started_ms: job.started_ms,
            attempt: job.attempt,
            waits_for: waits_for.map(Into::into),
            ..Self::default()
        };
        status.set_failure(job);
        status
    }

    /// The end of the backoff, while that lasts.
    pub(crate) fn next_attempt_ms(&self) -> Option<u64> {
        (self.retry_ms > clock::now_ms()).then_some(self.retry_ms)
    }

    fn set_failure(&mut self, job: &StoredJob) {
        let error = (job.failures > 0).then_some(job.error.as_str());
        if self.last_error.as_deref() != error {
            self.last_error = error.map(Into::into);
        }
        self.retry_ms = job.retry_ms;
    }
}

impl JobTask {
    pub(crate) fn set_waiting(&self, reason: impl Into<SmolStr>) {
        lock(&self.status).waits_for = Some(reason.into());
    }
}

impl Drop for JobGuard {
    fn drop(&mut self) {
        let is_it = |it: &Arc<JobTask>| Arc::ptr_eq(it, &self.task);
        self.jobs.stop_where(&self.task.key, is_it);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::ActorKind;

    #[test]
    fn tasks_are_bounded_for_each_type_and_restart_a_millisecond_apart() {
        let jobs = Arc::new(NodeJobs::default());
        jobs.permits.set_max(5);
        let table = JobTable(vec![StoredJob::default()]);
        let key = |key: usize| Key::new(ActorKind(1), key.to_string());
        let add = |it| jobs.update(&key(it), &table, &|_| ("slow", u32::MAX, Duration::MAX));
        let mut tasks = Vec::from_iter((0..2 * WAITING_MAX).flat_map(add));
        assert_eq!(
            (tasks.len(), jobs.len()),
            (WAITING_MAX + 5, WAITING_MAX + 5)
        );
        tasks.pop();
        assert_eq!((add(0).len(), add(2 * WAITING_MAX).len()), (0, 1));
        let _full = add(2 * WAITING_MAX);
        let other = jobs.update(&key(3 * WAITING_MAX), &table, &|_| {
            ("other", 1, Duration::MAX)
        });
        assert_eq!(other.len(), 1, "each type has its own bound");

        let delays = [7_000, 7_000, 7_000, 7_001, 8_000].map(|now| jobs.restart_delay(now));
        assert_eq!(delays.map(|it| it.as_millis()), [0, 1, 2, 2, 0]);
    }
}
