//! Finds the servers that have had no call for long. A server's last use is one number, written when the server has handled a
//! request. A wheel of buckets finds the servers whose idle time is over, without looking at the others: each server is looked
//! at once per idle time, however often it is used.
//!
//! ```text
//!   started, or used since ──▶ the bucket of (last use + idle time)
//!                                  │ its time has come
//!                                  ▼
//!                   used since? ──▶ a later bucket        not used: to rest
//! ```
//! The wheel holds keys, each at most once. A server that has ended leaves only its key there, which its successor takes over.

use std::collections::{HashSet, VecDeque};
use std::time::{Duration, Instant};

use crate::protocol::types::Key;

/// How many buckets the idle time is divided into. A server goes to rest at most one bucket later than it could.
const BUCKETS: u32 = 64;

/// The most servers that are looked at in one go. Many servers may have started together, and must not stop the part.
const DUE_MAX: usize = 1_000;

/// A reading of a wheel's clock: how many buckets have gone by.
pub(crate) type Turn = u64;

/// The wheel.
pub(super) struct Idle {
    start: Instant,
    /// How long a bucket is.
    step: Duration,
    now: Turn,
    /// The first bucket is that of the turn `reached`.
    buckets: VecDeque<VecDeque<Key>>,
    reached: Turn,
    /// Keys in the buckets that have no server now.
    ended: HashSet<Key>,
}

impl Idle {
    /// A wheel for an idle time. With zero, no server is ever idle for too long.
    pub(super) fn new(idle: Duration, start: Instant) -> Self {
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
    pub(super) fn now(&self) -> Turn {
        self.now
    }

    /// Notes that a server has started: its key becomes due when its idle time is over.
    pub(super) fn started(&mut self, key: &Key) {
        if !self.ended.remove(key) {
            self.watch(key.clone(), self.now);
        }
    }

    /// Notes that a server has ended. Its key stays in the wheel: the part may still own the server's state.
    pub(super) fn ended(&mut self, key: &Key) {
        self.ended.insert(key.clone());
    }

    /// Notes that the server of a due key rests, so that the key is not looked at again.
    pub(super) fn rests(&mut self, key: &Key) {
        self.ended.remove(key);
    }

    /// Forgets all keys: there are no servers any more.
    pub(super) fn clear(&mut self) {
        self.buckets.clear();
        self.ended.clear();
    }

    /// Puts a due key back into the wheel, for when its server's idle time is over, counted from `used`.
    pub(super) fn watch(&mut self, key: Key, used: Turn) {
        // One more, since the bucket of `used` has begun already.
        let due = used + Turn::from(BUCKETS) + 1;
        let at = due
            .saturating_sub(self.reached)
            .min(2 * Turn::from(BUCKETS)) as usize;
        if self.buckets.len() <= at {
            self.buckets.resize_with(at + 1, VecDeque::new);
        }
        self.buckets[at].push_back(key);
    }

    /// Puts back a key whose server could not go to rest. It is due again after an eighth of the idle time. If it was looked at
    /// `early`, it is due after the whole idle time: other servers go to rest first.
    pub(super) fn retry(&mut self, key: Key, early: bool) {
        let waited = if early { 0 } else { BUCKETS - BUCKETS / 8 };
        self.watch(key, self.now.saturating_sub(Turn::from(waited)));
    }

    /// Advances the clock, and returns at most [`DUE_MAX`] due keys. The caller passes each one on to
    /// [`watch`](Self::watch), [`retry`](Self::retry) or [`rests`](Self::rests).
    pub(super) fn turn(&mut self, now: Instant) -> Vec<Key> {
        let turns = now.duration_since(self.start).as_nanos() / self.step.as_nanos();
        self.now = Turn::try_from(turns).unwrap_or(Turn::MAX);
        let mut due = Vec::new();
        while let Some(bucket) = self.buckets.front_mut() {
            if self.reached > self.now {
                break;
            }
            let room = DUE_MAX - due.len();
            due.extend(bucket.drain(bucket.len().saturating_sub(room)..));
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

    /// Returns at most `count` keys, and at most [`DUE_MAX`], before they are due: the ones that would be due first. The caller
    /// passes them on like the keys of [`turn`](Self::turn).
    pub(super) fn first(&mut self, count: usize) -> Vec<Key> {
        let (count, mut keys) = (count.min(DUE_MAX), Vec::new());
        for bucket in &mut self.buckets {
            if keys.len() == count {
                break;
            }
            let room = count - keys.len();
            keys.extend(bucket.drain(..room.min(bucket.len())));
        }
        keys
    }

    /// Whether a server that was last used at `used` has been idle for the whole idle time.
    pub(super) fn is_over(&self, used: Turn) -> bool {
        self.now > used + Turn::from(BUCKETS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::Kind;

    const IDLE: Duration = Duration::from_millis(640);

    fn key(server: u64) -> Key {
        Key::new(Kind(1), server.to_string())
    }

    fn due(idle: &mut Idle, start: Instant, at_ms: u64) -> Vec<Key> {
        idle.turn(start + Duration::from_millis(at_ms))
    }

    #[test]
    fn a_server_is_looked_at_when_its_time_is_over_and_not_before() {
        let start = Instant::now();
        let mut idle = Idle::new(IDLE, start);
        idle.started(&key(1));
        assert!(due(&mut idle, start, 640).is_empty());
        assert!(!idle.is_over(0));
        assert_eq!(due(&mut idle, start, 650), [key(1)]);
        assert!(idle.is_over(0));
        assert!(due(&mut idle, start, 5_000).is_empty());
    }

    #[test]
    fn who_was_used_since_is_looked_at_again_later() {
        let start = Instant::now();
        let mut idle = Idle::new(IDLE, start);
        idle.started(&key(1));
        due(&mut idle, start, 300);
        let used = idle.now();
        assert_eq!(due(&mut idle, start, 700), [key(1)]);
        assert!(!idle.is_over(used));
        idle.watch(key(1), used);
        assert!(due(&mut idle, start, 940).is_empty());
        assert_eq!(due(&mut idle, start, 950), [key(1)]);
        assert!(idle.is_over(used));
    }

    #[test]
    fn who_could_not_go_to_rest_is_looked_at_again_soon() {
        let start = Instant::now();
        let mut idle = Idle::new(IDLE, start);
        due(&mut idle, start, 1_000);
        idle.retry(key(1), false);
        assert!(due(&mut idle, start, 1_080).is_empty());
        assert_eq!(due(&mut idle, start, 1_090), [key(1)]);
    }

    #[test]
    fn many_at_once_are_looked_at_one_lot_after_the_other() {
        let start = Instant::now();
        let mut idle = Idle::new(IDLE, start);
        let many = DUE_MAX as u64 * 2 + 500;
        (0..many).for_each(|server| idle.started(&key(server)));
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
    fn a_key_is_looked_at_once_however_often_its_server_ends() {
        let start = Instant::now();
        let mut idle = Idle::new(IDLE, start);
        for _ in 0..100 {
            idle.started(&key(1));
            idle.ended(&key(1));
        }
        assert_eq!(due(&mut idle, start, 1_000), [key(1)]);
        idle.rests(&key(1));
        assert!(idle.ended.is_empty());
        idle.started(&key(1));
        assert_eq!(due(&mut idle, start, 5_000), [key(1)]);
    }

    #[test]
    fn where_there_are_too_many_those_that_would_be_due_first_come_first() {
        let start = Instant::now();
        let mut idle = Idle::new(IDLE, start);
        idle.started(&key(1));
        due(&mut idle, start, 300);
        (2..5).for_each(|server| idle.started(&key(server)));
        assert_eq!(idle.first(1), [key(1)]);
        assert_eq!(idle.first(2).len(), 2);
        assert_eq!(idle.first(5).len(), 1);
    }

    #[test]
    fn where_nobody_rests_nobody_is_due_but_there_may_be_too_many() {
        let start = Instant::now();
        let mut idle = Idle::new(Duration::ZERO, start);
        idle.started(&key(1));
        assert!(due(&mut idle, start, u64::from(u32::MAX)).is_empty());
        assert_eq!(idle.first(1), [key(1)]);
    }
}
