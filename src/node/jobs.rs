//! The jobs of a node as a whole: stops them when the node loses its lease, lets them finish when
//! it leaves, and lists them for operators.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};

use tokio::time::{Instant, sleep, timeout};

use crate::call;
use crate::inspect::work::JobInfo;
use crate::log::warn;
use crate::protocol::jobs::JobRequest;
use crate::protocol::load::Activity;
use crate::runtime::client::pending_replies::TICK;
use crate::runtime::jobs::tasks::JobTask;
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
    let describe = |task: &JobTask| {
        let status = lock(&task.status).clone();
        JobInfo {
            actor_type: shared.type_name(&task.key).to_owned(),
            key: task.key.name().to_owned(),
            name: task.name.to_string(),
            job_type: task.kind.to_string(),
            since: clock::from_ms(task.started_ms),
            attempt: status.attempt,
            next_attempt_ms: status.next_attempt_ms(),
            waits_for: status.waits_for.map(Into::into),
            last_error: status.last_error.map(Into::into),
        }
    };
    let mut jobs = Vec::from_iter(shared.jobs().all().iter().map(|it| describe(it)));
    jobs.sort_by_key(|it| it.since);
    jobs
}

/// The sort key that puts the jobs with a failed attempt first, and then the oldest.
pub(super) fn urgency(job: &JobInfo) -> (bool, SystemTime) {
    (job.last_error.is_none(), job.since)
}

pub(super) fn summary(shared: &Shared) -> JobSummary {
    let (mut summary, now_ms) = (JobSummary::default(), clock::now_ms());
    for task in shared.jobs().all() {
        let status = lock(&task.status);
        summary.running += u64::from(status.waits_for.is_none());
        summary.waiting += u64::from(status.waits_for.is_some());
        summary.oldest_ms = summary
            .oldest_ms
            .max(now_ms.saturating_sub(task.started_ms));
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
        let request = call::of_job(&JobRequest::Release(task.id));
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
