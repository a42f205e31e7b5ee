//! Fires the timers of actors. The due time is in the actor's state, and each node with a copy
//! indexes it. When a timer is due, the home of the key makes its driver call the actor, which may
//! run anywhere, or be passivated. The other nodes check again a moment later, since one of them
//! may be the home by then.
//!
//! Firing is idempotent. The actor compares the due time with its own copy, and its next version
//! contains both the changes of the call and the removal of the timer. So the call changes the
//! state once, however often the timer fires.
//!
//! Due times come from wall clocks, which may be skewed, and later corrected. A timer is never
//! further away than its requested delay. If it appears to be, the clock that set it was ahead, or
//! ours was behind. The timer then fires once we have waited for the requested delay.
//!
//! The timer of a passivated actor waits for the credit of its activation, behind earlier ones. If
//! it stays due, as an unreadable one does, it loads an offloaded actor again only after a backoff.
//! The end of a repair ends the backoffs, since timers on probation have waited for it.
//!
//! A call that crashes its node must not crash one node after another. The actor sees to that: see
//! `attempts.rs`.
//!
//! Rule: **Timers** (casts, timers, sends and jobs).
//!
//! The slots index the timer of every state that they store. This rule sets when to check a timer
//! again. It reads the context, the requests on probation, the forwards and the snapshots.

use super::forwards::Forwards;
use super::poison::Probation;
use crate::engine::home::directory::Directory;
use crate::engine::queues::activations::StoredWork;
use crate::engine::slots::Slots;
use crate::stub;
use crate::types::Key;

/// The retry interval: after this many milliseconds, a node checks again whether a due timer has
/// ended.
const AGAIN_MS: u64 = 1_000;

/// The longest retry interval for an offloaded actor. The report of an unreadable timer lasts a
/// little longer.
const OFFLOADED_AGAIN_MS_MAX: u64 = 25_000;

/// The most timers that a shard fires at once. The others follow with the next tick. Passivated
/// actors may always have half as many.
const DUE_MAX: usize = 1_000;

/// Timers that are further away than this are checked for clock skew, against their requested
/// delay. The others fire soon in any case.
const LATER_MS: u64 = 60_000;

/// How many timers a shard checks for clock skew at once.
const LATER_MAX: usize = 50;

/// The actors with a due timer whose home this node is. `now` is in milliseconds since 1970.
pub(crate) fn due(
    mut directory: Directory<'_>,
    probation: &Probation,
    forwards: &Forwards,
    now: u64,
) -> Vec<Key> {
    let cx = directory.cx;
    let may_fire = |slots: &Slots, key: &Key| {
        cx.layout.is_home(key)
            && cx.layout.serves()
            && !probation.has(key, forwards)
            && !slots.is_unavailable(cx, key)
    };
    let again = now.saturating_add(AGAIN_MS);
    shorten(directory.slots, now);
    let mut fired = Vec::new();
    for key in directory.slots.timers().due(now, DUE_MAX) {
        if let Some(later) = postponed(&mut directory, &key, now) {
            directory.slots.timers().set(&key, Some(later));
        } else if !may_fire(directory.slots, &key) {
            directory.slots.timers().set(&key, Some(again));
        } else if directory.passivated(&key).is_some() {
            directory.slots.timers().wait(&key);
        } else {
            directory.slots.timers().set(&key, Some(again));
            fired.push(key);
        }
    }
    for _ in fired.len().min(DUE_MAX / 2)..DUE_MAX {
        let Some(key) = directory.slots.timers().first_waiting().cloned() else {
            break;
        };
        let fires = may_fire(directory.slots, &key);
        if fires && !directory.admit_stored(&key, StoredWork::Timer) {
            break;
        }
        directory.slots.timers().set(&key, Some(again));
        // A record that is still in memory here may be a stub on its keepers.
        if fires && (is_offloaded(directory.slots, &key) || cx.headroom.has_stubs()) {
            directory.slots.timers().count_load(&key, now);
        }
        fired.extend(fires.then_some(key));
    }
    fired
}

/// The time of the next check, for a timer whose check is due, and that must not fire yet.
fn postponed(directory: &mut Directory<'_>, key: &Key, now: u64) -> Option<u64> {
    let timer @ (due, _) = timer_of(directory.slots, key)?;
    if let Some(due) = not_yet(timer, now) {
        return Some(due);
    }
    directory.passivated(key)?;
    if !directory.cx.layout.is_home(key) && is_offloaded(directory.slots, key) {
        // The home may have a long backlog, whose checks must not delay the timers of this node.
        let pause = now.saturating_sub(due) / 2;
        return Some(now.saturating_add(pause.clamp(AGAIN_MS, OFFLOADED_AGAIN_MS_MAX)));
    }
    let (at, count) = directory.slots.timers().loads(key)?;
    let backoff = AGAIN_MS.saturating_mul(2_u64.saturating_pow(count));
    let end = at.saturating_add(backoff.min(OFFLOADED_AGAIN_MS_MAX));
    (at..end).contains(&now).then_some(end)
}

fn is_offloaded(slots: &Slots, key: &Key) -> bool {
    slots.snapshot_or_stub(key).is_some_and(stub::is_stub)
}

/// The due time of the timer that fires now. This is the time that the actor has stored, even if a
/// wrong clock has set it.
pub(crate) fn time_of(slots: &Slots, key: &Key, now: u64) -> u64 {
    timer_of(slots, key).map_or(now, |(due, _)| due)
}

/// The due time of the actor's timer, and its requested delay.
fn timer_of(slots: &Slots, key: &Key) -> Option<(u64, u64)> {
    stub::timer(slots.snapshot_or_stub(key)?)
}

/// Brings forward some of the timers that are further away than their requested delay.
fn shorten(slots: &mut Slots, now: u64) {
    let later = now.saturating_add(LATER_MS);
    for (at, key) in slots.timers().later(later, LATER_MAX) {
        let longest = timer_of(slots, &key).map(|(_, after)| now.saturating_add(after));
        if let Some(longest) = longest.filter(|longest| *longest < at) {
            slots.timers().set(&key, Some(longest));
        }
    }
}

/// The due time of a timer that must not fire yet, although its check is due: our clock was behind
/// when we scheduled the check. A timer that is further away than its requested delay has waited
/// long enough.
fn not_yet((due, after): (u64, u64), now: u64) -> Option<u64> {
    (due > now && due <= now.saturating_add(after)).then_some(due)
}

#[cfg(test)]
mod tests {
    //! Tests when the home fires the timer of an actor.

    use super::not_yet;
    use crate::engine::Input;
    use crate::engine::tests::*;

    #[test]
    fn the_home_fires_the_timer_of_an_actor_when_it_is_due() {
        // The actor's timer is due at time 5.
        let timed = "\u{2}\u{3}\u{5}\0\0";
        let mut a = Fixture::of("a@h");
        a.ask(1, request(1));
        a.ran("1", Some(timed));
        let due = [a.key.clone()];
        assert_eq!(a.engine.due_timers(4), []);
        assert_eq!(a.engine.due_timers(5), due);
        // The call may have been lost.
        assert_eq!(a.engine.due_timers(6), []);
        assert_eq!(a.engine.due_timers(5_000), due);
        a.ask(2, request(2));
        a.ran("2", Some("\u{1}\0"));
        assert_eq!(a.engine.due_timers(u64::MAX), []);

        // The keeper is the next home.
        let mut b = Fixture::of("b@h");
        b.put("a@h", 1, 1, timed);
        assert_eq!(b.engine.due_timers(5), []);
        b.step(Input::Install(view(2, &["b@h", "c@h"])));
        assert_eq!(b.engine.due_timers(5_000), due);
    }

    #[test]
    fn a_timer_fires_in_time_or_when_a_wrong_clock_has_set_it() {
        let (asked, after) = (1_000_000, 600_000);
        let timer = (asked + after, after);
        assert_eq!(not_yet(timer, asked + after), None);
        // Our clock was behind, and is right again.
        assert_eq!(not_yet(timer, asked + 5), Some(asked + after));
        // The clock that set the timer was ahead.
        assert_eq!(not_yet((90 * timer.0, after), asked + after), None);
    }
}
