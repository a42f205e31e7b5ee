//! The inputs and outcomes that the driver passes to a part, and the messages between the parts of two nodes.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize};

use super::super::blob::Blob;
use super::super::delta::Delta;
use super::super::growing::{NotKnown, is_default};
use super::super::ring::Ids;
use super::super::types::{Epoch, Key, Kind, NodeId, NodeName, RequestId};
use super::super::view::View;
use super::room::Room;
use super::selection::{Page, Selection};

/// The first byte of a condemned call: see [`Request::condemn`]. The layer above begins no call with it.
const CONDEMNED: u8 = u8::MAX;

/// The most bytes of names in a condemned call.
const NAMES_MAX: usize = u8::MAX as usize;

/// A request of a client to a server.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Request {
    /// The id from the first node that forwarded the request.
    pub id: Option<RequestId>,
    /// The call, as the layer above encodes it.
    pub payload: Blob,
    /// Whether the client gave an id, by which its retries are recognised. The id is in the first 16 bytes of the payload. It
    /// has no field of its own, since few clients give one.
    pub once: bool,
    /// The request was sent or handled before. A node that cannot tell whether it was carried out must not carry it out.
    pub again: bool,
    /// How many ids, counting back from `id`, may still be retried: see [`Issuer::span`](super::super::ring::Issuer::span).
    pub span: u16,
    /// When the client made the call, in milliseconds since 1970. Each copy of the request has the same time. 0 if nobody said.
    #[serde(default, skip_serializing_if = "is_default")]
    pub made_ms: u64,
    /// The spans of the caller, as the layer above encodes them. No rule reads them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub trace: Option<Arc<Blob>>,
}

impl Request {
    /// The ids by which the server recognises the request.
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

    /// Condemns the request, since all of these nodes died with it: its handler must not get it again. The server sends the reply
    /// that it remembers, or reports a crash.
    pub(super) fn condemn(&mut self, dead: &[NodeName]) {
        let names: Vec<&str> = dead.iter().map(NodeName::as_str).collect();
        let mut names = names.join(", ");
        while names.len() > NAMES_MAX {
            names.pop();
        }
        let marked = [&[CONDEMNED, names.len() as u8], names.as_bytes()].concat();
        self.set_call(&[&marked, self.call()].concat());
    }

    /// Condemns the request where there is no room for names and call.
    pub(super) fn condemn_briefly(&mut self) {
        self.set_call(&[CONDEMNED]);
    }

    fn set_call(&mut self, call: &[u8]) {
        let before = self.payload.len() - self.call().len();
        self.payload = [&self.payload[..before], call].concat().into();
    }

    /// Whether the handler must not get the request.
    pub(super) fn is_condemned(&self) -> bool {
        self.call().first() == Some(&CONDEMNED)
    }

    /// If the request is condemned: the names of the nodes that died with it, and the call.
    pub fn condemned(&self) -> Option<(&str, &[u8])> {
        let (_, rest) = self.call().split_first().filter(|_| self.is_condemned())?;
        let Some((len, rest)) = rest.split_first() else {
            return Some(("", &[]));
        };
        let (names, call) = rest.split_at_checked(usize::from(*len))?;
        Some((str::from_utf8(names).ok()?, call))
    }

    /// Whether the server can recognise a retry of this request.
    pub(crate) fn has_id(&self) -> bool {
        self.id.is_some() || self.once
    }

    /// Whether the two are tries of one request.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.has_id() && (self.id, self.ids().once) == (other.id, other.ids().once)
    }
}

/// How a request ended.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Answer {
    /// The reply of the server. The state that it was computed from is backed up. A failure is a reply like any other: the layer
    /// above tells them apart.
    Reply(Blob),
    /// Not carried out: too many requests wait.
    Overloaded,
    /// Not carried out: the node leaves.
    Leaving,
    /// Not carried out: the node has no lease, or is alone.
    NotServing,
    /// It may have been carried out.
    Unknown,
    /// Not carried out: there is no such server, and no room for a new one.
    Full,
    /// Not carried out: no member hosts the server type.
    NotHosted,
    /// Not carried out: this member owns the server, or is to claim it. The node that forwarded the request sends it there, and
    /// so always knows which node has it. No client gets this answer.
    Elsewhere(NodeId),
    /// Not carried out, nor will it be: this request of that server is condemned (see `suspects`), and no other node is left
    /// that could report the crash.
    Condemned(Box<(Key, Request)>),
    /// Not carried out: a member that is missing in an outage may have the latest version.
    Unavailable,
}

/// Where a server and its copies are, according to its home.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Located {
    /// The node of the server; none if it is at rest.
    pub owner: Option<NodeId>,
    /// The nodes of its records.
    pub keepers: Vec<NodeId>,
    /// Its version.
    pub version: u64,
}

/// A message between the parts of two nodes. The frame around it carries the cluster and the epoch.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Msg {
    /// To the home: the sender wants to own this key, or to know its owner.
    Claim {
        /// The key.
        key: Key,
        /// How many servers the sender had put to rest when it began to want this one.
        rests: u64,
    },
    /// From the home: this member owns the key, or is to claim it, since the receiver does not host its server type.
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
        /// The `rests` of the claim that this grant answers.
        rests: u64,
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
    /// A copy without an owner, to a node where such copies belong.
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
        /// Whether the sender has the receiver's `Done`. If not, the receiver sends it again.
        heard: bool,
        /// Whether the sender has neither older copies nor requests left from earlier views: see `engine/slots/blanks.rs`.
        clean: bool,
    },
    /// A client's request, to the owner.
    Forward {
        /// The key.
        key: Key,
        /// The sender's name for the request.
        token: u64,
        /// The request, with an id.
        request: Request,
    },
    /// The answer to a forwarded request.
    Reply {
        /// The receiver's name for the request.
        token: u64,
        /// The answer.
        #[serde(deserialize_with = "answer")]
        answer: Answer,
    },
    /// To the home: where is this server?
    Locate {
        /// The key.
        key: Key,
        /// The sender's name for the question.
        token: u64,
    },
    /// The answer of the home; none if there is no such server.
    Located {
        /// The receiver's name for the question.
        token: u64,
        /// The answer.
        found: Option<Located>,
    },
    /// From a home without authority, to every member: what do you have of this key?
    Inquire {
        /// The key.
        key: Key,
    },
    /// The answer to `Inquire`, in the same epoch.
    Report {
        /// The key.
        key: Key,
        /// What the sender has.
        report: Report,
    },
    /// From the home: there is no such server, and no room for one more.
    Full {
        /// The key.
        key: Key,
    },
    /// To a node that asked for the version of this server: it has changed since.
    Changed {
        /// The key.
        key: Key,
    },
    /// Which servers of this server type does the receiver know as their home?
    ListKeys {
        /// The sender's name for the list.
        token: u64,
        /// The server type.
        kind: Kind,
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
        /// The receiver's name for the list.
        token: u64,
        /// The answer.
        page: Page,
    },
    /// From the owner to a keeper: what has changed in a large state.
    Patch(Patch),
    /// There is no older copy of this deleted server: nobody needs its record any more.
    Erase {
        /// The key.
        key: Key,
        /// The generation of the record.
        gen_: Epoch,
        /// Its version.
        ver: u64,
    },
    /// The sender does not know a message of the receiver.
    NotKnown(NotKnown),
    /// From the home, to a claim or a `Locate`: a member that is missing in an outage may have the latest version.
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

/// Reads an answer. One that only later releases know leaves open whether the request was carried out.
fn answer<'de, D: Deserializer<'de>>(from: D) -> Result<Answer, D::Error> {
    Ok(Answer::deserialize(from).unwrap_or(Answer::Unknown))
}

/// What has changed in a state: see `patch`.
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
            | Self::Inquire { key }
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

/// The outcome of a request at its server.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Ran {
    /// Handled, or failed; `data` is the new state, none if it did not change.
    Done {
        /// What the client gets.
        reply: Blob,
        /// The state to back up.
        data: Option<Blob>,
    },
    /// Handled for the first time, and nothing but the dedup window has changed.
    Read {
        /// The reply to the client.
        reply: Blob,
        /// The state with the id of the request. None if there is no memory to back that up.
        data: Option<Blob>,
    },
    /// Not handled: an earlier try may have been carried out, and the server has forgotten whether it was.
    Unknown,
}

/// An input of a part.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Input {
    /// A client of this node calls a server.
    Request {
        /// The driver's name for the request; used once.
        token: u64,
        /// The key of the server.
        key: Key,
        /// The request.
        request: Request,
        /// The last owner of the key that the driver remembers. We forward the request there without asking the home, in this
        /// epoch and, if no answer comes, in the next. The hint may be wrong: a node that does not own the key asks the home.
        hint: Option<NodeId>,
    },
    /// A client of this node asks where a server is.
    Locate {
        /// The driver's name for the question; used once.
        token: u64,
        /// The key of the server.
        key: Key,
    },
    /// A client wants the keys of a server type, a range at a time.
    List {
        /// The driver's name for the list; used once.
        token: u64,
        /// The server type.
        kind: Kind,
        /// The lowest hash.
        from: u64,
        /// The keys that the client wants.
        selection: Box<Selection>,
    },
    /// A client gave up: forget its request if that has not started.
    Cancel {
        /// The request's key.
        key: Key,
        /// The request's token.
        token: u64,
    },
    /// The server of `key` handled the oldest request that this part passed to it.
    Ran {
        /// The key.
        key: Key,
        /// The generation of the server.
        gen_: Epoch,
        /// The outcome.
        ran: Ran,
    },
    /// The server of `key` ended. With `again`, a `Restart` follows. Otherwise the next request starts the server.
    Exited {
        /// The key.
        key: Key,
        /// The generation of the server.
        gen_: Epoch,
        /// Whether a restart follows.
        again: bool,
    },
    /// The supervisor restarts the server now.
    Restart {
        /// The key.
        key: Key,
        /// The generation of the server.
        gen_: Epoch,
    },
    /// The server got no request for long: it may go to rest.
    Rest {
        /// The key.
        key: Key,
        /// The generation of the server.
        gen_: Epoch,
    },
    /// The actor should move. Its requests are deferred, and a `Rest` completes the move.
    Move {
        /// The key.
        key: Key,
        /// The generation of the actor.
        gen_: Epoch,
        /// The member that should own it.
        to: NodeId,
    },
    /// This is what the members report of their memory now.
    Room(Box<Room>),
    /// This node needs the memory of its surplus records. All disks have what the members had at the last such input.
    DropSurplus,
    /// A message of a peer.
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
    /// All parts of this node have completed the barrier of this epoch: every copy is in place, so that a node may be lost.
    Calm(Epoch),
    /// There is room for more of the copies that a new view needs: see [`is_healing`](super::Engine::is_healing).
    Heal,
    /// Time has passed: send old unacknowledged messages again, and answer clients that only waited for the lease.
    Tick,
    /// A peer was connected: send all unacknowledged and unanswered messages again at once.
    Linked,
    /// This node may answer again.
    Leased,
    /// Take no new requests: the node is about to leave.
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

    /// Turns the copy into a message.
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

/// About how many bytes a waiting request takes besides its payload: its places in the queues, its key, and the port of its
/// client.
pub const REQUEST_BYTES: usize = 512;

impl Request {
    /// How many bytes this counts while it waits.
    pub fn weight(&self) -> usize {
        REQUEST_BYTES + self.content_bytes()
    }

    fn content_bytes(&self) -> usize {
        self.payload.len() + self.trace.as_ref().map_or(0, |trace| trace.len())
    }
}

impl Msg {
    /// Whether it answers a message of the peer, which may have been sent long before.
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
            | Self::Inquire { .. } => false,
        }
    }

    /// How many bytes this counts while it waits.
    pub fn weight(&self) -> usize {
        REQUEST_BYTES + self.content_bytes()
    }

    /// How many bytes of states, calls, answers and keys it has.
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
                answer: Answer::Reply(bytes),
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
            | Self::Inquire { .. }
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
            Self::Done { data, .. } | Self::Read { data, .. } => data.as_ref(),
            Self::Unknown => None,
        }
    }

    /// How many bytes this counts while it waits.
    pub fn weight(&self) -> usize {
        let bytes = match self {
            Self::Done { reply, data } | Self::Read { reply, data } => {
                reply.len() + data.as_ref().map_or(0, |d| d.len())
            }
            Self::Unknown => 0,
        };
        REQUEST_BYTES + bytes
    }
}
