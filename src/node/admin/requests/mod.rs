//! The requests that a node answers on its admin socket, and their replies. Shells and tools send
//! them, and so do other nodes.
//!
//! A message is the byte `TYPED`, and then MessagePack with names. Adjacent releases must
//! understand each other, so a variant or a field keeps its name, and a further field needs a
//! default. The contents of transfers and erasures are serialized by position, as `wire/mod.rs`
//! describes. `tests/wire` has recordings.
//!
//! | file | requests |
//! | --- | --- |
//! | `transfer.rs` | of export and import |
//! | `backup.rs` | of the `backup` commands |
//! | `peers.rs` | of one node to another: queries, and the steps of an erasure |

pub mod backup;
pub(crate) mod peers;
pub mod transfer;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::peers::{ErasureRequest, NodeQuery};
use self::transfer::{TransferReply, TransferRequest};
use super::commands::Command;
use super::commands::reply::CommandReply;
use super::error::AdminError;
use crate::info::ViewInfo;
use crate::protocol::blob::Blob;
use crate::protocol::membership::Status;

/// The first byte of a message. No [`Question`](super::Question), no answer to one, and no request
/// to a proxy begins with it.
const TYPED: u8 = 0x7e;

/// The error for a reply that does not match its request.
pub(crate) const UNEXPECTED: &str =
    "the node sent an unexpected reply; run the same release on both sides";

/// A request to one node. Its reply is the variant of the same name.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AdminRequest {
    Command(Invocation),
    /// List the completions of the last word of this line.
    Complete(String),
    Status,
    Query(NodeQuery),
    Transfer(#[serde(with = "positional")] TransferRequest),
    Erasure(#[serde(with = "positional")] ErasureRequest),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AdminReply {
    Command(CommandReply),
    Complete(Vec<String>),
    Status(NodeStatus),
    /// The serialized value that the query asks for.
    Query(Blob),
    Transfer(#[serde(with = "positional")] TransferReply),
    Erasure(Vec<String>),
}

pub(crate) type AdminResponse = Result<AdminReply, AdminError>;

/// A command to run.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Invocation {
    /// None if the shell does not know the command. The node then parses the line.
    #[serde(with = "of_same_release")]
    pub(crate) command: Option<Command>,
    /// The command as it was typed. Only the node knows whether its application has one of that
    /// name.
    pub(crate) line: String,
    /// Whether a person has typed it.
    pub(crate) is_interactive: bool,
}

/// A node's description of itself. The command line chooses a node by it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct NodeStatus {
    pub(crate) cluster: u64,
    /// Whether it serves without a complaint, other than a possible loss.
    pub(crate) serves: bool,
    /// Whether its cluster may still change.
    pub(crate) is_joining: bool,
    /// Whether it lacks a quorum, or reports a possible loss.
    pub(crate) has_lost_members: bool,
    /// The name of its state, and what it waits for. Both are for people.
    pub(crate) state: String,
    pub(crate) details: Vec<String>,
}

impl From<&ViewInfo> for NodeStatus {
    fn from(view: &ViewInfo) -> Self {
        let mut details = view.detail_lines();
        details.extend(view.advice());
        let has_possible_loss = !view.possible_loss.is_empty();
        Self {
            cluster: view.cluster.0,
            serves: view.status == Status::Serving && (details.is_empty() || has_possible_loss),
            is_joining: view.status == Status::Joining,
            has_lost_members: view.status == Status::Suspended || has_possible_loss,
            state: view.state_name().to_owned(),
            details,
        }
    }
}

pub(super) fn encode(message: &impl Serialize) -> Vec<u8> {
    let mut bytes = vec![TYPED];
    rmp_serde::encode::write_named(&mut bytes, message).expect("our messages are serializable");
    bytes
}

/// None if the bytes are cut short, or are no such message of a release that this one understands.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    rmp_serde::from_slice(bytes.strip_prefix(&[TYPED])?).ok()
}

/// Embeds a value that is serialized by position.
mod positional {
    use serde::de::{DeserializeOwned, Error};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::protocol::blob::Blob;
    use crate::protocol::codec;
    use crate::saved;

    pub(super) fn serialize<S: Serializer>(
        value: &impl Serialize,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(&saved::serialize(value))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>, T: DeserializeOwned>(
        from: D,
    ) -> Result<T, D::Error> {
        codec::read(&Blob::deserialize(from)?).map_err(D::Error::custom)
    }
}

/// Embeds a command that only a node of the same release reads. Any other node parses the line, and
/// so refuses an option that it does not know. So commands may change freely.
mod of_same_release {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::node::admin::commands::Command;
    use crate::node::admin::requests::{decode, encode};
    use crate::protocol::blob::Blob;

    const RELEASE: &str = env!("CARGO_PKG_VERSION");

    pub(super) fn serialize<S: Serializer>(
        command: &Option<Command>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        (RELEASE, Blob::from(encode(command))).serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Command>, D::Error> {
        let (release, bytes) = <(String, Blob)>::deserialize(from)?;
        Ok(decode(&bytes).filter(|_| release == RELEASE).flatten())
    }
}
