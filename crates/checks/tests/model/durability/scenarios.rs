//! Searches that start from scripted openings, which are too deep for a search from the initial
//! state.

use super::world::Fault::{FillDisk, Kill, LoseStore, PowerLoss};
use super::world::Step::{
    Barrier, Change, Fault, Join, Renew, Restore, VoteOutTheDead, Write, WriteAll,
};
use super::world::{ALL, NodeSet, bit};
use super::*;

const B_AND_C: NodeSet = ALL & !bit(0);

/// Explores the states that are nearest to the opening.
fn check_scenario(config: Config) {
    let states_max = at_depth(FIRST / 2, 15 * FIRST, 200 * FIRST);
    assert_holds(&config, Order::BreadthFirst, states_max);
}

/// x moves to c and away again, while the disk of c is full. The others die, c reads its store, and
/// then a checkpoint writes x.
#[test]
fn a_record_that_is_written_while_the_view_waits_is_removed_later() {
    let opening = &[
        Fault(Kill(0)),
        Fault(LoseStore(0)),
        Fault(FillDisk(2)),
        VoteOutTheDead,
        Barrier,
        WriteAll,
        Join(0),
        Barrier,
        Fault(Kill(0)),
        Fault(Kill(1)),
        VoteOutTheDead,
        Write(2),
        Restore(ALL),
    ];
    check_scenario(Config {
        faults: 6,
        opening,
        loses: true,
        fills: true,
        ..DELETION
    });
}

/// x has moved away from c, whose next checkpoint removes it. The others die, c reads its store,
/// and then that checkpoint is written.
#[test]
fn a_record_that_is_removed_while_the_view_waits_is_written_again() {
    let opening = &[
        Join(0),
        Write(0),
        Barrier,
        Write(2),
        Write(0),
        Write(1),
        Fault(Kill(0)),
        Fault(Kill(1)),
        VoteOutTheDead,
        Write(2),
    ];
    check_scenario(Config {
        faults: 4,
        opening,
        kills: true,
        changes: false,
        ..MOVE_AND_LOSS
    });
}

/// The disk of a is marked failed, and x changes. After a power loss, a writes another actor before
/// x has reached it.
#[test]
fn a_store_that_was_behind_is_missing_until_it_has_caught_up() {
    let opening = &[
        Fault(FillDisk(0)),
        Change(0),
        WriteAll,
        Fault(PowerLoss),
        Restore(ALL),
    ];
    check_scenario(Config {
        faults: 4,
        opening,
        fills: true,
        has_others: true,
        ..LOSSES
    });
}

#[test]
fn a_full_disk_and_a_former_member_do_not_go_on_in_silence() {
    check_scenario(GONE_ON);
}

/// In a cluster of two, b restarts and replaces its store. x is in both memories, and on the disk
/// of c.
const EMPTIED: &[Step] = &[
    Fault(Kill(1)),
    VoteOutTheDead,
    Barrier,
    WriteAll,
    Join(1),
    Write(1),
    Barrier,
];

#[test]
fn a_newcomer_does_not_empty_the_only_store_that_has_an_actor() {
    let opening = [EMPTIED, &[Fault(Kill(2))]].concat().leak();
    check_scenario(Config {
        faults: 3,
        opening,
        a_joins: true,
        kills: true,
        ..STILL
    });
}

#[test]
fn a_store_that_is_still_empty_holds_no_copies_after_a_restore() {
    let opening = [EMPTIED, &[Fault(PowerLoss)]].concat().leak();
    check_scenario(Config {
        faults: 3,
        opening,
        a_joins: true,
        kills: true,
        ..STILL
    });
}

#[test]
fn an_outdated_store_counts_when_the_others_are_lost() {
    check_scenario(OUTDATED);
}

/// a restarts, and replaces its store. The power fails before x has reached the new store.
#[test]
fn a_previous_store_counts_when_the_others_are_lost() {
    let opening = &[
        Fault(Kill(0)),
        VoteOutTheDead,
        Barrier,
        WriteAll,
        Join(0),
        Write(0),
        Fault(PowerLoss),
    ];
    check_scenario(Config {
        faults: 4,
        opening,
        changes: false,
        kills: true,
        ..LOSSES
    });
}

/// The disks of b and c are full when x changes. So a joins although no other store has the change.
#[test]
fn a_newcomer_keeps_its_previous_store_while_the_other_disks_are_full() {
    let opening = &[
        Fault(FillDisk(1)),
        Fault(FillDisk(2)),
        Change(0),
        WriteAll,
        Fault(Kill(0)),
        VoteOutTheDead,
        Barrier,
        Join(0),
    ];
    check_scenario(Config {
        faults: 4,
        opening,
        fills: true,
        ..KILLS
    });
}

/// The cluster recovers from its stores, and all disks fail before any has recorded that.
#[test]
fn versions_grow_although_all_disks_are_full() {
    let opening = &[
        Fault(PowerLoss),
        Restore(ALL),
        Fault(FillDisk(0)),
        Fault(FillDisk(1)),
        Fault(FillDisk(2)),
    ];
    check_scenario(Config {
        faults: 5,
        opening,
        fills: true,
        has_clock: true,
        ..CHANGE
    });
}

/// a is new in a view that recovers from the stores, and only its disk records that view. b and c
/// continue without a. The clock gives them the later epoch.
#[test]
fn a_view_that_only_one_disk_knows_does_not_bring_a_deleted_actor_back() {
    let opening = &[
        Fault(PowerLoss),
        Restore(ALL),
        Barrier,
        Write(0),
        Write(0),
        Fault(PowerLoss),
        Restore(B_AND_C),
        Barrier,
        WriteAll,
        Change(1),
        Renew,
        Barrier,
        WriteAll,
    ];
    check_scenario(Config {
        faults: 3,
        opening,
        has_clock: true,
        ..MOVE_AND_DELETION
    });
}
