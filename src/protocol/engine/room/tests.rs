//! Tests what a shard does when members lack memory.

use super::Room;
use crate::protocol::engine::tests::*;
use crate::protocol::engine::{CallAnswer, Effect, Input, Ran, Request};
use crate::protocol::part::{Backup, StateChange};
use crate::protocol::types::Epoch;
use crate::protocol::view::View;

/// Reports to the shard that these members refuse copies. So they are full, too.
fn refuse(shard: &mut Fixture, names: &[&str]) -> Vec<Effect> {
    let ids = Vec::from_iter(names.iter().map(|name| id(name)));
    let room = Room {
        full: ids.clone(),
        refusing: ids,
        ..Room::default()
    };
    shard.step(Input::Room(Box::new(room)))
}

/// The owner a, whose keeper b is gone after these views. The next keeper c refuses copies.
fn degraded(views: &[View]) -> Fixture {
    let mut shard = Fixture::owner_of_an_unacked_version();
    shard.acked("b@h", 1);
    refuse(&mut shard, &["c@h"]);
    for view in views {
        shard.step(Input::Install(view.clone()));
    }
    shard
}

fn answers_a_read(shard: &mut Fixture) -> bool {
    shard.ask(9, request(9));
    answers(&shard.ran("read", None)) == [reply(9, "read")]
}

#[test]
fn a_home_refuses_a_new_key_that_a_full_member_would_store() {
    let mut shard = Fixture::of("a@h");
    refuse(&mut shard, &["b@h"]);
    assert_eq!(answers(&shard.ask(1, request(1))), [(1, CallAnswer::Full)]);
    assert_eq!(shard.engine.stored_bytes(), 0);
}

#[test]
fn a_keeper_without_room_takes_only_the_keys_that_it_has() {
    let mut shard = Fixture::of("b@h");
    refuse(&mut shard, &["b@h"]);
    assert_eq!(shard.put("a@h", 1, 1, "1"), []);
    refuse(&mut shard, &[]);
    shard.put("a@h", 1, 1, "1");
    refuse(&mut shard, &["b@h"]);
    assert_eq!(sent_to("a@h", &shard.put("a@h", 1, 2, "22")).len(), 1);
}

#[test]
fn the_barrier_waits_for_the_version_that_a_degraded_read_has_seen() {
    let mut shard = degraded(&[view(2, &["a@h", "c@h"])]);
    shard.ask(2, request(2));
    assert_eq!(answers(&shard.ran("two", Some("2"))), []);
    assert!(answers_a_read(&mut shard));
    shard.acked("c@h", 1);
    assert!(!shard.engine.done_sent());
    assert_eq!(answers(&shard.acked("c@h", 2)), [reply(2, "two")]);
    assert!(shard.engine.done_sent());
}

#[test]
fn a_read_does_not_wait_for_the_version_that_has_its_id() {
    let mut shard = degraded(&[view(2, &["a@h", "c@h"])]);
    shard.ask(2, request(2));
    let ran = Ran::Unchanged {
        reply: data("two"),
        data: Some(data("1")),
    };
    let (key, gen_) = (shard.key.clone(), Epoch(1));
    let effects = shard.step(Input::Ran { key, gen_, ran });
    assert_eq!(answers(&effects), [reply(2, "two")]);
    shard.acked("c@h", 1);
    assert!(!shard.engine.done_sent());
}

#[test]
fn the_retry_of_a_write_waits_for_the_keeper_and_that_of_a_read_does_not() {
    let mut shard = Fixture::of("a@h");
    shard.ask(1, request(1));
    let mut backup = Backup::read(&[], 0).expect("it is new");
    let written = backup.write(
        &request(1),
        b"one",
        StateChange::State(data("1")),
        Vec::new(),
        || 0,
    );
    let ran = Ran::Done {
        reply: data("one"),
        data: written.expect("it has room"),
    };
    shard.step(Input::Ran {
        key: shard.key.clone(),
        gen_: Epoch(1),
        ran,
    });
    shard.acked("b@h", 1);
    refuse(&mut shard, &["c@h"]);
    shard.step(Input::Install(view(2, &["a@h", "c@h"])));
    for (n, answered) in [(1, 0), (2, 1)] {
        shard.ask(
            n,
            Request {
                again: true,
                ..request(n.into())
            },
        );
        assert_eq!(answers(&shard.ran("again", None)).len(), answered);
    }
}

#[test]
fn a_leaver_that_could_not_hand_over_counts_as_lost() {
    let leaves = leaving(2, &["a@h", "b@h", "c@h"], &["b@h"]);
    let mut shard = degraded(&[leaves, view(3, &["a@h", "c@h"])]);
    assert!(answers_a_read(&mut shard));
}

#[test]
fn a_leaver_that_may_have_handed_over_is_no_loss() {
    let names = ["a@h", "b@h", "c@h", "d@h"];
    let mut shard = Fixture::in_view(
        "a@h",
        view(1, &names[..3]),
        ranked(&["a@h", "b@h", "d@h", "c@h"]),
    );
    shard.ask(1, request(1));
    shard.ran("one", Some("1"));
    shard.step(Input::Install(leaving(2, &names[..3], &["b@h"])));
    shard.acked("c@h", 1);
    assert!(shard.engine.done_sent());
    refuse(&mut shard, &["d@h"]);
    shard.step(Input::Install(leaving(3, &names, &["b@h"])));
    shard.step(Input::Install(view(4, &["a@h", "c@h", "d@h"])));
    assert!(!answers_a_read(&mut shard));
}

#[test]
fn an_actor_stays_active_while_a_holder_of_its_record_refuses_copies() {
    let mut shard = Fixture::idle_owner();
    refuse(&mut shard, &["b@h"]);
    assert_eq!(shard.passivate(), []);
    refuse(&mut shard, &["a@h"]);
    shard.passivate();
    assert_eq!(shard.engine.owns(&shard.key), None);
}
