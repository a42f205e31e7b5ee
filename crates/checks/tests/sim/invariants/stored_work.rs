//! W1 of `docs/internals/ARCHITECTURE.md`: stored work ends only by its success, by a method of the
//! program that is told, or by an explicit cancellation or discard. Otherwise it is a dead letter.
//!
//! - *One end.* Each timer, send, result and job that a final state has made has exactly one
//!   [`WorkEnd`]. A send that has failed may end with its `or_else` call, or ignore its failure.
//! - *A cause.* Work fails only after a refusal or a quarantine, or after five minutes of temporary
//!   errors. Back pressure is no cause.
//! - *One success.* A job whose result is stored never runs again.
//!
//! There is one exception: beside a member of an earlier release, failed work is only logged.

use std::collections::{BTreeMap, BTreeSet};

use super::super::workflows::messages::{Failure, Kind, Message, OnFailure};
use super::Verdict;
use super::effects::Fact;

/// For how long a timer is retried after its first temporary error.
const RETRY_WINDOW_MS: u64 = 5 * 60_000;

/// How a timer, a send, a result or a job has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WorkEnd {
    /// Its handler has succeeded. For a job, that is the handler of its last call.
    Handled,
    /// A handler has cancelled or replaced it, or an operator has discarded it.
    Cancelled,
    DeadLetter,
    Dropped,
}

/// The ground truth about the failures of stored work, on all branches of the facts.
#[derive(Debug, Default)]
pub struct StoredWork {
    /// The Unix time of the first temporary error of each message.
    first_errors: BTreeMap<Message, u64>,
    /// The messages that have had a cause to fail.
    failed: BTreeSet<Message>,
    /// Those that have failed beside a member of an earlier release.
    dropped: BTreeSet<Message>,
    /// The attempt of each job whose result its actor must store, and when its code ended.
    results: BTreeMap<Message, (u32, u64)>,
}

impl StoredWork {
    /// A handler of this message fails at that Unix time, or the message is quarantined.
    pub fn fails(&mut self, message: Message, failure: Failure, now_ms: u64) {
        let is_cause = match failure {
            Failure::Final | Failure::Quarantined => true,
            Failure::Transient => {
                let first_ms = *self.first_errors.entry(message).or_insert(now_ms);
                message.0 == Kind::Timer && now_ms - first_ms >= RETRY_WINDOW_MS
            }
            Failure::BackPressure | Failure::TooLarge | Failure::Forgotten => false,
        };
        self.failed.extend(is_cause.then_some(message));
    }

    /// An actor has ended this work as failed.
    pub fn ends_as_failed(&self, message: Message) -> Verdict {
        if self.failed.contains(&message) {
            return Ok(());
        }
        Err(format!("W1: {message:?} has failed without a cause"))
    }

    /// An actor keeps no dead letter for this work, because of a member of an earlier release.
    pub fn is_dropped(&mut self, message: Message) {
        self.dropped.insert(message);
    }

    /// An actor with free memory has decided about the result of this attempt, which ended then.
    pub fn has_result(&mut self, job: Message, attempt: u32, ended_at: u64) {
        self.results.insert(job, (attempt, ended_at));
    }

    /// The code of a job runs. `may_be_gone` says whether a change of that time may be rolled back.
    pub fn runs(&self, job: Message, attempt: u32, may_be_gone: impl Fn(u64) -> bool) -> Verdict {
        match self.results.get(&job) {
            Some((earlier, ended_at)) if attempt > *earlier && !may_be_gone(*ended_at) => {
                Err(format!("W1: {job:?} has succeeded, and runs again"))
            }
            _ => Ok(()),
        }
    }

    /// Checks the facts and the dead letters of the final states.
    pub fn verdict<'a>(
        &self,
        facts: impl Iterator<Item = &'a Fact>,
        dead_letters: impl Iterator<Item = Message>,
    ) -> Verdict {
        let mut ends = BTreeMap::<Message, Vec<WorkEnd>>::new();
        let mut add = |message, end| ends.entry(message).or_default().push(end);
        let mut made = Vec::new();
        for fact in facts {
            match fact {
                Fact::Handled(Message(Kind::Request, _)) | Fact::Retried(_) => {}
                Fact::Handled(message) => add(*message, WorkEnd::Handled),
                Fact::Cancelled(message) => add(*message, WorkEnd::Cancelled),
                Fact::Made {
                    message,
                    on_failure,
                    ..
                } => made.push((*message, *on_failure)),
            }
        }
        dead_letters.for_each(|message| add(message, WorkEnd::DeadLetter));
        for (message, on_failure) in made {
            let [own, or_else, result] = [message.0, Kind::OrElse, Kind::Result].map(|kind| {
                let message = Message(kind, message.1);
                // A drop counts only without another end, since it may have been rolled back.
                let dropped = self.dropped.contains(&message).then_some(WorkEnd::Dropped);
                ends.remove(&message)
                    .unwrap_or_else(|| dropped.into_iter().collect())
            });
            let has_failed = self.failed.contains(&message);
            let has_one_end = match (on_failure, &own[..], &or_else[..], &result[..]) {
                (OnFailure::DeadLetter, [_], [], []) => true,
                (OnFailure::Ignore, [], [], []) => has_failed,
                (OnFailure::Ignore, [WorkEnd::Handled], [], []) => true,
                (OnFailure::OrElse | OnFailure::Result, [], [_], []) => has_failed,
                (OnFailure::OrElse, [WorkEnd::Handled], [], []) => true,
                (OnFailure::Result, [WorkEnd::Handled], [], [_]) => true,
                _ => false,
            };
            if !has_one_end {
                return Err(format!(
                    "W1: {message:?} has the ends {own:?}; {on_failure:?}: {or_else:?} {result:?}"
                ));
            }
        }
        match ends.first_key_value() {
            Some((message, ends)) => Err(format!("W1: {message:?} is {ends:?}, and was not made")),
            None => Ok(()),
        }
    }
}
