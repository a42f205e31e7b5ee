//! Tests the queries for the location of an actor.

use crate::protocol::engine::tests::*;
use crate::protocol::engine::{CallAnswer, Effect, Input, Msg, Report, Room};
use crate::protocol::types::Epoch;

#[test]
fn the_home_tells_where_a_server_is() {
    let mut shard = Fixture::of("a@h");
    let key = shard.key.clone();
    let effects = shard.step(Input::Locate {
        token: 1,
        key: key.clone(),
    });
    assert_eq!(
        effects,
        [Effect::Found {
            token: 1,
            found: None
        }]
    );
    shard.put("c@h", 1, 3, "3");
    let effects = shard.hear("b@h", Msg::Locate { key, token: 9 });
    let [
        Msg::Located {
            token: 9,
            found: Some(found),
        },
    ] = sent_to("b@h", &effects)[..]
    else {
        panic!("{effects:?}")
    };
    assert_eq!(
        (found.owner.clone(), found.keepers.clone(), found.version),
        (Some(id("c@h")), vec![id("a@h")], 3)
    );
}

#[test]
fn a_home_without_authority_does_not_say_that_a_server_is_nowhere() {
    let mut shard = Fixture::of("b@h");
    shard.step(Input::Install(view(2, &["b@h", "c@h"])));
    let key = shard.key.clone();
    assert_eq!(shard.step(Input::Locate { token: 1, key }), []);
    shard.done_by(&["c@h"]);
    let nowhere = Effect::Found {
        token: 1,
        found: None,
    };
    shard.leased = false;
    assert!(
        !shard.step(Input::Tick).contains(&nowhere),
        "others may know better"
    );
    shard.leased = true;
    assert!(shard.step(Input::Tick).contains(&nowhere));
}

#[test]
fn a_server_is_not_said_to_be_deleted_before_its_keepers_know() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    shard.acked("b@h", 1);
    shard.ask(2, request(2));
    shard.ran("deleted", Some("\0"));
    let key = shard.key.clone();
    assert_eq!(shard.step(Input::Locate { token: 3, key }), []);
    shard.acked("b@h", 2);
    let (key, gen_) = (shard.key.clone(), Epoch(1));
    shard.step(Input::Passivate { key, gen_ });
    let found = shard.step(Input::Tick);
    assert!(found.contains(&Effect::Found {
        token: 3,
        found: None
    }));
}

#[test]
fn a_node_asks_the_home_where_a_server_is() {
    let mut shard = Fixture::of("c@h");
    let (token, key) = (1, shard.key.clone());
    let effects = shard.step(Input::Locate {
        token,
        key: key.clone(),
    });
    assert_eq!(sent_to("a@h", &effects), [&Msg::Locate { key, token }]);
    let located = Msg::Located { token, found: None };
    let found = Effect::Found { token, found: None };
    assert_eq!(shard.hear("a@h", located.clone()), [found]);
    assert_eq!(shard.hear("a@h", located), []);
}

#[test]
fn a_question_is_answered_once() {
    let mut home = Fixture::of("a@h");
    let key = home.key.clone();
    assert_eq!(home.step(Input::Locate { token: 1, key }).len(), 1);
    assert_eq!(home.step(Input::Tick), []);
    let mut other = Fixture::of("c@h");
    let key = other.key.clone();
    other.step(Input::Locate { token: 1, key });
    assert_eq!(
        answers(&other.step(Input::Refuse)),
        [(1, CallAnswer::NotServing)]
    );
    assert_eq!(answers(&other.step(Input::Refuse)), []);
}

#[test]
fn a_question_from_before_a_view_is_answered_as_the_view_says() {
    let mut shard = Fixture::of("a@h");
    shard.put("c@h", 1, 3, "3");
    shard.engine.sweep_at_once(0);
    let key = shard.key.clone();
    shard.leased = false;
    assert_eq!(shard.step(Input::Locate { token: 1, key }), []);
    shard.leased = true;
    let effects = shard.step(Input::Install(view(2, &["a@h", "b@h"])));
    let owners = effects.iter().filter_map(|effect| match effect {
        Effect::Found { found, .. } => found.as_ref().map(|found| found.owner.clone()),
        _ => None,
    });
    assert_eq!(owners.collect::<Vec<_>>(), [None]);
}

#[test]
fn questions_beyond_the_bound_are_refused_as_overloaded() {
    let mut shard = Fixture::of("c@h");
    for token in 0..=PENDING_MAX as u64 {
        let key = shard.key.clone();
        let answers = answers(&shard.step(Input::Locate { token, key }));
        assert_eq!(answers.len(), usize::from(token == PENDING_MAX as u64));
    }
}

#[test]
fn a_question_that_was_given_up_is_not_answered() {
    let mut shard = Fixture::of("c@h");
    let (token, key) = (1, shard.key.clone());
    shard.step(Input::Locate {
        token,
        key: key.clone(),
    });
    shard.step(Input::Cancel { key, token });
    assert_eq!(shard.hear("a@h", Msg::Located { token, found: None }), []);
}

/// Removes a from the view, and makes b and c refuse copies. The new home is b.
fn degrade(shard: &mut Fixture) {
    shard.step(Input::Install(view(2, &["b@h", "c@h"])));
    shard.step(Input::Room(Box::new(Room {
        refusing: vec![id("b@h"), id("c@h")],
        ..Room::default()
    })));
}

#[test]
fn the_new_home_of_a_degraded_cluster_recovers_the_key_before_it_answers() {
    let mut home = Fixture::of("b@h");
    degrade(&mut home);
    let (token, key) = (9, home.key.clone());
    let effects = home.hear("c@h", Msg::Locate { key, token });
    assert!(matches!(
        sent_to("c@h", &effects)[..],
        [Msg::RecoverKey { .. }]
    ));
    let effects = home.reported("c@h", Report::Nothing);
    let nowhere = Msg::Located { token, found: None };
    assert_eq!(sent_to("c@h", &effects), [&nowhere]);
}

#[test]
fn the_owner_in_a_degraded_cluster_answers_for_itself() {
    let mut owner = Fixture::of("c@h");
    owner.granted(1, "1", 0);
    degrade(&mut owner);
    let (token, key) = (9, owner.key.clone());
    let effects = owner.hear("b@h", Msg::Locate { key, token });
    let [
        Msg::Located {
            found: Some(found), ..
        },
    ] = sent_to("b@h", &effects)[..]
    else {
        panic!("{effects:?}")
    };
    assert_eq!(found.owner, Some(id("c@h")));
}
