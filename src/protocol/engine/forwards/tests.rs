//! Tests how a node forwards the requests of its clients.

use crate::protocol::blob::Blob;
use crate::protocol::engine::tests::*;
use crate::protocol::engine::{CallAnswer, Effect, Input, Msg, Request};
use crate::protocol::types::RequestId;

#[test]
fn a_request_that_was_handled_before_gets_no_new_id_on_its_way() {
    for (again, has_id) in [(false, true), (true, false)] {
        let mut shard = Fixture::of("b@h");
        let request = Request {
            payload: Blob::from(&[7; 20]),
            once: true,
            id: None,
            again,
            ..request(7)
        };
        let effects = shard.ask_with(Some("c@h"), 1, request);
        let [Msg::Forward { request, .. }] = sent_to("c@h", &effects)[..] else {
            panic!("{effects:?}");
        };
        let once = request.ids().once;
        assert_eq!(once, Some(RequestId::from([7; 16])));
        assert_eq!(
            (request.id.is_some(), request.call()),
            (has_id, &[7; 4][..])
        );
    }
}

#[test]
fn a_forwarded_request_has_an_id() {
    let mut shard = Fixture::of("c@h");
    shard.ask(
        1,
        Request {
            id: None,
            payload: data("x"),
            again: false,
            once: false,
            ..Request::default()
        },
    );
    let key = shard.key.clone();
    let effects = shard.hear(
        "a@h",
        Msg::OwnerIs {
            key,
            owner: id("b@h"),
        },
    );
    assert!(matches!(
        sent_to("b@h", &effects)[..],
        [Msg::Forward {
            request: Request {
                id: Some(_),
                once: false,
                span: 1,
                ..
            },
            ..
        }]
    ));
    let without = Request {
        id: None,
        ..request(5)
    };
    let forward = shard.forward(5, without);
    let effects = shard.hear("b@h", forward);
    assert!(matches!(effects[..], [Effect::Refused { .. }]));
}

/// Makes the shard forward a request without an id to b. Returns the span of the forwarded request.
fn forwarded_span(shard: &mut Fixture, token: u64) -> u16 {
    let without = Request {
        id: None,
        ..request(0)
    };
    let effects = shard.ask_with(Some("b@h"), token, without);
    match sent_to("b@h", &effects)[..] {
        [Msg::Forward { request, .. }] => request.span,
        _ => panic!("it is not forwarded: {effects:?}"),
    }
}

#[test]
fn a_node_says_how_far_back_what_it_forwarded_is_not_over() {
    let mut shard = Fixture::of("c@h");
    let answer = |token| Msg::Reply {
        token,
        answer: CallAnswer::Reply(data("x")),
    };
    assert_eq!(forwarded_span(&mut shard, 11), 1);
    assert_eq!(forwarded_span(&mut shard, 12), 2);
    shard.hear("b@h", answer(2));
    assert_eq!(forwarded_span(&mut shard, 13), 3, "the first is open");
    shard.hear("b@h", answer(1));
    assert_eq!(forwarded_span(&mut shard, 14), 2, "the third is");
    let key = shard.key.clone();
    shard.step(Input::Cancel { key, token: 13 });
    assert_eq!(forwarded_span(&mut shard, 15), 2, "it was given up");
    // Under a new view, the requests are forwarded again with the same spans.
    let effects = shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    let spans: Vec<u16> = sent_to("b@h", &effects)
        .into_iter()
        .filter_map(|msg| match msg {
            Msg::Forward { request, .. } => Some(request.span),
            _ => None,
        })
        .collect();
    assert_eq!(spans, [1, 2]);
}

#[test]
fn only_the_node_of_the_client_forwards_a_request_and_hears_of_the_owner() {
    let owner = || id("b@h");
    let mut asked = Fixture::of("c@h");
    // This node does not own the key, and asks the home for the owner.
    let forward = asked.forward(5, request(5));
    let effects = asked.hear("a@h", forward);
    assert_eq!(answers(&effects), []);
    let key = asked.key.clone();
    let effects = asked.hear(
        "a@h",
        Msg::OwnerIs {
            key,
            owner: owner(),
        },
    );
    assert_eq!(sent_to("a@h", &effects), [&elsewhere(5, "b@h")]);
    assert_eq!(sent_to("b@h", &effects), [] as [&Msg; 0]);

    let mut of_client = Fixture::of("a@h");
    of_client.put("b@h", 1, 1, "1");
    of_client.ask_with(Some("c@h"), 7, request(5));
    let span = |effects: &[Effect]| match sent_to("b@h", effects)[..] {
        [
            Msg::Forward {
                token: 1, request, ..
            },
        ] => (request.id, request.again, request.span),
        _ => panic!("it is not forwarded: {effects:?}"),
    };
    let effects = of_client.hear("c@h", elsewhere(1, "b@h"));
    assert_eq!(span(&effects), (Some(RequestId(5)), false, 0));
    // The first node no longer has the request.
    assert_eq!(of_client.hear("c@h", elsewhere(1, "b@h")), []);
    let answer = Msg::Reply {
        token: 1,
        answer: CallAnswer::Reply(data("five")),
    };
    assert_eq!(answers(&of_client.hear("b@h", answer)), [reply(7, "five")]);
}

#[test]
fn only_the_node_that_was_asked_answers_a_forwarded_request() {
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
    let answer = |text| Msg::Reply {
        token: 1,
        answer: CallAnswer::Reply(data(text)),
    };
    assert_eq!(shard.hear("a@h", answer("forged")), []);
    assert_eq!(
        answers(&shard.hear("b@h", answer("one"))),
        [reply(7, "one")]
    );
    assert_eq!(shard.hear("b@h", answer("again")), []);
}

/// The owner usually stays the same in a new view, so this node need not ask a home that has just joined.
#[test]
fn what_is_forwarded_goes_there_again_under_a_new_view() {
    let claims = |effects: &[Effect]| {
        let sent = sent_to("a@h", effects).into_iter();
        sent.filter(|msg| matches!(msg, Msg::Claim { .. })).count()
    };
    let mut shard = Fixture::of("c@h");
    shard.ask_with(Some("b@h"), 1, request(1));
    let effects = shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    assert_eq!(claims(&effects), 0);
    let again = |msg: &&Msg| matches!(msg, Msg::Forward { request, .. } if request.again);
    assert!(sent_to("b@h", &effects).iter().any(again));
}

/// The tokens of the requests that these effects forward to that node.
fn forwarded_to(node: &str, effects: &[Effect]) -> Vec<u64> {
    let token = |msg: &Msg| match msg {
        Msg::Forward { token, .. } => Some(*token),
        _ => None,
    };
    sent_to(node, effects)
        .into_iter()
        .filter_map(token)
        .collect()
}

/// Node c with two requests in flight to a, which has redirected the first one to `owner`.
fn redirected(owner: &str) -> Fixture {
    let mut shard = Fixture::of("c@h");
    for token in [11, 12] {
        shard.ask_with(Some("a@h"), token, request(token.into()));
    }
    assert_eq!(shard.hear("a@h", elsewhere(1, owner)), []);
    assert_eq!(shard.ask_with(Some("b@h"), 13, request(13)), []);
    shard
}

fn elsewhere(token: u64, owner: &str) -> Msg {
    let answer = CallAnswer::Elsewhere(id(owner));
    Msg::Reply { token, answer }
}

#[test]
fn requests_go_to_a_new_owner_in_their_order_when_none_is_in_flight() {
    let key = Fixture::of("c@h").key;
    let effects = redirected("b@h").hear("a@h", elsewhere(2, "b@h"));
    assert_eq!(forwarded_to("b@h", &effects), [1, 2, 3]);

    let (token, answer) = (2, CallAnswer::Reply(data("x")));
    let effects = redirected("b@h").hear("a@h", Msg::Reply { token, answer });
    assert_eq!(forwarded_to("b@h", &effects), [1, 3]);

    let mut shard = redirected("b@h");
    let mut cancel = |token| {
        let key = key.clone();
        forwarded_to("b@h", &shard.step(Input::Cancel { key, token }))
    };
    assert_eq!((cancel(11), cancel(12)), (vec![], vec![3]));
}

#[test]
fn held_requests_run_here_if_this_node_is_the_new_owner() {
    let mut shard = redirected("c@h");
    let effects = shard.hear("a@h", elsewhere(2, "c@h"));
    assert!(matches!(sent_to("a@h", &effects)[..], [Msg::Claim { .. }]));
    assert_eq!(runs(&shard.granted(1, "1", 0)), 3);
}
