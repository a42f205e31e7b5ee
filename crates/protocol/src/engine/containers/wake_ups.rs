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
//! A walk waits for the credit of each activation. It repeats a wake-up within a view only in case
//! a node has dropped the work. So while memory is short, those wake-ups have a low rate in bytes.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

use crate::types::{Epoch, Key};

/// How many ticks a walk takes at least: after a view change, and otherwise.
const FAST_WALK_TICKS: usize = 10;
const SLOW_WALK_TICKS: usize = 100;

/// How many walks after a view change are fast. Copies keep arriving for a while.
const FAST_WALKS: u8 = 10;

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
    /// The epoch of the last tick, and how many walks have ended in it, up to [`FAST_WALKS`].
    epoch: Epoch,
    walks: u8,
    /// By how many bytes the last wake-ups have exceeded their limit. The walk pauses for that.
    excess_bytes: usize,
    /// For how many ticks the current walk has waited for credit.
    paused_ticks: u64,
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

    /// Takes the visited keys that need a wake-up, each with the bytes that it would activate.
    /// Returns the first ones, up to the one that exceeds `bytes_max`. The walk resumes after it.
    pub(crate) fn limit(&mut self, due: Vec<(Key, usize)>, bytes_max: usize) -> Vec<Key> {
        let (mut woken, mut bytes) = (Vec::new(), 0);
        for (key, size) in due {
            bytes += size;
            woken.push(key);
            if bytes > bytes_max {
                (self.cursor, self.excess_bytes) = (woken.last().cloned(), bytes - bytes_max);
                break;
            }
        }
        woken
    }

    /// Makes the next tick begin with `key`.
    pub(crate) fn pause_at(&mut self, key: &Key) {
        self.cursor = self.keys.range(..key).next_back().cloned();
        self.paused_ticks += 1;
    }

    pub(crate) fn paused_ticks(&self) -> u64 {
        self.paused_ticks
    }

    /// The keys that this tick visits. `bytes_max` is as for [`limit`](Self::limit).
    pub(crate) fn tick(&mut self, epoch: Epoch, bytes_max: usize) -> Vec<Key> {
        if self.keys.is_empty() {
            *self = Self::default();
            return Vec::new();
        }
        if self.epoch != epoch {
            (self.epoch, self.walks) = (epoch, 0);
        }
        self.excess_bytes = self.excess_bytes.saturating_sub(bytes_max);
        if self.excess_bytes > 0 {
            return Vec::new();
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
            (self.cursor, self.ticks, self.paused_ticks) = (None, 0, 0);
            self.walks = FAST_WALKS.min(self.walks + 1);
        }
        visited
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ActorKind;

    #[test]
    fn a_walk_pauses_after_a_large_actor_and_skips_none() {
        let keys = BTreeSet::from_iter((0..100).map(|it| Key::new(ActorKind(1), it.to_string())));
        let mut index = WakeUpIndex::default();
        keys.iter().for_each(|key| index.set(|| key.clone(), true));
        let tick = |_| {
            let visited = index.tick(Epoch(1), 100).into_iter();
            index.limit(visited.map(|key| (key, 300)).collect(), 100)
        };
        let woken = Vec::from_iter((0..200).map(tick));
        assert!(woken.windows(2).all(|it| it.concat().len() == 1));
        assert_eq!(woken.concat(), Vec::from_iter(keys));
    }
}
