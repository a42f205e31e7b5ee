//! Backpressure and deduplication for incoming requests. A shard does not queue a duplicate of a
//! pending request, and refuses a request if too many are pending, in the shard or for its key.
//!
//! Rule: **Backpressure** (retries).
//!
//! The rule owns no state. [`RequestIntake`] counts a request in [`PendingRequests`], and queues it in the slot of
//! its key if the actor runs here. It reads the unrouted requests, the moves and the leave state.

use super::books::{Origin, PendingRequest, PendingRequests};
use super::effect::Effects;
use super::leave::LeaveState;
use super::messages::{CallAnswer, Request};
use super::moves::Moves;
use super::server;
use super::slots::{Slots, Swept};
use super::wanted::Unrouted;
use crate::protocol::defect::{Defect, Planted};

/// The per-key quota: one key may have `pending_max / KEY_SHARE` pending requests. A hung actor
/// must not exhaust the quota of the whole shard.
pub(super) const KEY_SHARE: usize = 16;

/// The lower bound of the per-key quota.
const KEY_MIN: usize = 64;

/// The most pending requests for one key, if the shard allows `pending_max` in total.
pub fn key_max(pending_max: usize) -> usize {
    (pending_max / KEY_SHARE).max(KEY_MIN)
}

/// The backpressure rule, with everything that it may touch.
pub(super) struct RequestIntake<'a> {
    pub(super) pending_requests: &'a mut PendingRequests,
    pub(super) slots: &'a mut Slots,
    pub(super) unrouted: &'a Unrouted,
    pub(super) moves: &'a Moves,
    pub(super) leave: &'a LeaveState,
    pub(super) planted: Planted,
}

impl RequestIntake<'_> {
    /// Accepts a request from a client or a peer. Returns the request if it was accepted and still
    /// needs routing: no local actor has it.
    #[must_use]
    pub(super) fn accept(
        self,
        key: Swept<'_>,
        origin: Origin,
        request: Request,
        out: &mut dyn Effects,
    ) -> Option<PendingRequest> {
        if self.pending_requests.is_known(&origin) {
            return None;
        }
        if let Some(reply) = self.pending_requests.refusal_of(&origin) {
            origin.answer(CallAnswer::Reply(reply.clone()), out);
            return None;
        }
        let mut own = self.slots.owned(key);
        // A retry replaces its first attempt if that is still pending: there is one answer, and it
        // goes to the latest attempt.
        if request.again
            && !self.planted.has(Defect::DedupReplyAtOnce)
            && let Some(own) = &mut own
            && let Some(first) = own.requests_mut().find(|p| p.request().is_same(&request))
        {
            self.pending_requests.readdress(first, origin);
            return None;
        }
        let of_key = own.as_ref().map_or(0, |own| own.running.len()) + self.unrouted.count(&key);
        if !self.pending_requests.has_room_for(&request)
            || of_key >= key_max(self.pending_requests.pending_max())
        {
            origin.answer(CallAnswer::Overloaded, out);
            return None;
        }
        let pending = self.pending_requests.enter(origin, request);
        let is_deferred = self.leave.defers(&pending) || self.moves.is_draining(&key);
        let Some(mut own) = own.filter(|_| !is_deferred) else {
            return Some(pending);
        };
        server::run(&mut own, pending, self.planted, out);
        None
    }
}

#[cfg(test)]
mod tests;
