//! Passivates the actors of a shard that are idle, are evicted under memory pressure, or are moving
//! to another node.
//!
//! An actor is passivated only when the shard has seen all its outcomes. So the driver first closes
//! it to direct calls, and local clients then go through the shard. As a result, no handler runs
//! twice and no cast is lost.

use std::mem::take;
use std::sync::Arc;

use crate::call;
use crate::protocol::sends::SendRequest;
use crate::protocol::shard::{Cast, Input, requests};
use crate::protocol::stub::OFFLOAD_BYTES_MIN;
use crate::protocol::types::{Epoch, Key, NodeId};

use super::Driver;
use crate::runtime::actor::activation::Instance;
use crate::runtime::shard::actors::PassivationCandidate;
use crate::runtime::shard::handle::shard_of;
use crate::util::sync::lock;

/// Limits for eviction under memory pressure: the most actors that one round passivates, and how
/// many it takes from the timing wheel at once.
const EVICTED_MAX: usize = 512;
const EVICTED_AT_ONCE: usize = 8;

impl Driver {
    /// Passivates the actors whose idle timeout has expired, and begins the next moves.
    pub(super) fn tick_actors(&mut self) {
        for candidate in self.actors.tick() {
            self.offer(candidate, false);
        }
        for (key, gen_) in take(&mut self.stateless) {
            self.try_passivate(&key, gen_);
        }
        while let Some(key) = self.actors.next_idle_page() {
            if let Some(gen_) = self.shard.engine().owns(&key) {
                self.try_passivate(&key, gen_);
            }
        }
        self.mover.refill();
        // A node that stops does not rebalance.
        if self.shared.lifecycle.is_draining() {
            return self.move_to_successors();
        }
        for (instance, to) in self
            .mover
            .tick(&self.shared, self.handle.index, &mut self.actors)
        {
            self.begin_move(instance, to);
        }
    }

    /// Moves the actors without a running job off a node that waits for its jobs. Those with
    /// another job come first, since that cannot begin here. The handover takes what is left.
    fn move_to_successors(&mut self) {
        let mut successors = lock(&self.shared.rebalancer).successors().to_vec();
        if successors.is_empty() {
            return;
        }
        let first = self.actors.ticks() as usize % successors.len();
        successors.rotate_left(first);
        let residents = &self.handle.residents;
        let mut keys = self.shared.jobs().actors();
        keys.retain(|key| shard_of(key.borrowed()) == self.handle.index);
        let buckets = self.mover.next_to_evacuate(residents.buckets());
        residents.visit(buckets, |instance| keys.push(instance.key.clone()));
        for key in keys {
            if !self.mover.has_tokens() {
                return;
            }
            let engine = self.shard.engine();
            if let Some(instance) = self.instance_of(&key)
                && !engine.is_moving(&key)
                && !self.shared.jobs().runs(&key)
                && let Some(at) = successors
                    .iter()
                    .position(|to| engine.may_move(&key, instance.gen_, to))
            {
                // The successors take turns.
                let to = successors.remove(at);
                successors.push(to.clone());
                self.mover.charge(&instance);
                self.begin_move(instance, to);
            }
        }
    }

    /// Begins to move an actor to the member `to`, if it can move now.
    pub(super) fn begin_move(&mut self, instance: Arc<Instance>, to: NodeId) {
        let (key, gen_) = instance.name();
        if self.shard.engine().may_move(&key, gen_, &to) && !self.shard.engine().is_moving(&key) {
            instance.set_open(false);
            self.step(Input::Move { key, gen_, to });
            self.mover.draining.push(instance);
        }
    }

    /// Begins to move an actor whose jobs wait, unless it is busy or one of them has begun.
    pub(super) fn move_for_jobs(&mut self, key: &Key, to: NodeId) {
        let (engine, jobs) = (self.shard.engine(), self.shared.jobs());
        if let Some(actor) = self.handle.residents.get(key.borrowed())
            && engine.may_move(key, actor.instance().gen_, &to)
            && !engine.is_quiescing()
            && !jobs.runs(key)
            && !actor.has_work()
            && !self.shared.memory().tables.is_large(key)
            && self.mover.has_tokens()
        {
            self.mover.charge(actor.instance());
            // No attempt may begin during the move.
            jobs.stop(key);
            self.begin_move(Arc::clone(actor.instance()), to);
        }
    }

    /// Ends a round: completes the moves whose actors are idle, evacuates a leaving node, and frees
    /// memory if the active actors take too much.
    #[inline]
    pub(super) fn settle_actors(&mut self) {
        if !self.mover.draining.is_empty() {
            let mut draining = take(&mut self.mover.draining);
            draining.retain(|instance| !self.try_move(instance));
            self.mover.draining = draining;
        }
        if self.is_evacuating {
            for (key, gen_) in self.shard.engine().deferred() {
                self.while_closed(&key, gen_, Self::evacuate);
            }
        }
        if self.actors.exceed_memory_limit() {
            self.evict();
        }
    }

    /// Offers an actor for passivation, unless it has received a call since it was chosen.
    pub(super) fn try_passivate(&mut self, key: &Key, gen_: Epoch) {
        // A move passivates the actor itself. Passivation would stop the actor's jobs.
        if !self.shard.engine().is_moving(key) && !self.shared.jobs().has(key) {
            self.while_closed(key, gen_, Self::passivate);
        }
    }

    /// Passivates an actor whose jobs all wait, so that its record can be offloaded. Their tasks
    /// stay, and activate it again for their next attempt.
    fn try_passivate_with_jobs(&mut self, key: &Key, gen_: Epoch) {
        let engine = self.shard.engine();
        let is_large = engine
            .owned_state(key)
            .is_some_and(|(.., data)| data.len() >= OFFLOAD_BYTES_MIN);
        if is_large
            && self.shared.disk.writer().is_some()
            && !engine.is_moving(key)
            && !self.shared.jobs().runs(key)
        {
            self.keeps_jobs = true;
            self.while_closed(key, gen_, Self::passivate);
            self.keeps_jobs = false;
        }
    }

    /// Evicts actors under memory pressure, starting with those that were activated first.
    #[cold]
    fn evict(&mut self) {
        let count = self.handle.residents.len().min(EVICTED_MAX);
        for _ in 0..count.div_ceil(EVICTED_AT_ONCE) {
            for candidate in self.actors.oldest(EVICTED_AT_ONCE) {
                match self.actors.exceed_memory_limit() {
                    true => self.offer(candidate, true),
                    false => self.actors.record_passivation(candidate, false),
                }
            }
            if !self.actors.exceed_memory_limit() {
                return;
            }
        }
    }

    /// Offers an actor for passivation. `is_pressed` means that its memory is needed even if this
    /// node must remain its owner.
    fn offer(&mut self, candidate: PassivationCandidate, is_pressed: bool) {
        let key = &candidate.key;
        if let Some(gen_) = candidate.gen_.or_else(|| self.shard.engine().owns(key)) {
            match is_pressed && self.shared.jobs().has(key) {
                true => self.try_passivate_with_jobs(key, gen_),
                false => self.try_passivate(key, gen_),
            }
            if is_pressed && candidate.gen_.is_some() && self.shard.engine().is_idle(key) {
                self.while_closed(key, gen_, Self::unload);
            }
        }
        let is_passivated = self.shard.engine().owns(key).is_none()
            && self.handle.residents.get(key.borrowed()).is_none();
        self.actors.record_passivation(candidate, is_passivated);
    }

    /// Completes a move if its actor is idle. Returns whether the move has ended, with or without
    /// success.
    fn try_move(&mut self, instance: &Arc<Instance>) -> bool {
        let key = &instance.key;
        if !self.shard.engine().is_moving(key) {
            instance.set_open(true);
            if !instance.has_ended() {
                self.mover.aborts += 1;
                // The actor stays, so the tasks of its jobs must start again.
                let (key, request) = (key.clone(), requests::send_request(&SendRequest::Wake));
                self.round.casts.push(Cast { key, request });
            }
            return true;
        }
        // After a crash, a later activation may hold the key.
        self.while_closed(key, instance.gen_, Self::passivate);
        if self.shard.engine().is_moving(key) {
            return false;
        }
        self.mover.moves += 1;
        let (key, request) = (key.clone(), call::arrival());
        self.round.casts.push(Cast { key, request });
        true
    }

    /// Moves an idle actor off this leaving node, if a peer waits for it. If its keepers lag, a
    /// later round completes the move. The peer's request activates the actor on its target.
    fn evacuate(&mut self, key: &Key, gen_: Epoch) {
        if let Some(to) = self.shard.engine().successor(key) {
            self.step(Input::Move {
                key: key.clone(),
                gen_,
                to,
            });
            self.passivate(key, gen_);
        }
    }

    /// Calls `end` if the actor is idle. The actor is closed to direct calls meanwhile, so it stays
    /// idle.
    fn while_closed(&mut self, key: &Key, gen_: Epoch, end: fn(&mut Self, &Key, Epoch)) {
        let Some(actor) = self.actors.get(key, gen_) else {
            return end(self, key, gen_);
        };
        let was_open = actor.instance().set_open(false);
        if !actor.has_work() && !actor.instance().has_unseen() {
            end(self, key, gen_);
        }
        actor.instance().set_open(was_open);
    }

    fn passivate(&mut self, key: &Key, gen_: Epoch) {
        let actor = self.actors.get(key, gen_);
        // The final snapshot copies the whole state, so do the cheap checks first.
        if !self.shard.keeps_active(key)
            && self.shard.engine().may_passivate(key, gen_)
            && let Ok(snapshot) = actor.map_or(Ok(None), |actor| actor.final_snapshot())
        {
            let key = key.clone();
            self.step(Input::Passivate {
                key,
                gen_,
                snapshot,
            });
        }
    }

    /// Ends an actor that cannot be passivated. This node keeps its serialized state, and starts it
    /// again for the next request.
    fn unload(&mut self, key: &Key, gen_: Epoch) {
        if let Some(actor) = self.actors.get(key, gen_) {
            self.take_final_snapshot(&*actor);
            self.actors.stop(actor.instance());
            let (key, again) = (key.clone(), false);
            self.step(Input::Exited { key, gen_, again });
        }
    }
}
