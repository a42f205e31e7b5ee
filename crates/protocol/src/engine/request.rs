//! A request and its answer, as the engine carries them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::super::blob::Blob;
use super::super::codec::is_default;
use super::super::dedup::{CallHash, IdOrigin, Ids};
use super::super::types::{DurabilityMode, Key, NodeId, RequestId};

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
    /// The hash of the call, if its node wants it compared exactly with the first use of its id.
    #[serde(default, skip_serializing_if = "is_default")]
    pub call_hash: CallHash,
    /// Whether a node was lost while it had the request. All copies have been in place since: see
    /// `poison.rs`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_on_probation: bool,
    /// Whether the request has the mode [`DurabilityMode::Durable`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_durable: bool,
    /// The class of work, which selects the credit for an activation.
    #[serde(default, skip_serializing_if = "is_default")]
    pub class: WorkClass,
    /// How a mailbox treats the request.
    #[serde(default, skip_serializing_if = "is_default")]
    pub kind: RequestKind,
    /// How long the caller waits. 0 stands for the longest call timeout in the view.
    #[serde(default, skip_serializing_if = "is_default")]
    pub timeout_ms: u32,
    /// Whether the request has the mode [`DurabilityMode::WriteBehind`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_write_behind: bool,
    /// The origin of the client id.
    #[serde(default, skip_serializing_if = "is_default")]
    pub id_origin: IdOrigin,
}

/// How a mailbox treats a request: see `mailboxes.rs`.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub enum RequestKind {
    /// A call is refused if it cannot be answered in time.
    #[default]
    Call,
    /// A read is refused like a call, and dropped once its caller has timed out.
    Read,
    /// A cast is never refused by time, and keeps its order with calls.
    Cast,
    /// A timer, a send or the request of a job. It is never refused by time.
    Stored,
    /// The read of a follower, or a watch request. Its node paces these, so it waits with stored
    /// work, and is never refused by time. It is dropped once its caller has timed out.
    Follow,
}

/// The two queues of a mailbox. Each keeps its order, and has a share of the actor's time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum MailboxQueue {
    /// Calls and casts.
    Calls,
    /// Timers, sends, and the requests of jobs and of followers.
    Stored,
}

/// The kind of caller of a request. It selects the credit for an activation: see `activations.rs`.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub enum WorkClass {
    /// A client of the application.
    #[default]
    Client,
    /// A handler, whose actor stays in memory meanwhile.
    Nested,
    /// A cast, a timer, a send, a job, an import or a migration.
    Background,
    /// A node that asks for the version. That needs no activation: see `shard/watchers.rs`.
    Watch,
}

impl WorkClass {
    /// Whether neither a client nor a handler waits.
    pub fn is_background(self) -> bool {
        matches!(self, Self::Background | Self::Watch)
    }

    /// The requests for one key claim it with the class of the highest urgency.
    pub(super) fn urgency(self) -> u8 {
        match self {
            Self::Watch => 0,
            Self::Background => 1,
            Self::Client => 2,
            Self::Nested => 3,
        }
    }
}

impl Request {
    /// Whether another node has forwarded the request. Only then does it have an id of a node.
    pub fn is_forwarded(&self) -> bool {
        self.id.is_some()
    }

    /// What the reply waits for: see `replication/disk_need.rs`.
    #[inline]
    pub fn durability(&self) -> DurabilityMode {
        if self.is_durable {
            DurabilityMode::Durable
        } else if self.is_write_behind {
            DurabilityMode::WriteBehind
        } else {
            DurabilityMode::Default
        }
    }

    /// Sets what the reply waits for.
    #[inline]
    pub fn set_durability(&mut self, mode: DurabilityMode) {
        self.is_durable = mode == DurabilityMode::Durable;
        self.is_write_behind = mode == DurabilityMode::WriteBehind;
    }

    /// The same request, with a reply that waits for no disk.
    #[must_use]
    pub fn write_behind(mut self) -> Self {
        self.set_durability(DurabilityMode::WriteBehind);
        self
    }

    /// Whether the caller expects the request to change nothing.
    pub fn is_read(&self) -> bool {
        matches!(self.kind, RequestKind::Read | RequestKind::Follow) || self.is_committed_read()
    }

    /// The ids by which the actor deduplicates the request.
    pub fn ids(&self) -> Ids {
        let once = match self.once {
            true => self.payload.first_chunk::<16>(),
            false => None,
        };
        Ids {
            once: once.map(|bytes| RequestId::from(*bytes)),
            // A dedup window takes an overtaken request for a late duplicate. So each queue has its
            // own sequence of ids.
            id: match self.queue() {
                MailboxQueue::Calls => self.id,
                MailboxQueue::Stored => self.id.map(RequestId::in_second_sequence),
            },
            span: self.span,
            again: self.again,
            call_hash: self.call_hash,
            origin: self.id_origin,
        }
    }

    /// The queue in which the request waits for its actor.
    pub fn queue(&self) -> MailboxQueue {
        match self.kind {
            RequestKind::Call | RequestKind::Read | RequestKind::Cast => MailboxQueue::Calls,
            RequestKind::Stored | RequestKind::Follow => MailboxQueue::Stored,
        }
    }

    /// How long the caller waits, if nodes have this call timeout.
    pub fn timeout_ms_or(&self, node_timeout_ms: u32) -> u32 {
        match self.timeout_ms {
            0 => node_timeout_ms,
            own => own,
        }
    }

    /// The call without the id of the client.
    pub fn call(&self) -> &[u8] {
        let before = if self.once { size_of::<RequestId>() } else { 0 };
        self.payload.get(before..).unwrap_or_default()
    }

    /// Whether the actor can recognise a retry of this request.
    pub fn has_id(&self) -> bool {
        self.id.is_some() || self.once
    }

    /// Whether both are attempts of one node's request. A client's id alone does not say so, since
    /// the client may wait on two nodes.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.id.is_some() && (self.id, self.ids().once) == (other.id, other.ids().once)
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
    /// No node sends this. It keeps the positions of the later variants on the wire.
    Quarantined(Box<(Key, Request)>),
    /// Not executed: a member that is missing in an outage may have the latest version.
    Unavailable,
    /// Not executed: the request is durable, and the disk of the owner or a keeper is marked
    /// failed.
    DiskFailed,
    /// Not executed, and no retransmission will be: the mailbox has refused the first transmission.
    /// A client gets [`Self::Overloaded`].
    Refused,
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
