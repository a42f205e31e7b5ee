//! The messages about the membership, as they travel from node to node.

use serde::{Deserialize, Serialize};

use crate::protocol::agreement;
use crate::protocol::disks::{Folder, Progress};
use crate::protocol::growing::{self, NotKnown};
use crate::protocol::load::NodeLoad;
use crate::protocol::types::{Epoch, Mark, Member, Millis, NodeId, NodeName};
use crate::protocol::view::View;

/// A message about the membership, from node to node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Msg {
    /// A heartbeat: the sender's epoch, its clock (echoed by the pong), and the members it cannot hear.
    Ping {
        /// The sender's installed epoch.
        epoch: Epoch,
        /// The sender's clock when it sent this.
        sent: Millis,
        /// Members of that view that the sender does not hear.
        unheard: Vec<NodeId>,
        /// The answer to the receiver's last ping, if that could wait.
        pong: Option<Pong>,
        /// Whether the answer can wait for the receiver's own next ping.
        can_wait: bool,
        /// How far the sender's disk is, if any member has one.
        #[serde(default, skip_serializing_if = "growing::is_default")]
        disk: Option<Box<Progress>>,
        /// The load of the sender. The drivers add it and read it.
        #[serde(default, skip_serializing_if = "growing::is_default")]
        load: Option<Box<NodeLoad>>,
    },
    /// The answer to a ping that cannot wait.
    Pong(Pong),
    /// A step of the agreement on the view after `epoch`.
    Agree {
        /// The epoch whose members decide.
        epoch: Epoch,
        /// Identities that the sender knows to be dead (they never come back, so this may be passed on).
        dead: Vec<NodeId>,
        /// The identities in `dead` that had handed over their data before they ended, so that nothing is lost with them.
        handed_over: Vec<NodeId>,
        /// The step.
        step: agreement::Msg,
    },
    /// A decided view, for its members, for the evicted, and for a node that shows an older view.
    ViewIs {
        /// The view.
        view: View,
        /// The epoch in the [`Msg::ViewWanted`] that this answers; 0 if nobody asked.
        asked: Epoch,
    },
    /// Asks for the receiver's view, because the sender saw a later epoch than its own.
    ViewWanted {
        /// The sender's epoch.
        epoch: Epoch,
    },
    /// The sender's account of itself, for a node that shares no view with it.
    Greeting(Box<Greeting>),
    /// The sender follows the receiver, and asks to be admitted.
    Join {
        /// The node that asks.
        member: Member,
        /// The nodes that it is linked to.
        met: Vec<NodeId>,
    },
    /// The sender does not admit the receiver.
    Refused(Refusal),
    /// An operator has accepted all losses up to that epoch.
    LossAccepted {
        /// The epoch in which the last of these losses was found.
        epoch: Epoch,
    },
    /// The sender stops for good.
    Farewell {
        /// The last epoch that the sender may have helped to begin without the receiver; else its installed epoch.
        epoch: Epoch,
        /// Whether its last barrier was complete, so that nothing is lost with it.
        handed_over: bool,
        /// Whether it will not come back, so that nobody waits for its name any more.
        for_good: bool,
    },
    /// The sender does not know a message of the receiver.
    NotKnown(NotKnown),
}

/// The answer to a ping.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Pong {
    /// The epoch of the ping.
    pub epoch: Epoch,
    /// The clock of the ping, unchanged.
    pub sent: Millis,
}

/// Why a node is not admitted.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Refusal {
    /// A living member has that name.
    NameInUse,
    /// This identity was evicted, or its name had a later life: it must come back with a greater incarnation.
    Evicted {
        /// The last life of that name that the sender knows of.
        known: u64,
    },
}

/// Whether a node is in a cluster, or has asked to be admitted to one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Role {
    /// It is in no cluster, and has asked nobody to admit it.
    Looks,
    /// It has asked that node to admit it. One life asks one node only.
    Follows(NodeId),
    /// It is in a cluster.
    Member,
}

/// A node's account of itself, for every linked node that shares no view with it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Greeting {
    /// Grows with each change, so that an outdated greeting is dropped.
    pub serial: u64,
    /// The role of the sender.
    pub role: Role,
    /// The sender's view, if it is a member.
    pub view: Option<View>,
    /// The latest view that the sender has heard of.
    pub latest: Option<Mark>,
    /// Whether the sender would found a cluster, or go on with its own, if everybody followed it.
    pub leads: bool,
    /// The number of the sender's invitation, greater each time; 0 while a node is missing.
    pub invites: u64,
    /// The last invitation that the sender has seen of each of its peers.
    pub seen: Vec<(NodeId, u64)>,
    /// All nodes that the sender knows by name, in their last known lives.
    pub known: Vec<Member>,
    /// Lives that an operator has declared gone for good.
    pub forgotten: Vec<NodeId>,
    /// The nodes that belong to the sender's cluster: an operator has told it to connect to them, or they were members, and did
    /// not leave for good.
    pub wants: Vec<NodeName>,
    /// The sender answers nobody until an operator accepts the loss of that epoch.
    pub refuses: Option<Epoch>,
    /// The names that an operator has given to the sender. A node of release 0.2.0 does not say which ones these are.
    #[serde(default, skip_serializing_if = "growing::is_default")]
    pub listed: Option<Vec<NodeName>>,
    /// The sender's folder, unless the sender is in a view that does not wait for folders.
    #[serde(default, skip_serializing_if = "growing::is_default")]
    pub folder: Option<Box<Folder>>,
    /// The lives whose folders nobody waits for.
    #[serde(default, skip_serializing_if = "growing::is_default")]
    pub unawaited: Vec<NodeId>,
}
