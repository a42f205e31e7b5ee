//! Tests what a shard does when members lack memory.

use super::Room;
use crate::protocol::engine::tests::*;
use crate::protocol::engine::{Answer, Effect, Input, Ran, Request};
use crate::protocol::part::{Backup, Change};
use crate::protocol::types::Epoch;
use crate::protocol::view::View;

/// Reports to the shard that these members refuse copies. So they are full, too.
fn refuse(part: &mut Fixture, names: &[&str]) -> Vec<Effect> {
    let ids = Vec::from_iter(names.iter().map(|name| id(name)));
    let room = Room {
        full: ids.clone(),
        refusing: ids,
        ..Room::default()
    };
    part.step(Input::Room(Box::new(room)))
}

/// The owner a, whose keeper b is gone after these views. The next keeper c refuses copies.
fn degraded(views: &[View]) -> Fixture {
    let mut part = Fixture::owner_of_an_unacked_version();
    part.acked("b@h", 1);
    refuse(&mut part, &["c@h"]);
    for view in views {
        part.step(Input::Install(view.clone()));
    }
    part
}

fn answers_a_read(part: &mut Fixture) -> bool {
    part.ask(9, request(9));
    answers(&part.ran("read", None)) == [reply(9, "read")]
}

#[test]
fn a_home_refuses_a_new_key_that_a_full_member_would_store() {
    let mut part = Fixture::of("a@h");
    refuse(&mut part, &["b@h"]);
    assert_eq!(answers(&part.ask(1, request(1))), [(1, Answer::Full)]);
    assert_eq!(part.engine.stored_bytes(), 0);
}

#[test]
fn a_keeper_without_room_takes_only_the_keys_that_it_has() {
    let mut part = Fixture::of("b@h");
    refuse(&mut part, &["b@h"]);
    assert_eq!(part.put("a@h", 1, 1, "1"), []);
    refuse(&mut part, &[]);
    part.put("a@h", 1, 1, "1");
    refuse(&mut part, &["b@h"]);
    assert_eq!(sent_to("a@h", &part.put("a@h", 1, 2, "22")).len(), 1);
}

#[test]
fn the_barrier_waits_for_the_version_that_a_degraded_read_has_seen() {
    let mut part = degraded(&[view(2, &["a@h", "c@h"])]);
    part.ask(2, request(2));
    assert_eq!(answers(&part.ran("two", Some("2"))), []);
    assert!(answers_a_read(&mut part));
    part.acked("c@h", 1);
    assert!(!part.engine.done_sent());
    assert_eq!(answers(&part.acked("c@h", 2)), [reply(2, "two")]);
    assert!(part.engine.done_sent());
}

#[test]
fn a_read_does_not_wait_for_the_version_that_has_its_id() {
    let mut part = degraded(&[view(2, &["a@h", "c@h"])]);
    part.ask(2, request(2));
    let ran = Ran::Read {
        reply: data("two"),
        data: Some(data("1")),
    };
    let (key, gen_) = (part.key.clone(), Epoch(1));
    let effects = part.step(Input::Ran { key, gen_, ran });
    assert_eq!(answers(&effects), [reply(2, "two")]);
    part.acked("c@h", 1);
    assert!(!part.engine.done_sent());
}

#[test]
fn the_retry_of_a_write_waits_for_the_keeper_and_that_of_a_read_does_not() {
    let mut part = Fixture::of("a@h");
    part.ask(1, request(1));
    let mut backup = Backup::read(&[], 0).expect("it is new");
    let written = backup.write(
        &request(1),
        b"one",
        Change::State(data("1")),
        Vec::new(),
        || 0,
    );
    let ran = Ran::Done {
        reply: data("one"),
        data: written.expect("it has room"),
    };
    part.step(Input::Ran {
        key: part.key.clone(),
        gen_: Epoch(1),
        ran,
    });
    part.acked("b@h", 1);
    refuse(&mut part, &["c@h"]);
    part.step(Input::Install(view(2, &["a@h", "c@h"])));
    for (n, answered) in [(1, 0), (2, 1)] {
        part.ask(
            n,
            Request {
                again: true,
                ..request(n.into())
            },
        );
        assert_eq!(answers(&part.ran("again", None)).len(), answered);
    }
}

#[test]
fn a_leaver_that_could_not_hand_over_counts_as_lost() {
    let leaves = leaving(2, &["a@h", "b@h", "c@h"], &["b@h"]);
    let mut part = degraded(&[leaves, view(3, &["a@h", "c@h"])]);
    assert!(answers_a_read(&mut part));
}

#[test]
fn a_leaver_that_may_have_handed_over_is_no_loss() {
    let names = ["a@h", "b@h", "c@h", "d@h"];
    let mut part = Fixture::in_view(
        "a@h",
        view(1, &names[..3]),
        ranked(&["a@h", "b@h", "d@h", "c@h"]),
    );
    part.ask(1, request(1));
    part.ran("one", Some("1"));
    part.step(Input::Install(leaving(2, &names[..3], &["b@h"])));
    part.acked("c@h", 1);
    assert!(part.engine.done_sent());
    refuse(&mut part, &["d@h"]);
    part.step(Input::Install(leaving(3, &names, &["b@h"])));
    part.step(Input::Install(view(4, &["a@h", "c@h", "d@h"])));
    assert!(!answers_a_read(&mut part));
}

#[test]
fn an_actor_stays_active_while_a_holder_of_its_record_refuses_copies() {
    let mut part = Fixture::idle_owner();
    refuse(&mut part, &["b@h"]);
    assert_eq!(part.rest(), []);
    refuse(&mut part, &["a@h"]);
    part.rest();
    assert_eq!(part.engine.owns(&part.key), None);
}
