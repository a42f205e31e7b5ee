//! Tests when the tombstone of a deleted actor is dropped.

use crate::protocol::defect::{Defect, Planted};
use crate::protocol::engine::tests::*;
use crate::protocol::engine::{Effect, Engine, Input, Msg, Ran};
use crate::protocol::types::Epoch;

/// The tombstone of a deleted actor: the reply to a request, and no state.
const TOMBSTONE: &str = "\0ring";

/// A shard that keeps a tombstone, and has installed the next view.
fn keeper_of_a_deleted_server() -> Fixture {
    let mut shard = Fixture::of("b@h");
    shard.hear("a@h", shard.hold(1, 7, TOMBSTONE));
    install_next(&mut shard);
    shard
}

/// Installs the next view, with the same members. Then a acknowledges the copy.
fn install_next(shard: &mut Fixture) -> Vec<Effect> {
    let next = shard.engine.epoch().0 + 1;
    let effects = shard.step(Input::Install(view(next, &["a@h", "b@h", "c@h"])));
    let key = shard.key.clone();
    let (gen_, ver) = (Epoch(1), 7);
    let acked = shard.hear("a@h", Msg::HoldAck { key, gen_, ver });
    effects.into_iter().chain(acked).collect()
}

fn done(clean: bool) -> Msg {
    Msg::Done { heard: true, clean }
}

/// Whether the `Done` of this shard reports that it is clean.
fn is_clean(effects: &[Effect]) -> bool {
    let done = sent_to("a@h", effects)
        .into_iter()
        .find_map(|msg| match msg {
            Msg::Done { clean, .. } => Some(*clean),
            _ => None,
        });
    done.expect("it is done")
}

fn erased(effects: &[Effect]) -> bool {
    let sent = sent_to("a@h", effects);
    sent.iter().any(|msg| matches!(msg, Msg::Erase { .. }))
}

#[test]
fn it_goes_when_two_barriers_in_a_row_were_complete() {
    let mut shard = keeper_of_a_deleted_server();
    assert!(
        !erased(&shard.done_by(&["a@h", "c@h"])),
        "one is not enough"
    );
    assert!(is_clean(&install_next(&mut shard)));
    assert!(!erased(&shard.hear("a@h", done(true))));
    assert!(
        erased(&shard.hear("c@h", done(true))),
        "the others are told"
    );
    assert_eq!(shard.engine.record(&shard.key), None);
}

#[test]
fn it_stays_while_a_member_may_have_an_older_copy_or_an_old_request() {
    let mut shard = keeper_of_a_deleted_server();
    shard.done_by(&["a@h", "c@h"]);
    install_next(&mut shard);
    shard.hear("a@h", done(false));
    assert!(!erased(&shard.hear("c@h", done(true))));
    assert!(shard.engine.record(&shard.key).is_some());
    // After two more views, the tombstone is dropped.
    install_next(&mut shard);
    shard.done_by(&["a@h", "c@h"]);
    install_next(&mut shard);
    assert!(erased(&shard.done_by(&["a@h", "c@h"])));
}

#[test]
fn it_stays_where_this_node_has_not_completed_the_barrier_before() {
    let mut shard = keeper_of_a_deleted_server();
    assert!(!is_clean(&install_next(&mut shard)));
    assert!(!erased(&shard.done_by(&["a@h", "c@h"])));
}

#[test]
fn a_node_that_waits_for_an_answer_from_an_earlier_view_says_so() {
    let mut shard = keeper_of_a_deleted_server();
    shard.done_by(&["a@h", "c@h"]);
    shard.key = ranked(&["c@h", "a@h", "b@h"]);
    shard.ask(1, request(1));
    let other = shard.key.clone();
    shard.key = ranked(&["a@h", "b@h", "c@h"]);
    // A request that has no answer when the next view is installed counts as old in the view after that.
    assert!(is_clean(&install_next(&mut shard)));
    shard.done_by(&["a@h", "c@h"]);
    let owner = id("c@h");
    shard.hear("c@h", Msg::OwnerIs { key: other, owner });
    install_next(&mut shard);
    shard.done_by(&["a@h", "c@h"]);
    assert!(!is_clean(&install_next(&mut shard)));
}

#[test]
fn only_the_version_that_is_meant_is_erased() {
    let mut shard = keeper_of_a_deleted_server();
    let erase = |shard: &Fixture, ver| Msg::Erase {
        key: shard.key.clone(),
        gen_: Epoch(1),
        ver,
    };
    shard.hear("a@h", erase(&shard, 6));
    assert!(shard.engine.record(&shard.key).is_some());
    shard.hear("a@h", erase(&shard, 7));
    assert_eq!(shard.engine.record(&shard.key), None);
    shard.hear("a@h", shard.hold(1, 7, "\x01state"));
    shard.hear("a@h", erase(&shard, 7));
    assert!(shard.engine.record(&shard.key).is_some(), "it has a state");
}

/// Installs the next view, which all members complete.
fn complete_next(shard: &mut Fixture) -> Vec<Effect> {
    install_next(shard);
    shard.done_by(&["a@h", "c@h"])
}

fn wait(shard: &mut Fixture, ticks: u64) -> bool {
    (0..ticks).fold(false, |wanted, _| {
        shard.step(Input::Tick);
        wanted | shard.engine.wants_view()
    })
}

#[test]
fn it_stays_as_long_as_clients_may_try_again_however_many_views_come() {
    let dropped_after = |planted: Planted| {
        let mut shard = Fixture::of("b@h");
        shard.engine = shard.engine.clone().with_tombstone_ticks(10);
        shard.engine.plant(planted);
        shard.hear("a@h", shard.hold(1, 7, TOMBSTONE));
        (0..20).find(|_| {
            wait(&mut shard, 1);
            erased(&complete_next(&mut shard))
        })
    };
    assert_eq!(dropped_after(Planted::NONE), Some(10));
    assert_eq!(dropped_after(Defect::TombstoneForgotten.into()), Some(1));
}

#[test]
fn a_shard_with_tombstones_wants_a_view_from_time_to_time() {
    let mut shard = Fixture::of("b@h");
    shard.engine = shard.engine.clone().with_tombstone_ticks(10);
    complete_next(&mut shard);
    assert!(!wait(&mut shard, 30), "there is none");
    shard.hear("a@h", shard.hold(1, 7, TOMBSTONE));
    complete_next(&mut shard);
    assert!(!wait(&mut shard, 9));
    assert!(wait(&mut shard, 1));
    assert!(erased(&complete_next(&mut shard)));
}

#[test]
fn a_node_that_serves_alone_drops_it_by_itself() {
    let view = view(1, &["a@h"]);
    let mut engine = Engine::new(id("a@h"), view, 0, PENDING_MAX, 0).with_tombstone_ticks(10);
    let (key, mut out) = (ranked(&["a@h"]), Vec::new());
    engine.ask(1, key.clone(), request(1), None, &mut out);
    let (gen_, ran) = (
        Epoch(1),
        Ran::Done {
            reply: data("yes"),
            data: Some(data(TOMBSTONE)),
        },
    );
    engine.handle(
        true,
        Input::Ran {
            key: key.clone(),
            gen_,
            ran,
        },
        &mut out,
    );
    engine.handle(
        true,
        Input::Passivate {
            key: key.clone(),
            gen_,
        },
        &mut out,
    );
    assert!(engine.record(&key).is_some());
    (0..19).for_each(|_| engine.handle(true, Input::Tick, &mut out));
    assert!(engine.record(&key).is_some());
    engine.handle(true, Input::Tick, &mut out);
    assert_eq!(engine.record(&key), None);
    // A client may know the versions of the deleted actor.
    engine.ask(2, key.clone(), request(2), None, &mut out);
    assert_eq!(engine.owned_state(&key).map(|(_, ver, _)| ver), Some(2));
}
