//! An index of the actors in a shard that have sends or marks.
//!
//! Rule: **Wake-ups** (casts, timers and sends).
//!
//! An actor wakes the courier of its node when it sends. That courier may be lost. So every node
//! indexes the copies with a pending mailbox, and walks through them. The home of each key then
//! asks the actor to wake its courier. A walk takes a second after a view change, since only then
//! is a courier lost, and ten seconds otherwise.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

use crate::protocol::types::{Epoch, Key};

/// How many ticks a walk takes at least: after a view change, and otherwise.
const FAST_WALK_TICKS: usize = 10;
const SLOW_WALK_TICKS: usize = 100;

/// How many walks after a view change are fast. Copies keep arriving for a while.
const FAST_WALKS: u8 = 10;

/// The most keys that one tick visits.
const VISITED_MAX: usize = 1_000;

/// The actors of this shard, owned or copied, whose mailbox is pending.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct MailIndex {
    keys: BTreeSet<Key>,
    /// The last key that the current walk has visited, and the ticks since it began.
    cursor: Option<Key>,
    ticks: usize,
    /// The epoch of the last tick, and how many walks have ended in it, up to [`FAST_WALKS`].
    epoch: Epoch,
    walks: u8,
}

impl MailIndex {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(crate) fn set(&mut self, key: impl FnOnce() -> Key, has_mail: bool) {
        if has_mail {
            self.keys.insert(key());
        } else if !self.keys.is_empty() {
            self.keys.remove(&key());
        }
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
        let walk_ticks = match self.walks {
            ..FAST_WALKS => FAST_WALK_TICKS,
            _ => SLOW_WALK_TICKS,
        };
        let from = self.cursor.as_ref().map_or(Unbounded, Excluded);
        let share = self.keys.len().div_ceil(walk_ticks).min(VISITED_MAX);
        let remaining = self.keys.range((from, Unbounded));
        let visited = Vec::from_iter(remaining.take(share).cloned());
        self.ticks += 1;
        if let Some(last) = visited.last() {
            self.cursor = Some(last.clone());
        } else if self.ticks >= walk_ticks {
            (self.cursor, self.ticks) = (None, 0);
            self.walks = FAST_WALKS.min(self.walks + 1);
        }
        visited
    }
}
