//! Accounting and quotas for the pending work of a shard: requests until they are answered or
//! cancelled, replies that wait for the keepers, and locate queries.
//!
//! Rule: **Pending requests** (owner).
//!
//! [`PendingRequests`] owns the counters, their limits and the [`ReplyCache`], and touches nothing
//! else. No other rule counts: only this type can create a [`PendingRequest`], a [`HeldReply`] or a
//! [`LocateQuery`] or change its size, and it consumes the value at the end. These values are not
//! drop guards: that would need a shared counter, and the models clone and hash a shard.
//!
//! ```text
//!   enter ──▶ PendingRequest ──hold_reply──▶ HeldReply ──send_reply──▶ answered
//!              │   ▲                            │
//!              │   └─────────drop_reply─────────┘
//!              └──finish, discard──▶ answered, or cancelled
//! ```

use std::collections::BTreeSet;

use super::refusals::Refusals;
use super::reply_cache::ReplyCache;
use crate::blob::Blob;
use crate::dedup::{Issuer, OpenIds};
use crate::defect::{Defect, Planted};
use crate::engine::containers::peer_requests::PeerRequests;
use crate::engine::effect::{Effect, Effects};
use crate::engine::messages::Msg;
use crate::engine::request::{CallAnswer, REQUEST_BYTES, Request};
use crate::types::{Key, NodeId, RequestId};

/// Where the answer to a request goes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Origin {
    /// A client of this node, by the driver's token.
    Local(u64),
    /// The node that forwarded the request, and that node's token.
    Peer(NodeId, u64),
}

impl Origin {
    /// Sends the answer to a request that is not counted as pending.
    pub(crate) fn answer(self, answer: CallAnswer, out: &mut dyn Effects) {
        match self {
            Self::Local(token) => out.answer(token, answer),
            Self::Peer(to, token) => {
                let msg = Msg::Reply { token, answer };
                out.push(Effect::Send { to, msg });
            }
        }
    }
}

/// A request that is counted against the quota, and not answered yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[must_use = "a request is counted until it is finished or discarded"]
pub(crate) struct PendingRequest {
    origin: Origin,
    request: Request,
}

impl PendingRequest {
    pub(crate) fn origin(&self) -> &Origin {
        &self.origin
    }

    pub(crate) fn request(&self) -> &Request {
        &self.request
    }

    /// The driver's token, if the client is on this node.
    pub(crate) fn token(&self) -> Option<u64> {
        match self.origin {
            Origin::Local(token) => Some(token),
            Origin::Peer(..) => None,
        }
    }

    /// Whether a peer has forwarded the request.
    pub(crate) fn is_from_peer(&self) -> bool {
        self.token().is_none()
    }

    /// Records that an earlier attempt may have been executed.
    pub(crate) fn mark_as_retry(&mut self) {
        self.request.again = true;
    }

    /// Makes the reply wait for what `retry` waits for, since it will answer that retry.
    pub(crate) fn adopt_durability(&mut self, retry: &Request) {
        self.request.set_durability(retry.durability());
    }

    /// Whether the actor was given this request. It has not learned of an adopted durability.
    pub(crate) fn is(&self, request: &Request) -> bool {
        let mut request = request.clone();
        request.set_durability(self.request.durability());
        request == self.request
    }

    /// Records that the request may have crashed a node.
    pub(crate) fn put_on_probation(&mut self) {
        self.request.is_on_probation = true;
    }

    /// The answer for the client when this attempt ends with `answer`. The refusal of a retry
    /// becomes `Unknown`, since an earlier attempt may have been executed.
    fn outcome(&self, answer: CallAnswer) -> CallAnswer {
        match answer {
            CallAnswer::Refused => CallAnswer::Overloaded,
            CallAnswer::Overloaded
            | CallAnswer::Leaving
            | CallAnswer::NotServing
            | CallAnswer::Full
            | CallAnswer::Unavailable
            | CallAnswer::DiskFailed
            | CallAnswer::NotHosted
                if self.request.again =>
            {
                CallAnswer::Unknown
            }
            CallAnswer::Reply(_)
            | CallAnswer::Overloaded
            | CallAnswer::Leaving
            | CallAnswer::NotServing
            | CallAnswer::Full
            | CallAnswer::Unavailable
            | CallAnswer::DiskFailed
            | CallAnswer::NotHosted
            | CallAnswer::Unknown
            | CallAnswer::Elsewhere(_)
            | CallAnswer::Quarantined(_) => answer,
        }
    }
}

/// The kind of request that a held reply answers. Only the reply to a read is sent without a keeper
/// that lacks memory, or without a failed disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum ReplyCause {
    /// The request has changed nothing but the dedup window.
    Read,
    /// The request has made a version, or repeats a request with a client's id.
    Write,
    /// The request has changed nothing, but another attempt of it may have.
    ReadOrDuplicate,
}

/// A request that was handled, and whose reply waits for the keepers.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[must_use = "a reply is counted until it is sent or dropped"]
pub(crate) struct HeldReply {
    ver: u64,
    cause: ReplyCause,
    /// Whether the keeper passes the reply on, so that this node need not send it.
    is_delegated: bool,
    pending: PendingRequest,
    reply: Blob,
}

impl HeldReply {
    /// The version that the reply was computed from.
    pub(crate) fn ver(&self) -> u64 {
        self.ver
    }

    pub(crate) fn cause(&self) -> ReplyCause {
        self.cause
    }

    /// Records that no attempt of the request has changed anything.
    pub(crate) fn mark_as_read(&mut self) {
        self.cause = ReplyCause::Read;
    }

    pub(crate) fn set_delegated(&mut self, is_delegated: bool) {
        self.is_delegated = is_delegated;
    }

    /// Clears the field that only the rules for full members and for disks read, for the model
    /// checker.
    pub(crate) fn forget_history(&mut self) {
        self.cause = ReplyCause::Write;
    }

    pub(crate) fn pending(&self) -> &PendingRequest {
        &self.pending
    }

    pub(crate) fn pending_mut(&mut self) -> &mut PendingRequest {
        &mut self.pending
    }

    pub(crate) fn reply(&self) -> &Blob {
        &self.reply
    }
}

/// A client's query for the location of an actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[must_use = "a query is counted until it is closed"]
pub(crate) struct LocateQuery(Key);

impl LocateQuery {
    pub(crate) fn key(&self) -> &Key {
        &self.0
    }
}

/// Counts and limits the pending requests, replies and queries of a shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct PendingRequests {
    /// The number of pending requests.
    pending: usize,
    pending_max: usize,
    /// The bytes of all requests, replies and queries.
    bytes: usize,
    bytes_max: usize,
    /// The pending requests that peers forwarded, to deduplicate their retransmissions.
    peer_requests: PeerRequests,
    refused: Refusals,
    /// Issues the ids of the requests that we forward for clients of this node.
    issuer: Issuer,
    /// The replies that peers may ask for again.
    pub(crate) reply_cache: ReplyCache,
}

impl PendingRequests {
    pub(crate) fn new(issuer: Issuer, reply_cache: ReplyCache, pending_max: usize) -> Self {
        Self {
            pending: 0,
            pending_max,
            bytes: 0,
            bytes_max: usize::MAX,
            peer_requests: PeerRequests::default(),
            refused: Refusals::default(),
            issuer,
            reply_cache,
        }
    }

    pub(crate) fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    pub(crate) fn pending(&self) -> usize {
        self.pending
    }

    pub(crate) fn pending_max(&self) -> usize {
        self.pending_max
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Whether `bytes` more fit into the quota.
    pub(crate) fn has_capacity(&self, bytes: usize) -> bool {
        self.bytes.saturating_add(bytes) <= self.bytes_max
    }

    /// Whether the quota is over half full, and `count` is at least half of the requests.
    pub(crate) fn is_crowded_by(&self, count: usize) -> bool {
        let is_half_full = self.pending > self.pending_max / 2 || self.bytes > self.bytes_max / 2;
        is_half_full && 2 * count >= self.pending
    }

    /// Whether this request fits into the quota.
    pub(crate) fn has_capacity_for(&self, request: &Request) -> bool {
        self.pending < self.pending_max && self.has_capacity(request.weight())
    }

    /// Counts an accepted request.
    pub(crate) fn enter(&mut self, origin: Origin, request: Request) -> PendingRequest {
        self.pending += 1;
        self.bytes += request.weight();
        self.add_origin(&origin);
        PendingRequest { origin, request }
    }

    /// Ends a request with an answer.
    pub(crate) fn finish(
        &mut self,
        pending: PendingRequest,
        answer: CallAnswer,
        out: &mut dyn Effects,
    ) {
        debug_assert!(
            pending.is_from_peer() || !matches!(answer, CallAnswer::Elsewhere(_)),
            "no client gets a redirect"
        );
        self.release(&pending);
        let answer = pending.outcome(answer);
        pending.origin.answer(answer, out);
    }

    /// Ends a request without an answer: its client has cancelled it, or its peer will forward it
    /// again.
    pub(crate) fn discard(&mut self, pending: PendingRequest) {
        self.release(&pending);
    }

    /// Counts a reply that waits until the keepers have the version `ver`.
    pub(crate) fn hold_reply(
        &mut self,
        pending: PendingRequest,
        ver: u64,
        cause: ReplyCause,
        reply: Blob,
    ) -> HeldReply {
        self.bytes += reply.len();
        HeldReply {
            ver,
            cause,
            is_delegated: false,
            pending,
            reply,
        }
    }

    /// Ends a request by sending its held reply, unless the keeper has done that. The reply to a
    /// peer is cached.
    pub(crate) fn send_reply(
        &mut self,
        handled: HeldReply,
        planted: Planted,
        out: &mut dyn Effects,
    ) {
        self.bytes -= handled.reply.len();
        self.release(&handled.pending);
        let (reply, PendingRequest { origin, request }) = (handled.reply, handled.pending);
        let (Origin::Peer(peer, token), Some(id)) = (&origin, request.id) else {
            return origin.answer(CallAnswer::Reply(reply), out);
        };
        if !handled.is_delegated {
            let (token, answer) = (*token, CallAnswer::Reply(reply.clone()));
            out.send(peer, Msg::Reply { token, answer });
        }
        let is_dropped = planted.has(Defect::ReplyNotCached)
            || handled.is_delegated && planted.has(Defect::DelegatedReplyNotCached);
        // A duplicate of a committed read simply reads again.
        if !request.is_committed_read() && !is_dropped {
            self.reply_cache.insert(peer, id, reply, out);
        }
    }

    /// Drops a reply. Its request still waits for an answer.
    pub(crate) fn drop_reply(&mut self, handled: HeldReply) -> PendingRequest {
        self.bytes -= handled.reply.len();
        handled.pending
    }

    /// Counts a locate query. None if it exceeds the quota.
    pub(crate) fn open_query(&mut self, key: &Key) -> Option<LocateQuery> {
        self.has_capacity(REQUEST_BYTES).then(|| {
            self.bytes += REQUEST_BYTES;
            LocateQuery(key.clone())
        })
    }

    pub(crate) fn close_query(&mut self, _: LocateQuery) {
        self.bytes -= REQUEST_BYTES;
    }

    /// Redirects the answer to a request to `origin`, instead of its former origin.
    pub(crate) fn readdress(&mut self, pending: &mut PendingRequest, origin: Origin) {
        debug_assert!(
            !self.is_known(&origin),
            "the request of a peer is pending only once"
        );
        self.forget_origin(pending);
        self.add_origin(&origin);
        pending.origin = origin;
    }

    /// Gives a request the id and the span that it needs to be forwarded.
    pub(crate) fn issue_id(&mut self, pending: &mut PendingRequest, planted: Planted) {
        let request = &mut pending.request;
        // A retry without an id was already handled here. A new id would make it look unhandled.
        if !request.again {
            request.id.get_or_insert_with(|| self.issuer.issue());
        }
        if let Origin::Local(_) = pending.origin {
            request.span = request.id.map_or(0, |id| self.issuer.span(id, planted));
        }
    }

    /// The ids of the forwarded requests that this node may still retransmit.
    pub(crate) fn open_ids(&self) -> OpenIds {
        self.issuer.report()
    }

    /// Whether a peer has forwarded this request before, and it is still pending.
    pub(crate) fn is_known(&self, origin: &Origin) -> bool {
        matches!(origin, Origin::Peer(from, token) if self.peer_requests.contains(*token, from))
    }

    /// Records that a request was answered before its turn, so that no duplicate of it is executed.
    pub(crate) fn refuse(&mut self, origin: &Origin, answer: &CallAnswer) {
        if let Origin::Peer(from, token) = origin {
            self.refused.insert(from, *token, answer.clone());
        }
    }

    /// The answer to a request that was answered before its turn, or may have been.
    pub(crate) fn refusal_of(&self, origin: &Origin, request: &Request) -> Option<CallAnswer> {
        match origin {
            Origin::Peer(from, token) => self.refused.get(from, *token, request.again),
            Origin::Local(_) => None,
        }
    }

    /// Forgets the refused requests: duplicates from another epoch are rejected anyway.
    pub(crate) fn forget_refused(&mut self) {
        self.refused = Refusals::default();
    }

    /// Compares the counters with the actual pending work. Returns the name and the result of each
    /// check.
    pub(crate) fn audit(
        &self,
        all: &[&PendingRequest],
        reply_bytes: usize,
        queries: usize,
    ) -> [(&'static str, bool); 7] {
        let request_bytes: usize = all.iter().map(|p| p.request.weight()).sum();
        let bytes = request_bytes + reply_bytes + queries * REQUEST_BYTES;
        let of_peers = all.iter().filter_map(|p| match &p.origin {
            Origin::Peer(from, token) => Some((*token, from.clone())),
            Origin::Local(_) => None,
        });
        let of_peers: BTreeSet<(u64, NodeId)> = of_peers.collect();
        let has_those_of_peers = of_peers.iter().eq(self.peer_requests.sorted());
        let locals = all.iter().filter(|p| !p.is_from_peer());
        let ids: BTreeSet<RequestId> = locals.filter_map(|p| p.request.id).collect();
        let open_ids_wait = self.issuer.open().all(|id| ids.contains(&id));
        [
            ("the number of requests", self.pending == all.len()),
            ("the pending bytes", self.bytes == bytes),
            ("the requests of peers", has_those_of_peers),
            ("the ids that may be retried", open_ids_wait),
            ("the cached replies", self.reply_cache.is_consistent()),
            ("the limit of requests", self.pending <= self.pending_max),
            ("the limit of locate queries", queries <= self.pending_max),
        ]
    }

    fn release(&mut self, pending: &PendingRequest) {
        self.pending -= 1;
        self.bytes -= pending.request.weight();
        debug_assert!(
            self.bytes >= self.pending * REQUEST_BYTES,
            "each pending request counts against the quota"
        );
        self.forget_origin(pending);
    }

    fn add_origin(&mut self, origin: &Origin) {
        if let Origin::Peer(from, token) = origin {
            self.peer_requests.insert(*token, from);
        }
    }

    /// Records that the origin of a request no longer waits for it.
    fn forget_origin(&mut self, pending: &PendingRequest) {
        match (&pending.origin, pending.request.id) {
            (Origin::Local(_), Some(id)) => self.issuer.close(id),
            (Origin::Local(_), None) => {}
            (Origin::Peer(from, token), _) => self.peer_requests.remove(*token, from),
        }
    }
}

#[cfg(test)]
mod tests {
    //! Tests how requests end, and which answers their clients get.

    use crate::engine::tests::*;
    use crate::engine::{CallAnswer, Effect, Input, Msg};

    #[test]
    fn a_request_that_may_have_run_is_never_called_refused() {
        let mut shard = Fixture::forwarder();
        // The answer to request 7 is lost with the owner. Then this node stops serving.
        shard.step(Input::Install(view(2, &["a@h", "c@h"])));
        shard.ask(8, request(2));
        let refused = answers(&shard.step(Input::Refuse));
        assert_eq!(refused, [(8, CallAnswer::NotServing)]);
        shard.step(Input::Install(view(3, &["c@h"])));
        let alone = answers(&shard.step(Input::Refuse));
        assert_eq!(alone, [(7, CallAnswer::Unknown)]);
    }

    #[test]
    fn a_request_that_was_sent_twice_is_not_called_overloaded() {
        let mut shard = Fixture::forwarder();
        let again: Vec<Effect> = (0..3).flat_map(|_| shard.step(Input::Tick)).collect();
        assert!(matches!(
            sent_to("b@h", &again)[..],
            [Msg::Forward { .. }, ..]
        ));
        let overloaded = Msg::Reply {
            token: 1,
            answer: CallAnswer::Overloaded,
        };
        assert_eq!(
            answers(&shard.hear("b@h", overloaded)),
            [(7, CallAnswer::Unknown)]
        );
    }

    #[test]
    fn a_request_that_was_sent_once_may_be_called_overloaded() {
        let mut shard = Fixture::forwarder();
        let overloaded = Msg::Reply {
            token: 1,
            answer: CallAnswer::Overloaded,
        };
        assert_eq!(
            answers(&shard.hear("b@h", overloaded)),
            [(7, CallAnswer::Overloaded)]
        );
    }

    #[test]
    fn a_shard_that_ends_tells_which_requests_may_have_been_carried_out() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.ask(2, request(2));
        let mut tokens = shard.engine.into_pending_tokens();
        tokens.sort_unstable();
        assert_eq!(tokens, [(1, true), (2, false)]);
    }

    #[test]
    fn a_shard_that_turns_requests_away_forgets_them() {
        let mut other = Fixture::of("c@h");
        other.ask(1, request(1));
        let key = other.key.clone();
        let effects = other.hear("a@h", Msg::Full { key });
        assert_eq!(answers(&effects), [(1, CallAnswer::Full)]);
        assert_eq!(other.engine.into_pending_tokens(), []);
    }
}
