//! Tests what happens to requests when their node leaves.

use crate::protocol::blob::Blob;
use crate::protocol::engine::tests::*;
use crate::protocol::engine::{Answer, Input, Msg, Request};
use crate::protocol::types::Epoch;

#[test]
fn what_a_leaver_applied_without_an_id_is_unknown() {
    let mut part = Fixture::of("a@h");
    part.ask(
        1,
        Request {
            id: None,
            payload: Blob::EMPTY,
            again: false,
            once: false,
            ..Request::default()
        },
    );
    part.ran("one", Some("1"));
    let effects = part.step(Input::Install(leaving(2, &["a@h", "b@h", "c@h"], &["a@h"])));
    assert_eq!(answers(&effects), [(1, Answer::Unknown)]);
}

#[test]
fn a_node_that_quiesces_refuses_its_clients_and_becomes_quiet() {
    let mut part = Fixture::owner_of_an_unacked_version();
    assert_eq!(part.step(Input::Quiesce), []);
    assert_eq!(answers(&part.ask(2, request(2))), [(2, Answer::Leaving)]);
    assert!(!part.engine.is_quiet());
    let effects = part.acked("b@h", 1);
    assert_eq!(answers(&effects), [reply(1, "one")]);
    assert!(part.engine.is_quiet());
    assert_eq!(part.step(Input::Tick), []);
}

#[test]
fn a_node_that_quiesces_lets_its_peers_wait_for_the_next_view() {
    let mut part = Fixture::owner_of_an_unacked_version();
    part.step(Input::Quiesce);
    let forward = part.forward(5, request(5));
    assert_eq!(runs(&part.hear("c@h", forward)), 0);
    part.acked("b@h", 1);
    assert!(part.engine.is_quiet());
}

#[test]
fn a_node_that_quiesces_does_not_claim_what_it_owns() {
    let mut part = Fixture::of("c@h");
    part.ask(1, request(1));
    let grant = Msg::Grant {
        key: part.key.clone(),
        gen_: Epoch(1),
        ver: 7,
        data: data("7"),
        rests: 0,
    };
    part.hear("a@h", grant);
    part.step(Input::Quiesce);
    let forward = part.forward(5, request(5));
    part.hear("b@h", forward);
    // The home does not know yet that this node owns the key, and would answer a claim with a new
    // grant.
    let effects = part.step(Input::Linked);
    let claims = |msg: &&Msg| matches!(msg, Msg::Claim { .. });
    assert_eq!(sent_to("a@h", &effects).into_iter().find(claims), None);
}

#[test]
fn a_leaver_that_is_granted_a_key_lets_the_requests_of_peers_wait() {
    let mut part = Fixture::of("c@h");
    part.ask(1, request(1));
    let forward = part.forward(5, request(5));
    part.hear("b@h", forward);
    part.step(Input::Quiesce);
    assert_eq!(runs(&part.granted(0, "", 0)), 1);
    part.ran("one", Some("1"));
    part.acked("a@h", 1);
    assert!(part.engine.is_quiet());
    part.engine.audit().expect("the audit passes");
}

#[test]
fn what_a_leaver_has_not_answered_is_not_lost() {
    let mut part = Fixture::owner_of_an_unacked_version();
    part.ask(2, request(2));
    part.step(Input::Install(leaving(2, &["a@h", "b@h", "c@h"], &["a@h"])));
    let mut answers = answers(&part.step(Input::Refuse));
    answers.sort();
    assert_eq!(answers, [(1, Answer::Unknown), (2, Answer::NotServing)]);
}
