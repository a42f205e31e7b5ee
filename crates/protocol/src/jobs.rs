//! Jobs: slow work that runs beside the handlers of an actor, and is stored in its backup.
//!
//! ```text
//!   actor                                task, on the actor's node
//!   commit: state, job ────────────────▶ waits for its turn
//!   commit: attempt + 1, runner ◀─────── begin
//!                              └───────▶ durable? ── run ──┬── call: progress
//!   commit: failures + 1, backoff ◀───── fail ─────────────┤
//!   commit: result ◀──────────────────── keep ─────────────┘
//!   commit: state, remove the job ◀───── deliver
//! ```
//!
//! Rule: **Jobs** (casts, timers, sends and jobs).
//!
//! - *At least once.* A job ends only with its last call, by a cancellation, or as a dead letter.
//!   Until then the actor's home keeps waking the actor, and the node of an actor with a job starts
//!   a task for it.
//! - *Fencing.* Each attempt has a higher number, which is durable before the attempt runs. So no
//!   two attempts that ran share a number, and the actor accepts only the latest.
//! - *The end counts once.* The last call and the removal of the job are one version.
//! - *Poison jobs.* An attempt that has not ended may be evidence against the job: see
//!   `attempts.rs`. A job fails where a message would be quarantined, at the limit of its type.
//!   Only the witnesses of a leave and the node's next process know of it, so a node that stops
//!   also *releases* its attempts, if it still can.
//! - *Results.* The actor stores the last call of a job that has succeeded, before a handler gets
//!   it. So whatever that handler does, further attempts only deliver the call. If the actor has no
//!   capacity for it, the task holds it, and offers it until it is handled or stored.
//! - *Failures.* The further attempts of a failed job only report the failure to the actor. If the
//!   last call of either kind keeps failing, or is poison, the job becomes a dead letter.
//! - *One name.* A job that is started under the name of one that has begun waits for its end, so
//!   the actor learns of each effect. A further start replaces only the job that waits. A start
//!   discards the dead letter of its name, so that a broken job blocks no later one.
//! - *Retries.* A job that a handler retries is a new job with a new id, so the attempts of the old
//!   one stay fenced. Only the idempotency key that the application sees is the old one.
//!
//! A task has no state that matters. This file touches no other state.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::attempts::{Evidence, NODES_MAX, Ruling};
use super::blob::{Blob, VALUE_BYTES_MAX};
use super::codec::{UnknownFields, is_default};
use super::conditions::ClusterConditions;
use super::defect::{Defect, Planted};
use super::types::{Epoch, NodeId};
use crate::limit::LimitError;

/// The most jobs of one actor.
pub const JOBS_MAX: usize = 100;

/// The most bytes in the inputs of one actor's jobs.
pub const JOB_BYTES_MAX: usize = 1024 * 1024;

/// The most bytes in the stored results of one actor's jobs. Any single result fits.
const RESULTS_BYTES_MAX: usize = VALUE_BYTES_MAX;

/// How the last call of a job is retried.
const DELIVERY_POLICY: RetryPolicy = RetryPolicy {
    failures_max: 5,
    backoff_ms: 1_000,
    nodes_max: NODES_MAX,
};

/// The value of [`StoredJob::losses`] that marks a job as failed for its lost nodes. It is the
/// limit of release 0.2.17, whose stores may have such jobs.
const LOSSES_OF_FAILED_JOB: u32 = 2;

/// The value of [`StoredJob::failures`] that marks a job as failed by an operator.
pub const FAILURES_OF_DISCARDED_JOB: u32 = u32::MAX;

/// The longest backoff between two attempts, unless the first one is longer.
const BACKOFF_MS_MAX: u64 = 60_000;

/// The longest backoff of such a job type, unless its first one is longer still.
const LONG_BACKOFF_MS_MAX: u64 = 24 * 3_600_000;

/// The most lost nodes that a job type may tolerate. The job stores the name of each.
pub const LOST_NODES_MAX: u32 = 100;

/// How long a lost job waits before it checks the copies again.
const REPAIR_POLL_MS: u64 = 200;

/// How long a job waits for the end of an import, for another release, or for another job.
pub const BLOCKED_POLL_MS: u64 = 10_000;

/// The most characters of an error that a job stores.
const ERROR_CHARS_MAX: usize = 256;

/// The most bytes that a serialized job takes, without its texts and its input.
const ENTRY_BYTES: usize = 190;

/// Identifies one start of a job. It is random, and the same in all attempts.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct JobId(pub [u8; 16]);

/// A job in the backup of its actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct StoredJob {
    /// Its name. Of two jobs with one name, the second waits for the first.
    pub name: SmolStr,
    /// The name of its type.
    pub kind: SmolStr,
    /// Tells it from other jobs that have had its name.
    pub id: JobId,
    /// Its input, as the layer above serializes it.
    pub input: Blob,
    /// The time that the handler saw which started it.
    pub started_ms: u64,
    /// The number of the latest attempt. 0 before the first.
    pub attempt: u32,
    /// The node of that attempt, and the epoch in which it began. None once it has ended.
    pub runner: Option<(NodeId, Epoch)>,
    /// How many attempts have failed.
    pub failures: u32,
    /// Whether the job has failed for its lost nodes: see [`Self::has_lost_nodes`]. A job that
    /// release 0.2.17 has stored has the number of its lost attempts here.
    pub losses: u32,
    /// The earliest time of the next attempt.
    pub retry_ms: u64,
    /// Why the last failed attempt has failed.
    pub error: String,
    /// Whether an import has not ended yet, so that other actors may still be missing.
    pub is_paused: bool,
    /// The earlier attempts whose nodes were lost.
    #[serde(default, skip_serializing_if = "is_default")]
    pub evidence: Evidence,
    /// The idempotency key of the job that this one retries.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retry_of: Option<JobId>,
    /// Its last call, once it has succeeded.
    #[serde(default, skip_serializing_if = "is_default")]
    pub result: Option<Blob>,
    /// How often the handler of its last call has failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failed_deliveries: u32,
    /// Unknown fields of later releases.
    #[serde(default)]
    pub later: UnknownFields,
}

/// The fencing token of one attempt.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct AttemptId {
    /// The name of the job.
    pub name: SmolStr,
    /// Its id.
    pub id: JobId,
    /// The number of the attempt.
    pub number: u32,
}

/// The retry policy of a job type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RetryPolicy {
    /// How many failed attempts make the job fail.
    pub failures_max: u32,
    /// The backoff after the first. It doubles with each.
    pub backoff_ms: u64,
    /// How many lost nodes make the job fail.
    pub nodes_max: usize,
}

/// A request of a job's task to its actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum JobRequest {
    /// Begin the next attempt.
    Begin(JobId),
    /// Handle this call, and answer as the handler does.
    Call(AttemptId, Blob),
    /// Handle this call, and remove the job.
    End(AttemptId, Blob),
    /// Record that the attempt has failed for this reason.
    Fail(AttemptId, String),
    /// Record that this node has stopped its attempt, since it leaves.
    Release(JobId),
    /// Begin the next attempt, which this node has isolated.
    BeginIsolated(JobId),
    /// Store this call as the result.
    Keep(AttemptId, Blob),
    /// Handle the stored result, and remove the job.
    Deliver(AttemptId),
}

/// The reply to a [`JobRequest`] other than a call.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum JobReply {
    /// Run this attempt.
    Run(Box<StoredJob>),
    /// This attempt only reports that the job has failed.
    Report(Box<StoredJob>),
    /// Ask for the next attempt after this many milliseconds, for this reason.
    Wait(u64, String),
    /// The job has ended, or its actor has another node.
    Gone,
    /// The last call cannot be delivered for this reason, so the job is a dead letter. Beside a
    /// member below protocol level 3, it is dropped.
    Dropped(String),
    /// Isolate the next attempt, and ask for it again.
    Isolate,
    /// This attempt only delivers the stored result.
    Deliver(AttemptId),
}

/// A change to the jobs of an actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum JobChange {
    /// A handler starts this job.
    Start(Box<StoredJob>),
    /// A handler cancels the jobs with this name.
    Cancel(SmolStr),
    /// Stores a job, in place of the one with its id.
    Put(Box<StoredJob>),
    /// Removes this job, so that the next one with its name can begin.
    End(JobId),
    /// The job with this name becomes a dead letter with this error, and takes the next one along.
    Undeliverable(SmolStr, String),
}

/// A reply, and the change that must be committed before it.
pub type JobDecision = (JobReply, Option<JobChange>);

/// The jobs of one actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct JobTable(pub Vec<StoredJob>);

impl RetryPolicy {
    /// The backoff after `failures` earlier ones. Up to a quarter is `jitter`, so that jobs that
    /// fail together do not retry together. No jitter takes it below the first backoff.
    fn backoff_after(self, failures: u32, jitter: u8) -> u64 {
        let longest = match self.backoff_ms {
            ..=BACKOFF_MS_MAX => BACKOFF_MS_MAX,
            first => first.max(LONG_BACKOFF_MS_MAX),
        };
        let doubled = self
            .backoff_ms
            .saturating_mul(2_u64.saturating_pow(failures));
        let full = doubled.min(longest);
        let least = self.backoff_ms.max(full - full / 4);
        least.saturating_add((full / 4).saturating_mul(jitter.into()) / 255)
    }
}

impl StoredJob {
    /// The id that the application sees.
    pub fn idempotency_key(&self) -> JobId {
        self.retry_of.unwrap_or(self.id)
    }

    /// The token of the latest attempt.
    pub fn attempt_id(&self) -> AttemptId {
        AttemptId {
            name: self.name.clone(),
            id: self.id,
            number: self.attempt,
        }
    }

    /// Whether the job has lost too many nodes to run again.
    pub fn has_lost_nodes(&self) -> bool {
        self.losses >= LOSSES_OF_FAILED_JOB
    }

    /// See [`JobTable::begin`].
    fn begin(
        &self,
        policy: RetryPolicy,
        (gen_, conditions): (Epoch, &ClusterConditions),
        (now_ms, is_isolated): (u64, bool),
        planted: Planted,
    ) -> JobDecision {
        let wait = |ms, reason: &str| (JobReply::Wait(ms, reason.to_owned()), None);
        let Some(me) = conditions.me.clone().filter(|_| conditions.epoch >= gen_) else {
            return wait(REPAIR_POLL_MS, "its node is installing a view");
        };
        if self.is_paused {
            return wait(
                BLOCKED_POLL_MS,
                "its import has not ended; see 'alarm list'",
            );
        }
        // A longer wait means that the clock was set back.
        let longest_ms = policy
            .backoff_after(self.failures, u8::MAX)
            .max(BACKOFF_MS_MAX);
        let wait_ms = self.retry_ms.saturating_sub(now_ms);
        if (1..=longest_ms).contains(&wait_ms) {
            return (self.backoff(wait_ms), None);
        }
        let mut next = Box::new(self.clone());
        let unfinished = next.runner.replace((me, conditions.epoch));
        if unfinished
            .as_ref()
            .is_some_and(|it| conditions.left.contains(&it.0))
            && !planted.has(Defect::LeaveIsEvidence)
        {
            next.forgive();
        } else if !planted.has(Defect::JobLossUncounted) {
            next.evidence.0.extend(unfinished);
        }
        let limit = if self.only_delivers(policy) {
            DELIVERY_POLICY.nodes_max
        } else {
            policy.nodes_max
        };
        match next.evidence.judge(limit, 1, conditions, now_ms, planted) {
            Ruling::Later | Ruling::Wait => {
                return wait(
                    REPAIR_POLL_MS,
                    "its node was lost, and the cluster has not recovered yet",
                );
            }
            Ruling::Isolate if !is_isolated => return (JobReply::Isolate, None),
            Ruling::Attempt | Ruling::Isolate => {}
            Ruling::Quarantine
                if self.only_delivers(policy) || planted.has(Defect::LostJobDropped) =>
            {
                let nodes = next.evidence.names();
                return self
                    .undeliverable(&format!("{nodes} were lost while they had its last call"));
            }
            Ruling::Quarantine => {
                (next.losses, next.evidence) = (LOSSES_OF_FAILED_JOB, Evidence::default())
            }
        }
        next.attempt = self.attempt.saturating_add(1);
        let reply = if next.result.is_some() {
            JobReply::Deliver(next.attempt_id())
        } else if next.has_failed(policy) {
            JobReply::Report(next.clone())
        } else {
            JobReply::Run(next.clone())
        };
        (reply, Some(JobChange::Put(next)))
    }

    /// Records that the latest attempt has failed.
    pub fn fail(
        &self,
        policy: RetryPolicy,
        conditions: &ClusterConditions,
        reason: &str,
        now_ms: u64,
    ) -> JobDecision {
        if self.only_delivers(policy) {
            return self.fail_delivery(conditions, reason, now_ms);
        }
        let mut next = Box::new(Self {
            runner: None,
            failures: self.failures + 1,
            error: reason.chars().take(ERROR_CHARS_MAX).collect(),
            ..self.clone()
        });
        let mut wait_ms = 0;
        if next.has_failed(policy) {
            next.forgive();
        } else {
            wait_ms = policy.backoff_after(self.failures, self.id.0[0]);
        }
        next.retry_ms = now_ms.saturating_add(wait_ms);
        (next.backoff(wait_ms), Some(JobChange::Put(next)))
    }

    /// Ends the attempt of a node that stops gracefully.
    pub fn release(&self, conditions: &ClusterConditions) -> Option<JobChange> {
        let (node, _) = self.runner.as_ref()?;
        (Some(node) == conditions.me.as_ref()).then(|| {
            let mut next = Box::new(self.clone());
            next.runner = None;
            next.forgive();
            JobChange::Put(next)
        })
    }

    /// Fails a job without a result for good. Its running attempt ends, and the next one reports
    /// the failure.
    pub fn fail_permanently(&self, reason: &str) -> JobChange {
        let mut next = Box::new(self.clone());
        (next.runner, next.failures, next.retry_ms) = (None, FAILURES_OF_DISCARDED_JOB, 0);
        next.failed_deliveries = 0;
        next.error = reason.to_owned();
        next.forgive();
        JobChange::Put(next)
    }

    /// The change that goes into one version with the job's last call.
    pub fn end(&self, planted: Planted) -> Option<JobChange> {
        (!planted.has(Defect::JobKeptAfterEnd)).then_some(JobChange::End(self.id))
    }

    /// Whether the job's attempts only report its failure.
    pub fn has_failed(&self, policy: RetryPolicy) -> bool {
        self.failures >= policy.failures_max || self.has_lost_nodes()
    }

    /// How many bytes the job takes in a backup, at most.
    pub fn weight(&self) -> usize {
        let texts = self.name.len() + self.kind.len() + self.error.len();
        let values = self.input.len() + self.result_bytes();
        ENTRY_BYTES + texts + values + self.evidence.weight() + self.later.len()
    }

    /// The job as a dead letter keeps it: ready for the next deliveries of its last call.
    #[must_use]
    pub fn for_dead_letter(&self) -> Self {
        let mut job = self.clone();
        (job.runner, job.failed_deliveries, job.retry_ms) = (None, 0, 0);
        job.forgive();
        job
    }

    /// Whether the job's own code runs no more.
    fn only_delivers(&self, policy: RetryPolicy) -> bool {
        self.result.is_some() || self.has_failed(policy)
    }

    fn fail_delivery(
        &self,
        conditions: &ClusterConditions,
        reason: &str,
        now_ms: u64,
    ) -> JobDecision {
        let failed_deliveries = self.failed_deliveries.saturating_add(1);
        if failed_deliveries >= DELIVERY_POLICY.failures_max || !conditions.keeps_failed_work() {
            return self.undeliverable(reason);
        }
        let wait_ms = DELIVERY_POLICY.backoff_after(self.failed_deliveries, self.id.0[0]);
        let next = Box::new(Self {
            runner: None,
            failed_deliveries,
            retry_ms: now_ms.saturating_add(wait_ms),
            ..self.clone()
        });
        let reply = JobReply::Wait(wait_ms, reason.to_owned());
        (reply, Some(JobChange::Put(next)))
    }

    /// Drops the evidence: the job has run until its node stopped gracefully, or runs no more.
    fn forgive(&mut self) {
        self.evidence = Evidence::default();
        if !self.has_lost_nodes() {
            self.losses = 0;
        }
    }

    fn backoff(&self, wait_ms: u64) -> JobReply {
        let reason = match self.failed_deliveries {
            0 => format!("it has failed: {}", self.error),
            _ => "its last call has failed".to_owned(),
        };
        JobReply::Wait(wait_ms, reason)
    }

    fn undeliverable(&self, reason: &str) -> JobDecision {
        let change = JobChange::Undeliverable(self.name.clone(), reason.to_owned());
        (JobReply::Dropped(reason.to_owned()), Some(change))
    }

    fn result_bytes(&self) -> usize {
        self.result.as_ref().map_or(0, |call| call.len())
    }
}

impl JobTable {
    /// The job with this id.
    pub fn get(&self, id: JobId) -> Option<&StoredJob> {
        self.0.iter().find(|it| it.id == id)
    }

    /// The job of an attempt, unless that attempt has ended, or is cancelled or superseded.
    pub fn current(&self, attempt: &AttemptId, planted: Planted) -> Option<&StoredJob> {
        let job = self.0.iter().find(|it| it.name == attempt.name)?;
        let is_same = job.id == attempt.id || planted.has(Defect::ReplacedJobAccepted);
        let is_latest = job.attempt == attempt.number || planted.has(Defect::StaleAttemptAccepted);
        (is_same && is_latest && job.runner.is_some()).then_some(job)
    }

    /// The job that a request ends, and its last call. None unless the attempt is
    /// [current](Self::current).
    pub fn last_call<'a>(
        &'a self,
        request: &'a JobRequest,
        planted: Planted,
    ) -> Option<(&'a StoredJob, &'a Blob)> {
        match request {
            JobRequest::End(attempt, call) => Some((self.current(attempt, planted)?, call)),
            JobRequest::Deliver(attempt) => {
                let job = self.current(attempt, planted)?;
                Some((job, job.result.as_ref()?))
            }
            _ => None,
        }
    }

    /// The jobs with this name: at most two, of which the second waits for the first.
    pub fn named(&self, name: &str) -> impl Iterator<Item = &StoredJob> {
        self.0.iter().filter(move |job| job.name == name)
    }

    /// Decides about the next attempt of a job. `owner` has the generation of the actor's owner.
    /// `when` is the Unix time, and whether the attempt is isolated.
    pub fn begin(
        &self,
        job: &StoredJob,
        policy: RetryPolicy,
        owner: (Epoch, &ClusterConditions),
        when: (u64, bool),
        planted: Planted,
    ) -> JobDecision {
        if self
            .named(&job.name)
            .next()
            .is_some_and(|first| first.id != job.id)
        {
            let reason = "the previous job of its name has not ended".to_owned();
            return (JobReply::Wait(BLOCKED_POLL_MS, reason), None);
        }
        job.begin(policy, owner, when, planted)
    }

    /// Stores the result of the latest attempt of a job. `failed` are the jobs in dead letters.
    ///
    /// # Errors
    /// The results of the actor would exceed their limit.
    pub fn keep<'a>(
        &'a self,
        job: &StoredJob,
        result: &Blob,
        failed: impl Iterator<Item = &'a StoredJob>,
        planted: Planted,
    ) -> Result<JobDecision, LimitError> {
        let others = self
            .0
            .iter()
            .chain(failed)
            .filter(|other| other.id != job.id);
        let bytes = others.map(StoredJob::result_bytes).sum::<usize>() + result.len();
        if bytes > RESULTS_BYTES_MAX || planted.has(Defect::ResultNotKept) {
            return Err(LimitError::TooLarge(format!(
                "the results of the actor's jobs would have {bytes} bytes, and the limit is {RESULTS_BYTES_MAX}"
            )));
        }
        let mut next = Box::new(job.clone());
        next.result = Some(result.clone());
        next.forgive();
        Ok((
            JobReply::Deliver(job.attempt_id()),
            Some(JobChange::Put(next)),
        ))
    }

    /// The table after these changes.
    #[must_use]
    pub fn after(&self, changes: &[JobChange], planted: Planted) -> Self {
        let mut next = self.clone();
        for change in changes {
            match change {
                JobChange::Start(job) => next.start((**job).clone(), planted),
                JobChange::Put(job) => match next.0.iter_mut().find(|other| other.id == job.id) {
                    Some(earlier) => earlier.clone_from(job),
                    None => next.0.push((**job).clone()),
                },
                JobChange::End(id) => next.0.retain(|job| job.id != *id),
                JobChange::Cancel(name) | JobChange::Undeliverable(name, _) => {
                    next.0.retain(|job| job.name != *name);
                }
            }
        }
        next
    }

    /// The changes that end the pause of imported jobs.
    pub fn resumed(&self) -> Vec<JobChange> {
        let paused = self.0.iter().filter(|it| it.is_paused);
        let resumed = paused.map(|it| StoredJob {
            is_paused: false,
            ..it.clone()
        });
        resumed.map(|it| JobChange::Put(Box::new(it))).collect()
    }

    /// Checks the limits for one actor. `failed` are the jobs in its dead letters.
    ///
    /// # Errors
    /// A limit is exceeded. The text names it, and says what to do.
    pub fn check_limits<'a>(
        &'a self,
        failed: impl Iterator<Item = &'a StoredJob>,
    ) -> Result<(), LimitError> {
        let jobs = self.0.iter().chain(failed);
        let (count, bytes) = jobs.fold((0, 0), |(count, bytes), job| {
            (count + 1, bytes + job.input.len())
        });
        if count > JOBS_MAX {
            Err(LimitError::TooMany(format!(
                "the actor would have more than {JOBS_MAX} jobs, with its dead letters; keep further work in its state, and start it when a job ends"
            )))
        } else if bytes > JOB_BYTES_MAX {
            Err(LimitError::TooLarge(format!(
                "the actor's jobs would have {bytes} bytes, and the limit is {JOB_BYTES_MAX}; let a job fetch its data with a call"
            )))
        } else {
            Ok(())
        }
    }

    /// By how many bytes these changes grow the jobs. Of the progress of a job only its result
    /// counts, so that jobs can end while memory is short.
    pub fn growth(&self, changes: &[JobChange]) -> usize {
        let added = changes.iter().map(|change| match change {
            JobChange::Start(job) | JobChange::Put(job) => match self.get(job.id) {
                Some(earlier) => job.result_bytes().saturating_sub(earlier.result_bytes()),
                None => job.weight(),
            },
            JobChange::Cancel(_) | JobChange::End(_) | JobChange::Undeliverable(..) => 0,
        });
        added.sum()
    }

    /// How many bytes the jobs free that these changes end or cancel.
    pub fn freed_by(&self, changes: &[JobChange]) -> usize {
        let is_removed = |job: &&StoredJob| {
            changes.contains(&JobChange::End(job.id))
                || changes.contains(&JobChange::Cancel(job.name.clone()))
        };
        self.0
            .iter()
            .filter(is_removed)
            .map(StoredJob::weight)
            .sum()
    }

    /// How many bytes the jobs take in a backup, at most.
    pub fn weight(&self) -> usize {
        self.0.iter().map(StoredJob::weight).sum()
    }

    fn start(&mut self, job: StoredJob, planted: Planted) {
        let Some(at) = self.0.iter().rposition(|other| other.name == job.name) else {
            return self.0.push(job);
        };
        let last = &self.0[at];
        let is_alone = self.named(&job.name).count() == 1;
        if is_alone && last.attempt > 0 && !planted.has(Defect::BegunJobReplaced) {
            self.0.push(job);
        } else if is_alone
            && job
                .retry_of
                .is_some_and(|key| key != last.idempotency_key())
        {
            // A retry takes the place of the job that has failed, for which this one has waited.
            self.0.insert(at, job);
        } else {
            self.0[at] = job;
        }
    }
}

impl std::fmt::Display for JobId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl std::str::FromStr for JobId {
    type Err = &'static str;

    fn from_str(digits: &str) -> Result<Self, Self::Err> {
        let id = u128::from_str_radix(digits, 16).ok();
        let id = id.filter(|_| digits.len() == 32 && !digits.starts_with('+'));
        let id = id.ok_or("the id of a job must have 32 hexadecimal digits")?;
        Ok(Self(id.to_be_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: RetryPolicy = RetryPolicy {
        failures_max: 20,
        backoff_ms: 1_000,
        nodes_max: NODES_MAX,
    };

    /// The conditions of the only member, which has that incarnation.
    fn conditions(incarnation: u64) -> ClusterConditions {
        let (mut conditions, me) = (
            ClusterConditions::default(),
            NodeId::new("a@h", incarnation),
        );
        (conditions.members, conditions.me) = (vec![me.clone()], Some(me));
        conditions
    }

    fn begin(job: &StoredJob, conditions: &ClusterConditions, now_ms: u64) -> JobDecision {
        job.begin(
            POLICY,
            (Epoch(0), conditions),
            (now_ms, false),
            Planted::NONE,
        )
    }

    fn stored((_, change): JobDecision) -> StoredJob {
        match change {
            Some(JobChange::Put(job)) => *job,
            other => panic!("no job is stored: {other:?}"),
        }
    }

    #[test]
    fn the_backoff_doubles_up_to_a_minute_and_survives_a_clock_that_is_set_back() {
        let (mut job, mut waits) = (StoredJob::default(), Vec::new());
        job.id.0[0] = u8::MAX;
        for _ in 0..8 {
            job = stored(job.fail(POLICY, &conditions(1), "no answer", 1_000_000));
            waits.push((job.retry_ms - 1_000_000) / 1_000);
        }
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60]);
        let at = |now_ms| begin(&job, &conditions(1), now_ms).0;
        assert_eq!(at(1_059_000), job.backoff(1_000));
        assert!(matches!(
            [at(1_060_000), at(5)],
            [JobReply::Run(_), JobReply::Run(_)]
        ));
    }

    #[test]
    fn a_backoff_of_an_hour_doubles_up_to_a_day_and_jitter_never_shortens_the_first() {
        let minutes = |backoff_ms, failures| {
            let policy = RetryPolicy {
                backoff_ms,
                ..POLICY
            };
            [0, u8::MAX].map(|jitter| policy.backoff_after(failures, jitter) / 60_000)
        };
        let of_hour = [0, 1, 99].map(|failures| minutes(3_600_000, failures));
        assert_eq!(of_hour, [[60, 75], [90, 120], [1_080, 1_440]]);
        assert_eq!(minutes(u64::MAX, 3), [u64::MAX / 60_000; 2]);
    }

    #[test]
    fn only_the_first_restart_of_a_job_precedes_the_repair_of_stubs() {
        let [second, third] = [2, 3].map(|incarnation| {
            let mut repairing = conditions(incarnation);
            repairing.is_repairing = true;
            repairing.are_residents_repaired = true;
            repairing
        });
        let running = stored(begin(&StoredJob::default(), &conditions(1), 0));
        let restarted = stored(begin(&running, &second, 0));
        assert!(matches!(
            begin(&restarted, &third, 10_000).0,
            JobReply::Wait(..)
        ));
        assert_eq!(
            begin(&restarted, &conditions(3), 10_000).0,
            JobReply::Isolate
        );
    }

    #[test]
    fn a_lost_job_waits_for_the_copies_and_one_whose_node_has_left_does_not() {
        let running = stored(begin(&StoredJob::default(), &conditions(1), 0));
        let mut repairing = conditions(2);
        repairing.is_repairing = true;
        assert!(matches!(
            begin(&running, &repairing, 0),
            (JobReply::Wait(..), None)
        ));
        assert_eq!(running.release(&repairing), None, "another node runs it");

        let lost_once = stored(begin(&running, &conditions(3), 0));
        assert_eq!(lost_once.evidence.0.len(), 1);
        let released = stored((JobReply::Gone, lost_once.release(&conditions(3))));
        assert_eq!(stored(begin(&released, &repairing, 0)).evidence.0, []);
        repairing.left = conditions(3).members;
        assert_eq!(stored(begin(&lost_once, &repairing, 0)).evidence.0, []);
    }
}
