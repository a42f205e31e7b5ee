//! An index of the actors in a shard that have sends, high-water marks or jobs.
//!
//! Rule: **Wake-ups** (casts, timers, sends and jobs).
//!
//! An actor tells its node when it sends, or starts a job. That node may be lost, or may have no
//! capacity for the job. So every node indexes the copies with such work, and walks through them.
//! The home of each key then asks the actor to tell its node again. A walk takes ten seconds. After
//! a view change it is up to ten times as fast, and wakes only the actors that have no owner: any
//! other has told its node when it was activated.
//!
//! A node under memory pressure passivates a sender that waits for its receiver. Each wake-up would
//! copy its whole outbox to the keepers again. So only every tenth slow walk wakes such an actor,
//! unless it has jobs.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

use crate::types::{Epoch, Key};

/// How many ticks a walk takes at least: after a view change, and otherwise.
const FAST_WALK_TICKS: usize = 10;
const SLOW_WALK_TICKS: usize = 100;

/// How many walks after a view change are fast. Copies keep arriving for a while.
const FAST_WALKS: u8 = 10;

/// Under memory pressure, one of this many slow walks wakes the passivated actors without jobs.
const PRESSURE_WALKS: u8 = 10;

/// The most keys that one tick visits: in a fast walk, unless a slow one visits more, and in any.
/// Activating many actors at once would delay the calls to others.
const FAST_VISITED_MAX: usize = 25;
const VISITED_MAX: usize = 1_000;

/// The actors of this shard, owned or copied, that need wake-ups.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct WakeUpIndex {
    keys: BTreeSet<Key>,
    /// The last key that the current walk has visited, and the ticks since it began.
    cursor: Option<Key>,
    ticks: usize,
    /// The epoch of the last tick, and the number of the current walk in it. The numbers of the slow
    /// walks repeat after [`PRESSURE_WALKS`].
    epoch: Epoch,
    walks: u8,
}

impl WakeUpIndex {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(crate) fn set(&mut self, key: impl FnOnce() -> Key, is_indexed: bool) {
        if is_indexed {
            self.keys.insert(key());
        } else if !self.keys.is_empty() {
            self.keys.remove(&key());
        }
    }

    /// Whether the current walk is one of the fast ones after a view change.
    pub(crate) fn is_fast(&self) -> bool {
        self.walks < FAST_WALKS
    }

    /// Whether the current walk is a slow one that wakes all actors, also under memory pressure.
    pub(crate) fn wakes_all(&self) -> bool {
        self.walks == FAST_WALKS + PRESSURE_WALKS - 1
    }

    /// The keys that this tick visits.
    pub(crate) fn tick(&mut self, epoch: Epoch) -> Vec<Key> {
        if self.keys.is_empty() {
            *self = Self::default();
            return Vec::new();
        }
        if self.epoch != epoch {
            (self.epoch, self.walks) = (epoch, 0);
        }
        let walk_ticks = match self.is_fast() {
            true => FAST_WALK_TICKS,
            false => SLOW_WALK_TICKS,
        };
        let from = self.cursor.as_ref().map_or(Unbounded, Excluded);
        let [fast, slow] = [walk_ticks, SLOW_WALK_TICKS].map(|it| self.keys.len().div_ceil(it));
        let share = fast.min(FAST_VISITED_MAX).max(slow).min(VISITED_MAX);
        let remaining = self.keys.range((from, Unbounded));
        let visited = Vec::from_iter(remaining.take(share).cloned());
        self.ticks += 1;
        if let Some(last) = visited.last() {
            self.cursor = Some(last.clone());
        } else if self.ticks >= walk_ticks {
            (self.cursor, self.ticks) = (None, 0);
            self.walks = if self.wakes_all() {
                FAST_WALKS
            } else {
                self.walks + 1
            };
        }
        visited
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ActorKind;

    #[test]
    fn every_tenth_slow_walk_wakes_all() {
        let mut index = WakeUpIndex::default();
        index.set(|| Key::new(ActorKind(1), "a"), true);
        let visit = |_| (!index.tick(Epoch(1)).is_empty()).then(|| index.wakes_all());
        let walks = (0..30 * SLOW_WALK_TICKS).filter_map(visit).enumerate();
        let numbers = walks.filter_map(|(number, wakes_all)| wakes_all.then_some(number));
        assert_eq!(Vec::from_iter(numbers), [19, 29]);
    }
}
