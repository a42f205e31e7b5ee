//! Fuzzes the protocol with thousands of messages that no correct node sends: truncated, mutated,
//! moved to other epochs, senders and keys, or generated. None may crash a node, make it exceed its
//! limits, or corrupt its accounting of pending requests.
//!
//! Each seed runs a cluster of state machines, whose valid traffic is the source of the hostile
//! messages. [`seeds`] says which seeds are run. A bug that a seed finds gets a unit test beside
//! its rule, since any change of a message changes the runs.

mod coverage;
mod disk;
mod membership;
mod mutate;
#[path = "../seeds/mod.rs"]
mod seeds;
mod shards;

use std::panic::{AssertUnwindSafe, catch_unwind};

use coverage::Coverage;
use statekeeper_harness::depth::at_depth;

/// The runs allocate for every message, which is faster with this allocator.
#[cfg(not(feature = "mimalloc"))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs `count` seeds, or those that the environment names. Returns their number.
fn for_seeds(count: u64, mut run: impl FnMut(u64)) -> u64 {
    let seeds = seeds::choose(count);
    for seed in seeds.clone() {
        if catch_unwind(AssertUnwindSafe(|| run(seed))).is_err() {
            panic!("replay: {}", seeds::replay_command(seed));
        }
    }
    seeds.end - seeds.start
}

#[test]
fn whatever_happens_what_waits_is_counted_and_in_the_end_released() {
    let mut coverage = Coverage::default();
    for_seeds(at_depth(50, 800, 6_000), |seed| {
        let mut world = shards::World::new(seed);
        for _ in 0..1_500 {
            world.random_step();
        }
        assert!(
            world.refused.is_empty(),
            "honest nodes are believed: {:?}",
            world.refused
        );
        world.recover();
        assert_eq!(world.is_released(), Ok(()), "{:?}", world.answers);
        for kind in ["reply", "overloaded", "unknown"] {
            assert!(world.answers.contains_key(kind), "no {kind} at all");
        }
        coverage.add_run(&world.coverage);
    });
    coverage.assert_complete();
}

#[test]
fn no_message_of_a_peer_crashes_a_shard_or_makes_it_hold_more_than_its_limit() {
    let mut refused = 0;
    let mut coverage = Coverage::default();
    let seeds = for_seeds(at_depth(10, 130, 1_200), |seed| {
        let mut world = shards::World::new(seed);
        for _ in 0..1_500 {
            world.random_step();
            if let Some(attack) = world.attack() {
                world.deliver_attack(&attack);
            }
        }
        refused += world.refused.values().sum::<u64>();
        coverage.add_run(&world.coverage);
    });
    coverage.assert_complete();
    assert!(refused > seeds, "hardly anything was refused");
}

#[test]
fn no_message_of_a_peer_ends_a_membership_or_makes_it_grow_without_bound() {
    let mut refused = 0;
    let seeds = for_seeds(at_depth(10, 75, 600), |seed| {
        let mut world = membership::World::new(seed);
        assert!(world.united(), "the cluster forms");
        assert_eq!(world.refused, 0, "honest nodes are believed");
        for _ in 0..300 {
            world.random_step();
            if let Some(attack) = world.attack() {
                world.deliver_attack(&attack);
            }
        }
        world.check_sizes();
        refused += world.refused;
    });
    assert!(refused > seeds, "hardly anything was refused");
}
