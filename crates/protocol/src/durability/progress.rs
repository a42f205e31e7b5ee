//! The disk progress that a member piggybacks on each ping. Each ping carries the full state, so a
//! lost ping does no harm.

use serde::{Deserialize, Serialize};

use crate::codec;
use crate::types::{Epoch, Millis};

/// The progress of the sender's disk, and the sync rounds that it requests from the receiver.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct DiskProgress {
    /// A sequence number, so that a reordered ping is dropped.
    pub serial: u64,
    /// The lag: all changes older than this are durable.
    pub behind: Millis,
    /// The durable [`Manifest::changes`](super::Manifest::changes). It is 0 until the first
    /// checkpoint of the sender's incarnation is complete.
    pub changes: u64,
    /// The durable [`Manifest::epoch`](super::Manifest::epoch).
    pub manifest_epoch: Epoch,
    /// The durable [`Manifest::base`](super::Manifest::base).
    pub base: Epoch,
    /// The durable [`Manifest::purged`](super::Manifest::purged).
    pub purged: Epoch,
    /// The durable [`Manifest::gc_epoch`](super::Manifest::gc_epoch).
    pub gc_epoch: Epoch,
    /// Whether the disk has completed no checkpoint for so long that nobody should wait for it.
    pub is_failed: bool,
    /// The sender's latest sync round in this view.
    pub asks: u64,
    /// The sender's latest urgent sync round, which cannot wait for the next regular checkpoint.
    pub urgent: u64,
    /// The receiver's latest sync round that the sender's disk has caught up with.
    pub answers: u64,
    /// Whether the sender was told to stop, and has no clients left.
    pub is_stopping: bool,
    /// Whether a full shutdown is under way.
    pub is_full_shutdown: bool,
    /// The [drain phase](super::DrainPhases) of a stopping sender. It is 0 if the sender hands
    /// over.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub drain_phase: u8,
}
