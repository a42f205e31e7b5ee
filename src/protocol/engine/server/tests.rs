//! Tests what happens to requests when their actor exits.

use crate::protocol::engine::Input;
use crate::protocol::engine::tests::*;
use crate::protocol::types::Epoch;

#[test]
fn a_server_that_ends_leaves_its_requests_to_its_successor() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    shard.ask(2, request(2));
    let key = shard.key.clone();
    let effects = shard.step(Input::Exited {
        key: key.clone(),
        gen_: Epoch(1),
        again: true,
    });
    assert_eq!(effects, []);
    assert_eq!(runs(&shard.ask(3, request(3))), 0);
    let effects = shard.step(Input::Restart {
        key,
        gen_: Epoch(1),
    });
    assert_eq!(starts(&effects), [&data("1")]);
    assert_eq!(runs(&effects), 2);
}

#[test]
fn a_server_that_ended_is_started_by_the_next_request() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    let effects = shard.step(Input::Exited {
        key: shard.key.clone(),
        gen_: Epoch(1),
        again: false,
    });
    assert_eq!(effects, []);
    assert_eq!(starts(&shard.ask(2, request(2))), [&data("1")]);
}

#[test]
fn a_server_that_ended_is_started_once_and_by_what_waits_for_it() {
    let mut shard = Fixture::owner_of_an_unacked_version();
    let (key, gen_, again) = (shard.key.clone(), Epoch(1), false);
    shard.step(Input::Exited {
        key: key.clone(),
        gen_,
        again,
    });
    assert_eq!(starts(&shard.ask(2, request(2))).len(), 1);
    assert_eq!(starts(&shard.ask(3, request(3))).len(), 0);
    let effects = shard.step(Input::Exited {
        key: key.clone(),
        gen_,
        again,
    });
    assert_eq!((starts(&effects).len(), runs(&effects)), (1, 2));
    assert_eq!(
        shard.step(Input::Restart {
            key: key.clone(),
            gen_
        }),
        []
    );
    shard.step(Input::Exited {
        key: key.clone(),
        gen_,
        again: true,
    });
    assert_eq!(
        shard.step(Input::Restart {
            key,
            gen_: Epoch(0)
        }),
        []
    );
}

#[test]
fn a_request_is_given_up_only_while_no_server_has_it() {
    for is_up in [true, false] {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.ask(2, request(2));
        let (key, gen_, again) = (shard.key.clone(), Epoch(1), true);
        let exited = Input::Exited {
            key: key.clone(),
            gen_,
            again,
        };
        let cancel = Input::Cancel {
            key: key.clone(),
            token: 2,
        };
        let steps = if is_up {
            [cancel, exited]
        } else {
            [exited, cancel]
        };
        for step in steps {
            shard.step(step);
        }
        let effects = shard.step(Input::Restart { key, gen_ });
        assert_eq!(runs(&effects), usize::from(is_up));
    }
}
