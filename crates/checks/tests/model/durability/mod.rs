//! Durability, model-checked: what was durable comes back, what was deleted does not, versions
//! grow, and the nodes can always serve again.
//!
//! There are three nodes, and one actor, x, with one or two backups. x lives on the first members
//! of a view. It changes once, or is deleted. Each disk may lag arbitrarily.
//!
//! | shipped | abstract |
//! | --- | --- |
//! | `Durability` on each node, with its checkpoints, sync rounds, GC and durable replies | the memory, the store and the writer: `node.rs` |
//! | `Manifest`, `Checkpoint::written` | the agreement, the barrier, admission and tombstones: one step each in `views.rs` |
//! | `RecoveryPlan`, with the view that it restores | `Losses::judge`, `Members::admit` and `ColdStart::next_view`, reimplemented in `views.rs` |
//! | `View`, and the jumps of `Epoch` | pings, which arrive at once |
//!
//! A checkpoint is atomic. An operator forgets only nodes whose machines or stores are gone, and
//! accepts a loss only if a store was harmed or a disk is full. In every other case the nodes must
//! recover by themselves.
//!
//! Unless a loss is reported, x comes back as it was promised. After a loss, the latest version in
//! any store of the members comes back, including previous and outdated stores. A node deletes a
//! previous store only when the working disks have all copies.
//!
//! The model has no fourth node, no sites, no nodes without stores, no compaction and no graceful
//! shutdowns. It has no damaged stores, and three nodes cannot have an outage: see
//! `model/outage/mod.rs`. Two views of three nodes cannot both serve, so it says nothing about two
//! clusters. One of two members cannot know whether the other has continued with a newcomer; no
//! search has enough faults for that scenario.

mod fingerprint;
mod node;
mod promise;
mod search;
mod situations;
mod views;
mod world;

use std::time::Instant;

use statekeeper_harness::depth::at_depth;
use statekeeper_protocol::defect::Planted;

use crate::search::Size::{self, Large, Medium, Small};
use crate::search::{Order, STATES_MAX, VIOLATION_STATES_MAX, assert_reached, report};
use search::search;
use situations::*;
use world::{Fault, Step};

/// The parameters of one search. In each search, all nodes may lose power.
#[derive(Clone, Copy, Debug)]
struct Config {
    /// The maximum number of faults, including those of the opening.
    faults: u8,
    /// The search begins after these steps.
    opening: &'static [Step],
    backups: u32,
    /// The cluster begins without a. When a joins, x moves from c to a.
    a_joins: bool,
    changes: bool,
    /// The change deletes x.
    deletes: bool,
    /// The change is a durable call.
    is_durable: bool,
    /// The durable call needs no sync round if its view is the base.
    is_by_copies: bool,
    kills: bool,
    /// A running member may be evicted.
    evicts: bool,
    /// Stores may be lost, and one machine may be lost permanently.
    loses: bool,
    /// Disks may be full, and are marked failed.
    fills: bool,
    /// Such disks hang instead: they do not even record that a checkpoint has failed.
    hangs: bool,
    /// The store of a may be replaced by an old copy.
    has_copies: bool,
    /// A lagging disk may write other actors before x.
    has_others: bool,
    /// After a timeout, the nodes may continue without one member if they have enough stores.
    has_timeout: bool,
    /// A later jump of the epoch goes further than an earlier one, as it does when the clock
    /// decides.
    has_clock: bool,
    /// The nodes refuse to continue after a possible loss.
    refuses: bool,
    planted: Planted,
}

const STILL: Config = Config {
    faults: 2,
    opening: &[],
    backups: 1,
    a_joins: false,
    changes: false,
    deletes: false,
    is_durable: false,
    is_by_copies: false,
    kills: false,
    evicts: false,
    loses: false,
    fills: false,
    hangs: false,
    has_copies: false,
    has_others: false,
    has_timeout: false,
    has_clock: false,
    refuses: true,
    planted: Planted::NONE,
};

const CHANGE: Config = Config {
    changes: true,
    ..STILL
};
const KILLS: Config = Config {
    kills: true,
    ..CHANGE
};
const CONTINUE: Config = Config {
    refuses: false,
    ..KILLS
};
const DELETION: Config = Config {
    deletes: true,
    ..KILLS
};
const MOVE: Config = Config {
    a_joins: true,
    ..CHANGE
};
const MOVE_AND_DELETION: Config = Config {
    deletes: true,
    ..MOVE
};
const MOVE_AND_LOSS: Config = Config {
    loses: true,
    has_timeout: true,
    ..MOVE
};
const MOVE_AND_FULL_DISK: Config = Config {
    fills: true,
    ..MOVE
};
const MOVE_AND_HANGING_DISK: Config = Config {
    hangs: true,
    ..MOVE_AND_FULL_DISK
};
const LOSSES: Config = Config {
    faults: 3,
    loses: true,
    ..CHANGE
};
const OLD_COPY: Config = Config {
    has_copies: true,
    ..LOSSES
};
/// The disk of a is full, and b stops. Both stores miss the view in which x changes.
const GONE_ON: Config = Config {
    faults: 3,
    opening: &[
        Step::Fault(Fault::FillDisk(0)),
        Step::Fault(Fault::Kill(1)),
        Step::VoteOutTheDead,
        Step::Barrier,
        Step::Change(0),
        Step::WriteAll,
        Step::Fault(Fault::PowerLoss),
    ],
    fills: true,
    has_timeout: true,
    ..KILLS
};
/// The GC epoch has passed a copy of the store of a. An operator puts the copy back after a power
/// loss, and the store of b may be lost.
const OUTDATED: Config = Config {
    faults: 4,
    opening: &[
        Step::CopyStore,
        Step::Fault(Fault::PowerLoss),
        Step::Restore(world::ALL),
        Step::Barrier,
        Step::WriteAll,
        Step::Fault(Fault::PowerLoss),
        Step::Fault(Fault::PutCopyBack),
    ],
    changes: false,
    refuses: false,
    ..OLD_COPY
};
/// With two backups, x changes in a view without a. Both its disks have the change, but neither has
/// recorded that view as the base. Then the power fails, and the store of b is lost.
const SMALL_VIEW: Config = Config {
    faults: 5,
    opening: &[
        Step::Fault(Fault::Kill(0)),
        Step::VoteOutTheDead,
        Step::Barrier,
        Step::Change(1),
        Step::Write(1),
        Step::Write(2),
        Step::Fault(Fault::PowerLoss),
        Step::Fault(Fault::LoseStore(1)),
    ],
    backups: 2,
    kills: true,
    ..LOSSES
};
/// The same, but that view has become the base. The store of a does not know that.
const SMALL_BASE: Config = Config {
    opening: &[
        Step::Fault(Fault::Kill(0)),
        Step::VoteOutTheDead,
        Step::Barrier,
        Step::Change(1),
        Step::WriteAll,
        Step::Fault(Fault::PowerLoss),
        Step::Fault(Fault::LoseStore(1)),
    ],
    ..SMALL_VIEW
};
const DURABLE: Config = Config {
    is_durable: true,
    loses: true,
    ..CHANGE
};
const BY_COPIES: Config = Config {
    is_by_copies: true,
    ..DURABLE
};
/// x has just moved to the newcomer a, and the disk of c has not recorded that view.
const BY_COPIES_OF_A_NEWCOMER: Config = Config {
    faults: 3,
    a_joins: true,
    opening: &[Step::Join(0), Step::Barrier],
    ..BY_COPIES
};

/// Asserts that no promise is broken, and that these situations occur. Without a bound, it visits
/// all states.
fn assert_holds(config: &Config, situations: &[&'static str], order: Order, bound: Option<usize>) {
    let start = Instant::now();
    let situations = [situations, &[RECOVERS]].concat();
    let outcome = search(config, &situations, order, bound.unwrap_or(STATES_MAX));
    if let Some(found) = outcome.failure {
        let shortest = search(config, &[], Order::BreadthFirst, VIOLATION_STATES_MAX).failure;
        let (wrong, trace) = shortest.unwrap_or(found);
        panic!("{wrong:?}:\n{trace}");
    }
    report(outcome.states, outcome.is_complete, start, config);
    assert!(outcome.is_complete || bound.is_some(), "too many states");
    assert_reached(&outcome.unreached);
}

fn check(config: Config, situations: &[&'static str], size: Size) {
    let bound = (!size.is_exhaustive()).then(|| at_depth(1_000, 5_000, 2_000_000));
    assert_holds(&config, situations, Order::DepthFirst, bound);
}

#[test]
fn nothing_is_lost_when_nodes_are_killed_or_voted_out() {
    check(
        Config {
            evicts: true,
            ..KILLS
        },
        &[EVICTED_WRITES, RESTORES_CHANGE, ROLLS_BACK],
        Small,
    );
}

#[test]
fn survivors_that_are_no_majority_wait_for_the_stores_whatever_the_cluster_config_says() {
    check(CONTINUE, &[SURVIVOR_RESTORES], Small);
}

#[test]
fn nothing_is_lost_in_three_kills_or_power_losses() {
    check(
        Config {
            faults: 3,
            kills: true,
            ..STILL
        },
        &[RESTORES, SURVIVOR_RESTORES],
        Medium,
    );
}

#[test]
fn a_node_that_was_away_does_not_bring_a_deleted_actor_back() {
    check(DELETION, &[DROPS_TOMBSTONE, RESTORES_CHANGE], Small);
}

#[test]
fn an_actor_that_has_moved_stays_deleted() {
    check(
        MOVE_AND_DELETION,
        &[DROPS_TOMBSTONE, REMOVES_RECORD, RESTORES_CHANGE],
        Small,
    );
}

#[test]
fn an_actor_that_moves_survives_the_loss_of_a_store() {
    check(MOVE_AND_LOSS, &[REMOVES_RECORD, LACKS_STORE], Small);
}

#[test]
fn an_actor_that_moves_survives_a_full_disk() {
    check(
        MOVE_AND_FULL_DISK,
        &[FULL_DISK_LAGS, RESTORES_CHANGE],
        Small,
    );
}

#[test]
fn an_actor_that_moves_survives_a_disk_that_hangs() {
    check(
        MOVE_AND_HANGING_DISK,
        &[FULL_DISK_LAGS, RESTORES_CHANGE],
        Small,
    );
}

#[test]
fn an_actor_that_has_moved_stays_deleted_though_disks_are_full() {
    check(
        Config {
            faults: 3,
            fills: true,
            has_clock: true,
            ..MOVE_AND_DELETION
        },
        &[FULL_DISK_LAGS, DROPS_TOMBSTONE, RESTORES_CHANGE],
        Large,
    );
}

#[test]
fn what_is_lost_with_stores_is_reported() {
    check(
        Config {
            has_timeout: true,
            ..LOSSES
        },
        &[REPORTS_LOSS, LACKS_STORE],
        Large,
    );
}

#[test]
fn what_is_lost_with_an_old_copy_of_a_store_is_reported() {
    check(OLD_COPY, &[REPORTS_LOSS, LACKS_STORE], Medium);
}

#[test]
fn what_is_lost_with_all_stores_of_a_small_view_is_reported() {
    check(SMALL_VIEW, &[REPORTS_LOSS, LACKS_STORE], Medium);
    check(SMALL_BASE, &[REPORTS_LOSS, LACKS_STORE], Medium);
}

#[test]
fn two_backups_lose_nothing_in_three_kills_or_power_losses() {
    let config = Config {
        faults: 3,
        backups: 2,
        ..KILLS
    };
    check(config, &[RESTORES_CHANGE, SURVIVOR_RESTORES], Medium);
}

#[test]
fn a_durable_reply_survives_the_loss_of_a_store() {
    check(DURABLE, &[DURABLE_BY_ROUND, LACKS_STORE], Small);
}

#[test]
fn a_reply_that_is_durable_by_copies_survives_a_lost_store_or_a_hung_disk() {
    let (fills, hangs) = (true, true);
    check(
        Config {
            fills,
            hangs,
            ..BY_COPIES
        },
        &[DURABLE_BY_COPIES, LACKS_STORE, FULL_DISK_LAGS],
        Small,
    );
}

#[test]
fn a_reply_that_is_durable_by_copies_is_not_lost_in_silence_with_a_newcomer() {
    check(
        BY_COPIES_OF_A_NEWCOMER,
        &[DURABLE_BY_COPIES, LACKS_STORE],
        Large,
    );
}

#[cfg(debug_assertions)]
mod defects;
mod scenarios;
