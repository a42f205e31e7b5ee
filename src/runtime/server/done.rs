//! The result of a request at its actor, before any of it is committed.

use crate::call;
use crate::protocol::blob::Blob;
use crate::protocol::sends::MailChange;
use crate::protocol::shard::{Backup, Cast, StateChange, TimerChange};

/// A request that was handled.
pub(super) struct Done {
    pub(super) reply: Blob,
    pub(super) change: StateChange,
    pub(super) timers: Vec<TimerChange>,
    pub(super) mail: MailChange,
    pub(super) casts: Vec<Cast>,
}

impl Done {
    /// An outcome without casts, which leaves the timers and the mailbox as they are.
    pub(super) fn plain(reply: Blob, change: StateChange) -> Self {
        Self {
            reply,
            change,
            timers: Vec::new(),
            mail: MailChange::None,
            casts: Vec::new(),
        }
    }

    /// Whether the request is a read, and so can safely run again. A refused request is not: a late
    /// duplicate could succeed.
    pub(super) fn is_read(&self, backup: &Backup) -> bool {
        matches!(self.change, StateChange::None)
            && self.timers.is_empty()
            && self.mail.is_none()
            && self.casts.is_empty()
            && !backup.is_timer_firing()
            && !call::is_refusal(&self.reply)
    }
}
