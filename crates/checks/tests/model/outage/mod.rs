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

use statekeeper_protocol::defect::Planted;

use cluster::Step;
use node::named;
use search::Graph;
use statekeeper_harness::depth::at_depth;

/// How many states of the cluster `TEST_DEPTH=quick` explores.
const FIRST: usize = 30;

/// How many states of the cluster `TEST_DEPTH=merge` explores in a search that is too large to
/// finish.
const NEAREST: usize = 5_000;

/// The parameters of one search. Nodes are named by letters.
#[derive(Clone, Copy)]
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

/// Explores about `states_max` states of the cluster, and asserts that no promise is broken.
/// Returns the numbers of states if the search was exhaustive.
fn assert_holds(config: &Config, states_max: usize) -> Option<(usize, usize)> {
    let graph = Graph::explore(config, states_max);
    let states = graph
        .check()
        .unwrap_or_else(|(wrong, trace)| panic!("{wrong:?}: {trace}"));
    graph.is_complete.then_some(states)
}

/// Explores every state from `TEST_DEPTH=merge` on. Asserts the exact numbers of cluster and actor
/// states, and that none breaks a promise.
fn check(config: Config, states: (usize, usize)) {
    if let Some(found) = assert_holds(&config, at_depth(FIRST, usize::MAX, usize::MAX)) {
        assert_eq!(found, states);
    }
}

/// Explores the states that are nearest to the opening.
fn check_scenario(config: Config) {
    assert_holds(&config, at_depth(FIRST, NEAREST, 10 * NEAREST));
}

#[test]
fn only_keys_without_a_proof_wait_when_two_of_five_nodes_crash() {
    let config = Config {
        calls: 2,
        ..TWO_OF_FIVE
    };
    check(config, (441, 1_246_366));
}

#[test]
fn an_operator_abandons_only_the_keys_that_wait() {
    let config = Config {
        has_operator: true,
        ..TWO_OF_FIVE
    };
    check(config, (650, 334_827));
}

#[test]
fn a_deleted_actor_stays_deleted_when_the_stores_come_back() {
    let config = Config {
        renewals: 2,
        rankings: &["deab", "adeb"],
        ..TWO_OF_FIVE
    };
    check(config, (13_807, 2_967_334));
}

#[test]
fn a_newcomer_may_be_among_the_missing() {
    check(NEWCOMER, (1_733, 861_474));
}

#[test]
fn a_node_that_has_brought_its_store_back_may_crash_again() {
    let config = Config {
        crashes: 3,
        calls: 0,
        rankings: &["deab", "edab"],
        ..NEWCOMER
    };
    check(config, (22_220, 316_800));
}

#[test]
fn an_outage_outlasts_a_power_loss() {
    let config = Config {
        power_losses: 1,
        calls: 0,
        rankings: &["deab", "daeb"],
        ..TWO_OF_FIVE
    };
    check(config, (94_237, 814_415));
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
    check(config, (2_362, 22_234));
}

#[test]
fn a_third_node_may_crash_during_the_outage() {
    check_scenario(Config {
        fallible: "cde",
        crashes: 3,
        calls: 0,
        rankings: &["decab", "dceab", "cdeab", "deab"],
        ..TWO_OF_FIVE
    });
}

#[test]
fn an_outage_covers_the_keys_that_have_moved_to_a_newcomer() {
    check_scenario(THREE_OF_SEVEN);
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
    check_scenario(config);
}

/// Two barriers move a key to d and e, which crash before their stores have it.
#[test]
fn members_that_have_gone_earlier_may_have_the_only_durable_copies() {
    const OPENING: &[Step] = &[
        Step::Crash(named("f")),
        Step::Barrier,
        Step::Crash(named("g")),
        Step::Barrier,
        Step::Crash(named("de")),
    ];
    check_scenario(Config {
        initial_members: "abcdefg",
        fallible: "defg",
        crashes: 4,
        calls: 0,
        rankings: &["fgdeab"],
        opening: OPENING,
        ..TWO_OF_FIVE
    });
}

#[cfg(debug_assertions)]
mod defects;
