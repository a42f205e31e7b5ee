//! Idle timeouts for passivation, on a timing wheel. An actor's last use is a single number,
//! written after each request. The wheel finds the actors whose idle timeout has expired without
//! visiting the others. Each actor is checked once per timeout period, however often it is used.
//!
//! ```text
//!   started, or used since ──▶ the bucket of (last use + idle timeout)
//!                                  │ the bucket is due
//!                                  ▼
//!                   used since? ──▶ a later bucket        not used: passivate
//! ```
//! The wheel holds each key at most once. An actor that has ended leaves its key there, and its
//! next activation takes the entry over.

use std::collections::{HashSet, VecDeque};
use std::time::{Duration, Instant};

use crate::protocol::types::Key;

/// The resolution of the timing wheel: buckets per idle timeout. An actor is passivated at most one
/// bucket late.
const BUCKETS: u32 = 64;

/// The most actors that are checked in one batch. Many may have started together, and must not
/// stall the shard.
const DUE_MAX: usize = 1_000;

/// A time on the wheel's clock: the number of buckets that have elapsed.
pub(crate) type WheelTime = u64;

/// The timing wheel.
pub(crate) struct IdleWheel {
    start: Instant,
    /// The duration of a bucket.
    step: Duration,
    now: WheelTime,
    /// The first bucket is the one for the time `reached`.
    buckets: VecDeque<VecDeque<Key>>,
    reached: WheelTime,
    /// Keys in the buckets that have no running actor.
    ended: HashSet<Key>,
}

impl IdleWheel {
    /// Creates a wheel for an idle timeout. Zero disables the timeout.
    pub(crate) fn new(idle: Duration, start: Instant) -> Self {
        let idle = if idle.is_zero() { Duration::MAX } else { idle };
        let step = (idle / BUCKETS).max(Duration::from_millis(1));
        Self {
            start,
            step,
            now: 0,
            buckets: VecDeque::new(),
            reached: 0,
            ended: HashSet::new(),
        }
    }

    /// The time of the last [`Self::turn`].
    pub(crate) fn now(&self) -> WheelTime {
        self.now
    }

    /// Records that an actor has started. Its key becomes due after the idle timeout.
    pub(crate) fn started(&mut self, key: &Key) {
        if !self.ended.remove(key) {
            self.watch(key.clone(), self.now);
        }
    }

    /// Records that an actor has ended. Its key stays in the wheel, because the shard may still own
    /// the actor's state.
    pub(crate) fn ended(&mut self, key: &Key) {
        self.ended.insert(key.clone());
    }

    /// Records that the actor of a due key is passivated, so that the key is not checked again.
    pub(crate) fn passivated(&mut self, key: &Key) {
        self.ended.remove(key);
    }

    /// Forgets all keys, after all actors have ended.
    pub(crate) fn clear(&mut self) {
        self.buckets.clear();
        self.ended.clear();
    }

    /// Puts a due key back into the wheel, due one idle timeout after `used`.
    pub(crate) fn watch(&mut self, key: Key, used: WheelTime) {
        // One more, since the bucket of `used` has begun already.
        let due = used + WheelTime::from(BUCKETS) + 1;
        let at = due
            .saturating_sub(self.reached)
            .min(2 * WheelTime::from(BUCKETS)) as usize;
        if self.buckets.len() <= at {
            self.buckets.resize_with(at + 1, VecDeque::new);
        }
        self.buckets[at].push_back(key);
    }

    /// Puts back a key whose actor could not be passivated. It is due again after an eighth of the
    /// idle timeout. If it was taken `early`, it is due after the whole timeout, so that other
    /// actors are passivated first.
    pub(crate) fn retry(&mut self, key: Key, early: bool) {
        let waited = if early { 0 } else { BUCKETS - BUCKETS / 8 };
        self.watch(key, self.now.saturating_sub(WheelTime::from(waited)));
    }

    /// Advances the clock, and returns at most [`DUE_MAX`] due keys. The caller passes each one on
    /// to [`watch`](Self::watch), [`retry`](Self::retry) or [`passivated`](Self::passivated).
    pub(crate) fn turn(&mut self, now: Instant) -> Vec<Key> {
        let turns = now.duration_since(self.start).as_nanos() / self.step.as_nanos();
        self.now = WheelTime::try_from(turns).unwrap_or(WheelTime::MAX);
        let mut due = Vec::new();
        while let Some(bucket) = self.buckets.front_mut() {
            if self.reached > self.now {
                break;
            }
            let free = DUE_MAX - due.len();
            due.extend(bucket.drain(bucket.len().saturating_sub(free)..));
            if !bucket.is_empty() {
                return due;
            }
            self.buckets.pop_front();
            self.reached += 1;
        }
        if self.buckets.is_empty() {
            self.reached = self.now + 1;
        }
        due
    }

    /// Returns at most `count` keys, and at most [`DUE_MAX`], before they are due: the ones that
    /// would be due first. The caller passes them on like the keys of [`turn`](Self::turn).
    pub(crate) fn first(&mut self, count: usize) -> Vec<Key> {
        let (count, mut keys) = (count.min(DUE_MAX), Vec::new());
        for bucket in &mut self.buckets {
            if keys.len() == count {
                break;
            }
            let free = count - keys.len();
            keys.extend(bucket.drain(..free.min(bucket.len())));
        }
        keys
    }

    /// Whether the idle timeout has expired for an actor that was last used at `used`.
    pub(crate) fn has_expired(&self, used: WheelTime) -> bool {
        self.now > used + WheelTime::from(BUCKETS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::ActorKind;

    const IDLE: Duration = Duration::from_millis(640);

    fn key(actor: u64) -> Key {
        Key::new(ActorKind(1), actor.to_string())
    }

    fn due(idle: &mut IdleWheel, start: Instant, at_ms: u64) -> Vec<Key> {
        idle.turn(start + Duration::from_millis(at_ms))
    }

    #[test]
    fn an_actor_is_due_when_its_idle_timeout_expires_and_not_before() {
        let start = Instant::now();
        let mut idle = IdleWheel::new(IDLE, start);
        idle.started(&key(1));
        assert!(due(&mut idle, start, 640).is_empty());
        assert!(!idle.has_expired(0));
        assert_eq!(due(&mut idle, start, 650), [key(1)]);
        assert!(idle.has_expired(0));
        assert!(due(&mut idle, start, 5_000).is_empty());
    }

    #[test]
    fn an_actor_that_was_used_since_is_due_again_later() {
        let start = Instant::now();
        let mut idle = IdleWheel::new(IDLE, start);
        idle.started(&key(1));
        due(&mut idle, start, 300);
        let used = idle.now();
        assert_eq!(due(&mut idle, start, 700), [key(1)]);
        assert!(!idle.has_expired(used));
        idle.watch(key(1), used);
        assert!(due(&mut idle, start, 940).is_empty());
        assert_eq!(due(&mut idle, start, 950), [key(1)]);
        assert!(idle.has_expired(used));
    }

    #[test]
    fn an_actor_that_could_not_be_passivated_is_due_again_soon() {
        let start = Instant::now();
        let mut idle = IdleWheel::new(IDLE, start);
        due(&mut idle, start, 1_000);
        idle.retry(key(1), false);
        assert!(due(&mut idle, start, 1_080).is_empty());
        assert_eq!(due(&mut idle, start, 1_090), [key(1)]);
    }

    #[test]
    fn many_due_actors_are_returned_in_batches() {
        let start = Instant::now();
        let mut idle = IdleWheel::new(IDLE, start);
        let many = DUE_MAX as u64 * 2 + 500;
        (0..many).for_each(|actor| idle.started(&key(actor)));
        let mut lots = Vec::new();
        let mut seen = HashSet::new();
        for at in [10_000, 10_001, 10_002, 10_003] {
            let lot = due(&mut idle, start, at);
            lots.push(lot.len());
            seen.extend(lot);
        }
        assert_eq!(lots, [DUE_MAX, DUE_MAX, 500, 0]);
        assert_eq!(seen, (0..many).map(key).collect());
    }

    #[test]
    fn a_key_is_looked_at_once_however_often_its_actor_ends() {
        let start = Instant::now();
        let mut idle = IdleWheel::new(IDLE, start);
        for _ in 0..100 {
            idle.started(&key(1));
            idle.ended(&key(1));
        }
        assert_eq!(due(&mut idle, start, 1_000), [key(1)]);
        idle.passivated(&key(1));
        assert!(idle.ended.is_empty());
        idle.started(&key(1));
        assert_eq!(due(&mut idle, start, 5_000), [key(1)]);
    }

    #[test]
    fn where_there_are_too_many_those_that_would_be_due_first_come_first() {
        let start = Instant::now();
        let mut idle = IdleWheel::new(IDLE, start);
        idle.started(&key(1));
        due(&mut idle, start, 300);
        (2..5).for_each(|actor| idle.started(&key(actor)));
        assert_eq!(idle.first(1), [key(1)]);
        assert_eq!(idle.first(2).len(), 2);
        assert_eq!(idle.first(5).len(), 1);
    }

    #[test]
    fn without_an_idle_timeout_nothing_is_due_but_actors_can_be_evicted() {
        let start = Instant::now();
        let mut idle = IdleWheel::new(Duration::ZERO, start);
        idle.started(&key(1));
        assert!(due(&mut idle, start, u64::from(u32::MAX)).is_empty());
        assert_eq!(idle.first(1), [key(1)]);
    }
}
