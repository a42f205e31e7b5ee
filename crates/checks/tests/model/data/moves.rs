//! Actors that move to another member. A move may also be cancelled, by a timeout or by a view
//! change.

use super::*;

#[test]
fn an_actor_moves_while_it_is_called() {
    let table = [
        (MOVED, 24_807),
        (
            Cfg {
                ops: 1,
                retries: 1,
                ..MOVED
            },
            25_457,
        ),
        (
            Cfg {
                framed: true,
                hints: true,
                ..MOVED
            },
            17_472,
        ),
        (
            Cfg {
                frontends: set(&[0]),
                ..MOVED
            },
            13_041,
        ),
        (
            Cfg {
                ops: 1,
                crashes: 1,
                evicts: 1,
                ..MOVED
            },
            11_820,
        ),
    ];
    all_hold(&table, at_depth(FIRST / 4, usize::MAX, usize::MAX));
}

/// Only `TEST_DEPTH=nightly` visits all states.
#[test]
fn an_actor_moves_beside_other_events() {
    let moved = Cfg {
        live_every: 64,
        ..MOVED
    };
    let table = [
        (
            Cfg {
                crashes: 1,
                evicts: 1,
                ..moved.clone()
            },
            408_068,
        ),
        (
            Cfg {
                short: set(&[2]),
                headroom_changes: 1,
                ..moved
            },
            78_480,
        ),
        (
            Cfg {
                ops: 1,
                clients: 2,
                direct: true,
                slow_actor: true,
                ..MOVED
            },
            91_703,
        ),
    ];
    all_hold(&table, at_depth(FIRST / 4, FIRST, usize::MAX));
}
