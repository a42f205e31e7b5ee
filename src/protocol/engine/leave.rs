//! Graceful shutdown of a shard: what happens to requests when their node leaves. First the node
//! quiesces: it refuses its clients, and starts no request of a peer. Once it is quiet, a new view
//! marks it as leaving, and it stops all its actors.
//!
//! Rule: **Quiesce** (views).
//!
//! [`LeaveState`] tracks whether this node is quiescing. The rule moves the requests of stopped actors
//! to the unrouted requests, or ends them in [`PendingRequests`].

use super::books::{PendingRequest, PendingRequests};
use super::effect::{Effect, Effects};
use super::messages::CallAnswer;
use super::slots::Own;
use super::wanted::Unrouted;
use crate::protocol::types::Key;

/// Whether this node is about to leave.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct LeaveState {
    quiescing: bool,
}

impl LeaveState {
    pub(super) fn quiesce(&mut self) {
        self.quiescing = true;
    }

    pub(super) fn is_quiescing(&self) -> bool {
        self.quiescing
    }

    /// Whether a request must wait for the next view. A leaving node starts no requests of peers;
    /// the peers retransmit them.
    pub(super) fn defers(&self, pending: &PendingRequest) -> bool {
        self.quiescing && pending.is_from_peer()
    }
}

/// Whether the only requests left are those of peers that this node has not started.
pub(super) fn is_quiet(pending_requests: &PendingRequests, unrouted: &Unrouted) -> bool {
    pending_requests.pending() == unrouted.requests().filter(|p| p.is_from_peer()).count()
}

/// Stops the actor of a key that this node has given up. The requests of local clients wait without
/// a claim, since a leaving node does not serve. `passivations`: the shard's count of passivations.
pub(super) fn give_up(
    pending_requests: &mut PendingRequests,
    unrouted: &mut Unrouted,
    passivations: u64,
    key: &Key,
    own: Own,
    out: &mut dyn Effects,
) {
    out.push(Effect::Stop {
        key: key.clone(),
        gen_: own.gen_,
    });
    let mut take_back = |pending_requests: &mut PendingRequests, pending: PendingRequest| {
        if pending.is_from_peer() {
            // The peer forwards it again, under the same id.
            pending_requests.discard(pending);
        } else {
            unrouted.push(key, pending, passivations);
        }
    };
    for handled in own.waiting {
        let mut pending = pending_requests.drop_reply(handled);
        pending.mark_as_retry();
        // The actor has handled this request, but some keepers may lack the result. Only an id
        // makes a retry safe.
        if pending.request().has_id() {
            take_back(pending_requests, pending);
        } else {
            pending_requests.finish(pending, CallAnswer::Unknown, out);
        }
    }
    // The actor has not handled these requests: the record has the state before them.
    for pending in own.running {
        take_back(pending_requests, pending);
    }
}

#[cfg(test)]
mod tests;
