//! Memory admission control for one request: decides whether the cluster has the memory for what
//! the request wrote. The actor checks before it commits, so a refused write reaches no keeper.

use crate::call::{self, CallFailure, Transient};
use crate::protocol::dedup::is_long;
use crate::protocol::engine::{Ran, Request, SLOT_BYTES};
use crate::protocol::memory::{NoHeadroom, WriteCost};
use crate::protocol::shard::{Backup, FailureKind, StateChange};
use crate::protocol::types::is_page;

use super::activation::Instance;
use super::done::Done;
use crate::runtime::this_node::ThisNode;

/// A reply up to this size may enter the dedup window without credit. A keeper always has headroom
/// for that.
const SMALL_REPLY: usize = 200;

/// The admission check of one request at its actor.
pub(super) struct WriteAdmission<'a> {
    pub(super) instance: &'a Instance,
    pub(super) this_node: &'a ThisNode,
    pub(super) request: &'a Request,
}

impl WriteAdmission<'_> {
    /// Takes the credit for what a handled request would add to the backup. `done` is none if the
    /// request has failed.
    #[inline]
    pub(super) fn admit(&self, backup: &Backup, done: Option<&Done>) -> Result<(), NoHeadroom> {
        let (change, timers, reply) = match done {
            Some(done) => (&done.change.state, &done.change.timers[..], &done.reply[..]),
            None => (&StateChange::None, &[][..], &[][..]),
        };
        let (memory, request) = (&self.this_node.memory, self.request);
        // The deletion of a page has sends, but frees far more than they take.
        let is_free = match change {
            StateChange::State(_) => false,
            _ if is_page(self.instance.key.kind()) => true,
            StateChange::Deleted => !done.is_some_and(|it| it.change.send_change.has_sends()),
            StateChange::None => false,
        };
        if is_free {
            return Ok(());
        }
        let of_rest = done.map_or(0, |done| {
            let of_history = done.change.history.as_ref().map_or(0, |it| it.growth);
            // A high-water mark needs no credit. It is about as small as an empty outbox entry, and
            // is forgotten soon after that is freed.
            let of_sends = done.change.send_change.growth() - done.change.send_change.mark_bytes();
            of_history + of_sends + backup.jobs().growth(&done.change.jobs)
        });
        let is_delivery = done.is_some_and(|it| it.entry_bytes > 0);
        let is_write = matches!(change, StateChange::State(_))
            || !timers.is_empty()
            || of_rest > 0
            || is_delivery;
        let makes_version = is_write || request.once || backup.is_timer_firing();
        let first_copy = match backup.state() {
            Some(state) if makes_version && memory.is_degraded() && self.instance.lacks_copy() => {
                SLOT_BYTES + state.len()
            }
            None if is_write => SLOT_BYTES,
            Some(_) | None => 0,
        };
        // A read that creates no version counts too: its reply goes into the record when the actor
        // is passivated.
        let is_remembered = request.has_id() && (makes_version || !is_long(reply.len()));
        let window = match reply.len() {
            // Small replies count only when memory is exhausted, so that writes that do not grow
            // the state can continue.
            len if request.once && memory.is_exhausted() => len + 1,
            len if is_remembered
                && len > SMALL_REPLY
                && (memory.is_any_member_short() || is_long(len)) =>
            {
                backup
                    .growth_by_reply(request, reply)
                    .saturating_sub(SMALL_REPLY)
            }
            _ => 0,
        };
        let adds = first_copy + window + of_rest + backup.growth(change, timers);
        if adds == 0 {
            return Ok(());
        }
        let frees = if first_copy > 0 && memory.is_degraded() {
            // A keeper may refuse this copy, and the write would then wait for it.
            0
        } else if is_delivery && is_page(self.instance.key.kind()) {
            // The record of a page is a little larger than its entry, which must leave the outbox.
            adds
        } else {
            done.map_or(0, |it| it.entry_bytes + backup.freed_by(&it.change))
        };
        let (adds, frees) = (adds as u64, frees as u64);
        memory.admit(&self.instance.key, WriteCost { adds, frees })
    }

    /// The outcome of a request that is not admitted. A read is still answered, although its id is
    /// not replicated, because clients that retry give every call an id.
    #[cold]
    pub(super) fn refuse(&self, backup: &mut Backup, done: Option<Done>, why: NoHeadroom) -> Ran {
        let (memory, now_ms) = (&self.this_node.memory, || self.this_node.transport.now_ms());
        if let Some(Done { reply, .. }) = done.filter(|it| it.is_read(backup)) {
            if reply.len() <= SMALL_REPLY && !memory.is_exhausted() {
                backup.remember_read(self.request, &reply, now_ms);
            }
            return Ran::Unchanged { reply, data: None };
        }
        let failure = match why {
            NoHeadroom::NoCredit => Transient::Overloaded,
            NoHeadroom::Full => {
                self.this_node.report_refusal();
                Transient::Full
            }
        };
        let reply = call::failed(&CallFailure::Transient(failure));
        let data = backup.fail(self.request, &reply, FailureKind::NoHeadroom, now_ms);
        // Like a read, a refusal does not wait for a keeper that refuses copies.
        Ran::Unchanged { reply, data }
    }
}
