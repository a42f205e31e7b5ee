//! The exported form of a dead letter.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::job::SavedJob;
use super::sends::SavedSend;
use super::timer::SavedTimer;
use crate::protocol::blob::Blob;
use crate::protocol::dead_letters::{FailedWork, StoredDeadLetter};
use crate::protocol::types::ActorKind;

/// A dead letter of an exported actor.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SavedDeadLetter {
    /// When the work failed, in milliseconds since 1970.
    pub failed_ms: u64,
    /// Why it failed.
    pub error: String,
    /// The work.
    pub work: SavedWork,
}

/// The work in a [`SavedDeadLetter`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SavedWork {
    /// A timer, or one tick of a periodic timer.
    Timer(SavedTimer),
    /// A send.
    Send(SavedSend),
    /// A job, and the job of its name that waits for it.
    Job(Box<SavedJob>, Option<Box<SavedJob>>),
}

impl SavedDeadLetter {
    /// `types` has the names of the known types.
    pub(super) fn of(letter: StoredDeadLetter, types: &BTreeMap<ActorKind, String>) -> Self {
        let work = match letter.work {
            FailedWork::Timer(timer) => SavedWork::Timer(SavedTimer::of(timer)),
            FailedWork::Send(send) => SavedWork::Send(SavedSend::of(send, types)),
            FailedWork::Job(job, next) => {
                let next = next.map(|next| Box::new(SavedJob::of(*next)));
                SavedWork::Job(Box::new(SavedJob::of(*job)), next)
            }
        };
        Self {
            failed_ms: letter.failed_ms,
            error: letter.error,
            work,
        }
    }

    /// The send in it, if it has one.
    pub(crate) fn send_mut(&mut self) -> Option<&mut SavedSend> {
        match &mut self.work {
            SavedWork::Send(send) => Some(send),
            SavedWork::Timer(_) | SavedWork::Job(..) => None,
        }
    }

    /// The jobs in it.
    pub(super) fn jobs(&self) -> impl Iterator<Item = &SavedJob> {
        let jobs = match &self.work {
            SavedWork::Job(job, next) => [Some(&**job), next.as_deref()],
            SavedWork::Timer(_) | SavedWork::Send(_) => [None; 2],
        };
        jobs.into_iter().flatten()
    }

    /// The serialized values of its work.
    pub(super) fn values_mut(&mut self) -> Vec<&mut Blob> {
        match &mut self.work {
            SavedWork::Timer(timer) => vec![&mut timer.call],
            SavedWork::Send(send) => send.values_mut().collect(),
            SavedWork::Job(job, next) => {
                let jobs = [job].into_iter().chain(next);
                jobs.flat_map(|job| job.values_mut()).collect()
            }
        }
    }

    /// The approximate size in bytes.
    pub(super) fn approx_bytes(&self) -> usize {
        let of_work = match &self.work {
            SavedWork::Timer(timer) => timer.approx_bytes(),
            SavedWork::Send(send) => send.approx_bytes(),
            SavedWork::Job(job, next) => {
                job.approx_bytes() + next.as_deref().map_or(0, SavedJob::approx_bytes)
            }
        };
        self.error.len() + of_work
    }
}
