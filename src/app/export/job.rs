//! The field `jobs` of an export line. As with `line.rs`, every later release must read what this
//! one writes.

use crate::export::SavedJob;
use rmpv::Value;
use serde::{Deserialize, Serialize};

use crate::http::json;

/// An element of `jobs`.
#[derive(Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "an object with name, type, id, started_ms and input"
)]
pub(super) struct ExportJob {
    pub(super) name: String,
    /// The name of the job's type.
    #[serde(rename = "type")]
    kind: String,
    /// In hexadecimal.
    pub(super) id: String,
    /// The id that it has kept from an earlier job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retry_of: Option<String>,
    /// In milliseconds since 1970.
    started_ms: u64,
    /// The number of its latest attempt.
    #[serde(default)]
    attempt: u32,
    /// How many attempts have failed.
    #[serde(default)]
    failures: u32,
    /// Why the last of those has failed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    error: String,
    input: Value,
}

impl ExportJob {
    pub(super) fn of(job: SavedJob) -> Result<Self, String> {
        Ok(Self {
            name: job.name,
            kind: job.kind,
            id: job.id,
            retry_of: job.retry_of,
            started_ms: job.started_ms,
            attempt: job.attempt,
            failures: job.failures,
            error: job.error,
            input: json::of_packed(&job.input)?,
        })
    }

    pub(super) fn into_saved(self) -> Result<SavedJob, String> {
        Ok(SavedJob {
            name: self.name,
            kind: self.kind,
            id: self.id,
            retry_of: self.retry_of,
            started_ms: self.started_ms,
            attempt: self.attempt,
            failures: self.failures,
            error: self.error,
            input: json::packed(self.input)?.into(),
        })
    }
}
