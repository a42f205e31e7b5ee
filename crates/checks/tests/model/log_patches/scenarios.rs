//! The searches of the model, and its planted defects.

use super::Action::*;
use super::Change::{Delete, SameValue};
use super::*;

const BEGIN: Action = BeginCheckpoint(Share::All);

const PATCHED: &[Action] = &[Put, Complete];
const OFFLOADED: &[Action] = &[Offload, Complete, Reload, Complete];
const WALKING: &[Action] = &[
    Put,
    BeginCompaction,
    BeginCheckpoint(Share::OneBucket),
    Complete,
];
const LOST_WRITE: &[Action] = &[Put, BEGIN, CopyNext, Fail(Fault::LostWrite)];
const DROPPED: &[Action] = &[Hold(Delete), Complete, Drop, Complete];
const DROPPED_AFTER_CHECKPOINT: &[Action] = &[Hold(Delete), Complete, Drop];
const DROPPED_IN_WALK: &[Action] = &[
    Hold(Delete),
    Complete,
    Hold(SameValue),
    BeginCompaction,
    BEGIN,
    CopyNext,
    Drop,
    Complete,
    Complete,
];
const PATCHED_AND_DROPPED_IN_WALK: &[Action] = &[
    Hold(Delete),
    BeginCompaction,
    BEGIN,
    CopyNext,
    Drop,
    Complete,
    Complete,
];

fn check(opening: &'static [Action], situations: &[&str]) {
    let model = LogPatches {
        opening,
        has_commits: situations.contains(&COMMITTED),
        planted: Planted::NONE,
    };
    check_reaching(model, Large, &|name| situations.contains(&name));
}

#[test]
fn a_commit_keeps_the_bases_of_its_patches_and_the_records_that_were_dropped() {
    check(WALKING, &[COMMITTED]);
    check(DROPPED_AFTER_CHECKPOINT, &[COMMITTED]);
}

#[test]
fn a_replay_gives_the_bytes_that_were_in_memory() {
    check(PATCHED, &[SEVERAL_DELTAS, WINDOW_IN_CHAIN]);
}

#[test]
fn a_reloaded_record_gets_a_new_base() {
    check(OFFLOADED, &[RELOADED]);
}

#[test]
fn a_compaction_deletes_no_base_that_is_needed() {
    check(WALKING, &[BASE_DELETED]);
    check(DROPPED_IN_WALK, &[]);
    check(PATCHED_AND_DROPPED_IN_WALK, &[]);
}

#[test]
fn an_urgent_compaction_repairs_a_lost_write() {
    check(LOST_WRITE, &[RESUMED]);
}

#[test]
fn a_key_that_returns_gets_a_new_base() {
    check(DROPPED, &[RETURNED]);
}

#[cfg(debug_assertions)]
mod defects {
    use statekeeper_protocol::defect::Defect;

    use super::*;
    use crate::search::assert_violates;

    fn assert_found(defect: Defect, opening: &'static [Action], invariant: &str) {
        let model = LogPatches {
            opening,
            has_commits: defect == Defect::CommitCountsDrops,
            planted: defect.into(),
        };
        assert_violates(model, invariant);
    }

    #[test]
    fn a_commit_that_counts_a_drop_lets_the_record_go_too_early() {
        assert_found(Defect::CommitCountsDrops, DROPPED_AFTER_CHECKPOINT, RECENT);
    }

    #[test]
    fn a_patch_after_a_stub_damages_its_record() {
        assert_found(Defect::PatchWithoutBase, OFFLOADED, EXACT);
    }

    #[test]
    fn deltas_that_follow_their_whole_entry_damage_the_record() {
        assert_found(Defect::PatchRepeatedAfterWalk, WALKING, EXACT);
    }

    #[test]
    fn a_drop_during_the_walk_leaves_a_patch_without_its_base() {
        assert_found(
            Defect::PatchOutlivesBase,
            PATCHED_AND_DROPPED_IN_WALK,
            EXACT,
        );
    }

    #[test]
    fn a_patch_after_a_lost_write_damages_its_record() {
        assert_found(Defect::PatchAfterLostWrite, LOST_WRITE, EXACT);
    }

    #[test]
    fn a_replay_that_ignores_a_broken_chain_hides_the_damage() {
        assert_found(Defect::BrokenChainIgnored, PATCHED, NEVER_OLDER);
    }
}
