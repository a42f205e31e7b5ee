//! The timers of one actor, ordered by due time. They are stored in its backup.
//!
//! Rule: **Schedule** (casts and timers).
//!
//! No two timers are due in the same millisecond, so a request identifies the timer that it fires
//! by its time. The version with the changes of the call also ends the timer, or moves it to its
//! next round. So duplicate requests fire nothing, however many the home has sent, and each round
//! changes the state once. The next round does not depend on the handler, and so survives its
//! failure.
//!
//! No timer blocks the others. A timer that must be retried goes behind those that are due. Of the
//! timers that want the same millisecond, the one that has waited longest is first, so frequent
//! rounds starve no other timer. A new timer is never due in the past, since it would overtake the
//! others.
//!
//! `engine/timers.rs` treats the first timer as a possible cause of each node loss since it became
//! due. A timer that has waited behind others records when it became the first, and so is not
//! blamed for earlier losses.
//!
//! This file touches no other state. All times are Unix time in milliseconds.

use std::collections::BTreeMap;

use smol_str::SmolStr;

use super::super::ring::REMEMBERED_MS;
use super::super::snapshot::StoredTimer;

/// The most named timers that an actor can have: see [`Context::timer`](crate::Context::timer).
pub const TIMERS_MAX: usize = 1_000;

/// The retry window of a timer whose handler could not reach another actor. The ids of the
/// handler's calls are deduplicated for as long.
const RETRY_WINDOW_MS: u64 = REMEMBERED_MS;

/// The retry delay (a fixed backoff) of a timer.
const RETRY_DELAY_MS: u64 = 1_000;

/// Tolerance for clock skew: a timer that is this much further away than requested was set by a
/// wrong clock.
const CLOCK_SKEW_MAX_MS: u64 = 60_000;

/// The most bytes that the numbers and lengths of a serialized timer take.
const TIMER_BYTES: usize = 66;

/// What a handler does to one timer of its actor.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TimerChange {
    /// The handler sets this timer, replacing any with the same name.
    Set(StoredTimer),
    /// The handler cancels the timer with this name.
    Cancel(SmolStr),
}

/// The outcome of the first timer's call.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum TimerOutcome {
    /// No handler ran, since this release cannot deserialize the call or the state. The timer stays
    /// for a release that can.
    Unread,
    /// The handler ran, and succeeded or failed.
    Handled,
    /// The handler could not reach another actor.
    Unfinished,
    /// The call is a poison message: nodes died with it. The timer ends, even a repeating one.
    Quarantined,
}

/// The timers of one actor, ordered by due time. Their names are unique.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Schedule(Vec<StoredTimer>);

impl Schedule {
    /// The timers of a snapshot.
    pub(super) fn new(unnamed: Option<StoredTimer>, named: Vec<StoredTimer>) -> Self {
        let mut schedule = Self(named);
        schedule.0.extend(unnamed);
        // The due times stay as the home sees them.
        schedule.0.sort_by_key(|timer| timer.due);
        schedule.0.shrink_to_fit();
        schedule
    }

    pub(super) fn all(&self) -> &[StoredTimer] {
        &self.0
    }

    pub(super) fn unnamed(&self) -> Option<&StoredTimer> {
        self.0.iter().find(|timer| timer.name.is_empty())
    }

    pub(super) fn named(&self) -> impl Iterator<Item = &StoredTimer> {
        self.0.iter().filter(|timer| !timer.name.is_empty())
    }

    /// The first timer, if a request for the time `due`, made at `now`, fires it. A home of release
    /// 0.2.2 knows only the unnamed timer, and sends its own time as `due`. So any later time fires
    /// that timer.
    pub(super) fn fired_by(&self, due: u64, now: u64) -> Option<&StoredTimer> {
        let first = self.0.first()?;
        (first.due == due || first.name.is_empty() && first.due <= due.max(now)).then_some(first)
    }

    /// How many bytes the timers take in a backup, at most.
    pub(super) fn weight(&self) -> usize {
        let weight =
            |it: &StoredTimer| TIMER_BYTES + it.name.len() + it.call.len() + it.later.len();
        self.0.iter().map(weight).sum()
    }

    /// The schedule after a request, which may have fired the first timer.
    ///
    /// # Errors
    /// The handler has set too many timers.
    pub(super) fn after(
        &self,
        outcome: Option<TimerOutcome>,
        changes: Vec<TimerChange>,
        now: u64,
    ) -> Result<Self, String> {
        let mut next = self.clone();
        let again = outcome.and_then(|outcome| next.fire(outcome, now));
        let new = next.change(again, changes, now);
        // A later release may allow more.
        let count = next.named().count() + new.iter().filter(|it| !it.name.is_empty()).count();
        if count > TIMERS_MAX.max(self.named().count()) {
            return Err(format!(
                "it would have {count} timers, the limit is {TIMERS_MAX}; cancel some, or spread them over more actors"
            ));
        }
        new.into_iter().for_each(|timer| next.insert(timer));
        // Most actors have one timer, and should not keep capacity for four.
        next.0.shrink_to_fit();
        if let Some(first) = next.0.first_mut().filter(|it| it.due <= now)
            && self
                .0
                .iter()
                .skip(1)
                .any(|it| (&it.name, it.due) == (&first.name, first.due))
        {
            // The timer must not be blamed for a loss that was noticed in this same millisecond.
            first.first_since = now.saturating_add(1);
        }
        Ok(next)
    }

    /// Removes the first timer. Returns it if it will fire again.
    fn fire(&mut self, outcome: TimerOutcome, now: u64) -> Option<StoredTimer> {
        let mut timer = self.0.remove(0);
        let stays = match outcome {
            TimerOutcome::Unread => true,
            TimerOutcome::Unfinished => may_retry(&timer, now),
            TimerOutcome::Handled | TimerOutcome::Quarantined => false,
        };
        // `engine/timers.rs` sees only the first timer, and would never correct the others.
        self.0.iter_mut().for_each(|other| correct_skew(other, now));
        self.0.sort_by_key(|timer| timer.due);
        self.spread();
        if stays {
            // A sole timer needs no new version: its home fires it again shortly.
            if !self.0.is_empty() {
                postpone(&mut timer, now.saturating_add(RETRY_DELAY_MS));
            }
            return Some(timer);
        }
        if outcome == TimerOutcome::Quarantined || timer.every == 0 {
            return None;
        }
        timer.due = timer.time().saturating_add(timer.every);
        (timer.after, timer.late, timer.first_since) = (timer.every, 0, 0);
        catch_up(&mut timer, now.saturating_add(1));
        correct_skew(&mut timer, now);
        Some(timer)
    }

    /// Removes the timers that are changed. Returns the timers to insert, including the one that
    /// fires `again`. Of several changes to one name, the last wins.
    fn change(
        &mut self,
        again: Option<StoredTimer>,
        changes: Vec<TimerChange>,
        now: u64,
    ) -> Vec<StoredTimer> {
        let mut last = BTreeMap::new();
        for change in changes {
            match change {
                TimerChange::Set(timer) => last.insert(timer.name.clone(), Some(timer)),
                TimerChange::Cancel(name) => last.insert(name, None),
            };
        }
        self.0.retain(|timer| !last.contains_key(&timer.name));
        let again = again.filter(|timer| !last.contains_key(&timer.name));
        let mut new: Vec<StoredTimer> = last.into_values().flatten().collect();
        // Timers that are already late keep their order.
        new.sort_by_key(|timer| timer.due);
        new.iter_mut().for_each(|timer| catch_up(timer, now));
        again.into_iter().chain(new).collect()
    }

    /// Inserts a timer. If its millisecond is taken, it goes behind the timers that were requested
    /// for no later.
    fn insert(&mut self, mut timer: StoredTimer) {
        let wanted = timer.due;
        let mut at = self.0.partition_point(|it| it.due < wanted);
        while self
            .0
            .get(at)
            .is_some_and(|it| it.due == timer.due && it.time() <= wanted)
        {
            let next = timer.due.saturating_add(1);
            postpone(&mut timer, next);
            at += 1;
        }
        self.0.insert(at, timer);
        self.spread();
    }

    /// Gives each timer a millisecond of its own.
    fn spread(&mut self) {
        let mut free = 0;
        for timer in &mut self.0 {
            postpone(timer, free);
            free = timer.due.saturating_add(1);
        }
    }
}

/// Whether there is time for a retry: before the ids of the handler's calls expire, and before the
/// next round.
fn may_retry(timer: &StoredTimer, now: u64) -> bool {
    let age = now.saturating_sub(timer.time());
    age < RETRY_WINDOW_MS && (timer.every == 0 || age + RETRY_DELAY_MS < timer.every)
}

/// Postpones a timer to `earliest` or later. Its handler sees the same time as before.
fn postpone(timer: &mut StoredTimer, earliest: u64) {
    let due = timer.due.max(earliest);
    (timer.due, timer.late) = (due, due - timer.time());
}

/// Moves a timer out of the past: to `now`, or to its first round from then on.
fn catch_up(timer: &mut StoredTimer, now: u64) {
    let (behind, step) = (now.saturating_sub(timer.due), timer.every.max(1));
    timer.due = timer
        .due
        .saturating_add(behind.div_ceil(step).saturating_mul(step));
    if behind > 0 {
        timer.after = timer.every;
    }
}

/// Restarts the wait of a timer that was set by a wrong clock. A repeating timer keeps its phase.
fn correct_skew(timer: &mut StoredTimer, now: u64) {
    let longest = now.saturating_add(timer.after);
    if timer.due > longest.saturating_add(CLOCK_SKEW_MAX_MS) {
        let step = timer.every.max(1);
        let ahead = timer.time().saturating_sub(longest).div_ceil(step);
        (timer.due, timer.late) = (timer.time().saturating_sub(ahead.saturating_mul(step)), 0);
    }
}

#[cfg(test)]
mod tests;
