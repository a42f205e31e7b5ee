//! Tests how a request finds the owner of its key.

use crate::protocol::blob::Blob;
use crate::protocol::engine::tests::*;
use crate::protocol::engine::{Input, Msg};
use crate::protocol::types::Epoch;

#[test]
fn a_node_that_is_not_the_home_claims() {
    let mut shard = Fixture::of("c@h");
    let effects = shard.ask(1, request(1));
    assert_eq!(
        sent_to("a@h", &effects),
        [&Msg::Claim {
            key: shard.key.clone(),
            passivations: 0,
        }]
    );
}

#[test]
fn a_second_grant_changes_nothing() {
    let mut shard = Fixture::of("c@h");
    let grant = Msg::Grant {
        key: shard.key.clone(),
        gen_: Epoch(1),
        ver: 0,
        data: Blob::EMPTY,
        passivations: 0,
    };
    shard.ask(1, request(1));
    shard.hear("a@h", grant.clone());
    shard.ran("one", Some("1"));
    assert_eq!(shard.hear("a@h", grant), []);
    assert_eq!(
        shard.engine.owned_state(&shard.key),
        Some((Epoch(1), 1, &data("1")))
    );
}

#[test]
fn a_client_that_gives_up_is_forgotten_if_nothing_has_started() {
    let mut shard = Fixture::of("c@h");
    shard.ask(1, request(1));
    shard.step(Input::Cancel {
        key: shard.key.clone(),
        token: 1,
    });
    let key = shard.key.clone();
    let effects = shard.hear(
        "a@h",
        Msg::Grant {
            key,
            gen_: Epoch(1),
            ver: 0,
            data: Blob::EMPTY,
            passivations: 0,
        },
    );
    assert_eq!(runs(&effects), 0);
    assert_eq!(shard.engine.into_pending_tokens(), []);
}

#[test]
fn a_hint_saves_the_question_to_the_home() {
    let mut shard = Fixture::of("c@h");
    let effects = shard.ask_with(Some("b@h"), 1, request(1));
    assert_eq!(sent_to("a@h", &effects), [] as [&Msg; 0]);
    assert!(matches!(
        sent_to("b@h", &effects)[..],
        [Msg::Forward { .. }]
    ));
    // A hint that names this node itself, or a node that is not a member, is ignored.
    for (token, hint) in [(2, "c@h"), (3, "d@h")] {
        let mut shard = Fixture::of("c@h");
        let effects = shard.ask_with(Some(hint), token, request(token.into()));
        assert!(
            matches!(sent_to("a@h", &effects)[..], [Msg::Claim { .. }]),
            "{hint}"
        );
    }
}

#[test]
fn who_gets_a_request_by_a_wrong_hint_asks_the_home() {
    let mut shard = Fixture::of("b@h");
    let forward = shard.forward(1, request(1));
    let effects = shard.hear("c@h", forward);
    assert!(matches!(sent_to("a@h", &effects)[..], [Msg::Claim { .. }]));
}

#[test]
fn what_peers_forwarded_under_the_last_view_is_dropped() {
    let mut shard = Fixture::of("c@h");
    let forward = shard.forward(5, request(5));
    let effects = shard.hear("b@h", forward);
    assert!(matches!(sent_to("a@h", &effects)[..], [Msg::Claim { .. }]));
    let effects = shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    let claims = |msg: &&Msg| matches!(msg, Msg::Claim { .. });
    assert_eq!(sent_to("a@h", &effects).into_iter().find(claims), None);
    shard.engine.audit().expect("the audit passes");
}

#[test]
fn a_request_does_not_overtake_those_that_wait() {
    let mut shard = Fixture::of("c@h");
    shard.ask(1, request(1));
    assert_eq!(shard.ask_with(Some("b@h"), 2, request(2)), []);
}

#[test]
fn after_a_client_gave_up_the_next_one_claims_at_once() {
    let mut shard = Fixture::of("c@h");
    shard.ask(1, request(1));
    let key = shard.key.clone();
    shard.step(Input::Cancel { key, token: 1 });
    let effects = shard.ask(2, request(2));
    assert!(matches!(sent_to("a@h", &effects)[..], [Msg::Claim { .. }]));
}

#[test]
fn a_node_that_is_called_the_owner_by_mistake_sends_itself_nothing() {
    let mut shard = Fixture::of("c@h");
    shard.ask(1, request(1));
    let (key, owner) = (shard.key.clone(), id("c@h"));
    assert_eq!(shard.hear("a@h", Msg::OwnerIs { key, owner }), []);
}

#[test]
fn who_waits_for_a_key_claims_it_at_once_under_a_new_view() {
    let mut shard = Fixture::of("c@h");
    shard.ask(1, request(1));
    let effects = shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    let claims = |msg: &&Msg| matches!(msg, Msg::Claim { .. });
    assert!(sent_to("a@h", &effects).into_iter().any(|msg| claims(&msg)));
}
