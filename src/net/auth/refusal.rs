//! The errors of the handshake: why it ends without a link.

use std::io;

use serde::{Deserialize, Serialize};

use crate::protocol::types::NodeName;
use crate::wire::IncompatibleRelease;

/// Why one side refuses the link. The reason is sent to the other side, so that both can log it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum HandshakeRefusal {
    /// The proof is wrong.
    #[error(
        "the cookies differ: give both nodes the same cookie file, unless they belong to different clusters"
    )]
    Cookie,
    /// Both ends are the same process.
    #[error("both ends are the same process")]
    Myself,
    /// Two live processes have the same name: both ends, or one end and a node that is linked
    /// already.
    #[error("a living node has the same name; start one of the two under another")]
    NameInUse,
    /// The initiator wanted another node; this is the name of the node that it reached.
    #[error("another node was asked for, this is {0}")]
    WrongName(NodeName),
    /// The refused incarnation is stale, or another process has the same one. The value is the
    /// known incarnation.
    #[error("that incarnation is stale, {0} is known; the node takes a new one")]
    Stale(u64),
    /// A link exists already, or is being established.
    #[error("they are connected already, or about to be")]
    AlreadyConnected,
    /// A temporary refusal: the node is starting or stopping, or an old link has not ended yet.
    #[error("busy; try again")]
    Busy,
    /// A message of the other side is invalid.
    #[error("its message is invalid")]
    Malformed,
    /// The incarnation is too far ahead of the refusing side's clock.
    #[error(
        "one of the two clocks is off by more than a century; set them, and start that node again"
    )]
    Clock,
    /// An admin request was proxied to a node that has no admin socket open.
    #[error("no shell can attach to it")]
    NoAdminSocket,
    /// A reason that only later releases know. This variant is never sent.
    #[error(
        "the other side runs a later release, and refuses for a reason that this one does not know: its log says why"
    )]
    #[serde(skip)]
    NotKnown,
}

/// How a handshake ends without a link.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    /// The connection broke.
    #[error("the connection broke in the handshake: {0}")]
    Io(#[from] io::Error),
    /// The other side does not speak this protocol.
    #[error("this is not a statekeeper node: {0}")]
    NotANode(&'static str),
    /// The other side speaks TLS.
    #[error("it speaks TLS, as nodes of release 0.1.0 do: start all nodes with the same release")]
    Tls,
    /// The other side has the cookie, but its release cannot be in one cluster with ours.
    #[error(transparent)]
    OtherRelease(#[from] IncompatibleRelease),
    /// The other side refused.
    #[error("the other side refused: {0}")]
    Refused(HandshakeRefusal),
    /// We refused, and sent the reason.
    #[error("this side refused: {0}")]
    Refusing(HandshakeRefusal),
}
