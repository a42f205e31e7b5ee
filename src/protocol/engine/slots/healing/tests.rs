//! Tests how missing copies reach their nodes.

use std::collections::BTreeSet;

use super::{LISTED_MAX, RESENT_AT_A_TICK, TRICKLE_BYTES, WALK_TICKS};
use crate::protocol::engine::tests::*;
use crate::protocol::engine::{Effect, Input, Msg, Progress, Room};
use crate::protocol::placement::Placement;
use crate::protocol::types::{Epoch, Key, Kind};

#[test]
fn what_is_not_in_place_is_sent_again_a_bounded_number_at_a_time() {
    let mut part = Fixture::keeper_of(RESENT_AT_A_TICK + 1);
    let all = RESENT_AT_A_TICK + 1;
    let heal = |part: &mut Fixture, first: Input| {
        let mut copies = part.step(first).len();
        while part.engine.is_healing() {
            let more = part.step(Input::Heal).len();
            assert!((1..RESENT_AT_A_TICK).contains(&more));
            copies += more;
        }
        copies
    };
    let install = Input::Install(view(2, &["b@h", "c@h"]));
    assert_eq!(heal(&mut part, install), all);
    assert_eq!(part.step(Input::Heal), []);
    for _ in 0..2 {
        assert_eq!(part.step(Input::Tick).len(), RESENT_AT_A_TICK);
    }
    // When a peer reconnects, all unacknowledged copies are retransmitted at once.
    assert_eq!(heal(&mut part, Input::Linked), all);
}

#[test]
fn who_sends_a_copy_has_it() {
    let mut part = Fixture::of("b@h");
    part.put("a@h", 1, 1, "1");
    part.step(Input::Install(view(2, &["b@h", "c@h"])));
    assert!(!part.engine.done_sent());
    part.hear("c@h", part.hold(1, 1, "1"));
    assert!(part.engine.done_sent());
}

#[test]
fn a_record_without_an_owner_goes_where_such_records_live() {
    let mut part = Fixture::of("b@h");
    part.put("a@h", 1, 1, "1");
    let effects = part.step(Input::Install(view(2, &["b@h", "c@h"])));
    let hold = part.hold(1, 1, "1");
    assert_eq!(part.copies_to("c@h", &effects), [hold]);
    assert!(!has_progress(&effects, Progress::Sent));
    let effects = part.hear(
        "c@h",
        Msg::HoldAck {
            key: part.key.clone(),
            gen_: Epoch(1),
            ver: 1,
        },
    );
    assert!(has_progress(&effects, Progress::Sent));
}

#[test]
fn a_copy_that_comes_during_the_barrier_is_passed_on_until_it_is_acknowledged() {
    let names = ["a@h", "b@h", "c@h", "d@h"];
    let mut part = Fixture::in_view("b@h", view(1, &names), ranked(&names));
    // The barrier waits for this key.
    part.put("a@h", 1, 1, "1");
    part.step(Input::Install(view(2, &names[1..])));
    let placement = Placement::of(&view(2, &names[1..]));
    let has_order = |key: &Key| placement.ranked(key).eq(&[id("b@h"), id("c@h"), id("d@h")]);
    let others = (0..).map(|n| Key::new(Kind(2), format!("other{n}")));
    part.key = others.into_iter().find(has_order).expect("some key");
    let hold = part.hold(1, 1, "1");
    let effects = part.hear("d@h", hold.clone());
    assert_eq!(part.copies_to("c@h", &effects), std::slice::from_ref(&hold));
    let again: Vec<Effect> = (0..3).flat_map(|_| part.step(Input::Tick)).collect();
    assert!(part.copies_to("c@h", &again).contains(&hold));
}

#[test]
fn a_copy_is_not_sent_back() {
    let names = ["a@h", "b@h", "c@h", "d@h"];
    let mut part = Fixture::in_view("b@h", view(1, &names), ranked(&names));
    part.put("a@h", 1, 1, "1");
    part.step(Input::Install(view(2, &names[1..])));
    let effects = part.hear("c@h", part.hold(1, 2, "2"));
    assert_eq!(part.copies_to("c@h", &effects), []);
    assert!(part.engine.done_sent());
}

/// Gives the shard an input and lets it repair, without the audit that visits all slots. Returns
/// the keys whose copies it sends.
fn copied(part: &mut Fixture, input: Input) -> Vec<Key> {
    let mut out = Vec::new();
    part.engine.handle(true, input, &mut out);
    while part.engine.is_healing() {
        part.engine.handle(true, Input::Heal, &mut out);
    }
    let key = |effect| match effect {
        Effect::Copy { key, .. } => Some(key),
        _ => None,
    };
    out.into_iter().filter_map(key).collect()
}

#[test]
fn a_member_without_room_gets_a_trickle_and_then_all_copies_even_those_that_no_list_has() {
    let (mut part, all) = (
        Fixture::in_view("b@h", view(1, &["a@h", "b@h"]), ranked(&["a@h"])),
        LISTED_MAX + 100,
    );
    for n in 0..all {
        part.key = Key::new(Kind(1), n.to_string());
        let hold = part.hold(1, 1, "1");
        part.engine
            .receive(true, &id("a@h"), Epoch(1), hold, &mut Vec::new());
    }
    let room = |refusing| {
        Input::Room(Box::new(Room {
            refusing,
            ..Room::default()
        }))
    };
    copied(&mut part, room(vec![id("c@h")]));
    let install = Input::Install(view(2, &["b@h", "c@h"]));
    assert_eq!(copied(&mut part, install).len(), all);
    for _ in 0..=WALK_TICKS {
        let trickle = copied(&mut part, Input::Tick).len();
        assert!((1..=TRICKLE_BYTES.0 / TRICKLE_BYTES.1).contains(&trickle));
    }
    assert_eq!(
        BTreeSet::from_iter(copied(&mut part, room(Vec::new()))).len(),
        all
    );
}
