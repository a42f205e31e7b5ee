//! Tracks the largest record of one shard, and the largest state of each actor type. A local write
//! that changes a size counts at once. Backups, and states that have shrunk, count once a slow
//! background scan of the table has passed them. That scan also finds the states of other releases.

use crate::protocol::engine::Engine;
use crate::protocol::shard::TICK_MS;
use crate::protocol::types::{ActorKind, Key};
use crate::protocol::{snapshot, stub};

use super::top::TopCandidates;
use crate::runtime::shared::Shared;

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
    /// Records the size of the state in a serialized snapshot or stub.
    #[inline]
    pub(super) fn record(&mut self, kind: ActorKind, snapshot: &[u8]) {
        let (len, bytes) = (stub::snapshot_len(snapshot), || stub::state_len(snapshot));
        self.largest_record.0 = self.largest_record.0.max(len);
        match self.largest.iter_mut().find(|(it, ..)| *it == kind) {
            Some((_, largest, _)) if len > *largest => *largest = bytes().max(*largest),
            Some(_) => {}
            None => self.largest.push((kind, bytes(), 0)),
        }
    }

    /// For how many milliseconds a scan of this table runs.
    pub(super) fn period_ms(engine: &Engine) -> u64 {
        engine
            .buckets()
            .div_ceil(BUCKETS_PER_TICK_MIN)
            .min(SCAN_TICKS) as u64
            * TICK_MS
    }

    /// Continues the scan. Only the types of this node count, since only they have names here and
    /// their number is bounded. Returns the records that this node cannot read, each with its
    /// schema version.
    pub(super) fn scan_next(
        &mut self,
        engine: &Engine,
        shared: &Shared,
        top: &mut TopCandidates,
    ) -> Vec<(Key, u32)> {
        let (buckets, mut unreadable) = (engine.buckets(), Vec::new());
        let end = buckets.min(self.next + buckets.div_ceil(SCAN_TICKS).max(BUCKETS_PER_TICK_MIN));
        for bucket in self.next..end {
            let Some((kind, data)) = engine.snapshot_at(bucket) else {
                continue;
            };
            let (hosted, version) = (shared.types.get(&kind), stub::schema_version(data));
            if hosted.is_some() {
                self.record(kind, data);
                if let Some(key) = engine.key_at(bucket) {
                    top.record_size(engine, &key);
                }
            }
            let reads = hosted.is_some_and(|it| it.schema().reads(kind, version));
            if !reads && !snapshot::is_stateless(data) {
                unreadable.extend(engine.key_at(bucket).map(|key| (key, version)));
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
        unreadable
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
