//! The inputs that a driver gives its shard.
//!
//! Rule: **Lease of one view** (lease).
//!
//! Each input comes with a [`Leased`], which names the view in which the node has a lease. The
//! shard answers only if it has installed that view.

use super::super::blob::Blob;
use super::super::engine::{
    Headroom, MailboxReport, Offloaded, Ran, RecoveredRecords, RefreshedRecord, Request, Selection,
};
use super::super::stub::Stub;
use super::super::types::{ActorKind, ClusterId, DurabilityMode, Epoch, Key, NodeId, NodeName};
use super::super::view::View;
use super::backup::FinalSnapshot;
use super::effect::Cast;

/// The view in which the node has a lease right now, if any. The lease counts only while the shard
/// has installed that very view: a shard learns of a view later than the membership, and by then
/// another node may own its actors.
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

/// An input of a shard.
///
/// A `token` is the driver's id for a waiting caller. It is used once. `key`
/// and `gen_` identify an actor, as in [`Effect::Start`](super::Effect::Start). The driver drops
/// inputs from an actor that has stopped since.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Input {
    /// A client of this node calls an actor. `is_inside`: the client is a handler or a cast, which
    /// a leaving node still serves.
    Call {
        token: u64,
        key: Key,
        request: Request,
        is_inside: bool,
    },
    /// A client asks where an actor is.
    Locate { token: u64, key: Key },
    /// A client asks for the next keys of an actor type whose hashes are `from` or greater.
    List {
        token: u64,
        kind: ActorKind,
        from: u64,
        selection: Box<Selection>,
    },
    /// A client stopped waiting. The shard drops its request, unless an actor already has it.
    Cancel { token: u64, key: Key },

    /// An actor has handled the oldest request that the shard gave it, or a `direct` one from a
    /// client of this node, with the client's token. A direct outcome counts only from now on: if
    /// the shard has released the actor, the call starts over.
    Ran {
        key: Key,
        gen_: Epoch,
        ran: Ran,
        direct: Option<(u64, Request)>,
    },
    /// An actor has made a version that announces an attempt. The outcome of its request follows.
    Announce { key: Key, gen_: Epoch, data: Blob },
    /// An actor reports about its mailbox.
    Mailbox {
        key: Key,
        gen_: Epoch,
        report: MailboxReport,
    },
    /// An actor has answered a request out of turn, and has changed nothing.
    AnsweredEarly {
        key: Key,
        gen_: Epoch,
        request: Request,
        reply: Blob,
    },
    /// A handler has made casts, and has produced version `ver`. Its `Ran` came earlier.
    Casts {
        key: Key,
        gen_: Epoch,
        ver: u64,
        casts: Vec<Cast>,
    },
    /// A handler is about to call another actor, and waits until all keepers have version `ver`,
    /// and their disks have what `mode` needs. The default is the mode of the actor's type.
    AwaitBackup {
        token: u64,
        key: Key,
        gen_: Epoch,
        ver: u64,
        mode: DurabilityMode,
    },
    /// An actor is about to be killed, and hands over its final snapshot.
    FinalSnapshot {
        key: Key,
        gen_: Epoch,
        snapshot: FinalSnapshot,
    },
    /// An actor has stopped. With `again`, a `Restart` follows. Otherwise the next request starts
    /// the actor.
    Exited { key: Key, gen_: Epoch, again: bool },
    /// The supervisor restarts an actor.
    Restart { key: Key, gen_: Epoch },
    /// An actor is idle, and may be passivated.
    Passivate {
        key: Key,
        gen_: Epoch,
        snapshot: Option<FinalSnapshot>,
    },
    /// An actor should move to the member `to`. The shard defers its requests, and the next
    /// `Passivate` that succeeds completes the move.
    Move { key: Key, gen_: Epoch, to: NodeId },

    /// The memory limits that follow from the members' latest reports.
    Headroom(Box<Headroom>),
    /// The node needs the memory of its surplus records. All disks have what the members held at
    /// the previous such input.
    DropSurplus,
    /// The read of this stub has ended, with its snapshot unless it has failed.
    Loaded(Box<(Key, Stub, Option<Blob>)>),
    /// The read of a stub has ended with a transient error, which says nothing about its bytes.
    LoadDeferred(Box<(Key, Stub)>),
    /// These records are durable in a value file.
    Offloaded(Vec<Offloaded>),
    /// The node is joining, and reads its previous store. `Cache` follows.
    AwaitCache,
    /// The shard's records from the previous store.
    Cache(Box<RecoveredRecords>),
    /// An erasure asks to replace an outdated record by this version. The shard may ignore that.
    Refresh(Box<RefreshedRecord>),

    /// A link to a peer has come up.
    LinkUp,
    /// The link to a peer has ended, and the frames in flight are lost.
    LinkDown(NodeId),
    /// A frame could not be sent, since there is no link to its peer.
    NotSent(NodeId),

    /// This view was decided. The nodes in `left` are not in it because they handed over and left.
    Install { view: View, left: Vec<NodeId> },
    /// The next view recovers from the disks. These are the shard's records from this node's disk.
    Restore(Box<RecoveredRecords>),
    /// The checkpoint with this number is durable, or the commit that extends it. Only a shard that
    /// [awaits](super::super::engine::CheckpointEnd::is_awaited) it needs this input, and must get
    /// it before the next commit begins.
    Written(u64),
    /// The disks of these members are marked failed.
    FailedDisks(Vec<NodeName>),
    /// Every working disk has recorded the view of this epoch.
    Recorded(Epoch),
    /// No disk can bring back a copy from before this epoch.
    Purged(Epoch),
    /// This incarnation of the node has ended, and the driver has stopped all actors. The shard
    /// drops all state, and continues as `me`.
    Reset { me: NodeId, view: View },
    /// All shards of the node have completed the resident or the whole barrier of this epoch, and
    /// it is this shard's turn to send its possible poison messages.
    Synced(Epoch),
    /// The node has a lease again.
    Leased,
    /// The node does not serve. The shard refuses the requests that have not started.
    Refuse,
    /// The node is about to leave. The shard accepts no new external requests.
    Quiesce,
    /// A full shutdown begins. The shard fires no more timers; they fire after the next start.
    StopTimers,

    /// [`TICK_MS`](super::TICK_MS) have passed. `now_ms` is the Unix time, for the timers of
    /// actors.
    Tick { now_ms: u64 },
    /// The driver has time for background repair: see [`Deadline::Now`](super::Deadline::Now).
    Repair,
}
