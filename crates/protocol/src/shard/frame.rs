//! A frame: a batch of messages from a shard to the same shard on another node.

use super::super::codec::NotKnown;
use super::super::engine::{Copied, Msg};
use super::super::types::{ClusterId, Epoch, Key, KeyRef, NodeId};

/// The batch size limit: a frame is full at this many bytes of messages. A single message may be
/// larger.
pub const FRAME_BYTES: usize = 256 * 1024;

/// A frame received from a peer.
#[derive(Debug)]
pub struct ShardFrame<'a, M> {
    /// The sender.
    pub from: &'a NodeId,
    /// The sender's cluster.
    pub cluster: ClusterId,
    /// The header.
    pub head: FrameHead,
    /// The messages, each as a [`FrameMessage`] or as its deserialization error.
    pub messages: M,
}

/// The header of a frame.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct FrameHead {
    /// The epoch of the messages, and of the acknowledgement in `ack`.
    pub epoch: Epoch,
    /// The frame's sequence number if its sender waits for an acknowledgement, and 0 otherwise. No
    /// two frames to the same incarnation of a node have the same number.
    pub number: u64,
    /// The acknowledgement of a frame that the receiver sent.
    pub ack: Option<FrameAck>,
}

/// A message of a frame. Puts and Holds are frequent, and borrow from the frame.
#[derive(Debug)]
pub enum FrameMessage<'a> {
    /// A [`Msg::Put`], or a [`Msg::Hold`].
    Copy(KeyRef<'a>, Copied<'a>),
    /// Any other message.
    Other(Msg),
    /// A message that only later releases know.
    NotKnown {
        /// The kind and the token of the message.
        what: NotKnown,
        /// Whether the message is a copy to store, in an unknown form.
        is_copy: bool,
    },
}

impl<'a> From<&'a Msg> for FrameMessage<'a> {
    /// The message as its receiver reads it from a frame.
    fn from(msg: &'a Msg) -> Self {
        let (Msg::Put {
            key,
            gen_,
            ver,
            data,
        }
        | Msg::Hold {
            key,
            gen_,
            ver,
            data,
        }) = msg
        else {
            return Self::Other(msg.clone());
        };
        let copied = Copied {
            is_hold: matches!(msg, Msg::Hold { .. }),
            gen_: *gen_,
            ver: *ver,
            data,
        };
        Self::Copy(key.borrowed(), copied)
    }
}

impl FrameMessage<'_> {
    /// The key that the message is about. None if it is not about a single key.
    pub fn key(&self) -> Option<KeyRef<'_>> {
        match self {
            Self::Copy(key, _) => Some(*key),
            Self::Other(msg) => msg.key().map(Key::borrowed),
            Self::NotKnown { .. } => None,
        }
    }
}

/// A frame that is being filled.
pub trait FrameWriter {
    /// Appends a message.
    fn push(&mut self, msg: &Msg);
    /// Appends a Put or a Hold.
    fn copy(&mut self, key: &Key, copied: Copied<'_>);
    /// Appends a copy in another form. The receiver counts it among the Puts and Holds, even if it
    /// does not know this form.
    fn push_copy(&mut self, msg: &Msg) {
        self.push(msg);
    }
    /// The size of the messages in bytes.
    fn len(&self) -> usize;
    /// Whether the frame has no messages.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// Whether the frame should be sent before more is added.
    fn is_full(&self) -> bool {
        self.len() >= FRAME_BYTES
    }
}

/// An unserialized frame, for checks. Each message counts as one byte.
impl FrameWriter for Vec<Msg> {
    fn push(&mut self, msg: &Msg) {
        self.push(msg.clone());
    }

    fn copy(&mut self, key: &Key, copied: Copied<'_>) {
        self.push(copied.to_msg(key.clone()));
    }

    fn len(&self) -> usize {
        self.len()
    }
}

/// The acknowledgement of a frame.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct FrameAck {
    /// The number of the frame.
    pub number: u64,
    /// Which of the frame's Puts and Holds the receiver keeps. So a few bytes acknowledge many
    /// copies.
    pub copies: KeptCopies,
    /// Whether the receiver must offload records before it gets more repair copies.
    pub is_backlogged: bool,
}

/// Which Puts and Holds of a frame the receiver keeps.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum KeptCopies {
    /// No copy counts: the receiver is in another epoch, or cannot read the frame.
    Void,
    /// The receiver keeps all copies, with these exceptions.
    Kept {
        /// The indices of the exceptions among the Puts and Holds of the frame, ascending.
        except: Vec<u32>,
    },
}
