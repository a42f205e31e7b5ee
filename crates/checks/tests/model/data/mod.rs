//! The data protocol under every order of messages, crashes, evictions, joins and leaves: see
//! [`harness`].
//!
//! Each configuration must reach the [`harness::situations`] that its parameters call for.
//!
//! An identity's number is its rank for the one key: 0 is the home. A joiner is a new or a
//! restarted process.
//!
//! This file has the configurations that several subjects share.

#[cfg(debug_assertions)]
mod defects;
pub(crate) mod harness;
mod large;
mod memory;
mod moves;
mod passivation;
mod refresh;
mod requests;
mod views;

use crate::data::harness::net::Set;
use crate::data::harness::world::Cfg;
use crate::search::Size::{self, Large, Medium, Small};
use crate::search::{check, selected};

/// Members 0, 1 and 2; two clients with one operation each; one crash and one eviction.
const THREE: Cfg = Cfg::BASE;

/// Four members, of which two share a machine, which is lost.
const TOGETHER: Cfg = Cfg {
    init: 0b1111,
    together: 0b0011,
    clients: 1,
    crashes: 2,
    ..THREE
};

/// One client, whose actor may be passivated whenever it is idle.
const PASSIVATED: Cfg = Cfg {
    clients: 1,
    passivations: 1,
    crashes: 0,
    evicts: 0,
    live_every: 1,
    ..THREE
};

/// One client with two operations, whose actor may move.
const MOVED: Cfg = Cfg {
    ops: 2,
    moves: 1,
    live_every: 16,
    ..PASSIVATED
};

/// A writer and a reader. All members refuse copies; one is evicted, and one crashes.
const DEGRADED: Cfg = Cfg {
    refusing: 0b111,
    reads: true,
    lease: true,
    slow_reports: false,
    live_every: 16,
    ..THREE
};

/// Five members, of which a call may crash three. One hosts no actors, and forwards the call.
const POISONED: Cfg = Cfg {
    init: 0b11111,
    frontends: 0b10000,
    slow_actor: true,
    clients: 1,
    poison: true,
    crashes: 0,
    evicts: 3,
    slow_reports: false,
    // The call would crash nodes in the liveness closure, too.
    live_every: 0,
    ..THREE
};

fn set(members: &[u8]) -> Set {
    members.iter().map(|n| 1 << n).sum()
}

/// Three members, of which some are evicted, and a fourth node that joins or replaces.
fn joined_by(joiner: u8) -> Cfg {
    let all = set(&[0, 1, 2, 3]);
    Cfg {
        init: all & !set(&[joiner]),
        joiners: set(&[joiner]),
        joins: 1,
        ..THREE
    }
}

/// Asserts that the configuration keeps every invariant, and reaches its situations.
fn holds(cfg: &Cfg, size: Size) {
    check(cfg.clone(), size);
}

/// The same for the [`selected`] configurations of the table.
fn all_hold(table: &[(Cfg, Size)]) {
    for (cfg, size) in selected(table) {
        holds(cfg, *size);
    }
}
