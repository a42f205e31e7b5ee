//! The configurations with many concurrent events.

use super::*;

/// Passivations, concurrent with several other events.
#[test]
fn the_largest_scenarios_with_passivation_hold() {
    let table = [
        (
            Cfg {
                ops: 2,
                passivations: 2,
                crashes: 1,
                evicts: 1,
                live_every: 64,
                ..PASSIVATED
            },
            Medium,
        ),
        (
            Cfg {
                retries: 1,
                crashes: 1,
                evicts: 1,
                live_every: 64,
                ..PASSIVATED
            },
            Medium,
        ),
        (
            Cfg {
                retries: 1,
                passivations: 2,
                live_every: 64,
                ..PASSIVATED
            },
            Medium,
        ),
        (
            Cfg {
                clients: 2,
                crashes: 1,
                evicts: 1,
                live_every: 64,
                ..PASSIVATED
            },
            Medium,
        ),
        (
            Cfg {
                crashes: 1,
                evicts: 1,
                live_every: 64,
                init: joined_by(0).init,
                joiners: set(&[0]),
                joins: 1,
                ..PASSIVATED
            },
            Medium,
        ),
        (
            Cfg {
                backups: 2,
                init: set(&[0, 1, 2, 3]),
                ops: 2,
                live_every: 64,
                ..PASSIVATED
            },
            Medium,
        ),
        (
            Cfg {
                clients: 2,
                passivations: 2,
                reads: true,
                lease: true,
                live_every: 64,
                ..PASSIVATED
            },
            Medium,
        ),
        (
            Cfg {
                ops: 2,
                leaves: 1,
                evicts: 1,
                live_every: 64,
                ..PASSIVATED
            },
            Medium,
        ),
        (
            Cfg {
                ops: 2,
                crashes: 1,
                evicts: 1,
                slow_actor: true,
                slow_puts: true,
                live_every: 64,
                ..PASSIVATED
            },
            Medium,
        ),
        (
            Cfg {
                ops: 2,
                init: joined_by(1).init,
                joiners: set(&[1]),
                joins: 1,
                ..PASSIVATED
            },
            Medium,
        ),
        (
            Cfg {
                ops: 2,
                live_every: 64,
                init: joined_by(0).init,
                joiners: set(&[0]),
                joins: 1,
                ..PASSIVATED
            },
            Medium,
        ),
    ];
    all_hold(&table);
}

/// The configurations of the executable specification, and further ones for the real shard.
#[test]
fn the_largest_scenarios_hold() {
    let three = Cfg {
        slow_reports: false,
        ..THREE
    };
    let joined_by = |joiner| Cfg {
        slow_reports: false,
        ..joined_by(joiner)
    };
    let four = Cfg {
        init: set(&[0, 1, 2, 3]),
        ..three.clone()
    };
    let table = [
        (
            Cfg {
                retries: 1,
                ..three.clone()
            },
            Medium,
        ),
        (
            Cfg {
                ops: 2,
                reads: true,
                lease: true,
                ..three.clone()
            },
            Medium,
        ),
        (
            Cfg {
                slow_actor: true,
                slow_puts: true,
                ..three.clone()
            },
            Medium,
        ),
        (
            Cfg {
                slow_actor: true,
                clients: 1,
                retries: 1,
                ..three.clone()
            },
            Medium,
        ),
        (
            Cfg {
                slow_actor: true,
                slow_puts: true,
                clients: 1,
                ..joined_by(0)
            },
            Medium,
        ),
        (joined_by(0), Large),
        (joined_by(1), Large),
        (joined_by(2), Large),
        (
            Cfg {
                joiners: set(&[3]),
                joins: 1,
                ..three.clone()
            },
            Large,
        ),
        (
            Cfg {
                clients: 1,
                retries: 1,
                ..joined_by(0)
            },
            Large,
        ),
        (
            Cfg {
                reads: true,
                lease: true,
                ..joined_by(0)
            },
            Large,
        ),
        (
            Cfg {
                init: set(&[0, 1]),
                retries: 1,
                ..joined_by(2)
            },
            Large,
        ),
        (
            Cfg {
                init: set(&[1, 2]),
                retries: 1,
                ..joined_by(0)
            },
            Large,
        ),
        (
            Cfg {
                crashes: 2,
                evicts: 2,
                ..four.clone()
            },
            Large,
        ),
        (
            Cfg {
                clients: 1,
                leaves: 1,
                ..four.clone()
            },
            Medium,
        ),
        (
            Cfg {
                backups: 2,
                ..four.clone()
            },
            Large,
        ),
        (
            Cfg {
                backups: 2,
                evicts: 2,
                clients: 1,
                ..four.clone()
            },
            Medium,
        ),
        (
            Cfg {
                constrained: false,
                clients: 1,
                crashes: 2,
                evicts: 2,
                retries: 1,
                live_every: 0,
                ..four
            },
            Large,
        ),
    ];
    all_hold(&table);
}
