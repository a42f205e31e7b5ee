//! The jobs of a node as a whole: stops them when the node loses its lease, lets them finish when
//! it leaves, and lists them for operators.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::stop_schedule::FINISH_GRACE;
use crate::call;
use crate::inspect::work::JobInfo;
use crate::inspect::{LISTED_MAX, Listing};
use crate::log::{info, warn};
use crate::protocol::jobs::JobRequest;
use crate::protocol::types::Key;
use crate::runtime::client::pending_replies::TICK;
use crate::runtime::jobs::tasks::{JobStatus, JobTask};
use crate::runtime::report::cluster_log::TARGET;
use crate::runtime::shared::Shared;
use crate::util::clock;
use crate::util::sync::lock;

/// How long jobs outlast the lease. Each view change interrupts the lease for a moment.
const LEASE_GRACE: Duration = Duration::from_secs(1);

/// After this time and a heartbeat, a node that stops knows whether its peers were told to stop
/// with it. It is the window of a full shutdown, and a tick.
const PEERS_KNOWN_AFTER: Duration = Duration::from_millis(1_100);

/// How often a node that stops checks whether the attempts have finished.
const FINISH_POLL: Duration = Duration::from_millis(10);

/// How long a node that stops waits for the releases of its attempts. It must not miss the window
/// of a full shutdown.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(400);

/// The figures about a node's current jobs.
#[derive(Default)]
pub(super) struct JobSummary {
    pub(super) running: u64,
    pub(super) waiting: u64,
    pub(super) oldest_ms: u64,
    pub(super) highest_attempt: u64,
}

/// Lists the jobs, the oldest first.
pub(super) fn list(shared: &Shared) -> Vec<JobInfo> {
    let mut jobs = describe_tasks(shared, &shared.jobs().all());
    jobs.sort_by_key(|job| job.since);
    jobs
}

/// Lists first the jobs with a failed attempt, and then the oldest. The rest is only counted.
pub(super) fn most_urgent(shared: &Shared) -> Listing<JobInfo> {
    let mut tasks = shared.jobs().all();
    tasks.sort_by_cached_key(|task| {
        let status = lock(&task.status);
        (status.last_error.is_none(), status.started_ms)
    });
    let tasks = Listing::of(tasks).truncated(LISTED_MAX);
    tasks.map(|tasks| describe_tasks(shared, &tasks))
}

/// Describes a job of the actor with this key.
pub(super) fn describe(shared: &Shared, key: &Key, status: JobStatus) -> JobInfo {
    JobInfo {
        actor_type: shared.type_name(key).to_owned(),
        key: key.name().to_owned(),
        name: status.name.to_string(),
        job_type: status.kind.to_string(),
        since: clock::from_ms(status.started_ms),
        attempt: status.attempt,
        next_attempt_ms: status.next_attempt_ms(),
        waits_for: status.waits_for.map(Into::into),
        last_error: status.last_error.map(Into::into),
    }
}

fn describe_tasks(shared: &Shared, tasks: &[Arc<JobTask>]) -> Vec<JobInfo> {
    let info = |task: &Arc<JobTask>| describe(shared, &task.key, lock(&task.status).clone());
    tasks.iter().map(info).collect()
}

pub(super) fn summary(shared: &Shared) -> JobSummary {
    let (mut summary, now_ms) = (JobSummary::default(), clock::now_ms());
    for task in shared.jobs().all() {
        let status = lock(&task.status);
        summary.running += u64::from(status.waits_for.is_none());
        summary.waiting += u64::from(status.waits_for.is_some());
        summary.oldest_ms = summary
            .oldest_ms
            .max(now_ms.saturating_sub(status.started_ms));
        summary.highest_attempt = summary.highest_attempt.max(status.attempt.into());
    }
    summary
}

/// Stops the jobs whenever the node has no lease, since other nodes may have taken them over.
pub(super) async fn watch_lease(shared: &Shared) -> Infallible {
    let jobs = shared.jobs();
    loop {
        jobs.added.notified().await;
        let mut leased_at = Instant::now();
        while jobs.len() > 0 {
            sleep(TICK).await;
            if !shared.lease.left().is_zero() {
                leased_at = Instant::now();
            } else if leased_at.elapsed() >= LEASE_GRACE {
                let count = jobs.stop_of_actors(|_| true).len();
                warn!(node = %shared.name, count, "this node has no lease, and stops its jobs; they start again where their actors run");
            }
        }
    }
}

/// Returns when the node has had no lease for this time.
pub(super) async fn lease_lost(shared: &Shared, time: Duration) {
    let mut leased_at = Instant::now();
    while leased_at.elapsed() < time {
        sleep(TICK).await;
        if !shared.lease.left().is_zero() {
            leased_at = Instant::now();
        }
    }
}

/// Waits for the running attempts of a node that was told to stop at `began`, until `limit` after
/// that. The node still serves meanwhile, and moves its other actors away.
pub(super) async fn finish(shared: &Shared, began: Instant, limit: Duration) {
    let time_left = limit.saturating_sub(began.elapsed());
    let count = shared.jobs().permits.load().count;
    if count > 0 && !time_left.is_zero() {
        info!(target: TARGET, node = %shared.name, count, "this node waits for its running jobs, for {time_left:.0?} at most");
    }
    tokio::select! {
        biased;
        () = await_attempts(shared, began) => {}
        () = lease_lost(shared, LEASE_GRACE) => {}
        () = sleep(time_left) => {
            let count = shared.jobs().permits.load().count;
            if count > 0 {
                info!(target: TARGET, node = %shared.name, count, "this node interrupts its running jobs, which start again where their actors run; a longer --stop-time (NodeBuilder::stop_time) lets them finish");
            }
        }
    }
    lock(&shared.rebalancer).set_evacuating(false);
}

/// Returns when no attempt is left to wait for. With disks, those of the peers count too if all of
/// them may be stopping, so that all reach the window of a full shutdown together. A job that no
/// ping has reported yet is not waited for: this node then hands over, as if it stopped first.
async fn await_attempts(shared: &Shared, began: Instant) {
    let has_stores = shared.members.conditions().has_stores;
    let heartbeat = Duration::from_millis(shared.config.timings.heartbeat.0);
    // With a failed disk, the results may never be stored.
    while began.elapsed() < FINISH_GRACE || !shared.has_failed_disk() {
        release(shared, shared.jobs().stop_overdue(began.elapsed())).await;
        let knows_peers = began.elapsed() >= PEERS_KNOWN_AFTER + heartbeat;
        let is_ordered = shared.lifecycle.shutdown_mode().borrow().is_some();
        let awaits_peer = {
            let mut rebalancer = lock(&shared.rebalancer);
            let may_all_stop = !knows_peers || is_ordered || rebalancer.are_all_peers_stopping();
            rebalancer.set_evacuating(!may_all_stop);
            has_stores && may_all_stop && rebalancer.peers().any(|peer| peer.jobs.count > 0)
        };
        if !awaits_peer && shared.jobs().permits.load().count == 0 {
            return;
        }
        sleep(FINISH_POLL).await;
    }
}

/// Tells the actors of these jobs that a graceful shutdown has stopped them. A node that joins
/// later would otherwise take their attempts for lost.
pub(super) async fn release(shared: &Shared, mut tasks: Vec<Arc<JobTask>>) {
    let release = |task: Arc<JobTask>| {
        let request = call::of_job(&JobRequest::Release(task.id)).write_behind();
        let transport = &shared.this_node.transport;
        transport.ask(task.key.borrowed(), request, None).ok()
    };
    tasks.retain(|task| !task.is_passivated.load(Relaxed));
    let begun = Vec::from_iter(tasks.into_iter().filter_map(release));
    let answered = async {
        for call in begun {
            let _ = call.outcome().await;
        }
    };
    let _ = timeout(RELEASE_TIMEOUT, answered).await;
}
