//! Tracks the largest state of each actor type in one shard. A local write that changes a size
//! counts at once. Backups, and states that have shrunk, count once a slow background scan of the
//! table has passed them.

use crate::protocol::engine::Engine;
use crate::protocol::part::TICK_MS;
use crate::protocol::snapshot;
use crate::protocol::types::Kind;

/// The scan takes at most five minutes. It is slow because each bucket costs a cache miss or two.
const WALK_TICKS: usize = (300_000 / TICK_MS) as usize;
const PLACES_AT_A_TICK_MIN: usize = 8;

/// The sizes that one shard has seen.
#[derive(Default)]
pub(super) struct Sizes {
    /// For each type: the largest state in this scan, and in the previous one. There are few types.
    largest: Vec<(Kind, usize, usize)>,
    next: usize,
}

impl Sizes {
    /// Records the size of the state in a serialized snapshot.
    #[inline]
    pub(super) fn record(&mut self, kind: Kind, snapshot: &[u8]) {
        let bytes = || snapshot::state(snapshot).map_or(0, <[u8]>::len);
        match self.largest.iter_mut().find(|(it, ..)| *it == kind) {
            Some((_, largest, _)) if snapshot.len() > *largest => *largest = bytes().max(*largest),
            Some(_) => {}
            None => self.largest.push((kind, bytes(), 0)),
        }
    }

    /// Continues the scan. Only types for which `is_hosted` is true count, since only they have
    /// names here and their number is bounded.
    pub(super) fn tick(&mut self, engine: &Engine, is_hosted: impl Fn(Kind) -> bool) {
        let places = engine.places();
        let end = places.min(self.next + places.div_ceil(WALK_TICKS).max(PLACES_AT_A_TICK_MIN));
        for (kind, snapshot) in (self.next..end).filter_map(|it| engine.snapshot_at(it)) {
            if is_hosted(kind) {
                self.record(kind, snapshot);
            }
        }
        self.next = end;
        if end == places {
            self.next = 0;
            for (_, now, before) in &mut self.largest {
                *before = std::mem::take(now);
            }
        }
    }

    /// The largest state of each type, in bytes.
    pub(super) fn largest(&self) -> impl Iterator<Item = (Kind, usize)> {
        let all = self.largest.iter();
        all.map(|(kind, now, before)| (*kind, *now.max(before)))
    }
}
