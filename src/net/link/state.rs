//! One link to one incarnation of a peer: its state machine, its send queue, and its receive-side
//! backpressure.
//!
//! ```text
//!   Joining ──handshake──▶ Up ──the connection ends──▶ Lost ──▶ Gone
//!      └──────────────────┴─────────close──▶ Closing ───────────▲
//!
//!   LinkUp is delivered on entering Up, and LinkDown on leaving it for good.
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::arbiter::Existing;
use crate::net::arrival::Arrival;
use crate::net::auth::handshake::NodeIdentity;
use crate::net::event::NetEvent;
use crate::net::framing::outgoing::Outgoing;
#[cfg(feature = "ractor_cluster")]
use crate::net::framing::stream::Inlet;
use crate::protocol::types::NodeId;

/// The state of a link. It never returns to an earlier stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// The handshake is in progress.
    Joining,
    /// Ready.
    Up,
    /// The connection has broken, or the peer has closed it. We probe whether the peer still
    /// listens.
    Lost,
    /// This side has closed the link. Nothing that arrives is delivered.
    Closing,
    /// `LinkDown` has been delivered, if the link was ever up.
    Gone,
}

/// One link.
pub(crate) struct Link {
    /// The link's id at both ends: the initiator's tag.
    pub(crate) id: u64,
    /// The serial number of this link among all links of this node.
    pub(super) serial: u64,
    /// The peer.
    pub(crate) peer: NodeIdentity,
    /// Whether we initiated it.
    pub(super) outbound: bool,
    /// Whether it runs through a relay.
    pub(crate) is_relayed: bool,
    /// When it was created.
    begun: Instant,
    /// When the peer was last heard from, in milliseconds since `begun`.
    heard_ms: AtomicU64,
    /// Whether a search for another path to the peer is running.
    is_searching: AtomicBool,
    /// The send side, with its queue.
    pub(crate) out: Arc<Outgoing>,
    /// The receiving end of the tunnel for ractor's session.
    #[cfg(feature = "ractor_cluster")]
    pub(crate) stream: Inlet,
    stage: watch::Sender<Stage>,
    /// Whether the stage is after [`Stage::Up`]. Each frame needs this, and `stage` has a lock.
    is_ending: AtomicBool,
    /// The size of the received frames that are not handled yet.
    unhandled: Arc<AtomicUsize>,
}

impl Link {
    /// Creates a link whose handshake is in progress. `tag` is ours.
    pub(crate) fn new(
        serial: u64,
        peer: NodeIdentity,
        outbound: bool,
        tag: u64,
        is_relayed: bool,
    ) -> Self {
        Self {
            id: if outbound { tag } else { peer.tag },
            serial,
            peer,
            outbound,
            is_relayed,
            begun: Instant::now(),
            heard_ms: AtomicU64::new(0),
            is_searching: AtomicBool::new(false),
            out: Outgoing::new(),
            #[cfg(feature = "ractor_cluster")]
            stream: Inlet::default(),
            stage: watch::Sender::new(Stage::Joining),
            is_ending: AtomicBool::new(false),
            unhandled: Arc::default(),
        }
    }

    /// The name and incarnation of the peer.
    pub(crate) fn peer_id(&self) -> &NodeId {
        &self.peer.member.id
    }

    /// The current stage.
    pub(crate) fn stage(&self) -> Stage {
        *self.stage.borrow()
    }

    /// Whether the link is ending or has ended.
    pub(super) fn is_ending(&self) -> bool {
        self.is_ending.load(Relaxed)
    }

    /// Waits until the link has reached that stage, or a later one.
    pub(crate) async fn reaches(&self, wanted: Stage) {
        // This fails only if the sender is dropped, and the link owns it.
        let _ = self.stage.subscribe().wait_for(|now| *now >= wanted).await;
    }

    /// Advances the link to `stage`, unless it is already there or further.
    pub(super) fn advance(&self, stage: Stage) {
        self.stage.send_if_modified(|now| {
            let forward = *now < stage;
            *now = stage.max(*now);
            self.is_ending.store(*now > Stage::Up, Relaxed);
            forward
        });
    }

    /// Ends the link.
    pub(crate) fn close(&self) {
        self.advance(Stage::Closing);
        self.out.close();
    }

    /// Describes this link to the arbiter, for an attempt that began when `since` was the latest
    /// serial number.
    pub(crate) fn existing(&self, since: u64) -> Existing {
        Existing {
            id: self.id,
            up: self.stage() == Stage::Up,
            outbound: self.outbound,
            newer: self.serial > since,
        }
    }

    /// The time since this link was created.
    pub(crate) fn age(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Records that bytes have arrived from the peer.
    pub(super) fn hear(&self) {
        self.heard_ms.store(self.age().as_millis() as u64, Relaxed);
    }

    /// The time since the peer was last heard from.
    pub(crate) fn silence(&self) -> Duration {
        let heard = Duration::from_millis(self.heard_ms.load(Relaxed));
        self.age().saturating_sub(heard)
    }

    /// Tries to start a search for another path to the peer. Returns false if one is already
    /// running.
    pub(crate) fn begins_search(&self) -> bool {
        !self.is_searching.swap(true, Relaxed)
    }

    /// Ends the search, so that the next one can start.
    pub(crate) fn ends_search(&self) {
        self.is_searching.store(false, Relaxed);
    }

    /// Wraps a received frame in an event. Its bytes count as unhandled until it is dropped.
    pub(crate) fn frame(&self, lane: usize, bytes: Vec<u8>) -> NetEvent {
        NetEvent::Frame {
            from: self.peer_id().clone(),
            lane,
            bytes: Arrival::new(bytes, &self.unhandled),
        }
    }

    /// How many received bytes are not handled yet.
    pub(super) fn unhandled_bytes(&self) -> usize {
        self.unhandled.load(Relaxed)
    }
}
