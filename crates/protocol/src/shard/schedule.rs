//! The timers of one actor, ordered by due time. They are stored in its backup.
//!
//! Rule: **Schedule** (casts, timers, sends and jobs).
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
//! A timer waits for back pressure without a time limit. After another temporary error it is
//! retried for a while, counted from its first attempt. Any other failure leaves a dead letter.
//!
//! This file touches no other state. All times are Unix time in milliseconds.

use std::collections::{BTreeMap, BTreeSet};

use smol_str::SmolStr;

use super::super::dedup::REMEMBERED_MS;
use super::super::defect::{Defect, Planted};
use super::super::timer::StoredTimer;
use super::ticks::{TimerReplacement, catch_up, correct_skew, postpone, restarted};
use crate::limit::LimitError;

/// The most named timers that an actor can have: see `Context::timer`.
pub const TIMERS_MAX: usize = 1_000;

/// The retry window of a timer whose handler has failed with a temporary error. The ids of the
/// handler's calls are deduplicated for as long.
const RETRY_WINDOW_MS: u64 = REMEMBERED_MS;

/// The retry delay (a fixed backoff) of a timer.
const RETRY_DELAY_MS: u64 = 1_000;

/// What a handler does to one timer of its actor.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TimerChange {
    /// The handler sets this timer, replacing any with the same name.
    Set(StoredTimer),
    /// The handler sets a periodic timer with a fixed phase: see `ticks.rs`.
    SetInPhase {
        /// The timer, with its first tick as the due time.
        timer: StoredTimer,
        /// The time of the handler's call.
        made_ms: u64,
    },
    /// The handler cancels the timer with this name.
    Cancel(SmolStr),
    /// An operator lets this failed timer or tick fire again, with its old time.
    Retry(StoredTimer),
}

impl TimerChange {
    /// The name of the timer.
    pub(super) fn name(&self) -> &SmolStr {
        match self {
            Self::Set(timer) | Self::SetInPhase { timer, .. } | Self::Retry(timer) => &timer.name,
            Self::Cancel(name) => name,
        }
    }
}

/// The outcome of the first timer's call.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum TimerOutcome {
    /// The timer stays, however long: for a release that can read it, or for back pressure.
    Waits,
    /// The handler has succeeded.
    Handled,
    /// The handler has failed with a temporary error, and there is time for a retry.
    Unfinished,
    /// The handler has failed for good.
    Failed,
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

    /// The first timer, if a request for the time `due`, made at `now`, fires it. The unnamed
    /// timer fires for any request once it is due.
    pub(super) fn fired_by(&self, due: u64, now: u64) -> Option<&StoredTimer> {
        let first = self.0.first()?;
        (first.due == due || first.name.is_empty() && first.due <= due.max(now)).then_some(first)
    }

    /// How many bytes the timers take in a backup, at most.
    pub(super) fn weight(&self) -> usize {
        self.0.iter().map(StoredTimer::weight).sum()
    }

    /// The outcome of the first timer after a temporary error. A retry must come before the ids of
    /// the handler's calls expire, and before the next tick.
    pub(super) fn outcome_of_temporary_error(&self, now: u64, planted: Planted) -> TimerOutcome {
        let timer = &self.0[0];
        let since = match timer.retried_since {
            _ if planted.has(Defect::RetriesFromDueTime) => timer.time(),
            0 => now,
            since => since,
        };
        let into_period = since.saturating_sub(timer.time()).checked_rem(timer.every);
        let window = into_period.map_or(RETRY_WINDOW_MS, |elapsed| {
            RETRY_WINDOW_MS.min((timer.every - elapsed).saturating_sub(RETRY_DELAY_MS))
        });
        if now.saturating_sub(since) < window {
            TimerOutcome::Unfinished
        } else {
            TimerOutcome::Failed
        }
    }

    /// How many names the timers take, together with these dead letters.
    pub(super) fn count<'a>(&'a self, failed: impl Iterator<Item = &'a StoredTimer>) -> usize {
        let names = self.0.iter().chain(failed).map(|timer| &timer.name);
        let names: BTreeSet<_> = names.filter(|name| !name.is_empty()).collect();
        names.len()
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
        planted: Planted,
    ) -> Result<Self, LimitError> {
        let mut next = self.clone();
        let again = outcome.and_then(|outcome| next.fire(outcome, now));
        let firing = outcome.and(self.0.first()).map(|timer| &timer.name);
        let new = next.change(firing, again, changes, now, planted);
        let count = next.named().count() + new.iter().filter(|it| !it.name.is_empty()).count();
        check_count(self.named().count(), count)?;
        new.into_iter().for_each(|timer| next.insert(timer));
        // Most actors have one timer, and should not keep capacity for four.
        next.0.shrink_to_fit();
        debug_assert!(
            next.0.is_sorted_by_key(|timer| timer.due),
            "timers are ordered by due time"
        );
        Ok(next)
    }

    /// The schedule with its sole timer postponed, if that is still due at `due`.
    pub(super) fn retried_later(&self, due: u64, now: u64) -> Option<Self> {
        let mut next = matches!(&self.0[..], [timer] if timer.due == due).then(|| self.clone())?;
        postpone(&mut next.0[0], now.saturating_add(RETRY_DELAY_MS));
        Some(next)
    }

    /// Removes the first timer. Returns it if it will fire again.
    fn fire(&mut self, outcome: TimerOutcome, now: u64) -> Option<StoredTimer> {
        let mut timer = self.0.remove(0);
        let retried_since = match outcome {
            TimerOutcome::Unfinished if timer.retried_since == 0 => now,
            // The time that it waits must not use up its retries.
            TimerOutcome::Waits => 0,
            _ => timer.retried_since,
        };
        let is_changed =
            std::mem::replace(&mut timer.retried_since, retried_since) != retried_since;
        // `engine/calls/timers.rs` sees only the first timer, and would never correct the others.
        self.0.iter_mut().for_each(|other| correct_skew(other, now));
        self.0.sort_by_key(|timer| timer.due);
        self.spread();
        if let TimerOutcome::Waits | TimerOutcome::Unfinished = outcome {
            // A sole timer needs no new version: its home fires it again shortly.
            if !self.0.is_empty() || is_changed {
                postpone(&mut timer, now.saturating_add(RETRY_DELAY_MS));
            }
            return Some(timer);
        }
        if outcome == TimerOutcome::Quarantined || timer.every == 0 {
            return None;
        }
        timer.due = timer.time().saturating_add(timer.every);
        (timer.after, timer.late, timer.retried_since) = (timer.every, 0, 0);
        catch_up(&mut timer, now.saturating_add(1));
        correct_skew(&mut timer, now);
        Some(timer)
    }

    /// Removes the timers that are changed. Returns the timers to insert, including the one that
    /// fires `again`. Of several changes to one name, the last wins.
    fn change(
        &mut self,
        firing: Option<&SmolStr>,
        again: Option<StoredTimer>,
        changes: Vec<TimerChange>,
        now: u64,
        planted: Planted,
    ) -> Vec<StoredTimer> {
        let mut last = BTreeMap::new();
        let mut cancelled = BTreeSet::new();
        let mut retried = Vec::new();
        for change in changes {
            match change {
                TimerChange::Set(timer) => last.insert(timer.name.clone(), Some((timer, None))),
                TimerChange::SetInPhase { timer, made_ms } => {
                    last.insert(timer.name.clone(), Some((timer, Some(made_ms))))
                }
                TimerChange::Cancel(name) => {
                    cancelled.insert(name.clone());
                    last.insert(name, None)
                }
                // The failed tick replaces a periodic timer of its name, and continues its period.
                TimerChange::Retry(mut timer) => {
                    (timer.due, timer.late, timer.retried_since) = (timer.time(), 0, 0);
                    postpone(&mut timer, now);
                    let name = timer.name.clone();
                    retried.push(timer);
                    last.insert(name, None)
                }
            };
        }
        let mut wanted: Vec<_> = last.values_mut().filter_map(Option::take).collect();
        // Timers that are already late keep their order.
        wanted.sort_by_key(|(timer, _)| timer.due);
        let new = wanted.into_iter().map(|(timer, made_ms)| {
            let is_firing = firing == Some(&timer.name);
            let Some(made) = made_ms else {
                return restarted(timer, is_firing, now);
            };
            let replacement = TimerReplacement {
                previous: again
                    .iter()
                    .chain(&self.0)
                    .find(|other| other.name == timer.name),
                // Two timers of one phase that set each other would otherwise never leave one tick.
                is_firing: is_firing || firing.is_some() && timer.due < made,
                is_cancelled: cancelled.contains(&timer.name),
                now,
                planted,
            };
            replacement.in_phase(timer, made)
        });
        let new: Vec<StoredTimer> = new.collect();
        self.0.retain(|timer| !last.contains_key(&timer.name));
        let again = again.filter(|timer| !last.contains_key(&timer.name));
        again.into_iter().chain(retried).chain(new).collect()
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

/// Checks the number of an actor's timers after a change. A later release may have allowed more.
pub(super) fn check_count(before: usize, count: usize) -> Result<(), LimitError> {
    if count > TIMERS_MAX.max(before) {
        return Err(LimitError::TooMany(format!(
            "it would have {count} timers, the limit is {TIMERS_MAX}; cancel some, discard its dead letters, or spread them over more actors"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sets a timer at time 0.
    fn set(name: &str, due: u64, every: u64) -> TimerChange {
        TimerChange::Set(StoredTimer {
            name: name.into(),
            due,
            after: due,
            every,
            ..StoredTimer::default()
        })
    }

    fn schedule(changes: impl IntoIterator<Item = TimerChange>, now: u64) -> Schedule {
        let changes = changes.into_iter().collect();
        Schedule::default()
            .after(None, changes, now, Planted::NONE)
            .expect("they are few")
    }

    fn fire(schedule: &Schedule, outcome: TimerOutcome, now: u64) -> Schedule {
        schedule
            .after(Some(outcome), Vec::new(), now, Planted::NONE)
            .expect("none is new")
    }

    fn dues(schedule: &Schedule) -> Vec<(&str, u64)> {
        schedule.0.iter().map(|it| (&*it.name, it.due)).collect()
    }

    #[test]
    fn the_last_change_of_a_name_counts() {
        let before = schedule([set("a", 30, 0), set("b", 20, 0), set("", 25, 0)], 0);
        let changes = vec![
            set("b", 5, 0),
            set("a", 10, 0),
            TimerChange::Cancel("b".into()),
        ];
        let after = before
            .after(None, changes, 0, Planted::NONE)
            .expect("they are few");
        assert_eq!(dues(&after), [("a", 10), ("", 25)]);
    }

    #[test]
    fn a_second_request_for_one_timer_fires_no_other() {
        let before = schedule([set("a", 10, 0), set("b", 10, 0)], 0);
        assert!(before.fired_by(10, 500).is_some());
        let after = fire(&before, TimerOutcome::Handled, 500);
        assert_eq!(after.fired_by(10, 500), None);
        assert_eq!(after.fired_by(11, 500).map(StoredTimer::time), Some(10));
    }

    #[test]
    fn timers_that_are_set_too_late_keep_their_order() {
        let late = schedule([set("close", 20, 0), set("warn", 10, 0)], 1_000);
        assert_eq!(dues(&late), [("warn", 1_000), ("close", 1_001)]);
    }

    #[test]
    fn rounds_do_not_drift_and_missed_ones_are_left_out() {
        let first = schedule([set("a", 100, 100)], 0);
        for (now, next) in [(95, 200), (130, 200), (200, 300), (1_050, 1_100)] {
            assert_eq!(
                dues(&fire(&first, TimerOutcome::Handled, now)),
                [("a", next)]
            );
        }
    }

    #[test]
    fn a_new_timer_is_not_due_in_the_past() {
        let late = schedule([set("once", 7, 0), set("rounds", 7, 100)], 1_000);
        assert_eq!(dues(&late), [("once", 1_000), ("rounds", 1_007)]);
    }

    /// Sets the timer "a" with a period of 100, in a call that was made at `made_ms`.
    fn every_from(first: u64, made_ms: u64) -> TimerChange {
        let timer = StoredTimer {
            name: "a".into(),
            every: 100,
            ..StoredTimer::new(first, u64::MAX, b"new"[..].into())
        };
        TimerChange::SetInPhase { timer, made_ms }
    }

    #[test]
    fn a_due_tick_gets_the_new_call_unless_it_is_cancelled_or_postponed() {
        let before = schedule([set("a", 100, 100)], 0);
        let after = |changes| {
            before
                .after(None, changes, 150, Planted::NONE)
                .expect("they are few")
        };
        let kept = after(vec![every_from(0, 150)]);
        assert_eq!((kept.0[0].due, &*kept.0[0].call), (100, &b"new"[..]));
        let cancelled = after(vec![TimerChange::Cancel("a".into()), every_from(0, 150)]);
        assert_eq!(dues(&cancelled), [("a", 200)]);
        assert_eq!(dues(&after(vec![set("a", 200, 100)])), [("a", 200)]);
        assert_eq!(dues(&after(vec![every_from(300, 150)])), [("a", 300)]);
    }

    #[test]
    fn the_start_of_a_period_is_no_handled_tick_but_a_single_firing_is() {
        let next = |before, outcome| {
            let after =
                schedule([before], 0).after(outcome, vec![every_from(0, 0)], 5, Planted::NONE);
            after.expect("they are few").0[0].time()
        };
        assert_eq!(next(set("a", 100, 100), None), 0);
        assert_eq!(next(set("a", 0, 0), Some(TimerOutcome::Handled)), 100);
        assert_eq!(next(set("b", 0, 0), Some(TimerOutcome::Handled)), 0);
    }

    #[test]
    fn a_timer_that_takes_over_from_another_does_not_repeat_its_tick() {
        let changes = vec![TimerChange::Cancel("b".into()), every_from(0, 100)];
        let before = schedule([set("b", 100, 100)], 0);
        let after = before.after(Some(TimerOutcome::Handled), changes, 105, Planted::NONE);
        assert_eq!(dues(&after.expect("they are few")), [("a", 200)]);
    }

    #[test]
    fn a_retried_timer_lets_the_others_pass_and_keeps_its_time() {
        for outcome in [TimerOutcome::Waits, TimerOutcome::Unfinished] {
            let after = fire(
                &schedule([set("a", 10, 0), set("b", 20, 0)], 0),
                outcome,
                50,
            );
            assert_eq!(dues(&after), [("b", 20), ("a", 1_050)]);
            assert_eq!(after.0[1].time(), 10);
        }
    }

    /// For how many seconds a timer is retried after temporary errors, from that time on.
    fn seconds_of_retries(mut timers: Schedule, first_ms: u64) -> u64 {
        let mut now = first_ms;
        while timers.outcome_of_temporary_error(now, Planted::NONE) == TimerOutcome::Unfinished {
            timers = fire(&timers, TimerOutcome::Unfinished, now);
            now += RETRY_DELAY_MS;
        }
        (now - first_ms) / 1_000
    }

    #[test]
    fn retries_count_from_the_first_attempt_and_end_before_the_next_tick() {
        const HOUR: u64 = 3_600_000;
        let seconds =
            |every, late| seconds_of_retries(schedule([set("a", 10, every)], 0), 10 + late);
        assert_eq!([0, HOUR].map(|late| seconds(0, late)), [300, 300]);
        assert_eq!([0, HOUR + 2_000].map(|late| seconds(5_000, late)), [4, 2]);
        assert_eq!(seconds(24 * HOUR, 49 * HOUR), 300);
    }

    #[test]
    fn a_poison_timer_ends_and_those_behind_it_stay() {
        let before = schedule([set("a", 10, 10), set("b", 20, 0), set("c", 9_000, 0)], 0);
        let after = fire(&before, TimerOutcome::Quarantined, 5_000);
        assert_eq!(dues(&after), [("b", 20), ("c", 9_000)]);
    }

    #[test]
    fn more_rounds_than_milliseconds_starve_no_timer() {
        let rounds = (0..60).map(|n| set(&n.to_string(), 20, 20));
        let mut timers = schedule(rounds.chain([set("once", 100, 0), set("", 100, 0)]), 0);
        let mut firings = BTreeMap::new();
        while timers.0[0].due < 1_000 {
            *firings.entry(timers.0[0].name.clone()).or_insert(0) += 1;
            timers = fire(&timers, TimerOutcome::Handled, timers.0[0].due);
        }
        assert_eq!(
            (firings.remove("once"), firings.remove("")),
            (Some(1), Some(1))
        );
        assert!(
            firings.len() == 60 && firings.values().all(|count| *count > 12),
            "{firings:?}"
        );
    }

    #[test]
    fn timers_that_a_wrong_clock_has_set_are_corrected_at_the_next_firing() {
        let mut wrong = schedule([set("a", 100, 100), set("b", 500, 0)], 0);
        wrong.0.iter_mut().for_each(|timer| timer.due += 86_400_000);
        assert_eq!(
            dues(&fire(&wrong, TimerOutcome::Handled, 7)),
            [("a", 100), ("b", 507)]
        );
    }

    #[test]
    fn a_full_schedule_takes_changes_but_no_new_name() {
        let full = schedule((0..TIMERS_MAX).map(|n| set(&n.to_string(), 10, 0)), 0);
        let takes = |outcome, name| {
            full.after(outcome, vec![set(name, 20, 0)], 0, Planted::NONE)
                .is_ok()
        };
        assert!(takes(None, "7") && takes(None, "") && takes(Some(TimerOutcome::Handled), "new"));
        assert!(!takes(None, "new"));
    }
}
