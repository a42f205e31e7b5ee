//! Counts the actors of a shard that an import has paused, for the alarm.
//!
//! Only an actor's home counts it, since a former keeper can have an outdated copy. An import may
//! pause millions of actors, so one count can take many ticks.

use std::ops::Bound;

use crate::protocol::engine::Engine;
use crate::protocol::types::Key;

/// How many actors one tick checks.
const CHECKED_PER_TICK: usize = 1024;

#[derive(Default)]
pub(super) struct PausedCount {
    /// The last actor that the running count has checked.
    cursor: Option<Key>,
    partial: usize,
    complete: usize,
}

impl PausedCount {
    /// Continues the count. Returns the last complete result.
    pub(super) fn tick(&mut self, engine: &Engine) -> usize {
        let after = self.cursor.take().map_or(Bound::Unbounded, Bound::Excluded);
        let rest = engine.paused_actors().range((after, Bound::Unbounded));
        let keys = Vec::from_iter(rest.take(CHECKED_PER_TICK));
        self.partial += keys.iter().filter(|key| engine.is_home(key)).count();
        self.cursor = keys.get(CHECKED_PER_TICK - 1).copied().cloned();
        if self.cursor.is_none() {
            self.complete = std::mem::take(&mut self.partial);
        }
        self.complete
    }
}
