//! The tasks that run the jobs of a node's actors. This mirrors `runtime/jobs/driver.rs`.

use statekeeper_protocol::blob::Blob;
use statekeeper_protocol::jobs::{AttemptId, JobId, JobReply, JobRequest, JobTable};
use statekeeper_protocol::types::{DurableSince, Key};

use super::messages::{Call, Message, job_request, reply_in};
use super::node::{Asker, NodeEvent, Outcome};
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
    /// The attempt is durable. With `true` it only reports a failure.
    Run(AttemptId, bool),
    /// The job's own code ends.
    Ran(AttemptId),
    /// The task reports the end of its attempt.
    Report(JobRequest),
    Reported(JobRequest),
}

impl Task {
    /// The job, while its own code runs.
    pub fn running(&self) -> Option<Message> {
        self.is_running.then_some(self.input.message)
    }

    /// The request with the last call of the job.
    fn end(&self, attempt: AttemptId) -> JobRequest {
        let call = Call {
            work: self.input.work,
            ..Call::plain(self.input.message)
        };
        JobRequest::End(attempt, encode(&call))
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
            TaskStep::Run(..) => node.job_isolation.hold(number, now_ms, HOLD_MAX_MS),
            _ => {}
        }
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
            (TaskStep::Report(request), _) => {
                return ask(self, &request, TaskStep::Reported(request.clone()));
            }
            (TaskStep::Reported(request), Err(_)) => (RETRY_PAUSE_MS, TaskStep::Report(request)),
            (_, Err(_)) => (RETRY_PAUSE_MS, TaskStep::Begin),
            (TaskStep::Begun(since), Ok(reply)) => {
                return self.follow_reply(p, number, &reply, since);
            }
            (TaskStep::Reported(_), Ok(reply)) => {
                return self.follow_reply(p, number, &reply, None);
            }
            (TaskStep::Run(attempt, true), Ok(_)) => (0, TaskStep::Report(task.end(attempt))),
            (TaskStep::Run(attempt, false), Ok(_)) => {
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
                let request = match input.refuses || input.busy_until_ms > now_ms {
                    true => JobRequest::Fail(attempt, String::new()),
                    false => task.end(attempt),
                };
                (0, TaskStep::Report(request))
            }
        };
        self.after_on(p, delay, NodeEvent::Task(number, next));
    }

    /// Does what the actor has replied. An attempt first waits for the disks, if there are any.
    fn follow_reply(&mut self, p: u64, number: u64, reply: &Blob, since: Option<DurableSince>) {
        let (delay, next) = match reply_in(reply) {
            JobReply::Run(job) => (0, TaskStep::Run(job.attempt_id(), false)),
            JobReply::Report(job) => (0, TaskStep::Run(job.attempt_id(), true)),
            JobReply::Isolate => (0, TaskStep::Isolate(since, 0)),
            JobReply::Wait(ms, _) => (ms, TaskStep::Begin),
            JobReply::Gone | JobReply::Dropped(_) => {
                self.node(p).map(|it| it.tasks.remove(&number));
                return;
            }
        };
        match since.filter(|_| matches!(next, TaskStep::Run(..))) {
            Some(since) => self.await_disks(p, since, Asker::Task(number, next)),
            None => self.after_on(p, delay, NodeEvent::Task(number, next)),
        }
    }
}
