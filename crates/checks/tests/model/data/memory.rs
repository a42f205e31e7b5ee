//! Members that lack memory. A keeper always accepts the empty first version of an actor, so a
//! write may succeed or wait.

use super::*;

/// One writer. The home is short of memory, so it may passivate the actor before the barrier.
const PRESSED: Cfg = Cfg {
    clients: 1,
    reads: false,
    short: 0b011,
    passivations: 1,
    ..DEGRADED
};

/// The node of that rank joins, and has headroom.
fn with_newcomer(rank: u8, cfg: Cfg) -> Cfg {
    let Cfg {
        init,
        joiners,
        joins,
        ..
    } = joined_by(rank);
    Cfg {
        init,
        joiners,
        joins,
        refusing: init,
        short: cfg.short & init,
        ..cfg
    }
}

#[test]
fn a_degraded_cluster_answers_reads_and_loses_nothing() {
    let one = Cfg {
        clients: 1,
        reads: false,
        ..DEGRADED
    };
    let table = [
        (
            Cfg {
                slow_actor: true,
                ..DEGRADED
            },
            Small,
        ),
        (
            Cfg {
                headroom_changes: 1,
                ..one.clone()
            },
            Small,
        ),
        (
            Cfg {
                full: 0b111,
                headroom_changes: 2,
                crashes: 0,
                ..one.clone()
            },
            Small,
        ),
        (
            Cfg {
                leaves: 1,
                crashes: 0,
                ..one.clone()
            },
            Small,
        ),
        (PRESSED, Small),
        (
            with_newcomer(
                0,
                Cfg {
                    crashes: 0,
                    ..one.clone()
                },
            ),
            Small,
        ),
        (
            Cfg {
                backups: 2,
                init: 0b1111,
                refusing: 0b1111,
                ..one
            },
            Small,
        ),
    ];
    all_hold(&table);
}

#[test]
fn memory_is_short_beside_other_events() {
    let degraded = Cfg {
        live_every: 64,
        ..DEGRADED
    };
    let pressed = Cfg {
        live_every: 64,
        ..PRESSED
    };
    let one = Cfg {
        clients: 1,
        reads: false,
        ..degraded.clone()
    };
    let table = [
        (
            Cfg {
                headroom_changes: 1,
                ..degraded.clone()
            },
            Medium,
        ),
        (
            Cfg {
                short: 0b011,
                passivations: 1,
                ..degraded.clone()
            },
            Medium,
        ),
        (
            Cfg {
                ops: 2,
                slow_reports: true,
                ..pressed.clone()
            },
            Medium,
        ),
        (with_newcomer(0, one.clone()), Medium),
        (with_newcomer(1, one), Medium),
        (
            with_newcomer(
                1,
                Cfg {
                    crashes: 0,
                    ..pressed
                },
            ),
            Medium,
        ),
        (
            Cfg {
                backups: 2,
                init: 0b1111,
                refusing: 0b1000,
                crashes: 0,
                ..degraded
            },
            Medium,
        ),
    ];
    all_hold(&table);
}
