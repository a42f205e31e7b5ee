//! Limits the memory of the requests in progress: their bodies, and the states and events that they
//! read. A request that does not fit waits for earlier ones, in order. It fails as `overloaded` if
//! that takes too long.

use std::time::Duration;

use statekeeper::Node;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::problem::Problem;

/// A value takes this multiple of its size: serialized, deserialized, and as JSON.
const COPIES: usize = 3;

/// A value of at most this size needs no reservation. The limit on concurrent requests bounds those.
pub(super) const SMALL_BYTES: usize = 4 * 1024;

/// The limit is divided into so many permits, since it changes with the node's free memory.
const PERMITS: usize = 4_096;

/// How long a request waits for memory.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The memory for the requests of one HTTP API.
pub(super) struct RequestMemory {
    node: Node,
    permits: Semaphore,
}

/// Holds the memory of a request until it is dropped.
pub(super) type Reservation<'a> = Option<SemaphorePermit<'a>>;

impl RequestMemory {
    pub(super) fn new(node: &Node) -> Self {
        Self {
            node: node.clone(),
            permits: Semaphore::new(PERMITS),
        }
    }

    /// Reserves the memory for a value of this size. One that exceeds the limit is handled alone.
    pub(super) async fn reserve(&self, bytes: usize) -> Result<Reservation<'_>, Problem> {
        if bytes <= SMALL_BYTES {
            return Ok(None);
        }
        let permit_bytes = (self.node.memory_for_http() / PERMITS).max(1);
        let count = (COPIES * bytes).div_ceil(permit_bytes).min(PERMITS);
        match timeout(WAIT_MAX, self.permits.acquire_many(count as u32)).await {
            Ok(permit) => Ok(permit.ok()),
            Err(_) => Err(Problem::busy("large requests for its memory budget")),
        }
    }

    /// Reserves the memory for a state. Its size is not known yet, so the largest one counts.
    pub(super) async fn reserve_state(&self) -> Result<Reservation<'_>, Problem> {
        self.reserve(self.node.largest_state_bytes()).await
    }
}
