//! The location cache: remembers which node recently owned a key.
//!
//! Rule: **Hints** (directory).
//!
//! A request goes to that node without asking the key's home, even while a home that has just
//! joined does not know the owner yet. A hint may be wrong in any way. The engine follows it only
//! to an active member, and a member that does not own the key asks the home and names the owner.
//! So a wrong hint only costs extra hops, and each hint expires within two periods of
//! [`PERIOD_TICKS`]. This file touches no other state.

use super::super::types::{Key, NodeId, spread};
use crate::maps::Index;

/// Cache expiry: the length of a period in shard ticks. When a period ends, all hints from before
/// it are evicted.
const PERIOD_TICKS: u32 = 100;

/// Cache size: the most hints from one period. Beyond that, the next period begins early.
const OWNERS_MAX: usize = 16_384;

/// Owners by key hash. If two keys collide, one gets the other's owner, which is a wrong hint like
/// any other.
type Owners = Index<NodeId>;

/// The hints of one shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Hints {
    young: Owners,
    old: Owners,
    ticks: u32,
}

impl Hints {
    /// The node that recently owned this key.
    #[inline]
    pub(super) fn of(&self, key: &Key) -> Option<&NodeId> {
        let hash = spread(key.hash());
        self.young.get(hash).or_else(|| self.old.get(hash))
    }

    /// Records where a request was sent. An entry that already names this node is not renewed,
    /// since the request may have followed that very hint.
    pub(super) fn learn(&mut self, key: &Key, owner: &NodeId) {
        if self.of(key) != Some(owner) {
            if self.young.len() >= OWNERS_MAX {
                self.next_period();
            }
            self.young.insert(spread(key.hash()), owner.clone());
        }
    }

    /// Counts a tick. No period runs while there are no hints.
    pub(super) fn tick(&mut self) {
        self.ticks += 1;
        if self.ticks >= PERIOD_TICKS || self.young.is_empty() && self.old.is_empty() {
            self.next_period();
        }
    }

    fn next_period(&mut self) {
        self.ticks = 0;
        self.old = std::mem::take(&mut self.young);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ActorKind;

    fn key(n: usize) -> Key {
        Key::new(ActorKind(1), n.to_string())
    }

    #[test]
    fn what_is_used_all_the_time_is_forgotten_within_two_periods_all_the_same() {
        let mut hints = Hints::default();
        let (first, second) = (NodeId::new("a@h", 1), NodeId::new("b@h", 1));
        hints.learn(&key(1), &first);
        for _ in 0..2 * PERIOD_TICKS {
            assert_eq!(hints.of(&key(1)), Some(&first));
            hints.learn(&key(1), &first);
            hints.tick();
        }
        assert_eq!(hints.of(&key(1)), None);
        hints.learn(&key(1), &first);
        // The actor has moved.
        hints.learn(&key(1), &second);
        assert_eq!(hints.of(&key(1)), Some(&second));
    }

    #[test]
    fn no_more_is_remembered_than_two_periods_may_have() {
        let mut hints = Hints::default();
        let owner = NodeId::new("a@h", 1);
        for n in 0..=2 * OWNERS_MAX {
            hints.learn(&key(n), &owner);
        }
        assert_eq!(hints.of(&key(0)), None);
        assert_eq!(hints.of(&key(OWNERS_MAX)), Some(&owner));
        assert_eq!(hints.young.len() + hints.old.len(), OWNERS_MAX + 1);
    }
}
