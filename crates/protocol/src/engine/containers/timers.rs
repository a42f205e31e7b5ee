//! An index of the next timer of each actor in a shard, ordered by time. The actors that an import
//! has paused are listed apart, and their timers are never due.

use std::collections::{BTreeMap, BTreeSet};

use crate::stub;
use crate::types::Key;

/// The timers of this shard's actors, owned or copied.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct TimerIndex {
    by_time: BTreeSet<(u64, Key)>,
    /// For each actor: when to check it next, and the due time in its latest state.
    by_key: BTreeMap<Key, (u64, Option<u64>)>,
    /// The cursor at which the next [`later`](Self::later) continues.
    cursor: Option<(u64, Key)>,
    paused: BTreeSet<Key>,
    /// The due timers that wait for memory. They are not in `by_time`.
    waiting: BTreeSet<(u64, Key)>,
    /// For each timer that has loaded its actor, and has not ended: when it did, and how often.
    loads: BTreeMap<Key, (u64, u32)>,
}

impl TimerIndex {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty() && self.paused.is_empty()
    }

    /// The actors that are paused.
    pub(crate) fn paused(&self) -> &BTreeSet<Key> {
        &self.paused
    }

    /// Removes the actor of `key`.
    pub(crate) fn remove(&mut self, key: &Key) {
        self.set(key, None);
        self.paused.remove(key);
        self.loads.remove(key);
    }

    /// Sets when to check the actor of `key`. None: never.
    pub(crate) fn set(&mut self, key: &Key, at: Option<u64>) {
        let before = match at {
            Some(at) => {
                let due = self.by_key.get(key).and_then(|(_, due)| *due);
                self.by_key.insert(key.clone(), (at, due))
            }
            None => self.by_key.remove(key),
        };
        if let Some((before, _)) = before {
            let entry = (before, key.clone());
            if !self.by_time.remove(&entry) {
                self.waiting.remove(&entry);
            }
        }
        self.by_time.extend(at.map(|at| (at, key.clone())));
    }

    /// Indexes the timer in a new state of `key`.
    pub(crate) fn update(&mut self, key: impl FnOnce() -> Key, snapshot: &[u8]) {
        if stub::is_paused(snapshot) {
            let key = key();
            self.remove(&key);
            self.paused.insert(key);
            return;
        }
        let due = stub::timer(snapshot).map(|(due, _)| due);
        if due.is_none() && self.is_empty() {
            return;
        }
        let key = key();
        self.paused.remove(&key);
        let before = self.by_key.get(&key).copied();
        // If the timer is unchanged, keep an earlier check time: a wrong clock has set the timer.
        let earlier = before
            .filter(|(_, before)| *before == due)
            .map(|(at, _)| at);
        if earlier.is_none() {
            self.loads.remove(&key);
        }
        self.set(&key, due.map(|due| earlier.map_or(due, |at| at.min(due))));
        if let Some((_, stored)) = self.by_key.get_mut(&key) {
            *stored = due;
        }
    }

    /// Up to `most` keys whose time is later than `than`, latest first. The next call continues
    /// with earlier ones.
    pub(crate) fn later(&mut self, than: u64, most: usize) -> Vec<(u64, Key)> {
        let before = match self.cursor.take() {
            Some(cursor) => self.by_time.range(..cursor),
            None => self.by_time.range(..),
        };
        let later = before.rev().take_while(|(at, _)| *at > than);
        let later: Vec<_> = later.take(most).cloned().collect();
        if later.len() == most {
            self.cursor = later.last().cloned();
        }
        later
    }

    /// Queues a due timer until there is memory for its actor. A new check time ends that.
    pub(crate) fn wait(&mut self, key: &Key) {
        if let Some((at, _)) = self.by_key.get(key) {
            self.waiting.extend(self.by_time.take(&(*at, key.clone())));
        }
    }

    /// The next timer that waits for memory.
    pub(crate) fn first_waiting(&self) -> Option<&Key> {
        self.waiting.first().map(|(_, key)| key)
    }

    /// The due time of that timer.
    pub(crate) fn first_waiting_due(&self) -> Option<u64> {
        self.by_key.get(self.first_waiting()?)?.1
    }

    /// When the current timer of `key` has last loaded its actor, and how often it has.
    pub(crate) fn loads(&self, key: &Key) -> Option<(u64, u32)> {
        self.loads.get(key).copied()
    }

    pub(crate) fn count_load(&mut self, key: &Key, now: u64) {
        let count = self.loads(key).map_or(0, |(_, count)| count);
        self.loads
            .insert(key.clone(), (now, count.saturating_add(1)));
    }

    /// Forgets the loads, and checks their timers at once.
    pub(crate) fn end_backoffs(&mut self) {
        for (key, (loaded_at, _)) in std::mem::take(&mut self.loads) {
            if self.by_key.contains_key(&key) {
                self.set(&key, Some(loaded_at));
            }
        }
    }

    /// The first keys that are due.
    pub(crate) fn due(&self, now: u64, most: usize) -> Vec<Key> {
        let due = self.by_time.iter().take_while(|(at, _)| *at <= now);
        due.take(most).map(|(_, key)| key.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::slice;

    use super::*;
    use crate::types::ActorKind;

    #[test]
    fn each_key_has_one_time() {
        let keys = ["a", "b"].map(|name| Key::new(ActorKind(1), name));
        let [a, b] = &keys;
        let mut timers = TimerIndex::default();
        timers.set(a, Some(5));
        timers.set(b, Some(6));
        timers.set(a, Some(7));
        assert_eq!(timers.due(6, 9), slice::from_ref(b));
        assert_eq!(timers.due(7, 9), [b.clone(), a.clone()]);
        assert_eq!(timers.due(7, 1), slice::from_ref(b));
        let mut later = |than, most| -> Vec<u64> {
            let later = timers.later(than, most);
            later.into_iter().map(|(at, _)| at).collect()
        };
        assert_eq!(
            [later(5, 9), later(6, 9), later(7, 9)],
            [vec![7, 6], vec![7], vec![]]
        );
        assert_eq!(
            [later(5, 1), later(5, 1), later(5, 1)],
            [vec![7], vec![6], vec![]]
        );
        // A change of the state leaves the check time of an unchanged timer as it was. A new timer
        // resets it.
        for (due, at) in [(9, 9), (9, 8), (10, 10)] {
            timers.update(|| a.clone(), &[2, 3, due, 1, 0, 0]);
            assert_eq!(timers.later(7, 9), [(at, a.clone())]);
            timers.set(a, Some(8));
        }
        timers.set(a, Some(7));
        // A snapshot without a timer removes the key from the index.
        timers.update(|| b.clone(), &[1, 1, 7]);
        assert_eq!(timers.due(7, 9), slice::from_ref(a));
        timers.set(a, None);
        assert!(timers.is_empty() && timers.due(u64::MAX, 9).is_empty());
    }
}
