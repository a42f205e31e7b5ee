//! What a driver tells its part.
//!
//! Rule: **Lease of one view** (lease).
//!
//! Each input comes with a [`Leased`], which names its view.

use super::super::blob::Blob;
use super::super::engine::{Ran, Request, Room, Selection, Stock};
use super::super::types::{ClusterId, Epoch, Key, Kind, NodeId};
use super::super::view::View;
use super::backup::LastWords;
use super::effect::Cast;

/// The view in which the node has a lease right now, if any. The lease counts only while the part has installed that very view: a part
/// hears of a view later than the membership, and by then another node may own its servers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leased(Option<(ClusterId, Epoch)>);

impl Leased {
    /// The node has no lease.
    pub const NO: Self = Self(None);

    /// The node has the lease of `view`, if `is_valid`.
    pub fn of(view: &View, is_valid: bool) -> Self {
        Self(is_valid.then_some((view.cluster, view.epoch)))
    }

    pub(super) fn is_in(self, view: &View) -> bool {
        self == Self::of(view, true)
    }
}

/// An input of a part.
///
/// A `token` is the driver's name for somebody who waits: it is used once, and is less than 2^63. `key` and `gen_` name a server, as
/// [`Effect::Start`](super::Effect::Start) did. The driver drops what comes from a server that has ended since.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Input {
    /// A client of this node calls a server. `is_inside`: the client is a handler or a cast, which a leaving node still serves.
    Call {
        token: u64,
        key: Key,
        request: Request,
        is_inside: bool,
    },
    /// A client asks where a server is.
    Locate { token: u64, key: Key },
    /// A client wants the next keys of a server type whose hashes are `from` or greater.
    List {
        token: u64,
        kind: Kind,
        from: u64,
        selection: Box<Selection>,
    },
    /// A client gave up. The part forgets its request, unless a server has it.
    Cancel { token: u64, key: Key },

    /// A server has handled the oldest request that the part gave it. Or it has handled one that came `direct` from a client of this
    /// node, with the client's token. Such an outcome counts from now on: if the part has given the server up, the call begins anew.
    Ran {
        key: Key,
        gen_: Epoch,
        ran: Ran,
        direct: Option<(u64, Request)>,
    },
    /// A server has answered a request before its turn, and has changed nothing.
    AnsweredEarly {
        key: Key,
        gen_: Epoch,
        request: Request,
        reply: Blob,
    },
    /// A handler has cast calls, and has left the version `ver` behind. Its `Ran` came before.
    Casts {
        key: Key,
        gen_: Epoch,
        ver: u64,
        casts: Vec<Cast>,
    },
    /// A handler is about to call another server, and waits until all keepers have the version `ver`.
    AwaitBackup {
        token: u64,
        key: Key,
        gen_: Epoch,
        ver: u64,
    },
    /// A server is about to be killed, and hands over what only it remembers.
    LastWords {
        key: Key,
        gen_: Epoch,
        words: LastWords,
    },
    /// A server has ended. With `again`, a `Restart` follows. Otherwise the next request starts the server.
    Exited { key: Key, gen_: Epoch, again: bool },
    /// The supervisor restarts a server.
    Restart { key: Key, gen_: Epoch },
    /// A server is idle, and may go to rest.
    Rest {
        key: Key,
        gen_: Epoch,
        words: Option<LastWords>,
    },
    /// An actor should move to the member `to`. The shard defers its requests, and the next `Rest` that succeeds completes the move.
    Move { key: Key, gen_: Epoch, to: NodeId },

    /// This is what the members report of their memory now.
    Room(Box<Room>),
    /// The node needs the memory of its surplus records. All disks have what the members had at the last such input.
    DropSurplus,

    /// A peer was connected.
    LinkUp,
    /// The link to a peer has ended, and the frames in flight are lost.
    LinkDown(NodeId),
    /// A frame could not leave, since there is no link to its peer.
    NotSent(NodeId),

    /// This view was decided. The nodes in `left` are not in it because they handed over and left.
    Install { view: View, left: Vec<NodeId> },
    /// The next view goes on from the disks, and this is what the disk of this node has for the part.
    Restore(Box<Stock>),
    /// No disk can bring back a copy from before this epoch.
    Purged(Epoch),
    /// This life of the node is over, and the driver has ended all servers. The part forgets everything, and goes on as `me`.
    Dissolve { me: NodeId, view: View },
    /// All parts of the node have completed the barrier of this epoch, and it is this part's turn to send its suspects.
    Calm(Epoch),
    /// The node has a lease again.
    Leased,
    /// The node does not serve. The part refuses the requests that have not started.
    Refuse,
    /// The node is about to leave. The part takes no new requests from outside.
    Quiesce,
    /// All members are about to stop. The part rings no more timers: they ring after the next start.
    Mute,

    /// [`TICK_MS`](super::TICK_MS) have passed. `now_ms` is the time since 1970, for the timers of servers.
    Tick { now_ms: u64 },
    /// The driver has time for background work: see [`Deadline::Now`](super::Deadline::Now).
    Heal,
}
