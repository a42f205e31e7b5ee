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

use super::super::snapshot;
use super::super::types::{Key, NodeName};
use super::effect::Effects;
use super::messages::{Answer, Request};
use super::owner::finish;
use super::slots::{Origin, Pending};
use super::state::{Engine, Suspect};

/// After so many milliseconds, a node looks again whether the timer is over.
const AGAIN_MS: u64 = 1_000;

/// How many servers a part calls at once. The others follow with the next tick.
const DUE_MAX: usize = 1_000;

/// Timers that are further away than this are compared with what was asked for. The others ring soon in any case.
const LATER_MS: u64 = 60_000;

/// How many of them a part compares at once.
const LATER_MAX: usize = 50;

/// A server whose time has come.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Due {
    /// Its key.
    pub key: Key,
    /// The lost nodes that may have died with this call. If there are some, the call goes to [`Engine::ask_suspect`].
    pub dead: Vec<NodeName>,
}

impl Engine {
    /// The servers whose time has come, and whose home this node is. `now` is in milliseconds since 1970.
    pub fn due_timers(&mut self, now: u64) -> Vec<Due> {
        for loss in &mut self.suspects.losses {
            loss.noticed.get_or_insert(now);
        }
        self.shorten_timers(now);
        let mut due = self.timers.due(now, DUE_MAX);
        due.retain(|key| {
            let wrong = self.timer_of(key).and_then(|timer| not_yet(timer, now));
            let again = wrong.unwrap_or(now.saturating_add(AGAIN_MS));
            self.timers.set(key, Some(again));
            wrong.is_none()
        });
        let is_awaited = |token| self.forwarded.get(token).is_some();
        due.retain(|key| {
            self.is_home(key) && self.can_serve(&self.me) && !self.suspects.has(key, is_awaited)
        });
        let due = due.into_iter().map(|key| Due {
            dead: self.died_since_due(&key),
            key,
        });
        due.collect()
    }

    /// The time for which the server is called now. It is the time that the server knows, even if a wrong clock has set it.
    pub fn time_of(&self, key: &Key, now: u64) -> u64 {
        self.timer_of(key).map_or(now, |(due, _)| due.max(now))
    }

    /// When the server wants its call, and how long after it has asked.
    fn timer_of(&self, key: &Key) -> Option<(u64, u64)> {
        snapshot::timer(self.slots.get(key)?.data())
    }

    /// Brings some timers nearer that are further away than they were asked for.
    fn shorten_timers(&mut self, now: u64) {
        let later = now.saturating_add(LATER_MS);
        for (at, key) in self.timers.later(later, LATER_MAX) {
            let after = self.timer_of(&key).map(|(_, after)| after);
            let longest = after.map(|after| now.saturating_add(after));
            if let Some(longest) = longest.filter(|longest| *longest < at) {
                self.timers.set(&key, Some(longest));
            }
        }
    }

    /// The members that were lost since this timer was due. Each of them may have died with its call.
    fn died_since_due(&self, key: &Key) -> Vec<NodeName> {
        let due = self.timer_of(key).map(|(due, _)| due);
        let losses = self.suspects.losses.iter();
        let since = losses.filter(|loss| due <= loss.noticed);
        since.map(|loss| loss.name.clone()).collect()
    }

    /// Takes in a call that lost nodes may have died with. The driver makes it, as for any timer.
    pub fn ask_suspect(
        &mut self,
        token: u64,
        Due { key, dead }: Due,
        request: Request,
        out: &mut dyn Effects,
    ) {
        let origin = Origin::Local(token);
        let has_room = self.has_room(request.weight()) && self.books.pending < self.pending_max;
        if self.quiescing || !has_room {
            // The home looks again a moment later.
            return finish(origin, Answer::Overloaded, out);
        }
        let mut pending = Pending { origin, request };
        self.books.add(&pending);
        if self.is_deadly(&dead) {
            self.condemn(&mut pending, &dead);
            self.retry(key, pending, None, out);
        } else {
            self.suspects.add(Suspect { key, pending, dead });
            self.try_suspects(out);
        }
        self.follow_up(out);
    }
}

/// The time of a timer that does not ring yet, although we looked for it now: our clock was behind when we chose the moment. A timer that
/// is further away than it was asked for has waited long enough.
fn not_yet((due, after): (u64, u64), now: u64) -> Option<u64> {
    (due > now && due <= now.saturating_add(after)).then_some(due)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_rings_in_time_or_when_a_wrong_clock_has_set_it() {
        let (asked, after) = (1_000_000, 600_000);
        let timer = (asked + after, after);
        assert_eq!(not_yet(timer, asked + after), None);
        // Our clock was behind, and is right again.
        assert_eq!(not_yet(timer, asked + 5), Some(asked + after));
        // The clock that has set it was ahead.
        assert_eq!(not_yet((90 * timer.0, after), asked + after), None);
    }
}
