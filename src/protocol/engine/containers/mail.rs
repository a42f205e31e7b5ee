//! An index of the actors in a shard that have sends or marks.
//!
//! Rule: **Wake-ups** (casts, timers and sends).
//!
//! An actor wakes the courier of its node when it sends. That courier may be lost, and the actor
//! may be passivated or move. So every node indexes the copies with a pending mailbox, and walks
//! through them about once a second. The home of each key then asks the actor to wake its courier.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

use crate::protocol::snapshot::has_mail;
use crate::protocol::types::Key;

/// How many ticks a walk takes, at least.
const WALK_TICKS: usize = 10;

/// The most keys that one tick visits.
const VISITED_MAX: usize = 1_000;

/// The actors of this shard, owned or copied, whose mailbox is pending.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct MailIndex {
    keys: BTreeSet<Key>,
    /// The last key that the current walk has visited, and the ticks since it began.
    cursor: Option<Key>,
    ticks: usize,
}

impl MailIndex {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Indexes a new state of `key`.
    pub(crate) fn update(&mut self, key: impl FnOnce() -> Key, snapshot: &[u8]) {
        if has_mail(snapshot) {
            self.keys.insert(key());
        } else if !self.keys.is_empty() {
            self.keys.remove(&key());
        }
    }

    /// The keys that this tick visits.
    pub(crate) fn tick(&mut self) -> Vec<Key> {
        if self.keys.is_empty() {
            *self = Self::default();
            return Vec::new();
        }
        let from = self.cursor.as_ref().map_or(Unbounded, Excluded);
        let share = self.keys.len().div_ceil(WALK_TICKS).min(VISITED_MAX);
        let remaining = self.keys.range((from, Unbounded));
        let visited = Vec::from_iter(remaining.take(share).cloned());
        self.ticks += 1;
        if let Some(last) = visited.last() {
            self.cursor = Some(last.clone());
        } else if self.ticks >= WALK_TICKS {
            (self.cursor, self.ticks) = (None, 0);
        }
        visited
    }
}
