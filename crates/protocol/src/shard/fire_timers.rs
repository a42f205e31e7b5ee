//! Fires timers: calls the actors whose timers are due. `engine/calls/timers.rs` determines which
//! those are.
//!
//! Rule: **Timer firing** (casts, timers, sends and jobs).
//!
//! A timer fires as a cast. This file only asks the engine for due timers and wake-ups.

use super::super::engine::Engine;
use super::super::sends::SendRequest;
use super::effect::{Cast, Effect};
use super::out::Out;
use super::requests;

/// Fires the timers of a shard, until it is stopped.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct TimerDispatcher {
    is_stopped: bool,
}

impl TimerDispatcher {
    /// Calls the actors whose timers are due, or that need a wake-up, if this node is their home.
    pub(super) fn fire_due(&self, now_ms: u64, engine: &mut Engine, out: &mut Out) {
        if self.is_stopped || engine.view().is_restoring() {
            return;
        }
        for key in engine.due_wake_ups() {
            let request = requests::send_request(&SendRequest::Wake);
            out.effects.push_back(Effect::Cast(Cast { key, request }));
        }
        for key in engine.due_timers(now_ms) {
            let request = requests::timer(engine.time_of(&key, now_ms), now_ms);
            out.effects.push_back(Effect::Cast(Cast { key, request }));
        }
    }

    /// Stops firing timers.
    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::blob::Blob;
    use super::super::super::timer::StoredTimer;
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
    fn after_a_loss_the_call_of_a_timer_is_a_cast_too() {
        let mut pair = timed();
        let (lost, mut again) = (member("b@h").id, member("b@h"));
        again.id.incarnation += 1;
        let next = pair.owner.engine().view().next(&[lost], Some(&again), &[]);
        pair.step(install(&next));
        assert!(matches!(pair.step(DUE)[..], [Effect::Cast(_)]));
        assert!(pair.owner.is_quiet());
    }
}
