//! Requests under one loss: retries, several versions at once, frames, direct calls, reads,
//! frontends and hints.

use super::*;

#[test]
fn three_members_and_a_retry() {
    holds(
        &Cfg {
            clients: 1,
            retries: 1,
            live_every: 1,
            ..THREE
        },
        Small,
    );
}

#[test]
fn three_members_and_two_clients() {
    holds(
        &Cfg {
            live_every: 8,
            ..THREE
        },
        Small,
    );
}

#[test]
fn several_versions_under_way() {
    holds(
        &Cfg {
            slow_actor: true,
            ..THREE
        },
        Small,
    );
    holds(
        &Cfg {
            slow_puts: true,
            ..THREE
        },
        Small,
    );
    holds(
        &Cfg {
            slow_actor: true,
            slow_puts: true,
            crashes: 0,
            ..THREE
        },
        Small,
    );
}

/// The production peer queues and frames, with acknowledgements that arrive after the timeout.
#[test]
fn copies_in_frames() {
    let table = [
        (
            Cfg {
                framed: true,
                clients: 1,
                retries: 1,
                live_every: 8,
                ..THREE
            },
            Small,
        ),
        (
            Cfg {
                framed: true,
                slow_actor: true,
                ..THREE
            },
            Medium,
        ),
        (
            Cfg {
                framed: true,
                slow_puts: true,
                ..THREE
            },
            Medium,
        ),
        (
            Cfg {
                framed: true,
                frame_timeouts: 1,
                clients: 1,
                ops: 2,
                ..THREE
            },
            Medium,
        ),
        (
            Cfg {
                framed: true,
                clients: 1,
                crashes: 0,
                ..joined_by(0)
            },
            Medium,
        ),
        (
            Cfg {
                framed: true,
                ops: 2,
                crashes: 1,
                evicts: 1,
                live_every: 16,
                ..PASSIVATED
            },
            Medium,
        ),
    ];
    all_hold(&table);
}

#[test]
fn requests_that_go_past_the_shard() {
    holds(
        &Cfg {
            direct: true,
            slow_actor: true,
            ..THREE
        },
        Small,
    );
    holds(
        &Cfg {
            direct: true,
            slow_puts: true,
            clients: 1,
            retries: 1,
            ..THREE
        },
        Small,
    );
    holds(
        &Cfg {
            direct: true,
            slow_puts: true,
            reads: true,
            lease: true,
            ops: 2,
            crashes: 0,
            ..THREE
        },
        Medium,
    );
}

#[test]
fn reads_under_a_lease() {
    holds(
        &Cfg {
            ops: 2,
            reads: true,
            lease: true,
            crashes: 0,
            ..THREE
        },
        Small,
    );
}

/// In one case the home hosts the actor type, and in the other it does not.
#[test]
fn nodes_that_host_nothing_pass_requests_on() {
    for frontend in [0, 2] {
        holds(
            &Cfg {
                frontends: set(&[frontend]),
                clients: 1,
                retries: 1,
                live_every: 1,
                ..THREE
            },
            Small,
        );
    }
}

/// A hint may name a former owner, or a node that never was one. A request that follows it is still
/// answered once, and correctly.
#[test]
fn a_hint_may_be_wrong() {
    let table = [
        (
            Cfg {
                clients: 1,
                retries: 1,
                hints: true,
                live_every: 1,
                ..THREE
            },
            Small,
        ),
        (
            Cfg {
                hints: true,
                crashes: 0,
                ..THREE
            },
            Small,
        ),
        (
            Cfg {
                hints: true,
                ops: 2,
                ..PASSIVATED
            },
            Small,
        ),
        (
            Cfg {
                hints: true,
                clients: 1,
                crashes: 0,
                evicts: 0,
                ..joined_by(0)
            },
            Small,
        ),
        (
            Cfg {
                hints: true,
                clients: 1,
                crashes: 0,
                leaves: 1,
                evicts: 0,
                ..THREE
            },
            Small,
        ),
    ];
    all_hold(&table);
}

/// Requests reach the owner through each other node: its keeper, and the third one.
#[test]
fn replies_that_the_keeper_passes_on() {
    let passed_on = Cfg {
        short_replies: true,
        live_every: 8,
        ..THREE
    };
    let read_beside = Cfg {
        reads: true,
        lease: true,
        ..passed_on
    };
    holds(&passed_on, Small);
    holds(&read_beside, Small);
}
