//! Finds the servers without a state: they were deleted, or none of their calls has succeeded.
//!
//! Rule: **Stateless servers** (rest).
//!
//! Such a server goes to rest at the next tick at which it can, without an idle time. This file only reads the engine.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Bound::{Included, Unbounded};

use super::super::engine::{Engine, Ran};
use super::super::snapshot::is_blank;
use super::super::types::{Epoch, Key};
use super::effect::Effect;

/// How many servers are offered for rest in a tick, so that the part goes on meanwhile.
const AT_A_TICK: usize = 1_000;

/// The servers of this node that had no state when we last looked.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Stateless {
    keys: BTreeSet<Key>,
    /// Where the next tick goes on, if the last one left some out. Watched servers stay, and must not hide the others.
    next: Option<Key>,
}

impl Stateless {
    /// Notes the server if it has no state after this outcome.
    pub(super) fn note(&mut self, key: &Key, ran: &Ran, engine: &Engine) {
        match ran.data() {
            Some(data) if is_blank(data) => drop(self.keys.insert(key.clone())),
            // Its first call may have failed.
            None if *ran != Ran::Unknown => self.look_at(key, engine),
            Some(_) | None => {}
        }
    }

    /// Notes the server and returns its generation, if it lives here without a state. Forgets it otherwise.
    fn check(&mut self, key: &Key, engine: &Engine) -> Option<Epoch> {
        let owned = engine.owned_state(key).filter(|(.., data)| is_blank(data));
        match owned {
            Some(_) => self.keys.insert(key.clone()),
            None => self.keys.remove(key),
        };
        owned.map(|(gen_, ..)| gen_)
    }

    /// Notes whether the server lives here without a state.
    pub(super) fn look_at(&mut self, key: &Key, engine: &Engine) {
        self.check(key, engine);
    }

    /// Has the driver offer some of the servers for rest. Those that stay get another try when all have had theirs.
    pub(super) fn tick(&mut self, engine: &Engine, effects: &mut VecDeque<Effect>) {
        let from = self.next.take().map_or(Unbounded, Included);
        let mut rest = self.keys.range((from, Unbounded)).cloned();
        let keys: Vec<Key> = rest.by_ref().take(AT_A_TICK).collect();
        self.next = rest.next();
        for key in keys {
            if let Some(gen_) = self.check(&key, engine) {
                effects.push_back(Effect::Stateless { key, gen_ });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::blob::Blob;
    use super::super::requests;
    use super::super::tests::{GEN, Pair};
    use super::*;

    #[test]
    fn a_deleted_server_is_offered_for_rest_until_it_goes_or_has_a_state_again() {
        for goes in [true, false] {
            let mut pair = Pair::new();
            assert_eq!(pair.tick(), []);
            pair.call(requests::plain(Blob::EMPTY), Some(Blob::from(&[0])));
            pair.settle();
            let offer = [Effect::Stateless {
                key: pair.key.clone(),
                gen_: GEN,
            }];
            assert_eq!(pair.tick(), offer);
            assert_eq!(pair.tick(), offer);
            match goes {
                true => assert!(pair.rests()),
                false => drop(pair.change()),
            }
            assert_eq!(pair.tick(), []);
        }
    }

    #[test]
    fn servers_that_stay_do_not_keep_others_from_their_turn() {
        let mut pair = Pair::new();
        let keys = (0..).map(|n| Key::new(pair.key.kind(), format!("blank {n}")));
        let keys = keys.filter(|key| pair.owner.engine.has_authority(key));
        for key in keys.take(AT_A_TICK + 5).collect::<Vec<_>>() {
            pair.key = key;
            pair.call(requests::plain(Blob::EMPTY), Some(Blob::from(&[0])));
            pair.settle();
        }
        assert_eq!(
            [(); 3].map(|()| pair.tick().len()),
            [AT_A_TICK, 5, AT_A_TICK]
        );
    }
}
