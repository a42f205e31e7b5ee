//! Tests how requests end, and which answers their clients get.

use crate::protocol::engine::tests::*;
use crate::protocol::engine::{CallAnswer, Effect, Input, Msg};

#[test]
fn a_request_that_may_have_run_is_never_called_refused() {
    let mut shard = Fixture::of("c@h");
    shard.ask(7, request(1));
    let key = shard.key.clone();
    shard.hear(
        "a@h",
        Msg::OwnerIs {
            key: key.clone(),
            owner: id("b@h"),
        },
    );
    // The answer to request 7 is lost with the owner. Then this node stops serving.
    shard.step(Input::Install(view(2, &["a@h", "c@h"])));
    shard.ask(8, request(2));
    let refused = answers(&shard.step(Input::Refuse));
    assert_eq!(refused, [(8, CallAnswer::NotServing)]);
    shard.step(Input::Install(view(3, &["c@h"])));
    let alone = answers(&shard.step(Input::Refuse));
    assert_eq!(alone, [(7, CallAnswer::Unknown)]);
}

#[test]
fn a_request_that_was_sent_twice_is_not_called_overloaded() {
    let mut shard = Fixture::of("c@h");
    shard.ask(7, request(1));
    let key = shard.key.clone();
    shard.hear(
        "a@h",
        Msg::OwnerIs {
            key,
            owner: id("b@h"),
        },
    );
    let again: Vec<Effect> = (0..3).flat_map(|_| shard.step(Input::Tick)).collect();
    assert!(matches!(
        sent_to("b@h", &again)[..],
        [Msg::Forward { .. }, ..]
    ));
    let overloaded = Msg::Reply {
        token: 1,
        answer: CallAnswer::Overloaded,
    };
    assert_eq!(
        answers(&shard.hear("b@h", overloaded)),
        [(7, CallAnswer::Unknown)]
    );
}

#[test]
fn a_request_that_was_sent_once_may_be_called_overloaded() {
    let mut shard = Fixture::of("c@h");
    shard.ask(7, request(1));
    let key = shard.key.clone();
    shard.hear(
        "a@h",
        Msg::OwnerIs {
            key,
            owner: id("b@h"),
        },
    );
    let overloaded = Msg::Reply {
        token: 1,
        answer: CallAnswer::Overloaded,
    };
    assert_eq!(
        answers(&shard.hear("b@h", overloaded)),
        [(7, CallAnswer::Overloaded)]
    );
}

#[test]
fn a_shard_that_ends_tells_which_requests_may_have_been_carried_out() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    shard.ask(2, request(2));
    let mut tokens = shard.engine.into_pending_tokens();
    tokens.sort_unstable();
    assert_eq!(tokens, [(1, true), (2, false)]);
}

#[test]
fn a_shard_that_turns_requests_away_forgets_them() {
    let mut other = Fixture::of("c@h");
    other.ask(1, request(1));
    let key = other.key.clone();
    other.hear("a@h", Msg::Full { key });
    other.engine.audit().expect("the audit passes");
}
