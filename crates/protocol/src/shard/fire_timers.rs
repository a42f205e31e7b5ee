//! Fires timers: calls the actors whose timers are due. `engine/calls/timers.rs` determines which
//! those are.
//!
//! Rule: **Timer firing** (casts, timers, sends and jobs).
//!
//! A timer fires as a cast. But if the engine suspects the call, as it does beside release 0.2.17,
//! the shard itself hands it to the engine as a possible poison message, and times it out as any
//! client would. This file asks the engine for due timers, and gives it those requests.

use std::collections::BTreeMap;

use super::super::engine::Engine;
use super::super::sends::SendRequest;
use super::super::types::Key;
use super::effect::{Cast, Effect};
use super::out::{OWN_TOKENS, Out};
use super::requests;

/// The timer calls that a shard itself waits for. They are requests in the engine, so the engine's
/// limit bounds them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct TimerDispatcher {
    /// By token: the actor, and for how many ticks the call has waited.
    open: BTreeMap<u64, (Key, u32)>,
    /// How many tokens were used.
    used: u64,
    is_stopped: bool,
}

impl TimerDispatcher {
    /// Calls the actors whose timers are due, or that need a wake-up, if this node is their home.
    pub(super) fn fire_due(&mut self, now_ms: u64, engine: &mut Engine, out: &mut Out) {
        if self.is_stopped {
            return;
        }
        for key in engine.due_wake_ups() {
            let request = requests::send_request(&SendRequest::Wake);
            out.effects.push_back(Effect::Cast(Cast { key, request }));
        }
        for due in engine.due_timers(now_ms) {
            let key = due.key.clone();
            let request = requests::timer(engine.time_of(&key, now_ms), now_ms);
            if due.dead.is_empty() {
                out.effects.push_back(Effect::Cast(Cast { key, request }));
            } else {
                let token = OWN_TOKENS + self.used;
                self.used += 1;
                self.open.insert(token, (key, 0));
                engine.ask_on_probation(token, due, request, out);
            }
        }
    }

    /// Stops firing timers.
    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
    }

    /// Records an answer. Returns whether it belongs to one of the shard's own calls, so that no
    /// client waits for it.
    pub(super) fn answered(&mut self, token: u64) -> bool {
        let is_own = token >= OWN_TOKENS;
        if is_own {
            self.open.remove(&token);
        }
        is_own
    }

    /// Counts a tick, and takes the calls that have timed out. Their timers fire again.
    pub(super) fn take_overdue(&mut self, timeout_ticks: u32) -> Vec<(u64, Key)> {
        let mut overdue = Vec::new();
        self.open.retain(|token, (key, waited)| {
            *waited = waited.saturating_add(1);
            let waits = *waited <= timeout_ticks;
            overdue.extend((!waits).then(|| (*token, key.clone())));
            waits
        });
        overdue
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::blob::Blob;
    use super::super::super::snapshot::StoredTimer;
    use super::super::tests::{Pair, install, member};
    use super::super::{Backup, Input, StateChange, TimerChange};
    use super::*;

    const DUE: Input = Input::Tick { now_ms: 500 };

    fn timed() -> Pair {
        let (mut pair, request) = (Pair::new(), requests::plain(Blob::EMPTY));
        let timer = vec![TimerChange::Set(StoredTimer::new(500, 500, Blob::EMPTY))];
        let mut backup = Backup::read(&[], 1).expect("it is new");
        let data = backup.write(&request, b"", StateChange::State(Blob::EMPTY), timer, || 0);
        pair.call(request, data.expect("it has room"));
        pair.settle();
        pair
    }

    #[test]
    fn the_call_of_a_timer_is_a_cast() {
        let mut pair = timed();
        assert_eq!(pair.tick(), []);
        let (key, request) = (pair.key.clone(), requests::timer(500, 500));
        assert_eq!(pair.step(DUE), [Effect::Cast(Cast { key, request })]);
    }

    #[test]
    fn a_shard_with_stopped_timers_fires_none() {
        let mut pair = timed();
        assert_eq!(pair.step(Input::StopTimers), []);
        assert_eq!(pair.step(DUE), []);
    }

    #[test]
    fn after_a_loss_the_shard_itself_waits_for_the_call_and_times_it_out() {
        let mut pair = timed();
        pair.owner.settings.timeout_ticks = 3;
        let (lost, mut again) = (member("b@h").id, member("b@h"));
        again.id.incarnation += 1;
        let next = pair.owner.engine().view().next(&[lost], Some(&again), &[]);
        pair.step(install(&next));
        for _ in 0..=3 {
            assert_eq!(pair.step(DUE), []);
            assert!(!pair.owner.is_quiet());
        }
        pair.step(DUE);
        assert!(pair.owner.is_quiet());
    }
}
