//! Counts the paused actors and the dead letters of a shard, for their alarms.
//!
//! Only an actor's home counts it, since a former keeper can have an outdated copy. An import may
//! pause millions of actors, so one count can take many ticks.

use std::ops::Bound::{self, Excluded, Unbounded};

use crate::protocol::engine::Engine;
use crate::protocol::types::Key;

/// How many actors one tick checks for each count.
const CHECKED_PER_TICK: usize = 1024;

#[derive(Default)]
pub(super) struct HomeCounts {
    paused: RunningCount,
    dead_letters: RunningCount,
}

#[derive(Default)]
struct RunningCount {
    /// The last actor that the running count has checked.
    cursor: Option<Key>,
    partial: u64,
    complete: u64,
}

impl HomeCounts {
    /// Continues the count of the paused actors. Returns the last complete result.
    pub(super) fn tick_paused(&mut self, engine: &Engine) -> u64 {
        let rest = engine.paused_actors().range(self.paused.rest());
        self.paused.add(engine, rest.map(|key| (key, 1)))
    }

    /// The same for the dead letters.
    pub(super) fn tick_dead_letters(&mut self, engine: &Engine) -> u64 {
        let rest = engine.dead_letters().range(self.dead_letters.rest());
        self.dead_letters
            .add(engine, rest.map(|(key, count)| (key, *count)))
    }
}

impl RunningCount {
    /// Takes the range of the keys that are left to count.
    fn rest(&mut self) -> (Bound<Key>, Bound<Key>) {
        (self.cursor.take().map_or(Unbounded, Excluded), Unbounded)
    }

    fn add<'a>(&mut self, engine: &Engine, rest: impl Iterator<Item = (&'a Key, u64)>) -> u64 {
        let checked: Vec<_> = rest.take(CHECKED_PER_TICK).collect();
        let at_home = checked.iter().filter(|(key, _)| engine.is_home(key));
        self.partial += at_home.map(|(_, count)| count).sum::<u64>();
        self.cursor = checked
            .get(CHECKED_PER_TICK - 1)
            .map(|(key, _)| (*key).clone());
        if self.cursor.is_none() {
            self.complete = std::mem::take(&mut self.partial);
        }
        self.complete
    }
}
