//! Fuzzes the protocol with thousands of messages that no correct node sends: truncated, mutated,
//! moved to other epochs, senders and keys, or generated. None may crash a node, make it exceed its
//! limits, or corrupt its accounting of pending requests.
//!
//! Each seed runs a cluster of state machines, whose valid traffic is the source of the hostile
//! messages. `HOSTILE_SEED=17 cargo test --test rules hostile::` runs one seed. A bug that a seed
//! finds gets a unit test beside its rule, since any change of a message changes the runs.

mod membership;
mod mutate;
mod shards;

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use statekeeper_harness::depth::at_depth;

/// Runs seeds until the time is up, and at least a few, however slow the machine is.
fn for_seeds(what: &str, run: impl Fn(u64)) {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    if let Some(seed) = number("HOSTILE_SEED") {
        return run(seed);
    }
    let until = Instant::now() + Duration::from_secs(at_depth(1, 10, 600));
    let seeds_min = at_depth(5, 50, 50);
    let mut seeds = 0;
    for seed in 1.. {
        if catch_unwind(AssertUnwindSafe(|| run(seed))).is_err() {
            panic!(
                "{what}: seed {seed}; HOSTILE_SEED={seed} cargo test --test rules hostile::{what}"
            );
        }
        seeds += 1;
        if seeds >= seeds_min && Instant::now() >= until {
            break;
        }
    }
    eprintln!("{what}: {seeds} seeds");
}

#[test]
fn whatever_happens_what_waits_is_counted_and_in_the_end_released() {
    for_seeds("whatever_happens", |seed| {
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
    });
}

#[test]
fn no_message_of_a_peer_crashes_a_shard_or_makes_it_hold_more_than_its_limit() {
    let (refused, seeds) = (Cell::new(0), Cell::new(0));
    for_seeds("no_message_of_a_peer", |seed| {
        let mut world = shards::World::new(seed);
        for _ in 0..1_500 {
            world.random_step();
            if let Some(attack) = world.attack() {
                world.deliver_attack(&attack);
            }
        }
        refused.set(refused.get() + world.refused.values().sum::<u64>());
        seeds.set(seeds.get() + 1);
    });
    assert!(refused.get() > seeds.get(), "hardly anything was refused");
}

#[test]
fn no_message_of_a_peer_ends_a_membership_or_makes_it_grow_without_bound() {
    let (refused, seeds) = (Cell::new(0), Cell::new(0));
    for_seeds("no_message_of_a_peer_ends_a_membership", |seed| {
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
        refused.set(refused.get() + world.refused);
        seeds.set(seeds.get() + 1);
    });
    assert!(refused.get() > seeds.get(), "hardly anything was refused");
}
