//! Remembers who owned a key a moment ago. A request then goes to the owner without a question to the key's home, also while a
//! home that has just joined does not know the owner yet. An entry may be wrong, which costs a detour (see
//! [`Input::Request`](crate::protocol::engine::Input::Request)). So each entry is forgotten within two turns, or earlier if
//! there are too many.

use std::collections::HashMap;
use std::hash::BuildHasherDefault;

use crate::protocol::types::{Key, KeyHasher, NodeId};

/// How many ticks of the part one turn lasts. At its end, all owners learned before it are forgotten.
const TURN: u32 = 100;

/// How many owners are remembered from one turn. When there are more, the next turn begins early.
const OWNERS_MAX: usize = 16_384;

/// Owners by the hash of the key. If two keys have the same hash, one gets the other's owner: a wrong entry like any other.
type Owners = HashMap<u64, NodeId, BuildHasherDefault<KeyHasher>>;

/// The owners that one part has heard of.
#[derive(Debug, Default)]
pub(super) struct Hints {
    young: Owners,
    old: Owners,
    ticks: u32,
}

impl Hints {
    /// The node that owned this key.
    pub(super) fn of(&self, key: &Key) -> Option<&NodeId> {
        let hash = key.hash();
        self.young.get(&hash).or_else(|| self.old.get(&hash))
    }

    /// Notes where a request was sent, unless an owner is known already. A known entry is not renewed: the request may have
    /// followed that entry.
    pub(super) fn learn(&mut self, key: &Key, owner: &NodeId) {
        if self.of(key).is_none() {
            if self.young.len() >= OWNERS_MAX {
                self.turn();
            }
            self.young.insert(key.hash(), owner.clone());
        }
    }

    /// Advances the clock by one tick.
    pub(super) fn tick(&mut self) {
        self.ticks += 1;
        if self.ticks >= TURN {
            self.turn();
        }
    }

    /// Forgets everything: the node begins another life.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    fn turn(&mut self) {
        self.ticks = 0;
        self.old = std::mem::take(&mut self.young);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::Kind;

    fn key(n: usize) -> Key {
        Key::new(Kind(1), n.to_string())
    }

    #[test]
    fn what_is_used_all_the_time_is_forgotten_within_two_turns_all_the_same() {
        let mut hints = Hints::default();
        let (first, second) = (NodeId::new("a@h", 1), NodeId::new("b@h", 1));
        hints.learn(&key(1), &first);
        for _ in 0..2 * TURN {
            assert_eq!(hints.of(&key(1)), Some(&first));
            hints.learn(&key(1), &second);
            hints.tick();
        }
        assert_eq!(hints.of(&key(1)), None);
        hints.learn(&key(1), &second);
        assert_eq!(hints.of(&key(1)), Some(&second));
        hints.clear();
        assert_eq!(hints.of(&key(1)), None);
    }

    #[test]
    fn no_more_is_remembered_than_two_turns_may_have() {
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
