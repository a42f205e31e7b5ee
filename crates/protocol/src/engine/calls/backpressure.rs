//! Backpressure and deduplication for incoming requests. A shard does not queue a duplicate of a
//! pending request, or of one whose reply it has cached. It refuses a request if too many are
//! pending, in the shard or in its queue of the mailbox, or if it would be answered too late.
//!
//! A mailbox never refuses a call whose client id it knows. Its caller would take the refusal for
//! the outcome of the first try.
//!
//! Rule: **Backpressure** (retries).
//!
//! The rule owns no state. [`RequestIntake`] counts a request in [`PendingRequests`], and queues it
//! in the slot of its key if the actor runs here. It reads the unrouted requests, the replies that
//! wait for disks, the moves and the leave state, and records refusals in [`Mailboxes`].

use crate::dedup::{DedupResult, DedupWindow};
use crate::defect::Defect;
use crate::engine::effect::Effects;
use crate::engine::epoch::context::StepContext;
use crate::engine::messages::Msg;
use crate::engine::queues::mailboxes::{MailboxLoad, Mailboxes, SLOW_HANDLER, time_limit};
use crate::engine::queues::moves::Moves;
use crate::engine::queues::pending::{Origin, PendingRequest, PendingRequests};
use crate::engine::queues::unrouted::Unrouted;
use crate::engine::replication::actor;
use crate::engine::replication::leave::LeaveState;
use crate::engine::replication::unsynced::UnsyncedReplies;
use crate::engine::request::{CallAnswer, MailboxQueue, Request, RequestKind};
use crate::engine::slots::{Own, Slots, Swept};
use crate::snapshot;

/// The per-key quota: each queue of a mailbox may have `pending_max / KEY_SHARE` requests. A hung
/// actor must not exhaust the quota of the whole shard.
pub(crate) const KEY_SHARE: usize = 16;

/// The lower bound of the per-key quota.
const KEY_MIN: usize = 64;

/// The most pending requests in one queue, if the shard allows `pending_max` in total.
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
    pub(crate) mailboxes: &'a mut Mailboxes,
    pub(crate) cx: &'a StepContext,
}

/// Decides whether the mailbox of a busy actor takes a request.
struct MailboxAdmission<'a> {
    cx: &'a StepContext,
    own: &'a Own,
    load: Option<&'a MailboxLoad>,
    /// The requests that wait for the next owner, and will be ahead of a new one there.
    deferred: usize,
    /// These, and the replies that wait for a slow disk. All count against the limit.
    outside: usize,
    len_max: usize,
}

enum MailboxDecision {
    Admit,
    /// The dedup window has the outcome. The request goes into the queue of stored work, since the
    /// calls before it could evict its reply.
    AdmitDuplicate,
    /// The actor is overloaded with calls.
    Refuse,
    /// The request ends for another reason.
    Answer(CallAnswer),
}

impl RequestIntake<'_> {
    /// Accepts a request from a client or a peer. Returns the request if it was accepted and still
    /// needs routing: no local actor has it.
    #[must_use]
    pub(crate) fn accept(
        self,
        key: Swept<'_>,
        origin: Origin,
        mut request: Request,
        out: &mut dyn Effects,
    ) -> Option<PendingRequest> {
        let planted = self.cx.planted;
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
        if let Some(answer) = self.pending_requests.refusal_of(&origin, &request) {
            origin.answer(answer, out);
            return None;
        }
        let mut own = self.slots.owned(key);
        // A retry replaces its first attempt if that is still pending: there is one answer, and it
        // goes to the latest attempt.
        if request.again
            && !planted.has(Defect::DedupReplyAtOnce)
            && let Some(own) = &mut own
            && let Some(first) = own.requests_mut().find(|p| p.request().is_same(&request))
        {
            first.adopt_durability(&request);
            self.pending_requests.readdress(first, origin);
            return None;
        }
        if !self.pending_requests.has_capacity_for(&request) {
            origin.answer(CallAnswer::Overloaded, out);
            return None;
        }
        let deferred = self.unrouted.count(&key);
        let mut outside = deferred;
        if !request.is_write_behind {
            outside += self.durable.slow_count(&key);
        }
        let len_max = key_max(self.pending_requests.pending_max());
        // A committed read does not stay in the actor's queue.
        let is_queued = own.is_none() || !request.is_committed_read();
        let decision = match own.as_deref() {
            Some(own) if is_queued && own.running.len() + outside > 0 => MailboxAdmission {
                cx: self.cx,
                own,
                load: self.mailboxes.get(&key),
                deferred,
                outside,
                len_max,
            }
            .decide(&request),
            None if outside >= len_max => MailboxDecision::Answer(CallAnswer::Overloaded),
            Some(_) | None => MailboxDecision::Admit,
        };
        match decision {
            MailboxDecision::Admit => {}
            MailboxDecision::AdmitDuplicate => request.kind = RequestKind::Stored,
            MailboxDecision::Answer(answer) => {
                origin.answer(answer, out);
                return None;
            }
            MailboxDecision::Refuse => {
                self.mailboxes.record_refusal(&key, self.cx.tick);
                let is_first = matches!(origin, Origin::Peer(..)) && !request.again;
                let answer = match is_first {
                    true => CallAnswer::Refused,
                    false => CallAnswer::Overloaded,
                };
                if answer == CallAnswer::Refused && !planted.has(Defect::RefusalForgotten) {
                    self.pending_requests.refuse(&origin, &answer);
                }
                origin.answer(answer, out);
                return None;
            }
        }
        let pending = self.pending_requests.enter(origin, request);
        let is_deferred = self.leave.defers(&pending) || self.moves.is_draining(&key);
        let Some(mut own) = own.filter(|_| !(is_queued && is_deferred)) else {
            return Some(pending);
        };
        actor::run(&mut own, pending, planted, out);
        None
    }
}

impl MailboxAdmission<'_> {
    fn decide(&self, request: &Request) -> MailboxDecision {
        let len = self.own.running.len();
        let is_stored = |queued: &&Request| queued.queue() == MailboxQueue::Stored;
        // Most requests fit even if both queues had that length, which saves counting them.
        let fits = self.fits(request, len, len) || {
            let stored = self.queued().filter(is_stored).count();
            self.fits(request, len - stored, stored)
        };
        if fits {
            // A retry must not lose its reply while it waits. Beside slow handlers, the lookup
            // costs little.
            let is_slow = |load: &MailboxLoad| load.time_behind(0, 0) >= SLOW_HANDLER;
            let looks_up = request.once && self.load.is_some_and(is_slow);
            return looks_up
                .then(|| self.look_up(request))
                .flatten()
                .unwrap_or(MailboxDecision::Admit);
        }
        match self.look_up(request) {
            Some(decision) if len + self.outside < 2 * self.len_max => decision,
            Some(_) => MailboxDecision::Answer(CallAnswer::Unknown),
            None if is_stored(&request) => MailboxDecision::Answer(CallAnswer::Overloaded),
            None => MailboxDecision::Refuse,
        }
    }

    /// Whether the request fits if the two queues have these lengths.
    fn fits(&self, request: &Request, calls: usize, stored: usize) -> bool {
        let ahead = match request.queue() {
            MailboxQueue::Calls => calls,
            MailboxQueue::Stored => stored,
        };
        let is_late = |load: &MailboxLoad| {
            let timeout_ms = self.cx.layout.view().call_timeout_ms();
            let limit = timeout_ms.and_then(|ms| time_limit(request, ms, load.is_overloaded()));
            limit.is_some_and(|limit| load.time_behind(calls + self.deferred, stored) > limit)
        };
        // The refusal of a retransmission would leave its outcome unknown.
        let is_exempt = ahead + self.deferred == 0
            || request.again
            || self.cx.planted.has(Defect::LateCallAdmitted);
        ahead + self.outside < self.len_max && (is_exempt || !self.load.is_some_and(is_late))
    }

    /// The decision for a request whose id the actor has, or will have.
    fn look_up(&self, request: &Request) -> Option<MailboxDecision> {
        let planted = self.cx.planted;
        let ids = request.ids();
        if !request.has_id() || planted.has(Defect::RefusedWithoutLookup) {
            return None;
        }
        let window = snapshot::split_at_window(&self.own.data).map(|[_, window, _]| window);
        let window = DedupWindow::borrowed(window.unwrap_or_default());
        let known = window.lookup(ids, planted);
        let Some(once) = ids.once else {
            // A retransmission may have overtaken this request, and left no reply in the cache.
            return (known != DedupResult::New).then_some(MailboxDecision::Admit);
        };
        let is_finished = match known {
            DedupResult::New => false,
            DedupResult::Replied(_) => true,
            DedupResult::Forgotten => window.has_failed(ids).is_some(),
        };
        // The id of a later reply may have left the window.
        if is_finished || snapshot::later_replies(&self.own.data).find(once).is_some() {
            return Some(MailboxDecision::AdmitDuplicate);
        }
        let once = <[u8; 16]>::from(once);
        let is_pending = self.load.is_some_and(|load| load.has_direct(request))
            || self
                .queued()
                .any(|queued| queued.once && queued.payload.first_chunk() == Some(&once));
        is_pending.then_some(MailboxDecision::Admit)
    }

    fn queued(&self) -> impl Iterator<Item = &Request> {
        self.own.running.iter().map(PendingRequest::request)
    }
}

#[cfg(test)]
mod tests {
    //! Tests which requests a shard accepts.

    use std::time::Duration;

    use super::*;
    use crate::codec;
    use crate::dedup::{DEDUP_WINDOW_LEN, IdDetails};
    use crate::defect::breaks;
    use crate::engine::tests::*;
    use crate::engine::{Engine, MailboxReport, Ran};
    use crate::later_replies::{LaterTable, ReplyTicket, StoredClientId, StoredLater};
    use crate::snapshot::Snapshot;
    use crate::types::Epoch;

    /// The owner of an actor that is busy with request 1, and has no time for a second call. Each
    /// queue takes 100 requests.
    fn busy_owner() -> Fixture {
        let mut view = view(1, &["a@h", "b@h", "c@h"]);
        view.members[0].call_timeout_ms = 1_000;
        let mut shard = Fixture::of("a@h");
        shard.engine = Engine::new(id("a@h"), view, 1, 1_600, 0);
        shard.ask(1, request(1));
        for report in [MailboxReport::Took(MailboxQueue::Calls, Duration::from_secs(1)); 3] {
            shard
                .engine
                .mailbox_report((&shard.key, Epoch(1)), report, &mut Vec::new());
        }
        shard
    }

    fn of_kind(kind: RequestKind) -> Request {
        Request {
            kind,
            ..Request::default()
        }
    }

    #[test]
    fn a_leaving_owner_counts_the_calls_that_wait_for_the_next_one() {
        breaks(Defect::LateCallAdmitted, |planted| {
            let mut shard = busy_owner();
            shard.engine.plant(planted);
            shard.step(crate::engine::Input::Quiesce);
            let mut is_refused = |token: u64| {
                let request = Request {
                    timeout_ms: 5_000,
                    ..request(token.into())
                };
                let answer = CallAnswer::Refused;
                let effects = shard.hear("c@h", shard.forward(token, request));
                sent_to("c@h", &effects) == [&Msg::Reply { token, answer }]
            };
            (2..10).find(|token| is_refused(*token)) == Some(5)
        });
    }

    #[test]
    fn a_call_that_would_be_late_is_refused_finally() {
        let mut shard = busy_owner();
        assert_eq!(runs(&shard.ask(2, Request::default())), 0);
        let effects = shard.hear("c@h", shard.forward(5, request(5)));
        let answer = CallAnswer::Refused;
        assert_eq!(sent_to("c@h", &effects), [&Msg::Reply { token: 5, answer }]);
    }

    #[test]
    fn each_queue_of_a_mailbox_has_its_own_count_limit() {
        let casts = (RequestKind::Cast, 99);
        let stored = (RequestKind::Stored, 100);
        for order in [[casts, stored], [stored, casts]] {
            let mut shard = busy_owner();
            let mut tokens = 2..;
            for (kind, admitted) in order {
                let tokens = tokens.by_ref().take(150);
                let asked = tokens.map(|token| runs(&shard.ask(token, of_kind(kind))));
                assert_eq!(asked.sum::<usize>(), admitted);
            }
        }
    }

    /// Like [`busy_owner`], after request 1 has made this version.
    fn busy_owner_with(snapshot: &Snapshot) -> Fixture {
        let mut shard = busy_owner();
        let mut written = Vec::new();
        codec::write(snapshot, &mut written).expect("it is serializable");
        shard.ran_with(Ran::Done {
            reply: data(""),
            data: Some(written.into()),
        });
        shard.acked("b@h", 1);
        shard.ask(2, request(2));
        shard
    }

    #[test]
    fn a_late_first_transmission_of_an_executed_request_is_not_refused() {
        let mut snapshot = Snapshot::default();
        snapshot
            .dedup
            .remember(request(1).ids(), b"", DEDUP_WINDOW_LEN);
        let mut shard = busy_owner_with(&snapshot);
        assert_eq!(runs(&shard.hear("c@h", shard.forward(5, request(1)))), 1);
        assert_eq!(runs(&shard.hear("c@h", shard.forward(6, request(3)))), 0);
    }

    #[test]
    fn the_retry_of_a_call_with_a_later_reply_is_not_refused() {
        let with_id = |id| Request {
            payload: data(id),
            once: true,
            ..Request::default()
        };
        let retry = with_id("the id of a call");
        let mut pending = StoredLater::new(ReplyTicket(1), u64::MAX, "", data(""));
        pending.client = retry.ids().once.map(|id| StoredClientId {
            id,
            details: IdDetails::default(),
            call_hash: retry.call_hash,
        });
        let mut shard = busy_owner_with(&Snapshot {
            later_replies: LaterTable(vec![pending]),
            ..Snapshot::default()
        });
        assert_eq!(runs(&shard.ask(3, with_id("the id of another"))), 0);
        assert_eq!(runs(&shard.ask(4, retry)), 1);
    }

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
