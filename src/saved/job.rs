//! The exported form of a job. Its running attempt is not exported: an import begins the next one.

use serde::{Deserialize, Serialize};

use crate::protocol::blob::Blob;
use crate::protocol::codec;
use crate::protocol::jobs::StoredJob;
use crate::protocol::types::Key;

/// A job of an exported actor.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SavedJob {
    /// Its name.
    pub name: String,
    /// The [`NAME`](crate::Job::NAME) of its type.
    pub kind: String,
    /// Its id, in hexadecimal.
    pub id: String,
    /// When it was started, in milliseconds since 1970.
    pub started_ms: u64,
    /// The number of its latest attempt.
    pub attempt: u32,
    /// How many attempts have failed.
    pub failures: u32,
    /// Why the last of those has failed.
    pub error: String,
    /// Its input, in MessagePack.
    pub input: Blob,
    /// The [id](crate::JobContext::id) of the job that it retries.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub retry_of: Option<String>,
    /// Its last call in MessagePack, once it has succeeded.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub result: Option<Blob>,
}

impl SavedJob {
    /// Its input, and its result if it has one.
    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut Blob> {
        [&mut self.input].into_iter().chain(&mut self.result)
    }

    pub(crate) fn of(job: StoredJob) -> Self {
        Self {
            name: job.name.into(),
            kind: job.kind.into(),
            id: job.id.to_string(),
            started_ms: job.started_ms,
            attempt: job.attempt,
            failures: job.failures,
            error: job.error,
            input: job.input,
            retry_of: job.retry_of.map(|it| it.to_string()),
            result: job.result,
        }
    }

    /// The job for an import, paused. An error is a text for the user.
    pub(crate) fn into_stored(self) -> Result<StoredJob, String> {
        Key::check(&self.name).map_err(|reason| format!("bad name of a job: {reason}"))?;
        Ok(StoredJob {
            name: self.name.into(),
            kind: self.kind.into(),
            id: self.id.parse()?,
            retry_of: self.retry_of.map(|it| it.parse()).transpose()?,
            input: self.input,
            result: self.result,
            started_ms: self.started_ms,
            attempt: self.attempt,
            failures: self.failures,
            error: self.error,
            is_paused: true,
            ..StoredJob::default()
        })
    }

    /// The approximate size in bytes.
    pub(super) fn approx_bytes(&self) -> usize {
        let texts = self.name.len() + self.kind.len() + self.id.len() + self.error.len();
        texts + self.input.len() + self.result.as_ref().map_or(0, |call| call.len()) + 32
    }
}
