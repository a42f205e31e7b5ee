//! The one rule for a state, a table, a timer, a send or a job that this release cannot read: it
//! stays in the backup, is retried, and is recorded in the node's registry. This file finds out why
//! something is unreadable. `maintenance.rs` lets an operator discard it.

use crate::call::unreadable::{ReadFailure, UnreadableItem, UnreadableKind};
use crate::encoding;
use crate::error::CallError;
use crate::gen_server::table::session::UnkeptField;
use crate::protocol::jobs::StoredJob;
use crate::protocol::sends::{Delivery, SendState};
use crate::util::discard::discard;

use super::activation::Instance;
use super::hosting::Hosting;
use super::live::{Live, unreadable_state};
use super::unhosted::{NO_HOST, is_unhosted};
use crate::runtime::jobs::list::runnable;
use crate::runtime::this_node::ThisNode;

/// The failure for a call that cannot be deserialized. It is transient if the call comes from
/// another release.
#[cold]
pub(super) fn of_call(hosting: &Hosting, instance: &Instance, reason: &str) -> CallError {
    if is_unhosted(hosting) {
        CallError::NotHosted
    } else if encoding::is_unknown_variant(reason) {
        CallError::OtherRelease
    } else {
        CallError::Codec(call_error(instance, reason))
    }
}

/// Records that a state cannot be deserialized, and returns the failure. It is transient if a later
/// release has written the state.
#[cold]
pub(super) fn of_state(
    hosting: &Hosting,
    (instance, this_node): (&Instance, &ThisNode),
    state: &[u8],
    reason: &str,
) -> CallError {
    let (now_ms, key) = (this_node.transport.now_ms(), &instance.key);
    if is_unhosted(hosting) {
        return CallError::NotHosted;
    }
    let (seen, failure) = match encoding::split_state(state) {
        // The scan of the shards finds this one again.
        Ok((version, _)) if version > hosting.version => {
            let (version, seen) = (Some(version), ReadFailure::retried(now_ms, reason));
            (ReadFailure { version, ..seen }, CallError::OtherRelease)
        }
        _ => {
            let failure = unreadable_state(instance, reason.to_owned());
            (ReadFailure::not_retried(now_ms, reason), failure)
        }
    };
    let item = UnreadableItem::new(UnreadableKind::State, key, "");
    this_node.unreadable.record(item, seen);
    failure
}

/// Records that a send waits at its receiver, unless an operator has discarded it. Returns whether
/// it waits.
pub(super) fn record_if_waiting(
    hosting: &Hosting,
    (instance, this_node): (&Instance, &ThisNode),
    (send_state, delivery): (&SendState, &Delivery),
    reason: &str,
) -> bool {
    // A call that is not an enum may be a text, which no log must show.
    let is_enum = !hosting.handlers.variants().is_empty();
    let name = encoding::variant_name(&delivery.call).filter(|_| is_enum);
    let item = UnreadableItem::new(UnreadableKind::Send, &instance.key, name.unwrap_or(""));
    let waits = !send_state.is_discarded(&item.name, delivery.made_ms);
    if waits {
        let sender = this_node.key_policy.logged_key(&delivery.from);
        let error = format!("sent by '{sender}': {reason}");
        let seen = ReadFailure::retried(this_node.transport.now_ms(), &error);
        (this_node.unreadable).record(item, seen.since(delivery.made_ms));
    }
    waits
}

impl Live {
    /// Records that a write would lose an unknown field, and returns its failure. The timer, the
    /// send or the job that has made the write is kept.
    #[cold]
    pub(super) fn await_release(
        &mut self,
        (instance, this_node): (&Instance, &ThisNode),
        UnkeptField { table, reason }: UnkeptField,
    ) -> CallError {
        let kind = table.map_or(UnreadableKind::State, |_| UnreadableKind::Table);
        let item = UnreadableItem::new(kind, &instance.key, table.unwrap_or(""));
        let seen = ReadFailure::not_retried(this_node.transport.now_ms(), &reason);
        this_node.unreadable.record(item, seen);
        self.release_needed = Some(reason.into());
        self.backup.keep_timer();
        CallError::OtherRelease
    }

    /// Why the last handler has not run to its end: this release cannot read its call, the state or
    /// a table, or would lose a field. None if the failure has another cause.
    pub(super) fn why_unhandled(
        &self,
        hosting: &Hosting,
        at: (&Instance, &ThisNode),
        call: &[u8],
        failure: &CallError,
    ) -> Option<String> {
        if let Some(reason) = &self.release_needed {
            return Some(reason.to_string());
        }
        let may_be = matches!(
            failure,
            CallError::Codec(_) | CallError::NotHosted | CallError::OtherRelease
        );
        may_be.then(|| self.why_unreadable(hosting, at, call))?
    }

    /// Why this release cannot read a call or the state. None if it can.
    pub(super) fn why_unreadable(
        &self,
        hosting: &Hosting,
        at: (&Instance, &ThisNode),
        call: &[u8],
    ) -> Option<String> {
        match hosting.handlers.check_call(call) {
            _ if is_unhosted(hosting) => Some(NO_HOST.to_owned()),
            Err(reason) => Some(call_error(at.0, &reason)),
            Ok(()) => self.why_state_unreadable(hosting, at),
        }
    }

    /// Why this release cannot read the state. None if it can, or there is none.
    pub(super) fn why_state_unreadable(
        &self,
        hosting: &Hosting,
        at: (&Instance, &ThisNode),
    ) -> Option<String> {
        let state = self.backup.state().filter(|_| self.state.is_none())?;
        let reason = hosting.handlers.read_state(state).map(discard).err()?;
        of_state(hosting, at, state, &reason);
        Some(unreadable_state(at.0, reason).reason())
    }

    /// Records and returns why a job must wait for another release. None if it can run. The state
    /// is deserialized only if that has failed before or its version is later, because the
    /// detection of poison messages does not cover a crash here.
    pub(super) fn why_job_waits(
        &self,
        hosting: &Hosting,
        at @ (instance, this_node): (&Instance, &ThisNode),
        job: &StoredJob,
    ) -> Option<String> {
        let item = |kind, name| UnreadableItem::new(kind, &instance.key, name);
        let is_later = |state: &_| encoding::is_later(state, hosting.version);
        let may_be_unreadable = self.backup.state().is_some_and(|it| is_later(it))
            || this_node
                .unreadable
                .may_have(item(UnreadableKind::State, ""));
        let reason = match runnable(hosting, job) {
            _ if is_unhosted(hosting) => NO_HOST.to_owned(),
            Err(reason) => reason,
            Ok(_) => may_be_unreadable.then(|| self.why_state_unreadable(hosting, at))??,
        };
        let seen = ReadFailure::retried(this_node.transport.now_ms(), &reason);
        let item = item(UnreadableKind::Job, &job.name);
        this_node.unreadable.record(item, seen);
        Some(reason)
    }
}

fn call_error(instance: &Instance, reason: &str) -> String {
    format!("the call of '{}': {reason}", instance.logged_key())
}
