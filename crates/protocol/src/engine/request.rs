//! A request and its answer, as the engine carries them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::super::blob::Blob;
use super::super::codec::is_default;
use super::super::dedup::{Fingerprint, Ids};
use super::super::types::{Key, NodeId, NodeName, RequestId};

/// The first byte of a quarantined call: see [`Request::quarantine`]. The layer above never starts
/// a call with this byte.
const QUARANTINED: u8 = u8::MAX;

/// The most bytes of node names in a quarantined call.
const NAMES_MAX: usize = u8::MAX as usize;

/// A request from a client to an actor.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Request {
    /// The id that the first forwarding node gave the request.
    pub id: Option<RequestId>,
    /// The call, as the layer above serializes it.
    pub payload: Blob,
    /// Whether the client gave an id (an idempotency key), by which its retries are deduplicated.
    /// The id is in the first 16 bytes of the payload. It has no field of its own, since few
    /// clients give one.
    pub once: bool,
    /// Whether the request was sent or handled before. A node that cannot determine whether it was
    /// executed must not execute it.
    pub again: bool,
    /// How many ids, counting back from `id`, may still be retried: see
    /// [`Issuer::span`](super::super::dedup::Issuer::span).
    pub span: u16,
    /// When the client made the call, in milliseconds since 1970. Each duplicate of the request has
    /// the same time. 0 if unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub made_ms: u64,
    /// The caller's tracing spans, as the layer above serializes them. No rule reads them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub trace: Option<Arc<Blob>>,
    /// The fingerprint of the call, if its client wants to know whether it has reused its id.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fingerprint: Fingerprint,
    /// Whether a node was lost while it had the request. All copies have been in place since: see
    /// `poison.rs`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_on_probation: bool,
    /// Whether the reply waits for the disks of the owner and its keepers: see `durable.rs`. Only a
    /// shard can release such a reply.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_durable: bool,
}

impl Request {
    /// Whether another node has forwarded the request. Only then does it have an id of a node.
    pub fn is_forwarded(&self) -> bool {
        self.id.is_some()
    }

    /// The ids by which the actor deduplicates the request.
    pub fn ids(&self) -> Ids {
        let once = match self.once {
            true => self.payload.first_chunk::<16>(),
            false => None,
        };
        Ids {
            once: once.map(|bytes| RequestId::from(*bytes)),
            id: self.id,
            span: self.span,
            again: self.again,
            fingerprint: self.fingerprint,
        }
    }

    /// The call without the id of the client.
    pub fn call(&self) -> &[u8] {
        let before = if self.once { size_of::<RequestId>() } else { 0 };
        self.payload.get(before..).unwrap_or_default()
    }

    /// Quarantines the request as a poison message, since all of these nodes died while they had
    /// it. Its handler must not get it again. The actor sends the reply from its dedup window, or
    /// reports a crash.
    pub(super) fn quarantine(&mut self, dead: &[NodeName]) {
        let names: Vec<&str> = dead.iter().map(NodeName::as_str).collect();
        let mut names = names.join(", ");
        while names.len() > NAMES_MAX {
            names.pop();
        }
        let marked = [&[QUARANTINED, names.len() as u8], names.as_bytes()].concat();
        self.set_call(&[&marked, self.call()].concat());
    }

    /// Quarantines the request without the names and the call, which do not fit.
    pub(super) fn quarantine_briefly(&mut self) {
        self.set_call(&[QUARANTINED]);
    }

    fn set_call(&mut self, call: &[u8]) {
        let before = self.payload.len() - self.call().len();
        self.payload = [&self.payload[..before], call].concat().into();
    }

    /// Whether the request is quarantined: its handler must not get it.
    pub(super) fn is_quarantined(&self) -> bool {
        self.call().first() == Some(&QUARANTINED)
    }

    /// If the request is quarantined: the names of the nodes that died while they had it, and the
    /// call.
    pub fn quarantined(&self) -> Option<(&str, &[u8])> {
        let (_, tail) = self
            .call()
            .split_first()
            .filter(|_| self.is_quarantined())?;
        let Some((len, tail)) = tail.split_first() else {
            return Some(("", &[]));
        };
        let (names, call) = tail.split_at_checked(usize::from(*len))?;
        Some((str::from_utf8(names).ok()?, call))
    }

    /// Whether the actor can recognise a retry of this request.
    pub fn has_id(&self) -> bool {
        self.id.is_some() || self.once
    }

    /// Whether both are attempts of the same request.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.has_id() && (self.id, self.ids().once) == (other.id, other.ids().once)
    }
}

/// How a request ended.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum CallAnswer {
    /// The actor's reply. The state that it was computed from is replicated. A failure is a reply
    /// like any other: the layer above distinguishes them.
    Reply(Blob),
    /// Not executed: too many requests are pending.
    Overloaded,
    /// Not executed: the node is leaving.
    Leaving,
    /// Not executed: the node has no lease, or is alone.
    NotServing,
    /// The request may have been executed.
    Unknown,
    /// Not executed: the actor does not exist, and there is no capacity to create it.
    Full,
    /// Not executed: no member hosts the actor type.
    NotHosted,
    /// Not executed, but redirected: this member owns the actor, or is to claim it. The forwarding
    /// node sends the request there, and so always knows which node has it. No client gets this
    /// answer.
    Elsewhere(NodeId),
    /// Not executed, now or later: this request for this actor is quarantined (see `poison.rs`),
    /// and no other node is left that could report the crash.
    Quarantined(Box<(Key, Request)>),
    /// Not executed: a member that is missing in an outage may have the latest version.
    Unavailable,
    /// Not executed: the request is durable, and the disk of the owner or a keeper is marked
    /// failed.
    DiskFailed,
}

/// Where an actor and its copies are, according to its home.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Located {
    /// The node of the actor; none if the actor is passivated.
    pub owner: Option<NodeId>,
    /// The nodes of its records.
    pub keepers: Vec<NodeId>,
    /// Its version.
    pub version: u64,
}

/// About how many bytes a pending request takes besides its payload: its queue entries, its key,
/// and the reply sender of its client.
pub const REQUEST_BYTES: usize = 512;

impl Request {
    /// The bytes that this request counts against the quota.
    pub fn weight(&self) -> usize {
        REQUEST_BYTES + self.content_bytes()
    }

    pub(super) fn content_bytes(&self) -> usize {
        self.payload.len() + self.trace.as_ref().map_or(0, |trace| trace.len())
    }
}
