//! Tests how an actor is passivated, and activated again.

use crate::protocol::engine::tests::*;
use crate::protocol::engine::{Effect, Input, Msg};
use crate::protocol::placement::Placement;
use crate::protocol::types::{ActorKind, Epoch, Key};

#[test]
fn an_actor_is_passivated_only_when_it_owes_nothing() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    assert_eq!(shard.passivate(), []);
    shard.acked("b@h", 1);
    shard.ask(2, request(2));
    assert_eq!(shard.passivate(), []);
    shard.ran("saw 1", None);
    assert!(matches!(shard.passivate()[..], [Effect::Stop { .. }, ..]));
}

#[test]
fn no_actor_is_passivated_during_the_barrier_or_while_the_node_leaves() {
    let mut shard = Fixture::idle_owner();
    shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    assert_eq!(shard.passivate(), []);
    shard.done_by(&["a@h", "b@h"]);
    shard.step(Input::Quiesce);
    assert_eq!(shard.passivate(), []);
}

#[test]
fn passivated_copies_are_sent_until_acknowledged_and_then_the_surplus_is_dropped() {
    let mut shard = Fixture::idle_owner();
    let effects = shard.passivate();
    let hold = shard.hold(1, 2, "1");
    assert_eq!(
        shard.copies_to("a@h", &effects),
        std::slice::from_ref(&hold)
    );
    assert_eq!(
        shard.copies_to("b@h", &effects),
        std::slice::from_ref(&hold)
    );
    shard.held_by("a@h", 2);
    let effects = shard.step(Input::Tick);
    assert_eq!(shard.copies_to("b@h", &effects), [hold]);
    assert_eq!(shard.copies_to("a@h", &effects), []);
    assert!(shard.engine.record(&shard.key).is_some());
    shard.held_by("b@h", 2);
    assert_eq!(shard.engine.record(&shard.key), None);
    assert_eq!(shard.engine.owned_keys().count(), 0);
}

#[test]
fn the_home_grants_a_passivated_actor_once_it_has_the_hold() {
    let mut shard = Fixture::of("a@h");
    shard.put("c@h", 1, 1, "1");
    assert_eq!(shard.claimed("c@h"), []);
    shard.hear("c@h", shard.hold(1, 2, "1"));
    // A Put from before the passivation arrives late, and is not acknowledged.
    assert_eq!(shard.put("c@h", 1, 1, "1"), []);
    let effects = shard.claimed("b@h");
    assert!(matches!(
        sent_to("b@h", &effects)[..],
        [Msg::Grant { ver: 2, .. }]
    ));
}

#[test]
fn a_grant_from_before_the_passivation_is_void() {
    let mut shard = Fixture::idle_owner();
    shard.passivate();
    shard.held_by("a@h", 2);
    shard.held_by("b@h", 2);
    assert_eq!(shard.granted(0, "", 0), []);
    let claim = Msg::Claim {
        key: shard.key.clone(),
        passivations: 1,
    };
    assert_eq!(sent_to("a@h", &shard.ask(2, request(2))), [&claim]);
    assert_eq!(shard.granted(0, "", 0), []);
    assert_eq!(starts(&shard.granted(2, "1", 1)), [&data("1")]);
}

#[test]
fn the_passivation_of_another_actor_does_not_void_the_grant_for_a_waiting_request() {
    let mut shard = Fixture::idle_owner();
    let passivating = shard.key.clone();
    let others = (0..).map(|n| Key::new(ActorKind(2), format!("other{n}")));
    let of_a =
        |key: &Key| Placement::of(&view(1, &["a@h", "b@h", "c@h"])).home(key) == Some(&id("a@h"));
    shard.key = others.into_iter().find(of_a).expect("some key");
    shard.ask(2, request(2));
    let other = std::mem::replace(&mut shard.key, passivating);
    assert_ne!(shard.passivate(), []);
    shard.key = other;
    assert_eq!(starts(&shard.granted(4, "4", 0)), [&data("4")]);
}

#[test]
fn a_late_put_from_before_the_passivation_does_not_disturb_the_next_owner() {
    let mut shard = Fixture::of("b@h");
    shard.put("a@h", 1, 3, "3");
    shard.ask(1, request(1));
    shard.granted(4, "3", 0);
    assert_eq!(shard.put("a@h", 1, 3, "3"), []);
    assert_eq!(shard.engine.owns(&shard.key), Some(Epoch(1)));
}
