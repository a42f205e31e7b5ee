//! The limits of a part, and the length of its tick.

use super::super::defect::Planted;
use super::super::engine::Engine;
use super::super::types::NodeId;
use super::super::view::View;

/// The time between two ticks of a part. A part counts all its waits in ticks, so that a paused process gives nothing up.
pub const TICK_MS: u64 = 100;

/// What a part is made with. The default has one backup, and no limits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Settings {
    /// The number of the part within its node.
    pub index: u16,
    /// How many backups each server has, until a view says otherwise.
    pub backups: usize,
    /// The most requests that wait. Further ones are refused.
    pub waiting_max: usize,
    /// The most bytes of requests, replies and messages that wait. Further requests are refused.
    pub bytes_max: usize,
    /// How many servers the part may have, owned or copied, before it refuses new ones.
    pub servers_max: usize,
    /// How long the record of a deleted server stays at least.
    pub blank_ticks: u64,
    /// How long the part waits for the answer to a call of its own.
    pub patience_ticks: u32,
    /// Whether the node writes what it holds to a disk.
    pub has_disk: bool,
    /// For checks with few keys: how many places one step of a sweep looks at.
    pub swept_at_once: Option<usize>,
    /// For checks with small states: from how many bytes on a keeper gets only what has changed.
    pub large_from: Option<usize>,
    /// A rule that is broken on purpose.
    pub planted: Planted,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            index: 0,
            backups: 1,
            waiting_max: usize::MAX,
            bytes_max: usize::MAX,
            servers_max: usize::MAX,
            blank_ticks: 0,
            patience_ticks: u32::MAX,
            has_disk: false,
            swept_at_once: None,
            large_from: None,
            planted: Planted::NONE,
        }
    }
}

impl Settings {
    /// An engine with these settings.
    pub(super) fn engine(&self, me: NodeId, view: View) -> Engine {
        let mut engine = Engine::new(me, view, self.backups, self.waiting_max, self.index)
            .with_bytes_max(self.bytes_max)
            .with_servers_max(self.servers_max)
            .with_blanks_for(self.blank_ticks);
        if self.has_disk {
            engine = engine.with_disk();
        }
        engine.plant(self.planted);
        if let Some(places) = self.swept_at_once {
            engine.sweep_at_once(places);
        }
        if let Some(bytes) = self.large_from {
            engine.large_from(bytes);
        }
        engine
    }
}
