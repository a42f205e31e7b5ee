//! The interface between the membership state machine and its driver: inputs, effects, and the
//! status that an operator sees.

use std::sync::Arc;

use super::messages::Msg;
use crate::durability::{self, Absence};
use crate::restore_mode::RestoreModeCommand;
use crate::types::{ClusterId, Epoch, Member, Millis, NodeId, NodeName, ViewId};
use crate::view::View;

/// An input to the state machine.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Input {
    /// Time has passed. Due at least every [`Members::pace`](super::Members::pace).
    Tick,
    /// There is an authenticated connection to exactly this incarnation of a node.
    LinkUp(Member),
    /// The connection to a peer ended.
    LinkDown {
        /// The peer.
        peer: NodeId,
        /// Whether a new connection to the same address was refused at once, which means that the
        /// process is gone.
        refused: bool,
    },
    /// A message from a linked peer.
    Message {
        /// The sender, as authenticated by the connection's handshake.
        from: NodeId,
        /// The message.
        msg: Msg,
    },
    /// The operator wants this node and a linked peer to be in one cluster.
    Connect {
        /// The peer.
        peer: NodeId,
        /// Identifies the command in its answer.
        token: u64,
    },
    /// The operator vouches that the processes with these names are gone permanently.
    Forget {
        /// The names of the lost nodes.
        names: Vec<NodeName>,
        /// Identifies the command in its answer.
        token: u64,
    },
    /// The operator accepts a possible loss.
    AcceptLoss {
        /// Identifies the command in its answer.
        token: u64,
    },
    /// The operator begins or ends restore mode.
    Restore(RestoreModeCommand),
    /// The operator wants this node to leave gracefully. The data plane is already quiescent.
    Leave {
        /// Whether the node will never return under its name.
        for_good: bool,
        /// Identifies the command in its answer.
        token: u64,
    },
    /// The data plane has sent its *done* of `epoch` (`complete` is false), or has received the
    /// *done* of every member (true).
    Synced {
        /// The epoch.
        epoch: Epoch,
        /// Whether the *done* of every member has arrived.
        complete: bool,
    },
    /// In this epoch a member refuses copies for lack of memory, so the barrier may never complete.
    OutOfMemory(Epoch),
    /// This node stops, whether or not it has handed over. From now on it neither serves nor votes.
    Stop {
        /// Whether the node will never return under its name.
        for_good: bool,
    },
    /// A connection attempt was refused: nothing listens at the address.
    DialRefused {
        /// The name expected there.
        name: NodeName,
        /// The address.
        addr: Arc<str>,
    },
    /// The guardian of this incarnation reports that its process has ended.
    Died(NodeId),
    /// A peer refuses this incarnation, because it knows a later one of the same name. The next
    /// incarnation must be later still.
    Stale {
        /// The latest incarnation that the peer knows.
        known: u64,
    },
    /// A shard of this node wants a view after this epoch, with the same members: see
    /// `engine/slots/tombstones.rs`.
    Renew(Epoch),
    /// The attempt of a possible poison message blocks a thread of this node: see `attempts.rs`.
    Hung,
    /// A node has proven its identity at the address of an [`Effect::Identify`], or at one that an
    /// operator has listed.
    Answered {
        /// The name under which it was listed or is known.
        called: NodeName,
        /// The node that answered, which may be this node itself.
        peer: Member,
    },
    /// The other nodes with a membership record on this machine. Needed while
    /// [`Members::looks_around`](super::Members::looks_around) is true.
    Neighbours(Vec<Neighbour>),
    /// An input to the durability rules.
    Disk(durability::Input),
    /// Whether all other members could take over this node's copies. A node steps out only after
    /// this input, which is due at each tick while its disk is marked failed.
    Capacity {
        /// The epoch of those members.
        epoch: Epoch,
        /// Whether each has the memory and the disk space, and is not about to stop.
        has_capacity: bool,
        /// How many nodes have stepped out, and have not returned.
        stepped_out: usize,
    },
    /// The response to [`Effect::ProbeDisk`]: whether the disk works.
    DiskProbed(bool),
}

/// Why a node does not join.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum DiskMismatch {
    /// It has a disk, and these nodes have none.
    OthersLackDisks(Vec<NodeName>),
    /// It has no disk, and these nodes have one.
    OthersHaveDisks(Vec<NodeName>),
}

/// An action for the driver to carry out.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Effect {
    /// Send to a linked peer; dropped if the link is down.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        msg: Msg,
    },
    /// Persist this membership record for the node's next process, before carrying out the effects
    /// that follow.
    Remember(MembershipRecord),
    /// An effect of the durability rules.
    Disk(durability::Effect),
    /// Find out whether the disk takes a write in time, and has space for this node's copies.
    /// Respond with [`Input::DiskProbed`].
    ProbeDisk,
    /// This node does not join, and has stopped.
    DiskMismatch(DiskMismatch),
    /// Install this view in the data plane.
    Install(View),
    /// This node may answer clients until the given time, by its own clock. Emitted whenever that
    /// time changes.
    Lease {
        /// The end of the lease.
        until: Millis,
    },
    /// Connect to a node that is not linked. The machine retries until the link is up or no longer
    /// wanted.
    Dial {
        /// The name expected there.
        name: NodeName,
        /// The address; empty if only the membership records on this machine have it.
        addr: Arc<str>,
    },
    /// Find out which incarnation of `name` answers at `addr`. A link with a later incarnation
    /// proves nothing, since a node can claim any address. The answer is [`Input::Answered`].
    Identify {
        /// The name of the member that listened there.
        name: NodeName,
        /// The address.
        addr: Arc<str>,
    },
    /// Close the connection to this peer, which is stale, evicted or silent.
    Hangup(NodeId),
    /// This incarnation was evicted, or can no longer be admitted. Drop all state and all links,
    /// and continue alone as this new incarnation.
    Rejoin(Member),
    /// The result of an operator's command.
    Answer {
        /// The command's token.
        token: u64,
        /// The result.
        result: Result<(), CommandFailure>,
    },
    /// The node has left the cluster, and may stop.
    Left,
    /// This node has bootstrapped an empty cluster.
    Bootstrapped {
        /// The latest known epoch of an earlier cluster, if there was one. None of its members is
        /// left.
        former: Option<Epoch>,
    },
    /// A message was dropped, since no correct node sends it: its sender is broken or malicious.
    Refused {
        /// The sender.
        from: NodeId,
        /// A description of the message and of what was expected, for the operator's log.
        reason: String,
    },
    /// Data may be lost with the members that vanished since the last complete barrier: there are
    /// too many of them, or less than a majority continues. An actor is lost if its owner and all
    /// its keepers are among them.
    PossibleLoss {
        /// The epoch in which the loss was detected.
        epoch: Epoch,
        /// The nodes that vanished.
        nodes: Vec<NodeId>,
    },
}

/// Why an operator's command failed or timed out. The library's `Failure` has the same variants. It
/// adds their messages, which include what the protocol cannot know: why nodes are not linked.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(
    missing_docs,
    reason = "the library's `Failure` documents each variant"
)]
pub enum CommandFailure {
    Established,
    NameInUse,
    NoAnswer,
    Waits(Vec<NodeName>),
    Unknown(NodeName),
    Ambiguous(NodeName),
    Myself,
    Alive(NodeName),
    NoLoss,
    NotMember,
    NotHandedOver,
    Overtaken,
}

/// What this node is doing, as its operator sees it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Status {
    /// The node knows no other node, or the others have left. It serves no requests.
    Alone,
    /// The node is looking for its cluster, waiting for the nodes with which to bootstrap one, or
    /// waiting to be admitted.
    Joining,
    /// The node serves requests, and all copies are in place.
    Serving,
    /// The node serves what it can, while copies are still being replicated for the latest view.
    Syncing,
    /// Data may be lost, and no operator has accepted that yet. The node serves no requests.
    Refusing,
    /// The node has no lease, because too few members answer it. It keeps its state but serves no
    /// requests.
    Suspended,
    /// The node is handing over its actors, and will then stop (graceful shutdown).
    Leaving,
}

impl Status {
    /// Whether a node with this status answers requests.
    #[doc(hidden)]
    pub fn answers(self) -> bool {
        matches!(self, Self::Serving | Self::Syncing)
    }
}

/// Why a node waits for another node because of a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StoreWait {
    /// The other node's store is missing.
    Absent(Absence),
    /// A node of that name is present, but belongs to another cluster.
    IsForeign,
    /// The other node is still reading its store.
    Reads,
    /// The other node is a member, and has a copy of this node's store.
    HasSameStore,
}

/// The membership record: what a node persists so that its next process finds the cluster again.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct MembershipRecord {
    /// The latest view that the node was in, or had learnt of.
    pub latest: Option<ViewId>,
    /// The nodes to ask.
    pub known: Vec<Member>,
}

/// Another node on this machine, known from the file with its [`MembershipRecord`]. Its process
/// holds a lock on that file while it runs.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Neighbour {
    /// Its last incarnation, and the address at which that listens or listened.
    pub member: Member,
    /// Whether its process may run: the lock on its file does not prove that it has ended.
    pub runs: bool,
    /// The cluster that its membership record names.
    pub cluster: Option<ClusterId>,
    /// Whether an operator has asked this node to connect to it.
    pub listed: bool,
}

pub(super) fn send(to: &NodeId, msg: Msg) -> Effect {
    Effect::Send {
        to: to.clone(),
        msg,
    }
}

pub(super) fn answer(token: u64, result: Result<(), CommandFailure>) -> Effect {
    Effect::Answer { token, result }
}

pub(super) fn refused(from: &NodeId, reason: String) -> Effect {
    let from = from.clone();
    Effect::Refused { from, reason }
}
