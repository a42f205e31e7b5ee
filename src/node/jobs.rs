//! The jobs of a node as a whole: stops them when the node loses its lease, lets them finish when
//! it leaves, and lists them for operators.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::call;
use crate::inspect::work::JobInfo;
use crate::inspect::{LISTED_MAX, Listing};
use crate::log::warn;
use crate::protocol::jobs::JobRequest;
use crate::protocol::load::Activity;
use crate::protocol::types::Key;
use crate::runtime::client::pending_replies::TICK;
use crate::runtime::jobs::tasks::{JobStatus, JobTask};
use crate::runtime::shared::Shared;
use crate::util::clock;
use crate::util::sync::lock;

/// How long jobs outlast the lease. Each view change interrupts the lease for a moment.
const LEASE_GRACE: Duration = Duration::from_secs(1);

/// How long the running attempts have at least, from the request to stop.
const FINISH_GRACE: Duration = Duration::from_secs(2);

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

/// Begins no further attempt, and waits for the running ones. The time `drained` counts towards
/// their grace period. With disks, a node also waits for the attempts of peers that may be
/// stopping, so that all reach the window of a full shutdown together.
pub(super) async fn finish(shared: &Shared, drained: Duration) {
    let (permits, began) = (&shared.jobs().permits, Instant::now());
    permits.close();
    let has_stores = shared.members.conditions().has_stores;
    let heartbeat = Duration::from_millis(shared.config.timings.heartbeat.0);
    while drained + began.elapsed() < FINISH_GRACE {
        let knows_peers = drained + began.elapsed() >= PEERS_KNOWN_AFTER + heartbeat;
        let is_awaited = |it: &Activity| it.jobs.count > 0 && !(knows_peers && it.is_available);
        let awaits_peer = has_stores && lock(&shared.rebalancer).peers().any(is_awaited);
        if !awaits_peer && permits.load().count == 0 {
            return;
        }
        sleep(FINISH_POLL).await;
    }
}

/// Stops the jobs of a node that stops gracefully, and tells their actors. A node that joins later
/// would otherwise take their attempts for lost.
pub(super) async fn release(shared: &Shared) {
    let release = |task: Arc<JobTask>| {
        let request = call::of_job(&JobRequest::Release(task.id)).write_behind();
        let transport = &shared.this_node.transport;
        transport.ask(task.key.borrowed(), request, None).ok()
    };
    let mut tasks = shared.jobs().close();
    tasks.retain(|task| !task.is_passivated.load(Relaxed));
    let begun = Vec::from_iter(tasks.into_iter().filter_map(release));
    let answered = async {
        for call in begun {
            let _ = call.outcome().await;
        }
    };
    let _ = timeout(RELEASE_TIMEOUT, answered).await;
}
