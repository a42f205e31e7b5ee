//! Buffers frames from another cluster, which may be about to admit this node.
//!
//! Rule: **Early frames** (frames).
//!
//! Such a frame is read and acknowledged when a view of its cluster is installed. Frames beyond the
//! limits are dropped, and their sender retransmits the messages that are still needed.

use std::convert::Infallible;

use super::super::blob::{Blob, VALUE_BYTES_MAX};
use super::super::codec::NotKnown;
use super::super::engine::{Copied, Msg, REQUEST_BYTES};
use super::super::types::{ClusterId, Epoch, Key, NodeId};
use super::frame::{FrameHead, FrameMessage, ShardFrame};

/// The most frames that are buffered.
const FRAMES_MAX: usize = 16;

/// The size limit of the buffered messages, in bytes.
const BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;

/// The frames that wait for a view.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct EarlyFrames(Vec<EarlyFrame>);

/// A frame that waits for a view.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct EarlyFrame {
    from: NodeId,
    cluster: ClusterId,
    head: FrameHead,
    messages: Vec<OwnedMessage>,
    bytes: usize,
}

/// A [`FrameMessage`] that borrows nothing.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum OwnedMessage {
    Copy {
        key: Key,
        is_hold: bool,
        gen_: Epoch,
        ver: u64,
        data: Blob,
    },
    Other(Msg),
    NotKnown {
        what: NotKnown,
        is_copy: bool,
    },
}

impl EarlyFrames {
    /// Buffers a frame if there is capacity.
    ///
    /// # Errors
    /// A message cannot be deserialized. The whole frame is dropped.
    pub(super) fn keep<'a, E>(
        &mut self,
        frame: ShardFrame<'_, impl IntoIterator<Item = Result<FrameMessage<'a>, E>>>,
    ) -> Result<(), E> {
        if self.0.len() == FRAMES_MAX {
            return Ok(());
        }
        let free = BYTES_MAX - self.0.iter().map(|frame| frame.bytes).sum::<usize>();
        let (mut messages, mut bytes) = (Vec::new(), 0);
        for read in frame.messages {
            let message = OwnedMessage::of(read?);
            bytes += message.weight();
            if bytes > free {
                return Ok(());
            }
            messages.push(message);
        }
        self.0.push(EarlyFrame {
            from: frame.from.clone(),
            cluster: frame.cluster,
            // We have sent no frame in that cluster, so its members have none to acknowledge.
            head: FrameHead {
                ack: None,
                ..frame.head
            },
            messages,
            bytes,
        });
        Ok(())
    }

    /// Takes all buffered frames, oldest first.
    pub(super) fn take(&mut self) -> Vec<EarlyFrame> {
        std::mem::take(&mut self.0)
    }
}

impl EarlyFrame {
    /// The frame, as if it had just arrived.
    pub(super) fn arrived(
        &self,
    ) -> ShardFrame<'_, impl Iterator<Item = Result<FrameMessage<'_>, Infallible>>> {
        ShardFrame {
            from: &self.from,
            cluster: self.cluster,
            head: self.head.clone(),
            messages: self.messages.iter().map(|message| Ok(message.read())),
        }
    }
}

impl OwnedMessage {
    fn of(read: FrameMessage<'_>) -> Self {
        match read {
            FrameMessage::Copy(key, copied) => Self::Copy {
                key: key.to_key(),
                is_hold: copied.is_hold,
                gen_: copied.gen_,
                ver: copied.ver,
                data: copied.data.into(),
            },
            FrameMessage::Other(msg) => Self::Other(msg),
            FrameMessage::NotKnown { what, is_copy } => Self::NotKnown { what, is_copy },
        }
    }

    fn read(&self) -> FrameMessage<'_> {
        match *self {
            Self::Copy {
                ref key,
                is_hold,
                gen_,
                ver,
                ref data,
            } => FrameMessage::Copy(
                key.borrowed(),
                Copied {
                    is_hold,
                    gen_,
                    ver,
                    data,
                },
            ),
            Self::Other(ref msg) => FrameMessage::Other(msg.clone()),
            Self::NotKnown { what, is_copy } => FrameMessage::NotKnown { what, is_copy },
        }
    }

    fn weight(&self) -> usize {
        match self {
            Self::Copy { data, .. } => REQUEST_BYTES + data.len(),
            Self::Other(msg) => msg.weight(),
            Self::NotKnown { .. } => REQUEST_BYTES,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::view::View;
    use super::super::tests::{Pair, deliver, install, member};
    use super::super::{Settings, Shard};
    use super::*;

    #[test]
    fn a_newcomer_reads_the_frames_that_came_before_its_view() {
        let (mut pair, new) = (Pair::new(), member("c@h"));
        let next = pair
            .owner
            .engine()
            .view()
            .next(&[member("b@h").id], Some(&new), &[]);
        let mut newcomer = Shard::new(
            new.id.clone(),
            View::alone(ClusterId(2), new),
            Settings::default(),
        );
        pair.step(install(&next));
        assert!(deliver(&mut pair.owner, &mut newcomer, pair.lease));
        assert!(newcomer.engine().record(&pair.key).is_none());
        newcomer.handle(pair.lease, install(&next));
        assert!(newcomer.engine().record(&pair.key).is_some());
    }

    #[test]
    fn frames_and_their_bytes_are_limited() {
        for (len, kept) in [(0, FRAMES_MAX), (BYTES_MAX / 3, 2)] {
            let put = Msg::Put {
                key: Pair::new().key,
                gen_: Epoch(1),
                ver: 1,
                data: vec![7; len].into(),
            };
            let mut early = EarlyFrames::default();
            for _ in 0..=FRAMES_MAX {
                let Ok(()) = early.keep::<Infallible>(ShardFrame {
                    from: &member("a@h").id,
                    cluster: ClusterId(1),
                    head: FrameHead {
                        epoch: Epoch(1),
                        number: 1,
                        ack: None,
                    },
                    messages: [Ok(FrameMessage::from(&put))],
                });
            }
            assert_eq!(early.take().len(), kept);
        }
    }
}
