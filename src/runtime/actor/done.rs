//! The result of a request at its actor, before any of it is committed.

use serde::Serialize;

use crate::call;
use crate::error::CallError;
use crate::gen_server::table::session::TableSession;
use crate::protocol::blob::Blob;
use crate::protocol::sends::SendChange;
use crate::protocol::shard::{Backup, BackupChange, Cast, StateChange};

/// A request that was handled.
pub(super) struct Done {
    pub(super) reply: Blob,
    pub(super) change: BackupChange,
    pub(super) casts: Vec<Cast>,
    /// If the request delivers a send: the size of its entry in the sender's outbox.
    pub(super) entry_bytes: usize,
    /// The session that has prepared the change of the tables.
    pub(super) tables: Option<Box<TableSession>>,
}

impl Done {
    /// An outcome without casts, which changes at most the state.
    pub(super) fn plain(reply: Blob, state: StateChange) -> Self {
        Self {
            reply,
            change: BackupChange {
                state,
                ..BackupChange::default()
            },
            casts: Vec::new(),
            entry_bytes: 0,
            tables: None,
        }
    }

    /// An outcome with this answer, which changes nothing.
    pub(super) fn answering(answer: &impl Serialize) -> Result<Self, CallError> {
        let reply = call::answered(answer)?;
        Ok(Self::plain(reply, StateChange::None))
    }

    /// The same outcome, with this change of the send state.
    pub(super) fn with_send_change(mut self, send_change: SendChange) -> Self {
        self.change.send_change = send_change;
        self
    }

    /// Whether the request has made sends, also to the pages of the history or of a table.
    #[inline]
    pub(super) fn has_sends(&self) -> bool {
        let history = self.change.history.as_ref();
        let tables = self.change.tables.as_ref();
        self.change.send_change.has_sends()
            || history.is_some_and(|it| it.send_change.has_sends())
            || tables.is_some_and(|it| it.send_change.has_sends())
    }

    /// Whether the request is a read, and so can safely run again. A refused request is not: a late
    /// duplicate could succeed.
    pub(super) fn is_read(&self, backup: &Backup) -> bool {
        matches!(self.change.state, StateChange::None)
            && self.change.timers.is_empty()
            && self.change.send_change.is_none()
            && self.change.jobs.is_empty()
            && self.change.history.is_none()
            && self.change.tables.is_none()
            && self.change.dead_letters.is_none()
            && self.change.later_replies.is_none()
            && self.casts.is_empty()
            && !backup.is_timer_firing()
            && !call::is_refusal(&self.reply)
    }
}
