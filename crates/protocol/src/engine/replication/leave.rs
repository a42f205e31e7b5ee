//! Graceful shutdown of a shard: what happens to requests when their node leaves. First the node
//! quiesces: it refuses its clients, and starts no request of a peer. Once it is quiet, and the
//! peers have acknowledged its replies, a new view marks it as leaving, and it stops all its
//! actors.
//!
//! Rule: **Quiesce** (views).
//!
//! A slow handler can delay the view for seconds. Meanwhile the driver moves each actor that a peer
//! waits for to its [`successor`]. The argument of `moves.rs` applies unchanged, since a leave
//! defers requests as a move does. The view hands over the remaining actors, which costs less.
//!
//! [`LeaveState`] tracks whether this node is quiescing. The rule moves the requests of stopped
//! actors to the unrouted requests, or ends them in [`PendingRequests`].

use crate::engine::effect::{Effect, Effects};
use crate::engine::epoch::context::StepContext;
use crate::engine::epoch::readers::reader_instead_of;
use crate::engine::queues::pending::{Origin, PendingRequest, PendingRequests};
use crate::engine::queues::unrouted::Unrouted;
use crate::engine::request::CallAnswer;
use crate::engine::slots::Own;
use crate::types::{Key, NodeId};

/// Whether this node is about to leave.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct LeaveState {
    quiescing: bool,
}

impl LeaveState {
    pub(crate) fn quiesce(&mut self) {
        self.quiescing = true;
    }

    pub(crate) fn is_quiescing(&self) -> bool {
        self.quiescing
    }

    /// Whether a request must wait for the next view. A leaving node starts no requests of peers;
    /// the peers retransmit them.
    pub(crate) fn defers(&self, pending: &PendingRequest) -> bool {
        self.quiescing && pending.is_from_peer()
    }
}

/// Whether the only requests left are those of peers that this node has not started, and no
/// peer may ask it for a reply after it has left.
pub(crate) fn is_quiet(pending_requests: &PendingRequests, unrouted: &Unrouted) -> bool {
    pending_requests.pending() == unrouted.requests().filter(|p| p.is_from_peer()).count()
        && !pending_requests.reply_cache.delays_leave()
}

/// The member to which a quiescing node moves an actor that peers wait for: the first of them that
/// can take it, or else the first such member in the ranking. None if no peer waits.
pub(crate) fn successor(
    cx: &StepContext,
    unrouted: &Unrouted,
    key: &Key,
    snapshot: &[u8],
) -> Option<NodeId> {
    let (me, placement) = (cx.layout.me(), cx.layout.placement());
    let peers = unrouted.of(key).filter_map(|it| match it.origin() {
        Origin::Peer(peer, _) => Some(peer),
        Origin::Local(_) => None,
    });
    let mut peers = peers.peekable();
    peers.peek()?;
    // A member that is short of memory would yield to the first host, which may be this node.
    let can_take = |id: &&NodeId| {
        let reads = reader_instead_of(cx, id, key, snapshot).is_none();
        *id != me && placement.hosts(id, key.kind()) && reads && !cx.headroom.short.contains(*id)
    };
    peers.chain(placement.ranked(key)).find(can_take).cloned()
}

/// Stops the actor of a key that this node has released. The requests of local clients become
/// unrouted. `passivations`: the shard's count of passivations.
pub(crate) fn release(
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
mod tests {
    //! Tests what happens to requests when their node leaves.

    use crate::engine::tests::*;
    use crate::engine::{CallAnswer, Input, Msg, Request};
    use crate::types::{Epoch, StoreId};

    #[test]
    fn what_a_leaver_applied_without_an_id_is_unknown() {
        let mut shard = Fixture::of("a@h");
        shard.ask(1, Request::default());
        shard.ran("one", Some("1"));
        let effects = shard.step(Input::Install(leaving(2, &["a@h", "b@h", "c@h"], &["a@h"])));
        assert_eq!(answers(&effects), [(1, CallAnswer::Unknown)]);
    }

    #[test]
    fn a_node_that_steps_out_forwards_to_the_home_and_one_that_stops_does_not() {
        for (is_stopping, forwards) in [(false, 1), (true, 0)] {
            let mut shard = Fixture::owner_of_an_unacked_version();
            if is_stopping {
                shard.step(Input::Quiesce);
            }
            let mut view = leaving(2, &["a@h", "b@h", "c@h"], &["a@h"]);
            for (number, member) in (0..).zip(&mut view.members) {
                member.store = Some(StoreId(number));
            }
            let effects = shard.step(Input::Install(view));
            let sent = sent_to("b@h", &effects).into_iter();
            let is_retry =
                |msg: &&Msg| matches!(msg, Msg::Forward { request, .. } if request.again);
            assert_eq!(sent.filter(is_retry).count(), forwards);
            assert_eq!(claims_to("b@h", &effects), 0);
        }
    }

    #[test]
    fn a_node_that_quiesces_refuses_its_clients_and_becomes_quiet() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        assert_eq!(shard.step(Input::Quiesce), []);
        assert_eq!(
            answers(&shard.ask(2, request(2))),
            [(2, CallAnswer::Leaving)]
        );
        assert!(!shard.engine.is_quiet());
        let effects = shard.acked("b@h", 1);
        assert_eq!(answers(&effects), [reply(1, "one")]);
        assert!(shard.engine.is_quiet());
        assert_eq!(shard.step(Input::Tick), []);
    }

    #[test]
    fn a_node_that_quiesces_lets_its_peers_wait_for_the_next_view() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.step(Input::Quiesce);
        let forward = shard.forward(5, request(5));
        assert_eq!(runs(&shard.hear("c@h", forward)), 0);
        shard.acked("b@h", 1);
        assert!(shard.engine.is_quiet());
    }

    #[test]
    fn a_node_that_quiesces_moves_an_actor_to_the_peer_that_waits_for_it() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.step(Input::Quiesce);
        assert_eq!(shard.engine.successor(&shard.key), None);
        let forward = shard.forward(5, request(5));
        shard.hear("c@h", forward);
        let (key, gen_, to) = (shard.key.clone(), Epoch(1), id("c@h"));
        assert_eq!(shard.engine.successor(&key).as_ref(), Some(&to));
        shard.step(Input::Move { key, gen_, to });
        assert_eq!(shard.passivate(), [], "the keeper lacks the state");
        shard.acked("b@h", 1);
        let answer = CallAnswer::Elsewhere(id("c@h"));
        let redirect = Msg::Reply { token: 5, answer };
        assert!(sent_to("c@h", &shard.passivate()).contains(&&redirect));
        assert_eq!(grants(&shard.claimed("c@h")), 1);
        assert!(shard.engine.is_quiet());
    }

    #[test]
    fn a_node_that_quiesces_does_not_claim_what_it_owns() {
        let mut shard = Fixture::of("c@h");
        shard.ask(1, request(1));
        shard.granted(7, "7", 0);
        shard.step(Input::Quiesce);
        let forward = shard.forward(5, request(5));
        shard.hear("b@h", forward);
        // The home does not know yet that this node owns the key, and would answer a claim with a
        // new grant.
        let effects = shard.step(Input::Linked);
        assert_eq!(claims_to("a@h", &effects), 0);
    }

    #[test]
    fn a_leaver_that_is_granted_a_key_lets_the_requests_of_peers_wait() {
        let mut shard = Fixture::of("c@h");
        shard.ask(1, request(1));
        let forward = shard.forward(5, request(5));
        shard.hear("b@h", forward);
        shard.step(Input::Quiesce);
        assert_eq!(runs(&shard.granted(0, "", 0)), 1);
        shard.ran("one", Some("1"));
        shard.acked("a@h", 1);
        assert!(shard.engine.is_quiet());
        shard.engine.audit().expect("the audit passes");
    }

    #[test]
    fn what_a_leaver_has_not_answered_is_not_lost() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.ask(2, request(2));
        shard.step(Input::Install(leaving(2, &["a@h", "b@h", "c@h"], &["a@h"])));
        let mut answers = answers(&shard.step(Input::Refuse));
        answers.sort();
        assert_eq!(
            answers,
            [(1, CallAnswer::Unknown), (2, CallAnswer::NotServing)]
        );
    }
}
