//! The inputs and outcomes that the driver passes to the engine, and the messages between the
//! shards of two nodes.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize};

use super::super::blob::Blob;
use super::super::codec::{NotKnown, is_default};
use super::super::dedup::Ids;
use super::super::delta::Delta;
use super::super::types::{ActorKind, Epoch, Key, NodeId, NodeName, RequestId};
use super::super::view::View;
use super::room::Room;
use super::selection::{Page, Selection};

/// The first byte of a quarantined call: see [`Request::quarantine`]. The layer above never starts a
/// call with this byte.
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
    /// How many ids, counting back from `id`, may still be retried: see [`Issuer::span`](super::super::dedup::Issuer::span).
    pub span: u16,
    /// When the client made the call, in milliseconds since 1970. Each duplicate of the request has
    /// the same time. 0 if unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub made_ms: u64,
    /// The caller's tracing spans, as the layer above serializes them. No rule reads them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub trace: Option<Arc<Blob>>,
}

impl Request {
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

    /// Quarantines the request without the names and the call, for which there is no room.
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
    pub(crate) fn has_id(&self) -> bool {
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
    /// Not executed: the actor does not exist, and there is no room to create it.
    Full,
    /// Not executed: no member hosts the actor type.
    NotHosted,
    /// Not executed, but redirected: this member owns the actor, or is to claim it. The forwarding
    /// node sends the request there, and so always knows which node has it. No client gets this
    /// answer.
    Elsewhere(NodeId),
    /// Not executed, now or later: this request for this actor is quarantined (see `suspects`), and
    /// no other node is left that could report the crash.
    Quarantined(Box<(Key, Request)>),
    /// Not executed: a member that is missing in an outage may have the latest version.
    Unavailable,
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

/// A message between the shards of two nodes. The enclosing frame carries the cluster and the
/// epoch.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Msg {
    /// To the home: the sender wants to own this key, or to know its owner.
    Claim {
        /// The key.
        key: Key,
        /// How many actors the sender had passivated when the first request began to wait for this
        /// key.
        passivations: u64,
    },
    /// From the home: this member owns the key, or is to claim it, since the receiver does not host
    /// the actor type.
    OwnerIs {
        /// The key.
        key: Key,
        /// Its owner.
        owner: NodeId,
    },
    /// From the home: the receiver owns the key from now on, starting with this state. This does not acknowledge a copy.
    Grant {
        /// The key.
        key: Key,
        /// The epoch of the grant: a later generation supersedes an earlier one.
        gen_: Epoch,
        /// The version of the state.
        ver: u64,
        /// The state; empty if there never was one.
        data: Blob,
        /// The `passivations` of the claim that this grant answers.
        passivations: u64,
    },
    /// From the owner to its keepers: the state to keep.
    Put {
        /// The key.
        key: Key,
        /// The owner's generation.
        gen_: Epoch,
        /// The version.
        ver: u64,
        /// The state.
        data: Blob,
    },
    /// The keeper has that version, or a later one of the same generation.
    PutAck {
        /// The key.
        key: Key,
        /// The generation.
        gen_: Epoch,
        /// The version that is kept.
        ver: u64,
    },
    /// An ownerless copy, sent to a node where such copies belong.
    Hold {
        /// The key.
        key: Key,
        /// The generation.
        gen_: Epoch,
        /// The version.
        ver: u64,
        /// The state.
        data: Blob,
    },
    /// The sender has this copy, or a later one.
    HoldAck {
        /// The key.
        key: Key,
        /// The generation.
        gen_: Epoch,
        /// The version.
        ver: u64,
    },
    /// The sender's copies of this epoch are all acknowledged.
    Done {
        /// Whether the sender has received the receiver's `Done`. If not, the receiver retransmits
        /// it.
        heard: bool,
        /// Whether the sender holds neither older copies nor requests from earlier views: see
        /// `engine/slots/tombstones.rs`.
        clean: bool,
    },
    /// A client's request, to the owner.
    Forward {
        /// The key.
        key: Key,
        /// The sender's token for the request.
        token: u64,
        /// The request, with an id.
        request: Request,
    },
    /// The answer to a forwarded request.
    Reply {
        /// The receiver's token for the request.
        token: u64,
        /// The answer.
        #[serde(deserialize_with = "answer")]
        answer: CallAnswer,
    },
    /// To the home: where is this actor?
    Locate {
        /// The key.
        key: Key,
        /// The sender's token for the query.
        token: u64,
    },
    /// The answer of the home; none if the actor does not exist.
    Located {
        /// The receiver's token for the query.
        token: u64,
        /// The answer.
        found: Option<Located>,
    },
    /// From a home without authority to every member, for a key recovery: what do you have of this
    /// key?
    RecoverKey {
        /// The key.
        key: Key,
    },
    /// The answer to `RecoverKey`, in the same epoch.
    Report {
        /// The key.
        key: Key,
        /// What the sender has.
        report: Report,
    },
    /// From the home: the actor does not exist, and there is no room to create it.
    Full {
        /// The key.
        key: Key,
    },
    /// To a node that asked for the version of this actor: the actor has changed since.
    Changed {
        /// The key.
        key: Key,
    },
    /// A key scan: which actors of this type have the receiver as their home?
    ListKeys {
        /// The sender's token for the scan.
        token: u64,
        /// The actor type.
        kind: ActorKind,
        /// The lowest hash.
        from: u64,
        /// The range ends before this hash at the latest.
        #[serde(default, skip_serializing_if = "is_default")]
        to: Option<u64>,
        /// The keys that the sender wants. A node of 0.2.2 sends no selection, and wants all.
        #[serde(default, skip_serializing_if = "is_default")]
        selection: Option<Box<Selection>>,
    },
    /// The answer to `ListKeys`, in the same epoch.
    Keys {
        /// The receiver's token for the scan.
        token: u64,
        /// The answer.
        page: Page,
    },
    /// From the owner to a keeper: the delta of a large state.
    Patch(Patch),
    /// No older copy of this deleted actor is left, so its tombstone can be dropped.
    Erase {
        /// The key.
        key: Key,
        /// The generation of the record.
        gen_: Epoch,
        /// Its version.
        ver: u64,
    },
    /// The sender does not know the type of a message that the receiver sent.
    NotKnown(NotKnown),
    /// From the home, in answer to a claim or a `Locate`: a member that is missing in an outage may
    /// have the latest version.
    Unavailable {
        /// The key.
        key: Key,
    },
    /// From an owner that moves its actor, to the home: this member should own the key next.
    Reserve {
        /// The key.
        key: Key,
        /// The target of the move.
        to: NodeId,
    },
}

/// Deserializes an answer. One that only later releases know becomes `Unknown`: the request may
/// have been executed.
fn answer<'de, D: Deserializer<'de>>(from: D) -> Result<CallAnswer, D::Error> {
    Ok(CallAnswer::deserialize(from).unwrap_or(CallAnswer::Unknown))
}

/// The delta between two versions of a state: see `patch`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Patch {
    /// The key.
    pub key: Key,
    /// The owner's generation.
    pub gen_: Epoch,
    /// The version of the new state.
    pub ver: u64,
    /// The version of the old state.
    pub base: u64,
    /// The difference between the two states.
    pub delta: Delta,
    /// The hash of the whole new state.
    pub hash: u64,
}

/// What a member has of a key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Report {
    /// The member owns the key.
    Owner,
    /// A copy without a live, confirmed owner.
    Copy {
        /// The generation.
        gen_: Epoch,
        /// The version.
        ver: u64,
        /// The state.
        data: Blob,
    },
    /// Nothing, or a copy whose owner reports for itself.
    Nothing,
}

impl Msg {
    /// The key that the message is about. None if it is about no single key.
    pub fn key(&self) -> Option<&Key> {
        match self {
            Self::Claim { key, .. }
            | Self::OwnerIs { key, .. }
            | Self::Grant { key, .. }
            | Self::Put { key, .. }
            | Self::PutAck { key, .. }
            | Self::Hold { key, .. }
            | Self::HoldAck { key, .. }
            | Self::Forward { key, .. }
            | Self::Locate { key, .. }
            | Self::RecoverKey { key }
            | Self::Report { key, .. }
            | Self::Full { key }
            | Self::Unavailable { key }
            | Self::Reserve { key, .. }
            | Self::Changed { key }
            | Self::Patch(Patch { key, .. })
            | Self::Erase { key, .. } => Some(key),
            Self::Done { .. }
            | Self::Reply { .. }
            | Self::Located { .. }
            | Self::ListKeys { .. }
            | Self::Keys { .. }
            | Self::NotKnown(_) => None,
        }
    }
}

/// The outcome of a request at its actor.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Ran {
    /// Handled, or failed; `data` is the new state, none if it did not change.
    Done {
        /// What the client gets.
        reply: Blob,
        /// The state to replicate.
        data: Option<Blob>,
    },
    /// Handled for the first time, and nothing but the dedup window has changed.
    Unchanged {
        /// The reply to the client.
        reply: Blob,
        /// The state with the id of the request. None if there is no memory to replicate it.
        data: Option<Blob>,
    },
    /// Not handled: an earlier attempt may have been executed, and the actor has forgotten whether
    /// it was.
    Unknown,
}

/// An input of the engine.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Input {
    /// A client of this node calls an actor.
    Request {
        /// The driver's token for the request; used once.
        token: u64,
        /// The key of the actor.
        key: Key,
        /// The request.
        request: Request,
        /// The last owner of the key that the driver remembers. We forward the request there without asking the home, in this
        /// epoch and, if no answer comes, in the next. The hint may be wrong: a node that does not own the key asks the home.
        hint: Option<NodeId>,
    },
    /// A client of this node asks where an actor is.
    Locate {
        /// The driver's token for the query; used once.
        token: u64,
        /// The key of the actor.
        key: Key,
    },
    /// A client scans the keys of an actor type, one range at a time.
    List {
        /// The driver's token for the scan; used once.
        token: u64,
        /// The actor type.
        kind: ActorKind,
        /// The lowest hash.
        from: u64,
        /// The keys that the client wants.
        selection: Box<Selection>,
    },
    /// A client has cancelled its request: drop the request if it has not started.
    Cancel {
        /// The request's key.
        key: Key,
        /// The request's token.
        token: u64,
    },
    /// The actor of `key` has handled the oldest request that this shard passed to it.
    Ran {
        /// The key.
        key: Key,
        /// The generation of the actor.
        gen_: Epoch,
        /// The outcome.
        ran: Ran,
    },
    /// The actor of `key` has exited. With `again`, a `Restart` follows. Otherwise the next request
    /// starts the actor.
    Exited {
        /// The key.
        key: Key,
        /// The generation of the actor.
        gen_: Epoch,
        /// Whether a restart follows.
        again: bool,
    },
    /// The supervisor restarts the actor now.
    Restart {
        /// The key.
        key: Key,
        /// The generation of the actor.
        gen_: Epoch,
    },
    /// The actor has been idle for a long time: it may be passivated.
    Passivate {
        /// The key.
        key: Key,
        /// The generation of the actor.
        gen_: Epoch,
    },
    /// The actor should move. Its requests are deferred, and a `Passivate` completes the move.
    Move {
        /// The key.
        key: Key,
        /// The generation of the actor.
        gen_: Epoch,
        /// The member that should own it.
        to: NodeId,
    },
    /// The current memory status of the members.
    Room(Box<Room>),
    /// This node needs the memory of its surplus records. All disks have what the members had at
    /// the previous `DropSurplus`.
    DropSurplus,
    /// A message from a peer.
    Message {
        /// The sender.
        from: NodeId,
        /// The epoch of the message, in our cluster.
        epoch: Epoch,
        /// The message.
        msg: Msg,
    },
    /// This view was decided.
    Install(View),
    /// All shards of this node have completed the barrier of this epoch: every copy is in place, so
    /// the cluster can survive the loss of a node.
    Synced(Epoch),
    /// There is room for more of the repair copies that a new view needs: see
    /// [`is_healing`](super::Engine::is_healing).
    Repair,
    /// Time has passed: retransmit old unacknowledged messages, and answer the clients that only
    /// waited for the lease.
    Tick,
    /// A peer has connected: retransmit all unacknowledged and unanswered messages at once.
    Linked,
    /// This node has a lease again, and may answer.
    Leased,
    /// Accept no new requests: the node is about to leave.
    Quiesce,
    /// This node does not serve: reject the requests that have not started.
    Refuse,
}

/// A record as others see it: generation, version, state, owner, confirmed.
pub type Record<'a> = (Epoch, u64, &'a [u8], Option<&'a NodeId>, bool);

/// The copy of a key that a member is to keep.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Copied<'a> {
    /// Whether the copy has no owner. It is then sent as a Hold, otherwise as a Put.
    pub is_hold: bool,
    /// The generation.
    pub gen_: Epoch,
    /// The version.
    pub ver: u64,
    /// The state.
    pub data: &'a [u8],
}

impl<'a> Copied<'a> {
    /// The copy in a Put.
    pub(super) fn put(gen_: Epoch, ver: u64, data: &'a [u8]) -> Self {
        Self {
            is_hold: false,
            gen_,
            ver,
            data,
        }
    }

    /// The copy in a Hold.
    pub(super) fn hold(gen_: Epoch, ver: u64, data: &'a [u8]) -> Self {
        Self {
            is_hold: true,
            gen_,
            ver,
            data,
        }
    }

    /// Converts the copy into a message.
    pub fn to_msg(self, key: Key) -> Msg {
        let Self {
            is_hold,
            gen_,
            ver,
            data,
        } = self;
        let data = data.into();
        if is_hold {
            Msg::Hold {
                key,
                gen_,
                ver,
                data,
            }
        } else {
            Msg::Put {
                key,
                gen_,
                ver,
                data,
            }
        }
    }
}

/// About how many bytes a pending request takes besides its payload: its queue entries, its key,
/// and the reply sender of its client.
pub const REQUEST_BYTES: usize = 512;

impl Request {
    /// The bytes that this request counts against the quota.
    pub fn weight(&self) -> usize {
        REQUEST_BYTES + self.content_bytes()
    }

    fn content_bytes(&self) -> usize {
        self.payload.len() + self.trace.as_ref().map_or(0, |trace| trace.len())
    }
}

impl Msg {
    /// Whether this message answers one from the peer, which may have been sent long before.
    pub(crate) fn is_answer(&self) -> bool {
        match self {
            Self::PutAck { .. }
            | Self::HoldAck { .. }
            | Self::OwnerIs { .. }
            | Self::Grant { .. }
            | Self::Reply { .. }
            | Self::Located { .. }
            | Self::Report { .. }
            | Self::Full { .. }
            | Self::Unavailable { .. }
            | Self::Changed { .. }
            | Self::Keys { .. }
            | Self::NotKnown(_)
            | Self::Erase { .. } => true,
            Self::Claim { .. }
            | Self::Put { .. }
            | Self::Hold { .. }
            | Self::Done { .. }
            | Self::Forward { .. }
            | Self::Locate { .. }
            | Self::ListKeys { .. }
            | Self::Patch(_)
            | Self::Reserve { .. }
            | Self::RecoverKey { .. } => false,
        }
    }

    /// The bytes that this message counts while it is queued.
    pub fn weight(&self) -> usize {
        REQUEST_BYTES + self.content_bytes()
    }

    /// The bytes of the states, calls, answers and keys in this message.
    pub(crate) fn content_bytes(&self) -> usize {
        match self {
            Self::Grant { data, .. }
            | Self::Put { data, .. }
            | Self::Hold { data, .. }
            | Self::Report {
                report: Report::Copy { data, .. },
                ..
            } => data.len(),
            Self::Forward { request, .. } => request.content_bytes(),
            Self::Patch(patch) => patch.delta.len(),
            Self::ListKeys { selection, .. } => selection
                .as_ref()
                .map_or(0, |it| it.prefix.len() + it.after.len()),
            Self::Keys { page, .. } => page.content_bytes(),
            Self::Reply {
                answer: CallAnswer::Reply(bytes),
                ..
            } => bytes.len(),
            Self::Reply { .. }
            | Self::Claim { .. }
            | Self::OwnerIs { .. }
            | Self::PutAck { .. }
            | Self::HoldAck { .. }
            | Self::Done { .. }
            | Self::Locate { .. }
            | Self::Located { .. }
            | Self::RecoverKey { .. }
            | Self::Report { .. }
            | Self::Full { .. }
            | Self::Unavailable { .. }
            | Self::Changed { .. }
            | Self::NotKnown(_)
            | Self::Reserve { .. }
            | Self::Erase { .. } => 0,
        }
    }
}

impl Ran {
    /// The new version of the state, if there is one.
    pub fn data(&self) -> Option<&Blob> {
        match self {
            Self::Done { data, .. } | Self::Unchanged { data, .. } => data.as_ref(),
            Self::Unknown => None,
        }
    }

    /// The bytes that this outcome counts while it is queued.
    pub fn weight(&self) -> usize {
        let bytes = match self {
            Self::Done { reply, data } | Self::Unchanged { reply, data } => {
                reply.len() + data.as_ref().map_or(0, |d| d.len())
            }
            Self::Unknown => 0,
        };
        REQUEST_BYTES + bytes
    }
}
