//! A job type, type-erased so that an actor type can list all of its own.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::call::CallTransport;
use crate::protocol::blob::Blob;
use crate::protocol::jobs::{RetryPolicy, StoredJob};
use crate::protocol::types::Key;
use crate::stored::shapes::Shapes;
use crate::util::clock;

/// An entry of [`GenServer::JOBS`](crate::GenServer::JOBS).
pub struct JobType<G> {
    pub(crate) spec: JobSpec,
    pub(crate) run: fn(&G, AttemptStart) -> AttemptFuture<'_>,
}

/// The part of a [`JobType`] that does not depend on the actor type.
pub(crate) struct JobSpec {
    pub(crate) name: &'static str,
    pub(super) attempts: u32,
    pub(super) backoff: Duration,
    pub(super) lost_nodes: u32,
    pub(crate) concurrency: u32,
    pub(crate) stop_time: Duration,
    /// Checks that an input can be deserialized.
    pub(crate) check: fn(&[u8]) -> Result<(), String>,
    /// See [`Decoder::convert_import`](crate::stored::decoder::Decoder::convert_import).
    pub(crate) fit: fn(&Blob, bool) -> Result<Blob, String>,
    pub(crate) shapes: fn() -> Shapes,
}

/// A running attempt. It ends with the job's last call, serialized, or with its error.
pub(crate) type AttemptFuture<'a> = BoxFuture<'a, Result<Blob, String>>;

/// The arguments with which an attempt starts.
pub(crate) struct AttemptStart {
    pub(crate) transport: Arc<dyn CallTransport>,
    pub(crate) key: Key,
    pub(crate) job: StoredJob,
    /// Whether the attempt only reports that the job has failed.
    pub(crate) is_report: bool,
}

impl JobSpec {
    pub(crate) fn policy(&self) -> RetryPolicy {
        RetryPolicy {
            failures_max: self.attempts,
            backoff_ms: clock::ms_of(self.backoff),
            nodes_max: self.lost_nodes as usize + 1,
        }
    }
}

impl<G> fmt::Debug for JobType<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("JobType").field(&self.spec.name).finish()
    }
}
