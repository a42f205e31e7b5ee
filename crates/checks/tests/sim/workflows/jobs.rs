//! The tasks that run the jobs of a node's actors. This mirrors `runtime/jobs/driver.rs`.

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::jobs::{
    AttemptId, BLOCKED_POLL_MS, JobId, JobReply, JobRequest, JobTable,
};
use statekeeper_protocol::types::{DurableSince, Key};

use super::messages::{Call, Failure, Message, job_request, reply_in};
use super::node::{Asker, CallError, NodeEvent, Outcome};
use super::probation::{HOLD_MAX_MS, POLL_MS, WAIT_MAX_MS};
use crate::sim::calls::{decode, encode};
use crate::sim::cluster::Cluster;

/// The pause before a request that has failed is repeated.
const RETRY_PAUSE_MS: u64 = 1_000;

/// How long jobs outlast the lease.
const LEASE_GRACE_MS: u64 = 1_000;

/// The task of one job.
#[derive(Debug)]
pub struct Task {
    pub key: Key,
    pub id: JobId,
    input: Call,
    is_running: bool,
    /// Whether an attempt is open that only has the last call left.
    is_delivering: bool,
}

/// The next step of a task. The steps that follow a request or a wait get its outcome.
#[derive(Debug)]
pub enum TaskStep {
    Begin,
    /// The actor has answered a request for an attempt, which began in this epoch if there are
    /// disks.
    Begun(Option<DurableSince>),
    /// The task has waited this long for the turn of an isolated attempt.
    Isolate(Option<DurableSince>, u64),
    /// The attempt is durable, and runs the job's own code.
    Run(AttemptId),
    /// That code ends.
    Ran(AttemptId),
    /// The task offers the result of an attempt that has ended at that time.
    Keep(AttemptId, u64),
    Kept(AttemptId, u64),
    /// The handler has got a result that the actor could not store.
    Offered(AttemptId, u64),
    /// The task delivers a last call that the actor can give again, or reports a failure.
    Report(JobRequest),
    Reported(JobRequest),
}

impl Task {
    /// The job, while its own code runs.
    pub fn running(&self) -> Option<Message> {
        self.is_running.then_some(self.input.message)
    }

    /// The job, while an attempt delivers its last call.
    pub fn delivering(&self) -> Option<Message> {
        self.is_delivering.then_some(self.input.message)
    }
}

impl Cluster {
    /// Makes the tasks of a node match the jobs of one of its actors.
    pub(super) fn update_tasks(&mut self, p: u64, key: &Key, table: &JobTable) {
        let Some(node) = self.processes.get_mut(&p).map(|it| &mut it.node) else {
            return;
        };
        node.tasks
            .retain(|_, task| task.key != *key || table.get(task.id).is_some());
        let mut added = Vec::new();
        for job in table.0.iter().filter(|_| node.shutdown.is_none()) {
            if node.tasks.values().all(|it| it.id != job.id) {
                let task = Task {
                    key: key.clone(),
                    id: job.id,
                    input: decode(&job.input),
                    is_running: false,
                    is_delivering: false,
                };
                let number = self.clients.token();
                node.tasks.insert(number, task);
                added.push(number);
            }
        }
        for number in added {
            self.after_on(p, 0, NodeEvent::Task(number, TaskStep::Begin));
        }
    }

    /// Stops the jobs of a node that has no lease.
    pub(super) fn watch_lease(&mut self, p: u64) {
        let Some(process) = self.processes.get_mut(&p) else {
            return;
        };
        if process.is_leased(self.now) || process.node.tasks.is_empty() {
            process.node.leased_at = self.now;
        } else if self.now - process.node.leased_at >= LEASE_GRACE_MS {
            process.node.tasks.clear();
            self.count("jobs stopped without a lease");
        }
    }

    /// Takes the next step of a task, unless it was stopped.
    pub(super) fn step_task(&mut self, p: u64, number: u64, step: TaskStep, outcome: Outcome) {
        self.report_step(p, number, &step, &outcome);
        let now = self.now;
        let (now_ms, since) = (self.wall_clock_ms(), self.begin_durable(p));
        let Some(node) = self.node(p) else {
            return;
        };
        let Some(task) = node.tasks.get_mut(&number) else {
            return;
        };
        let (key, input) = (task.key.clone(), task.input);
        let ask = |cluster: &mut Self, request: &JobRequest, next| {
            let request = match next {
                TaskStep::Begun(Some(since)) => since.mark(job_request(request)),
                _ => job_request(request),
            };
            cluster.call(p, key.clone(), request, Asker::Task(number, next));
        };
        match step {
            TaskStep::Begin | TaskStep::Ran(_) => node.job_isolation.hold(number, now_ms, 0),
            TaskStep::Run(_) | TaskStep::Report(_) => {
                node.job_isolation.hold(number, now_ms, HOLD_MAX_MS)
            }
            _ => {}
        }
        task.is_delivering &= !matches!(step, TaskStep::Begin);
        let (delay, next) = match (step, outcome) {
            (TaskStep::Begin, _) if node.conditions.has_stores && since.is_none() => {
                (RETRY_PAUSE_MS, TaskStep::Begin)
            }
            (TaskStep::Begin, _) => {
                let request = JobRequest::Begin(task.id);
                return ask(self, &request, TaskStep::Begun(since));
            }
            (TaskStep::Isolate(since, waited), _) => {
                if node.job_isolation.acquire(number, true, now_ms) || waited >= WAIT_MAX_MS {
                    let request = JobRequest::BeginIsolated(task.id);
                    self.count("isolated attempts of jobs");
                    return ask(self, &request, TaskStep::Begun(since));
                }
                (POLL_MS, TaskStep::Isolate(since, waited + POLL_MS))
            }
            (TaskStep::Report(request), Ok(_)) => {
                return ask(self, &request, TaskStep::Reported(request.clone()));
            }
            (TaskStep::Keep(attempt, ended_at), _) if node.conditions.keeps_failed_work() => {
                let request = JobRequest::Keep(attempt.clone(), last_call(input));
                return ask(self, &request, TaskStep::Kept(attempt, ended_at));
            }
            (TaskStep::Keep(attempt, ended_at), _)
            | (
                TaskStep::Kept(attempt, ended_at),
                Err(CallError::Failed(Failure::BackPressure | Failure::TooLarge)),
            ) => {
                task.is_delivering = true;
                self.count("results offered without being stored");
                let request = JobRequest::End(attempt.clone(), last_call(input));
                return ask(self, &request, TaskStep::Offered(attempt, ended_at));
            }
            (TaskStep::Kept(attempt, ended_at) | TaskStep::Offered(attempt, ended_at), Err(_)) => {
                (RETRY_PAUSE_MS, TaskStep::Keep(attempt, ended_at))
            }
            (
                TaskStep::Reported(JobRequest::End(attempt, _) | JobRequest::Deliver(attempt)),
                Err(CallError::Failed(Failure::Final | Failure::Quarantined)),
            ) => (
                0,
                TaskStep::Report(JobRequest::Fail(attempt, String::new())),
            ),
            (TaskStep::Reported(request), Err(_)) => (RETRY_PAUSE_MS, TaskStep::Report(request)),
            (_, Err(_)) => (RETRY_PAUSE_MS, TaskStep::Begin),
            (TaskStep::Begun(since), Ok(reply)) => {
                return self.follow_reply(p, number, &reply, since);
            }
            (TaskStep::Kept(..) | TaskStep::Offered(..) | TaskStep::Reported(_), Ok(reply)) => {
                return self.follow_reply(p, number, &reply, None);
            }
            (TaskStep::Run(attempt), Ok(_)) => {
                task.is_running = input.ms > 0 || input.is_poison;
                self.log(|| format!("process {p} runs attempt {} of {input:?}", attempt.number));
                self.count(match attempt.number {
                    1 => "first attempts",
                    _ => "further attempts",
                });
                (input.ms, TaskStep::Ran(attempt))
            }
            (TaskStep::Ran(_), Ok(_)) if input.is_poison => return self.die_of(p, input.message),
            (TaskStep::Ran(attempt), Ok(_)) => {
                task.is_running = false;
                match input.trouble.failure(now, false) {
                    Some(_) => (
                        0,
                        TaskStep::Report(JobRequest::Fail(attempt, String::new())),
                    ),
                    None => (0, TaskStep::Keep(attempt, now)),
                }
            }
        };
        self.after_on(p, delay, NodeEvent::Task(number, next));
    }

    /// Tells the checker if a task learns that its result is stored, or runs the job's code.
    fn report_step(&mut self, p: u64, number: u64, step: &TaskStep, outcome: &Outcome) {
        let Some(task) = self.node(p).and_then(|node| node.tasks.get(&number)) else {
            return;
        };
        let job = task.input.message;
        let checker = &mut self.checker;
        match (step, outcome) {
            (TaskStep::Kept(attempt, ended_at), Ok(reply))
                if matches!(reply_in(reply), JobReply::Deliver(_)) =>
            {
                checker
                    .stored_work
                    .has_result(job, attempt.number, *ended_at);
            }
            // No result of these jobs is too large.
            (TaskStep::Kept(attempt, ended_at), Err(CallError::Failed(Failure::TooLarge))) => {
                checker
                    .stored_work
                    .has_result(job, attempt.number, *ended_at);
            }
            (TaskStep::Run(attempt), Ok(_)) => {
                let may_be_gone = |since| checker.effects.may_have_rolled_back(since);
                if let Err(violation) = checker.stored_work.runs(job, attempt.number, may_be_gone) {
                    checker.unless_lost(violation);
                }
            }
            _ => {}
        }
    }

    /// Does what the actor has replied. An attempt first waits for the disks, if there are any.
    fn follow_reply(&mut self, p: u64, number: u64, reply: &Blob, since: Option<DurableSince>) {
        let reply = reply_in(reply);
        let task = self.node(p).and_then(|node| node.tasks.get_mut(&number));
        let task = task.expect("the task runs");
        task.is_delivering = matches!(reply, JobReply::Report(_) | JobReply::Deliver(_));
        let (delay, next) = match reply {
            JobReply::Run(job) => (0, TaskStep::Run(job.attempt_id())),
            JobReply::Report(job) => {
                let end = JobRequest::End(job.attempt_id(), last_call(task.input));
                (0, TaskStep::Report(end))
            }
            JobReply::Deliver(attempt) => (0, TaskStep::Report(JobRequest::Deliver(attempt))),
            JobReply::Isolate => (0, TaskStep::Isolate(since, 0)),
            // A real node wakes a job that waits for another.
            JobReply::Wait(BLOCKED_POLL_MS, _) => (RETRY_PAUSE_MS, TaskStep::Begin),
            JobReply::Wait(ms, _) => (ms, TaskStep::Begin),
            JobReply::Gone | JobReply::Dropped(_) => {
                self.node(p).map(|it| it.tasks.remove(&number));
                return;
            }
        };
        match since.filter(|_| matches!(next, TaskStep::Run(_) | TaskStep::Report(_))) {
            Some(since) => self.await_disks(p, since, Asker::Task(number, next)),
            None => self.after_on(p, delay, NodeEvent::Task(number, next)),
        }
    }
}

/// The last call of the job with this input.
fn last_call(input: Call) -> Blob {
    encode(&Call {
        trouble: input.last_trouble,
        work: input.work,
        ..Call::plain(input.message)
    })
}
