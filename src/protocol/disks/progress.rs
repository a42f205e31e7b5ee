//! What a member says of its disk in each ping. Each ping has all of it, so it does not matter if one is lost.

use serde::{Deserialize, Serialize};

use crate::protocol::growing;
use crate::protocol::types::{Epoch, Millis};

/// How far the disk of a member is, and what the member wants of the receiver's disk.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Progress {
    /// Grows with each ping, so that one that was overtaken is dropped.
    pub serial: u64,
    /// The disk has all changes that are older than this.
    pub behind: Millis,
    /// The [`Note::changes`](super::Note::changes) on the disk. It is 0 while the first cut of the sender's life is under way.
    pub changes: u64,
    /// The [`Note::epoch`](super::Note::epoch) on the disk.
    pub noted: Epoch,
    /// The [`Note::base`](super::Note::base) on the disk.
    pub base: Epoch,
    /// The [`Note::purged`](super::Note::purged) on the disk.
    pub purged: Epoch,
    /// The [`Note::horizon`](super::Note::horizon) on the disk.
    pub horizon: Epoch,
    /// Whether the disk has taken nothing for so long that nobody should wait for it.
    pub is_given_up: bool,
    /// The sender's latest round in this view.
    pub asks: u64,
    /// The latest of its rounds that cannot wait for the next regular cut.
    pub hurries: u64,
    /// The latest round of the receiver that the sender's disk has caught up with.
    pub answers: u64,
    /// Whether the sender is told to stop, and has no clients any more.
    pub is_stopping: bool,
    /// Whether all members are to stop.
    pub stops_all: bool,
    /// The [wave](super::Waves) of a sender that is stopping. It is 0 if the sender hands over, and in releases up to 0.2.6.
    #[serde(default, skip_serializing_if = "growing::is_default")]
    pub wave: u8,
}
