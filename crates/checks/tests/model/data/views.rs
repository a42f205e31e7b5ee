//! Nodes that join, leave and are lost, also through a call that crashes them.

use super::*;

#[test]
fn a_joiner_becomes_the_home() {
    holds(
        &Cfg {
            clients: 1,
            ..joined_by(0)
        },
        Medium,
    );
}

#[test]
fn a_joiner_becomes_the_first_keeper() {
    holds(
        &Cfg {
            clients: 1,
            ..joined_by(1)
        },
        Small,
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
        Medium,
    );
    holds(
        &Cfg {
            init: set(&[0, 1]),
            clients: 1,
            retries: 1,
            ..joined_by(2)
        },
        Small,
    );
}

/// Offers and their answers are lost, duplicated and reordered, across up to two new views.
#[test]
fn repair_offers_a_large_record_first() {
    let offered = Cfg {
        offers: true,
        clients: 1,
        live_every: 16,
        ..THREE
    };
    let joined = Cfg {
        offers: true,
        clients: 1,
        ..joined_by(0)
    };
    all_hold(&[
        (
            Cfg {
                retries: 1,
                ..offered
            },
            Small,
        ),
        (
            Cfg {
                passivations: 1,
                ..offered
            },
            Small,
        ),
        (
            Cfg {
                leaves: 1,
                crashes: 0,
                ..offered
            },
            Small,
        ),
        (
            Cfg {
                passivations: 1,
                evicts: 0,
                ..joined
            },
            Small,
        ),
        (joined, Medium),
    ]);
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
        Small,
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
        Small,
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
        Small,
    );
}

#[test]
fn a_machine_with_two_nodes_is_lost() {
    holds(&TOGETHER, Small);
    let home_and_last = Cfg {
        together: set(&[0, 3]),
        ..TOGETHER
    };
    holds(&home_and_last, Small);
}

#[test]
fn more_losses_than_backups_break_nothing_but_the_promise_to_keep() {
    holds(
        &Cfg {
            constrained: false,
            ..THREE
        },
        Small,
    );
}

#[test]
fn a_call_that_ends_its_node() {
    holds(&POISONED, Small);
    let beside_another = Cfg {
        clients: 2,
        ..POISONED
    };
    holds(&beside_another, Small);
}
