//! Tests when the barrier completes, and which actions wait for it.

use crate::protocol::engine::tests::*;
use crate::protocol::engine::{BarrierProgress, Effect, Input, Msg};

#[test]
fn a_node_without_peers_answers_nobody_and_its_barrier_completes() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    let effects = shard.step(Input::Install(view(2, &["a@h"])));
    assert!(has_progress(&effects, BarrierProgress::Complete));
    assert_eq!(answers(&shard.step(Input::Tick)), []);
    // A new node must get a copy before the client gets the answer.
    assert_eq!(
        puts(&shard.step(Input::Install(view(3, &["a@h", "c@h"])))),
        ["c@h"]
    );
    assert_eq!(answers(&shard.acked("c@h", 1)), [reply(1, "one")]);
}

#[test]
fn records_are_dropped_only_when_the_barrier_completes() {
    let names = ["d@h", "a@h", "b@h", "c@h"];
    let key = ranked(&names);
    let mut shard = Fixture::in_view("b@h", view(1, &["a@h", "b@h", "c@h"]), key.clone());
    shard.put("a@h", 1, 1, "1");
    shard.step(Input::Install(view(2, &names)));
    assert!(shard.engine.record(&key).is_some());
    shard.done_by(&["a@h", "c@h"]);
    assert!(shard.engine.record(&key).is_some());
    shard.done_by(&["d@h"]);
    assert_eq!(shard.engine.record(&key), None);
}

#[test]
fn a_sync_waits_for_the_version_at_install_and_no_later_one() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    shard.step(Input::Install(view(2, &["a@h", "c@h"])));
    shard.ask(2, request(2));
    shard.ran("two", Some("2"));
    assert!(!shard.engine.done_sent());
    let effects = shard.acked("c@h", 1);
    assert!(has_progress(&effects, BarrierProgress::Sent));
    assert_eq!(answers(&effects), [reply(1, "one")]);
}

#[test]
fn a_done_is_said_again_until_it_is_heard() {
    let mut shard = Fixture::of("b@h");
    let effects = shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    assert_eq!(
        sent_to("a@h", &effects),
        [&Msg::Done {
            heard: false,
            clean: true
        }]
    );
    shard.done_by(&["a@h", "c@h"]);
    assert!(shard.engine.is_complete());
    // A member that has not received this node's `Done` reports that, and gets a retransmission.
    let effects = shard.hear(
        "a@h",
        Msg::Done {
            heard: false,
            clean: true,
        },
    );
    assert_eq!(
        effects,
        [Effect::Send {
            to: id("a@h"),
            msg: Msg::Done {
                heard: true,
                clean: true
            }
        }]
    );
    assert_eq!(
        shard.hear(
            "a@h",
            Msg::Done {
                heard: true,
                clean: true
            }
        ),
        []
    );
}

#[test]
fn the_barrier_waits_for_what_this_node_owns_since() {
    let mut shard = Fixture::of("a@h");
    shard.put("c@h", 1, 4, "4");
    shard.step(Input::Install(view(2, &["a@h", "b@h"])));
    shard.ask(1, request(1));
    assert!(!shard.engine.done_sent());
    shard.acked("b@h", 4);
    assert!(shard.engine.done_sent());
}
