//! Forwarding and retransmission of requests. A node forwards the requests of its own clients to
//! the owner, each with an id, and retransmits them until they are answered. It never forwards the
//! request of a peer, but redirects that peer to the owner. So there are no forwarding loops, and
//! the client's node always knows which node has its request.
//!
//! The requests of one key are in flight to one node at a time. When that node names another owner,
//! the redirected request is *held*, and so is each new one. When no request is in flight any more,
//! the held ones are sent in order. Otherwise new requests would overtake those whose redirects are
//! still in flight, and the actor's dedup window would mistake the older requests for late
//! duplicates (`dedup/mod.rs`).
//!
//! Under a new view the requests go to the same node again, even if the actor has moved. Only that
//! node is sure to have their replies (`reply_cache.rs`).
//!
//! Rule: **Forwarding** (retries).
//!
//! [`Forwards`] owns the forwarded requests, their tokens and routes, and the set of disconnected
//! peers. It reads the context, and gets ids from [`PendingRequests`].

use std::collections::{BTreeMap, BTreeSet};

use crate::defect::Defect;
use crate::engine::effect::Effects;
use crate::engine::epoch::context::StepContext;
use crate::engine::messages::Msg;
use crate::engine::queues::pending::{PendingRequest, PendingRequests};
use crate::engine::request::CallAnswer;
use crate::maps::Index;
use crate::types::{Key, NodeId, spread};
use crate::view::View;

/// The requests of this node's clients that other nodes handle.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Forwards {
    /// The requests, by the token under which we forwarded them.
    by_token: Index<Forwarded>,
    /// Maps the driver's token of each request to the token under which we forwarded it.
    forwarded_as: Index<u64>,
    /// By the hash of the key. Two keys with the same hash share a route, which costs an extra hop.
    routes: Index<Route>,
    last_token: u64,
    /// The peers whose connection has ended. Cleared when any peer connects.
    unlinked: BTreeSet<NodeId>,
}

/// Where the requests of a key go, as long as one of them is in flight.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Route {
    to: NodeId,
    in_flight: usize,
    /// The tokens of the held requests. None until one is redirected.
    held: Option<BTreeSet<u64>>,
}

/// The requests that are no longer forwarded, since this node was named as the owner. Each comes
/// with its token.
pub(crate) type Returned = Vec<(u64, Outbound)>;

/// A request that another node handles. Other rules see it only after its removal from
/// [`Forwards`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Forwarded {
    pub(crate) to: NodeId,
    pub(crate) outbound: Outbound,
    /// Whether `to` may have received the request. False if the connection was down at every
    /// attempt.
    pub(crate) has_left: bool,
    /// The tick of the last attempt. None while the request is held.
    sent_at: Option<u64>,
}

/// A request to be forwarded to another node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Outbound {
    pub(crate) key: Key,
    pub(crate) pending: PendingRequest,
    /// Whether a node died while it had this request: see `poison.rs`.
    pub(crate) needs_trial: bool,
}

impl Forwards {
    /// Forwards the request of a local client. For the request of a peer, redirects that peer to
    /// the owner.
    pub(crate) fn pass_on(
        &mut self,
        cx: &StepContext,
        pending_requests: &mut PendingRequests,
        key: Key,
        owner: NodeId,
        pending: PendingRequest,
        out: &mut dyn Effects,
    ) {
        if pending.is_from_peer() {
            return pending_requests.finish(pending, CallAnswer::Elsewhere(owner), out);
        }
        let outbound = Outbound {
            key,
            pending,
            needs_trial: false,
        };
        self.send(cx, pending_requests, owner, outbound, out);
    }

    /// Forwards the request of a local client, and returns its token. The request follows the route
    /// of its key, unless it is on probation.
    pub(crate) fn send(
        &mut self,
        cx: &StepContext,
        pending_requests: &mut PendingRequests,
        to: NodeId,
        mut outbound: Outbound,
        out: &mut dyn Effects,
    ) -> u64 {
        debug_assert!(
            !outbound.pending.is_from_peer(),
            "the request of a peer is never forwarded"
        );
        self.last_token += 1;
        let token = self.last_token;
        pending_requests.issue_id(&mut outbound.pending, cx.planted);
        if let Some(driver_token) = outbound.pending.token() {
            self.forwarded_as.insert(driver_token, token);
        }
        let route = self
            .routes
            .get_or_insert(spread(outbound.key.hash()), || Route::new(to.clone(), 0));
        let follows = !outbound.needs_trial && !cx.planted.has(Defect::RouteIgnored);
        let mut forwarded = Forwarded {
            to,
            outbound,
            has_left: false,
            sent_at: None,
        };
        if follows && forwarded.to != route.to {
            forwarded.to = route.to.clone();
        }
        if let Some(held) = route.held.as_mut().filter(|_| follows) {
            debug_assert!(
                route.in_flight > 0,
                "a request is held only behind one in flight"
            );
            held.insert(token);
        } else {
            route.in_flight += 1;
            forwarded.send(token, cx.tick, &self.unlinked, out);
        }
        self.by_token.insert(token, forwarded);
        token
    }

    /// Removes the request that `from` has answered.
    pub(crate) fn take_answered(
        &mut self,
        cx: &StepContext,
        from: &NodeId,
        token: u64,
        out: &mut dyn Effects,
    ) -> Option<(PendingRequest, Returned)> {
        let Outbound { key, pending, .. } = self.take_if(token, |it| it.is_at(from))?;
        Some((pending, self.end_flight(cx, key.hash(), out)))
    }

    /// Holds a request for `owner`, to which `from` has redirected it.
    pub(crate) fn redirect(
        &mut self,
        cx: &StepContext,
        from: &NodeId,
        token: u64,
        owner: NodeId,
        out: &mut dyn Effects,
    ) -> Returned {
        let may_own = owner == *cx.layout.me() || cx.layout.is_active(&owner);
        let forwarded = self.by_token.get_mut(token);
        let Some(forwarded) = forwarded.filter(|it| it.is_at(from) && may_own) else {
            return Vec::new();
        };
        (forwarded.to, forwarded.has_left, forwarded.sent_at) = (owner.clone(), false, None);
        let hash = forwarded.outbound.key.hash();
        if let Some(route) = self.routes.get_mut(spread(hash)) {
            route.to = owner;
            route.held.get_or_insert_default().insert(token);
        }
        self.end_flight(cx, hash, out)
    }

    /// Removes a request that its client has cancelled.
    pub(crate) fn withdraw(
        &mut self,
        cx: &StepContext,
        driver_token: u64,
        out: &mut dyn Effects,
    ) -> Option<(PendingRequest, Returned)> {
        let token = self.forwarded_as.remove(driver_token)?;
        let forwarded = self.by_token.remove(token)?;
        let Outbound { key, pending, .. } = forwarded.outbound;
        if forwarded.sent_at.is_some() {
            return Some((pending, self.end_flight(cx, key.hash(), out)));
        }
        if let Some(route) = self.routes.get_mut(spread(key.hash())) {
            route.held.get_or_insert_default().remove(&token);
        }
        Some((pending, Vec::new()))
    }

    /// Retransmits the requests that have had no answer for `age` ticks.
    pub(crate) fn resend(&mut self, tick: u64, age: u64, out: &mut dyn Effects) {
        self.by_token.for_each_mut(|token, forwarded| {
            if forwarded.sent_at.is_some_and(|at| tick >= at + age) {
                forwarded.outbound.pending.mark_as_retry();
                forwarded.send(token, tick, &self.unlinked, out);
            }
        });
    }

    /// Removes all requests, since `view` was installed and the messages of the previous view are
    /// void. A held request is addressed to the node that has the other requests of its key, since
    /// the first one that is sent again decides the route of all.
    pub(crate) fn recall(&mut self, view: &View) -> impl Iterator<Item = Forwarded> + use<> {
        if self.routes.iter().any(|(_, it)| it.held.is_some()) {
            let all = self.by_token.iter().map(|(_, it)| it);
            let sent = all.filter(|it| it.sent_at.is_some() && !it.outbound.needs_trial);
            let nodes = sent.map(|it| (it.outbound.key.hash(), it.to.clone()));
            let nodes = BTreeMap::from_iter(nodes);
            self.by_token.for_each_mut(|_, it| {
                if let (None, Some(to)) = (it.sent_at, nodes.get(&it.outbound.key.hash())) {
                    it.to = to.clone();
                }
            });
        }
        self.unlinked.retain(|peer| view.contains(peer));
        self.forwarded_as.clear();
        self.routes.clear();
        std::mem::take(&mut self.by_token).into_values()
    }

    /// Records that the connection to a peer has ended.
    pub(crate) fn unlinked(&mut self, peer: &NodeId) {
        self.unlinked.insert(peer.clone());
    }

    /// Records that a peer has connected. It may be any of the disconnected peers.
    pub(crate) fn linked(&mut self) {
        self.unlinked.clear();
    }

    /// Whether the request with this token is in flight to a disconnected node.
    pub(crate) fn is_disconnected(&self, token: u64) -> bool {
        let forwarded = self.by_token.get(token);
        forwarded.is_some_and(|f| f.sent_at.is_some() && self.unlinked.contains(&f.to))
    }

    /// Whether the request with this token still waits for its answer.
    pub(crate) fn has(&self, token: u64) -> bool {
        self.by_token.get(token).is_some()
    }

    pub(crate) fn requests(&self) -> impl Iterator<Item = &PendingRequest> {
        self.by_token.iter().map(|(_, f)| &f.outbound.pending)
    }

    /// Whether the driver's tokens map to the right requests, and the routes count them correctly.
    pub(crate) fn is_consistent(&self) -> bool {
        let all = || self.by_token.iter();
        let tokens = all().filter_map(|(token, f)| Some((f.outbound.pending.token()?, token)));
        let is_counted = |(hash, route): (u64, &Route)| {
            let of_key = all().filter(|(_, it)| spread(it.outbound.key.hash()) == hash);
            let (held, sent): (Vec<_>, Vec<_>) = of_key.partition(|(_, it)| it.sent_at.is_none());
            let held = held.iter().map(|(token, _)| token);
            !sent.is_empty()
                && sent.len() == route.in_flight
                && held.eq(route.held.iter().flatten())
        };
        self.forwarded_as == tokens.collect() && self.routes.iter().all(is_counted)
    }

    /// Whether the requests of each key are in flight to one node, except for those on probation.
    pub(crate) fn is_ordered(&self) -> bool {
        let mut nodes = BTreeMap::new();
        let all = self.by_token.iter().map(|(_, it)| it);
        all.filter(|it| it.sent_at.is_some() && !it.outbound.needs_trial)
            .all(|it| *nodes.entry(&it.outbound.key).or_insert(&it.to) == &it.to)
    }

    /// Clears the state that no later step depends on, for the model checker.
    pub(crate) fn forget_history(&mut self) {
        if self.by_token.is_empty() {
            // Replies to earlier tokens belong to earlier epochs, or have arrived.
            self.last_token = 0;
        }
    }

    /// Removes the request with this token, if `is_meant` holds for it. Does not update its route.
    fn take_if(
        &mut self,
        token: u64,
        is_meant: impl FnOnce(&Forwarded) -> bool,
    ) -> Option<Outbound> {
        let outbound = self.by_token.remove_if(token, |it| is_meant(it))?.outbound;
        if let Some(driver_token) = outbound.pending.token() {
            self.forwarded_as.remove(driver_token);
        }
        Some(outbound)
    }

    /// Records that a request for the key with this hash is no longer in flight. After the last
    /// one, sends the held requests.
    fn end_flight(&mut self, cx: &StepContext, hash: u64, out: &mut dyn Effects) -> Returned {
        let is_last = |route: &mut Route| {
            route.in_flight -= 1;
            route.in_flight == 0
        };
        let route = self.routes.remove_if(spread(hash), is_last);
        let Some((to, held)) = route.and_then(|it| Some((it.to, it.held?))) else {
            return Vec::new();
        };
        if to == *cx.layout.me() {
            let take = |token| Some((token, self.take_if(token, |_| true)?));
            return held.into_iter().filter_map(take).collect();
        }
        for token in &held {
            if let Some(forwarded) = self.by_token.get_mut(*token) {
                debug_assert!(
                    forwarded.sent_at.is_none(),
                    "a held request is not in flight"
                );
                forwarded.to = to.clone();
                forwarded.send(*token, cx.tick, &self.unlinked, out);
            }
        }
        if !held.is_empty() {
            self.routes.insert(spread(hash), Route::new(to, held.len()));
        }
        Vec::new()
    }
}

impl Route {
    fn new(to: NodeId, in_flight: usize) -> Self {
        Self {
            to,
            in_flight,
            held: None,
        }
    }
}

impl Forwarded {
    fn is_at(&self, node: &NodeId) -> bool {
        self.sent_at.is_some() && self.to == *node
    }

    fn send(&mut self, token: u64, tick: u64, unlinked: &BTreeSet<NodeId>, out: &mut dyn Effects) {
        self.sent_at = Some(tick);
        self.has_left |= !unlinked.contains(&self.to);
        let msg = Msg::Forward {
            key: self.outbound.key.clone(),
            token,
            request: self.outbound.pending.request().clone(),
        };
        out.send(&self.to, msg);
    }
}

#[cfg(test)]
mod tests {
    //! Tests how a node forwards the requests of its clients.

    use crate::blob::Blob;
    use crate::engine::tests::*;
    use crate::engine::{CallAnswer, Effect, Input, Msg, Request};
    use crate::types::RequestId;

    #[test]
    fn a_request_that_was_handled_before_gets_no_new_id_on_its_way() {
        for (again, has_id) in [(false, true), (true, false)] {
            let mut shard = Fixture::of("b@h");
            let request = Request {
                payload: Blob::from(&[7; 20]),
                once: true,
                id: None,
                again,
                ..request(7)
            };
            let effects = shard.ask_with(Some("c@h"), 1, request);
            let [Msg::Forward { request, .. }] = sent_to("c@h", &effects)[..] else {
                panic!("{effects:?}");
            };
            let once = request.ids().once;
            assert_eq!(once, Some(RequestId::from([7; 16])));
            assert_eq!(
                (request.id.is_some(), request.call()),
                (has_id, &[7; 4][..])
            );
        }
    }

    #[test]
    fn a_forwarded_request_has_an_id() {
        let mut shard = Fixture::of("c@h");
        shard.ask(
            1,
            Request {
                payload: data("x"),
                ..Request::default()
            },
        );
        let effects = shard.hear("a@h", shard.owner_is("b@h"));
        assert!(matches!(
            sent_to("b@h", &effects)[..],
            [Msg::Forward {
                request: Request {
                    id: Some(_),
                    once: false,
                    span: 1,
                    ..
                },
                ..
            }]
        ));
        let forward = shard.forward(5, Request::default());
        let effects = shard.hear("b@h", forward);
        assert!(is_refusal(&effects));
    }

    /// Makes the shard forward a request without an id to b. Returns the span of the forwarded
    /// request.
    fn forwarded_span(shard: &mut Fixture, token: u64) -> u16 {
        let effects = shard.ask_with(Some("b@h"), token, Request::default());
        match sent_to("b@h", &effects)[..] {
            [Msg::Forward { request, .. }] => request.span,
            _ => panic!("it is not forwarded: {effects:?}"),
        }
    }

    #[test]
    fn a_node_says_how_far_back_what_it_forwarded_is_not_over() {
        let mut shard = Fixture::of("c@h");
        let answer = |token| Msg::Reply {
            token,
            answer: CallAnswer::Reply(data("x")),
        };
        assert_eq!(forwarded_span(&mut shard, 11), 1);
        assert_eq!(forwarded_span(&mut shard, 12), 2);
        shard.hear("b@h", answer(2));
        assert_eq!(forwarded_span(&mut shard, 13), 3, "the first is open");
        shard.hear("b@h", answer(1));
        assert_eq!(forwarded_span(&mut shard, 14), 2, "the third is");
        shard.cancel(13);
        assert_eq!(forwarded_span(&mut shard, 15), 2, "it was given up");
        // Under a new view, the requests are forwarded again with the same spans.
        let effects = shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
        let spans: Vec<u16> = sent_to("b@h", &effects)
            .into_iter()
            .filter_map(|msg| match msg {
                Msg::Forward { request, .. } => Some(request.span),
                _ => None,
            })
            .collect();
        assert_eq!(spans, [1, 2]);
    }

    #[test]
    fn only_the_node_of_the_client_forwards_a_request_and_hears_of_the_owner() {
        let mut asked = Fixture::of("c@h");
        // This node does not own the key, and asks the home for the owner.
        let forward = asked.forward(5, request(5));
        let effects = asked.hear("a@h", forward);
        assert_eq!(answers(&effects), []);
        let effects = asked.hear("a@h", asked.owner_is("b@h"));
        assert_eq!(sent_to("a@h", &effects), [&elsewhere(5, "b@h")]);
        assert_eq!(sent_to("b@h", &effects), [] as [&Msg; 0]);

        let mut of_client = Fixture::of("a@h");
        of_client.put("b@h", 1, 1, "1");
        of_client.ask_with(Some("c@h"), 7, request(5));
        let span = |effects: &[Effect]| match sent_to("b@h", effects)[..] {
            [
                Msg::Forward {
                    token: 1, request, ..
                },
            ] => (request.id, request.again, request.span),
            _ => panic!("it is not forwarded: {effects:?}"),
        };
        let effects = of_client.hear("c@h", elsewhere(1, "b@h"));
        assert_eq!(span(&effects), (Some(RequestId(5)), false, 0));
        // The first node no longer has the request.
        assert_eq!(of_client.hear("c@h", elsewhere(1, "b@h")), []);
        let answer = Msg::Reply {
            token: 1,
            answer: CallAnswer::Reply(data("five")),
        };
        assert_eq!(answers(&of_client.hear("b@h", answer)), [reply(7, "five")]);
    }

    #[test]
    fn only_the_node_that_was_asked_answers_a_forwarded_request() {
        let mut shard = Fixture::forwarder();
        let answer = |text| Msg::Reply {
            token: 1,
            answer: CallAnswer::Reply(data(text)),
        };
        assert_eq!(shard.hear("a@h", answer("forged")), []);
        assert_eq!(
            answers(&shard.hear("b@h", answer("one"))),
            [reply(7, "one")]
        );
        assert_eq!(shard.hear("b@h", answer("again")), []);
    }

    /// The owner usually stays the same in a new view, so this node need not ask a home that has
    /// just joined.
    #[test]
    fn what_is_forwarded_goes_there_again_under_a_new_view() {
        let mut shard = Fixture::of("c@h");
        shard.ask_with(Some("b@h"), 1, request(1));
        let effects = shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
        assert_eq!(claims_to("a@h", &effects), 0);
        let again = |msg: &&Msg| matches!(msg, Msg::Forward { request, .. } if request.again);
        assert!(sent_to("b@h", &effects).iter().any(again));
    }

    /// The tokens of the requests that these effects forward to that node.
    fn forwarded_to(node: &str, effects: &[Effect]) -> Vec<u64> {
        let token = |msg: &Msg| match msg {
            Msg::Forward { token, .. } => Some(*token),
            _ => None,
        };
        sent_to(node, effects)
            .into_iter()
            .filter_map(token)
            .collect()
    }

    /// Node c with two requests in flight to a, which has redirected the first one to `owner`.
    fn redirected(owner: &str) -> Fixture {
        let mut shard = Fixture::of("c@h");
        for token in [11, 12] {
            shard.ask_with(Some("a@h"), token, request(token.into()));
        }
        assert_eq!(shard.hear("a@h", elsewhere(1, owner)), []);
        assert_eq!(shard.ask_with(Some("b@h"), 13, request(13)), []);
        shard
    }

    fn elsewhere(token: u64, owner: &str) -> Msg {
        let answer = CallAnswer::Elsewhere(id(owner));
        Msg::Reply { token, answer }
    }

    #[test]
    fn requests_go_to_a_new_owner_in_their_order_when_none_is_in_flight() {
        let effects = redirected("b@h").hear("a@h", elsewhere(2, "b@h"));
        assert_eq!(forwarded_to("b@h", &effects), [1, 2, 3]);

        let (token, answer) = (2, CallAnswer::Reply(data("x")));
        let effects = redirected("b@h").hear("a@h", Msg::Reply { token, answer });
        assert_eq!(forwarded_to("b@h", &effects), [1, 3]);

        let mut shard = redirected("b@h");
        let mut cancel = |token| forwarded_to("b@h", &shard.cancel(token));
        assert_eq!((cancel(11), cancel(12)), (vec![], vec![3]));
    }

    #[test]
    fn held_requests_run_here_if_this_node_is_the_new_owner() {
        let mut shard = redirected("c@h");
        let effects = shard.hear("a@h", elsewhere(2, "c@h"));
        assert!(matches!(sent_to("a@h", &effects)[..], [Msg::Claim { .. }]));
        assert_eq!(runs(&shard.granted(1, "1", 0)), 3);
    }
}
