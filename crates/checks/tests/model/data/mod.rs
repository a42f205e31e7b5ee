//! The data protocol under every order of messages, crashes, evictions, joins and leaves: see
//! [`harness`].
//!
//! Each configuration asserts its number of states, so that neither the model nor a check can
//! shrink unnoticed. A change of the protocol updates the number in the same commit.
//! `TEST_DEPTH=quick` visits the first states of each configuration, and `merge` visits all states,
//! except in the largest configurations. `nightly` explores those in full too, in half an hour and
//! 6 GB of memory: `TEST_DEPTH=nightly cargo test --release --test rules model:: -- --nocapture
//! --test-threads 1`. A release build has no planted defects.
//!
//! An identity's number is its rank for the one key: 0 is the home. A joiner is a new or a
//! restarted process.
//!
//! This file has the search and the configurations that several subjects share. The tests are in
//! `model/data/`.

#[cfg(debug_assertions)]
mod defects;
pub(crate) mod harness;
mod large;
mod memory;
mod moves;
mod passivation;
mod requests;
mod views;

use std::collections::BTreeSet;
use std::time::Instant;

use crate::data::harness::checks::{ARRIVES, READABLE, arrives, is_readable, recovers};
use crate::data::harness::net::Set;
use crate::data::harness::world::{Action, Cfg, World};
use crate::search::{affordable, selected};
use statekeeper_harness::depth::at_depth;
use stateright::{Checker, Expectation, HasDiscoveries, Model, Path};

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

/// Four members, of which a call may crash two. One member hosts no actors, and forwards the call.
const POISONED: Cfg = Cfg {
    init: 0b1111,
    frontends: 0b1000,
    clients: 1,
    poison: true,
    crashes: 0,
    evicts: 2,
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

struct Explored {
    states: usize,
    violated: Option<(&'static str, Path<World, Action>)>,
    unreached: Vec<&'static str>,
}

/// How many states are visited of a configuration that is too large for the test depth; a quarter
/// of them at `TEST_DEPTH=quick`.
const FIRST: usize = 2_000;

/// The depth bound at `TEST_DEPTH=quick`: a state is visited only if fewer steps lead to it.
const STEPS: usize = 6;

/// Visits up to about `states_max` states of a configuration. Stops at the first violation of an
/// invariant that `counts` selects.
fn explore(cfg: &Cfg, states_max: usize, counts: impl Fn(&str) -> bool) -> Explored {
    let start = Instant::now();
    let is_quick = at_depth(states_max < usize::MAX, false, false);
    // The liveness check takes longer than everything else.
    let live_every = cfg.live_every * if is_quick { 8 } else { 1 };
    let cfg = Cfg {
        live_every,
        ..cfg.clone()
    };
    let of = |expectation: Expectation| -> BTreeSet<&'static str> {
        cfg.properties()
            .iter()
            .filter(|p| p.expectation == expectation)
            .map(|p| p.name)
            .collect()
    };
    let (mut invariants, goals) = (of(Expectation::Always), of(Expectation::Sometimes));
    invariants.retain(|invariant| counts(invariant));
    let checker = cfg
        .clone()
        .checker()
        .threads(1)
        .target_state_count(states_max)
        .target_max_depth(if is_quick { STEPS } else { usize::MAX })
        .finish_when(HasDiscoveries::AnyOf(invariants.clone()))
        .spawn_bfs()
        .join();
    let found = checker.discoveries();
    let states = checker.unique_state_count();
    println!(
        "{states} states, {} steps, {:.1} s: {cfg:?}",
        checker.state_count(),
        start.elapsed().as_secs_f32()
    );
    Explored {
        states,
        unreached: goals
            .into_iter()
            .filter(|goal| !found.contains_key(goal))
            .collect(),
        violated: found
            .into_iter()
            .find(|(check, _)| invariants.contains(check)),
    }
}

/// Asserts that every state of the configuration keeps every invariant, and that there are exactly
/// `states` states.
fn holds(cfg: &Cfg, states: usize) {
    holds_within(cfg, states, at_depth(FIRST / 4, usize::MAX, usize::MAX));
}

/// Asserts that the visited states keep every invariant. If all states are visited, also asserts
/// their number.
fn holds_within(cfg: &Cfg, states: usize, states_max: usize) {
    let states_max = affordable(states, states_max);
    let explored = explore(cfg, states_max, |_| true);
    if let Some((check, path)) = explored.violated {
        let last = path.last_state().clone();
        path.into_actions()
            .iter()
            .for_each(|action| println!("   {action:?}"));
        let closure = match check {
            READABLE => is_readable,
            ARRIVES => arrives,
            _ => recovers,
        };
        println!("{last:?}\n{:?}", closure(cfg, &last));
        panic!("violated: {check}");
    }
    if states_max < usize::MAX {
        return;
    }
    assert_eq!(
        explored.unreached,
        Vec::<&str>::new(),
        "these never happen, so the model is empty"
    );
    assert_eq!(explored.states, states, "the number of states changed");
}

/// The same for the [`selected`] configurations of the table.
fn all_hold(table: &[(Cfg, usize)], states_max: usize) {
    for (cfg, states) in selected(table) {
        holds_within(cfg, *states, states_max);
    }
}
