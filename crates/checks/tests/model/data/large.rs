//! The configurations with many concurrent events. Below `TEST_DEPTH=nightly`, only their first
//! states are visited.

use super::*;

/// Passivations, concurrent with several other events.
#[test]
fn everything_with_passivation_that_fits() {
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
            398_456,
        ),
        (
            Cfg {
                retries: 1,
                crashes: 1,
                evicts: 1,
                live_every: 64,
                ..PASSIVATED
            },
            120_087,
        ),
        (
            Cfg {
                retries: 1,
                passivations: 2,
                live_every: 64,
                ..PASSIVATED
            },
            23_228,
        ),
        (
            Cfg {
                clients: 2,
                crashes: 1,
                evicts: 1,
                live_every: 64,
                ..PASSIVATED
            },
            300_675,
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
            515_261,
        ),
        (
            Cfg {
                backups: 2,
                init: set(&[0, 1, 2, 3]),
                ops: 2,
                live_every: 64,
                ..PASSIVATED
            },
            186_994,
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
            37_082,
        ),
        (
            Cfg {
                ops: 2,
                leaves: 1,
                evicts: 1,
                live_every: 64,
                ..PASSIVATED
            },
            867_497,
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
            372_194,
        ),
        (
            Cfg {
                ops: 2,
                init: joined_by(1).init,
                joiners: set(&[1]),
                joins: 1,
                ..PASSIVATED
            },
            153_736,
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
            479_599,
        ),
    ];
    all_hold(&table, at_depth(FIRST / 4, FIRST, usize::MAX));
}

/// All configurations of the executable specification that fit into memory, and further ones for
/// the real shard.
#[test]
fn everything_that_fits() {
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
            573_284,
        ),
        (
            Cfg {
                ops: 2,
                reads: true,
                lease: true,
                ..three.clone()
            },
            345_209,
        ),
        (
            Cfg {
                slow_actor: true,
                slow_puts: true,
                ..three.clone()
            },
            121_538,
        ),
        (
            Cfg {
                slow_actor: true,
                clients: 1,
                retries: 1,
                ..three.clone()
            },
            36_319,
        ),
        (
            Cfg {
                slow_actor: true,
                slow_puts: true,
                clients: 1,
                ..joined_by(0)
            },
            410_676,
        ),
        (joined_by(0), 4_473_046),
        (joined_by(1), 3_483_914),
        (joined_by(2), 3_161_552),
        (
            Cfg {
                joiners: set(&[3]),
                joins: 1,
                ..three.clone()
            },
            2_779_825,
        ),
        (
            Cfg {
                clients: 1,
                retries: 1,
                ..joined_by(0)
            },
            2_534_029,
        ),
        (
            Cfg {
                reads: true,
                lease: true,
                ..joined_by(0)
            },
            2_883_147,
        ),
        (
            Cfg {
                init: set(&[0, 1]),
                retries: 1,
                ..joined_by(2)
            },
            3_477_604,
        ),
        (
            Cfg {
                init: set(&[1, 2]),
                retries: 1,
                ..joined_by(0)
            },
            5_914_787,
        ),
        (
            Cfg {
                crashes: 2,
                evicts: 2,
                ..four.clone()
            },
            1_663_496,
        ),
        (
            Cfg {
                clients: 1,
                leaves: 1,
                ..four.clone()
            },
            1_044_468,
        ),
        (
            Cfg {
                backups: 2,
                ..four.clone()
            },
            5_339_921,
        ),
        (
            Cfg {
                backups: 2,
                evicts: 2,
                clients: 1,
                ..four.clone()
            },
            458_757,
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
            5_951_934,
        ),
    ];
    all_hold(&table, at_depth(FIRST / 4, FIRST, usize::MAX));
}
