//! Tests that a shard revisits the lagging keys, and no others.

use crate::protocol::engine::Input;
use crate::protocol::engine::tests::*;

#[test]
fn what_was_acknowledged_is_not_looked_at_again() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    shard.acked("b@h", 1);
    assert_eq!(shard.engine.slots().inventory.lagging().names(), []);
    assert_eq!(shard.engine.slots().take_lagging(0), []);
}

#[test]
fn who_lags_again_in_the_tick_of_a_look_is_looked_at_again() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    let effects = shard.step(Input::Linked);
    assert_eq!(shard.copies_to("b@h", &effects).len(), 1);
    shard.acked("b@h", 1);
    shard.ask(2, request(2));
    shard.ran("two", Some("2"));
    shard.engine.audit().expect("it is listed");
    let effects = shard.step(Input::Linked);
    assert_eq!(shard.copies_to("b@h", &effects).len(), 1);
}

#[test]
fn a_write_is_put_again_when_that_write_is_old_not_when_the_key_lags_for_long() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    shard.step(Input::Tick);
    shard.ask(2, request(2));
    shard.ran("two", Some("2"));
    let mut again = Vec::new();
    for _ in 0..4 {
        let effects = shard.step(Input::Tick);
        again.push(shard.copies_to("b@h", &effects).len());
    }
    // The shard retransmits the state two ticks after the second write, and again two ticks later.
    assert_eq!(again, [0, 1, 0, 1]);
}

#[test]
fn what_the_lease_holds_back_is_answered_with_it_and_otherwise_after_a_while() {
    for input in [Input::Leased, Input::Tick] {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.leased = false;
        assert_eq!(answers(&shard.acked("b@h", 1)), []);
        shard.engine.audit().expect("it is listed");
        shard.leased = true;
        let mut answered = answers(&shard.step(input.clone()));
        if input == Input::Tick {
            assert_eq!(answered, []);
            answered = answers(&shard.step(input));
        }
        assert_eq!(answered.len(), 1);
        assert_eq!(shard.engine.slots().inventory.lagging().names(), []);
    }
}

#[test]
fn a_read_without_a_lease_is_answered_when_there_is_one() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    shard.acked("b@h", 1);
    shard.leased = false;
    shard.ask(2, request(2));
    assert_eq!(answers(&shard.ran("read", None)), []);
    shard.engine.audit().expect("it is listed");
    shard.leased = true;
    assert_eq!(answers(&shard.step(Input::Leased)).len(), 1);
}
