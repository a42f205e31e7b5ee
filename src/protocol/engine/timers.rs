//! A server may want a call later. The time is in its state, and each node that has a copy notes it. When the time has come, the
//! home of the key has the driver call the server, which may live anywhere, or be at rest. The other nodes look again a
//! moment later, since one of them may be the home by then.
//!
//! The server compares the time with its own copy, and its next version has both the changes of the call and the end of the timer.
//! So the call changes the state once, however often it is called.
//!
//! The times are those of wall clocks, which may be wrong, and right again later. No timer is further away than it was asked for. If one
//! is, the clock that has set it was ahead, or ours was behind; then it rings when we have waited as long as it was asked for.
//!
//! A call that ends its node must not end the next home, too. If the time came before a member was lost, that member may have
//! had the call, and its home may have been lost with it. So such a call is a suspect: see `suspects`. If a second member was lost
//! after the next barrier, and the timer is still there, the server gets the call condemned, and the timer ends.
//!
//! Rule: **Timers** (casts and timers).
//!
//! The slots note the timer of every state that they store. This rule changes when to look at a timer again, and gives the losses in
//! [`Suspects`] their time. It reads the context, the forwards and the snapshots.

use super::context::Context;
use super::forwards::Forwards;
use super::slots::Slots;
use super::suspects::Suspects;
use crate::protocol::snapshot;
use crate::protocol::types::{Key, NodeName};

/// After so many milliseconds, a node looks again whether the timer is over.
const AGAIN_MS: u64 = 1_000;

/// How many servers a part calls at once. The others follow with the next tick.
const DUE_MAX: usize = 1_000;

/// Timers that are further away than this are compared with what was asked for. The others ring soon in any case.
const LATER_MS: u64 = 60_000;

/// How many of them a part compares at once.
const LATER_MAX: usize = 50;

/// By how much the clock of an owner may be ahead of ours, and still count as right.
const AHEAD_MS: u64 = 100;

/// A server whose time has come.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Due {
    /// Its key.
    pub key: Key,
    /// The lost nodes that may have died with this call. If there are some, the call goes to
    /// [`Engine::ask_suspect`](super::Engine::ask_suspect).
    pub dead: Vec<NodeName>,
}

/// The servers whose time has come, and whose home this node is. `now` is in milliseconds since 1970.
pub(super) fn due(
    cx: &Context,
    slots: &mut Slots,
    suspects: &mut Suspects,
    forwards: &Forwards,
    now: u64,
) -> Vec<Due> {
    suspects.date_losses(now);
    shorten(slots, now);
    let mut due = slots.timers().due(now, DUE_MAX);
    due.retain(|key| {
        let wrong = timer_of(slots, key).and_then(|timer| not_yet(timer, now));
        let again = wrong.unwrap_or(now.saturating_add(AGAIN_MS));
        slots.timers().set(key, Some(again));
        wrong.is_none()
    });
    due.retain(|key| cx.layout.is_home(key) && cx.layout.serves() && !suspects.has(key, forwards));
    due.retain(|key| !slots.is_unavailable(cx, key));
    let due = due.into_iter().map(|key| Due {
        // Each member that was lost since the timer could ring may have died with its call.
        dead: suspects.lost_since(rings_since(slots, &key, now)),
        key,
    });
    due.collect()
}

/// The time of the timer for which the server is called now. It is the time that the server knows, even if a wrong clock has set it.
pub(super) fn time_of(slots: &Slots, key: &Key, now: u64) -> u64 {
    timer_of(slots, key).map_or(now, |(due, _)| due)
}

/// Since when a node may have had the call of a timer: it was due, and the first of its server. The owner's clock has said the latter. If
/// that is ahead of ours, it must not hide the losses that the call causes.
fn rings_since(slots: &Slots, key: &Key, now: u64) -> Option<u64> {
    let timer = snapshot::first_timer(slots.snapshot(key)?)?;
    let is_ahead = timer.first_since > now.saturating_add(AHEAD_MS);
    Some(if is_ahead {
        timer.due
    } else {
        timer.due.max(timer.first_since)
    })
}

/// When the server wants its call, and how long after it has asked.
fn timer_of(slots: &Slots, key: &Key) -> Option<(u64, u64)> {
    snapshot::timer(slots.snapshot(key)?)
}

/// Brings some timers nearer that are further away than they were asked for.
fn shorten(slots: &mut Slots, now: u64) {
    let later = now.saturating_add(LATER_MS);
    for (at, key) in slots.timers().later(later, LATER_MAX) {
        let longest = timer_of(slots, &key).map(|(_, after)| now.saturating_add(after));
        if let Some(longest) = longest.filter(|longest| *longest < at) {
            slots.timers().set(&key, Some(longest));
        }
    }
}

/// The time of a timer that does not ring yet, although we looked for it now: our clock was behind when we chose the moment. A timer that
/// is further away than it was asked for has waited long enough.
fn not_yet((due, after): (u64, u64), now: u64) -> Option<u64> {
    (due > now && due <= now.saturating_add(after)).then_some(due)
}

#[cfg(test)]
mod tests;
