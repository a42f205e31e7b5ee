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
        .after(None, changes, now)
        .expect("they are few")
}

fn fire(schedule: &Schedule, outcome: TimerOutcome, now: u64) -> Schedule {
    schedule
        .after(Some(outcome), Vec::new(), now)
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
    let after = before.after(None, changes, 0).expect("they are few");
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

#[test]
fn a_retried_timer_lets_the_others_pass_and_keeps_its_time() {
    for outcome in [TimerOutcome::Unread, TimerOutcome::Unfinished] {
        let after = fire(
            &schedule([set("a", 10, 0), set("b", 20, 0)], 0),
            outcome,
            50,
        );
        assert_eq!(dues(&after), [("b", 20), ("a", 1_050)]);
        assert_eq!(after.0[1].time(), 10);
    }
}

#[test]
fn an_unfinished_round_is_retried_until_the_next_one_is_near() {
    let first = schedule([set("a", 10, 5_000)], 0);
    assert_eq!(fire(&first, TimerOutcome::Unfinished, 3_000), first);
    assert_eq!(
        dues(&fire(&first, TimerOutcome::Unfinished, 4_500)),
        [("a", 5_010)]
    );
}

#[test]
fn a_poison_timer_ends_and_those_behind_it_are_not_blamed() {
    let before = schedule([set("a", 10, 10), set("b", 20, 0), set("c", 9_000, 0)], 0);
    let after = fire(&before, TimerOutcome::Quarantined, 5_000);
    assert_eq!(dues(&after), [("b", 20), ("c", 9_000)]);
    assert_eq!(after.0[0].first_since, 5_001);
}

#[test]
fn a_timer_stays_on_probation_while_it_is_the_first() {
    let before = schedule([set("a", 10, 0), set("b", 20, 0)], 0);
    let since = |change| {
        let after = before
            .after(None, vec![change], 5_000)
            .expect("they are few");
        after.0[0].first_since
    };
    assert_eq!(since(set("c", 10, 0)), 0);
    assert_eq!(since(TimerChange::Cancel("a".into())), 5_001);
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
    let takes = |outcome, name| full.after(outcome, vec![set(name, 20, 0)], 0).is_ok();
    assert!(takes(None, "7") && takes(None, "") && takes(Some(TimerOutcome::Handled), "new"));
    assert!(!takes(None, "new"));
}
