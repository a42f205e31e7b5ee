//! Tests which requests a shard accepts.

use crate::protocol::engine::tests::*;
use crate::protocol::engine::{CallAnswer, Engine, Input, Msg, Request};

#[test]
fn requests_beyond_the_bound_are_refused_as_overloaded() {
    // This node does not own the key, so the requests wait for the home's answer.
    let mut shard = Fixture::of("c@h");
    for n in 0..PENDING_MAX as u64 {
        assert_eq!(answers(&shard.ask(n, request(n.into()))), []);
    }
    assert_eq!(
        answers(&shard.ask(99, request(99))),
        [(99, CallAnswer::Overloaded)]
    );
    // Each request that ends makes room for another one.
    shard.step(Input::Cancel {
        key: shard.key.clone(),
        token: 0,
    });
    assert_eq!(answers(&shard.ask(100, request(100))), []);
}

#[test]
fn a_retry_of_what_is_still_in_hand_takes_its_place() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    let retry = Request {
        again: true,
        ..request(1)
    };
    assert_eq!(shard.ask(2, retry.clone()), []);
    let forward = shard.forward(5, retry);
    assert_eq!(shard.hear("c@h", forward), []);
    // There is only one answer, and it goes to the origin of the latest attempt.
    let effects = shard.acked("b@h", 1);
    assert_eq!(answers(&effects), []);
    let answer = Msg::Reply {
        token: 5,
        answer: CallAnswer::Reply(data("one")),
    };
    assert_eq!(sent_to("c@h", &effects), [&answer]);
}

#[test]
fn a_forwarded_request_that_comes_again_is_not_run_again_while_it_waits() {
    let mut shard = Fixture::of("a@h");
    let forward = shard.forward(5, request(5));
    assert_eq!(runs(&shard.hear("c@h", forward.clone())), 1);
    assert_eq!(shard.hear("c@h", forward.clone()), []);
    shard.ran("five", Some("5"));
    assert_eq!(shard.hear("c@h", forward.clone()), []);
    let answer = Msg::Reply {
        token: 5,
        answer: CallAnswer::Reply(data("five")),
    };
    assert_eq!(sent_to("c@h", &shard.acked("b@h", 1)), [&answer]);
    // The answer may have been lost. So the actor gets the duplicate, and recognises it.
    assert_eq!(runs(&shard.hear("c@h", forward)), 1);
}

/// After a view change, a node retransmits a request that the owner is still handling. The request
/// runs once, and the latest attempt gets the answer.
#[test]
fn a_forward_that_is_repeated_while_in_hand_is_run_once() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    let key = shard.key.clone();
    let forward = |token, again| Msg::Forward {
        key: key.clone(),
        token,
        request: Request {
            again,
            ..request(7)
        },
    };
    assert_eq!(runs(&shard.hear("c@h", forward(1, false))), 1);
    assert_eq!(
        runs(&shard.hear("c@h", forward(2, true))),
        0,
        "the actor has the request"
    );
    shard.ran("seven", Some("7"));
    assert_eq!(
        runs(&shard.hear("c@h", forward(3, true))),
        0,
        "it waits for the keeper"
    );
    let effects = shard.acked("b@h", 2);
    let answer = CallAnswer::Reply(data("seven"));
    assert_eq!(sent_to("c@h", &effects), [&Msg::Reply { token: 3, answer }]);
}

/// Each peer counts its own requests, so two peers can use the same token.
#[test]
fn two_peers_may_have_the_same_name_for_a_request() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    let key = shard.key.clone();
    let forward = |id| Msg::Forward {
        key: key.clone(),
        token: 1,
        request: request(id),
    };
    assert_eq!(runs(&shard.hear("b@h", forward(7))), 1);
    assert_eq!(runs(&shard.hear("c@h", forward(8))), 1);
    shard.ran("seven", Some("7"));
    shard.ran("eight", Some("8"));
    assert_eq!(
        runs(&shard.hear("c@h", forward(8))),
        0,
        "the request is pending"
    );
    let effects = shard.acked("b@h", 3);
    for (to, reply) in [("b@h", "seven"), ("c@h", "eight")] {
        let answer = CallAnswer::Reply(data(reply));
        assert_eq!(sent_to(to, &effects), [&Msg::Reply { token: 1, answer }]);
    }
    assert_eq!(runs(&shard.hear("b@h", forward(9))), 1, "it was answered");
    assert_eq!(shard.engine.audit(), Ok(()));
}

#[test]
fn one_key_does_not_use_up_the_whole_shard() {
    let names = ["a@h", "b@h", "c@h"];
    let mut shard = Fixture::of("a@h");
    shard.engine = Engine::new(id("a@h"), view(1, &names), 1, 1_600, 0);
    let asked = (0..200).map(|token| answers(&shard.ask(token, request(token.into()))).len());
    assert_eq!(asked.sum::<usize>(), 100, "a sixteenth may wait");
}

#[test]
fn one_key_without_an_owner_does_not_use_up_the_whole_shard_either() {
    let names = ["a@h", "b@h", "c@h"];
    for me in ["a@h", "c@h"] {
        let mut shard = Fixture::of(me);
        shard.engine = Engine::new(id(me), view(1, &names), 1, 1_600, 0);
        let asked = (0..200).map(|token| answers(&shard.ask(token, request(token.into()))).len());
        assert_eq!(asked.sum::<usize>(), 100, "a sixteenth may wait");
    }
}
