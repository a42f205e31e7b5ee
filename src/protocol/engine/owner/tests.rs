//! Tests when an owner replicates, and when it replies.

use crate::protocol::blob::Blob;
use crate::protocol::engine::tests::*;
use crate::protocol::engine::{CallAnswer, Effect, Input, Msg, REQUEST_BYTES, Ran, Request};
use crate::protocol::types::Epoch;

#[test]
fn a_reply_waits_for_the_ack_of_its_own_version() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    shard.ask(2, request(2));
    assert_eq!(answers(&shard.ran("two", Some("2"))), []);
    assert_eq!(answers(&shard.acked("b@h", 1)), [reply(1, "one")]);
    assert_eq!(answers(&shard.acked("b@h", 2)), [reply(2, "two")]);
}

#[test]
fn an_ack_covers_all_versions_before_it() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    shard.ask(2, request(2));
    shard.ran("two", Some("2"));
    assert_eq!(
        answers(&shard.acked("b@h", 2)),
        [reply(1, "one"), reply(2, "two")]
    );
}

#[test]
fn an_ack_of_a_node_that_is_no_keeper_counts_for_nothing() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    assert_eq!(answers(&shard.acked("c@h", 1)), []);
}

#[test]
fn an_ack_of_what_was_never_put_breaks_an_invariant() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    assert!(matches!(
        shard.acked("b@h", 2)[..],
        [Effect::Refused { .. }]
    ));
}

#[test]
fn a_read_waits_for_the_ack_of_the_version_that_it_saw() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    shard.ask(2, request(2));
    assert_eq!(answers(&shard.ran("saw 1", None)), []);
    assert_eq!(
        answers(&shard.acked("b@h", 1)),
        [reply(1, "one"), reply(2, "saw 1")]
    );
    shard.ask(3, request(3));
    assert_eq!(answers(&shard.ran("saw 1", None)), [reply(3, "saw 1")]);
}

#[test]
fn what_a_server_remembers_belongs_to_one_version() {
    let mut a = Fixture::owner_of_an_unacked_version();
    let (key, ver) = (a.key.clone(), 1);
    let gen_ = a.engine.owns(&key).expect("the key is owned");
    let state = |a: &Fixture| {
        a.engine
            .owned_state(&key)
            .map(|(_, ver, data)| (ver, data.clone()))
    };
    let before = state(&a);
    for (gen_, ver) in [(gen_, ver + 1), (gen_.next(), ver)] {
        assert!(!a.engine.remember((&key, gen_), ver, data("other")));
    }
    assert_eq!(state(&a), before);
    assert!(a.engine.remember((&key, gen_), ver, data("more")));
    assert_eq!(state(&a), Some((ver, data("more"))));
}

#[test]
fn a_retry_of_an_unacked_operation_waits_for_that_ack() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    shard.ask(2, request(1));
    // The actor remembers the request and its reply.
    assert_eq!(answers(&shard.ran("one", None)), []);
    assert_eq!(
        answers(&shard.acked("b@h", 1)),
        [reply(1, "one"), reply(2, "one")]
    );
}

#[test]
fn an_unacked_state_is_put_again() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    let again: Vec<Effect> = (0..3).flat_map(|_| shard.step(Input::Tick)).collect();
    assert!(puts(&again).contains(&"b@h"));
    shard.acked("b@h", 1);
    let after: Vec<Effect> = (0..3).flat_map(|_| shard.step(Input::Tick)).collect();
    assert!(puts(&after).is_empty());
}

#[test]
fn a_grant_is_not_an_ack() {
    let mut shard = Fixture::of("c@h");
    shard.ask(1, request(1));
    let key = shard.key.clone();
    let effects = shard.hear(
        "a@h",
        Msg::Grant {
            key,
            gen_: Epoch(1),
            ver: 5,
            data: data("5"),
            passivations: 0,
        },
    );
    assert_eq!(starts(&effects), [&data("5")]);
    assert_eq!(puts(&effects), ["a@h"]);
    assert_eq!(answers(&shard.ran("saw 5", None)), []);
    assert_eq!(answers(&shard.acked("a@h", 5)), [reply(1, "saw 5")]);
}

#[test]
fn a_node_without_lease_answers_nobody_and_answers_later() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    shard.leased = false;
    assert_eq!(answers(&shard.acked("b@h", 1)), []);
    assert_eq!(answers(&shard.step(Input::Tick)), []);
    shard.leased = true;
    assert_eq!(answers(&shard.step(Input::Tick)), [reply(1, "one")]);
}

#[test]
fn a_retry_that_nobody_remembers_is_unknown() {
    let mut shard = Fixture::of("a@h");
    shard.ask(
        1,
        Request {
            again: true,
            ..request(1)
        },
    );
    let ran = Ran::Unknown;
    let effects = shard.step(Input::Ran {
        key: shard.key.clone(),
        gen_: Epoch(1),
        ran,
    });
    assert_eq!(answers(&effects), [(1, CallAnswer::Unknown)]);
}

#[test]
fn a_server_can_answer_a_request_before_its_turn() {
    let mut shard = Fixture::of("a@h");
    let again = Request {
        again: true,
        ..request(3)
    };
    for (token, request) in [(1, request(1)), (2, request(2)), (3, again.clone())] {
        shard.ask(token, request);
    }
    let (key, mut answered) = (shard.key.clone(), Vec::new());
    for request in [request(2), request(2), again] {
        let (server, no) = ((&key, Epoch(1)), data("no"));
        shard
            .engine
            .answered_early(server, &request, no, &mut answered);
    }
    // The outcome of the last request's first attempt is unknown.
    assert_eq!(
        answers(&answered),
        [reply(2, "no"), (3, CallAnswer::Unknown)]
    );
    shard.ran("one", None);
    assert_eq!(answers(&shard.acked("b@h", 0)), [reply(1, "one")]);
}

#[test]
fn what_a_server_of_another_generation_did_counts_for_nothing() {
    let mut shard = Fixture::of("a@h");
    shard.ask(1, request(1));
    let ran = Ran::Done {
        reply: data("old"),
        data: Some(data("old")),
    };
    assert_eq!(
        shard.step(Input::Ran {
            key: shard.key.clone(),
            gen_: Epoch(0),
            ran
        }),
        []
    );
}

#[test]
fn a_copy_that_a_client_waits_for_says_so() {
    let awaited = |effects: &[Effect]| -> Vec<bool> {
        let copies = effects.iter().filter_map(|effect| match effect {
            Effect::Copy { awaited, .. } => Some(*awaited),
            _ => None,
        });
        copies.collect()
    };
    let mut shard = Fixture::of("a@h");
    assert_eq!(awaited(&shard.ask(1, request(1))), [false]);
    assert_eq!(awaited(&shard.ran("one", Some("1"))), [true]);
}

#[test]
fn an_ack_of_another_generation_counts_for_nothing() {
    let mut shard = Fixture::of("a@h");
    shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    shard.ask(1, request(1));
    shard.ran("one", Some("1"));
    let (key, gen_, ver) = (shard.key.clone(), Epoch(1), 1);
    assert_eq!(shard.hear("b@h", Msg::PutAck { key, gen_, ver }), []);
    assert_eq!(answers(&shard.acked("b@h", 1)), [reply(1, "one")]);
}

#[test]
fn a_reply_that_finds_no_room_is_dropped_and_its_outcome_unknown() {
    let mut shard = Fixture::of("a@h");
    shard.engine = shard.engine.with_bytes_max(4 * REQUEST_BYTES);
    shard.ask(1, request(1));
    let (key, gen_) = (shard.key.clone(), Epoch(1));
    let reply = Blob::from(&[7; 4 * REQUEST_BYTES][..]);
    let data = Some(data("1"));
    let ran = Ran::Done { reply, data };
    let effects = shard.step(Input::Ran { key, gen_, ran });
    assert_eq!(answers(&effects), [(1, CallAnswer::Unknown)]);
}
