//! The configuration of a shard: its limits and its timeouts.

use super::super::defect::Planted;
use super::super::engine::Engine;
use super::super::types::{NodeId, TypeModes};
use super::super::view::View;

/// The configuration of a shard. The default has one backup and no limits.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Settings {
    /// The index of the shard within its node.
    pub index: u16,
    /// How many backups each actor has, until a view sets another number.
    pub backups: usize,
    /// Backpressure: the most pending requests. Further ones are refused.
    pub waiting_max: usize,
    /// Backpressure: the most bytes of pending requests, replies and messages. Further requests are
    /// refused.
    pub bytes_max: usize,
    /// How many actors the shard may hold, owned or copied, before it refuses new ones.
    pub actors_max: usize,
    /// The minimum retention time of a tombstone.
    pub tombstone_ticks: u64,
    /// Whether the node writes its records to a disk.
    pub has_disk: bool,
    /// Whether the node abandons missing stores after a timeout.
    pub abandons_stores: bool,
    /// The durability of the actor types that the node hosts.
    pub type_modes: TypeModes,
    /// For checks with few keys: how many slots one step of a sweep visits.
    pub swept_at_once: Option<usize>,
    /// For checks with small states: the size in bytes from which a keeper gets only a patch.
    pub large_from: Option<usize>,
    /// For checks with small states: the size in bytes from which repair offers a copy first.
    pub offered_from: Option<usize>,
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
            actors_max: usize::MAX,
            tombstone_ticks: 0,
            has_disk: false,
            abandons_stores: false,
            type_modes: TypeModes::default(),
            swept_at_once: None,
            large_from: None,
            offered_from: None,
            planted: Planted::NONE,
        }
    }
}

impl Settings {
    /// An engine with these settings.
    pub(super) fn engine(&self, me: NodeId, view: View) -> Engine {
        let mut engine = Engine::new(me, view, self.backups, self.waiting_max, self.index)
            .with_bytes_max(self.bytes_max)
            .with_actors_max(self.actors_max)
            .with_abandonment(self.abandons_stores)
            .with_type_modes(self.type_modes.clone())
            .with_tombstone_ticks(self.tombstone_ticks);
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
        if let Some(bytes) = self.offered_from {
            engine.offer_from(bytes);
        }
        engine
    }
}
