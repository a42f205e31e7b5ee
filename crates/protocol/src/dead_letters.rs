//! Dead letters: the timers, sends and jobs that have failed with nobody to tell. Each stays in the
//! backup of its actor, until an operator retries or discards it.
//!
//! ```text
//!   a timer fails for good ─────────────────┐                  ┌─▶ retry: it is work again
//!   a send without `or_else` fails ─────────┼─▶ dead letter ───┼─▶ discard
//!   a job's last call cannot be delivered ──┘                  └─▶ its name is set or cancelled
//! ```
//!
//! Rule: **Dead letters** (casts, timers, sends and jobs).
//!
//! Invariant: W1.
//!
//! - *No work ends in silence.* The version that removes failed work adds its dead letter, and the
//!   version that retries a dead letter removes it. So each state of an actor has exactly one of
//!   the two, whichever survives. A result and an `or_else` call are sends of an actor to itself.
//! - *Accepted work always fits.* A dead letter counts towards the limit of its kind, like the work
//!   that it was. So neither a failure nor a retry needs capacity. Events and rows have their own
//!   room in the outbox, where dead letters do not count.
//! - *At most one for each name.* A handler that sets or cancels a timer or a job discards the dead
//!   letter of that name, so a retry undoes no later change. A periodic timer goes on after a
//!   failure, and its next outcome replaces or clears the dead letter. A retried tick replaces the
//!   ticks that are due, like the late tick after an outage.
//! - *A deletion discards all.* A send that fails later still leaves one, and the record is no
//!   tombstone meanwhile.
//!
//! A member below protocol level 3 knows no dead letters. Beside one, failed work is only logged.
//!
//! This file touches no other state.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::codec::UnknownFields;
use crate::conditions::ClusterConditions;
use crate::jobs::StoredJob;
use crate::sends::QueuedSend;
use crate::timer::StoredTimer;
use crate::types::Key;

/// The most bytes of an error that a dead letter stores.
pub const ERROR_BYTES_MAX: usize = 256;

/// The most bytes of an error while memory is short, or once the errors of the actor have
/// [`ERRORS_BYTES_MAX`]. An error needs no headroom, since a failure must always be recorded.
const SHORT_ERROR_BYTES_MAX: usize = 48;
const ERRORS_BYTES_MAX: usize = 256 * 1024;

/// The most bytes that a serialized dead letter takes, without its work and its error.
const ENTRY_BYTES: usize = 20;

/// The most bytes by which a dead letter is larger than its work.
pub(crate) const GROWTH_BYTES_MAX: usize = ENTRY_BYTES + ERROR_BYTES_MAX;

/// The dead letters of one actor, the oldest first.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DeadLetters(pub Vec<StoredDeadLetter>);

/// A dead letter in the backup of its actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct StoredDeadLetter {
    /// When the work failed, as Unix time in milliseconds.
    pub failed_ms: u64,
    /// Why it failed.
    pub error: String,
    /// The work, as it was.
    pub work: FailedWork,
    /// Unknown fields of later releases.
    #[serde(default)]
    pub later: UnknownFields,
}

/// The work in a dead letter.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum FailedWork {
    /// A timer, or one tick of a periodic timer.
    Timer(StoredTimer),
    /// A send, a result or an `or_else` call.
    Send(QueuedSend),
    /// A job whose last call has failed, and the job of that name that waits for it.
    Job(Box<StoredJob>, Option<Box<StoredJob>>),
}

/// What an actor does with work that fails.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum DeadLetterMode {
    /// The actor keeps a dead letter.
    #[default]
    Keep,
    /// The actor keeps one with a short error, since memory is short.
    KeepShort,
    /// The actor drops the work, since a member knows no dead letters.
    Drop,
}

impl DeadLetterMode {
    /// The mode in a cluster.
    pub fn new(conditions: &ClusterConditions, is_memory_short: bool) -> Self {
        if !conditions.keeps_failed_work() {
            Self::Drop
        } else if is_memory_short {
            Self::KeepShort
        } else {
            Self::Keep
        }
    }
}

impl StoredDeadLetter {
    /// The dead letter of work that has failed at that time. A long error is truncated.
    pub fn new(work: FailedWork, error: &str, failed_ms: u64) -> Self {
        Self {
            failed_ms,
            error: truncated(error, ERROR_BYTES_MAX).to_owned(),
            work,
            later: UnknownFields::default(),
        }
    }

    /// Identifies this failure among those of all actors. An import keeps the id. Work that fails
    /// again gets a new one, so a repeated request retries nothing twice.
    pub fn id(&self, actor: &Key) -> u64 {
        let seed = actor.hash() ^ self.failed_ms;
        match &self.work {
            FailedWork::Timer(timer) => xxh3_64_with_seed(timer.name.as_bytes(), seed),
            FailedWork::Send(send) => xxh3_64_with_seed(&send.number.to_le_bytes(), !seed),
            FailedWork::Job(job, _) => xxh3_64_with_seed(&job.id.0, !seed),
        }
    }

    /// How many bytes it takes in a backup, at most.
    pub fn weight(&self) -> usize {
        let of_work = match &self.work {
            FailedWork::Timer(timer) => timer.weight(),
            FailedWork::Send(send) => send.weight(),
            FailedWork::Job(job, next) => {
                job.weight() + next.as_ref().map_or(0, |next| next.weight())
            }
        };
        ENTRY_BYTES + self.error.len() + of_work + self.later.len()
    }
}

impl DeadLetters {
    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The timers among them.
    pub fn timers(&self) -> impl Iterator<Item = &StoredTimer> {
        self.0.iter().filter_map(|letter| match &letter.work {
            FailedWork::Timer(timer) => Some(timer),
            FailedWork::Send(_) | FailedWork::Job(..) => None,
        })
    }

    /// The sends among them.
    pub fn sends(&self) -> impl Iterator<Item = &QueuedSend> + Clone {
        self.0.iter().filter_map(|letter| match &letter.work {
            FailedWork::Send(send) => Some(send),
            FailedWork::Timer(_) | FailedWork::Job(..) => None,
        })
    }

    /// The jobs among them, and those that wait for them.
    pub fn jobs(&self) -> impl Iterator<Item = &StoredJob> {
        let pairs = self.0.iter().filter_map(|letter| match &letter.work {
            FailedWork::Job(job, next) => Some([Some(&**job), next.as_deref()]),
            FailedWork::Timer(_) | FailedWork::Send(_) => None,
        });
        pairs.flatten().flatten()
    }

    /// How many bytes they take in a backup, at most.
    pub fn weight(&self) -> usize {
        self.0.iter().map(StoredDeadLetter::weight).sum()
    }

    /// The dead letters without those of the timers and the jobs with these names. None if no dead
    /// letter has such a name.
    pub(crate) fn without(&self, timers: &BTreeSet<&str>, jobs: &BTreeSet<&str>) -> Option<Self> {
        let stays = |letter: &&StoredDeadLetter| match &letter.work {
            FailedWork::Timer(timer) => !timers.contains(timer.name.as_str()),
            FailedWork::Send(_) => true,
            FailedWork::Job(job, _) => !jobs.contains(job.name.as_str()),
        };
        let all_stay = self.0.iter().all(|letter| stays(&letter));
        (!all_stay).then(|| Self(self.0.iter().filter(stays).cloned().collect()))
    }

    /// Replaces the dead letters by `remaining`, which has some of them in their order. Returns the
    /// others.
    pub(crate) fn reduce_to(&mut self, remaining: Self) -> Vec<StoredDeadLetter> {
        let mut removed = std::mem::replace(self, remaining).0;
        let mut staying = self.0.iter().peekable();
        removed.retain(|letter| staying.next_if_eq(&letter).is_none());
        removed
    }

    /// Adds these dead letters, as far as the mode allows.
    pub(crate) fn add(&mut self, letters: &[StoredDeadLetter], mode: DeadLetterMode) {
        if mode == DeadLetterMode::Drop {
            return;
        }
        let mut error_bytes: usize = self.0.iter().map(|letter| letter.error.len()).sum();
        for letter in letters {
            let mut letter = letter.clone();
            if mode == DeadLetterMode::KeepShort || error_bytes >= ERRORS_BYTES_MAX {
                letter.error = truncated(&letter.error, SHORT_ERROR_BYTES_MAX).to_owned();
            }
            error_bytes += letter.error.len();
            self.0.push(letter);
        }
    }
}

/// The first bytes of a text, up to a whole character.
pub fn truncated(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}
