//! Tests which copies a keeper accepts.

use crate::protocol::engine::tests::*;
use crate::protocol::engine::{Effect, Input, Msg};
use crate::protocol::types::Epoch;

#[test]
fn a_keeper_acknowledges_what_it_is_given_and_nothing_older() {
    let mut shard = Fixture::of("b@h");
    let ack = Msg::PutAck {
        key: shard.key.clone(),
        gen_: Epoch(1),
        ver: 2,
    };
    assert_eq!(sent_to("a@h", &shard.put("a@h", 1, 2, "2")), [&ack]);
    assert_eq!(shard.put("a@h", 1, 1, "1"), []);
    assert_eq!(sent_to("a@h", &shard.put("a@h", 1, 2, "2")), [&ack]);
    assert_eq!(
        shard.engine.record(&shard.key),
        Some((Epoch(1), 2, &data("2")[..], Some(&id("a@h")), true))
    );
}

#[test]
fn a_put_of_an_older_generation_breaks_an_invariant() {
    let mut shard = Fixture::of("b@h");
    shard.put("a@h", 1, 2, "2");
    shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    shard.put("a@h", 2, 3, "3");
    assert!(matches!(
        shard.put("a@h", 1, 4, "4")[..],
        [Effect::Refused { .. }]
    ));
}

#[test]
fn a_put_to_an_owner_breaks_an_invariant() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    assert!(matches!(
        shard.put("b@h", 1, 9, "9")[..],
        [Effect::Refused { .. }]
    ));
}

#[test]
fn a_hold_never_replaces_a_later_version() {
    let mut shard = Fixture::of("b@h");
    shard.put("a@h", 1, 2, "2");
    shard.hear("c@h", shard.hold(1, 1, "1"));
    assert_eq!(
        shard.engine.record(&shard.key).map(|(_, ver, ..)| ver),
        Some(2)
    );
}

#[test]
fn a_put_of_the_very_version_of_an_owner_breaks_an_invariant() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    assert!(matches!(
        shard.put("b@h", 1, 1, "1")[..],
        [Effect::Refused { .. }]
    ));
}

#[test]
fn a_late_put_of_an_older_generation_and_version_is_ignored() {
    let mut shard = Fixture::of("b@h");
    shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    shard.put("a@h", 2, 3, "3");
    assert_eq!(shard.put("a@h", 1, 2, "2"), []);
    assert!(matches!(
        shard.put("a@h", 1, 3, "3")[..],
        [Effect::Refused { .. }]
    ));
}

#[test]
fn a_put_to_a_node_that_is_no_keeper_is_refused() {
    let mut shard = Fixture::of("c@h");
    assert!(matches!(
        shard.put("a@h", 1, 1, "1")[..],
        [Effect::Refused { .. }]
    ));
    assert_eq!(shard.engine.record(&shard.key), None);
}

#[test]
fn a_newer_copy_than_that_of_the_owner_breaks_an_invariant() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    let effects = shard.hear("b@h", shard.hold(1, 9, "9"));
    assert!(matches!(effects[..], [Effect::Refused { .. }]));
}

#[test]
fn the_refusal_of_a_second_owner_names_both_versions() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    let got = format!("a Put of {:?} with generation 1 and version 9", shard.key);
    let expected = "none, since this node owns the key with generation 1 and version 1";
    assert_eq!(
        refusal(&shard.put("b@h", 1, 9, "9")),
        format!("got {got}; expected {expected}")
    );
}
