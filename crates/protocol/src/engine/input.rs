//! The inputs that the driver passes to the engine.

use super::super::blob::Blob;
use super::super::stub::Stub;
use super::super::types::{ActorKind, Epoch, Key, NodeId};
use super::super::view::View;
use super::epoch::headroom::Headroom;
use super::messages::Msg;
use super::request::{REQUEST_BYTES, Request};
use super::selection::Selection;

/// The tick interval of a shard. A shard counts all its timeouts in ticks, so that a paused process
/// times nothing out.
pub const TICK_MS: u64 = 100;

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

/// The result of writing a record to a value file.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Offloaded {
    /// The key.
    pub key: Key,
    /// The record as it was chosen: a snapshot, or a stub in a file that is cleaned.
    pub data: Blob,
    /// The new stub, whose bytes are durable. None if the old stub cannot be read.
    pub stub: Option<Stub>,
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
        /// The last owner of the key that the driver remembers. We forward the request there
        /// without asking the home, in this epoch and, if no answer comes, in the next. The hint
        /// may be wrong: a node that does not own the key asks the home.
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
    Headroom(Box<Headroom>),
    /// This node needs the memory of its surplus records. All disks have what the members had at
    /// the previous `DropSurplus`.
    DropSurplus,
    /// The read of this stub has ended, with its snapshot unless it has failed.
    Loaded(Box<(Key, Stub, Option<Blob>)>),
    /// The read of a stub has ended with a transient error, which says nothing about its bytes.
    LoadDeferred(Box<(Key, Stub)>),
    /// These records are in a value file now.
    Offloaded(Vec<Offloaded>),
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
    /// All shards of this node have completed the resident or the whole barrier of this epoch, so a
    /// crash costs no state. An epoch can have this input once for each.
    Synced(Epoch),
    /// There is capacity for more of the repair copies that a new view needs: see
    /// [`is_repairing`](super::Engine::is_repairing).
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
