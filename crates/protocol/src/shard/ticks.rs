//! Computes the due time of one timer, above all the next tick of a periodic one that is set again.
//!
//! Rule: **Ticks** (casts, timers, sends and jobs).
//!
//! Invariant: T1.
//!
//! A program sets its periodic timers at each start. Such a call can overtake a due tick, and a
//! tick can overtake the call, whose time is then older than the tick.
//!
//! - *No tick is lost.* A due tick stays if the period and the phase stay. Otherwise ticks count
//!   from the time of the call, however long it has waited. A tick that has passed since then is
//!   postponed to the present, so it keeps its phase, and overtakes no other timer.
//! - *No tick repeats.* The wait of a timer began at its time minus its requested delay. A firing
//!   leaves one period as that delay, so no handled tick is later than the start of the wait. The
//!   replacing timer is later than that start, and its own wait starts no earlier. By induction,
//!   the handled ticks of one name ascend, until `every` restarts the timer.
//!
//! Only the owner applies the rule, and the stored fields keep their meaning for every release.
//!
//! This file touches no other state. All times are Unix time in milliseconds.

use super::super::defect::{Defect, Planted};
use super::super::timer::StoredTimer;

/// Tolerance for clock skew: a timer that is this much further away than requested was set by a
/// wrong clock.
const CLOCK_SKEW_MAX_MS: u64 = 60_000;

/// The circumstances in which a handler sets a periodic timer with a fixed phase.
pub(super) struct TimerReplacement<'a> {
    /// The timer of that name. If the handler runs for one of its ticks, it has the next one.
    pub(super) previous: Option<&'a StoredTimer>,
    /// Whether the time of the call counts as a handled tick.
    pub(super) is_firing: bool,
    /// Whether the handler has cancelled that name first.
    pub(super) is_cancelled: bool,
    pub(super) now: u64,
    pub(super) planted: Planted,
}

impl TimerReplacement<'_> {
    /// The timer to store. The handler's call was made at `made`.
    pub(super) fn in_phase(&self, mut timer: StoredTimer, made: u64) -> StoredTimer {
        let mut wait_start = self.is_firing.then_some(made);
        if let Some(mut previous) = self.previous.filter(|timer| timer.every > 0).cloned() {
            correct_skew(&mut previous, self.now);
            if has_due_tick_of(&previous, &timer, self.now.max(made))
                && !self.is_cancelled
                && !self.planted.has(Defect::DueTickDropped)
            {
                previous.call = timer.call;
                return previous;
            }
            wait_start = previous.time().checked_sub(previous.after);
        }
        match self.planted.has(Defect::CallTimeIsPast) {
            true => catch_up(&mut timer, self.now),
            false => catch_up(&mut timer, self.now.min(made)),
        }
        if let Some(start) = wait_start.filter(|_| !self.planted.has(Defect::TickRepeated)) {
            catch_up(&mut timer, start.saturating_add(1));
            timer.after = timer.after.min(timer.due - start);
        }
        postpone(&mut timer, self.now);
        timer
    }
}

/// The timer to store for one that starts anew.
pub(super) fn restarted(mut timer: StoredTimer, is_firing: bool, now: u64) -> StoredTimer {
    // A delay of exactly one period would mark the time of this call as a handled tick.
    if timer.every > 0 && timer.after == timer.every && !is_firing {
        timer.after = timer.after.saturating_add(1);
    }
    catch_up(&mut timer, now);
    timer
}

/// Postpones a timer to `earliest` or later. Its handler sees the same time as before.
pub(super) fn postpone(timer: &mut StoredTimer, earliest: u64) {
    let due = timer.due.max(earliest);
    (timer.due, timer.late) = (due, due - timer.time());
}

/// Moves a timer out of the past: to `now`, or to its first round from then on.
pub(super) fn catch_up(timer: &mut StoredTimer, now: u64) {
    let (behind, step) = (now.saturating_sub(timer.due), timer.every.max(1));
    timer.due = timer
        .due
        .saturating_add(behind.div_ceil(step).saturating_mul(step));
    if behind > 0 {
        timer.after = timer.every;
    }
}

/// Restarts the wait of a timer that was set by a wrong clock. A repeating timer keeps its phase.
pub(super) fn correct_skew(timer: &mut StoredTimer, now: u64) {
    let longest = now.saturating_add(timer.after);
    if timer.due > longest.saturating_add(CLOCK_SKEW_MAX_MS) {
        let step = timer.every.max(1);
        let ahead = timer.time().saturating_sub(longest).div_ceil(step);
        (timer.due, timer.late) = (timer.time().saturating_sub(ahead.saturating_mul(step)), 0);
    }
}

/// Whether `previous` is due, and would continue with the ticks of `next`. If `next` begins more
/// than a period from now, it would fire before that.
fn has_due_tick_of(previous: &StoredTimer, next: &StoredTimer, now: u64) -> bool {
    previous.time() <= now
        && previous.every == next.every
        && previous.time() % next.every == next.due % next.every
        && next.due <= now.saturating_add(next.every)
}
