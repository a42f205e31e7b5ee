//! The field `dead_letters` of an export line. As with `line.rs`, every later release must read
//! what this one writes.

use crate::saved::{SavedDeadLetter, SavedJob, SavedWork};
use serde::{Deserialize, Serialize};

use super::job::ExportJob;
use super::sends::ExportSend;
use super::timer::ExportTimer;

/// An element of `dead_letters`. It has one of `timer`, `send` and `job`.
#[derive(Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "an object with failed_ms, error, and a timer, a send or a job"
)]
pub(super) struct ExportDeadLetter {
    /// In milliseconds since 1970.
    failed_ms: u64,
    error: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    timer: Option<ExportTimer>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    send: Option<ExportSend>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    job: Option<ExportJob>,
    /// The job of the same name that waits for `job`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    next_job: Option<ExportJob>,
}

impl ExportDeadLetter {
    pub(super) fn of(saved: SavedDeadLetter) -> Result<Self, String> {
        let mut letter = Self {
            failed_ms: saved.failed_ms,
            error: saved.error,
            timer: None,
            send: None,
            job: None,
            next_job: None,
        };
        match saved.work {
            SavedWork::Timer(timer) => letter.timer = Some(ExportTimer::of(timer)?),
            SavedWork::Send(send) => letter.send = Some(ExportSend::of(send)?),
            SavedWork::Job(job, next) => {
                letter.job = Some(ExportJob::of(*job)?);
                letter.next_job = next.map(|next| ExportJob::of(*next)).transpose()?;
            }
        }
        Ok(letter)
    }

    pub(super) fn is_send(&self) -> bool {
        self.send.is_some()
    }

    pub(super) fn into_saved(self) -> Result<SavedDeadLetter, String> {
        let boxed = |job: ExportJob| job.into_saved().map(Box::<SavedJob>::new);
        let work = match (self.timer, self.send, self.job, self.next_job) {
            (Some(timer), None, None, None) => SavedWork::Timer(timer.into_saved()?),
            (None, Some(send), None, None) => SavedWork::Send(send.into_saved()?),
            (None, None, Some(job), next) => {
                SavedWork::Job(boxed(job)?, next.map(boxed).transpose()?)
            }
            _ => return Err("a dead letter must have one of `timer`, `send` and `job`".to_owned()),
        };
        Ok(SavedDeadLetter {
            failed_ms: self.failed_ms,
            error: self.error,
            work,
        })
    }
}
