//! Tests how one key is reconciled with a new view.

use crate::protocol::defect::{Defect, Planted};
use crate::protocol::engine::tests::*;
use crate::protocol::engine::{BarrierProgress, Effect, Input};
use crate::protocol::types::Epoch;

#[test]
fn a_grant_that_was_never_confirmed_is_forgotten_without_authority() {
    let names = ["d@h", "a@h", "b@h", "c@h"];
    let key = ranked(&names);
    let mut shard = Fixture::in_view("a@h", view(1, &["a@h", "b@h", "c@h"]), key.clone());
    shard.claimed("b@h");
    shard.step(Input::Install(view(2, &names)));
    assert_eq!(
        shard.engine.record(&key).map(|(.., owner, _)| owner),
        Some(None)
    );
}

#[test]
fn a_keeper_that_stays_need_not_acknowledge_again() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    shard.acked("b@h", 1);
    let effects = shard.step(Input::Install(view(2, &["a@h", "b@h"])));
    assert_eq!(puts(&effects), Vec::<&str>::new());
    assert!(has_progress(&effects, BarrierProgress::Sent));
}

#[test]
fn a_leaver_keeps_its_last_version_as_a_record() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    let effects = shard.step(Input::Install(leaving(2, &["a@h", "b@h", "c@h"], &["a@h"])));
    assert!(effects.contains(&Effect::Stop {
        key: shard.key.clone(),
        gen_: Epoch(1)
    }));
    assert_eq!(
        shard.engine.record(&shard.key),
        Some((Epoch(1), 1, &data("1")[..], None, true))
    );
    let hold = shard.hold(1, 1, "1");
    assert_eq!(
        shard.copies_to("b@h", &effects),
        std::slice::from_ref(&hold)
    );
    assert_eq!(shard.copies_to("c@h", &effects), [hold]);
    assert_eq!(answers(&effects), []);
}

#[test]
fn who_leaves_sends_only_what_no_keeper_that_stays_has() {
    for (acked, stays, copies) in [(1, "b@h", 0), (0, "b@h", 2), (1, "c@h", 1)] {
        let names = ["a@h", "b@h", "c@h"];
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.acked("b@h", acked);
        let left = names
            .into_iter()
            .filter(|name| stays == "b@h" || *name != "b@h");
        let left: Vec<&str> = left.collect();
        let effects = shard.step(Input::Install(leaving(2, &left, &["a@h"])));
        let sent = ["b@h", "c@h"].map(|to| shard.copies_to(to, &effects).len());
        assert_eq!(
            sent.iter().sum::<usize>(),
            copies,
            "acknowledged: {acked}, {left:?}"
        );
        assert_eq!(shard.engine.done_sent(), copies == 0);
    }
}

#[test]
fn a_record_without_an_owner_is_passed_on_though_its_ranking_is_the_same() {
    let names = ["a@h", "b@h", "c@h", "d@h"];
    let mut shard = Fixture::in_view("b@h", view(1, &names[..3]), ranked(&names));
    let hold = shard.hold(1, 1, "1");
    shard.hear("a@h", hold);
    let effects = shard.step(Input::Install(view(2, &names)));
    assert_eq!(shard.copies_to("a@h", &effects).len(), 1);
    assert!(!shard.engine.done_sent());
}

#[test]
fn a_joiner_gets_the_copies_of_which_it_is_the_keeper_now() {
    let names = ["a@h", "d@h", "b@h", "c@h"];
    let before = ["a@h", "b@h", "c@h"];
    let mut shard = Fixture::in_view("a@h", view(1, &before), ranked(&names));
    shard.ask(1, request(1));
    shard.ran("one", Some("1"));
    shard.acked("b@h", 1);
    let effects = shard.step(Input::Install(view(2, &names)));
    assert_eq!(shard.copies_to("d@h", &effects).len(), 1);
    assert!(!shard.engine.done_sent());
}

#[test]
fn a_passivated_actor_is_sent_again_only_if_the_members_change() {
    let copies = |members: &[&str], planted: Planted| {
        let mut shard = Fixture::of("b@h");
        shard.engine.plant(planted);
        shard.hear("a@h", shard.hold(1, 7, "\x01state"));
        let effects = shard.step(Input::Install(view(2, members)));
        shard.copies_to("a@h", &effects).len()
    };
    let (same, more) = (
        &["a@h", "b@h", "c@h"][..],
        &["a@h", "b@h", "c@h", "d@h"][..],
    );
    assert_eq!(copies(same, Planted::NONE), 0);
    assert_eq!(copies(more, Planted::NONE), 1);
    assert_eq!(copies(more, Defect::PassivatedKept.into()), 0);
}
