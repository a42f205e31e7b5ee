//! The order of the rules when memory becomes short or free, and the stored work that waits for it.

use super::Engine;
use crate::blob::Blob;
use crate::engine::calls::timers;
use crate::engine::effect::Effects;
use crate::engine::epoch::headroom::Headroom;
use crate::engine::home::directory::Directory;
use crate::engine::messages::Msg;
use crate::engine::queues::activations::{StoredWork, WorkLag};
use crate::engine::queues::pending::PendingRequest;
use crate::engine::request::{CallAnswer, Request, WorkClass};
use crate::snapshot::is_stateless;
use crate::types::Key;

/// Background work counts as waiting for so many ticks after its last wait.
const RECENT_TICKS: u64 = 30;

impl Engine {
    /// Counts a tick, and returns the actors that this node must wake.
    pub fn due_wake_ups(&mut self) -> Vec<Key> {
        let mut due = self.slots.due_wake_ups(&self.cx);
        let mut directory = self.directory();
        let waits = |key| !directory.admit_stored(key, StoredWork::WakeUp);
        let count = due.iter().position(waits).unwrap_or(due.len());
        if let Some(first) = due.drain(count..).next() {
            self.slots.pause_wake_ups_at(&first);
        }
        due
    }

    /// The actors with a due timer whose home this node is. `now` is in milliseconds since 1970.
    pub fn due_timers(&mut self, now: u64) -> Vec<Key> {
        let directory = Directory {
            cx: &self.cx,
            slots: &mut self.slots,
            key_recoveries: &mut self.key_recoveries,
            moves: &mut self.moves,
            activations: &mut self.activations,
        };
        timers::due(directory, &self.probation, &self.forwards, now)
    }

    /// How far the timers and the wake-ups of this home are behind at the time `now`.
    pub fn work_lag(&self, now: u64) -> WorkLag {
        let waited_at = self.activations.background_waited_at();
        let (due, wake_up_ticks) = self.slots.waiting_work();
        WorkLag {
            lacks_memory: waited_at.is_some_and(|at| self.cx.tick < at + RECENT_TICKS),
            timers_ms: due.map_or(0, |due| now.saturating_sub(due)),
            wake_up_ticks,
        }
    }

    /// Whether an actor is passivated although it is watched: see `shard/watchers.rs`. Without a
    /// state, or if its home cannot run it, its readers would activate it again each time.
    pub(crate) fn passivates_watched(&self, key: &Key) -> bool {
        let placement = self.cx.layout.placement();
        !self.cx.headroom.short.is_empty()
            && self.own(key).is_some_and(|own| !is_stateless(&own.data))
            && placement.first_host(key) == placement.home(key)
    }

    /// Whether this node has a record of `key` that names no live owner.
    pub(crate) fn is_passivated(&mut self, key: &Key) -> bool {
        self.directory().passivated(key).is_some()
    }

    /// Gives the watch requests that wait for `key` this reply, and returns them.
    pub(crate) fn answer_watches(
        &mut self,
        key: &Key,
        reply: &Blob,
        out: &mut dyn Effects,
    ) -> Vec<Request> {
        let mut answered = Vec::new();
        let is_watch = |pending: &PendingRequest| pending.request().class == WorkClass::Watch;
        self.unrouted.take_if(key, is_watch, |pending| {
            answered.push(pending.request().clone());
            let answer = CallAnswer::Reply(reply.clone());
            self.pending_requests.finish(pending, answer, out);
        });
        answered
    }

    /// Handles an update of the members' memory status. Reads may have waited for a keeper that is
    /// now full, copies for one that has headroom again, and activations for credit.
    pub(super) fn set_headroom(&mut self, leased: bool, headroom: Headroom, out: &mut dyn Effects) {
        self.slots.limit_unwritten(&headroom);
        let reply_cache = &mut self.pending_requests.reply_cache;
        reply_cache.set_headroom(headroom.for_caches);
        let before =
            std::mem::replace(&mut self.cx.headroom, headroom.above(self.slots.bytes())).refusing;
        let now = &self.cx.headroom.refusing;
        if now.contains(self.cx.layout.me()) && !before.contains(self.cx.layout.me()) {
            self.slots.shrink_cache();
        }
        if before.iter().any(|id| !now.contains(id)) {
            self.slots.reopen_copies();
        }
        if now.iter().any(|id| !before.contains(id)) {
            self.revisit_lagging(leased, None, out);
        }
        self.activations.renew(
            &self.cx,
            |key| self.slots.is_loading(key),
            |key| self.key_recoveries.has(key),
        );
        self.admit_waiting(out);
        self.refuse_overdue(out);
    }

    /// Answers the claims that have credit now.
    pub(super) fn admit_waiting(&mut self, out: &mut dyn Effects) {
        for (key, claims) in self.activations.admit_waiting(self.cx.tick) {
            let key = self.touch(&key, out);
            self.router().claim(key, out);
            self.directory().answer(key, claims, out);
        }
    }

    /// Refuses the calls of handlers that have waited too long for credit.
    fn refuse_overdue(&mut self, out: &mut dyn Effects) {
        for (key, claims) in self.activations.take_overdue(self.cx.tick) {
            self.router().reject_nested(&key, out);
            for member in claims.keys() {
                out.send(member, Msg::Overloaded { key: key.clone() });
            }
        }
    }
}
