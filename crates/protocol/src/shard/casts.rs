//! Holds back a handler's casts and calls to other actors (output commit), so that no actor
//! observes a change that can still be lost.
//!
//! Rule: **Casts** (casts, timers, sends and jobs).
//!
//! The casts of a handler wait until all keepers have the state that the handler produced, their
//! disks have what the actor's type needs (`engine/replication/disk_need.rs`), and the node has a
//! lease. A handler that is about to call another actor waits in the same way for the state that it
//! started with, and so does a timer. If the node releases the actor meanwhile, its casts are
//! dropped, since it is unknown whether the change was backed up. This file changes the engine only
//! by asking for the disks.

use std::collections::{BTreeMap, VecDeque};

use super::super::engine::{Engine, OutputWait};
use super::super::types::{DurabilityMode, Epoch, Key};
use super::effect::{Cast, Effect};
use super::out::Out;

/// Load shedding: for how many handlers a shard holds output back. The casts of further handlers
/// are dropped, and their calls fail.
const HANDLERS_MAX: usize = 10_000;

/// The casts and handlers that are held back in one shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Casts {
    /// Ordered by actor, and for each actor in the order of its handlers.
    waiting: BTreeMap<(Key, u64), Unbacked>,
}

/// Output that waits until a version of an actor is backed up.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Unbacked {
    gen_: Epoch,
    ver: u64,
    mode: DurabilityMode,
    /// The casts of the handler that produced this version.
    casts: Vec<Cast>,
    /// The token of the handler that started with this version.
    handler: Option<u64>,
}

impl Casts {
    /// Holds the output of a handler of `key`. It is released at once if it is safe and no earlier
    /// output of that actor is held.
    pub(super) fn hold(
        &mut self,
        key: Key,
        mut unbacked: Unbacked,
        engine: &mut Engine,
        leased: bool,
        out: &mut Out,
    ) {
        let last = self.last_of(&key);
        if last.is_none() && unbacked.try_to_end(&key, engine, leased, out) {
            return;
        }
        if self.waiting.len() < HANDLERS_MAX {
            if last.is_some() {
                // The disks need not wait for the earlier outputs.
                engine.await_output((&key, unbacked.gen_), unbacked.ver, unbacked.mode, out);
            }
            let place = last.map_or(0, |last| last + 1);
            self.waiting.insert((key, place), unbacked);
        } else {
            out.effects
                .push_back(unbacked.failure().unwrap_or(Effect::CastsDropped(key)));
        }
    }

    /// Releases all output that is safe now.
    pub(super) fn release(&mut self, engine: &mut Engine, leased: bool, out: &mut Out) {
        // The first output of an actor that must wait holds up its later ones.
        let mut blocked = None;
        self.waiting.retain(|(key, _), unbacked| {
            if blocked.as_ref() == Some(key) {
                return true;
            }
            let waits = !unbacked.try_to_end(key, engine, leased, out);
            blocked = waits.then(|| key.clone());
            waits
        });
    }

    /// Releases the output of one actor that is safe now.
    pub(super) fn release_of(
        &mut self,
        key: &Key,
        engine: &mut Engine,
        leased: bool,
        out: &mut Out,
    ) {
        while !self.is_empty()
            && let Some((place, first)) = self.waiting.range_mut((key.clone(), 0)..).next()
            && place.0 == *key
            && first.try_to_end(key, engine, leased, out)
        {
            let place = place.clone();
            self.waiting.remove(&place);
        }
    }

    /// Drops all casts, and fails the waiting handlers.
    pub(super) fn abandon(self, effects: &mut VecDeque<Effect>) {
        effects.extend(self.waiting.values().filter_map(Unbacked::failure));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether any output of this actor is held.
    pub(super) fn has(&self, key: &Key) -> bool {
        self.last_of(key).is_some()
    }

    /// The last position in the queue of an actor.
    fn last_of(&self, key: &Key) -> Option<u64> {
        let ((of, place), _) = self.waiting.range(..=(key.clone(), u64::MAX)).next_back()?;
        (of == key).then_some(*place)
    }
}

impl Unbacked {
    /// The casts of a handler that produced this version.
    pub(super) fn casts(gen_: Epoch, ver: u64, casts: Vec<Cast>) -> Self {
        Self {
            gen_,
            ver,
            mode: DurabilityMode::Default,
            casts,
            handler: None,
        }
    }

    /// A handler that started with this version.
    pub(super) fn handler(gen_: Epoch, ver: u64, mode: DurabilityMode, token: u64) -> Self {
        Self {
            mode,
            handler: Some(token),
            ..Self::casts(gen_, ver, Vec::new())
        }
    }

    /// Ends the wait if the output is safe, or if it never will be. Returns whether the wait is
    /// over.
    fn try_to_end(&mut self, key: &Key, engine: &mut Engine, leased: bool, out: &mut Out) -> bool {
        let wait = engine.await_output((key, self.gen_), self.ver, self.mode, out);
        let effects = &mut out.effects;
        match wait {
            Some(OutputWait::Done) if leased => {
                effects.extend(self.casts.drain(..).map(Effect::Cast));
                effects.extend(self.handler.map(|token| Effect::BackedUp { token }));
            }
            Some(OutputWait::Done | OutputWait::Pending) => return false,
            Some(OutputWait::DiskFailed) => {
                let dropped = || Effect::CastsDropped(key.clone());
                effects.push_back(self.failure().unwrap_or_else(dropped));
            }
            None => effects.extend(self.failure()),
        }
        true
    }

    fn failure(&self) -> Option<Effect> {
        self.handler.map(|token| Effect::NotBackedUp { token })
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{GEN, Pair, install, member};
    use super::super::{Input, Leased, requests};
    use super::*;

    /// A handler that produced this version casts one call. Returns the effect that would send it,
    /// and the immediate effects.
    fn cast(pair: &mut Pair, ver: u64) -> (Effect, Vec<Effect>) {
        let cast = Cast {
            key: pair.key.clone(),
            request: requests::timer(ver, 0),
        };
        let now = pair.step(Input::Casts {
            key: pair.key.clone(),
            gen_: GEN,
            ver,
            casts: vec![cast.clone()],
        });
        (Effect::Cast(cast), now)
    }

    fn wait(pair: &mut Pair, ver: u64) -> Vec<Effect> {
        pair.step(Input::AwaitBackup {
            token: 7,
            key: pair.key.clone(),
            gen_: GEN,
            ver,
            mode: DurabilityMode::Default,
        })
    }

    #[test]
    fn casts_and_handlers_wait_for_their_version_and_keep_their_order() {
        let mut pair = Pair::new();
        let (backed_up, now) = cast(&mut pair, 1);
        assert_eq!(now, [backed_up]);
        pair.change();
        let (first, _) = cast(&mut pair, 2);
        wait(&mut pair, 2);
        pair.change();
        let (second, _) = cast(&mut pair, 3);
        assert_eq!(
            pair.settle(),
            [first, Effect::BackedUp { token: 7 }, second]
        );
    }

    #[test]
    fn a_cast_waits_for_the_lease_and_keeps_its_actor_active() {
        let mut pair = Pair::new();
        let lease = std::mem::replace(&mut pair.lease, Leased::NO);
        let (cast, _) = cast(&mut pair, 1);
        assert!(!pair.passivates() && !pair.owner.is_quiet());
        pair.lease = lease;
        assert_eq!(wait(&mut pair, 1), [], "no call overtakes it");
        assert_eq!(
            pair.step(Input::Leased),
            [cast, Effect::BackedUp { token: 7 }]
        );
        assert!(pair.passivates() && pair.owner.is_quiet());
    }

    #[test]
    fn the_casts_of_an_actor_that_has_moved_are_dropped() {
        let mut pair = Pair::new();
        pair.change();
        let (cast, _) = cast(&mut pair, 2);
        wait(&mut pair, 2);
        let leaves = pair
            .owner
            .engine()
            .view()
            .next(&[], None, &[member("a@h").id]);
        let effects = pair.step(install(&leaves));
        assert!(effects.contains(&Effect::NotBackedUp { token: 7 }));
        assert!(!effects.contains(&cast) && pair.owner.is_quiet());
    }

    #[test]
    fn the_number_of_handlers_that_wait_is_limited() {
        let mut pair = Pair::new();
        pair.change();
        assert!((0..HANDLERS_MAX).all(|_| cast(&mut pair, 2).1.is_empty()));
        assert_eq!(
            cast(&mut pair, 3).1,
            [Effect::CastsDropped(pair.key.clone())]
        );
        assert_eq!(wait(&mut pair, 2), [Effect::NotBackedUp { token: 7 }]);
        assert_eq!(pair.settle().len(), HANDLERS_MAX);
    }
}
