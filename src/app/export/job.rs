//! The field `jobs` of an export line. As with `line.rs`, every later release must read what this
//! one writes.

use rmpv::Value;
use serde::{Deserialize, Serialize};
use statekeeper::export::SavedJob;

use crate::http::json;

/// An element of `jobs`.
#[derive(Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "an object with name, type, id, started_ms and input"
)]
pub(super) struct ExportJob {
    pub(super) name: String,
    #[serde(rename = "type")]
    kind: String,
    pub(super) id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retry_of: Option<String>,
    started_ms: u64,
    #[serde(default)]
    attempt: u32,
    #[serde(default)]
    failures: u32,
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
