//! Receive-side backpressure: accounts for frames that have arrived and are not handled yet.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The overhead charged to each frame on top of its bytes, so that very short frames are limited,
/// too.
pub(super) const FRAME_OVERHEAD: usize = 128;

/// A received frame. Its bytes count against its link until it is dropped. If a peer sends faster
/// than this node handles frames, we stop reading from the peer.
pub(crate) struct Arrival {
    bytes: Vec<u8>,
    of_link: Arc<AtomicUsize>,
}

impl Arrival {
    pub(super) fn new(bytes: Vec<u8>, of_link: &Arc<AtomicUsize>) -> Self {
        of_link.fetch_add(bytes.len() + FRAME_OVERHEAD, Relaxed);
        Self {
            bytes,
            of_link: Arc::clone(of_link),
        }
    }

    /// Creates a frame that belongs to no link.
    #[cfg(test)]
    pub(crate) fn of(bytes: Vec<u8>) -> Self {
        Self::new(bytes, &Arc::default())
    }
}

impl Drop for Arrival {
    fn drop(&mut self) {
        self.of_link
            .fetch_sub(self.bytes.len() + FRAME_OVERHEAD, Relaxed);
    }
}

impl std::ops::Deref for Arrival {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl PartialEq for Arrival {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for Arrival {}

impl std::fmt::Debug for Arrival {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Arrival({} bytes)", self.bytes.len())
    }
}
