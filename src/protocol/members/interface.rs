//! What the membership machine and its driver say to each other: inputs, effects, and what an operator sees.

use std::sync::Arc;

use super::messages::Msg;
use crate::protocol::disks::{self, Absence};
use crate::protocol::types::{ClusterId, Epoch, Mark, Member, Millis, NodeId, NodeName};
use crate::protocol::view::View;

/// An input of the machine.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Input {
    /// Time has passed. Due at least every [`Members::pace`](super::Members::pace).
    Tick,
    /// There is an authenticated connection to that very life of a node.
    LinkUp(Member),
    /// The connection to a peer ended.
    LinkDown {
        /// The peer.
        peer: NodeId,
        /// Whether a new connection to the same address was refused at once, which means that the process is gone.
        refused: bool,
    },
    /// A message of a linked peer.
    Message {
        /// The sender, as the connection's handshake proved.
        from: NodeId,
        /// The message.
        msg: Msg,
    },
    /// The operator wants this node to be in one cluster with that linked peer.
    Connect {
        /// The peer.
        peer: NodeId,
        /// The answer to this command repeats the token.
        token: u64,
    },
    /// The operator vouches that the processes of these names are gone for good.
    Forget {
        /// The names of the lost nodes.
        names: Vec<NodeName>,
        /// The answer to this command repeats the token.
        token: u64,
    },
    /// The operator accepts a possible loss.
    AcceptLoss {
        /// The answer to this command repeats the token.
        token: u64,
    },
    /// The operator wants this node to leave; the data plane is quiet.
    Leave {
        /// Whether it will not come back under its name.
        for_good: bool,
        /// The answer to this command repeats the token.
        token: u64,
    },
    /// The data plane has sent its *done* of `epoch` (`complete` is false), or has received the *done* of every member
    /// (true).
    Synced {
        /// The epoch.
        epoch: Epoch,
        /// Whether the *done* of every member has arrived.
        complete: bool,
    },
    /// In this epoch a member refuses copies for lack of memory, so the barrier may never complete.
    OutOfMemory(Epoch),
    /// This node stops, whether or not it has handed over. From now on it answers nobody and does not vote.
    Stop {
        /// Whether it will not come back under its name.
        for_good: bool,
    },
    /// A dialled address has refused the connection: nobody listens there.
    DialRefused {
        /// The name expected there.
        name: NodeName,
        /// The address.
        addr: Arc<str>,
    },
    /// The guardian of this life reports that its process has ended: see [`crate::guardian`].
    Died(NodeId),
    /// A peer refuses this life, because it knows a later one of the same name. The next life must be later still.
    Stale {
        /// The latest incarnation that the peer knows.
        known: u64,
    },
    /// A part of this node wants a view after that one, with the same members: see `engine/slots/blanks.rs`.
    Renew(Epoch),
    /// A node has proven its identity at the address of an [`Effect::Identify`], or at one that an operator has listed.
    Answered {
        /// The name that it was listed under, or is known by.
        called: NodeName,
        /// The node, which may be this one itself.
        peer: Member,
    },
    /// The other nodes that this machine knows of. Needed while [`Members::looks_around`](super::Members::looks_around) is true.
    Neighbours(Vec<Neighbour>),
    /// An input for the rules of the disks.
    Disk(disks::Input),
}

/// An action that the machine wants its driver to carry out.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Effect {
    /// Send to a linked peer; dropped if the link is down.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        msg: Msg,
    },
    /// Write this down for the next process of this node, before the effects that follow are carried out.
    Remember(Memory),
    /// An effect of the rules of the disks.
    Disk(disks::Effect),
    /// Install this view in the data plane.
    Install(View),
    /// This node may answer clients until that time, by its own clock. Sent whenever the time changes.
    Lease {
        /// The end of the lease.
        until: Millis,
    },
    /// Connect to a node that is not linked. The machine repeats this until the link is up, or not wanted any more.
    Dial {
        /// The name expected there.
        name: NodeName,
        /// The address; empty if only the files of this machine can tell it.
        addr: Arc<str>,
    },
    /// Find out which life of that name answers at that address. The link with a later life proves nothing, since a node can
    /// claim any address. The answer is [`Input::Answered`].
    Identify {
        /// The name of the member that listened there.
        name: NodeName,
        /// The address.
        addr: Arc<str>,
    },
    /// End the connection to that peer: it is stale, evicted or silent.
    Hangup(NodeId),
    /// This life was evicted, or cannot be admitted any more: drop all state and all links, and go on as this new identity,
    /// alone.
    Rejoin(Member),
    /// The result of an operator's command.
    Answer {
        /// The command's token.
        token: u64,
        /// The result.
        result: Result<(), Failure>,
    },
    /// The node has left the cluster, and may stop.
    Left,
    /// This node founds a cluster, which begins empty.
    Founded {
        /// The latest known epoch of an earlier cluster, if there was one. None of its members is left.
        former: Option<Epoch>,
    },
    /// A message was dropped, since no correct node sends it: its sender is broken or malicious.
    Refused {
        /// The sender.
        from: NodeId,
        /// What arrived and what was expected, for the operator's log.
        reason: String,
    },
    /// Data may be lost with members that vanished since the last complete barrier: there are too many of them, or less
    /// than a majority goes on. A server is lost if its owner and all its keepers are among them.
    PossibleLoss {
        /// The epoch in which the loss was found.
        epoch: Epoch,
        /// The nodes that vanished.
        nodes: Vec<NodeId>,
    },
}

/// Why an operator's command failed, or was not finished in time.
// `error.rs` has the texts, since they tell what the protocol cannot know: why nodes are not linked.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Failure {
    /// The nodes are members of different clusters.
    Established,
    /// A living node has this node's name.
    NameInUse,
    /// No node answers this any more: a cluster takes other settings over when all members have them.
    Different,
    /// The peer went away, or did not admit this node in time.
    NoAnswer,
    /// The command waits for nodes that are missing.
    Waits(Vec<NodeName>),
    /// This node knows nobody of that name.
    Unknown(NodeName),
    /// Nodes of several hosts have that short name.
    Ambiguous(NodeName),
    /// A node cannot forget itself.
    Myself,
    /// The named node is alive.
    Alive(NodeName),
    /// There is no possible loss to accept.
    NoLoss,
    /// This node is alone already, or is leaving.
    NotMember,
    /// The node stopped, but too few members answered, or had the memory, to hand over first.
    NotHandedOver,
    /// The agreement was overtaken by another view.
    Overtaken,
}

/// What this node is doing, as its operator sees it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Status {
    /// It knows nobody else, or the others have left: it serves nobody.
    Alone,
    /// It looks for its cluster, waits for the nodes with which it would found one, or has asked to be admitted.
    Joining,
    /// It answers, and all copies are in place.
    Serving,
    /// It answers what it can; copies of the latest view are still being made.
    Syncing,
    /// Data may be lost, and no operator has accepted that yet. It answers nobody.
    Refusing,
    /// It has no lease: too few members answer it. It keeps its state and answers nobody.
    Suspended,
    /// It hands over and then stops.
    Leaving,
}

impl Status {
    /// Whether a node with this status answers requests.
    #[doc(hidden)]
    pub fn answers(self) -> bool {
        matches!(self, Self::Serving | Self::Syncing)
    }
}

/// Why a node waits for another one because of a folder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wait {
    /// The folder that the other node had is missing.
    Absent(Absence),
    /// A node of that name is there, and belongs to another cluster.
    IsForeign,
    /// The other node reads its folder.
    Reads,
    /// The other node is a member, and has a copy of this node's folder.
    HasSameFolder,
}

/// The part of a node's knowledge that outlives its process, so that the next one finds the cluster again.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Memory {
    /// The latest view that the node was in, or had heard of.
    pub latest: Option<Mark>,
    /// The nodes to ask.
    pub known: Vec<Member>,
}

/// Another node of this machine, known from the file that has its [`Memory`]. Its process locks the file while it runs.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Neighbour {
    /// Its last life, and the address where this life listens or listened.
    pub member: Member,
    /// Whether its process may run: the lock on its file does not prove that it has ended.
    pub runs: bool,
    /// The cluster that its file names.
    pub cluster: Option<ClusterId>,
    /// Whether this node was told to connect to it.
    pub listed: bool,
}

pub(super) fn send(to: &NodeId, msg: Msg) -> Effect {
    Effect::Send {
        to: to.clone(),
        msg,
    }
}

pub(super) fn answer(token: u64, result: Result<(), Failure>) -> Effect {
    Effect::Answer { token, result }
}

pub(super) fn refused(from: &NodeId, reason: String) -> Effect {
    let from = from.clone();
    Effect::Refused { from, reason }
}
