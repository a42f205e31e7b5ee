//! The events that the network layer reports to the layers above it.

use std::sync::Arc;

use super::arrival::Arrival;
use crate::protocol::types::{Member, NodeId};

/// An event of the network layer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NetEvent {
    /// An authenticated link to this incarnation of a node is ready.
    LinkUp(Member),
    /// The link ended. This follows each [`NetEvent::LinkUp`] exactly once.
    LinkDown {
        /// The peer.
        peer: NodeId,
        /// Whether the peer's address refuses connections. Then its process is most likely gone.
        refused: bool,
    },
    /// A frame from a linked peer. It comes after the peer's `LinkUp`, and never after its
    /// `LinkDown`. A small frame may overtake a large one. The shards handle their frames when they
    /// are [due](Self::Due).
    Frame {
        /// The sender, as authenticated by the handshake.
        from: NodeId,
        /// The lane on which the frame arrived.
        lane: usize,
        /// The content of the frame.
        bytes: Arrival,
    },
    /// A shard that had to hold back an [ack-eliciting](super::framing::frames::AckFlags::asks)
    /// frame may now send it.
    MayAsk {
        /// The shard's lane.
        lane: usize,
    },
    /// These shards must now handle the preceding events.
    Due {
        /// Their lanes, one bit each.
        lanes: u64,
        /// Whether so few bytes arrived that the receiver should handle them inline, before it
        /// wakes other threads.
        here: bool,
    },
    /// A death notice: the guardian reports that the process of that incarnation has ended.
    Died(NodeId),
    /// An authenticated peer knows a later incarnation of our name, and refuses this one. Take a
    /// greater incarnation.
    Stale {
        /// The latest incarnation that the peer knows.
        known: u64,
    },
}

/// The callback for events. Async tasks call it, so it must not block.
pub(crate) type EventSink = Arc<dyn Fn(NetEvent) + Send + Sync>;
