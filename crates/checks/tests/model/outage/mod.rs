//! Outages, model-checked: when more members are missing than the backups cover, a key is either
//! served with its latest version or waits.
//!
//! There are up to seven nodes with disks, and one backup. The search follows one actor for each
//! place that the failing nodes can have in the ranking of a key. It checks these promises:
//!
//! - No client reads a state that is older than an acknowledged one, `init` does not run for an
//!   actor that has a state, and no deleted actor comes back. The only exception is an actor that
//!   waited when an operator accepted the loss.
//! - An actor whose owner or whose witnesses are left does not wait.
//! - When all stores come back, every key is served again and the alarm ends, without an operator.
//!
//! | shipped | abstract |
//! | --- | --- |
//! | `Proof`, `Placement` | the engine, with owners, keepers, passivation, the barrier and tombstones: `actor.rs` |
//! | `Outage`, `View`, `open_outage` | `CopyTracker`, `Losses::judge`, `Outages::next_view` and `ColdStart::next_view`, reimplemented in `cluster.rs` |
//! | `RecoveryPlan`, with the view that it restores | the agreement and the barrier, which take one step each |
//! | `Durability` on each node, with its manifests, sync rounds and GC | the store and its previous stores: `node.rs` |
//!
//! The tests in `src/membership/recovery/outages.rs` and `src/engine/epoch/proof.rs`
//! run the shipped membership and engine.
//!
//! Each change is durable when it is acknowledged, so the last second loses nothing. The copies
//! that a barrier or a passivation makes reach the stores after an arbitrary delay. All members
//! write their stores in the same step.
//!
//! The model has no second backup, no sites, no leaves, and no full, damaged or lost stores. No
//! barrier is complete on some members only. An operator's `forget` and the option that abandons
//! stores do to the keys what `Accept` does, so they have no steps.

mod actor;
mod cluster;
mod node;
mod search;

use std::time::Instant;

use statekeeper_protocol::defect::Planted;

use crate::search::{STATES_MAX, assert_reached, report};
use cluster::Step;
use node::named;
use search::Graph;
use search::Situation::{self, *};
use statekeeper_harness::depth::at_depth;

/// How many states of the cluster `TEST_DEPTH=quick` explores.
const FIRST: usize = 30;

/// How many states of the cluster `TEST_DEPTH=merge` explores in a search that is too large to
/// finish.
const NEAREST: usize = 5_000;

/// The parameters of one search. Nodes are named by letters.
#[derive(Clone, Copy, Debug)]
struct Config {
    initial_members: &'static str,
    /// The other nodes that may join.
    newcomers: &'static str,
    /// The nodes that may crash, one or two at a time. Each may come back at any time, or never.
    fallible: &'static str,
    crashes: u32,
    /// The cluster takes these steps first. The actors get their calls in between.
    opening: &'static [Step],
    /// How often all nodes may lose power.
    power_losses: u32,
    /// How many views may be installed only so that tombstones can be dropped.
    renewals: u32,
    has_operator: bool,
    /// The prefixes of the keys' rankings. Symmetric nodes appear in only one order.
    rankings: &'static [&'static str],
    /// How often each actor may be changed or deleted.
    calls: u8,
    planted: Planted,
}

/// Two of five nodes crash, together or one after the other.
const TWO_OF_FIVE: Config = Config {
    initial_members: "abcde",
    newcomers: "",
    fallible: "de",
    crashes: 2,
    opening: &[],
    power_losses: 0,
    renewals: 0,
    has_operator: false,
    rankings: &["deab", "daeb", "adeb", "dab", "adb", "ab"],
    calls: 1,
    planted: Planted::NONE,
};

/// The fifth node has just joined, or has yet to.
const NEWCOMER: Config = Config {
    initial_members: "abcd",
    newcomers: "e",
    rankings: &["deab", "edab", "daeb", "eadb", "adeb", "aedb"],
    ..TWO_OF_FIVE
};

/// The seventh node has joined, and the barrier is not complete. The view before has more missing
/// members than backups, too.
const THREE_OF_SEVEN: Config = Config {
    initial_members: "abcdef",
    newcomers: "g",
    fallible: "efg",
    crashes: 3,
    rankings: &["gaef", "egfa"],
    opening: &[Step::Join(6), Step::Write],
    ..TWO_OF_FIVE
};

/// The newcomer and d crash before the stores have the copies of their view. Then the newcomer
/// comes back.
const NEWCOMER_IS_BACK: &[Step] = &[
    Step::Join(4),
    Step::Write,
    Step::Barrier,
    Step::Crash(named("de")),
    Step::Barrier,
    Step::Write,
    Step::Merge(named("e")),
];

/// Asserts that no promise is broken, and that these situations occur. Without a bound, it visits
/// all states of the cluster.
fn assert_holds(config: &Config, situations: &[Situation], bound: Option<usize>) {
    let start = Instant::now();
    let graph = Graph::explore(config, bound.unwrap_or(STATES_MAX));
    let reached = graph
        .check()
        .unwrap_or_else(|(wrong, trace)| panic!("{wrong:?}: {trace}"));
    report(graph.states(), graph.is_complete, start, config);
    assert!(graph.is_complete || bound.is_some(), "too many states");
    let unreached = situations
        .iter()
        .filter(|situation| !reached.contains(situation));
    assert_reached(&Vec::from_iter(unreached));
}

/// Explores every state from `TEST_DEPTH=merge` on.
fn check(config: Config, situations: &[Situation]) {
    assert_holds(&config, situations, at_depth(Some(FIRST), None, None));
}

/// Explores the states that are nearest to the opening.
fn check_scenario(config: Config, situations: &[Situation]) {
    assert_holds(
        &config,
        situations,
        Some(at_depth(FIRST, NEAREST, 10 * NEAREST)),
    );
}

#[test]
fn only_keys_without_a_proof_wait_when_two_of_five_nodes_crash() {
    let config = Config {
        calls: 2,
        ..TWO_OF_FIVE
    };
    check(config, &[KeyWaits, KeyServed, StoresReturn, Ends]);
}

#[test]
fn an_operator_abandons_only_the_keys_that_wait() {
    let config = Config {
        has_operator: true,
        ..TWO_OF_FIVE
    };
    check(config, &[KeyWaits, KeyServed, LossAccepted]);
}

#[test]
fn a_deleted_actor_stays_deleted_when_the_stores_come_back() {
    let config = Config {
        renewals: 2,
        rankings: &["deab", "adeb"],
        ..TWO_OF_FIVE
    };
    check(
        config,
        &[KeyWaits, DeletionServed, Renewal, StoresReturn, Ends],
    );
}

#[test]
fn a_newcomer_may_be_among_the_missing() {
    check(NEWCOMER, &[KeyWaits, KeyServed, StoresReturn, Ends]);
}

#[test]
fn a_node_that_has_brought_its_store_back_may_crash_again() {
    let config = Config {
        crashes: 3,
        calls: 0,
        rankings: &["deab", "edab"],
        ..NEWCOMER
    };
    check(config, &[KeyWaits, FurtherCrash, StoresReturn, Ends]);
}

#[test]
fn an_outage_outlasts_a_power_loss() {
    let config = Config {
        power_losses: 1,
        calls: 0,
        rankings: &["deab", "daeb"],
        ..TWO_OF_FIVE
    };
    check(config, &[KeyWaits, PowerLoss, StoresReturn, Ends]);
}

#[test]
fn a_store_that_lacks_copies_does_not_stand_in_after_a_power_loss() {
    let config = Config {
        power_losses: 1,
        calls: 0,
        rankings: &["deab", "edab"],
        opening: NEWCOMER_IS_BACK,
        ..NEWCOMER
    };
    check(config, &[KeyWaits, PowerLoss, StoresReturn, Ends]);
}

#[test]
fn a_third_node_may_crash_during_the_outage() {
    let config = Config {
        fallible: "cde",
        crashes: 3,
        calls: 0,
        rankings: &["decab", "dceab", "cdeab", "deab"],
        ..TWO_OF_FIVE
    };
    check_scenario(config, &[KeyWaits, FurtherCrash]);
}

#[test]
fn an_outage_covers_the_keys_that_have_moved_to_a_newcomer() {
    check_scenario(THREE_OF_SEVEN, &[KeyWaits, KeyServed, StoresReturn, Ends]);
}

#[test]
fn a_second_outage_may_follow_the_first() {
    let config = Config {
        initial_members: "abcdefg",
        fallible: "defg",
        crashes: 4,
        calls: 0,
        rankings: &["fgdeab", "defgab", "dfaegb", "fdgeab"],
        opening: const { &[Step::Crash(named("fg"))] },
        ..TWO_OF_FIVE
    };
    check_scenario(config, &[KeyWaits, SecondOutage]);
}

/// Two barriers move a key to d and e, which crash before their stores have it. No outage covers
/// that, so the whole cluster waits.
#[test]
fn members_that_have_gone_earlier_may_have_the_only_durable_copies() {
    const OPENING: &[Step] = &[
        Step::Crash(named("f")),
        Step::Barrier,
        Step::Crash(named("g")),
        Step::Barrier,
        Step::Crash(named("de")),
    ];
    let config = Config {
        initial_members: "abcdefg",
        fallible: "defg",
        crashes: 4,
        calls: 0,
        rankings: &["fgdeab"],
        opening: OPENING,
        ..TWO_OF_FIVE
    };
    check_scenario(config, &[ClusterWaits]);
}

#[cfg(debug_assertions)]
mod defects;
