//! Jobs: slow work that runs beside the handlers of an actor, and is stored in its backup.
//!
//! ```text
//!   actor                                task, on the actor's node
//!   commit: state, job ────────────────▶ waits for its turn
//!   commit: attempt + 1, runner ◀─────── begin
//!                              └───────▶ durable? ── run ──┬── call: progress
//!   commit: state, remove the job ◀───── end ──────────────┤
//!   commit: failures + 1, backoff ◀───── fail ─────────────┘
//! ```
//!
//! Rule: **Jobs** (casts, timers, sends and jobs).
//!
//! - *At least once.* Only a handler removes a job: the one that cancels it, or the one that gets
//!   its last call. Until then the actor's home keeps waking the actor, and the node of an actor
//!   with a job starts a task for it.
//! - *Fencing.* Each attempt has a higher number, which is durable before the attempt runs. So no
//!   two attempts that ran share a number, and the actor accepts only the latest.
//! - *The end counts once.* The last call and the removal of the job are one version.
//! - *Poison jobs.* An attempt that has not ended may be evidence against the job: see
//!   `attempts.rs`. A job fails where a message would be quarantined, at the limit of its type.
//!   Only the witnesses of a leave and the node's next process know of it, so a node that stops
//!   also *releases* its attempts, if it still can.
//! - *Failures.* The further attempts of a failed job only report the failure to the actor. If that
//!   call fails for good, or is poison as well, the job is dropped and logged.
//! - *Retries.* A job that a handler retries is a new job with a new id, so the attempts of the old
//!   one stay fenced. Only the idempotency key that the application sees is the old one.
//!
//! A task has no state that matters. This file touches no other state.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::attempts::{Evidence, NODES_MAX, Ruling};
use super::blob::Blob;
use super::codec::{UnknownFields, is_default};
use super::conditions::ClusterConditions;
use super::defect::{Defect, Planted};
use super::types::{Epoch, NodeId};
use crate::limit::LimitError;

/// The most jobs of one actor.
pub const JOBS_MAX: usize = 100;

/// The most bytes in the inputs of one actor's jobs.
pub const JOB_BYTES_MAX: usize = 1024 * 1024;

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

/// How long a job waits that needs an operator: for the end of an import, or for another release.
pub const BLOCKED_POLL_MS: u64 = 10_000;

/// The most characters of an error that a job stores.
const ERROR_CHARS_MAX: usize = 256;

/// The most bytes that a serialized job takes, without its texts and its input.
const ENTRY_BYTES: usize = 180;

/// Identifies one start of a job. It is random, and the same in all attempts.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct JobId(pub [u8; 16]);

/// A job in the backup of its actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct StoredJob {
    /// Its name, unique within the actor.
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
    /// The actor could not be told that its job has failed, for this reason.
    Dropped(String),
    /// Isolate the next attempt, and ask for it again.
    Isolate,
}

/// A change to the jobs of an actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum JobChange {
    /// Adds a job, in place of any with its name.
    Put(Box<StoredJob>),
    /// Removes the job with this name.
    Remove(SmolStr),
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

    /// Decides about the next attempt, on an owner with the generation `gen_`.
    pub fn begin(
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
            return wait(BLOCKED_POLL_MS, "its import has not ended; see 'alarms'");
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
        // A report is a call like any other, and has the limit of those.
        let limit = match self.has_failed(policy) {
            true => NODES_MAX,
            false => policy.nodes_max,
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
                if self.has_failed(policy) || planted.has(Defect::LostJobDropped) =>
            {
                let nodes = next.evidence.names();
                return self.dropped(&format!("{nodes} were lost while they had that call"));
            }
            Ruling::Quarantine => {
                (next.losses, next.evidence) = (LOSSES_OF_FAILED_JOB, Evidence::default())
            }
        }
        next.attempt = self.attempt.saturating_add(1);
        let reply = match next.has_failed(policy) {
            true => JobReply::Report(next.clone()),
            false => JobReply::Run(next.clone()),
        };
        (reply, Some(JobChange::Put(next)))
    }

    /// Records that the latest attempt has failed.
    pub fn fail(&self, policy: RetryPolicy, reason: &str, now_ms: u64) -> JobDecision {
        if self.has_failed(policy) {
            return self.dropped(reason);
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

    /// Fails the job for good. Its running attempt ends, and the next one reports the failure.
    pub fn fail_permanently(&self, reason: &str) -> JobChange {
        let mut next = Box::new(self.clone());
        (next.runner, next.failures, next.retry_ms) = (None, FAILURES_OF_DISCARDED_JOB, 0);
        next.error = reason.to_owned();
        next.forgive();
        JobChange::Put(next)
    }

    /// The change that goes into one version with the job's last call.
    pub fn end(&self, planted: Planted) -> Option<JobChange> {
        (!planted.has(Defect::JobKeptAfterEnd)).then(|| JobChange::Remove(self.name.clone()))
    }

    /// Whether the job's attempts only report its failure.
    pub fn has_failed(&self, policy: RetryPolicy) -> bool {
        self.failures >= policy.failures_max || self.has_lost_nodes()
    }

    /// Drops the evidence: the job has run until its node stopped gracefully, or runs no more.
    fn forgive(&mut self) {
        self.evidence = Evidence::default();
        if !self.has_lost_nodes() {
            self.losses = 0;
        }
    }

    fn backoff(&self, wait_ms: u64) -> JobReply {
        JobReply::Wait(wait_ms, format!("it has failed: {}", self.error))
    }

    fn dropped(&self, reason: &str) -> JobDecision {
        let removal = JobChange::Remove(self.name.clone());
        (JobReply::Dropped(reason.to_owned()), Some(removal))
    }

    fn weight(&self) -> usize {
        let texts = self.name.len() + self.kind.len() + self.error.len();
        ENTRY_BYTES + texts + self.input.len() + self.evidence.weight() + self.later.len()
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

    /// The table after these changes.
    #[must_use]
    pub fn after(&self, changes: &[JobChange]) -> Self {
        let mut jobs = self.0.clone();
        for change in changes {
            match change {
                JobChange::Put(job) => match jobs.iter_mut().find(|it| it.name == job.name) {
                    Some(earlier) => earlier.clone_from(job),
                    None => jobs.push((**job).clone()),
                },
                JobChange::Remove(name) => jobs.retain(|it| it.name != *name),
            }
        }
        Self(jobs)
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

    /// Checks the limits for one actor.
    ///
    /// # Errors
    /// A limit is exceeded. The text names it, and says what to do.
    pub fn check_limits(&self) -> Result<(), LimitError> {
        let bytes: usize = self.0.iter().map(|it| it.input.len()).sum();
        if self.0.len() > JOBS_MAX {
            Err(LimitError::TooMany(format!(
                "the actor would have more than {JOBS_MAX} jobs; keep further work in its state, and start it when a job ends"
            )))
        } else if bytes > JOB_BYTES_MAX {
            Err(LimitError::TooLarge(format!(
                "the actor's jobs would have {bytes} bytes, and the limit is {JOB_BYTES_MAX}; let a job fetch its data with a call"
            )))
        } else {
            Ok(())
        }
    }

    /// By how many bytes these changes grow the jobs. The progress of a job counts as nothing, so
    /// that jobs can end while memory is short.
    pub fn growth(&self, changes: &[JobChange]) -> usize {
        let added = changes.iter().map(|change| match change {
            JobChange::Put(job) if self.get(job.id).is_none() => job.weight(),
            JobChange::Put(_) | JobChange::Remove(_) => 0,
        });
        added.sum()
    }

    /// How many bytes the jobs free that these changes remove.
    pub fn freed_by(&self, changes: &[JobChange]) -> usize {
        let is_removed = |job: &&StoredJob| changes.contains(&JobChange::Remove(job.name.clone()));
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
            job = stored(job.fail(POLICY, "no answer", 1_000_000));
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
