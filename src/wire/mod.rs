//! The wire format of the messages between nodes, and the compatibility rules for rolling upgrades.
//!
//! ```text
//!   shard frame:    version, header, message, message, …    each with a length prefix
//!   control frame:  version, message
//! ```
//! One more control frame has no version. It carries the times of two clocks: see
//! `net/link/clock_skew.rs`.
//!
//! The decoder returns errors, never panics, and never allocates according to a length that the
//! sender claims. `versions.rs` negotiates the version of the format.
//!
//! # How to change a message
//!
//! A cluster is upgraded node by node, so nodes of two adjacent releases talk to each other.
//! `protocol/src/codec/mod.rs` describes the serialization. `tests/wire` has recordings of what
//! each supported release sends, and `wire/tests/recorded.rs` checks that we read all of them.
//!
//! **A new field** comes last in its struct, and may be omitted: `protocol/src/codec/mod.rs` shows
//! how. Old nodes skip it. If the struct has a `later`, the new field comes before that: old nodes
//! store or forward such a struct without losing anything. A type that they forward without a
//! `later` (a `NodeId`, the `ClusterConfig`, a dedup window) gets no new field: put the field next
//! to it.
//!
//! **A new variant** comes last in its enum, but before a variant that serde skips. Old nodes do
//! not know it:
//!
//! - They report a new kind of message as [`NotKnown`], and
//!   continue. A request begins with its token, so that its sender can tell which one they mean.
//! - A new variant inside a message makes the whole message unknown to them, or turns an answer
//!   into [`Unknown`](crate::protocol::engine::CallAnswer::Unknown). So answer old requests in the
//!   old way.
//! - A new form of a copy goes through [`FrameWriter::push_copy`], or old nodes would acknowledge
//!   it unread.
//!
//! **A new behaviour** that all nodes must support, such as a new rule for keepers, starts when all
//! members support it. A release with such changes raises `PROTOCOL_LEVEL` once, and each of them
//! waits for `View::has_level` with that number, as in `has_level(3)`. Never compare with
//! `PROTOCOL_LEVEL`: the next release raises it, and would turn the rule off beside nodes that
//! still rely on it.
//!
//! **Anything else** (a field that is removed, or changes its type or meaning) needs a new
//! [`VERSION`]. The release that introduces it still reads and writes the previous version, for
//! nodes that know no newer one. The handshake negotiates the version (`Release::agree`). The
//! following release may drop the old format. It then also raises the oldest version in
//! `wire/versions.rs`, and deletes the recordings of the releases that it no longer understands.
//!
//! **Dropping a release** without a new version raises `OLDEST_RELEASE` and `OLDEST_LEVEL`. The
//! handshake refuses an older node by the name of its release, and the membership refuses it by the
//! level of its `Member`. Delete the gates up to `OLDEST_LEVEL`, and the rules that they replaced.
//! The recordings of snapshots and manifests must stay in some release's directory, since stores
//! have those bytes for ever.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::config::WAITING_BYTES_MIN;
use crate::encoding::VALUE_BYTES_MAX;
use crate::protocol::SHARDS;
use crate::protocol::blob::Raw;
use crate::protocol::codec::{self, NotKnown};
use crate::protocol::engine::{Copied, Msg};
use crate::protocol::membership;
use crate::protocol::shard::{FrameAck, FrameHead, FrameMessage, FrameWriter, KeptCopies};
use crate::protocol::types::{ActorKind, ClusterId, Epoch, Key, KeyRef};

#[cfg(test)]
pub(crate) mod tests;
mod versions;

pub(crate) use versions::{IncompatibleRelease, Release, VERSION};

/// The size limit of a control message.
const CONTROL_BYTES_MAX: usize = 1024 * 1024;

// One shard has capacity for a call and a reply of the largest size, in addition to the share of
// parked messages.
const _: () = assert!(WAITING_BYTES_MIN >= SHARDS * 4 * VALUE_BYTES_MAX);

/// Why bytes cannot be decoded. Only the messages before the error were used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    /// Another version of the protocol.
    #[error(
        "it has version {0} of the wire, and this node reads version {VERSION}: run the same release on every node"
    )]
    Version(u8),
    /// The bytes are not a valid encoding.
    #[error("{len} bytes arrived where {expected} was expected")]
    Malformed { len: usize, expected: &'static str },
    /// A message that only later releases know. Its sender must be notified.
    #[error("a message of kind {} arrived, which only later releases know", .0.kind)]
    NotKnown(NotKnown),
}

fn malformed(bytes: &[u8], expected: &'static str) -> DecodeError {
    let len = bytes.len();
    DecodeError::Malformed { len, expected }
}

/// The serialized header of a frame.
#[derive(Serialize, Deserialize)]
struct Header {
    /// The sender's cluster.
    cluster: ClusterId,
    epoch: Epoch,
    number: u64,
    /// The acknowledgement: the number of the frame, and the exceptions among its copies. None
    /// instead of a list of exceptions: the copies are void.
    ack: Option<(u64, Option<Vec<u32>>)>,
    #[serde(default, skip_serializing_if = "codec::is_default")]
    is_backlogged: bool,
}

impl Header {
    fn new(cluster: ClusterId, head: FrameHead) -> Self {
        let is_backlogged = head.ack.as_ref().is_some_and(|it| it.is_backlogged);
        let ack = head
            .ack
            .map(|FrameAck { number, copies, .. }| match copies {
                KeptCopies::Void => (number, None),
                KeptCopies::Kept { except } => (number, Some(except)),
            });
        Self {
            cluster,
            epoch: head.epoch,
            number: head.number,
            ack,
            is_backlogged,
        }
    }

    fn into_head(self) -> FrameHead {
        let ack = self.ack.map(|(number, except)| FrameAck {
            number,
            copies: except.map_or(KeptCopies::Void, |except| KeptCopies::Kept { except }),
            is_backlogged: self.is_backlogged,
        });
        FrameHead {
            epoch: self.epoch,
            number: self.number,
            ack,
        }
    }
}

/// Why serialization cannot fail.
const ALWAYS_SERIALIZABLE: &str = "the codec supports all our own messages";

/// The tag before a copy that is neither a Put nor a Hold. No message has this variant index.
const COPY: u8 = 0x7f;

/// The variant index of [`Msg::Put`].
const PUT: u8 = 3;

/// The variant index of [`Msg::Hold`].
const HOLD: u8 = 5;

/// A Put or a Hold. They are frequent, so they are serialized and deserialized without a [`Msg`].
#[derive(Serialize, Deserialize)]
struct PutOrHold<'a> {
    number: u8,
    kind: ActorKind,
    #[serde(borrow)]
    name: Raw<'a>,
    gen_: Epoch,
    ver: u64,
    #[serde(borrow)]
    data: Raw<'a>,
}

/// The largest buffer that a [`FrameBuffer`] keeps for the next one.
const FRAME_CAPACITY_MAX: usize = 64 * 1024;

/// The largest finished frame that stays in its [`FrameBuffer`]. A link sends a larger one in
/// pieces, and so needs to own it.
const BORROWED_BYTES_MAX: usize = 16 * 1024;

/// A frame that is being written. [`finish`](Self::finish) empties it, and keeps its buffer for the
/// next one.
#[derive(Debug, Default)]
pub(crate) struct FrameBuffer {
    body: Vec<u8>,
    /// The last finished frame, if it was small.
    finished: Vec<u8>,
}

impl FrameWriter for FrameBuffer {
    fn push(&mut self, msg: &Msg) {
        append(msg, msg.content_bytes(), &mut self.body);
    }

    fn copy(&mut self, key: &Key, copied: Copied<'_>) {
        let copy = PutOrHold {
            number: if copied.is_hold { HOLD } else { PUT },
            kind: key.kind(),
            name: Raw(key.name().as_bytes()),
            gen_: copied.gen_,
            ver: copied.ver,
            data: Raw(copied.data),
        };
        append(&copy, copied.data.len(), &mut self.body);
    }

    fn push_copy(&mut self, msg: &Msg) {
        let written = codec::with_length(&mut self.body, msg.content_bytes(), |to| {
            to.push(COPY);
            codec::write(msg, to)
        });
        written.expect(ALWAYS_SERIALIZABLE);
    }

    fn len(&self) -> usize {
        self.body.len()
    }
}

impl FrameBuffer {
    /// Returns the bytes to send, and empties the frame. A link copies a small frame, so that needs
    /// no allocation.
    pub(crate) fn finish(&mut self, cluster: ClusterId, head: FrameHead) -> Cow<'_, [u8]> {
        let bytes = &mut self.finished;
        bytes.clear();
        bytes.reserve_exact(self.body.len() + 40);
        bytes.push(VERSION);
        append(&Header::new(cluster, head), 0, bytes);
        bytes.extend_from_slice(&self.body);
        self.body.clear();
        self.body.shrink_to(FRAME_CAPACITY_MAX);
        match bytes.len() <= BORROWED_BYTES_MAX {
            true => Cow::Borrowed(bytes),
            false => Cow::Owned(std::mem::take(bytes)),
        }
    }
}

/// Reads a frame. Its messages continue to its end, or to the first error.
pub(crate) fn read_frame(
    bytes: &[u8],
) -> Result<(ClusterId, FrameHead, Messages<'_>), DecodeError> {
    let mut remaining = check_version(bytes)?;
    let header =
        codec::take_prefixed(&mut remaining).ok_or(malformed(bytes, "a frame with a header"))?;
    let header: Header =
        codec::read(header).map_err(|_| malformed(header, "the header of a frame"))?;
    Ok((header.cluster, header.into_head(), Messages { remaining }))
}

/// The messages of a frame.
#[derive(Debug)]
pub(crate) struct Messages<'a> {
    remaining: &'a [u8],
}

impl<'a> Messages<'a> {
    fn take(&mut self) -> Result<FrameMessage<'a>, DecodeError> {
        let truncated = malformed(self.remaining, "a whole message");
        let msg = codec::take_prefixed(&mut self.remaining).ok_or(truncated)?;
        if let [PUT | HOLD, ..] = msg {
            return read_copy(msg).ok_or(malformed(msg, "a copy of an actor with a valid key"));
        }
        let other_copy = msg.strip_prefix(&[COPY]);
        match read_message(other_copy.unwrap_or(msg)) {
            Ok(msg) => Ok(FrameMessage::Other(msg)),
            Err(DecodeError::NotKnown(what)) => Ok(FrameMessage::NotKnown {
                what,
                is_copy: other_copy.is_some(),
            }),
            Err(error) => Err(error),
        }
    }
}

fn read_copy(msg: &[u8]) -> Option<FrameMessage<'_>> {
    let copy: PutOrHold<'_> = codec::read(msg).ok()?;
    let copied = Copied {
        is_hold: copy.number == HOLD,
        gen_: copy.gen_,
        ver: copy.ver,
        data: copy.data.0,
    };
    Some(FrameMessage::Copy(
        KeyRef::read(copy.kind, copy.name.0)?,
        copied,
    ))
}

impl<'a> Iterator for Messages<'a> {
    type Item = Result<FrameMessage<'a>, DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.remaining.is_empty() {
            return None;
        }
        let read = self.take();
        if read.is_err() {
            self.remaining = &[];
        }
        Some(read)
    }
}

/// Serializes a control message.
pub(crate) fn control(msg: &membership::Msg) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    codec::write(msg, &mut bytes).expect(ALWAYS_SERIALIZABLE);
    bytes
}

/// Deserializes a control message.
pub(crate) fn read_control(bytes: &[u8]) -> Result<membership::Msg, DecodeError> {
    let msg = check_version(bytes)?;
    // No view is that large. A list of tiny entries would take many times more memory than its
    // encoding.
    if msg.len() > CONTROL_BYTES_MAX {
        return Err(malformed(msg, "a message of at most 1 MiB"));
    }
    read_message(msg)
}

fn read_message<'a, M: Deserialize<'a>>(msg: &'a [u8]) -> Result<M, DecodeError> {
    codec::read(msg).map_err(|error| match error {
        codec::Error::NotKnown => DecodeError::NotKnown(NotKnown::of(msg)),
        codec::Error::Malformed | codec::Error::Unsupported => malformed(msg, "a valid message"),
    })
}

/// Checks the version, and returns the bytes after it.
fn check_version(bytes: &[u8]) -> Result<&[u8], DecodeError> {
    match bytes.split_first() {
        Some((&VERSION, remaining)) => Ok(remaining),
        Some((&other, _)) => Err(DecodeError::Version(other)),
        None => Err(malformed(bytes, "a version")),
    }
}

fn append<T: Serialize>(value: &T, estimated_len: usize, to: &mut Vec<u8>) {
    codec::with_length(to, estimated_len, |to| codec::write(value, to)).expect(ALWAYS_SERIALIZABLE);
}
