//! Ends the actors of a shard that are idle, that take too much memory, or that move.
//!
//! An actor ends only when the shard has seen all its outcomes. So the driver first closes it to the clients of this node, which then go
//! through the shard. No handler runs twice for that, and no cast is lost.

use std::mem::take;
use std::sync::Arc;

use crate::call;
use crate::protocol::part::{Cast, Input};
use crate::protocol::types::{Epoch, Key};

use super::super::instance::Instance;
use super::super::servers::Idler;
use super::Driver;

/// The most actors that one round passivates for memory, and how many of them it takes from the wheel at once.
const RELIEVED_MAX: usize = 512;
const RELIEVED_AT_ONCE: usize = 8;

impl Driver {
    /// Passivates the actors whose time is over, and begins the next moves.
    pub(super) fn tick_actors(&mut self) {
        for idler in self.servers.tick() {
            self.offer(idler, false);
        }
        for (key, gen_) in take(&mut self.stateless) {
            self.rest(&key, gen_);
        }
        for (instance, to) in self
            .mover
            .tick(&self.shared, self.handle.index, &mut self.servers)
        {
            let (key, gen_) = instance.name();
            if self.part.engine().may_move(&key, gen_, &to) && !self.part.engine().is_moving(&key) {
                instance.set_open(false);
                self.step(Input::Move { key, gen_, to });
                self.mover.draining.push(instance);
            }
        }
    }

    /// Ends a round: completes the moves whose actors are idle, and frees memory if the active actors take too much.
    #[inline]
    pub(super) fn settle_actors(&mut self) {
        if !self.mover.draining.is_empty() {
            let mut draining = take(&mut self.mover.draining);
            draining.retain(|instance| !self.try_move(instance));
            self.mover.draining = draining;
        }
        if self.servers.take_too_much() {
            self.relieve();
        }
    }

    /// Offers an actor for passivation, unless it has got a call since it was chosen.
    pub(super) fn rest(&mut self, key: &Key, gen_: Epoch) {
        // A move passivates the actor itself.
        if !self.part.engine().is_moving(key) {
            self.while_closed(key, gen_, Self::passivate);
        }
    }

    /// Passivates the actors that were activated first.
    #[cold]
    fn relieve(&mut self) {
        let count = self.handle.residents.len().min(RELIEVED_MAX);
        for _ in 0..count.div_ceil(RELIEVED_AT_ONCE) {
            for idler in self.servers.oldest(RELIEVED_AT_ONCE) {
                match self.servers.take_too_much() {
                    true => self.offer(idler, true),
                    false => self.servers.looked_at(idler, false),
                }
            }
            if !self.servers.take_too_much() {
                return;
            }
        }
    }

    /// Offers an actor for passivation. `is_pressed`: whether its memory is needed even if this node has to remain its owner.
    fn offer(&mut self, idler: Idler, is_pressed: bool) {
        let key = &idler.key;
        if let Some(gen_) = idler.gen_.or_else(|| self.part.engine().owns(key)) {
            self.rest(key, gen_);
            if is_pressed && idler.gen_.is_some() && self.part.engine().is_idle(key) {
                self.while_closed(key, gen_, Self::unload);
            }
        }
        let rests = self.part.engine().owns(key).is_none()
            && self.handle.residents.get(key.borrowed()).is_none();
        self.servers.looked_at(idler, rests);
    }

    /// Completes a move if its actor is idle. Returns whether the move is over, one way or the other.
    fn try_move(&mut self, instance: &Arc<Instance>) -> bool {
        let key = &instance.key;
        if !self.part.engine().is_moving(key) {
            instance.set_open(true);
            return true;
        }
        // After a crash, a successor may have the key.
        self.while_closed(key, instance.gen_, Self::passivate);
        if self.part.engine().is_moving(key) {
            return false;
        }
        self.mover.moves += 1;
        let (key, request) = (key.clone(), call::arrival());
        self.round.casts.push(Cast { key, request });
        true
    }

    /// Calls `end` if the actor has nothing to do, while no client can give it something.
    fn while_closed(&mut self, key: &Key, gen_: Epoch, end: fn(&mut Self, &Key, Epoch)) {
        let Some(server) = self.servers.get(key, gen_) else {
            return end(self, key, gen_);
        };
        let was_open = server.instance().set_open(false);
        if !server.is_busy() && !server.instance().has_unseen() {
            end(self, key, gen_);
        }
        server.instance().set_open(was_open);
    }

    fn passivate(&mut self, key: &Key, gen_: Epoch) {
        let server = self.servers.get(key, gen_);
        // Last words copy the whole state, so the cheap questions come first.
        if !self.part.keeps_awake(key)
            && self.part.engine().may_rest(key, gen_)
            && let Ok(words) = server.map_or(Ok(None), |server| server.last_words())
        {
            let key = key.clone();
            self.step(Input::Rest { key, gen_, words });
        }
    }

    /// Ends an actor that cannot be passivated. This node keeps its serialized state, and starts it again for the next request.
    fn unload(&mut self, key: &Key, gen_: Epoch) {
        if let Some(server) = self.servers.get(key, gen_) {
            self.hear_last_words(&*server);
            self.servers.stop(server.instance());
            let (key, again) = (key.clone(), false);
            self.step(Input::Exited { key, gen_, again });
        }
    }
}
