//! The result of a request at its actor, before any of it is committed.

use crate::protocol::blob::Blob;
use crate::protocol::part::{Cast, Change, TimerChange};

/// A request that was handled.
pub(super) struct Done {
    pub(super) reply: Blob,
    pub(super) change: Change,
    pub(super) timers: Vec<TimerChange>,
    pub(super) casts: Vec<Cast>,
}

impl Done {
    /// An outcome without casts, which leaves the timers as they are.
    pub(super) fn plain(reply: Blob, change: Change) -> Self {
        Self {
            reply,
            change,
            timers: Vec::new(),
            casts: Vec::new(),
        }
    }
}
