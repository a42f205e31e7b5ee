//! Tests which views are installed, and when a home keeps its authority.

use crate::protocol::engine::tests::*;
use crate::protocol::engine::{Input, Msg, Progress};
use crate::protocol::types::{ClusterId, Epoch};
use crate::protocol::view::View;

#[test]
fn an_earlier_view_is_not_installed() {
    let mut part = Fixture::of("b@h");
    part.step(Input::Install(view(3, &["a@h", "b@h"])));
    assert_eq!(
        part.step(Input::Install(view(2, &["a@h", "b@h", "c@h"]))),
        []
    );
    assert_eq!(part.engine.epoch(), Epoch(3));
}

#[test]
fn the_same_view_is_not_installed_twice() {
    let mut part = Fixture::of("b@h");
    let again = Input::Install(view(3, &["a@h", "b@h"]));
    part.step(again.clone());
    assert_eq!(part.step(again), []);
}

#[test]
fn a_joiner_has_no_authority_before_its_first_barrier() {
    let key = ranked(&["a@h", "b@h", "c@h"]);
    let alone = View::alone(ClusterId(9), member("a@h"));
    let mut part = Fixture::in_view("a@h", alone, key.clone());
    part.step(Input::Install(view(5, &["a@h", "b@h", "c@h"])));
    assert_eq!(runs(&part.ask(1, request(1))), 0);
    assert_eq!(grants(&part.claimed("c@h")), 0);
    // The copy of another node arrives before the barrier completes, and the claims then get this state.
    part.hear("b@h", part.hold(3, 7, "7"));
    part.hear(
        "b@h",
        Msg::HoldAck {
            key: key.clone(),
            gen_: Epoch(3),
            ver: 7,
        },
    );
    let effects = part.done_by(&["b@h", "c@h"]);
    assert!(has_progress(&effects, Progress::Complete));
    let granted = starts(&effects) == [&data("7")]
        || sent_to("c@h", &effects)
            .iter()
            .any(|msg| matches!(msg, Msg::Grant { ver: 7, data, .. } if **data == *b"7"));
    assert!(granted, "{effects:?}");
}

#[test]
fn authority_is_kept_where_the_home_stays_the_home() {
    let mut part = Fixture::of("a@h");
    part.put("c@h", 1, 4, "4");
    part.step(Input::Install(view(2, &["a@h", "b@h"])));
    // The owner is gone, but the home stays the same, so it grants the key without waiting for the barrier.
    let effects = part.claimed("b@h");
    assert!(matches!(
        sent_to("b@h", &effects)[..],
        [
            Msg::Grant {
                ver: 4,
                gen_: Epoch(2),
                ..
            },
            ..
        ] | [
            ..,
            Msg::Grant {
                ver: 4,
                gen_: Epoch(2),
                ..
            }
        ]
    ));
}

#[test]
fn authority_that_was_interrupted_waits_for_the_barrier() {
    let mut part = Fixture::of("b@h");
    part.step(Input::Install(view(2, &["b@h", "c@h"])));
    assert_eq!(runs(&part.ask(1, request(1))), 0);
    assert_eq!(runs(&part.done_by(&["c@h"])), 1);
}
