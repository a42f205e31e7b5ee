//! Mutation tests: plants defects in the durability rules. The model must find each of them.

use statekeeper_protocol::defect::Defect;

use super::promise::Violation;
use super::world::Fault::{Kill, PowerLoss};
use super::world::Step::{
    Barrier, Change, CopyStore, Fault, Join, Renew, VoteOutTheDead, Write, WriteAll,
};
use super::*;

fn assert_caught(defect: Defect, config: Config, expected: Violation) {
    let planted = Config {
        planted: defect.into(),
        ..config
    };
    let failure = search(&planted, &[], Order::BreadthFirst, VIOLATION_STATES_MAX).failure;
    let (wrong, trace) = failure.unwrap_or_else(|| panic!("{defect:?} breaks nothing"));
    assert_eq!(wrong, expected, "\n{trace}");
}

#[test]
fn a_cluster_that_recovers_from_the_first_stores_loses_what_the_others_have() {
    assert_caught(
        Defect::FirstStoresRestore,
        CONTINUE,
        Violation::LostNeedlessly,
    );
}

#[test]
fn survivors_that_do_not_wait_lose_what_the_stores_have() {
    assert_caught(Defect::SurvivorsGoOn, CONTINUE, Violation::LostNeedlessly);
}

#[test]
fn a_member_that_nobody_waits_for_may_have_the_only_disk_with_a_change() {
    assert_caught(
        Defect::LatestUnawaited,
        MOVE_AND_HANGING_DISK,
        Violation::LostNeedlessly,
    );
}

#[test]
fn a_loss_that_is_counted_from_the_latest_view_is_not_reported() {
    let config = Config {
        changes: false,
        kills: true,
        opening: &[Fault(Kill(0)), VoteOutTheDead],
        ..LOSSES
    };
    assert_caught(Defect::LossFromLatest, config, Violation::LostInSilence);
}

#[test]
fn a_small_view_that_is_forgotten_is_lost_in_silence() {
    assert_caught(Defect::SmallViewForgotten, SMALL_VIEW, Violation::CameBack);
}

#[test]
fn a_former_member_that_suffices_hides_the_loss_of_a_later_base() {
    assert_caught(
        Defect::FormerMemberSuffices,
        SMALL_BASE,
        Violation::CameBack,
    );
}

#[test]
fn a_stale_store_that_counts_brings_a_deleted_actor_back() {
    let opening = &[
        Change(0),
        Fault(Kill(0)),
        VoteOutTheDead,
        Barrier,
        WriteAll,
        Renew,
        Barrier,
    ];
    assert_caught(
        Defect::StaleStoreCounts,
        Config {
            opening,
            ..DELETION
        },
        Violation::CameBack,
    );
}

#[test]
fn a_newcomer_that_keeps_its_records_brings_a_deleted_actor_back() {
    let opening = &[
        Change(0),
        Fault(Kill(0)),
        VoteOutTheDead,
        Barrier,
        WriteAll,
        Join(0),
        Barrier,
    ];
    assert_caught(
        Defect::JoinerKeeps,
        Config {
            opening,
            ..DELETION
        },
        Violation::CameBack,
    );
}

#[test]
fn a_newcomer_that_deletes_its_previous_store_at_once_leaves_a_copy_too_few() {
    let opening = &[Fault(Kill(0)), VoteOutTheDead, Barrier, WriteAll];
    let config = Config { opening, ..KILLS };
    assert_caught(Defect::JoinerEmpties, config, Violation::DeletedEarly);
}

#[test]
fn a_cold_start_that_leaves_out_an_outdated_store_loses_the_only_copy() {
    assert_caught(Defect::OutdatedLeftOut, OUTDATED, Violation::LeftOut);
}

#[test]
fn a_tombstone_that_goes_before_the_disks_are_purged_lets_its_actor_come_back() {
    let opening = &[Join(0), Write(0), Barrier, Change(0), Renew, Barrier];
    let config = Config {
        faults: 1,
        opening,
        ..MOVE_AND_DELETION
    };
    assert_caught(Defect::TombstoneBeforeDisks, config, Violation::CameBack);
}

#[test]
fn an_old_copy_that_counts_as_the_store_brings_an_old_state_back() {
    let config = Config {
        opening: &[CopyStore, Change(0), WriteAll, Fault(PowerLoss)],
        ..OLD_COPY
    };
    assert_caught(Defect::OldCopyUnseen, config, Violation::CameBack);
}

#[test]
fn a_full_disk_that_vouches_for_its_view_hides_that_the_cluster_has_gone_on() {
    assert_caught(Defect::FullDiskWitness, GONE_ON, Violation::CameBack);
}

#[test]
fn a_disk_that_removes_at_once_loses_an_actor_that_moves() {
    let config = Config {
        changes: false,
        ..MOVE_AND_LOSS
    };
    assert_caught(Defect::RemovedAtOnce, config, Violation::LostInSilence);
}

#[test]
fn a_base_without_a_round_loses_an_actor_that_moves() {
    let config = Config {
        changes: false,
        ..MOVE_AND_LOSS
    };
    assert_caught(
        Defect::BaseWithoutSyncRound,
        config,
        Violation::LostInSilence,
    );
}

#[test]
fn a_durable_reply_that_waits_for_one_disk_is_lost_with_one_store() {
    assert_caught(Defect::DurableOnOne, DURABLE, Violation::CameBack);
}

#[test]
fn answers_before_the_disks_know_of_the_jump_let_a_version_repeat() {
    assert_caught(Defect::AnswersFirst, CHANGE, Violation::VersionRepeats);
}

#[test]
fn a_reply_that_leaves_before_its_view_is_recorded_is_lost_with_a_newcomer_that_nobody_misses() {
    let config = BY_COPIES_OF_A_NEWCOMER;
    assert_caught(Defect::DurableBeforeRecorded, config, Violation::CameBack);
}
