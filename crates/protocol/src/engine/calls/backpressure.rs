//! Backpressure and deduplication for incoming requests. A shard does not queue a duplicate of a
//! pending request, or of one whose reply it has cached. It refuses a request if too many are
//! pending, in the shard or for its key.
//!
//! Rule: **Backpressure** (retries).
//!
//! The rule owns no state. [`RequestIntake`] counts a request in [`PendingRequests`], and queues it
//! in the slot of its key if the actor runs here. It reads the unrouted requests, the replies that
//! wait for disks, the moves and the leave state.

use crate::defect::{Defect, Planted};
use crate::engine::effect::Effects;
use crate::engine::messages::Msg;
use crate::engine::queues::moves::Moves;
use crate::engine::queues::pending::{Origin, PendingRequest, PendingRequests};
use crate::engine::queues::unrouted::Unrouted;
use crate::engine::replication::actor;
use crate::engine::replication::durable::UnsyncedReplies;
use crate::engine::replication::leave::LeaveState;
use crate::engine::request::{CallAnswer, Request};
use crate::engine::slots::{Slots, Swept};

/// The per-key quota: one key may have `pending_max / KEY_SHARE` pending requests. A hung actor
/// must not exhaust the quota of the whole shard.
pub(crate) const KEY_SHARE: usize = 16;

/// The lower bound of the per-key quota.
const KEY_MIN: usize = 64;

/// The most pending requests for one key, if the shard allows `pending_max` in total.
pub fn key_max(pending_max: usize) -> usize {
    (pending_max / KEY_SHARE).max(KEY_MIN)
}

/// The backpressure rule, with everything that it may touch.
pub(crate) struct RequestIntake<'a> {
    pub(crate) pending_requests: &'a mut PendingRequests,
    pub(crate) slots: &'a mut Slots,
    pub(crate) unrouted: &'a Unrouted,
    pub(crate) durable: &'a UnsyncedReplies,
    pub(crate) moves: &'a Moves,
    pub(crate) leave: &'a LeaveState,
    pub(crate) planted: Planted,
}

impl RequestIntake<'_> {
    /// Accepts a request from a client or a peer. Returns the request if it was accepted and still
    /// needs routing: no local actor has it.
    #[must_use]
    pub(crate) fn accept(
        self,
        key: Swept<'_>,
        origin: Origin,
        request: Request,
        out: &mut dyn Effects,
    ) -> Option<PendingRequest> {
        let cache = &mut self.pending_requests.reply_cache;
        if let (Origin::Peer(peer, token), Some(id)) = (&origin, request.id)
            && let Some(reply) = cache.lookup(peer, id, request.span)
        {
            let (token, reply) = (*token, reply.clone());
            out.send(peer, Msg::CachedReply { token, reply });
            return None;
        }
        if request.again
            && let Some(mut own) = self.slots.owned(key)
        {
            own.revoke_delegations();
        }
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
            first.adopt_durability(&request);
            self.pending_requests.readdress(first, origin);
            return None;
        }
        let mut of_key =
            own.as_ref().map_or(0, |own| own.running.len()) + self.unrouted.count(&key);
        if request.is_durable {
            of_key += self.durable.slow_count(&key);
        }
        // A committed read does not stay in the actor's queue.
        let is_queued = own.is_none() || !request.is_committed_read();
        if !self.pending_requests.has_capacity_for(&request)
            || is_queued && of_key >= key_max(self.pending_requests.pending_max())
        {
            origin.answer(CallAnswer::Overloaded, out);
            return None;
        }
        let pending = self.pending_requests.enter(origin, request);
        let is_deferred = self.leave.defers(&pending) || self.moves.is_draining(&key);
        let Some(mut own) = own.filter(|_| !(is_queued && is_deferred)) else {
            return Some(pending);
        };
        actor::run(&mut own, pending, self.planted, out);
        None
    }
}

#[cfg(test)]
mod tests {
    //! Tests which requests a shard accepts.

    use crate::engine::tests::*;
    use crate::engine::{CallAnswer, Engine, Msg, Request};

    #[test]
    fn the_retry_of_a_former_owner_does_not_take_the_answer_of_a_local_caller() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        let local = Request {
            payload: data("an id of 16 bytes"),
            once: true,
            ..Request::default()
        };
        assert_eq!(runs(&shard.ask(7, local.clone())), 1);
        let retry = Request {
            again: true,
            ..local
        };
        assert_eq!(runs(&shard.hear("c@h", shard.forward(5, retry))), 1);
    }

    #[test]
    fn requests_beyond_the_bound_are_refused_as_overloaded() {
        // This node does not own the key, so the requests wait for the home's answer.
        let mut shard = Fixture::of("c@h");
        for n in 0..PENDING_MAX as u64 {
            assert_eq!(answers(&shard.ask(n, request(n.into()))), []);
        }
        assert_eq!(
            answers(&shard.ask(99, request(99))),
            [(99, CallAnswer::Overloaded)]
        );
        // Each request that ends frees capacity for another one.
        shard.cancel(0);
        assert_eq!(answers(&shard.ask(100, request(100))), []);
    }

    #[test]
    fn a_retry_of_what_is_still_in_hand_takes_its_place() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        assert_eq!(shard.ask(2, retried(1)), []);
        let forward = shard.forward(5, retried(1));
        assert_eq!(shard.hear("c@h", forward), []);
        // There is only one answer, and it goes to the origin of the latest attempt.
        let effects = shard.acked("b@h", 1);
        assert_eq!(answers(&effects), []);
        let answer = Msg::Reply {
            token: 5,
            answer: CallAnswer::Reply(data("one")),
        };
        assert_eq!(sent_to("c@h", &effects), [&answer]);
    }

    #[test]
    fn a_forwarded_request_that_comes_again_is_not_run_again_while_it_waits() {
        let mut shard = Fixture::of("a@h");
        let forward = shard.forward(5, request(5));
        assert_eq!(runs(&shard.hear("c@h", forward.clone())), 1);
        assert_eq!(shard.hear("c@h", forward.clone()), []);
        let effects = shard.ran("five", Some("5"));
        assert!(matches!(sent_to("b@h", &effects)[..], [Msg::Delegate(_)]));
        assert_eq!(shard.hear("c@h", forward.clone()), []);
        shard.acked("b@h", 1);
        // The answer may have been lost. So the duplicate gets it from the reply cache.
        let effects = shard.hear("c@h", forward);
        let cached = Msg::CachedReply {
            token: 5,
            reply: data("five"),
        };
        assert_eq!(sent_to("c@h", &effects), [&cached]);
        assert_eq!(runs(&effects), 0);
    }

    /// After a view change, a node retransmits a request that the owner is still handling. The
    /// request runs once, and the latest attempt gets the answer.
    #[test]
    fn a_forward_that_is_repeated_while_in_hand_is_run_once() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        let key = shard.key.clone();
        let forward = |token, again| Msg::Forward {
            key: key.clone(),
            token,
            request: Request {
                again,
                ..request(7)
            },
        };
        assert_eq!(runs(&shard.hear("c@h", forward(1, false))), 1);
        assert_eq!(
            runs(&shard.hear("c@h", forward(2, true))),
            0,
            "the actor has the request"
        );
        shard.ran("seven", Some("7"));
        assert_eq!(
            runs(&shard.hear("c@h", forward(3, true))),
            0,
            "it waits for the keeper"
        );
        let effects = shard.acked("b@h", 2);
        let answer = CallAnswer::Reply(data("seven"));
        assert_eq!(sent_to("c@h", &effects), [&Msg::Reply { token: 3, answer }]);
    }

    /// Each peer counts its own requests, so two peers can use the same token.
    #[test]
    fn two_peers_may_have_the_same_name_for_a_request() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        let key = shard.key.clone();
        let forward = |id| Msg::Forward {
            key: key.clone(),
            token: 1,
            request: request(id),
        };
        assert_eq!(runs(&shard.hear("b@h", forward(7))), 1);
        assert_eq!(runs(&shard.hear("c@h", forward(8))), 1);
        // Without a lease, the owner leaves no reply to the keeper.
        shard.leased = false;
        shard.ran("seven", Some("7"));
        shard.ran("eight", Some("8"));
        shard.leased = true;
        assert_eq!(
            runs(&shard.hear("c@h", forward(8))),
            0,
            "the request is pending"
        );
        let effects = shard.acked("b@h", 3);
        for (to, reply) in [("b@h", "seven"), ("c@h", "eight")] {
            let answer = CallAnswer::Reply(data(reply));
            assert_eq!(sent_to(to, &effects), [&Msg::Reply { token: 1, answer }]);
        }
        assert_eq!(runs(&shard.hear("b@h", forward(9))), 1, "it was answered");
        assert_eq!(shard.engine.audit(), Ok(()));
    }

    #[test]
    fn one_key_with_or_without_an_owner_does_not_use_up_the_whole_shard() {
        let names = ["a@h", "b@h", "c@h"];
        for me in ["a@h", "c@h"] {
            let mut shard = Fixture::of(me);
            shard.engine = Engine::new(id(me), view(1, &names), 1, 1_600, 0);
            let asked =
                (0..200).map(|token| answers(&shard.ask(token, request(token.into()))).len());
            assert_eq!(asked.sum::<usize>(), 100, "a sixteenth may wait");
        }
    }
}
