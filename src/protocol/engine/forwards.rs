//! Forwarding and retransmission of requests. A node forwards the requests of its own clients to
//! the owner, each with an id, and retransmits them until they are answered. It never forwards the
//! request of a peer, but redirects that peer to the owner. So there are no forwarding loops, and
//! the client's node always knows which node has its request.
//!
//! The requests of one key are in flight to one node at a time. When that node names another owner,
//! the redirected request is *held*, and so is each new one. When no request is in flight any more,
//! the held ones are sent in order. Otherwise new requests would overtake those whose redirects are
//! still in flight, and the actor's dedup window would mistake the older requests for late
//! duplicates (`ring.rs`).
//!
//! Rule: **Forwarding** (retries).
//!
//! [`Forwards`] owns the forwarded requests, their tokens and routes, and the set of disconnected
//! peers. It reads the context, and gets ids from [`PendingRequests`].

use std::collections::{BTreeMap, BTreeSet};

use super::books::{PendingRequest, PendingRequests};
use super::context::StepContext;
use super::effect::Effects;
use super::messages::{CallAnswer, Msg};
use super::store::index::Index;
use crate::protocol::defect::Defect;
use crate::protocol::types::{Key, NodeId, NodeName, spread};
use crate::protocol::view::View;

/// The requests of this node's clients that other nodes handle.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Forwards {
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
pub(super) type Returned = Vec<(u64, Outbound)>;

/// A request that another node handles. Other rules see it only after its removal from
/// [`Forwards`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Forwarded {
    pub(super) to: NodeId,
    pub(super) outbound: Outbound,
    /// Whether `to` may have received the request. False if the connection was down at every
    /// attempt.
    pub(super) has_left: bool,
    /// The tick of the last attempt. None while the request is held.
    sent_at: Option<u64>,
}

/// A request to be forwarded to another node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Outbound {
    pub(super) key: Key,
    pub(super) pending: PendingRequest,
    /// The nodes that died while they had this request: see `suspects`.
    pub(super) dead: Vec<NodeName>,
}

impl Forwards {
    /// Forwards the request of a local client. For the request of a peer, redirects that peer to
    /// the owner.
    pub(super) fn pass_on(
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
        let dead = Vec::new();
        self.send(
            cx,
            pending_requests,
            owner,
            Outbound { key, pending, dead },
            out,
        );
    }

    /// Forwards the request of a local client, and returns its token. The request follows the route
    /// of its key, unless it is on probation.
    pub(super) fn send(
        &mut self,
        cx: &StepContext,
        pending_requests: &mut PendingRequests,
        to: NodeId,
        mut outbound: Outbound,
        out: &mut dyn Effects,
    ) -> u64 {
        self.last_token += 1;
        let token = self.last_token;
        pending_requests.issue_id(&mut outbound.pending, cx.planted);
        if let Some(driver_token) = outbound.pending.token() {
            self.forwarded_as.insert(driver_token, token);
        }
        let route = self
            .routes
            .get_or_insert(spread(outbound.key.hash()), || Route::new(to.clone(), 0));
        let follows = outbound.dead.is_empty() && !cx.planted.has(Defect::RouteIgnored);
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
            held.insert(token);
        } else {
            route.in_flight += 1;
            forwarded.send(token, cx.tick, &self.unlinked, out);
        }
        self.by_token.insert(token, forwarded);
        token
    }

    /// Removes the request that `from` has answered.
    pub(super) fn take_answered(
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
    pub(super) fn redirect(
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
    pub(super) fn withdraw(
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
    pub(super) fn resend(&mut self, tick: u64, age: u64, out: &mut dyn Effects) {
        self.by_token.for_each_mut(|token, forwarded| {
            if forwarded.sent_at.is_some_and(|at| tick >= at + age) {
                forwarded.outbound.pending.mark_as_retry();
                forwarded.send(token, tick, &self.unlinked, out);
            }
        });
    }

    /// Removes all requests, since `view` was installed and the messages of the previous view are
    /// void.
    pub(super) fn recall(&mut self, view: &View) -> impl Iterator<Item = Forwarded> + use<> {
        self.unlinked.retain(|peer| view.contains(peer));
        self.forwarded_as.clear();
        self.routes.clear();
        std::mem::take(&mut self.by_token).into_values()
    }

    /// Records that the connection to a peer has ended.
    pub(super) fn unlinked(&mut self, peer: &NodeId) {
        self.unlinked.insert(peer.clone());
    }

    /// Records that a peer has connected. It may be any of the disconnected peers.
    pub(super) fn linked(&mut self) {
        self.unlinked.clear();
    }

    /// Whether the request with this token is in flight to a disconnected node.
    pub(super) fn is_disconnected(&self, token: u64) -> bool {
        let forwarded = self.by_token.get(token);
        forwarded.is_some_and(|f| f.sent_at.is_some() && self.unlinked.contains(&f.to))
    }

    /// Whether the request with this token still waits for its answer.
    pub(super) fn has(&self, token: u64) -> bool {
        self.by_token.get(token).is_some()
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = &PendingRequest> {
        self.by_token.iter().map(|(_, f)| &f.outbound.pending)
    }

    /// Whether the driver's tokens map to the right requests, and the routes count them correctly.
    pub(super) fn is_consistent(&self) -> bool {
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
    pub(super) fn is_ordered(&self) -> bool {
        let mut nodes = BTreeMap::new();
        let all = self.by_token.iter().map(|(_, it)| it);
        all.filter(|it| it.sent_at.is_some() && it.outbound.dead.is_empty())
            .all(|it| *nodes.entry(&it.outbound.key).or_insert(&it.to) == &it.to)
    }

    /// Clears the state that no later step depends on, for the model checker.
    pub(super) fn forget_history(&mut self) {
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
mod tests;
