//! The messages between the shards of two nodes.

use serde::{Deserialize, Deserializer, Serialize};

use super::super::blob::Blob;
use super::super::codec::{NotKnown, is_default};
use super::super::dedup::OpenIds;
use super::super::delta::Delta;
use super::super::types::{ActorKind, Epoch, Key, NodeId};
use super::request::{CallAnswer, Located, REQUEST_BYTES, Request, WorkClass};
use super::selection::{Page, Selection};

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
        /// The most urgent class of the requests that wait.
        #[serde(default, skip_serializing_if = "is_default")]
        class: WorkClass,
    },
    /// From the home: this member owns the key, or is to claim it, since the receiver does not host
    /// the actor type.
    OwnerIs {
        /// The key.
        key: Key,
        /// Its owner.
        owner: NodeId,
    },
    /// From the home: the receiver owns the key from now on, starting with this state. This does
    /// not acknowledge a copy.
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
        /// The generation and the version that the home has. No member loads a stub up to these.
        #[serde(default, skip_serializing_if = "is_default")]
        has: Option<(Epoch, u64)>,
    },
    /// The answer to `RecoverKey`, in the same epoch.
    Report {
        /// The key.
        key: Key,
        /// What the sender has.
        report: Report,
    },
    /// From the home: the actor does not exist, and there is no capacity to create it.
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
        /// The keys that the sender wants. None selects all.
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
    /// From the owner to its only keeper, after the copy: a reply to pass on.
    Delegate(DelegatedReply),
    /// From a keeper: the owner's reply to a forwarded request.
    KeeperReply {
        /// The receiver's token for the request.
        token: u64,
        /// The owner's position among the active members.
        owner: u32,
        /// The reply.
        reply: Blob,
    },
    /// The answer to a retransmitted request, from the sender's reply cache.
    CachedReply {
        /// The receiver's token for the request.
        token: u64,
        /// The reply.
        reply: Blob,
    },
    /// From a node with cached replies: which requests may the receiver still retransmit?
    AskOpenIds,
    /// The answer to `AskOpenIds`. It acknowledges the replies to all other requests.
    OpenIds(OpenIds),
    /// A `Hold` without its bytes. The receiver answers with `HoldAck` or `Want`.
    Offer {
        /// The key.
        key: Key,
        /// The generation.
        gen_: Epoch,
        /// The version.
        ver: u64,
        /// After a passivation: the dedup window of the snapshot, and the hash of all of it.
        #[serde(default, skip_serializing_if = "is_default")]
        window: Option<(Blob, u64)>,
    },
    /// The sender lacks the copy that the receiver has offered.
    Want {
        /// The key.
        key: Key,
    },
    /// From the owner to a keeper, after the copy: write this version to the disk now.
    Sync(KeyVersion),
    /// The sender's disk has this version, or a later one.
    Synced(KeyVersion),
    /// The sender's disk does not deliver this version: can the receiver read it?
    Fetch(KeyVersion),
    /// The answer to `Fetch`, with the snapshot if the sender can read that version.
    Fetched(KeyVersion, Option<Blob>),
    /// From the home: there is no memory to activate this actor for a handler.
    Overloaded {
        /// The key.
        key: Key,
    },
    /// From the home: a `Fetch` for the discard with this id. Only a read that begins from now
    /// on may deny it.
    Reread(KeyVersion, u64),
    /// The denial of a `Reread`. A success is a `Fetched`.
    RereadFailed(KeyVersion, u64),
    /// Only offloaded records of the sender lack copies, and its disk has them.
    ResidentDone,
    /// As `Sync`, unless the disk has the value of this version already. Only in a durable view.
    SyncValue(KeyVersion),
    /// The sender's disk has the value of this version, or a later one.
    HasValue(KeyVersion),
}

/// One version of a key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct KeyVersion {
    /// The key.
    pub key: Key,
    /// The owner's generation.
    pub gen_: Epoch,
    /// The version.
    pub ver: u64,
}

/// Deserializes an answer. One that only later releases know becomes `Unknown`: the request may
/// have been executed.
fn answer<'de, D: Deserializer<'de>>(from: D) -> Result<CallAnswer, D::Error> {
    Ok(CallAnswer::deserialize(from).unwrap_or(CallAnswer::Unknown))
}

/// The delta between two versions of a state: see `patch.rs`.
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

/// A reply that a keeper passes on to the caller: see `delegation.rs`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct DelegatedReply {
    /// The caller's token for the request.
    pub token: u64,
    /// The caller's position among the active members.
    pub caller: u32,
    /// The key.
    pub key: Key,
    /// The owner's generation.
    pub gen_: Epoch,
    /// The version that the keeper must have.
    pub ver: u64,
    /// The reply.
    pub reply: Blob,
    /// Whether the keeper's disk must have the version too. The owner's disk has it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_durable: bool,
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
            | Self::RecoverKey { key, .. }
            | Self::Report { key, .. }
            | Self::Full { key }
            | Self::Overloaded { key }
            | Self::Unavailable { key }
            | Self::Reserve { key, .. }
            | Self::Changed { key }
            | Self::Patch(Patch { key, .. })
            | Self::Delegate(DelegatedReply { key, .. })
            | Self::Offer { key, .. }
            | Self::Want { key }
            | Self::Sync(KeyVersion { key, .. })
            | Self::Synced(KeyVersion { key, .. })
            | Self::SyncValue(KeyVersion { key, .. })
            | Self::HasValue(KeyVersion { key, .. })
            | Self::Fetch(KeyVersion { key, .. })
            | Self::Fetched(KeyVersion { key, .. }, _)
            | Self::Reread(KeyVersion { key, .. }, _)
            | Self::RereadFailed(KeyVersion { key, .. }, _)
            | Self::Erase { key, .. } => Some(key),
            Self::Done { .. }
            | Self::ResidentDone
            | Self::Reply { .. }
            | Self::KeeperReply { .. }
            | Self::CachedReply { .. }
            | Self::AskOpenIds
            | Self::OpenIds(_)
            | Self::Located { .. }
            | Self::ListKeys { .. }
            | Self::Keys { .. }
            | Self::NotKnown(_) => None,
        }
    }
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
    pub(crate) fn hold(gen_: Epoch, ver: u64, data: &'a [u8]) -> Self {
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

impl Msg {
    /// Whether this message answers one from the peer, which may have been sent long before.
    /// `AskOpenIds` counts as an answer, so that it follows the replies that it asks about.
    pub(crate) fn is_answer(&self) -> bool {
        match self {
            Self::PutAck { .. }
            | Self::HoldAck { .. }
            | Self::OwnerIs { .. }
            | Self::Grant { .. }
            | Self::Reply { .. }
            | Self::KeeperReply { .. }
            | Self::CachedReply { .. }
            | Self::AskOpenIds
            | Self::OpenIds(_)
            | Self::Located { .. }
            | Self::Report { .. }
            | Self::Full { .. }
            | Self::Overloaded { .. }
            | Self::Unavailable { .. }
            | Self::Changed { .. }
            | Self::Keys { .. }
            | Self::NotKnown(_)
            | Self::Want { .. }
            | Self::Synced(_)
            | Self::HasValue(_)
            | Self::Fetched(..)
            | Self::RereadFailed(..)
            | Self::Erase { .. } => true,
            Self::Claim { .. }
            | Self::Put { .. }
            | Self::Hold { .. }
            | Self::ResidentDone
            | Self::Done { .. }
            | Self::Forward { .. }
            | Self::Locate { .. }
            | Self::ListKeys { .. }
            | Self::Patch(_)
            | Self::Delegate(_)
            | Self::Reserve { .. }
            | Self::Offer { .. }
            | Self::Sync(_)
            | Self::SyncValue(_)
            | Self::Fetch(_)
            | Self::Reread(..)
            | Self::RecoverKey { .. } => false,
        }
    }

    /// The bytes that this message counts while it is queued.
    pub fn weight(&self) -> usize {
        REQUEST_BYTES + self.content_bytes()
    }

    /// The bytes of the states, calls, answers and keys in this message.
    pub fn content_bytes(&self) -> usize {
        match self {
            Self::Grant { data, .. }
            | Self::Put { data, .. }
            | Self::Hold { data, .. }
            | Self::Fetched(_, Some(data))
            | Self::Report {
                report: Report::Copy { data, .. },
                ..
            } => data.len(),
            Self::Forward { request, .. } => request.content_bytes(),
            Self::Patch(patch) => patch.delta.len(),
            Self::Offer { window, .. } => window.as_ref().map_or(0, |(window, _)| window.len()),
            Self::ListKeys { selection, .. } => {
                selection.as_deref().map_or(0, Selection::content_bytes)
            }
            Self::Keys { page, .. } => page.content_bytes(),
            Self::Reply {
                answer: CallAnswer::Reply(bytes),
                ..
            }
            | Self::Delegate(DelegatedReply { reply: bytes, .. })
            | Self::KeeperReply { reply: bytes, .. }
            | Self::CachedReply { reply: bytes, .. } => bytes.len(),
            Self::OpenIds(open) => size_of_val(&open.distances[..]),
            Self::Reply { .. }
            | Self::AskOpenIds
            | Self::Claim { .. }
            | Self::OwnerIs { .. }
            | Self::PutAck { .. }
            | Self::HoldAck { .. }
            | Self::ResidentDone
            | Self::Done { .. }
            | Self::Locate { .. }
            | Self::Located { .. }
            | Self::RecoverKey { .. }
            | Self::Report { .. }
            | Self::Full { .. }
            | Self::Overloaded { .. }
            | Self::Unavailable { .. }
            | Self::Changed { .. }
            | Self::NotKnown(_)
            | Self::Reserve { .. }
            | Self::Want { .. }
            | Self::Sync(_)
            | Self::SyncValue(_)
            | Self::Synced(_)
            | Self::HasValue(_)
            | Self::Fetch(_)
            | Self::Fetched(_, None)
            | Self::Reread(..)
            | Self::RereadFailed(..)
            | Self::Erase { .. } => 0,
        }
    }
}
