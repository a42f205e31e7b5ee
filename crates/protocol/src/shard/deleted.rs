//! Tracks the actors without a state, for early passivation. They were deleted, or none of their
//! calls has succeeded.
//!
//! Rule: **Deleted actors** (passivation).
//!
//! Such an actor is passivated at the first possible tick, without an idle timeout. This file only
//! reads the engine.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Bound::{Included, Unbounded};

use super::super::engine::{Engine, Ran};
use super::super::snapshot::is_tombstone;
use super::super::types::{Epoch, Key};
use super::effect::Effect;

/// Rate limit: how many actors are offered for passivation per tick, so that the shard stays
/// responsive.
const OFFERS_PER_TICK: usize = 1_000;

/// The actors of this node that had no state when last checked.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Stateless {
    keys: BTreeSet<Key>,
    /// Where the next tick resumes, if the last one did not reach the end. Watched actors stay
    /// active, and must not starve the others.
    next: Option<Key>,
}

impl Stateless {
    /// Tracks the actor if it has no state after this outcome.
    pub(super) fn on_outcome(&mut self, key: &Key, ran: &Ran, engine: &Engine) {
        match ran.data() {
            Some(data) if is_tombstone(data) => drop(self.keys.insert(key.clone())),
            // The actor's first call may have failed.
            None if *ran != Ran::Unknown => self.recheck(key, engine),
            Some(_) | None => {}
        }
    }

    /// Tracks the actor and returns its generation if this node owns it and it has no state.
    /// Otherwise stops tracking it.
    fn check(&mut self, key: &Key, engine: &Engine) -> Option<Epoch> {
        let owned = engine
            .owned_state(key)
            .filter(|(.., data)| is_tombstone(data));
        match owned {
            Some(_) => self.keys.insert(key.clone()),
            None => self.keys.remove(key),
        };
        owned.map(|(gen_, ..)| gen_)
    }

    /// Tracks the actor only if this node owns it and it has no state.
    pub(super) fn recheck(&mut self, key: &Key, engine: &Engine) {
        self.check(key, engine);
    }

    /// Makes the driver offer some of the actors for passivation. Those that stay active are
    /// offered again in round-robin order.
    pub(super) fn tick(&mut self, engine: &Engine, effects: &mut VecDeque<Effect>) {
        let from = self.next.take().map_or(Unbounded, Included);
        let mut remaining = self.keys.range((from, Unbounded)).cloned();
        let keys: Vec<Key> = remaining.by_ref().take(OFFERS_PER_TICK).collect();
        self.next = remaining.next();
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
    fn a_deleted_actor_is_offered_for_passivation_until_it_goes_or_has_a_state_again() {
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
                true => assert!(pair.passivates()),
                false => drop(pair.change()),
            }
            assert_eq!(pair.tick(), []);
        }
    }

    #[test]
    fn actors_that_stay_do_not_keep_others_from_their_turn() {
        let mut pair = Pair::new();
        let keys = (0..).map(|n| Key::new(pair.key.kind(), format!("blank {n}")));
        let keys = keys.filter(|key| pair.owner.engine.has_authority(key));
        for key in keys.take(OFFERS_PER_TICK + 5).collect::<Vec<_>>() {
            pair.key = key;
            pair.call(requests::plain(Blob::EMPTY), Some(Blob::from(&[0])));
            pair.settle();
        }
        assert_eq!(
            [(); 3].map(|()| pair.tick().len()),
            [OFFERS_PER_TICK, 5, OFFERS_PER_TICK]
        );
    }
}
