//! Tests how the home answers claims.

use crate::protocol::blob::Blob;
use crate::protocol::engine::tests::*;
use crate::protocol::engine::{CallAnswer, Effect, Input, Msg, Request};
use crate::protocol::types::Epoch;

#[test]
fn a_home_with_authority_owns_what_nobody_owns() {
    let mut shard = Fixture::of("a@h");
    let effects = shard.ask(1, request(1));
    assert_eq!(starts(&effects), [&Blob::EMPTY]);
    assert_eq!(puts(&effects), ["b@h"]);
    assert_eq!(runs(&effects), 1);
}

#[test]
fn a_node_that_does_not_host_the_type_is_sent_to_the_first_that_does() {
    let key = || ranked(&["a@h", "b@h", "c@h"]);
    for (hosts, first) in [(["a@h", "b@h"], "a@h"), (["b@h", "d@h"], "b@h")] {
        let mut home = Fixture::in_view("a@h", hosted_by(&hosts), key());
        let (key, owner) = (home.key.clone(), id(first));
        let answer = home.claimed("c@h");
        assert_eq!(sent_to("c@h", &answer), [&Msg::OwnerIs { key, owner }]);
    }
    // The home itself forwards its requests.
    let mut home = Fixture::in_view("a@h", hosted_by(&["c@h"]), key());
    let sent = home.ask(1, request(1));
    assert!(matches!(sent_to("c@h", &sent)[..], [Msg::Forward { .. }]));
    assert_eq!(grants(&home.claimed("c@h")), 1);
}

#[test]
fn a_type_that_nobody_hosts_is_refused_until_somebody_does() {
    let key = ranked(&["a@h", "b@h", "c@h"]);
    let mut b = Fixture::in_view("b@h", hosted_by(&[]), key);
    assert_eq!(answers(&b.ask(1, request(1))), [(1, CallAnswer::NotHosted)]);
    // The request may have been executed before.
    let again = Request {
        again: true,
        ..request(2)
    };
    assert_eq!(answers(&b.ask(2, again)), [(2, CallAnswer::Unknown)]);
    let mut next = hosted_by(&["c@h"]);
    next.epoch = Epoch(2);
    b.step(Input::Install(next));
    let sent = b.ask(3, request(3));
    assert!(matches!(sent_to("a@h", &sent)[..], [Msg::Claim { .. }]));
}

#[test]
fn an_unconfirmed_grant_is_not_given_to_another() {
    let mut shard = Fixture::of("a@h");
    shard.claimed("b@h");
    let owner_is = Msg::OwnerIs {
        key: shard.key.clone(),
        owner: id("b@h"),
    };
    assert_eq!(sent_to("c@h", &shard.claimed("c@h")), [&owner_is]);
}

#[test]
fn a_lost_grant_is_given_again_to_the_same_node() {
    let mut shard = Fixture::of("a@h");
    let first = shard.claimed("b@h");
    assert!(matches!(sent_to("b@h", &first)[..], [Msg::Grant { .. }]));
    assert_eq!(shard.claimed("b@h"), first);
}

#[test]
fn an_old_claim_of_a_confirmed_owner_is_ignored() {
    let mut shard = Fixture::of("a@h");
    shard.claimed("b@h");
    shard.put("b@h", 1, 1, "1");
    assert_eq!(shard.claimed("b@h"), []);
}

#[test]
fn the_home_forwards_to_the_owner_that_it_knows() {
    let mut shard = Fixture::of("a@h");
    shard.put("b@h", 1, 1, "1");
    let effects = shard.ask(1, request(1));
    assert!(matches!(
        sent_to("b@h", &effects)[..],
        [Msg::Forward { .. }]
    ));
}

#[test]
fn a_claim_before_the_barrier_is_answered_after_it() {
    let mut shard = Fixture::of("b@h");
    shard.step(Input::Install(view(2, &["b@h", "c@h"])));
    assert_eq!(grants(&shard.claimed("c@h")), 0);
    assert_eq!(grants(&shard.claimed("c@h")), 0);
    assert_eq!(grants(&shard.done_by(&["c@h"])), 1);
}

/// Existing actors keep working. Only the home refuses a new actor, since only the home knows that
/// it does not exist.
#[test]
fn a_home_without_room_refuses_servers_that_nobody_ever_called() {
    let full = |me| {
        let mut shard = Fixture::of(me);
        shard.engine = shard.engine.with_servers_max(0);
        shard
    };
    let mut home = full("a@h");
    let refused = Effect::Answer {
        token: 1,
        answer: CallAnswer::Full,
    };
    assert!(home.ask(1, request(1)).contains(&refused));
    let key = home.key.clone();
    let msg = Msg::Full { key };
    let to = id("c@h");
    let tells = Effect::Send {
        to,
        msg: msg.clone(),
    };
    assert!(home.claimed("c@h").contains(&tells));
    home.put("b@h", 1, 1, "1");
    let granted = home.claimed("c@h");
    assert!(!granted.contains(&tells), "it exists: {granted:?}");

    let mut other = Fixture::of("c@h");
    other.ask(1, request(1));
    assert!(other.hear("a@h", msg).contains(&refused));
}

#[test]
fn a_full_home_still_grants_a_passivated_actor() {
    let mut home = Fixture::of("a@h");
    home.engine = home.engine.with_servers_max(0);
    home.hear("b@h", home.hold(1, 3, "3"));
    assert_eq!(grants(&home.claimed("c@h")), 1);
}

#[test]
fn only_the_home_answers_claims_and_only_those_of_who_stays() {
    let names = ["a@h", "b@h", "c@h"];
    assert_eq!(Fixture::of("c@h").claimed("b@h"), []);
    let view = leaving(1, &names, &["b@h"]);
    let mut home = Fixture::in_view("a@h", view, ranked(&names));
    assert_eq!(home.claimed("b@h"), []);
    assert_eq!(grants(&home.claimed("c@h")), 1);
}
