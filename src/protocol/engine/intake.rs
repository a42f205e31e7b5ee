//! Decides whether a part takes a request in. A part queues no second copy of a request that is still here, and refuses a request if
//! too much waits, in the part or for the key.
//!
//! Rule: **Intake** (retries).
//!
//! The rule owns no state. [`Intake`] enters a request in the books, and queues it in the slot of its key if the server lives here. It
//! reads the wanted requests, the moves and the leave.

use super::books::{Books, Origin, Pending};
use super::effect::Effects;
use super::leave::Leave;
use super::messages::{Answer, Request};
use super::moves::Moves;
use super::server;
use super::slots::{Slots, Swept};
use super::wanted::Wanted;
use crate::protocol::defect::{Defect, Planted};

/// One key may have `pending_max / KEY_SHARE` waiting requests: a server that hangs must not use up the whole part.
pub(super) const KEY_SHARE: usize = 16;

/// One key may have this many waiting requests in any case.
const KEY_MIN: usize = 64;

/// How many requests may wait for one key, if `pending_max` may wait for all.
pub fn key_max(pending_max: usize) -> usize {
    (pending_max / KEY_SHARE).max(KEY_MIN)
}

/// All that the intake of a request may touch.
pub(super) struct Intake<'a> {
    pub(super) books: &'a mut Books,
    pub(super) slots: &'a mut Slots,
    pub(super) wanted: &'a Wanted,
    pub(super) moves: &'a Moves,
    pub(super) leave: &'a Leave,
    pub(super) planted: Planted,
}

impl Intake<'_> {
    /// Takes in a request of a client or of a peer. Returns the request if it was taken in, and no server of this node has it.
    #[must_use]
    pub(super) fn accept(
        self,
        key: Swept<'_>,
        origin: Origin,
        request: Request,
        out: &mut dyn Effects,
    ) -> Option<Pending> {
        if self.books.is_known(&origin) {
            return None;
        }
        if let Some(reply) = self.books.refusal_of(&origin) {
            origin.answer(Answer::Reply(reply.clone()), out);
            return None;
        }
        let mut own = self.slots.owned(key);
        // A retry takes the place of its first try, if that is still here: there is one answer, for the latest try.
        if request.again
            && !self.planted.has(Defect::DedupReplyAtOnce)
            && let Some(own) = &mut own
            && let Some(first) = own.requests_mut().find(|p| p.request().is_same(&request))
        {
            self.books.readdress(first, origin);
            return None;
        }
        let of_key = own.as_ref().map_or(0, |own| own.running.len()) + self.wanted.count(&key);
        if !self.books.has_room_for(&request) || of_key >= key_max(self.books.pending_max()) {
            origin.answer(Answer::Overloaded, out);
            return None;
        }
        let pending = self.books.enter(origin, request);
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
