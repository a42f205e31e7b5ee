//! The handler for admin requests that other nodes proxy to this one.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::sync::Semaphore;

/// Serves the shell requests that other nodes proxy. To the network layer, requests and responses
/// are opaque bytes.
pub(crate) struct Answerer {
    /// Executes a request, and returns the response.
    pub(crate) answer: Box<dyn Fn(Vec<u8>) -> BoxFuture<'static, Vec<u8>> + Send + Sync>,
    /// One permit for each request in progress.
    pub(crate) permits: Arc<Semaphore>,
}

impl fmt::Debug for Answerer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Answerer")
            .field("permits", &self.permits)
            .finish_non_exhaustive()
    }
}
