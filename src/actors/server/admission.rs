//! Decides whether the cluster has the memory for what a request has written. The actor asks before it commits, so a refused write
//! reaches no keeper.

use crate::call::{CallFailure, Operation, Passing};
use crate::error::CallError;
use crate::log::warn;
use crate::protocol::engine::{Request, SLOT_BYTES};
use crate::protocol::memory::NoRoom;
use crate::protocol::part::{Backup, Change, TimerChange};

use super::super::instance::Instance;
use super::super::part::ThisNode;

/// One request at its actor.
pub(super) struct Admission<'a> {
    pub(super) instance: &'a Instance,
    pub(super) this_node: &'a ThisNode,
    pub(super) request: &'a Request,
}

impl Admission<'_> {
    /// Admits a request before it is handled. One with the id of a client makes a version however it ends.
    #[inline]
    pub(super) fn before(&self, backup: &Backup) -> Result<(), NoRoom> {
        let is_delete = || Operation::read(self.request.call()) == Some(Operation::Delete);
        let is_tight = self.this_node.memory.is_exhausted() || self.lacks_copy();
        if !self.request.once || !is_tight || is_delete() {
            return Ok(());
        }
        self.admit(SLOT_BYTES + backup.state().map_or(0, |it| it.len()))
    }

    /// Admits the change that a request has made.
    #[inline]
    pub(super) fn after(
        &self,
        backup: &Backup,
        change: &Change,
        timers: &[TimerChange],
    ) -> Result<(), NoRoom> {
        let is_write =
            matches!(change, Change::State(_)) || !timers.is_empty() || backup.is_ringing();
        if !is_write || matches!(change, Change::Deleted) {
            return Ok(());
        }
        let first_copy = match backup.state() {
            Some(state) if self.lacks_copy() => SLOT_BYTES + state.len(),
            Some(_) => 0,
            None => SLOT_BYTES,
        };
        match first_copy + backup.growth(change, timers) {
            0 => Ok(()),
            bytes => self.admit(bytes),
        }
    }

    /// Counts and logs a refusal, and returns what the client gets.
    #[cold]
    pub(super) fn refuse(&self, why: NoRoom) -> CallFailure {
        if why == NoRoom::NoCredit {
            return CallFailure::Passing(Passing::Overloaded);
        }
        self.this_node.memory.count_refusal();
        if let Some(suppressed) = self.this_node.throttles.refused.pass() {
            warn!(node = %self.this_node.name, suppressed, "{}", CallError::Full);
        }
        CallFailure::Passing(Passing::Full)
    }

    fn lacks_copy(&self) -> bool {
        self.this_node.memory.is_degraded() && self.instance.lacks_copy()
    }

    fn admit(&self, bytes: usize) -> Result<(), NoRoom> {
        self.this_node.memory.admit(&self.instance.key, bytes)
    }
}
