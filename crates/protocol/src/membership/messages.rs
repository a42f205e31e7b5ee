//! The membership's wire messages.

use serde::{Deserialize, Serialize};

use crate::agreement;
use crate::codec::{self, NotKnown};
use crate::durability::{DiskProgress, StoreInfo};
use crate::load::NodeLoad;
use crate::types::{Epoch, Member, Millis, NodeId, NodeName, ViewId};
use crate::view::View;

/// A membership message from one node to another.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Msg {
    /// A heartbeat: the sender's epoch, its clock (echoed by the pong), and the members it cannot
    /// hear.
    Ping {
        /// The sender's installed epoch.
        epoch: Epoch,
        /// The sender's clock when it sent this.
        sent: Millis,
        /// Members of that view that the sender does not hear.
        unheard: Vec<NodeId>,
        /// The piggybacked pong for the receiver's last ping, if that could be delayed.
        pong: Option<Pong>,
        /// Whether the receiver may piggyback the pong on its own next ping.
        can_wait: bool,
        /// The sender's checkpoint progress, if any member has a disk.
        #[serde(default, skip_serializing_if = "codec::is_default")]
        disk: Option<Box<DiskProgress>>,
        /// The load of the sender. The drivers add it and read it.
        #[serde(default, skip_serializing_if = "codec::is_default")]
        load: Option<Box<NodeLoad>>,
    },
    /// The answer to a ping whose pong may not be delayed.
    Pong(Pong),
    /// A Paxos message about the view after `epoch`.
    Agree {
        /// The epoch whose members decide.
        epoch: Epoch,
        /// The incarnations that the sender knows to be dead. They never return, so this may be
        /// gossiped.
        dead: Vec<NodeId>,
        /// The incarnations in `dead` that handed over their data before they ended, so that
        /// nothing is lost with them.
        handed_over: Vec<NodeId>,
        /// The Paxos message.
        step: agreement::Msg,
    },
    /// A decided view. It is sent to its members, to the evicted, and to any node that shows an
    /// older view.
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
    /// The sender's description of itself, for a node that shares no view with it.
    Hello(Box<Hello>),
    /// The sender follows the receiver, and asks to be admitted.
    Join {
        /// The node that asks.
        member: Member,
        /// The nodes that it is linked to.
        met: Vec<NodeId>,
    },
    /// The sender does not admit the receiver.
    Refused(JoinRefusal),
    /// An operator has accepted all losses up to that epoch.
    LossAccepted {
        /// The epoch in which the last of these losses was detected.
        epoch: Epoch,
    },
    /// The sender's incarnation is ending.
    Farewell {
        /// The epoch of a view without the receiver that the sender has voted for; otherwise the
        /// sender's installed epoch.
        epoch: Epoch,
        /// Whether its last barrier was complete, so that nothing is lost with it.
        handed_over: bool,
        /// Whether it will never return, so that nobody needs to wait for its name.
        for_good: bool,
    },
    /// The sender does not know the kind of a message from the receiver.
    NotKnown(NotKnown),
    /// The sender follows the receiver, and passes on its operator's command to recover from a
    /// backup. Only the receiver knows whom the cluster waits for.
    Recover,
}

/// The answer to a ping.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Pong {
    /// The epoch of the ping.
    pub epoch: Epoch,
    /// The ping's send time, echoed unchanged.
    pub sent: Millis,
}

/// Why a node is not admitted.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum JoinRefusal {
    /// A live member has that name.
    NameInUse,
    /// This incarnation was evicted, or a later one of its name is known. The node must return with
    /// a greater incarnation.
    Evicted {
        /// The last incarnation of that name that the sender knows.
        known: u64,
    },
}

/// Whether a node is in a cluster, or has asked to be admitted to one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Role {
    /// The node is in no cluster, and has asked nobody to admit it.
    Looking,
    /// The node has asked this leader to admit it. An incarnation asks only one node.
    Following(NodeId),
    /// The node is in a cluster.
    Member,
}

/// A node's description of itself, sent to every linked node that shares no view with it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Hello {
    /// Increases with each change, so that a stale hello is dropped.
    pub serial: u64,
    /// The role of the sender.
    pub role: Role,
    /// The sender's view, if it is a member.
    pub view: Option<View>,
    /// The latest view that the sender knows of.
    pub latest: Option<ViewId>,
    /// Whether the sender would bootstrap a cluster, or continue its own, if all known nodes
    /// followed it.
    pub leads: bool,
    /// The number of the sender's invitation, which increases with each one; 0 while a node is
    /// missing.
    pub invites: u64,
    /// The last invitation that the sender has seen from each of its peers.
    pub seen: Vec<(NodeId, u64)>,
    /// All nodes that the sender knows by name, each in its last known incarnation.
    pub known: Vec<Member>,
    /// The incarnations that an operator has declared gone permanently.
    pub forgotten: Vec<NodeId>,
    /// The nodes that belong to the sender's cluster: peers of a pending `connect`, and former
    /// members that did not leave permanently.
    pub wants: Vec<NodeName>,
    /// The sender refuses to serve until an operator accepts the loss of this epoch.
    pub refuses: Option<Epoch>,
    /// The names that an operator has given to the sender.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub listed: Option<Vec<NodeName>>,
    /// The sender's store, unless the sender is in a view that does not wait for stores.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub store: Option<Box<StoreInfo>>,
    /// The incarnations whose stores are no longer awaited.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub unawaited: Vec<NodeId>,
}
