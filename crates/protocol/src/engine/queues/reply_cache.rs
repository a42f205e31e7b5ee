//! The reply cache: a node keeps each reply to a forwarded request until the caller's node
//! acknowledges it, and answers retransmissions from it. This is the duplicate request cache of
//! NFS, with the acknowledgements of RIFL.
//!
//! ```text
//!   caller ── Forward: id, span ──▶ owner      the span acknowledges all older ids
//!          ◀─ Reply, or KeeperReply ─┤ caches the reply
//!          ── Forward, again ──────▶ │
//!          ◀─ CachedReply ───────────┤
//!          ◀─ AskOpenIds ────────────┤ if no span frees the replies
//!          ── OpenIds ─────────────▶ │ drops all others
//! ```
//!
//! Rule: **Reply cache** (retries).
//!
//! The dedup window is backed up with every write, so it has capacity for few replies. The cache is
//! not backed up, and stays on its node. While no node is lost, a retransmission finds its reply:
//!
//! - *The node that executed the request has the reply.* The request is pending until its reply is
//!   released, and is cached from then on, also if a keeper has passed the reply on. A new view, a
//!   restart of the actor, a passivation and a move do not touch the cache.
//! - *The retransmission reaches that node.* A caller asks another node only after a redirect, also
//!   under a new view (`forwards.rs`). A node looks into its cache before it redirects.
//! - *A leaver waits* until its replies are acknowledged, before the view that takes it out.
//! - *Only finished requests lose their reply.* An id that is closed never opens again, so even a
//!   late acknowledgement is true.
//!
//! A cached reply was released under a lease, when the keepers had its version. Sending it again
//! only delays it, as the network may. So it needs neither the lease nor the key.
//!
//! *Memory is bounded.* While the cache [is full](ReplyCache::is_full), the driver lets no actor of
//! the shard begin a queued call. No actor is needed to end that wait: the caller's shard answers
//! an `AskOpenIds` at once, or a view evicts its node. The calls that have begun may still add
//! replies. Beyond [`OVERDRAFT`] they are not cached, and only the dedup window may have them.
//!
//! A retransmission can still miss its reply in these cases, which are the exceptions of I8:
//!
//! - The answering node is lost, or a node loses its lease.
//! - A leaver gets no acknowledgement before its quiesce times out.
//! - A node is overloaded: it refuses the retransmission, or has no capacity for the reply.
//! - The actor is unavailable in an outage, and the call was retransmitted before that refusal.
//! - Later calls overtake a call that was lost or redirected. Before it arrives, the actor moves or
//!   restarts, or the caller's shard forwards 65,535 further calls.
//!
//! [`ReplyCache`] owns the replies, and touches nothing else.

use std::collections::VecDeque;

use crate::blob::Blob;
use crate::dedup::{OpenIds, latest_finished};
use crate::engine::effect::Effects;
use crate::engine::messages::Msg;
use crate::types::{NodeId, RequestId};
use crate::view::View;

/// The cache is full at `1 / SHARE` of the shard's byte quota.
const SHARE: usize = 2;

/// The cache never exceeds this multiple of the size at which it is full. That leaves space for all
/// replies that may wait for the shard or for the keepers.
const OVERDRAFT: usize = 4;

/// A peer is asked for its open ids when it has this many bytes of new, unacknowledged replies.
const ASK_BYTES: usize = 256 * 1024;

/// A peer is also asked when it has acknowledged nothing for this many ticks.
const ASK_TICKS: u8 = 10;

/// The unacknowledged replies of a shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ReplyCache {
    peers: Vec<PeerReplies>,
    bytes: usize,
    full_at: usize,
    /// The size at which it is full for lack of memory.
    short_at: usize,
    /// Whether this node waits for the acknowledgements, since it is about to leave.
    is_draining: bool,
}

/// The unacknowledged replies to one peer.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct PeerReplies {
    peer: NodeId,
    /// In the order of their release, which is nearly that of their ids. A lookup sorts them.
    replies: VecDeque<(RequestId, Blob)>,
    is_sorted: bool,
    /// No cached id is later. Most requests are, and need no lookup.
    latest: RequestId,
    bytes: usize,
    /// How many of the bytes were cached after the last question.
    unasked_bytes: usize,
    /// Whether a question of this tick is unanswered.
    is_asked: bool,
    /// The ticks since the last acknowledgement.
    idle_ticks: u8,
}

impl ReplyCache {
    pub(crate) fn new() -> Self {
        Self {
            peers: Vec::new(),
            bytes: 0,
            full_at: usize::MAX,
            short_at: usize::MAX,
            is_draining: false,
        }
    }

    /// Sets the limit from the shard's byte quota.
    pub(crate) fn set_quota(&mut self, bytes_max: usize) {
        self.full_at = bytes_max / SHARE;
    }

    /// Sets how many bytes the node's memory has headroom for. That never drops a reply.
    pub(crate) fn set_headroom(&mut self, bytes: Option<usize>) {
        self.short_at = bytes.unwrap_or(usize::MAX).max(2 * ASK_BYTES);
    }

    /// Whether actors must wait with their queued calls.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes > self.full_at.min(self.short_at)
    }

    /// Whether this node is about to leave, and a peer may still ask for a reply.
    pub(crate) fn delays_leave(&self) -> bool {
        self.is_draining && self.bytes > 0
    }

    /// Caches a reply that was just sent to `peer`, or passed on by a keeper.
    pub(crate) fn insert(
        &mut self,
        peer: &NodeId,
        id: RequestId,
        reply: Blob,
        out: &mut dyn Effects,
    ) {
        let bytes = weight(&reply);
        if self.bytes + bytes > self.full_at.saturating_mul(OVERDRAFT) {
            return;
        }
        let at = self.peers.iter().position(|it| it.peer == *peer);
        let at = at.unwrap_or_else(|| {
            self.peers.push(PeerReplies::new(peer.clone()));
            self.peers.len() - 1
        });
        let of_peer = &mut self.peers[at];
        of_peer.is_sorted &= of_peer.latest <= id;
        of_peer.latest = of_peer.latest.max(id);
        of_peer.replies.push_back((id, reply));
        of_peer.bytes += bytes;
        of_peer.unasked_bytes += bytes;
        self.bytes += bytes;
        of_peer.ask_if_due(self.is_draining, out);
    }

    /// Drops the replies that the span of a peer's request acknowledges. Returns the reply to the
    /// request, if it has one.
    pub(crate) fn lookup(&mut self, peer: &NodeId, id: RequestId, span: u16) -> Option<&Blob> {
        let of_peer = self.peers.iter_mut().find(|it| it.peer == *peer)?;
        let finished = latest_finished(id, span);
        let is_finished = |(id, _): &(RequestId, Blob)| Some(*id) <= finished;
        while of_peer.replies.front().is_some_and(is_finished)
            && let Some((_, reply)) = of_peer.replies.pop_front()
        {
            self.bytes -= weight(&reply);
            of_peer.bytes -= weight(&reply);
            of_peer.unasked_bytes = of_peer.unasked_bytes.min(of_peer.bytes);
            of_peer.idle_ticks = 0;
        }
        if id > of_peer.latest {
            return None;
        }
        debug_assert!(
            of_peer
                .replies
                .back()
                .is_none_or(|(last, _)| *last <= of_peer.latest),
            "no cached id is beyond the latest"
        );
        let replies = &mut of_peer.replies;
        if !std::mem::replace(&mut of_peer.is_sorted, true) {
            replies.make_contiguous().sort_by_key(|(id, _)| *id);
        }
        let at = replies.binary_search_by_key(&id, |(id, _)| *id).ok()?;
        Some(&replies[at].1)
    }

    /// Drops the replies to the requests that a peer reports as finished.
    pub(crate) fn acknowledge(&mut self, peer: &NodeId, open: &OpenIds, out: &mut dyn Effects) {
        let Some(of_peer) = self.peers.iter_mut().find(|it| it.peer == *peer) else {
            return;
        };
        of_peer.replies.retain(|(id, _)| !open.is_finished(*id));
        of_peer.replies.shrink_to(2 * of_peer.replies.len());
        let left = of_peer.recount();
        self.bytes -= std::mem::replace(&mut of_peer.bytes, left) - left;
        of_peer.unasked_bytes = of_peer.unasked_bytes.min(left);
        (of_peer.is_asked, of_peer.idle_ticks) = (false, 0);
        of_peer.ask_if_due(self.is_draining, out);
    }

    /// Counts a tick, and asks the peers whose acknowledgements are overdue. This also repeats a
    /// question that was lost.
    pub(crate) fn tick(&mut self, out: &mut dyn Effects) {
        let is_urgent = self.is_draining || self.is_full();
        debug_assert!(
            self.bytes
                == self
                    .peers
                    .iter()
                    .map(|of_peer| of_peer.bytes)
                    .sum::<usize>(),
            "the cache counts the bytes of all peers"
        );
        self.peers.retain(|it| it.bytes > 0);
        for of_peer in &mut self.peers {
            of_peer.is_asked = false;
            of_peer.idle_ticks = of_peer.idle_ticks.saturating_add(1);
            if is_urgent || of_peer.idle_ticks >= ASK_TICKS {
                of_peer.ask(out);
            }
        }
    }

    /// Asks for all acknowledgements from now on, since this node is about to leave.
    pub(crate) fn drain(&mut self, out: &mut dyn Effects) {
        self.is_draining = true;
        self.tick(out);
    }

    /// Drops the replies to the nodes that are not in a new view. Drops all unless the view
    /// `continues` the states that they were computed from.
    pub(crate) fn install(&mut self, view: &View, continues: bool) {
        self.peers.retain(|it| continues && view.contains(&it.peer));
        self.bytes = self.peers.iter().map(|it| it.bytes).sum();
    }

    /// Whether the counts of bytes are right, and within their limit.
    pub(crate) fn is_consistent(&self) -> bool {
        self.peers.iter().all(|it| it.bytes == it.recount())
            && self.bytes == self.peers.iter().map(|it| it.bytes).sum::<usize>()
            && self.bytes <= self.full_at.saturating_mul(OVERDRAFT)
    }
}

impl PeerReplies {
    fn new(peer: NodeId) -> Self {
        Self {
            peer,
            replies: VecDeque::new(),
            is_sorted: true,
            latest: RequestId(0),
            bytes: 0,
            unasked_bytes: 0,
            is_asked: false,
            idle_ticks: 0,
        }
    }

    fn recount(&self) -> usize {
        self.replies.iter().map(|(_, reply)| weight(reply)).sum()
    }

    fn ask_if_due(&mut self, is_draining: bool, out: &mut dyn Effects) {
        let due_above = if is_draining { 0 } else { ASK_BYTES };
        if self.unasked_bytes > due_above && !self.is_asked {
            self.ask(out);
        }
    }

    fn ask(&mut self, out: &mut dyn Effects) {
        debug_assert!(
            self.unasked_bytes <= self.bytes,
            "only cached replies are asked about"
        );
        (self.is_asked, self.unasked_bytes) = (true, 0);
        out.send(&self.peer, Msg::AskOpenIds);
    }
}

/// The bytes that a cached reply counts.
fn weight(reply: &Blob) -> usize {
    size_of::<(RequestId, Blob)>() + reply.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::defect::{Defect, Planted, breaks};
    use crate::engine::tests::*;
    use crate::engine::{CallAnswer, Effect, Engine, Headroom, Input, Ran, Request};
    use crate::types::Epoch;

    const NAMES: [&str; 3] = ["a@h", "b@h", "c@h"];

    /// A member of the first view. a is the home of the key, and b is its keeper.
    fn member(me: &str, planted: Planted) -> Fixture {
        let mut shard = Fixture::in_view(me, view(1, &NAMES), ranked(&NAMES));
        shard.engine.plant(planted);
        shard
    }

    /// The owner handles request `n` from c, and the keeper acknowledges it. Returns the effects
    /// from the handler's outcome on.
    fn handle(owner: &mut Fixture, n: u64, reply: &[u8], is_write: bool) -> Vec<Effect> {
        owner.hear("c@h", owner.forward(n, request(n.into())));
        let (reply, data) = (Blob::from(reply), is_write.then(|| data("1")));
        let mut effects = owner.ran_with(Ran::Done { reply, data });
        let (_, ver, _) = owner.engine.owned_state(&owner.key).expect("it is owned");
        effects.extend(owner.acked("b@h", ver));
        effects
    }

    /// The cached reply with which the shard answers c's retransmission of request `n`.
    fn cached(shard: &mut Fixture, n: u64) -> Option<Blob> {
        let effects = shard.hear("c@h", shard.forward(1_000 + n, retried(n.into())));
        match sent_to("c@h", &effects)[..] {
            [Msg::CachedReply { token, reply }] if *token == 1_000 + n && runs(&effects) == 0 => {
                Some(reply.clone())
            }
            _ => None,
        }
    }

    fn report(shard: &mut Fixture, latest: u128, distances: &[u64]) {
        let (latest, distances) = (RequestId(latest), distances.to_vec());
        shard.hear("c@h", Msg::OpenIds(OpenIds { latest, distances }));
    }

    fn asks(effects: &[Effect]) -> bool {
        sent_to("c@h", effects).contains(&&Msg::AskOpenIds)
    }

    #[test]
    fn every_retransmission_finds_its_reply_under_a_new_view() {
        breaks(Defect::ReplyNotCached, |planted| {
            let mut owner = member("a@h", planted);
            // Replies are not released in the order of their ids.
            for n in (1..=200u8).map(|n| n ^ 2) {
                handle(&mut owner, n.into(), &[n], n % 2 == 0);
            }
            owner.step(Input::Install(view(2, &["a@h", "c@h"])));
            owner.leased = false;
            let mut all = (1..=200u8).map(|n| n ^ 2);
            all.all(|n| cached(&mut owner, n.into()) == Some(Blob::from(&[n])))
        });
    }

    #[test]
    fn a_retransmission_that_overtakes_the_keeper_gets_the_delegated_reply() {
        breaks(Defect::DelegatedReplyNotCached, |planted| {
            let mut owner = member("a@h", planted);
            let effects = handle(&mut owner, 1, b"one", true);
            assert!(matches!(sent_to("b@h", &effects)[..], [Msg::Delegate(_)]));
            cached(&mut owner, 1) == Some(data("one"))
        });
    }

    #[test]
    fn a_reply_outlasts_the_exit_and_the_passivation_of_its_actor() {
        let mut owner = member("a@h", Planted::NONE);
        handle(&mut owner, 1, b"one", true);
        let (key, gen_, again) = (owner.key.clone(), Epoch(1), false);
        owner.step(Input::Exited { key, gen_, again });
        owner.passivate();
        assert_eq!(owner.engine.owns(&owner.key), None);
        assert_eq!(cached(&mut owner, 1), Some(data("one")));
    }

    #[test]
    fn the_caller_takes_a_cached_reply_and_reports_its_open_ids() {
        let mut caller = member("c@h", Planted::NONE);
        let ids = [11, 12, 13].map(|token| {
            let effects = caller.ask_with(Some("a@h"), token, Request::default());
            match sent_to("a@h", &effects)[..] {
                [Msg::Forward { request, .. }] => request.id.expect("it has an id"),
                _ => panic!("it is not forwarded: {effects:?}"),
            }
        });
        let (token, text) = (2, data("two"));
        let effects = caller.hear("a@h", Msg::CachedReply { token, reply: text });
        assert_eq!(answers(&effects), [reply(12, "two")]);
        let effects = caller.hear("a@h", Msg::AskOpenIds);
        let [Msg::OpenIds(open)] = sent_to("a@h", &effects)[..] else {
            panic!("it does not report: {effects:?}");
        };
        assert_eq!(ids.map(|id| open.is_finished(id)), [false, true, false]);
        assert!(!open.is_finished(RequestId(ids[2].0 + 1)), "a future id");
    }

    #[test]
    fn under_a_new_view_the_former_owner_is_asked_even_if_the_actor_is_here_now() {
        breaks(Defect::RetransmittedElsewhere, |planted| {
            let mut caller = member("c@h", planted);
            caller.ask_with(Some("b@h"), 11, request(1));
            caller.ask(12, request(2));
            assert_eq!(runs(&caller.granted(1, "1", 0)), 1);
            let effects = caller.step(Input::Install(view(2, &NAMES)));
            let is_forward = |msg: &&Msg| matches!(msg, Msg::Forward { .. });
            runs(&effects) == 0 && sent_to("b@h", &effects).iter().any(is_forward)
        });
    }

    #[test]
    fn under_a_new_view_a_redirected_request_takes_no_other_one_with_it() {
        let mut caller = member("c@h", Planted::NONE);
        caller.ask_with(Some("a@h"), 11, request(1));
        caller.ask_with(Some("a@h"), 12, request(2));
        let (token, answer) = (1, CallAnswer::Elsewhere(id("b@h")));
        caller.hear("a@h", Msg::Reply { token, answer });
        let effects = caller.step(Input::Install(view(2, &NAMES)));
        let sent = sent_to("a@h", &effects).into_iter();
        assert_eq!(
            sent.filter(|it| matches!(it, Msg::Forward { .. })).count(),
            2
        );
    }

    #[test]
    fn a_span_and_a_report_drop_only_the_replies_to_finished_requests() {
        let mut owner = member("a@h", Planted::NONE);
        (1..=5).for_each(|n| drop(handle(&mut owner, n, b"x", false)));
        let sixth = Request {
            span: 5,
            ..request(6)
        };
        owner.hear("c@h", owner.forward(6, sixth));
        report(&mut owner, 4, &[0, 2]);
        let found = [1, 2, 3, 4, 5].map(|n| cached(&mut owner, n).is_some());
        assert_eq!(found, [false, true, false, true, true]);
    }

    #[test]
    fn a_caller_without_further_requests_is_asked_until_it_answers() {
        let mut owner = member("a@h", Planted::NONE);
        handle(&mut owner, 1, b"one", false);
        assert!((1..ASK_TICKS).all(|_| !asks(&owner.step(Input::Tick))));
        assert!((0..3).all(|_| asks(&owner.step(Input::Tick))));
        report(&mut owner, 1, &[]);
        assert!((0..2 * ASK_TICKS).all(|_| !asks(&owner.step(Input::Tick))));
    }

    #[test]
    fn a_leaver_waits_until_its_replies_are_acknowledged() {
        breaks(Defect::LeaverDropsReplies, |planted| {
            let mut owner = member("a@h", planted);
            handle(&mut owner, 1, b"one", true);
            let is_asked = asks(&owner.step(Input::Quiesce));
            report(&mut owner, 1, &[0]);
            let waits = !owner.engine.is_quiet();
            assert_eq!(cached(&mut owner, 1), Some(data("one")));
            report(&mut owner, 1, &[]);
            is_asked && waits && owner.engine.is_quiet()
        });
    }

    #[test]
    fn a_full_cache_has_capacity_again_when_the_caller_answers_or_is_evicted() {
        let answer = |owner: &mut Fixture| report(owner, 100, &[]);
        let evict = |owner: &mut Fixture| {
            owner.step(Input::Install(view(2, &["a@h", "b@h"])));
        };
        for free in [answer as fn(&mut Fixture), evict] {
            let mut owner = member("a@h", Planted::NONE);
            let engine = Engine::new(id("a@h"), view(1, &NAMES), 1, PENDING_MAX, 0);
            owner.engine = engine.with_bytes_max(8 * ASK_BYTES);
            let long = vec![7; ASK_BYTES];
            let mut is_asked = false;
            for n in 1..=20 {
                assert_eq!(owner.engine.is_reply_cache_full(), n > 4);
                is_asked |= asks(&handle(&mut owner, n, &long, false));
            }
            assert!(is_asked, "it does not wait for a tick");
            assert!(cached(&mut owner, 15).is_some() && cached(&mut owner, 16).is_none());
            free(&mut owner);
            assert!(!owner.engine.is_reply_cache_full());
        }
    }

    #[test]
    fn the_cache_is_full_earlier_while_memory_is_short() {
        let mut owner = member("a@h", Planted::NONE);
        let headroom = Headroom {
            for_caches: Some(3 * ASK_BYTES),
            ..Headroom::default()
        };
        owner.step(Input::Headroom(Box::new(headroom)));
        for n in 1..=20 {
            assert_eq!(owner.engine.is_reply_cache_full(), n > 3);
            handle(&mut owner, n, &vec![7; ASK_BYTES], false);
        }
        assert!(cached(&mut owner, 20).is_some());
    }
}
