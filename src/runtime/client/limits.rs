//! Limits how many expensive queries of a node run at once.

use tokio::sync::{Mutex, MutexGuard, Semaphore, SemaphorePermit};

use crate::protocol::engine::SCANS_MAX;

/// The limits of one node. A query runs while it holds its turn.
pub(crate) struct QueryLimits {
    key_scans: Semaphore,
    listing: Mutex<()>,
}

impl QueryLimits {
    pub(crate) fn new() -> Self {
        Self {
            // Half of a shard's limit is left for the scans of clients that timed out.
            key_scans: Semaphore::new(SCANS_MAX / 2),
            listing: Mutex::new(()),
        }
    }

    /// Waits for the turn of a key scan, since a shard refuses more than a few.
    pub(super) async fn scan_turn(&self) -> Option<SemaphorePermit<'_>> {
        self.key_scans.acquire().await.ok()
    }

    /// Waits for the turn to list this node's actors. A listing copies all states, so it is alone.
    pub(crate) async fn listing_turn(&self) -> MutexGuard<'_, ()> {
        self.listing.lock().await
    }
}
