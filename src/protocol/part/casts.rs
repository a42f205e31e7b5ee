//! Holds back what a handler says to other servers, so that none of them hears of a change that can still be lost.
//!
//! Rule: **Casts** (casts and timers).
//!
//! The casts of a handler wait until all keepers have the state that the handler left behind, and the node has a lease. A handler that is
//! about to call another server waits in the same way for the state that it began with. If the server moves meanwhile, its casts are
//! dropped: nobody knows whether the change was backed up. This file only reads the engine.

use std::collections::{BTreeMap, VecDeque};

use super::super::defect::Defect;
use super::super::engine::Engine;
use super::super::types::{Epoch, Key};
use super::effect::{Cast, Effect};

/// The most handlers that wait in one part, or whose casts do. The casts of further ones are dropped, and their calls fail.
const HANDLERS_MAX: usize = 10_000;

/// What waits in one part.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Casts {
    /// By server, and for each server in the order of its handlers.
    waiting: BTreeMap<(Key, u64), Unbacked>,
}

/// What waits until a version of a server is backed up.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Unbacked {
    gen_: Epoch,
    ver: u64,
    /// The casts of the handler that left this version behind.
    casts: Vec<Cast>,
    /// The token of the handler that began with this version.
    handler: Option<u64>,
}

impl Casts {
    /// Takes what a handler of `key` wants to say. It leaves at once if it may, and nothing of that server waits before it.
    pub(super) fn hold(
        &mut self,
        key: Key,
        mut unbacked: Unbacked,
        engine: &Engine,
        leased: bool,
        effects: &mut VecDeque<Effect>,
    ) {
        let last = self.last_of(&key);
        if last.is_none() && unbacked.try_to_end(&key, engine, leased, effects) {
            return;
        }
        if self.waiting.len() < HANDLERS_MAX {
            let place = last.map_or(0, |last| last + 1);
            self.waiting.insert((key, place), unbacked);
        } else {
            effects.push_back(unbacked.in_vain().unwrap_or(Effect::CastsDropped(key)));
        }
    }

    /// Lets go all that may leave now.
    pub(super) fn release(
        &mut self,
        engine: &Engine,
        leased: bool,
        effects: &mut VecDeque<Effect>,
    ) {
        self.waiting
            .retain(|(key, _), it| !it.try_to_end(key, engine, leased, effects));
    }

    /// Drops all casts, and tells the handlers that wait.
    pub(super) fn abandon(self, effects: &mut VecDeque<Effect>) {
        effects.extend(self.waiting.values().filter_map(Unbacked::in_vain));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether something of this server waits.
    pub(super) fn has(&self, key: &Key) -> bool {
        self.last_of(key).is_some()
    }

    /// The last place in the queue of a server.
    fn last_of(&self, key: &Key) -> Option<u64> {
        let ((of, place), _) = self.waiting.range(..=(key.clone(), u64::MAX)).next_back()?;
        (of == key).then_some(*place)
    }
}

impl Unbacked {
    /// The casts of a handler that left this version behind.
    pub(super) fn casts(gen_: Epoch, ver: u64, casts: Vec<Cast>) -> Self {
        Self {
            gen_,
            ver,
            casts,
            handler: None,
        }
    }

    /// A handler that began with this version.
    pub(super) fn handler(gen_: Epoch, ver: u64, token: u64) -> Self {
        Self {
            handler: Some(token),
            ..Self::casts(gen_, ver, Vec::new())
        }
    }

    /// Ends the wait if the version is backed up, or if the server has moved. Returns whether the wait is over.
    fn try_to_end(
        &mut self,
        key: &Key,
        engine: &Engine,
        leased: bool,
        effects: &mut VecDeque<Effect>,
    ) -> bool {
        let Some(acked) = engine.backed_up(key, self.gen_) else {
            effects.extend(self.in_vain());
            return true;
        };
        let is_backed_up = acked >= self.ver || engine.planted().has(Defect::CastBeforeBackup);
        let may_leave = is_backed_up && leased;
        if may_leave {
            effects.extend(self.casts.drain(..).map(Effect::Cast));
            effects.extend(self.handler.map(|token| Effect::BackedUp { token }));
        }
        may_leave
    }

    fn in_vain(&self) -> Option<Effect> {
        self.handler.map(|token| Effect::NotBackedUp { token })
    }
}
