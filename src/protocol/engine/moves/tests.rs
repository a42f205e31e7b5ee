//! Tests how an actor moves, and when it stays.

use super::{DRAIN_TICKS, RESERVED_TICKS};
use crate::protocol::engine::tests::*;
use crate::protocol::engine::{Input, Msg};
use crate::protocol::types::Epoch;
use crate::protocol::view::View;

/// A view of a, b and c, which all support moves.
fn sharing(epoch: u64) -> View {
    let mut view = view(epoch, &["a@h", "b@h", "c@h"]);
    view.members
        .iter_mut()
        .for_each(|it| it.reports_load = true);
    view
}

/// The owner a, which is asked to move its actor to c before the keeper has the latest version.
fn draining(view: View) -> Fixture {
    let mut shard = Fixture::in_view("a@h", view, ranked(&["a@h", "b@h", "c@h"]));
    shard.ask(1, request(1));
    shard.ran("one", Some("1"));
    let (key, gen_, to) = (shard.key.clone(), Epoch(1), id("c@h"));
    shard.step(Input::Move { key, gen_, to });
    shard
}

#[test]
fn deferred_requests_follow_the_actor_once_it_is_backed_up() {
    let mut shard = draining(sharing(1));
    assert_eq!(shard.ask(2, request(2)), []);
    assert_eq!(shard.passivate(), []);
    shard.acked("b@h", 1);
    assert!(matches!(
        sent_to("c@h", &shard.passivate())[..],
        [Msg::Forward { .. }]
    ));
    assert_eq!(grants(&shard.claimed("b@h")), 0);
    assert_eq!(grants(&shard.claimed("c@h")), 1);
}

#[test]
fn an_actor_gets_its_deferred_requests_after_some_ticks_or_with_a_view() {
    let ticks = vec![Input::Tick; DRAIN_TICKS as usize];
    for inputs in [ticks, vec![Input::Install(sharing(2))]] {
        let mut shard = draining(sharing(1));
        shard.ask(2, request(2));
        let effects = Vec::from_iter(inputs.into_iter().flat_map(|it| shard.step(it)));
        assert_eq!(runs(&effects), 1);
        assert!(!shard.engine.is_moving(&shard.key));
    }
}

#[test]
fn a_reservation_expires() {
    let mut shard = draining(sharing(1));
    shard.acked("b@h", 1);
    shard.passivate();
    (0..RESERVED_TICKS).for_each(|_| drop(shard.step(Input::Tick)));
    assert_eq!(grants(&shard.claimed("b@h")), 1);
}

#[test]
fn nothing_moves_beside_a_member_of_an_earlier_release() {
    let mut view = sharing(1);
    view.members[1].reports_load = false;
    assert_eq!(runs(&draining(view).ask(2, request(2))), 1);
}
