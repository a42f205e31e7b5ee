//! The probation of requests. A request that a node had when it died may be the cause: endless
//! recursion, exhausted memory, or a panic that aborts the process. So the client's node holds it
//! back, and marks it as a possible poison message. Its actor then collects the evidence: see
//! `attempts.rs`.
//!
//! ```text
//!   its node dies ──▶ waits until a crash costs no state ───▶ sent to another node ──▶ answered
//!                       ▲                                      └─ dies as well ─┐
//!                       └───────────────────────────────────────────────────────┘
//! ```
//! Requests on probation are sent one at a time, so that two of them do not crash two nodes at
//! once. The next one follows when the previous one is answered, or after 0.3 seconds. One second
//! after the first request, all remaining ones are sent together, since their clients would time
//! out.
//!
//! Why a poison request costs no state:
//!
//! - *We know which node had it.* Only the client's node forwards a request. A node that does not
//!   own the actor names the owner ([`CallAnswer::Elsewhere`]), and forwards nothing.
//! - *One node may be lost.* A request on probation is sent only when all shards of this node have
//!   completed the barrier of this view, or its resident barrier: see `epoch/resident.rs`. (Two
//!   requests that are sent together may crash two nodes at once. This is as bad as any loss of two
//!   nodes.) The actor makes any further attempt wait for the whole barrier.
//! - *Most requests on probation are harmless.* They are executed once, like any retransmitted
//!   request: the actor deduplicates them by their ids.
//!
//! Rule: **Probation of requests** (retries).
//!
//! [`Probation`] owns the requests that wait on probation, and the current trial.
//! [`TrialRunner`] sends those requests through the [`Router`].

use std::collections::VecDeque;

use super::forwards::{Forwarded, Forwards, Outbound, Returned};
use super::routing::Router;
use crate::defect::Defect;
use crate::engine::effect::Effects;
use crate::engine::epoch::layout::Layout;
use crate::engine::epoch::readers::has_older_host;
use crate::engine::queues::pending::PendingRequest;
use crate::engine::request::CallAnswer;
use crate::types::{Epoch, Key, NodeId};

/// The timeout of a trial, in ticks. The next request then follows, or all others would wait for a
/// slow handler. Most calls that crash a process do so at once.
const TRIAL_TICKS: u64 = 3;

/// This many ticks after the first trial, all remaining requests are sent together. The shards of a
/// node take turns, so the last request is sent after at most five seconds. The default timeout of
/// a client is ten seconds.
const TURN_TICKS: u64 = 10;

/// The requests of this node's clients that another node had when it died. They count as pending
/// requests, whose number is limited.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Probation {
    /// The requests that were not sent yet.
    waiting: VecDeque<Outbound>,
    /// Whether the resident or the whole barrier of this view is complete.
    is_synced: bool,
    /// The request that was sent last. None once it is answered.
    trial: Option<Trial>,
    /// The tick at which the first request was sent. None once no other request waits.
    since: Option<u64>,
    /// The nodes that are missing from this view because they left gracefully.
    left: Vec<NodeId>,
}

/// The request on probation that was sent last.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Trial {
    key: Key,
    /// The token under which it was forwarded.
    token: u64,
    /// The tick at which it was sent.
    since: u64,
}

impl Probation {
    /// Records, just before a view is installed, which nodes are missing from it because they left
    /// gracefully.
    pub(crate) fn record_leavers(&mut self, left: Vec<NodeId>) {
        self.left = left;
    }

    /// Whether requests wait on probation, or the last one sent may still crash its node.
    pub(crate) fn is_in_progress(&self, forwards: &Forwards, tick: u64) -> bool {
        !self.waiting.is_empty() || self.is_trying(forwards, tick)
    }

    /// Whether a request for `key` waits on probation, or is on trial. A cancelled request does not
    /// count: no answer will end its trial.
    pub(crate) fn has(&self, key: &Key, forwards: &Forwards) -> bool {
        let trial = self.trial.iter().filter(|it| forwards.has(it.token));
        let trial = trial.map(|it| &it.key);
        let mut keys = self
            .waiting
            .iter()
            .map(|outbound| &outbound.key)
            .chain(trial);
        keys.any(|of| of == key)
    }

    pub(crate) fn requests(&self) -> impl Iterator<Item = &PendingRequest> {
        self.waiting.iter().map(|outbound| &outbound.pending)
    }

    /// Removes a request that its client has cancelled.
    pub(crate) fn withdraw(&mut self, token: u64) -> Option<PendingRequest> {
        let at = self.requests().position(|p| p.token() == Some(token))?;
        self.waiting.remove(at).map(|outbound| outbound.pending)
    }

    /// Removes the requests that were not sent yet.
    pub(crate) fn take_waiting(&mut self) -> VecDeque<Outbound> {
        std::mem::take(&mut self.waiting)
    }

    /// Records a new view, in which copies may be missing.
    fn hold(&mut self) {
        (self.is_synced, self.trial, self.since) = (false, None, None);
    }

    /// Whether this member of the previous view counts as dead. A member that left gracefully does
    /// not: no request has crashed it. A member that stopped without a handover does, since a
    /// request may have caused an internal failure.
    fn has_died(&self, layout: &Layout, id: &NodeId) -> bool {
        !layout.view().contains(id) && !self.left.contains(id)
    }

    /// Whether requests are still sent one at a time.
    fn is_in_turn(&self, tick: u64) -> bool {
        self.since.is_some_and(|since| tick < since + TURN_TICKS)
    }

    /// Whether the next request must wait for the one on trial, which may still crash its node.
    fn is_trying(&self, forwards: &Forwards, tick: u64) -> bool {
        let Some(trial) = &self.trial else {
            return false;
        };
        let is_late = self.since.is_some_and(|since| tick >= since + TURN_TICKS);
        // If the connection to its node has ended, that node may be dead, and copies may be
        // missing. The next view decides that.
        forwards.is_disconnected(trial.token) || !is_late && tick < trial.since + TRIAL_TICKS
    }
}

/// The poison message rule, with everything that it may touch.
pub(crate) struct TrialRunner<'a> {
    pub(crate) probation: &'a mut Probation,
    pub(crate) router: Router<'a>,
}

impl TrialRunner<'_> {
    /// Takes back all requests that we forwarded in the previous view, and holds those on probation
    /// until a crash costs no state.
    pub(crate) fn install(&mut self, out: &mut dyn Effects) {
        let layout = &self.router.cx.layout;
        self.probation.hold();
        for forwarded in self.router.forwards.recall(layout.view()) {
            self.reconsider(forwarded, out);
        }
    }

    /// Takes back forwarded requests, since this node was named as their owner.
    pub(crate) fn take_back(&mut self, returned: Returned, out: &mut dyn Effects) {
        for (token, request) in returned {
            let key = self.router.slots.touch(self.router.cx, &request.key, out);
            // A member that is short of memory or cannot read the state would redirect to this node
            // for ever. So would a home whose grant to this node was lost, until this node claims
            // the key. Only the time tells that from a passivation.
            let cx = self.router.cx;
            let gives_way = !cx.headroom.short.is_empty()
                || has_older_host(cx, &key)
                || !self.probation.is_in_turn(cx.tick);
            if !request.needs_trial || gives_way || self.router.slots.is_owned(key) {
                self.router.retry(&key, request.pending, None, out);
                self.end_trial(token, out);
            } else {
                // The actor was just passivated here, and its home does not know yet. The possible
                // poison message is retried later.
                self.probation.waiting.push_back(request);
            }
        }
    }

    /// Records that all shards of this node have completed the resident or the whole barrier of
    /// `epoch`, and starts to send the requests on probation.
    pub(crate) fn synced(&mut self, epoch: Epoch, out: &mut dyn Effects) {
        let cx = self.router.cx;
        let is_crash_safe = cx.barrier.is_complete() || cx.barrier.resident.is_complete();
        if epoch == cx.layout.epoch() && is_crash_safe {
            self.probation.is_synced = true;
            self.try_next(out);
        }
    }

    /// Sends the next request on probation, if its turn has come.
    pub(crate) fn try_next(&mut self, out: &mut dyn Effects) {
        let cx = self.router.cx;
        while self.probation.is_synced
            && cx.layout.serves()
            && !self.probation.is_trying(self.router.forwards, cx.tick)
        {
            let Some(outbound) = self.probation.waiting.pop_front() else {
                self.probation.since = None;
                return;
            };
            self.probation.since.get_or_insert(cx.tick);
            self.send(outbound, out);
        }
    }

    /// Records that the request forwarded with this token is answered. If it was on trial, the next
    /// one follows.
    pub(crate) fn end_trial(&mut self, token: u64, out: &mut dyn Effects) {
        let trial = &mut self.probation.trial;
        if trial.take_if(|trial| trial.token == token).is_some() {
            self.try_next(out);
        }
    }

    /// Answers the clients of all requests on probation if this node is alone, since that may last.
    /// A node that only lacks a quorum keeps these requests, as it keeps its forwarded ones.
    pub(crate) fn refuse(&mut self, out: &mut dyn Effects) {
        if !self.router.cx.layout.serves() {
            for Outbound { pending, .. } in self.probation.take_waiting() {
                self.router
                    .pending_requests
                    .finish(pending, CallAnswer::Unknown, out);
            }
        }
    }

    /// Takes back a request that we forwarded in the previous view. If its node is still a member,
    /// that node gets it again.
    fn reconsider(&mut self, forwarded: Forwarded, out: &mut dyn Effects) {
        let (cx, to, mut request) = (self.router.cx, forwarded.to, forwarded.outbound);
        request.pending.mark_as_retry();
        if forwarded.has_left && self.probation.has_died(&cx.layout, &to) {
            request.pending.put_on_probation();
            request.needs_trial = true;
        }
        if !request.needs_trial {
            return self
                .router
                .retransmit(request.key, request.pending, to, out);
        }
        if cx.planted.has(Defect::PoisonRetriedAtOnce) {
            return self.send(request, out);
        }
        self.probation.waiting.push_back(request);
    }

    /// Sends a request on probation to another node, which handles it or names the owner. The
    /// client is on this node, which must survive to answer. The request runs here only if no other
    /// node can have the actor.
    fn send(&mut self, outbound: Outbound, out: &mut dyn Effects) {
        debug_assert!(
            outbound.needs_trial && outbound.pending.request().is_on_probation,
            "a request on trial is marked for its actor"
        );
        debug_assert!(
            self.probation.is_synced || self.router.cx.planted.has(Defect::PoisonRetriedAtOnce),
            "a trial waits until a crash costs no state"
        );
        let (cx, router) = (self.router.cx, &mut self.router);
        let key = router.slots.touch(cx, &outbound.key, out);
        let Some(to) = other_host(&cx.layout, &key).filter(|_| !router.slots.is_owned(key)) else {
            return router.retry(&key, outbound.pending, None, out);
        };
        let (key, since) = (key.to_key(), cx.tick);
        let token = router
            .forwards
            .send(cx, router.pending_requests, to, outbound, out);
        self.probation.trial = Some(Trial { key, token, since });
    }
}

/// The first other node in the ranking of `key` that hosts its actor type.
fn other_host(layout: &Layout, key: &Key) -> Option<NodeId> {
    let placement = layout.placement();
    let can_host = |id: &&NodeId| *id != layout.me() && placement.hosts(id, key.kind());
    placement.ranked(key).find(can_host).cloned()
}

#[cfg(test)]
mod tests {
    //! Tests what happens to a call whose node died while it had the call.

    use std::collections::BTreeSet;

    use super::TURN_TICKS;
    use crate::engine::tests::*;
    use crate::engine::{
        BarrierProgress, CallAnswer, Effect, Engine, Headroom, Input, Msg, Request,
    };
    use crate::types::{Epoch, RequestId};

    const ALL: [&str; 5] = ["a@h", "b@h", "c@h", "d@h", "e@h"];

    /// The shard of e in a view of a, b, c, d and e, which rank in this order. It has forwarded
    /// these requests to b, with the tokens 1, 2, and so on. The clients' tokens are the numbers of
    /// the requests.
    fn with_requests_at_b(numbers: &[u64]) -> Fixture {
        let mut shard = Fixture::in_view("e@h", view(1, &ALL), ranked(&ALL));
        let pending_max = PENDING_MAX.max(numbers.len());
        shard.engine = Engine::new(id("e@h"), view(1, &ALL), 1, pending_max, 0);
        for n in numbers {
            let request = Request {
                payload: data("call"),
                ..request(u128::from(*n))
            };
            shard.ask_with(Some("b@h"), *n, request);
        }
        shard
    }

    fn install(shard: &mut Fixture, epoch: u64, members: &[&str]) -> Vec<Effect> {
        shard.step(Input::Install(view(epoch, members)))
    }

    /// Completes the barrier of the view in all shards of the node.
    fn sync(shard: &mut Fixture, members: &[&str]) -> Vec<Effect> {
        let mut effects = shard.done_by(members);
        let epoch = shard.engine.epoch();
        effects.extend(shard.step(Input::Synced(epoch)));
        effects
    }

    /// The tokens and the requests that were forwarded, with their receivers.
    fn forwards(effects: &[Effect]) -> Vec<(&str, u64, &Request)> {
        let sent = effects.iter().filter_map(|effect| match effect {
            Effect::Send {
                to,
                msg: Msg::Forward { token, request, .. },
            } => Some((to.name.as_str(), *token, request)),
            _ => None,
        });
        sent.collect()
    }

    /// Whether the first message to that node is a claim.
    fn begins_with_claim(to: &str, effects: &[Effect]) -> bool {
        matches!(sent_to(to, effects)[..], [Msg::Claim { .. }, ..])
    }

    fn answer(shard: &mut Fixture, from: &str, token: u64, answer: CallAnswer) -> Vec<Effect> {
        shard.hear(from, Msg::Reply { token, answer })
    }

    #[test]
    fn a_request_that_was_with_a_dead_node_waits_until_all_copies_are_in_place() {
        let mut shard = with_requests_at_b(&[7]);
        let survivors = ["a@h", "c@h", "d@h", "e@h"];
        let effects = install(&mut shard, 2, &survivors);
        assert_eq!(forwards(&effects), []);
        assert_eq!(answers(&effects), []);
        // A later request is routed at once.
        let effects = shard.ask(8, request(8));
        assert!(matches!(sent_to("a@h", &effects)[..], [Msg::Claim { .. }]));
        // This shard has its copies in place, but other shards may not.
        let effects = shard.done_by(&["a@h", "c@h", "d@h"]);
        assert!(has_progress(&effects, BarrierProgress::Complete));
        assert_eq!(forwards(&effects), []);
        let effects = shard.step(Input::Synced(Epoch(1)));
        assert_eq!(effects, [], "that was the view before");
        let effects = shard.step(Input::Synced(Epoch(2)));
        let [("a@h", token, request)] = forwards(&effects)[..] else {
            panic!("it goes to one more node: {effects:?}");
        };
        assert!(request.again && request.id == Some(RequestId(7)));
        let effects = answer(&mut shard, "a@h", token, CallAnswer::Reply(data("seven")));
        assert_eq!(answers(&effects), [reply(7, "seven")]);
    }

    #[test]
    fn a_request_on_probation_avoids_the_node_of_its_client_if_another_one_can_run_it() {
        let names = ["a@h", "b@h", "c@h"];
        // The key would be owned by its home, which is the client's node.
        let mut shard = Fixture::of("a@h");
        shard.ask_with(Some("b@h"), 7, request(7));
        install(&mut shard, 2, &["a@h", "c@h"]);
        let effects = sync(&mut shard, &["c@h"]);
        assert!(matches!(forwards(&effects)[..], [("c@h", ..)]));
        // If that node names this one as the owner, the request runs here.
        let token = forwards(&effects)[0].1;
        shard.ask(8, request(8));
        let effects = answer(&mut shard, "c@h", token, CallAnswer::Elsewhere(id("a@h")));
        assert_eq!(runs(&effects), 1);

        // Nobody else hosts the type.
        let mut hosted = hosted_by(&["a@h", "b@h"]);
        let mut shard = Fixture::in_view("a@h", hosted.clone(), ranked(&names));
        shard.ask_with(Some("b@h"), 7, request(7));
        hosted.epoch = Epoch(2);
        hosted.members.retain(|member| member.id != id("b@h"));
        shard.step(Input::Install(hosted));
        assert_eq!(runs(&sync(&mut shard, &["c@h"])), 1);
    }

    #[test]
    fn a_request_on_probation_runs_locally_if_the_other_node_is_short_of_memory() {
        let mut shard = Fixture::of("a@h");
        let short = vec![id("c@h")];
        shard.step(Input::Headroom(Box::new(Headroom {
            short,
            ..Headroom::default()
        })));
        shard.ask_with(Some("b@h"), 7, request(7));
        install(&mut shard, 2, &["a@h", "c@h"]);
        let token = forwards(&sync(&mut shard, &["c@h"]))[0].1;
        let named = shard.owner_is("a@h");
        assert_eq!(sent_to("c@h", &shard.claimed("c@h")), [&named]);
        let effects = answer(&mut shard, "c@h", token, CallAnswer::Elsewhere(id("a@h")));
        assert_eq!(runs(&effects), 1);
    }

    #[test]
    fn a_request_on_probation_claims_its_key_if_the_home_keeps_naming_this_node() {
        let mut shard = with_requests_at_b(&[7]);
        install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
        let mut effects = sync(&mut shard, &["a@h", "c@h", "d@h"]);
        let claimed_at = (0..3 * TURN_TICKS).find(|_| {
            if let [(_, token, _)] = forwards(&effects)[..] {
                let redirect = CallAnswer::Elsewhere(id("e@h"));
                if begins_with_claim("a@h", &answer(&mut shard, "a@h", token, redirect)) {
                    return true;
                }
            }
            effects = shard.step(Input::Tick);
            false
        });
        assert_eq!(claimed_at, Some(TURN_TICKS));
    }

    #[test]
    fn a_request_is_marked_and_no_death_quarantines_it() {
        let mut shard = with_requests_at_b(&[7]);
        install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
        sync(&mut shard, &["a@h", "c@h", "d@h"]);
        install(&mut shard, 3, &["c@h", "d@h", "e@h"]);
        let effects = sync(&mut shard, &["c@h", "d@h"]);
        let [("c@h", _, request)] = forwards(&effects)[..] else {
            panic!("{effects:?}");
        };
        assert!(request.is_on_probation);
        assert_eq!(request.call(), b"call");
    }

    #[test]
    fn requests_on_probation_are_sent_one_at_a_time() {
        let mut shard = with_requests_at_b(&[7, 8, 9]);
        install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
        let effects = sync(&mut shard, &["a@h", "c@h", "d@h"]);
        let [("a@h", first, _)] = forwards(&effects)[..] else {
            panic!("{effects:?}");
        };
        let effects = answer(&mut shard, "a@h", first, CallAnswer::Reply(data("7")));
        let [("a@h", second, request)] = forwards(&effects)[..] else {
            panic!("{effects:?}");
        };
        assert_eq!(request.id, Some(RequestId(8)));
        // A slow handler does not block the last request for ever.
        let ticks: Vec<Effect> = (0..3).flat_map(|_| shard.step(Input::Tick)).collect();
        let third = |(_, token, request): &(&str, u64, &Request)| {
            *token != second && request.id == Some(RequestId(9))
        };
        assert!(forwards(&ticks).iter().any(third), "{ticks:?}");
    }

    /// Their clients time out after ten seconds, and the other shards wait for this shard's turn to
    /// end.
    #[test]
    fn a_thousand_slow_requests_on_probation_are_all_sent_after_a_second() {
        let numbers = Vec::from_iter(1..=1_000);
        let mut shard = with_requests_at_b(&numbers);
        install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
        let mut tried = BTreeSet::new();
        let mut record = |effects: &[Effect]| {
            let ids = forwards(effects).into_iter().map(|(.., r)| r.id);
            tried.extend(ids);
            tried.len()
        };
        assert_eq!(record(&sync(&mut shard, &["a@h", "c@h", "d@h"])), 1);
        let mut counts = (0..10).map(|_| record(&shard.step(Input::Tick)));
        let before_last = counts.by_ref().take(9).last();
        assert!(before_last < Some(5), "first, each is alone");
        assert_eq!(counts.next(), Some(numbers.len()));
        (0..3).for_each(|_| drop(shard.step(Input::Tick)));
        assert!(
            !shard.engine.has_requests_on_probation(),
            "it is the next shard's turn"
        );
        // After another death, the requests are again sent one at a time.
        install(&mut shard, 3, &["a@h", "d@h", "e@h"]);
        assert_eq!(forwards(&sync(&mut shard, &["a@h", "d@h"])).len(), 1);
    }

    #[test]
    fn no_trial_follows_one_whose_node_may_be_dead() {
        let mut shard = with_requests_at_b(&[7, 8]);
        install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
        sync(&mut shard, &["a@h", "c@h", "d@h"]);
        shard.engine.unlinked(&id("a@h"));
        let is_next = |(.., request): &(&str, u64, &Request)| request.id == Some(RequestId(8));
        let ticks: Vec<Effect> = (0..20).flat_map(|_| shard.step(Input::Tick)).collect();
        assert!(!forwards(&ticks).iter().any(is_next), "{ticks:?}");
        // The node is alive: only its connection was lost.
        let effects = shard.step(Input::Linked);
        assert!(forwards(&effects).iter().any(is_next), "{effects:?}");
    }

    #[test]
    fn a_request_whose_trial_ends_in_a_death_goes_behind_the_others() {
        let mut shard = with_requests_at_b(&[7, 8]);
        install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
        sync(&mut shard, &["a@h", "c@h", "d@h"]);
        install(&mut shard, 3, &["c@h", "d@h", "e@h"]);
        let effects = sync(&mut shard, &["c@h", "d@h"]);
        let [("c@h", _, request)] = forwards(&effects)[..] else {
            panic!("{effects:?}");
        };
        assert_eq!(request.id, Some(RequestId(8)));
        assert!(request.is_on_probation);
    }

    #[test]
    fn a_request_on_probation_waits_again_after_another_death() {
        let mut shard = with_requests_at_b(&[7]);
        install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
        sync(&mut shard, &["a@h", "c@h", "d@h"]);
        // The node that has the request survives, but copies are missing again.
        let effects = install(&mut shard, 3, &["a@h", "d@h", "e@h"]);
        assert_eq!(forwards(&effects), []);
        let effects = sync(&mut shard, &["a@h", "d@h"]);
        let [("a@h", _, request)] = forwards(&effects)[..] else {
            panic!("{effects:?}");
        };
        assert!(request.is_on_probation);
    }

    #[test]
    fn a_node_that_leaves_properly_has_died_with_nothing() {
        let mut shard = with_requests_at_b(&[7]);
        let effects = shard.step(Input::Install(leaving(2, &ALL, &["b@h"])));
        assert!(begins_with_claim("a@h", &effects));
    }

    /// The previous view does not mark a node as leaving if too few others would stay to hold all
    /// copies.
    #[test]
    fn a_request_on_probation_goes_to_a_third_node_if_the_second_leaves_gracefully() {
        let mut shard = with_requests_at_b(&[7]);
        install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
        sync(&mut shard, &["a@h", "c@h", "d@h"]);
        shard.engine.record_leavers(vec![id("a@h")]);
        install(&mut shard, 3, &["c@h", "d@h", "e@h"]);
        let effects = sync(&mut shard, &["c@h", "d@h"]);
        let [("c@h", _, request)] = forwards(&effects)[..] else {
            panic!("{effects:?}");
        };
        assert!(request.is_on_probation);
    }

    #[test]
    fn a_cancelled_request_on_probation_is_forgotten() {
        let mut shard = with_requests_at_b(&[7]);
        install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
        shard.cancel(7);
        assert_eq!(forwards(&sync(&mut shard, &["a@h", "c@h", "d@h"])), []);
    }

    #[test]
    fn the_requests_of_a_node_that_has_left_gracefully_are_not_on_probation() {
        let mut shard = with_requests_at_b(&[7]);
        shard.engine.record_leavers(vec![id("b@h")]);
        let effects = install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
        assert!(begins_with_claim("a@h", &effects));
        assert!(!shard.engine.has_requests_on_probation());
    }

    /// Two of three nodes have died. The last one has no backups, and serves nobody.
    #[test]
    fn the_last_node_reports_an_unknown_outcome_for_requests_on_probation() {
        let mut shard = Fixture::of("c@h");
        shard.ask_with(Some("b@h"), 7, request(7));
        shard.ask_with(Some("b@h"), 8, request(8));
        install(&mut shard, 2, &["a@h", "c@h"]);
        assert_eq!(forwards(&sync(&mut shard, &["a@h"])).len(), 1);
        install(&mut shard, 3, &["c@h"]);
        let refused = answers(&shard.step(Input::Refuse));
        assert_eq!(
            refused,
            [(8, CallAnswer::Unknown), (7, CallAnswer::Unknown)]
        );
    }

    #[test]
    fn a_request_that_came_after_the_death_goes_on_at_once() {
        let mut shard = with_requests_at_b(&[7]);
        // The connection to b ends before the next view is decided.
        shard.engine.unlinked(&id("b@h"));
        shard.ask_with(Some("b@h"), 8, request(8));
        let effects = install(&mut shard, 2, &["a@h", "c@h", "d@h", "e@h"]);
        assert!(begins_with_claim("a@h", &effects));
        let effects = shard.hear("a@h", shard.owner_is("c@h"));
        let [("c@h", _, request)] = forwards(&effects)[..] else {
            panic!("{effects:?}");
        };
        assert_eq!(request.id, Some(RequestId(8)));
    }
}
