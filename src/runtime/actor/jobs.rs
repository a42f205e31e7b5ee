//! Answers the tasks of an actor's jobs. The rules are in `protocol/src/jobs.rs`.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::call;
use crate::error::CallError;
use crate::gen_server::job_type::JobSpec;
use crate::log::{one_line, warn};
use crate::protocol::defect::Planted;
use crate::protocol::engine::{Ran, Request};
use crate::protocol::jobs::{
    BLOCKED_POLL_MS, JobDecision, JobReply, JobRequest, JobTable, StoredJob,
};
use crate::protocol::shard::Cast;

use super::activation::Instance;
use super::done::Done;
use super::hosting::{HandlerInput, Hosting};
use super::live::{Live, made_ms};
use super::poison::attempt_context::AttemptContext;
use crate::runtime::jobs::list::type_of;
use crate::runtime::this_node::ThisNode;

impl Live {
    /// Handles a serialized request of a job.
    pub(super) async fn job(
        &mut self,
        hosting: &Hosting,
        at @ (instance, this_node): (&Instance, &ThisNode),
        (request, cx): (&Request, &mut AttemptContext<'_>),
        asked: &[u8],
    ) -> (Ran, Vec<Cast>) {
        self.prepare_for_failures(this_node);
        let table = self.backup.jobs();
        let now_ms = made_ms(request).unwrap_or_else(|| this_node.transport.now_ms());
        let (asked, mut counter) = (call::job_request(asked), None);
        let done = match &asked {
            Some(JobRequest::Call(attempt, call)) => match table.current(attempt, Planted::NONE) {
                Some(_) => {
                    let input = HandlerInput {
                        is_awaited: true,
                        ..HandlerInput::new(call, now_ms)
                    };
                    self.try_request(hosting, at, (request, cx), input).await
                }
                None => Err(CallError::Superseded),
            },
            Some(asked @ (JobRequest::End(..) | JobRequest::Deliver(_))) => {
                match table.last_call(asked, Planted::NONE) {
                    Some((job, call)) => {
                        counter = Some(counter_of_end(hosting, this_node, job));
                        let (job_end, call) = (job.end(Planted::NONE), call.clone());
                        // The next job of this name asks the actor after this request.
                        if table.named(&job.name).count() > 1 {
                            this_node.jobs.wake(&instance.key);
                        }
                        let input = HandlerInput {
                            job_end,
                            ..HandlerInput::new(&call, now_ms)
                        };
                        let handled = self.try_request(hosting, at, (request, cx), input).await;
                        // The handler's own reply is discarded.
                        self.classify_unawaited(hosting, at, &call, handled)
                            .and_then(|done| {
                                let reply = Done::answering(&JobReply::Gone)?.reply;
                                Ok(Done { reply, ..done })
                            })
                    }
                    None => replying(superseded()),
                }
            }
            // The actor has moved away from that task, so this node needs one.
            Some(JobRequest::Begin(_) | JobRequest::BeginIsolated(_) | JobRequest::Release(_))
                if request.is_forwarded() =>
            {
                self.backup.set_tasks_outdated();
                replying((JobReply::Gone, None))
            }
            Some(asked) => match job_of(table, asked) {
                Some(job) => self
                    .decide(hosting, job, at, asked, now_ms)
                    .and_then(|decision| {
                        counter = report(at, (hosting.name, job), asked, &decision.0);
                        replying(decision)
                    }),
                None if matches!(asked, JobRequest::Fail(..) | JobRequest::Keep(..)) => {
                    replying(superseded())
                }
                None => replying((JobReply::Gone, None)),
            },
            None => Err(CallError::OtherRelease),
        };
        let committed = self.try_commit(at, request, done);
        let (ran, casts) = committed.unwrap_or_else(|error| self.fail(at, request, error));
        if let (Ran::Done { reply, .. }, Some(counter)) = (&ran, counter)
            && call::read_outcome(reply).is_ok()
        {
            counter.fetch_add(1, Relaxed);
        }
        (ran, casts)
    }

    /// Decides a request that needs no handler.
    fn decide(
        &self,
        hosting: &Hosting,
        job: &StoredJob,
        at @ (instance, this_node): (&Instance, &ThisNode),
        asked: &JobRequest,
        now_ms: u64,
    ) -> Result<JobDecision, CallError> {
        let conditions = this_node.transport.conditions();
        let table = self.backup.jobs();
        let policy = || {
            type_of(hosting, job)
                .map(JobSpec::policy)
                .map_err(CallError::Codec)
        };
        Ok(match asked {
            JobRequest::Release(_) => (JobReply::Gone, job.release(&conditions)),
            JobRequest::Fail(_, reason) => job.fail(policy()?, &conditions, reason, now_ms),
            JobRequest::Keep(_, result) => {
                let failed = self.backup.dead_letters().jobs();
                table.keep(job, result, failed, Planted::NONE)?
            }
            _ if self.backup.is_held() => {
                let reason = "its actor is paused; see 'alarm list'".to_owned();
                (JobReply::Wait(BLOCKED_POLL_MS, reason), None)
            }
            _ => match self.why_job_waits(hosting, at, job) {
                Some(reason) => (JobReply::Wait(BLOCKED_POLL_MS, reason), None),
                None => {
                    let owner = (instance.gen_, &*conditions);
                    let when = (now_ms, matches!(asked, JobRequest::BeginIsolated(_)));
                    table.begin(job, policy()?, owner, when, Planted::NONE)
                }
            },
        })
    }
}

/// The job of a request that needs no handler, unless the job or its attempt has ended.
fn job_of<'a>(table: &'a JobTable, asked: &JobRequest) -> Option<&'a StoredJob> {
    match asked {
        JobRequest::Begin(id) | JobRequest::BeginIsolated(id) | JobRequest::Release(id) => {
            table.get(*id)
        }
        JobRequest::Fail(attempt, _) | JobRequest::Keep(attempt, _) => {
            table.current(attempt, Planted::NONE)
        }
        JobRequest::Call(..) | JobRequest::End(..) | JobRequest::Deliver(_) => None,
    }
}

/// The counter to raise once the last call of a job is committed.
fn counter_of_end<'a>(
    hosting: &Hosting,
    this_node: &'a ThisNode,
    job: &StoredJob,
) -> &'a AtomicU64 {
    if type_of(hosting, job).is_ok_and(|spec| job.has_failed(spec.policy())) {
        &this_node.jobs.counts.failed
    } else {
        &this_node.jobs.counts.completed
    }
}

/// Logs the reply to such a request. Returns the counter to raise once it is committed.
fn report<'a>(
    (instance, this_node): (&Instance, &'a ThisNode),
    (actor, job): (&str, &StoredJob),
    asked: &JobRequest,
    reply: &JobReply,
) -> Option<&'a AtomicU64> {
    let (node, jobs) = (&this_node.name, &this_node.jobs);
    let key = one_line(&instance.logged_key());
    let name = one_line(&instance.logged_text(&job.name));
    match (reply, asked) {
        // Its dead letter has a log line.
        (JobReply::Dropped(_), _) => Some(&jobs.counts.dropped),
        (_, JobRequest::Fail(_, reason)) if job.result.is_some() => {
            if let Some(suppressed) = jobs.throttle.pass() {
                let reason = one_line(&instance.logged_text(reason));
                warn!(%node, suppressed, "{actor} '{key}' has not taken the result of the job '{name}': {reason}");
            }
            None
        }
        (_, JobRequest::Fail(attempt, reason)) => {
            if let Some(suppressed) = jobs.throttle.pass() {
                let (number, reason) = (attempt.number, one_line(&instance.logged_text(reason)));
                warn!(%node, suppressed, "attempt {number} of the job '{name}' of {actor} '{key}' has failed: {reason}");
            }
            Some(&jobs.counts.errors)
        }
        (JobReply::Report(job), _) if job.has_lost_nodes() => {
            if let Some(suppressed) = jobs.throttle.pass() {
                warn!(target: "statekeeper::crash", %node, suppressed, "the job '{name}' of {actor} '{key}' has failed: too many nodes were lost while they ran it");
            }
            None
        }
        (JobReply::Run(_), _) => Some(&jobs.counts.attempts),
        _ => None,
    }
}

/// The decision for an attempt that is not the latest. Its task asks for a new one.
fn superseded() -> JobDecision {
    (JobReply::Wait(0, CallError::Superseded.to_string()), None)
}

fn replying((reply, change): JobDecision) -> Result<Done, CallError> {
    let mut done = Done::answering(&reply)?;
    done.change.jobs.extend(change);
    Ok(done)
}
