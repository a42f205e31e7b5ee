//! Tests the sweep, which installs a view key by key.

use crate::protocol::engine::Input;
use crate::protocol::engine::tests::*;
use crate::protocol::placement::Placement;
use crate::protocol::types::{ActorKind, Key};

/// A keeper whose sweep never visits a key by itself.
fn keeper_of(keys: usize) -> Fixture {
    let mut shard = Fixture::keeper_of(keys);
    shard.engine.sweep_at_once(0);
    shard
}

#[test]
fn the_barrier_waits_until_all_keys_were_looked_at() {
    let mut shard = keeper_of(5);
    shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
    assert!(shard.engine.is_repairing());
    shard.engine.sweep_at_once(1);
    let mut steps = 0;
    while shard.engine.is_repairing() {
        assert!(!shard.engine.done_sent());
        shard.step(Input::Repair);
        shard.engine.audit().expect("the audit passes");
        steps += 1;
    }
    assert!(shard.engine.done_sent());
    assert!(steps >= 5);
}

#[test]
fn a_key_that_is_touched_is_looked_at_first() {
    let mut shard = keeper_of(20);
    // We need a key that has another home. If this node was the home before, it would grant the key.
    let placement = Placement::of(shard.engine.view());
    let is_elsewhere = |key: &Key| placement.home(key) == Some(&id("a@h"));
    let keys = shard.engine.slots().unswept().iter().map(|(key, _)| key);
    let of_another = keys.into_iter().find(is_elsewhere);
    shard.key = of_another.expect("some of twenty have another home");
    shard.step(Input::Install(view(2, &["b@h", "c@h"])));
    assert!(
        shard
            .engine
            .record(&shard.key)
            .is_some_and(|rec| rec.3.is_some())
    );
    // The owner is gone. The record shows this as soon as a step uses the key.
    shard.claimed("c@h");
    assert!(
        shard
            .engine
            .record(&shard.key)
            .is_some_and(|rec| rec.3.is_none())
    );
    let effects = shard.step(Input::Repair);
    assert_eq!(shard.copies_to("c@h", &effects).len(), 1);
    shard.engine.audit().expect("the audit passes");
}

#[test]
fn a_view_may_come_before_all_keys_were_looked_at_under_the_last() {
    let mut shard = keeper_of(3);
    shard.step(Input::Install(view(2, &["b@h", "c@h"])));
    shard.claimed("c@h");
    shard.engine.sweep_at_once(1_000);
    shard.step(Input::Install(view(3, &["b@h", "c@h", "d@h"])));
    shard.engine.audit().expect("the audit passes");
    assert!(!shard.engine.is_repairing());
    assert!(!shard.engine.done_sent());
}

#[test]
fn who_leaves_hands_everything_over_at_once() {
    let names = ["a@h", "b@h", "c@h"];
    let mut shard = Fixture::of("a@h");
    let placement = Placement::of(&view(1, &names));
    let mine = (0..).map(|n| Key::new(ActorKind(1), format!("mine{n}")));
    let mine = mine.filter(|key| placement.ranked(key).eq(&names.map(id)));
    for key in mine.take(3) {
        shard.key = key;
        shard.ask(1, request(1));
        shard.acked("b@h", 0);
        shard.ran("one", None);
    }
    assert_eq!(shard.engine.owned_keys().count(), 3);
    shard.engine.sweep_at_once(1);
    shard.step(Input::Install(leaving(2, &names, &["a@h"])));
    assert_eq!(shard.engine.owned_keys().count(), 0);
}

#[test]
fn no_key_is_taken_for_looked_at_when_the_numbers_come_round() {
    let mut shard = keeper_of(3);
    shard.step(Input::Install(view(2, &["b@h", "c@h"])));
    shard.engine.slots().inventory.set_stamp(u16::MAX);
    shard.engine.sweep_at_once(2);
    shard.step(Input::Install(view(3, &["b@h", "c@h", "d@h"])));
    while shard.engine.is_repairing() {
        shard.engine.audit().expect("the audit passes");
        shard.step(Input::Repair);
    }
    let slots = shard.engine.slots().unswept().clone();
    let is_orphan = |key: &Key| {
        let record = shard.engine.record(key);
        record.is_some_and(|rec| rec.3.is_none())
    };
    assert!(slots.iter().all(|(key, _)| is_orphan(&key)));
}

#[test]
fn who_joins_leaves_most_keys_as_they_are() {
    let mut shard = keeper_of(100);
    shard.engine.sweep_at_once(10);
    shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h", "d@h"])));
    while shard.engine.is_repairing() {
        shard.step(Input::Repair);
        shard.engine.audit().expect("the audit passes");
    }
    let (placement, me) = (Placement::of(shard.engine.view()), &id("b@h"));
    let slots = shard.engine.slots();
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
    let mut shard = Fixture::in_view("a@h", view(1, &names[..3]), ranked(&names));
    shard.ask(1, request(1));
    shard.ran("one", Some("1"));
    shard.engine.sweep_at_once(0);
    let effects = shard.step(Input::Install(view(2, &names)));
    assert_eq!(shard.copies_to("b@h", &effects).len(), 1);
    shard.engine.sweep_at_once(1);
    while shard.engine.is_repairing() {
        shard.step(Input::Repair);
    }
    assert!(!shard.engine.done_sent());
    shard.acked("b@h", 1);
    assert!(shard.engine.done_sent());
}

#[test]
fn slots_that_move_meanwhile_are_looked_at() {
    for swept in 1..30 {
        let mut shard = keeper_of(28);
        let slots = shard.engine.slots().unswept().iter();
        let old: Vec<Key> = slots.map(|(key, _)| key.clone()).collect();
        shard.step(Input::Install(view(2, &["b@h", "c@h"])));
        shard.engine.sweep_at_once(swept);
        shard.step(Input::Repair);
        let rehashes = shard.engine.slots().unswept().rehashes();
        for n in 0..100 {
            shard.key = Key::new(ActorKind(3), format!("new{n}"));
            shard.put("c@h", 2, 1, "1");
        }
        assert_ne!(shard.engine.slots().unswept().rehashes(), rehashes);
        while shard.engine.is_repairing() {
            shard.step(Input::Repair);
        }
        shard.engine.audit().expect("the audit passes");
        let record = |key| shard.engine.record(key);
        let is_orphan = |key| record(key).is_some_and(|rec| rec.3.is_none());
        assert!(old.iter().all(is_orphan));
    }
}

#[test]
fn every_key_is_looked_at_once_before_the_numbers_come_round() {
    let mut shard = keeper_of(20);
    shard.engine.slots().inventory.set_stamp(u16::MAX - 1);
    shard.engine.sweep_at_once(1_000);
    shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h", "d@h"])));
    let mut slots = shard.engine.slots().unswept().values();
    assert!(slots.all(|slot| slot.stamp() == u16::MAX));
}

#[test]
fn a_full_member_drops_a_surplus_record_one_round_after_its_holders_have_it() {
    let names = ["d@h", "a@h", "b@h", "c@h"];
    let mut shard = Fixture::in_view("b@h", view(1, &names[1..]), ranked(&names));
    shard.hear("a@h", shard.hold(1, 1, "1"));
    shard.step(Input::Install(view(2, &names)));
    let is_kept_after = |shard: &mut Fixture, rounds| {
        (0..rounds).for_each(|_| drop(shard.step(Input::DropSurplus)));
        shard.engine.record(&shard.key).is_some()
    };
    shard.held_by("a@h", 1);
    assert!(is_kept_after(&mut shard, 3));
    shard.held_by("d@h", 1);
    assert!(is_kept_after(&mut shard, 1));
    // The acknowledgements of an earlier view do not count.
    shard.step(Input::Install(view(3, &names)));
    assert!(is_kept_after(&mut shard, 3));
    shard.held_by("a@h", 1);
    shard.held_by("d@h", 1);
    assert!(!is_kept_after(&mut shard, 2));
}
