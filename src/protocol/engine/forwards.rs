//! A node forwards the requests of its own clients to the owner, each with an id, and sends them again until they are answered. It
//! passes on no request of a peer, but names the owner to that peer. So requests do not go in circles, and the node of the client
//! always knows who has its request.
//!
//! Rule: **Forwarding** (retries).
//!
//! [`Forwards`] owns the forwarded requests, their tokens, and the peers without a connection. It reads the context, and gets ids
//! from the books.

use std::collections::BTreeSet;

use super::books::{Books, Pending};
use super::context::Context;
use super::effect::Effects;
use super::messages::{Answer, Msg};
use super::store::index::Index;
use crate::protocol::types::{Key, NodeId, NodeName};
use crate::protocol::view::View;

/// The requests of this node's clients that other nodes handle.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Forwards {
    /// The requests, by the token under which we forwarded them.
    by_token: Index<Forwarded>,
    /// For the driver's token of each request: the token under which we forwarded it.
    forwarded_as: Index<u64>,
    last_token: u64,
    /// The peers whose connection has ended, until any peer is connected.
    unlinked: BTreeSet<NodeId>,
}

/// A request that another node handles. Other rules see it only when it is taken out of [`Forwards`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Forwarded {
    pub(super) to: NodeId,
    pub(super) outbound: Outbound,
    /// Whether `to` may have received it. Not if the connection was down whenever we sent it.
    pub(super) has_left: bool,
    sent_at: u64,
}

/// A request that is for another node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Outbound {
    pub(super) key: Key,
    pub(super) pending: Pending,
    /// The nodes that died with it: see `suspects`.
    pub(super) dead: Vec<NodeName>,
}

impl Forwards {
    /// Forwards a request of a client of this node. For the request of a peer, names the owner to that peer.
    pub(super) fn pass_on(
        &mut self,
        cx: &Context,
        books: &mut Books,
        key: Key,
        owner: NodeId,
        pending: Pending,
        out: &mut dyn Effects,
    ) {
        if pending.is_of_peer() {
            return books.finish(pending, Answer::Elsewhere(owner), out);
        }
        let dead = Vec::new();
        self.send(cx, books, owner, Outbound { key, pending, dead }, out);
    }

    /// Forwards a request of a client of this node. Returns the token under which it has left.
    pub(super) fn send(
        &mut self,
        cx: &Context,
        books: &mut Books,
        to: NodeId,
        mut outbound: Outbound,
        out: &mut dyn Effects,
    ) -> u64 {
        self.last_token += 1;
        let token = self.last_token;
        books.issue_id(&mut outbound.pending, cx.planted);
        if let Some(of_driver) = outbound.pending.token() {
            self.forwarded_as.insert(of_driver, token);
        }
        let mut forwarded = Forwarded {
            to,
            outbound,
            has_left: false,
            sent_at: cx.tick,
        };
        forwarded.send(token, cx.tick, &self.unlinked, out);
        self.by_token.insert(token, forwarded);
        token
    }

    /// Takes out the request that `from` has answered. If the answer names another node as the owner, the request goes there instead.
    pub(super) fn take_answered(
        &mut self,
        cx: &Context,
        from: &NodeId,
        token: u64,
        answer: &Answer,
        out: &mut dyn Effects,
    ) -> Option<Forwarded> {
        let mut forwarded = self.by_token.remove_if(token, |f| f.to == *from)?;
        if let Answer::Elsewhere(owner) = answer
            && owner != cx.layout.me()
        {
            if cx.layout.is_active(owner) {
                (forwarded.to, forwarded.has_left) = (owner.clone(), false);
                forwarded.send(token, cx.tick, &self.unlinked, out);
            }
            self.by_token.insert(token, forwarded);
            return None;
        }
        if let Some(of_driver) = forwarded.outbound.pending.token() {
            self.forwarded_as.remove(of_driver);
        }
        Some(forwarded)
    }

    /// Sends the requests again that have had no answer for `age` ticks.
    pub(super) fn resend(&mut self, tick: u64, age: u64, out: &mut dyn Effects) {
        self.by_token.for_each_mut(|token, forwarded| {
            if tick >= forwarded.sent_at + age {
                forwarded.outbound.pending.mark_as_retry();
                forwarded.send(token, tick, &self.unlinked, out);
            }
        });
    }

    /// Takes out all requests, since `view` was installed, and messages of the view before are void.
    pub(super) fn recall(&mut self, view: &View) -> impl Iterator<Item = Forwarded> + use<> {
        self.unlinked.retain(|peer| view.contains(peer));
        self.forwarded_as.clear();
        std::mem::take(&mut self.by_token).into_values()
    }

    /// Takes out the request of a client that gave up.
    pub(super) fn withdraw(&mut self, of_driver: u64) -> Option<Pending> {
        let token = self.forwarded_as.remove(of_driver)?;
        Some(self.by_token.remove(token)?.outbound.pending)
    }

    /// Notes that the connection to a peer has ended.
    pub(super) fn unlinked(&mut self, peer: &NodeId) {
        self.unlinked.insert(peer.clone());
    }

    /// Notes that a peer was connected. It may be any of them.
    pub(super) fn linked(&mut self) {
        self.unlinked.clear();
    }

    /// Whether the request under this token is with a node whose connection has ended.
    pub(super) fn is_cut_off(&self, token: u64) -> bool {
        let forwarded = self.by_token.get(token);
        forwarded.is_some_and(|f| self.unlinked.contains(&f.to))
    }

    /// Whether the request with this token still waits for its answer.
    pub(super) fn has(&self, token: u64) -> bool {
        self.by_token.get(token).is_some()
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = &Pending> {
        self.by_token.iter().map(|(_, f)| &f.outbound.pending)
    }

    /// Whether the driver's tokens lead to the right requests.
    pub(super) fn is_consistent(&self) -> bool {
        let all = self.by_token.iter();
        let tokens = all.filter_map(|(token, f)| Some((f.outbound.pending.token()?, token)));
        self.forwarded_as == tokens.collect()
    }

    /// Wipes what no later step depends on.
    pub(super) fn forget_history(&mut self) {
        if self.by_token.is_empty() {
            // Replies to earlier tokens belong to earlier epochs, or have arrived.
            self.last_token = 0;
        }
    }
}

impl Forwarded {
    fn send(&mut self, token: u64, tick: u64, unlinked: &BTreeSet<NodeId>, out: &mut dyn Effects) {
        self.sent_at = tick;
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
