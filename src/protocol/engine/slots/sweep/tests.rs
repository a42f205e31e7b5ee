//! Tests the sweep, which installs a view key by key.

use crate::protocol::engine::Input;
use crate::protocol::engine::tests::*;
use crate::protocol::placement::Placement;
use crate::protocol::types::{Key, Kind};

/// A keeper whose sweep never visits a key by itself.
fn keeper_of(keys: usize) -> Fixture {
    let mut part = Fixture::keeper_of(keys);
    part.engine.sweep_at_once(0);
    part
}

#[test]
fn the_barrier_waits_until_all_keys_were_looked_at() {
    let mut part = keeper_of(5);
    part.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    assert!(part.engine.is_healing());
    part.engine.sweep_at_once(1);
    let mut steps = 0;
    while part.engine.is_healing() {
        assert!(!part.engine.done_sent());
        part.step(Input::Heal);
        part.engine.audit().expect("the audit passes");
        steps += 1;
    }
    assert!(part.engine.done_sent());
    assert!(steps >= 5);
}

#[test]
fn a_key_that_is_touched_is_looked_at_first() {
    let mut part = keeper_of(20);
    // We need a key that has another home. If this node was the home before, it would grant the key.
    let placement = Placement::of(part.engine.view());
    let is_elsewhere = |key: &Key| placement.home(key) == Some(&id("a@h"));
    let keys = part.engine.slots().unswept().iter().map(|(key, _)| key);
    let of_another = keys.into_iter().find(is_elsewhere);
    part.key = of_another.expect("some of twenty have another home");
    part.step(Input::Install(view(2, &["b@h", "c@h"])));
    assert!(
        part.engine
            .record(&part.key)
            .is_some_and(|rec| rec.3.is_some())
    );
    // The owner is gone. The record shows this as soon as a step uses the key.
    part.claimed("c@h");
    assert!(
        part.engine
            .record(&part.key)
            .is_some_and(|rec| rec.3.is_none())
    );
    let effects = part.step(Input::Heal);
    assert_eq!(part.copies_to("c@h", &effects).len(), 1);
    part.engine.audit().expect("the audit passes");
}

#[test]
fn a_view_may_come_before_all_keys_were_looked_at_under_the_last() {
    let mut part = keeper_of(3);
    part.step(Input::Install(view(2, &["b@h", "c@h"])));
    part.claimed("c@h");
    part.engine.sweep_at_once(1_000);
    part.step(Input::Install(view(3, &["b@h", "c@h", "d@h"])));
    part.engine.audit().expect("the audit passes");
    assert!(!part.engine.is_healing());
    assert!(!part.engine.done_sent());
}

#[test]
fn who_leaves_hands_everything_over_at_once() {
    let names = ["a@h", "b@h", "c@h"];
    let mut part = Fixture::of("a@h");
    let placement = Placement::of(&view(1, &names));
    let mine = (0..).map(|n| Key::new(Kind(1), format!("mine{n}")));
    let mine = mine.filter(|key| placement.ranked(key).eq(&names.map(id)));
    for key in mine.take(3) {
        part.key = key;
        part.ask(1, request(1));
        part.acked("b@h", 0);
        part.ran("one", None);
    }
    assert_eq!(part.engine.owned_keys().count(), 3);
    part.engine.sweep_at_once(1);
    part.step(Input::Install(leaving(2, &names, &["a@h"])));
    assert_eq!(part.engine.owned_keys().count(), 0);
}

#[test]
fn no_key_is_taken_for_looked_at_when_the_numbers_come_round() {
    let mut part = keeper_of(3);
    part.step(Input::Install(view(2, &["b@h", "c@h"])));
    part.engine.slots().inventory.set_stamp(u16::MAX);
    part.engine.sweep_at_once(2);
    part.step(Input::Install(view(3, &["b@h", "c@h", "d@h"])));
    while part.engine.is_healing() {
        part.engine.audit().expect("the audit passes");
        part.step(Input::Heal);
    }
    let slots = part.engine.slots().unswept().clone();
    let is_orphan = |key: &Key| {
        let record = part.engine.record(key);
        record.is_some_and(|rec| rec.3.is_none())
    };
    assert!(slots.iter().all(|(key, _)| is_orphan(&key)));
}

#[test]
fn who_joins_leaves_most_keys_as_they_are() {
    let mut part = keeper_of(100);
    part.engine.sweep_at_once(10);
    part.step(Input::Install(view(2, &["a@h", "b@h", "c@h", "d@h"])));
    while part.engine.is_healing() {
        part.step(Input::Heal);
        part.engine.audit().expect("the audit passes");
    }
    let (placement, me) = (Placement::of(part.engine.view()), &id("b@h"));
    let slots = part.engine.slots();
    let mut passed = 0;
    for (key, slot) in slots.unswept().iter() {
        let key = &key;
        let belongs = placement.is_top(key, 1, me);
        assert_ne!(belongs, slots.sweep.surplus.contains(key));
        assert_eq!(belongs, slot.stamp() != slots.inventory.stamp());
        passed += usize::from(belongs);
    }
    assert!((50..95).contains(&passed), "{passed} of 100 stay here");
}

#[test]
fn what_a_keeper_lacks_is_put_again_though_the_ranking_is_the_same() {
    let names = ["a@h", "b@h", "c@h", "d@h"];
    let mut part = Fixture::in_view("a@h", view(1, &names[..3]), ranked(&names));
    part.ask(1, request(1));
    part.ran("one", Some("1"));
    part.engine.sweep_at_once(0);
    let effects = part.step(Input::Install(view(2, &names)));
    assert_eq!(part.copies_to("b@h", &effects).len(), 1);
    part.engine.sweep_at_once(1);
    while part.engine.is_healing() {
        part.step(Input::Heal);
    }
    assert!(!part.engine.done_sent());
    part.acked("b@h", 1);
    assert!(part.engine.done_sent());
}

#[test]
fn slots_that_move_meanwhile_are_looked_at() {
    for swept in 1..30 {
        let mut part = keeper_of(28);
        let slots = part.engine.slots().unswept().iter();
        let old: Vec<Key> = slots.map(|(key, _)| key.clone()).collect();
        part.step(Input::Install(view(2, &["b@h", "c@h"])));
        part.engine.sweep_at_once(swept);
        part.step(Input::Heal);
        let moves = part.engine.slots().unswept().moves();
        for n in 0..100 {
            part.key = Key::new(Kind(3), format!("new{n}"));
            part.put("c@h", 2, 1, "1");
        }
        assert_ne!(part.engine.slots().unswept().moves(), moves);
        while part.engine.is_healing() {
            part.step(Input::Heal);
        }
        part.engine.audit().expect("the audit passes");
        let record = |key| part.engine.record(key);
        let is_orphan = |key| record(key).is_some_and(|rec| rec.3.is_none());
        assert!(old.iter().all(is_orphan));
    }
}

#[test]
fn every_key_is_looked_at_once_before_the_numbers_come_round() {
    let mut part = keeper_of(20);
    part.engine.slots().inventory.set_stamp(u16::MAX - 1);
    part.engine.sweep_at_once(1_000);
    part.step(Input::Install(view(2, &["a@h", "b@h", "c@h", "d@h"])));
    let mut slots = part.engine.slots().unswept().values();
    assert!(slots.all(|slot| slot.stamp() == u16::MAX));
}

#[test]
fn a_full_member_drops_a_surplus_record_one_round_after_its_holders_have_it() {
    let names = ["d@h", "a@h", "b@h", "c@h"];
    let mut part = Fixture::in_view("b@h", view(1, &names[1..]), ranked(&names));
    part.hear("a@h", part.hold(1, 1, "1"));
    part.step(Input::Install(view(2, &names)));
    let is_kept_after = |part: &mut Fixture, rounds| {
        (0..rounds).for_each(|_| drop(part.step(Input::DropSurplus)));
        part.engine.record(&part.key).is_some()
    };
    part.held_by("a@h", 1);
    assert!(is_kept_after(&mut part, 3));
    part.held_by("d@h", 1);
    assert!(is_kept_after(&mut part, 1));
    // The acknowledgements of an earlier view do not count.
    part.step(Input::Install(view(3, &names)));
    assert!(is_kept_after(&mut part, 3));
    part.held_by("a@h", 1);
    part.held_by("d@h", 1);
    assert!(!is_kept_after(&mut part, 2));
}
