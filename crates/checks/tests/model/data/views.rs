//! Nodes that join, leave and are lost, also through a call that crashes them.

use super::*;

#[test]
fn a_joiner_becomes_the_home() {
    holds(
        &Cfg {
            clients: 1,
            ..joined_by(0)
        },
        166_793,
    );
}

#[test]
fn a_joiner_becomes_the_first_keeper() {
    holds(
        &Cfg {
            clients: 1,
            ..joined_by(1)
        },
        106_470,
    );
}

#[test]
fn a_joiner_comes_to_the_survivor_of_two() {
    holds(
        &Cfg {
            init: set(&[1, 2]),
            clients: 1,
            retries: 1,
            ..joined_by(0)
        },
        207_725,
    );
    holds(
        &Cfg {
            init: set(&[0, 1]),
            clients: 1,
            retries: 1,
            ..joined_by(2)
        },
        110_826,
    );
}

#[test]
fn a_leave_beside_an_eviction() {
    holds(
        &Cfg {
            clients: 1,
            retries: 1,
            leaves: 1,
            crashes: 0,
            ..THREE
        },
        141_702,
    );
}

#[test]
fn two_backups_survive_two_losses() {
    let four = set(&[0, 1, 2, 3]);
    holds(
        &Cfg {
            backups: 2,
            init: four,
            clients: 1,
            crashes: 2,
            ..THREE
        },
        65_585,
    );
}

#[test]
fn two_losses_one_after_the_other() {
    holds(
        &Cfg {
            init: set(&[0, 1, 2, 3]),
            clients: 1,
            crashes: 2,
            evicts: 2,
            ..THREE
        },
        35_116,
    );
}

#[test]
fn a_machine_with_two_nodes_is_lost() {
    holds(&TOGETHER, 11_349);
    let home_and_last = Cfg {
        together: set(&[0, 3]),
        ..TOGETHER
    };
    holds(&home_and_last, 10_521);
}

#[test]
fn more_losses_than_backups_break_nothing_but_the_promise_to_keep() {
    holds(
        &Cfg {
            constrained: false,
            ..THREE
        },
        39_763,
    );
}

#[test]
fn a_call_that_ends_its_node() {
    holds(&POISONED, 164);
    let beside_another = Cfg {
        clients: 2,
        ..POISONED
    };
    holds(&beside_another, 4_305);
}
