//! Actors that move to another member. A move may also be cancelled, by a timeout or by a view
//! change.

use super::*;

#[test]
fn an_actor_moves_while_it_is_called() {
    let table = [
        (MOVED, Small),
        (
            Cfg {
                ops: 1,
                retries: 1,
                ..MOVED
            },
            Small,
        ),
        (
            Cfg {
                framed: true,
                hints: true,
                ..MOVED
            },
            Small,
        ),
        (
            Cfg {
                frontends: set(&[0]),
                ..MOVED
            },
            Small,
        ),
        (
            Cfg {
                ops: 1,
                crashes: 1,
                evicts: 1,
                ..MOVED
            },
            Small,
        ),
    ];
    all_hold(&table);
}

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
            Medium,
        ),
        (
            Cfg {
                short: set(&[2]),
                headroom_changes: 1,
                ..moved
            },
            Medium,
        ),
        (
            Cfg {
                ops: 1,
                clients: 2,
                direct: true,
                slow_actor: true,
                ..MOVED
            },
            Medium,
        ),
    ];
    all_hold(&table);
}
