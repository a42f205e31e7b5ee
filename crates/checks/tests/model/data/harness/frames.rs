//! Copies and their acknowledgements in frames, as a real node sends them: the peer queues and the
//! frame numbering are production code.
//!
//! The model has one key, so a frame has at most one copy. Everything else is sent as a separate
//! message. A frame arrives once or never: a duplicate would be acknowledged under a number that
//! nobody waits for.

use std::convert::Infallible;

use statekeeper_protocol::engine::{Copied, Msg};
use statekeeper_protocol::shard::{
    FRAME_BYTES, FrameAck, FrameHead, FrameLinks, FrameMessage, FrameWriter, KeptCopies, Leased,
    ShardFrame,
};
use statekeeper_protocol::types::{Epoch, Key, NodeId};

use super::content::{Content, Packet};
use super::net::*;
use super::node::Node;
use super::world::*;
use crate::loose;

/// A frame as the model's network stores it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub struct Frame {
    number: u8,
    taken: Option<Receipt>,
    copy: Option<Copy>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
struct Copy {
    is_hold: bool,
    at: Version,
    val: Val,
}

/// The acknowledgement of a frame.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
struct Receipt {
    number: u8,
    copies: Kept,
}

/// What became of the copy in a frame.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
enum Kept {
    Void,
    All,
    Except,
}

impl Frame {
    pub fn has_copy(self) -> bool {
        self.copy.is_some()
    }
}

impl Receipt {
    fn of(taken: &FrameAck) -> Self {
        let copies = match &taken.copies {
            KeptCopies::Void => Kept::Void,
            KeptCopies::Kept { except } if except.is_empty() => Kept::All,
            KeptCopies::Kept { .. } => Kept::Except,
        };
        let number = taken.number as u8;
        Self { number, copies }
    }

    fn taken(self) -> FrameAck {
        let kept = |except| KeptCopies::Kept { except };
        let copies = match self.copies {
            Kept::Void => KeptCopies::Void,
            Kept::All => kept(Vec::new()),
            Kept::Except => kept(vec![0]),
        };
        let number = self.number.into();
        FrameAck {
            number,
            copies,
            is_backlogged: false,
        }
    }
}

/// A frame that is being filled: it has capacity for one copy.
#[derive(Default)]
struct Page(Option<Copy>);

impl FrameWriter for Page {
    fn push(&mut self, msg: &Msg) {
        panic!("the model sends this as a message of its own: {msg:?}");
    }

    fn copy(&mut self, _: &Key, copied: Copied<'_>) {
        self.0 = Some(Copy {
            is_hold: copied.is_hold,
            at: Version::of(copied.gen_, copied.ver),
            val: Val::decode(copied.data),
        });
    }

    fn len(&self) -> usize {
        self.0.map_or(0, |_| FRAME_BYTES)
    }
}

/// Links on which only these peers have capacity.
struct CapacityFor(Set);

impl FrameLinks for CapacityFor {
    fn has_capacity(&mut self, peer: &NodeId) -> bool {
        has(self.0, index(peer))
    }
}

impl Node {
    /// Receives a frame.
    pub(super) fn take_in(&mut self, lease: Leased, from: u8, epoch: u8, frame: Frame) {
        let Frame {
            number,
            taken,
            copy,
        } = frame;
        let head = FrameHead {
            epoch: Epoch(epoch.into()),
            number: number.into(),
            ack: taken.map(Receipt::taken),
        };
        let data = copy.map(|copy| copy.val.encode());
        let copied = copy.zip(data.as_ref()).map(|(copy, data)| Copied {
            is_hold: copy.is_hold,
            gen_: Epoch(copy.at.gen_.into()),
            ver: copy.at.ver.into(),
            data,
        });
        let read =
            copied.map(|copied| Ok::<_, Infallible>(FrameMessage::Copy(KEY.borrowed(), copied)));
        let frame = ShardFrame {
            from: &id(from),
            cluster: MAIN,
            head,
            messages: read,
        };
        let Ok(()) = self.shard.receive_frame(lease, frame);
    }

    /// Takes what is queued for these peers.
    pub(super) fn take_copies(&mut self, peers: Set, is_framed: bool) -> Vec<(u8, Content)> {
        if is_framed {
            let frames = std::iter::from_fn(|| self.next_frame(peers));
            return frames
                .map(|(to, frame)| (to, Content::Frame(frame)))
                .collect();
        }
        let copies = loose::take_out(&mut self.shard, &mut CapacityFor(peers));
        copies
            .iter()
            .filter_map(|(to, copy)| Some((index(to), Content::of(copy)?)))
            .collect()
    }

    /// The next frame to one of these peers, and its receiver.
    fn next_frame(&mut self, peers: Set) -> Option<(u8, Frame)> {
        let mut page = Page::default();
        let (to, head) = self.shard.next_frame(&mut CapacityFor(peers), &mut page)?;
        let frame = Frame {
            number: head.number as u8,
            taken: head.ack.as_ref().map(Receipt::of),
            copy: page.0,
        };
        Some((index(to), frame))
    }

    /// Whether a frame to that peer is in flight.
    pub(super) fn may_time_out(&self, to: u8) -> bool {
        self.shard.clone().time_out_frame(&id(to))
    }
}

impl Cfg {
    /// Sends the queued copies and acknowledgements to these peers, whose links have capacity.
    pub fn put(&self, w: &mut World, from: u8, peers: Set) {
        let sent = w.update(from, ("put", peers, self.framed), |node, output| {
            output.copies = node.take_copies(peers, self.framed);
        });
        if let Some(sent) = sent {
            Self::send_copies(w, from, &sent.copies);
        }
    }

    pub(super) fn send_copies(w: &mut World, from: u8, copies: &[(u8, Content)]) {
        let epoch = w.node(from).map_or(0, Node::epoch);
        for &(to, content) in copies {
            w.send(Packet {
                epoch,
                from,
                to,
                content,
            });
        }
    }

    /// A node times out the frame in flight to a peer.
    pub(super) fn time_out(&self, w: &mut World, from: u8, to: u8) {
        w.update(from, ("time out", to), |node, _| {
            _ = node.shard.time_out_frame(&id(to))
        });
        if !self.slow_puts {
            self.put(w, from, bit(to));
        }
    }
}
