//! The messages in the inboxes of the shards and the membership.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::oneshot;

use crate::error::Failure;
use crate::net::Arrival;
use crate::protocol::blob::Blob;
use crate::protocol::durability;
use crate::protocol::engine::{
    BarrierProgress, Engine, MailboxReport, Offloaded, Ran, RecoveredRecords, RefreshedRecord,
    Request, Selection,
};
use crate::protocol::restore_mode::RestoreModeCommand;
use crate::protocol::shard::Cast;
use crate::protocol::stub::Stub;
use crate::protocol::types::{ActorKind, DurabilityMode, Epoch, Key, Member, NodeId, NodeName};
use crate::protocol::view::View;
use crate::storage::Contents;

use crate::runtime::actor::activation::Instance;
use crate::runtime::client::pending_replies::ReplySender;
use crate::runtime::disk_writer::checkpoint_job::CheckpointJob;
use crate::runtime::shard::backpressure::Queued;
use crate::runtime::shard::listing::ListedActor;

/// A message to a shard.
pub(crate) enum ToShard {
    /// A client calls an actor.
    Call {
        reply_tx: ReplySender,
        key: Key,
        request: Request,
        queued: Queued,
    },
    /// A client asks where an actor is.
    Locate {
        reply_tx: ReplySender,
        key: Key,
        queued: Queued,
    },
    /// A client lists the keys of an actor type whose hashes are `from` or greater.
    List {
        reply_tx: ReplySender,
        kind: ActorKind,
        from: u64,
        selection: Box<Selection>,
    },
    /// An import or an erasure has finished with an actor, which may now be passivated.
    Passivate(Key),
    /// The jobs of an actor wait for a permit, and this member has a shorter queue.
    MoveForJobs(Key, NodeId),
    /// An actor has handled the oldest call in its queue.
    Ran { actor: Arc<Instance>, ran: Ran },
    /// An actor has made a version that announces an attempt.
    Announce { actor: Arc<Instance>, data: Blob },
    /// An actor reports about its mailbox.
    Mailbox {
        actor: Arc<Instance>,
        report: MailboxReport,
    },
    /// An actor has answered a queued call out of order.
    AnsweredEarly {
        actor: Arc<Instance>,
        request: Request,
        reply: Blob,
    },
    /// An actor has handled a call that a local client made directly, bypassing the shard.
    Served {
        actor: Arc<Instance>,
        reply_tx: ReplySender,
        request: Request,
        ran: Ran,
        queued: Queued,
    },
    /// A handler has made casts. They are sent when all keepers have this version of the actor.
    Casts {
        actor: Arc<Instance>,
        ver: u64,
        casts: Vec<Cast>,
        queued: Queued,
    },
    /// A handler waits until all keepers have this version of its actor.
    AwaitBackup {
        actor: Arc<Instance>,
        ver: u64,
        mode: DurabilityMode,
        reply_tx: oneshot::Sender<()>,
    },
    /// An actor without a ractor actor crashed, or was killed.
    Ended(Arc<Instance>),
    /// An actor's restart backoff has elapsed.
    Restart { key: Key, gen_: Epoch },
    /// A frame from a peer.
    Frame { from: NodeId, bytes: Arrival },
    /// A peer has acknowledged the frames of the other shards. This shard may now send it a frame
    /// that needs an acknowledgement.
    MayAsk,
    /// The connection to a peer ended, and the frames in flight are lost.
    LinkDown { peer: NodeId },
    /// A peer was connected.
    LinkUp,
    /// The node has a lease again.
    Leased,
    /// A view was decided.
    Install {
        view: View,
        /// The nodes that are not in the view because they handed over and left.
        left: Vec<NodeId>,
    },
    /// All shards of the node have completed the resident or the whole barrier of this epoch.
    /// The shards receive this one after the other.
    Synced(Epoch),
    /// The disk thread requests the next records of a checkpoint.
    Checkpoint(Box<CheckpointJob>),
    /// The next view is restored from the disks. These are the records that our disk has for the
    /// shard.
    Restore(Box<RecoveredRecords>),
    /// The node is joining, and reads its previous store.
    AwaitCache,
    /// The records that the previous store has for the shard.
    Cache(Box<RecoveredRecords>),
    /// The read of a stub has ended, with its snapshot unless it has failed.
    Loaded(Box<(Key, Stub, Option<Blob>)>),
    /// The read of a stub has ended with a transient error, which says nothing about its bytes.
    LoadDeferred(Box<(Key, Stub)>),
    /// The stubs that the shard chose for cleaning have been read.
    ReadToClean(Vec<ValueWrite>),
    /// The writer thread has finished with the records that the shard chose to offload.
    Offloaded(Vec<Offloaded>),
    /// No disk can bring back a copy from before this epoch.
    Purged(Epoch),
    /// Every working disk has recorded the view of this epoch.
    Recorded(Epoch),
    /// The checkpoint with this number is durable.
    Written(u64),
    /// The disks of these members are marked failed.
    FailedDisks(Vec<NodeName>),
    /// Time passed.
    Tick,
    /// The shard stops accepting calls, and reports when it has drained.
    Quiesce(oneshot::Sender<()>),
    /// The node is slow to drain. From now on, the shard moves the actors that peers wait for.
    Evacuate,
    /// The shard stops firing timers, and reports when no call is left. It still accepts calls.
    Mute(oneshot::Sender<()>),
    /// The shard rejects the calls that have not started, since this node is not serving.
    Refuse,
    /// Lists the actors of a type. Only one listing runs at a time.
    LocalActors {
        kind: ActorKind,
        reply_tx: oneshot::Sender<Vec<ListedActor>>,
    },
    /// An erasure or an inspection reads the engine. The function must be quick.
    Query(Box<dyn FnOnce(&Engine) + Send>),
    /// An erasure replaces an outdated record.
    Refresh(Box<RefreshedRecord>),
    /// Kills an actor. The answer is false if the actor is not running here.
    Kill {
        key: Key,
        reply_tx: oneshot::Sender<bool>,
    },
    /// See [`Input::DropSurplus`](crate::protocol::shard::Input::DropSurplus). The shard answers
    /// when it has taken the step.
    DropSurplus(oneshot::Sender<()>),
    /// This incarnation of the node has ended. The shard resets all its state, and continues as the
    /// new incarnation.
    Reset { me: NodeId, view: View },
}

/// The reply sender of an operator's command.
pub(crate) type CommandReplySender = oneshot::Sender<Result<(), Failure>>;

/// A message to the membership.
pub(crate) enum ToMembers {
    /// Time passed.
    Tick,
    /// A liveness check of the membership.
    Respond(oneshot::Sender<()>),
    /// An erasure asks for the former members that may return.
    Absent(oneshot::Sender<Vec<NodeName>>),
    /// A connection is ready.
    LinkUp(Member),
    /// A connection ended.
    LinkDown { peer: NodeId, refused: bool },
    /// The connection to a name's address was refused.
    DialRefused { name: NodeName, addr: Arc<str> },
    /// The guardian of another node reports that the node's process has ended.
    Died(NodeId),
    /// A peer knows a later incarnation of this node's name.
    Stale { known: u64 },
    /// A serialized message from a peer.
    Control { from: NodeId, bytes: Arrival },
    /// A node answers at the address of a name.
    Answered { called: NodeName, peer: Member },
    /// One shard has made progress in the barrier.
    Progress {
        shard: usize,
        epoch: Epoch,
        progress: BarrierProgress,
    },
    /// A shard requests the view after this epoch, with the same members.
    Renew(Epoch),
    /// The writer thread has probed the disk, and says whether it works.
    DiskProbed(bool),
    /// A message about the disks.
    Disk(ToDisks),
    /// The operator connects a linked peer.
    Connect {
        peer: NodeId,
        reply_tx: CommandReplySender,
    },
    /// The operator forgets names.
    Forget {
        names: Vec<NodeName>,
        /// Whether needed stores may be given up.
        accepts_loss: bool,
        reply_tx: CommandReplySender,
    },
    /// The operator accepts a possible loss.
    AcceptLoss { reply_tx: CommandReplySender },
    /// The operator begins or ends restore mode.
    Restore(RestoreModeCommand),
    /// The operator wants the node to leave, perhaps for good.
    Leave {
        for_good: bool,
        reply_tx: CommandReplySender,
    },
    /// The node is stopping without having handed over all its data. The membership says farewell
    /// to the others, so that they need not wait for this node.
    Farewell {
        for_good: bool,
        reply_tx: oneshot::Sender<()>,
    },
}

/// A message to the ractor actor that drives the durability protocol.
pub(crate) enum ToDisks {
    Input(durability::Input),
    /// The store was read. None if reading failed.
    Loaded(Option<Box<Loaded>>),
    /// The records do not fit into memory, for this reason. The node must stop.
    TooLarge(String),
    /// A client has the answer to a durable call made in the epoch `since`, and waits until it is
    /// on all disks.
    Durable {
        since: Epoch,
        reply_tx: oneshot::Sender<bool>,
    },
}

/// Everything that was read from a store.
pub(crate) struct Loaded {
    pub(crate) contents: Contents,
    /// The records of each shard.
    pub(crate) recovered: Vec<RecoveredRecords>,
    /// The records of the previous stores, for each shard.
    pub(crate) previous: Vec<RecoveredRecords>,
    /// How many actors of each type are in `recovered`.
    pub(crate) actors: BTreeMap<ActorKind, u64>,
}

impl Loaded {
    pub(crate) fn new(
        contents: Contents,
        recovered: Vec<RecoveredRecords>,
        previous: Vec<RecoveredRecords>,
    ) -> Self {
        let mut actors = BTreeMap::new();
        recovered
            .iter()
            .for_each(|records| records.count(&mut actors));
        Self {
            contents,
            recovered,
            previous,
            actors,
        }
    }
}

/// A record on its way to a value file.
#[derive(Debug)]
pub(crate) struct ValueWrite {
    pub(crate) key: Key,
    /// The record as it was chosen: a snapshot, or a stub in a file that is cleaned.
    pub(crate) data: Blob,
    /// The bytes to write. None if the stub is damaged.
    pub(crate) snapshot: Option<Blob>,
}
