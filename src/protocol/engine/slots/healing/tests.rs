//! Tests how missing copies reach their nodes.

use std::collections::BTreeSet;

use super::{LISTED_MAX, RESENT_AT_A_TICK, TRICKLE_BYTES, WALK_TICKS};
use crate::protocol::engine::tests::*;
use crate::protocol::engine::{BarrierProgress, Effect, Input, Msg, Room};
use crate::protocol::placement::Placement;
use crate::protocol::types::{ActorKind, Epoch, Key};

#[test]
fn what_is_not_in_place_is_sent_again_a_bounded_number_at_a_time() {
    let mut shard = Fixture::keeper_of(RESENT_AT_A_TICK + 1);
    let all = RESENT_AT_A_TICK + 1;
    let repair = |shard: &mut Fixture, first: Input| {
        let mut copies = shard.step(first).len();
        while shard.engine.is_repairing() {
            let more = shard.step(Input::Repair).len();
            assert!((1..RESENT_AT_A_TICK).contains(&more));
            copies += more;
        }
        copies
    };
    let install = Input::Install(view(2, &["b@h", "c@h"]));
    assert_eq!(repair(&mut shard, install), all);
    assert_eq!(shard.step(Input::Repair), []);
    for _ in 0..2 {
        assert_eq!(shard.step(Input::Tick).len(), RESENT_AT_A_TICK);
    }
    // When a peer reconnects, all unacknowledged copies are retransmitted at once.
    assert_eq!(repair(&mut shard, Input::Linked), all);
}

#[test]
fn who_sends_a_copy_has_it() {
    let mut shard = Fixture::of("b@h");
    shard.put("a@h", 1, 1, "1");
    shard.step(Input::Install(view(2, &["b@h", "c@h"])));
    assert!(!shard.engine.done_sent());
    shard.hear("c@h", shard.hold(1, 1, "1"));
    assert!(shard.engine.done_sent());
}

#[test]
fn a_record_without_an_owner_goes_where_such_records_live() {
    let mut shard = Fixture::of("b@h");
    shard.put("a@h", 1, 1, "1");
    let effects = shard.step(Input::Install(view(2, &["b@h", "c@h"])));
    let hold = shard.hold(1, 1, "1");
    assert_eq!(shard.copies_to("c@h", &effects), [hold]);
    assert!(!has_progress(&effects, BarrierProgress::Sent));
    let effects = shard.hear(
        "c@h",
        Msg::HoldAck {
            key: shard.key.clone(),
            gen_: Epoch(1),
            ver: 1,
        },
    );
    assert!(has_progress(&effects, BarrierProgress::Sent));
}

#[test]
fn a_copy_that_comes_during_the_barrier_is_passed_on_until_it_is_acknowledged() {
    let names = ["a@h", "b@h", "c@h", "d@h"];
    let mut shard = Fixture::in_view("b@h", view(1, &names), ranked(&names));
    // The barrier waits for this key.
    shard.put("a@h", 1, 1, "1");
    shard.step(Input::Install(view(2, &names[1..])));
    let placement = Placement::of(&view(2, &names[1..]));
    let has_order = |key: &Key| placement.ranked(key).eq(&[id("b@h"), id("c@h"), id("d@h")]);
    let others = (0..).map(|n| Key::new(ActorKind(2), format!("other{n}")));
    shard.key = others.into_iter().find(has_order).expect("some key");
    let hold = shard.hold(1, 1, "1");
    let effects = shard.hear("d@h", hold.clone());
    assert_eq!(
        shard.copies_to("c@h", &effects),
        std::slice::from_ref(&hold)
    );
    let again: Vec<Effect> = (0..3).flat_map(|_| shard.step(Input::Tick)).collect();
    assert!(shard.copies_to("c@h", &again).contains(&hold));
}

#[test]
fn a_copy_is_not_sent_back() {
    let names = ["a@h", "b@h", "c@h", "d@h"];
    let mut shard = Fixture::in_view("b@h", view(1, &names), ranked(&names));
    shard.put("a@h", 1, 1, "1");
    shard.step(Input::Install(view(2, &names[1..])));
    let effects = shard.hear("c@h", shard.hold(1, 2, "2"));
    assert_eq!(shard.copies_to("c@h", &effects), []);
    assert!(shard.engine.done_sent());
}

/// Gives the shard an input and lets it repair, without the audit that visits all slots. Returns
/// the keys whose copies it sends.
fn copied(shard: &mut Fixture, input: Input) -> Vec<Key> {
    let mut out = Vec::new();
    shard.engine.handle(true, input, &mut out);
    while shard.engine.is_repairing() {
        shard.engine.handle(true, Input::Repair, &mut out);
    }
    let key = |effect| match effect {
        Effect::Copy { key, .. } => Some(key),
        _ => None,
    };
    out.into_iter().filter_map(key).collect()
}

#[test]
fn a_member_without_room_gets_a_trickle_and_then_all_copies_even_those_that_no_list_has() {
    let (mut shard, all) = (
        Fixture::in_view("b@h", view(1, &["a@h", "b@h"]), ranked(&["a@h"])),
        LISTED_MAX + 100,
    );
    for n in 0..all {
        shard.key = Key::new(ActorKind(1), n.to_string());
        let hold = shard.hold(1, 1, "1");
        shard
            .engine
            .receive(true, &id("a@h"), Epoch(1), hold, &mut Vec::new());
    }
    let room = |refusing| {
        Input::Room(Box::new(Room {
            refusing,
            ..Room::default()
        }))
    };
    copied(&mut shard, room(vec![id("c@h")]));
    let install = Input::Install(view(2, &["b@h", "c@h"]));
    assert_eq!(copied(&mut shard, install).len(), all);
    for _ in 0..=WALK_TICKS {
        let trickle = copied(&mut shard, Input::Tick).len();
        assert!((1..=TRICKLE_BYTES.0 / TRICKLE_BYTES.1).contains(&trickle));
    }
    assert_eq!(
        BTreeSet::from_iter(copied(&mut shard, room(Vec::new()))).len(),
        all
    );
}
