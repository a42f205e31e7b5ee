//! Searches that start from scripted openings, which are too deep for a search from the initial
//! state.

use super::world::Fault::{FillDisk, Kill, LoseStore, PowerLoss};
use super::world::Step::{
    Barrier, Change, CopyStore, Fault, Join, Renew, Restore, VoteOutTheDead, Write, WriteAll,
};
use super::world::{ALL, NodeSet, bit};
use super::*;

const B_AND_C: NodeSet = ALL & !bit(0);

/// Explores the states that are nearest to the opening.
fn check_scenario(config: Config, situations: &[&'static str]) {
    let states_max = at_depth(500, 15_000, 200_000);
    assert_holds(&config, situations, Order::BreadthFirst, Some(states_max));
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
    let config = Config {
        faults: 6,
        opening,
        loses: true,
        fills: true,
        ..DELETION
    };
    check_scenario(config, &[RESTORES, REMOVES_RECORD]);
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
    let config = Config {
        faults: 4,
        opening,
        kills: true,
        changes: false,
        ..MOVE_AND_LOSS
    };
    check_scenario(config, &[SURVIVOR_RESTORES, LACKS_STORE]);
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
    let config = Config {
        faults: 4,
        opening,
        fills: true,
        has_others: true,
        ..LOSSES
    };
    check_scenario(config, &[WRITES_OTHERS, REPORTS_LOSS]);
}

#[test]
fn a_full_disk_and_a_former_member_do_not_go_on_in_silence() {
    check_scenario(GONE_ON, &[RESTORES_CHANGE]);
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
    let config = Config {
        faults: 3,
        opening,
        a_joins: true,
        kills: true,
        ..STILL
    };
    check_scenario(config, &[RESTORES, READS_PREVIOUS]);
}

#[test]
fn a_store_that_is_still_empty_holds_no_copies_after_a_restore() {
    let opening = [EMPTIED, &[Fault(PowerLoss)]].concat().leak();
    let config = Config {
        faults: 3,
        opening,
        a_joins: true,
        kills: true,
        ..STILL
    };
    check_scenario(config, &[RESTORES, READS_PREVIOUS]);
}

#[test]
fn an_outdated_store_counts_when_the_others_are_lost() {
    check_scenario(OUTDATED, &[REPORTS_LOSS, LACKS_STORE]);
}

#[test]
fn an_old_copy_of_a_store_does_not_take_a_change_back_in_silence() {
    let opening = &[CopyStore, Change(0), WriteAll, Fault(PowerLoss)];
    check_scenario(
        Config {
            opening,
            ..OLD_COPY
        },
        &[OLD_COPY_IS_BACK, REPORTS_LOSS],
    );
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
    let config = Config {
        faults: 4,
        opening,
        changes: false,
        kills: true,
        ..LOSSES
    };
    check_scenario(config, &[READS_PREVIOUS, LACKS_STORE]);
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
    let config = Config {
        faults: 4,
        opening,
        fills: true,
        ..KILLS
    };
    check_scenario(config, &[READS_PREVIOUS, RESTORES_CHANGE]);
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
    let config = Config {
        faults: 5,
        opening,
        fills: true,
        has_clock: true,
        ..CHANGE
    };
    check_scenario(config, &[FULL_DISK_LAGS, ROLLS_BACK]);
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
    let config = Config {
        faults: 3,
        opening,
        has_clock: true,
        ..MOVE_AND_DELETION
    };
    check_scenario(config, &[DROPS_TOMBSTONE, RESTORES_CHANGE]);
}
