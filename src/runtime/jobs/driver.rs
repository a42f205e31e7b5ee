//! The task of one job: asks its actor for an attempt, runs it, and reports its result. Real and
//! simulated nodes run this same code. The rules are in `protocol/src/jobs.rs`.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Abortable, Either, select};

use crate::call::{self, CallTransport};
use crate::encoding;
use crate::error::CallError;
use crate::gen_server::job_type::{AttemptFuture, AttemptStart};
use crate::protocol::blob::Blob;
use crate::protocol::jobs::{AttemptId, JobReply, JobRequest, JobTable, StoredJob};
use crate::protocol::stub::OFFLOAD_BYTES_MIN;
use crate::protocol::types::{DurableSince, Key};
use crate::util::sync::lock;

use super::tasks::{JobGuard, JobStatus, TypeLimit};
use crate::runtime::actor::contain::contained;
use crate::runtime::actor::poison::attempts::{AttemptTurn, HOLD_MAX, NodeAttempts};
use crate::runtime::this_node::ThisNode;

/// The pause before a request that has failed is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The pause doubles up to this while a handler keeps failing for a result that is not stored.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Restarted jobs wait for the disks at multiples of this time, so that many share a sync round.
const SYNC_INTERVAL_MS: u64 = 250;

/// How often a request is repeated after a temporary error. Back pressure does not count.
const TRIES_MAX: usize = 300;

/// Starts the user's code of an attempt.
pub(crate) type RunAttempt = Arc<dyn Fn(AttemptStart) -> AttemptFuture<'static> + Send + Sync>;

/// Makes the tasks of a node match the jobs of one of its actors.
pub(crate) fn update(
    this_node: &ThisNode,
    (key, record_bytes): (&Key, usize),
    table: &JobTable,
    limit_of: TypeLimit<'_>,
    run: &RunAttempt,
) {
    // A small record would be in memory without its jobs too.
    let record_bytes = match record_bytes {
        ..OFFLOAD_BYTES_MIN => 0,
        bytes => bytes / table.0.len().max(1),
    };
    for (guard, registration) in this_node.jobs.update(key, table, limit_of) {
        let driver = JobDriver {
            guard,
            transport: Arc::clone(&this_node.transport),
            attempts: Arc::clone(&this_node.attempts),
            run: Arc::clone(run),
            record_bytes,
        };
        let task = Abortable::new(driver.drive(), registration);
        this_node.transport.spawn(task.map(drop).boxed());
    }
}

struct JobDriver {
    guard: JobGuard,
    transport: Arc<dyn CallTransport>,
    attempts: Arc<NodeAttempts>,
    run: RunAttempt,
    /// This job's share of the record that its attempts keep in memory.
    record_bytes: usize,
}

impl JobDriver {
    async fn drive(self) {
        loop {
            let (pause, reason) = match self.attempt().await {
                Ok(JobReply::Wait(ms, reason)) => (Duration::from_millis(ms), reason),
                Ok(_) => return,
                Err(error) => (RETRY_PAUSE, error.to_string()),
            };
            // The backup has the backoff, and a wake-up of the actor starts a new task.
            if pause >= RETRY_PAUSE && self.guard.jobs.is_nearly_full(&self.guard.task) {
                return;
            }
            self.guard.task.set_waiting(reason);
            let woken = pin!(self.guard.task.woken.notified());
            select(self.transport.sleep(pause), woken).await;
        }
    }

    /// Makes one attempt, if the actor allows it. Returns the actor's last reply.
    async fn attempt(&self) -> Result<JobReply, CallError> {
        let (JobGuard { jobs, task }, transport) = (&self.guard, &self.transport);
        let _permit = jobs
            .permits
            .acquire(&task.place, self.record_bytes, transport.now_ms(), |it| {
                task.set_waiting(it)
            })
            .await;
        task.is_passivated.store(false, Relaxed);
        let is_restart = lock(&task.status).attempt > 0;
        if is_restart {
            transport
                .sleep(jobs.restart_delay(transport.now_ms()))
                .await;
        }
        let has_stores = transport.conditions().has_stores;
        let since = has_stores.then(|| transport.begin_durable()).transpose()?;
        let (begin, mark) = (JobRequest::Begin(task.id), since.unwrap_or_default());
        let (mut reply, mut turns) = (self.ask(&begin, mark).await?, [None, None]);
        let is_isolated = reply == JobReply::Isolate;
        if is_isolated {
            (reply, turns) = self.begin_isolated(mark).await?;
        }
        if !matches!(
            reply,
            JobReply::Run(_) | JobReply::Report(_) | JobReply::Deliver(_)
        ) {
            return Ok(reply);
        }
        if let Some(since) = since {
            let pause = async |ms| {
                if is_restart && !is_isolated {
                    transport.sleep(Duration::from_millis(ms)).await;
                }
            };
            if !since.is_by_copies {
                pause(SYNC_INTERVAL_MS - transport.now_ms() % SYNC_INTERVAL_MS).await;
            }
            let on_disk = transport.on_disk(since, None);
            transport.unless_behind_repair(since.epoch, on_disk).await?;
            // Otherwise all jobs of a checkpoint start at once, and delay the node's calls.
            pause(transport.random() as u64 % SYNC_INTERVAL_MS).await;
        }
        let _turn_ends = turns.map(|it| it.map(|turn| turn.begin(&**transport)));
        match reply {
            JobReply::Run(job) => self.run_code(*job, false).await,
            JobReply::Report(job) => self.run_code(*job, true).await,
            JobReply::Deliver(attempt) => self.deliver_result(attempt).await,
            other => Ok(other),
        }
    }

    /// Runs the user's code of an attempt, and tells the actor how that has ended.
    async fn run_code(&self, job: StoredJob, is_report: bool) -> Result<JobReply, CallError> {
        let attempt = job.attempt_id();
        *lock(&self.guard.task.status) = JobStatus::of(&job, None);
        let running = pin!((self.run)(AttemptStart {
            transport: Arc::clone(&self.transport),
            key: self.guard.task.key.clone(),
            job,
            is_report,
        }));
        let reason = match contained(None, pin!(self.attempts.watch(running))).await {
            Ok(Ok(call)) if is_report => {
                let end = JobRequest::End(attempt.clone(), call);
                return self.deliver(attempt, &end).await;
            }
            Ok(Ok(call)) => return self.keep_result(attempt, call).await,
            Ok(Err(error)) => error,
            Err(panic) => format!("it has panicked: {panic}"),
        };
        self.ask_repeatedly(&JobRequest::Fail(attempt, reason))
            .await
    }

    /// Lets the actor store the result of an attempt, and delivers it. If the actor cannot store
    /// it, its handler may still take it. This task has the only copy, so it tries until one works.
    async fn keep_result(&self, attempt: AttemptId, call: Blob) -> Result<JobReply, CallError> {
        let keep = JobRequest::Keep(attempt.clone(), call.clone());
        let end = JobRequest::End(attempt, call);
        let mut pause = RETRY_PAUSE;
        loop {
            let mut reply = if self.transport.conditions().keeps_failed_work() {
                self.ask(&keep, DurableSince::default()).await
            } else {
                Err(CallError::OtherRelease)
            };
            if let Err(
                CallError::Full
                | CallError::Overloaded
                | CallError::TooLarge(_)
                | CallError::OtherRelease,
            ) = reply
            {
                reply = self.ask(&end, DurableSince::default()).await;
            }
            match reply {
                Ok(JobReply::Deliver(attempt)) => return self.deliver_result(attempt).await,
                Ok(reply) => return Ok(reply),
                Err(error) if error.is_temporary() => self.pause_after(&error, RETRY_PAUSE).await,
                Err(error) => {
                    self.pause_after(&error, pause).await;
                    pause = RETRY_PAUSE_MAX.min(pause * 2);
                }
            }
        }
    }

    async fn deliver_result(&self, attempt: AttemptId) -> Result<JobReply, CallError> {
        self.deliver(attempt.clone(), &JobRequest::Deliver(attempt))
            .await
    }

    /// Delivers a stored result or a report of the job's failure. If the handler fails, this tells
    /// the actor, which plans the next delivery.
    async fn deliver(&self, attempt: AttemptId, end: &JobRequest) -> Result<JobReply, CallError> {
        match self.ask_repeatedly(end).await {
            Ok(reply) => Ok(reply),
            // The next attempt waits for a release that can read the state.
            Err(error @ CallError::Codec(_)) => Err(error),
            // Without dead letters, the job would be dropped although its call can still succeed.
            Err(error)
                if error.is_temporary() && !self.transport.conditions().keeps_failed_work() =>
            {
                Err(error)
            }
            Err(error) => {
                self.ask_repeatedly(&JobRequest::Fail(attempt, error.reason()))
                    .await
            }
        }
    }

    /// Asks for an attempt, and returns the turns that keep the attempts of jobs and handlers out.
    /// Without a turn the attempt begins anyway: only jobs that run long make others wait.
    async fn begin_isolated(
        &self,
        since: DurableSince,
    ) -> Result<(JobReply, [Option<AttemptTurn>; 2]), CallError> {
        let (handlers, transport) = (&self.attempts.isolation, &*self.transport);
        let of_jobs = self.guard.jobs.isolation.turn(true, transport).await;
        let begin = JobRequest::BeginIsolated(self.guard.task.id);
        let mut reply = pin!(self.ask(&begin, since));
        if of_jobs.is_none() {
            return Ok((reply.await?, [None, None]));
        }
        let of_handlers = handlers.turn(true, transport).await;
        if let Either::Left((reply, _)) = select(reply.as_mut(), transport.sleep(HOLD_MAX)).await {
            return Ok((reply?, [of_jobs, of_handlers]));
        }
        // The request may be queued behind an attempt of its actor, which waits for this turn.
        drop(of_handlers);
        let reply = reply.await?;
        Ok((reply, [of_jobs, handlers.turn(true, transport).await]))
    }

    /// Repeats a request while it may still succeed. A duplicate finds its attempt ended.
    async fn ask_repeatedly(&self, request: &JobRequest) -> Result<JobReply, CallError> {
        let mut tries = 0;
        loop {
            match self.ask(request, DurableSince::default()).await {
                Err(error) if error.is_back_pressure() || may_pass(&error) && tries < TRIES_MAX => {
                    tries += usize::from(!error.is_back_pressure());
                    self.pause_after(&error, RETRY_PAUSE).await;
                }
                result => return result,
            }
        }
    }

    async fn pause_after(&self, error: &CallError, pause: Duration) {
        let reason = format!("its actor does not take its result: {error}");
        self.guard.task.set_waiting(reason);
        self.transport.sleep(pause).await;
    }

    async fn ask(&self, request: &JobRequest, since: DurableSince) -> Result<JobReply, CallError> {
        let (key, request) = (
            self.guard.task.key.borrowed(),
            since.mark(call::of_job(request)),
        );
        let outcome = self.transport.ask(key, request, None)?.outcome().await?;
        encoding::read(call::read_outcome(&outcome)?).map_err(CallError::Codec)
    }
}

/// Whether the cause of an error may end. Another release may be able to read a state.
fn may_pass(error: &CallError) -> bool {
    error.is_temporary() || matches!(error, CallError::Codec(_))
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::time::Instant;

    use super::super::tasks::NodeJobs;
    use super::*;
    use crate::call::{Operation, StartedCall, StubTransport};
    use crate::protocol::engine::Request;
    use crate::protocol::types::ActorKind;

    /// Plays an actor that asks for an isolated attempt, and needs a turn of `attempts` before each
    /// reply. Only a wait of [`HOLD_MAX`] ends, and no task does.
    fn isolating(attempts: Arc<NodeAttempts>) -> StubTransport {
        let on_ask = move |request: Request| {
            let Some(Operation::Job(asked)) = Operation::read(request.call()) else {
                panic!("a job makes only its own requests");
            };
            let reply = match call::job_request(asked) {
                Some(JobRequest::Begin(_)) => JobReply::Isolate,
                Some(JobRequest::BeginIsolated(_)) => JobReply::Run(Box::default()),
                _ => JobReply::Gone,
            };
            let attempts = Arc::clone(&attempts);
            let outcome = async move {
                attempts.isolation.turn(false, &StubTransport::at(0)).await;
                call::answered(&reply)
            };
            Ok(StartedCall::Later(outcome.boxed()))
        };
        StubTransport {
            on_ask: Box::new(on_ask),
            on_spawn: std::mem::forget,
            skipped_sleep: Some(HOLD_MAX),
            ..StubTransport::at(0)
        }
    }

    /// Makes one isolated attempt, and returns what `probe` has seen from within the job's code.
    /// If `is_busy`, the actor makes attempts of its own.
    fn seen_by_job(is_busy: bool, probe: fn(&NodeAttempts) -> bool) -> Option<bool> {
        let (key, table) = (
            Key::new(ActorKind(1), "ann"),
            JobTable(vec![StoredJob::default()]),
        );
        let (guard, _) = Arc::new(NodeJobs::default())
            .update(&key, &table, &|_| ("", 1, Duration::MAX))
            .pop()?;
        let (attempts, seen) = (Arc::<NodeAttempts>::default(), Arc::new(Mutex::new(None)));
        let of_actor = is_busy.then(|| Arc::clone(&attempts));
        let actor = isolating(of_actor.unwrap_or_default());
        let shared = (Arc::clone(&attempts), Arc::clone(&seen));
        let run = move |_| {
            let (attempts, seen) = shared.clone();
            let code = async move {
                *lock(&seen) = Some(probe(&attempts));
                Err(String::new())
            };
            code.boxed()
        };
        let driver = JobDriver {
            guard,
            transport: Arc::new(actor),
            attempts,
            run: Arc::new(run),
            record_bytes: 0,
        };
        driver.drive().now_or_never();
        *lock(&seen)
    }

    fn handlers_wait(attempts: &NodeAttempts) -> bool {
        let transport = StubTransport::at(0);
        attempts
            .isolation
            .turn(false, &transport)
            .now_or_never()
            .is_none()
    }

    #[test]
    fn no_attempt_of_a_handler_begins_beside_an_isolated_job() {
        assert_eq!(seen_by_job(false, handlers_wait), Some(true));
    }

    #[test]
    fn an_isolated_job_does_not_deadlock_with_the_attempts_of_its_actor() {
        assert_eq!(seen_by_job(true, handlers_wait), Some(true));
    }

    #[test]
    fn a_job_that_blocks_its_thread_counts_as_a_hang() {
        let is_noticed = seen_by_job(false, |attempts| {
            let deadline = Instant::now() + Duration::from_secs(10);
            while !attempts.is_any_blocked() && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(10));
            }
            attempts.is_any_blocked()
        });
        assert_eq!(is_noticed, Some(true));
    }
}
