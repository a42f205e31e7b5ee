//! Answers the tasks of an actor's jobs. The rules are in `protocol/src/jobs.rs`.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use serde::Serialize;

use crate::call::{self, CallChain, CallFailure};
use crate::error::CallError;
use crate::gen_server::GenServer;
use crate::log::{error, one_line, warn};
use crate::protocol::blob::Blob;
use crate::protocol::defect::Planted;
use crate::protocol::engine::{Ran, Request};
use crate::protocol::jobs::{BLOCKED_POLL_MS, JobDecision, JobReply, JobRequest, JobTable};
use crate::protocol::shard::{Cast, StateChange};

use super::activation::Instance;
use super::done::Done;
use super::handler::HandlerInput;
use super::hosting::Hosting;
use super::live::{Live, made_ms};
use super::poison::attempt_context::AttemptContext;
use crate::runtime::jobs::list::type_of;
use crate::runtime::this_node::ThisNode;

/// The answer to the call of an attempt that is not the latest.
const SUPERSEDED: &str = "the job was cancelled or replaced, or a later attempt has begun";

impl<S: Serialize + Send + 'static> Live<S> {
    /// Handles a serialized request of a job.
    pub(super) async fn job<G: GenServer<State = S>>(
        &mut self,
        hosting: &Hosting<G>,
        (instance, this_node): (&Instance, &ThisNode),
        (request, cx): (&Request, &mut AttemptContext<'_>),
        asked: &[u8],
    ) -> (Ran, Vec<Cast>) {
        let (counts, table) = (&this_node.jobs.counts, self.backup.jobs());
        let now_ms = made_ms(request).unwrap_or_else(|| this_node.transport.now_ms());
        let input = |encoded, jobs| HandlerInput {
            encoded,
            waiting: CallChain::new(),
            now_ms,
            delivery: None,
            jobs,
        };
        let (at, mut counter) = ((instance, this_node), None);
        let asked = call::job_request(asked);
        let done = match &asked {
            Some(JobRequest::Call(attempt, call)) => match table.current(attempt, Planted::NONE) {
                Some(_) => {
                    self.try_request(hosting, at, (request, cx), input(call, Vec::new()))
                        .await
                }
                None => Err(CallFailure::Failed(SUPERSEDED.to_owned())),
            },
            Some(JobRequest::End(attempt, call)) => match table.current(attempt, Planted::NONE) {
                Some(job) => {
                    let has_failed = type_of::<G>(job).is_ok_and(|it| job.has_failed(it.policy()));
                    counter = Some(if has_failed {
                        &counts.failed
                    } else {
                        &counts.completed
                    });
                    let input = input(call, Vec::from_iter(job.end(Planted::NONE)));
                    match ended(self.try_request(hosting, at, (request, cx), input).await) {
                        Err(CallFailure::Codec(reason)) if self.can_read::<G>(call) => {
                            Err(CallFailure::Failed(reason))
                        }
                        result => result,
                    }
                }
                None => replying(superseded()),
            },
            // The actor has moved away from that task, so this node needs one.
            Some(JobRequest::Begin(_) | JobRequest::BeginIsolated(_) | JobRequest::Release(_))
                if request.is_forwarded() =>
            {
                self.backup.set_tasks_outdated();
                replying((JobReply::Gone, None))
            }
            Some(asked) => {
                let decided = decide::<G>(table, (instance, this_node), asked, now_ms);
                decided
                    .map_err(CallFailure::Codec)
                    .and_then(|(decision, counted)| {
                        counter = counted;
                        replying(decision)
                    })
            }
            None => Err(call::of_another_release()),
        };
        let is_handled = done.is_ok() && matches!(asked, Some(JobRequest::End(..)));
        let (mut ran, casts) = self.commit(instance, this_node, request, done);
        if let Ran::Done { reply, .. } = &mut ran {
            match (call::read_outcome(reply).map(drop), counter) {
                (Ok(()), Some(counter)) => _ = counter.fetch_add(1, Relaxed),
                // The backup has refused the change, and would refuse it at each retry.
                (Err(CallError::Codec(reason)), _) if is_handled => {
                    *reply = call::failed(&CallFailure::Failed(reason))
                }
                _ => {}
            }
        }
        (ran, casts)
    }
}

/// Decides a request that needs no handler, and logs it. Also returns the counter for its effect.
fn decide<'a, G: GenServer>(
    table: &JobTable,
    (instance, this_node): (&Instance, &'a ThisNode),
    asked: &JobRequest,
    now_ms: u64,
) -> Result<(JobDecision, Option<&'a AtomicU64>), String> {
    let (conditions, jobs) = (this_node.transport.conditions(), &this_node.jobs);
    let job = match asked {
        JobRequest::Begin(id) | JobRequest::BeginIsolated(id) | JobRequest::Release(id) => {
            table.get(*id)
        }
        JobRequest::Fail(attempt, _) => table.current(attempt, Planted::NONE),
        JobRequest::Call(..) | JobRequest::End(..) => None,
    };
    let (job, decision) = match (job, asked) {
        (None, JobRequest::Fail(..)) => return Ok((superseded(), None)),
        (None, _) => return Ok(((JobReply::Gone, None), None)),
        (Some(job), JobRequest::Release(_)) => (job, (JobReply::Gone, job.release(&conditions))),
        (Some(job), JobRequest::Fail(_, reason)) => {
            (job, job.fail(type_of::<G>(job)?.policy(), reason, now_ms))
        }
        (Some(job), _) => match type_of::<G>(job) {
            Ok(found) => {
                let owner = (instance.gen_, &*conditions);
                let when = (now_ms, matches!(asked, JobRequest::BeginIsolated(_)));
                (job, job.begin(found.policy(), owner, when, Planted::NONE))
            }
            Err(reason) => (job, (JobReply::Wait(BLOCKED_POLL_MS, reason), None)),
        },
    };
    let (node, actor) = (&this_node.name, G::NAME);
    let (key, name) = (one_line(instance.key.name()), one_line(&job.name));
    let counter = match (&decision.0, asked) {
        (JobReply::Dropped(reason), _) => {
            let reason = one_line(reason);
            error!(%node, "the job '{name}' of {actor} '{key}' has failed, and is dropped without telling the actor: {reason}; correct the actor's state");
            Some(&jobs.counts.dropped)
        }
        (_, JobRequest::Fail(attempt, reason)) => {
            if let Some(suppressed) = jobs.throttle.pass() {
                let (number, reason) = (attempt.number, one_line(reason));
                warn!(%node, suppressed, "attempt {number} of the job '{name}' of {actor} '{key}' has failed: {reason}");
            }
            Some(&jobs.counts.errors)
        }
        (JobReply::Report(job), _) if job.has_lost_nodes() => {
            if let Some(suppressed) = jobs.throttle.pass() {
                warn!(target: "statekeeper::crash", %node, suppressed, "the job '{name}' of {actor} '{key}' has failed: three nodes were lost while they ran it");
            }
            None
        }
        (JobReply::Run(_), _) => Some(&jobs.counts.attempts),
        _ => None,
    };
    Ok((decision, counter))
}

/// Converts the result of the handler of a job's last call. Its own reply is discarded.
fn ended(handled: Result<Done, CallFailure>) -> Result<Done, CallFailure> {
    match handled? {
        done if call::is_refusal(&done.reply) => Err(CallFailure::Failed("refused".to_owned())),
        done => Ok(Done {
            reply: serialized(&JobReply::Gone)?,
            ..done
        }),
    }
}

/// The decision for an attempt that is not the latest. Its task asks for a new one.
fn superseded() -> JobDecision {
    (JobReply::Wait(0, SUPERSEDED.to_owned()), None)
}

fn replying((reply, change): JobDecision) -> Result<Done, CallFailure> {
    let mut done = Done::plain(serialized(&reply)?, StateChange::None);
    done.change.jobs.extend(change);
    Ok(done)
}

fn serialized(reply: &JobReply) -> Result<Blob, CallFailure> {
    call::answered(reply).map_err(CallFailure::Codec)
}
