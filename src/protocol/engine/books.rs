//! The books count and limit what waits in a part: requests until they are answered or given up, replies that wait for the keepers,
//! and questions about where a server is.
//!
//! Rule: **Books** (owner).
//!
//! [`Books`] owns the counts and their limits, and touches nothing else. No other rule counts: only the books can make a [`Pending`], a
//! [`Handled`] or a [`Question`], or change its size, and they consume it when it ends. These values do not count themselves off on
//! drop, since that takes a shared counter, and the models clone and hash a part.
//!
//! ```text
//!   enter ──▶ Pending ──hold_reply──▶ Handled ──send_reply──▶ answered
//!              │   ▲                     │
//!              │   └─────drop_reply──────┘
//!              └──finish, discard──▶ answered, or given up
//! ```

use std::collections::{BTreeMap, BTreeSet};

use super::effect::{Effect, Effects};
use super::messages::{Answer, Msg, REQUEST_BYTES, Request};
use super::store::peer_requests::PeerRequests;
use crate::protocol::blob::Blob;
use crate::protocol::defect::Planted;
use crate::protocol::ring::Issuer;
use crate::protocol::types::{Key, NodeId, NodeName, RequestId};

/// The most requests that are known to be refused. A copy comes some moments after the first one, so the latest are enough.
const REFUSED_MAX: usize = 1_024;

/// Where the answer to a request goes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Origin {
    /// A client of this node, by the driver's token.
    Local(u64),
    /// A node that forwarded it, by that node's token.
    Peer(NodeId, u64),
}

impl Origin {
    /// Sends the answer to a request that is not in the books.
    pub(super) fn answer(self, answer: Answer, out: &mut dyn Effects) {
        match self {
            Self::Local(token) => out.answer(token, answer),
            Self::Peer(to, token) => {
                let msg = Msg::Reply { token, answer };
                out.push(Effect::Send { to, msg });
            }
        }
    }
}

/// A request that is in the books, and not answered yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[must_use = "the books count a request until they finish or discard it"]
pub(super) struct Pending {
    origin: Origin,
    request: Request,
}

impl Pending {
    pub(super) fn origin(&self) -> &Origin {
        &self.origin
    }

    pub(super) fn request(&self) -> &Request {
        &self.request
    }

    /// The driver's token, if the client is on this node.
    pub(super) fn token(&self) -> Option<u64> {
        match self.origin {
            Origin::Local(token) => Some(token),
            Origin::Peer(..) => None,
        }
    }

    /// Whether a peer has forwarded the request.
    pub(super) fn is_of_peer(&self) -> bool {
        self.token().is_none()
    }

    /// Notes that an earlier try may have been carried out.
    pub(super) fn mark_as_retry(&mut self) {
        self.request.again = true;
    }

    /// What we tell the client when this try ends with `answer`. A refusal does not say how an earlier try ended.
    fn outcome(&self, answer: Answer) -> Answer {
        match answer {
            Answer::Overloaded
            | Answer::Leaving
            | Answer::NotServing
            | Answer::Full
            | Answer::Unavailable
            | Answer::NotHosted
                if self.request.again =>
            {
                Answer::Unknown
            }
            Answer::Reply(_)
            | Answer::Overloaded
            | Answer::Leaving
            | Answer::NotServing
            | Answer::Full
            | Answer::Unavailable
            | Answer::NotHosted
            | Answer::Unknown
            | Answer::Elsewhere(_)
            | Answer::Condemned(_) => answer,
        }
    }
}

/// A request that was handled, and whose reply waits for the keepers.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[must_use = "the books count a reply until they send or drop it"]
pub(super) struct Handled {
    ver: u64,
    /// Whether the request has changed nothing, and is no retry of one that may have.
    is_read: bool,
    pending: Pending,
    reply: Blob,
}

impl Handled {
    /// The version that the reply was computed from.
    pub(super) fn ver(&self) -> u64 {
        self.ver
    }

    pub(super) fn is_read(&self) -> bool {
        self.is_read
    }

    /// Wipes what only the rules for full members read.
    pub(super) fn forget_history(&mut self) {
        self.is_read = false;
    }

    pub(super) fn pending(&self) -> &Pending {
        &self.pending
    }

    pub(super) fn pending_mut(&mut self) -> &mut Pending {
        &mut self.pending
    }

    pub(super) fn reply(&self) -> &Blob {
        &self.reply
    }
}

/// The question of a client about where a server is.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[must_use = "the books count a question until they close it"]
pub(super) struct Question(Key);

impl Question {
    pub(super) fn key(&self) -> &Key {
        &self.0
    }
}

/// Counts what waits in a part.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Books {
    /// How many requests wait.
    pending: usize,
    pending_max: usize,
    /// The bytes of all requests, replies and questions.
    bytes: usize,
    bytes_max: usize,
    /// The requests that peers forwarded, so that we do not queue one again when a peer sends it again.
    peer_requests: PeerRequests,
    /// The requests of peers that were answered before their turn, in this epoch. Nothing else remembers them, and the peer may have
    /// sent a copy meanwhile.
    refused: BTreeMap<(u64, NodeId), Blob>,
    /// Issues the ids of the requests that we forward for clients of this node.
    issuer: Issuer,
}

impl Books {
    pub(super) fn new(issuer: Issuer, pending_max: usize) -> Self {
        Self {
            pending: 0,
            pending_max,
            bytes: 0,
            bytes_max: usize::MAX,
            peer_requests: PeerRequests::default(),
            refused: BTreeMap::new(),
            issuer,
        }
    }

    pub(super) fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    pub(super) fn pending(&self) -> usize {
        self.pending
    }

    pub(super) fn pending_max(&self) -> usize {
        self.pending_max
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Whether `bytes` more may wait.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        self.bytes.saturating_add(bytes) <= self.bytes_max
    }

    /// Whether this request may wait, too.
    pub(super) fn has_room_for(&self, request: &Request) -> bool {
        self.pending < self.pending_max && self.has_room(request.weight())
    }

    /// Counts a request that is taken in.
    pub(super) fn enter(&mut self, origin: Origin, request: Request) -> Pending {
        self.pending += 1;
        self.bytes += request.weight();
        self.note_origin(&origin);
        Pending { origin, request }
    }

    /// Ends a request with an answer.
    pub(super) fn finish(&mut self, pending: Pending, answer: Answer, out: &mut dyn Effects) {
        self.count_off(&pending);
        let answer = pending.outcome(answer);
        pending.origin.answer(answer, out);
    }

    /// Ends a request without an answer: its client has given up, or its peer forwards it again.
    pub(super) fn discard(&mut self, pending: Pending) {
        self.count_off(&pending);
    }

    /// Counts a reply that waits until the keepers have the version `ver`.
    pub(super) fn hold_reply(
        &mut self,
        pending: Pending,
        ver: u64,
        is_read: bool,
        reply: Blob,
    ) -> Handled {
        self.bytes += reply.len();
        Handled {
            ver,
            is_read,
            pending,
            reply,
        }
    }

    /// Ends a request with the reply that has waited.
    pub(super) fn send_reply(&mut self, handled: Handled, out: &mut dyn Effects) {
        self.bytes -= handled.reply.len();
        self.count_off(&handled.pending);
        let answer = Answer::Reply(handled.reply);
        handled.pending.origin.answer(answer, out);
    }

    /// Drops a reply. Its request still waits for an answer.
    pub(super) fn drop_reply(&mut self, handled: Handled) -> Pending {
        self.bytes -= handled.reply.len();
        handled.pending
    }

    /// Counts a question. None if there is no room for it.
    pub(super) fn open_question(&mut self, key: &Key) -> Option<Question> {
        self.has_room(REQUEST_BYTES).then(|| {
            self.bytes += REQUEST_BYTES;
            Question(key.clone())
        })
    }

    pub(super) fn close_question(&mut self, _: Question) {
        self.bytes -= REQUEST_BYTES;
    }

    /// Has the answer to a request go to `origin`, and no longer to its former origin.
    pub(super) fn readdress(&mut self, pending: &mut Pending, origin: Origin) {
        self.forget_origin(pending);
        self.note_origin(&origin);
        pending.origin = origin;
    }

    /// Gives a request the id and the span that it needs to be forwarded.
    pub(super) fn issue_id(&mut self, pending: &mut Pending, planted: Planted) {
        let request = &mut pending.request;
        // A retry without an id was handled here. A new id would say that it never was.
        if !request.again {
            request.id.get_or_insert_with(|| self.issuer.issue());
        }
        if let Origin::Local(_) = pending.origin {
            request.span = request.id.map_or(0, |id| self.issuer.span(id, planted));
        }
    }

    /// [Condemns](Request::condemn) a request. The request names the dead nodes if there is room for their names.
    pub(super) fn condemn(&mut self, pending: &mut Pending, dead: &[NodeName]) {
        let before = pending.request.weight();
        pending.request.condemn(dead);
        if !self.has_room(pending.request.weight().saturating_sub(before)) {
            pending.request.condemn_briefly();
        }
        self.bytes = self.bytes + pending.request.weight() - before;
    }

    /// Whether a peer forwarded this request, and it is not answered.
    pub(super) fn is_known(&self, origin: &Origin) -> bool {
        matches!(origin, Origin::Peer(from, token) if self.peer_requests.contains(*token, from))
    }

    /// Notes that a request was answered before its turn, so that no copy of it is carried out.
    pub(super) fn refuse(&mut self, origin: &Origin, reply: &Blob) {
        if let Origin::Peer(from, token) = origin {
            if self.refused.len() >= REFUSED_MAX {
                self.refused.pop_first();
            }
            self.refused.insert((*token, from.clone()), reply.clone());
        }
    }

    /// The answer to a request that was answered before its turn.
    pub(super) fn refusal_of(&self, origin: &Origin) -> Option<&Blob> {
        match origin {
            Origin::Peer(from, token) if !self.refused.is_empty() => {
                self.refused.get(&(*token, from.clone()))
            }
            Origin::Peer(..) | Origin::Local(_) => None,
        }
    }

    /// Forgets these requests: the copies of another epoch are void.
    pub(super) fn forget_refused(&mut self) {
        self.refused.clear();
    }

    /// Compares the books with all that waits. Returns what was compared, and whether it is right.
    pub(super) fn audit(
        &self,
        all: &[&Pending],
        reply_bytes: usize,
        questions: usize,
    ) -> [(&'static str, bool); 6] {
        let request_bytes: usize = all.iter().map(|p| p.request.weight()).sum();
        let bytes = request_bytes + reply_bytes + questions * REQUEST_BYTES;
        let of_peers = all.iter().filter_map(|p| match &p.origin {
            Origin::Peer(from, token) => Some((*token, from.clone())),
            Origin::Local(_) => None,
        });
        let of_peers: BTreeSet<(u64, NodeId)> = of_peers.collect();
        let has_those_of_peers = of_peers.iter().eq(self.peer_requests.sorted());
        let locals = all.iter().filter(|p| !p.is_of_peer());
        let ids: BTreeSet<RequestId> = locals.filter_map(|p| p.request.id).collect();
        let open_ids_wait = self.issuer.open().all(|id| ids.contains(&id));
        [
            ("the number of requests", self.pending == all.len()),
            ("their bytes", self.bytes == bytes),
            ("the requests of peers", has_those_of_peers),
            ("the ids that may be asked for again", open_ids_wait),
            ("the limit of requests", self.pending <= self.pending_max),
            ("the limit of questions", questions <= self.pending_max),
        ]
    }

    fn count_off(&mut self, pending: &Pending) {
        self.pending -= 1;
        self.bytes -= pending.request.weight();
        self.forget_origin(pending);
    }

    fn note_origin(&mut self, origin: &Origin) {
        if let Origin::Peer(from, token) = origin {
            self.peer_requests.insert(*token, from);
        }
    }

    /// Notes that the origin of a request no longer waits for it.
    fn forget_origin(&mut self, pending: &Pending) {
        match (&pending.origin, pending.request.id) {
            (Origin::Local(_), Some(id)) => self.issuer.close(id),
            (Origin::Local(_), None) => {}
            (Origin::Peer(from, token), _) => self.peer_requests.remove(*token, from),
        }
    }
}

#[cfg(test)]
mod tests;
