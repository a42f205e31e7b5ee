//! The field `jobs` of an export line. As with `line.rs`, every later release must read what this
//! one writes.

use crate::saved::SavedJob;
use rmpv::Value;
use serde::{Deserialize, Serialize};

use crate::untyped::json;

/// An element of `jobs`. Of two with one name, the second waits for the first.
#[derive(Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "an object with name, type, id, started_ms and input"
)]
pub(super) struct ExportJob {
    name: String,
    /// The name of the job's type.
    #[serde(rename = "type")]
    kind: String,
    /// In hexadecimal.
    id: String,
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
    /// Only once the job has succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    result: Option<ExportResult>,
}

/// The last call of a job. This wraps it, since null is a valid call.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with call")]
struct ExportResult {
    call: Value,
}

impl ExportJob {
    pub(super) fn of(job: SavedJob) -> Result<Self, String> {
        let result = job.result.map(|call| json::of_packed(&call)).transpose()?;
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
            result: result.map(|call| ExportResult { call }),
        })
    }

    pub(super) fn into_saved(self) -> Result<SavedJob, String> {
        let result = self
            .result
            .map(|result| json::packed(result.call))
            .transpose()?;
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
            result: result.map(Into::into),
        })
    }
}
