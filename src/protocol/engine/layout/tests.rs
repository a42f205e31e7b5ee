//! Tests which views are installed, and when a home keeps its authority.

use crate::protocol::engine::tests::*;
use crate::protocol::engine::{BarrierProgress, Input, Msg};
use crate::protocol::types::{ClusterId, Epoch};
use crate::protocol::view::View;

#[test]
fn an_earlier_view_is_not_installed() {
    let mut shard = Fixture::of("b@h");
    shard.step(Input::Install(view(3, &["a@h", "b@h"])));
    assert_eq!(
        shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"]))),
        []
    );
    assert_eq!(shard.engine.epoch(), Epoch(3));
}

#[test]
fn the_same_view_is_not_installed_twice() {
    let mut shard = Fixture::of("b@h");
    let again = Input::Install(view(3, &["a@h", "b@h"]));
    shard.step(again.clone());
    assert_eq!(shard.step(again), []);
}

#[test]
fn a_joiner_has_no_authority_before_its_first_barrier() {
    let key = ranked(&["a@h", "b@h", "c@h"]);
    let alone = View::alone(ClusterId(9), member("a@h"));
    let mut shard = Fixture::in_view("a@h", alone, key.clone());
    shard.step(Input::Install(view(5, &["a@h", "b@h", "c@h"])));
    assert_eq!(runs(&shard.ask(1, request(1))), 0);
    assert_eq!(grants(&shard.claimed("c@h")), 0);
    // The copy of another node arrives before the barrier completes, and the claims then get this state.
    shard.hear("b@h", shard.hold(3, 7, "7"));
    shard.hear(
        "b@h",
        Msg::HoldAck {
            key: key.clone(),
            gen_: Epoch(3),
            ver: 7,
        },
    );
    let effects = shard.done_by(&["b@h", "c@h"]);
    assert!(has_progress(&effects, BarrierProgress::Complete));
    let granted = starts(&effects) == [&data("7")]
        || sent_to("c@h", &effects)
            .iter()
            .any(|msg| matches!(msg, Msg::Grant { ver: 7, data, .. } if **data == *b"7"));
    assert!(granted, "{effects:?}");
}

#[test]
fn authority_is_kept_where_the_home_stays_the_home() {
    let mut shard = Fixture::of("a@h");
    shard.put("c@h", 1, 4, "4");
    shard.step(Input::Install(view(2, &["a@h", "b@h"])));
    // The owner is gone, but the home stays the same, so it grants the key without waiting for the barrier.
    let effects = shard.claimed("b@h");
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
    let mut shard = Fixture::of("b@h");
    shard.step(Input::Install(view(2, &["b@h", "c@h"])));
    assert_eq!(runs(&shard.ask(1, request(1))), 0);
    assert_eq!(runs(&shard.done_by(&["c@h"])), 1);
}
