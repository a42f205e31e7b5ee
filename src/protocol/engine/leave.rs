//! What becomes of requests when their node leaves. First the node quiesces: it refuses its clients, and starts no request of a peer.
//! When it is quiet, a view comes in which it is leaving, and it ends all its servers.
//!
//! Rule: **Quiesce** (views).
//!
//! [`Leave`] owns how far this node is. The rule moves the requests of ended servers to the wanted ones, or ends them in the books.

use super::books::{Books, Pending};
use super::effect::{Effect, Effects};
use super::messages::Answer;
use super::slots::Own;
use super::wanted::Wanted;
use crate::protocol::types::Key;

/// Whether this node is about to leave.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Leave {
    quiescing: bool,
}

impl Leave {
    pub(super) fn quiesce(&mut self) {
        self.quiescing = true;
    }

    pub(super) fn is_quiescing(&self) -> bool {
        self.quiescing
    }

    /// Whether a request must wait for the next view. A leaving node starts no requests of peers, which send them again.
    pub(super) fn defers(&self, pending: &Pending) -> bool {
        self.quiescing && pending.is_of_peer()
    }
}

/// Whether the only requests left are those of peers that this node has not started.
pub(super) fn is_quiet(books: &Books, wanted: &Wanted) -> bool {
    books.pending() == wanted.requests().filter(|p| p.is_of_peer()).count()
}

/// Ends the server of a key that this node has given up. The requests of its own clients wait without a claim, since a leaving node
/// does not serve. `rests`: how many servers were put to rest here.
pub(super) fn give_up(
    books: &mut Books,
    wanted: &mut Wanted,
    rests: u64,
    key: &Key,
    own: Own,
    out: &mut dyn Effects,
) {
    out.push(Effect::Stop {
        key: key.clone(),
        gen_: own.gen_,
    });
    let mut take_back = |books: &mut Books, pending: Pending| {
        if pending.is_of_peer() {
            // The peer forwards it again, under the same id.
            books.discard(pending);
        } else {
            wanted.push(key, pending, rests);
        }
    };
    for handled in own.waiting {
        let mut pending = books.drop_reply(handled);
        pending.mark_as_retry();
        // The server handled this request, and perhaps not all keepers have the result. Only an id makes a retry safe.
        if pending.request().has_id() {
            take_back(books, pending);
        } else {
            books.finish(pending, Answer::Unknown, out);
        }
    }
    // The server did not handle these requests: the record has the state before them.
    for pending in own.running {
        take_back(books, pending);
    }
}

#[cfg(test)]
mod tests;
