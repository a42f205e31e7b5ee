//! Passivated actors, and deleted ones.

use super::*;

#[test]
fn a_passivated_actor_is_called_again() {
    holds(
        &Cfg {
            retries: 1,
            ..PASSIVATED
        },
        Small,
    );
    holds(
        &Cfg {
            ops: 2,
            slow_actor: true,
            slow_puts: true,
            ..PASSIVATED
        },
        Small,
    );
    holds(
        &Cfg {
            clients: 2,
            reads: true,
            lease: true,
            ..PASSIVATED
        },
        Small,
    );
}

#[test]
fn an_actor_is_passivated_twice_in_one_epoch() {
    holds(
        &Cfg {
            passivations: 2,
            ops: 2,
            live_every: 4,
            ..PASSIVATED
        },
        Small,
    );
}

#[test]
fn an_actor_is_passivated_during_a_loss() {
    holds(
        &Cfg {
            ops: 2,
            crashes: 1,
            evicts: 1,
            live_every: 4,
            ..PASSIVATED
        },
        Medium,
    );
    holds(
        &Cfg {
            retries: 1,
            evicts: 1,
            live_every: 16,
            ..PASSIVATED
        },
        Medium,
    );
}

#[test]
fn an_actor_with_two_backups_is_passivated() {
    holds(
        &Cfg {
            backups: 2,
            init: set(&[0, 1, 2, 3]),
            crashes: 1,
            ..PASSIVATED
        },
        Small,
    );
}

#[test]
fn an_actor_is_passivated_during_a_join_or_a_leave() {
    holds(
        &Cfg {
            live_every: 1,
            init: joined_by(0).init,
            joiners: set(&[0]),
            joins: 1,
            ..PASSIVATED
        },
        Small,
    );
    holds(
        &Cfg {
            ops: 2,
            leaves: 1,
            live_every: 16,
            ..PASSIVATED
        },
        Medium,
    );
}

/// A deleted actor is passivated like any other, and its tombstone is gone two views later.
#[test]
fn a_deleted_actor_is_forgotten() {
    const DELETED: Cfg = Cfg {
        ops: 2,
        deletes: true,
        live_every: 16,
        ..PASSIVATED
    };
    holds(
        &Cfg {
            leaves: 1,
            ..DELETED
        },
        Medium,
    );
    holds(
        &Cfg {
            crashes: 1,
            evicts: 1,
            ..DELETED
        },
        Medium,
    );
}
