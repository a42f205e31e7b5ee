//! Tests when the home fires the timer of an actor.

use super::not_yet;
use crate::protocol::engine::tests::*;
use crate::protocol::engine::{Due, Input};
use crate::protocol::types::{Key, NodeName};

#[test]
fn the_home_fires_the_timer_of_an_actor_when_it_is_due() {
    // The actor's timer is due at time 5.
    let timed = "\u{2}\u{3}\u{5}\0\0";
    let mut a = Fixture::of("a@h");
    a.ask(1, request(1));
    a.ran("1", Some(timed));
    let key = a.key.clone();
    let due = |key: &Key, dead: &[&str]| Due {
        key: key.clone(),
        dead: dead.iter().map(|name| NodeName::new(*name)).collect(),
    };
    assert_eq!(a.engine.due_timers(4), []);
    assert_eq!(a.engine.due_timers(5), [due(&key, &[])]);
    // The call may have been lost.
    assert_eq!(a.engine.due_timers(6), []);
    assert_eq!(a.engine.due_timers(5_000), [due(&key, &[])]);
    a.ask(2, request(2));
    a.ran("2", Some("\u{1}\0"));
    assert_eq!(a.engine.due_timers(u64::MAX), []);

    // The keeper is the next home.
    let mut b = Fixture::of("b@h");
    b.put("a@h", 1, 1, timed);
    assert_eq!(b.engine.due_timers(5), []);
    b.step(Input::Install(view(2, &["b@h", "c@h"])));
    // The call may have crashed the first home.
    assert_eq!(b.engine.due_timers(5_000), [due(&key, &["a@h"])]);
}

#[test]
fn a_timer_is_not_blamed_for_a_loss_from_before_it_was_the_first() {
    // The timer was due at time 5. It has been the actor's first timer since time 21, 19, or 121 by
    // a clock that is ahead.
    for (timed, blamed_losses) in [
        ("\u{2}\u{7}\u{5}\0\0\0\0\0\x15", 0),
        ("\u{2}\u{7}\u{5}\0\0\0\0\0\x13", 1),
        ("\u{2}\u{7}\u{5}\0\0\0\0\0\x79", 1),
    ] {
        let mut b = Fixture::of("b@h");
        b.put("a@h", 1, 1, timed);
        b.step(Input::Install(view(2, &["b@h", "c@h"])));
        assert_eq!(b.engine.due_timers(20)[0].dead.len(), blamed_losses);
    }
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
