//! The jobs of an actor as a list: finds the type of each job, and tells the node which tasks it
//! needs.

use std::sync::Arc;
use std::time::Duration;

use crate::gen_server::job_type::{AttemptStart, JobSpec};
use crate::log::one_line;
use crate::protocol::jobs::{JobChange, JobTable, StoredJob};
use crate::protocol::types::Key;
use crate::util::sync::lock;

use super::driver::{self, RunAttempt};
use crate::runtime::actor::activation::Instance;
use crate::runtime::actor::hosting::Hosting;
use crate::runtime::this_node::ThisNode;

/// Starts and stops the tasks of an actor's jobs.
#[cold]
pub(crate) fn update_tasks(
    hosting: &Arc<Hosting>,
    (instance, record_bytes): (&Instance, usize),
    this_node: &ThisNode,
    table: &JobTable,
) {
    let shared = Arc::clone(hosting);
    let run: RunAttempt = Arc::new(move |start: AttemptStart| {
        let hosting = Arc::clone(&shared);
        Box::pin(async move {
            type_of(&hosting, &start.job)?;
            hosting.handlers.run_job(start).await
        })
    });
    let limit_of = |job: &StoredJob| {
        let unknown = ("", u32::MAX, Duration::MAX);
        type_of(hosting, job).map_or(unknown, |it| (it.name, it.concurrency, it.stop_time))
    };
    driver::update(
        this_node,
        (&instance.key, record_bytes),
        table,
        &limit_of,
        &run,
    );
}

/// The change that ends the backoff of a job. Its task then asks for an attempt as after any
/// backoff, so the fencing of attempts is not affected.
///
/// # Errors
/// The reason why the job is not in a backoff, with advice.
pub(crate) fn end_backoff(
    this_node: &ThisNode,
    key: &Key,
    table: &JobTable,
    name: &str,
) -> Result<JobChange, String> {
    let job = table.0.iter().find(|job| job.name == name);
    let job = job.ok_or_else(|| format!("the actor has no job '{name}'; see 'job list'"))?;
    if job.runner.is_none() && !job.is_paused && job.retry_ms > this_node.transport.now_ms() {
        // The task's request reaches the actor after this change.
        this_node.jobs.wake(key);
        let mut due = Box::new(job.clone());
        due.retry_ms = 0;
        return Ok(JobChange::Put(due));
    }
    let waits_for = match this_node.jobs.task(key, job.id) {
        Some(task) => lock(&task.status).waits_for.clone(),
        None => Some("starting".into()),
    };
    Err(match waits_for {
        Some(reason) => format!("the job is not in a backoff, and runs when it can: {reason}"),
        None => "the job already runs; 'job fail TYPE KEY NAME' ends it".to_owned(),
    })
}

/// The type of a job, if this release has it.
pub(crate) fn type_of(hosting: &Hosting, job: &StoredJob) -> Result<&'static JobSpec, String> {
    let found = hosting.handlers.job_spec(&job.kind);
    found.ok_or_else(|| {
        let (kind, actor) = (one_line(&job.kind), hosting.name);
        format!("'{actor}' has no job type '{kind}'")
    })
}

/// The type of a job, if this release can also deserialize the job's result, or else its input.
pub(crate) fn runnable(hosting: &Hosting, job: &StoredJob) -> Result<&'static JobSpec, String> {
    let found = type_of(hosting, job)?;
    let (what, checked) = match &job.result {
        Some(call) => ("result", hosting.handlers.check_call(call)),
        None => ("input", (found.check)(&job.input)),
    };
    let unread = |reason| format!("the {what} of '{}': {reason}", one_line(&job.kind));
    checked.map(|()| found).map_err(unread)
}
