//! Tracks the largest record of one shard, and the largest state of each actor type. A local write
//! that changes a size counts at once. Backups, and states that have shrunk, count once a slow
//! background scan of the table has passed them.

use crate::protocol::engine::Engine;
use crate::protocol::shard::TICK_MS;
use crate::protocol::snapshot;
use crate::protocol::types::ActorKind;

/// The scan takes at most five minutes. It is slow because each bucket costs a cache miss or two.
const SCAN_TICKS: usize = (300_000 / TICK_MS) as usize;
const BUCKETS_PER_TICK_MIN: usize = 8;

/// The sizes that one shard has seen.
#[derive(Default)]
pub(super) struct Sizes {
    /// For each type: the largest state in this scan, and in the previous one. There are few types.
    largest: Vec<(ActorKind, usize, usize)>,
    /// The same for whole records, which may have large outboxes.
    largest_record: (usize, usize),
    next: usize,
}

impl Sizes {
    /// Records the size of the state in a serialized snapshot.
    #[inline]
    pub(super) fn record(&mut self, kind: ActorKind, snapshot: &[u8]) {
        self.largest_record.0 = self.largest_record.0.max(snapshot.len());
        let bytes = || snapshot::state(snapshot).map_or(0, <[u8]>::len);
        match self.largest.iter_mut().find(|(it, ..)| *it == kind) {
            Some((_, largest, _)) if snapshot.len() > *largest => *largest = bytes().max(*largest),
            Some(_) => {}
            None => self.largest.push((kind, bytes(), 0)),
        }
    }

    /// Continues the scan. Only types for which `is_hosted` is true count, since only they have
    /// names here and their number is bounded.
    pub(super) fn tick(&mut self, engine: &Engine, is_hosted: impl Fn(ActorKind) -> bool) {
        let buckets = engine.buckets();
        let end = buckets.min(self.next + buckets.div_ceil(SCAN_TICKS).max(BUCKETS_PER_TICK_MIN));
        for (kind, snapshot) in (self.next..end).filter_map(|it| engine.snapshot_at(it)) {
            if is_hosted(kind) {
                self.record(kind, snapshot);
            }
        }
        self.next = end;
        if end == buckets {
            self.next = 0;
            self.largest_record = (0, self.largest_record.0);
            for (_, now, before) in &mut self.largest {
                *before = std::mem::take(now);
            }
        }
    }

    /// The size of the largest record.
    pub(super) fn largest_record(&self) -> usize {
        self.largest_record.0.max(self.largest_record.1)
    }

    /// The largest state of each type, in bytes.
    pub(super) fn largest(&self) -> impl Iterator<Item = (ActorKind, usize)> {
        let all = self.largest.iter();
        all.map(|(kind, now, before)| (*kind, *now.max(before)))
    }
}
