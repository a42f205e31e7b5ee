//! Each planted defect of the data protocol violates a check, in a small configuration.

use crate::data::harness::checks::*;
use statekeeper_protocol::defect::Defect;

use super::*;
use crate::data::harness::world::Action::{self, Admit, Evict, Install, Leave, Replace};
use crate::search::assert_violates_after;

/// One client's operation, one crash and one eviction.
const ONE: Cfg = Cfg {
    clients: 1,
    live_every: 0,
    ..THREE
};

/// The same with one retry, through any node.
const RETRIED: Cfg = Cfg { retries: 1, ..ONE };

/// A fourth node joins or replaces, and becomes the home.
fn new_home() -> Cfg {
    Cfg {
        clients: 1,
        crashes: 0,
        live_every: 0,
        ..joined_by(0)
    }
}

/// The actor is passivated, and then called again.
const PASSIVATING: Cfg = Cfg {
    passivations: 1,
    ops: 2,
    crashes: 0,
    evicts: 0,
    live_every: 1,
    ..ONE
};

fn violates(check: &str, defect: Defect, cfg: Cfg) {
    violates_after(&[], check, defect, cfg);
}

/// The same from a scripted opening, for a violation that is many steps away.
fn violates_after(opening: &[Action], check: &str, defect: Defect, cfg: Cfg) {
    let planted = defect.into();
    assert_violates_after(Cfg { planted, ..cfg }, opening, check);
}

fn call(client: u8, node: u8) -> Action {
    let hint = None;
    Action::Send { client, node, hint }
}

#[test]
fn authority_without_a_barrier_loses_what_was_acknowledged() {
    violates(I2_AUTHORITY, Defect::NoBarrier, ONE);
}

#[test]
fn copies_on_one_machine_lose_what_was_acknowledged() {
    violates(I2_DURABLE, Defect::MachinesIgnored, TOGETHER);
}

#[test]
fn a_record_granted_before_the_barrier_loses_what_was_acknowledged() {
    violates(I2_AUTHORITY, Defect::KnownRecordsAtOnce, new_home());
}

#[test]
fn a_home_that_does_not_wait_for_all_reports_loses_what_was_acknowledged() {
    violates(I2_AUTHORITY, Defect::PartialKeyRecovery, new_home());
}

#[test]
fn an_acknowledgement_that_counts_for_another_frame_loses_what_was_acknowledged() {
    let timed_out = Cfg {
        framed: true,
        frame_timeouts: 1,
        ops: 2,
        ..ONE
    };
    violates(I2_DURABLE, Defect::AnyFrame, timed_out);
}

#[test]
fn a_grant_of_an_earlier_epoch_breaks_the_order_of_generations() {
    violates(UNBROKEN, Defect::LateGrant, ONE);
}

#[test]
fn a_grant_to_anybody_makes_an_owner_that_does_not_host_the_type() {
    let frontends = set(&[2]);
    violates(HOSTED, Defect::AnybodyHosts, Cfg { frontends, ..ONE });
}

#[test]
fn an_unconfirmed_record_that_is_not_passed_on_is_lost() {
    violates(I2_DURABLE, Defect::OnlyDeadOwnersPushed, RETRIED);
}

#[test]
fn a_record_dropped_at_the_install_is_lost() {
    violates(I2_DURABLE, Defect::DropAtInstall, new_home());
}

#[test]
fn done_before_the_copies_are_there_loses_what_was_acknowledged() {
    violates(I2_AUTHORITY, Defect::DoneWithoutAcks, ONE);
}

#[test]
fn a_record_without_a_second_copy_is_lost() {
    violates(I2_DURABLE, Defect::NoOrphanCopy, ONE);
}

#[test]
fn a_write_whose_acknowledgement_is_presumed_is_lost() {
    violates(I2_DURABLE, Defect::PushByDiff, RETRIED);
}

#[test]
fn authority_carried_over_an_incomplete_barrier_loses_what_was_acknowledged() {
    violates(I2_AUTHORITY, Defect::CarryWithoutComplete, new_home());
}

#[test]
fn an_answer_before_the_copy_is_there_is_lost() {
    violates(I2_AUTHORITY, Defect::ReplyBeforeAck, ONE);
}

#[test]
fn a_reply_that_is_delegated_without_its_copy_is_lost() {
    let passed_on = Cfg {
        short_replies: true,
        ops: 2,
        ..ONE
    };
    violates(I2_AUTHORITY, Defect::DelegatedUnkept, passed_on);
}

#[test]
fn an_actor_that_does_not_hear_the_ids_applies_a_retry_twice() {
    violates(I3, Defect::NoDedup, RETRIED);
}

#[test]
fn a_retry_answered_before_the_copy_is_there_is_lost() {
    violates(I2_AUTHORITY, Defect::DedupReplyAtOnce, RETRIED);
}

#[test]
fn a_second_grant_before_the_first_is_confirmed_makes_two_owners() {
    violates(I1_OWN, Defect::RegrantUnconfirmed, RETRIED);
}

#[test]
fn an_actor_that_answers_what_is_not_backed_up_lets_a_read_be_forgotten() {
    let read = Cfg {
        clients: 2,
        ops: 2,
        direct: true,
        reads: true,
        lease: true,
        slow_puts: true,
        ..ONE
    };
    violates(I2_ANSWER, Defect::ReadAhead, read);
}

#[test]
fn a_passivated_record_dropped_before_the_others_have_it_is_lost() {
    let crash = Cfg {
        ops: 1,
        crashes: 1,
        ..PASSIVATING
    };
    violates(I2_DURABLE, Defect::PassivateWithoutAcks, crash);
}

#[test]
fn an_actor_passivated_without_a_version_of_its_own_is_never_served_again() {
    violates(I4, Defect::PassivateSameVersion, PASSIVATING);
}

#[test]
fn a_deleted_actor_is_back_where_its_record_goes_while_an_older_copy_is_left() {
    let cfg = Cfg {
        ops: 2,
        deletes: true,
        evicts: 1,
        live_every: 0,
        ..PASSIVATED
    };
    violates(I2_AUTHORITY, Defect::TombstoneDroppedEarly, cfg);
}

#[test]
fn a_call_passed_on_at_once_ends_a_node_while_copies_are_missing() {
    violates(POISON_CONTAINED, Defect::PoisonRetriedAtOnce, POISONED);
}

#[test]
fn a_call_passed_on_for_ever_ends_a_fourth_node() {
    violates(POISON_CONTAINED, Defect::PoisonRetriedForever, POISONED);
}

#[test]
fn a_grant_from_before_the_passivation_makes_two_owners() {
    violates(I1_OWN, Defect::GrantBeforePassivation, PASSIVATING);
}

#[test]
fn a_grant_from_before_the_passivation_forgets_what_was_acknowledged() {
    violates(
        I2_ANSWER,
        Defect::GrantBeforePassivation,
        Cfg {
            passivations: 2,
            ..PASSIVATING
        },
    );
}

#[test]
fn a_move_that_keeps_its_claims_makes_two_owners() {
    violates(
        I1_OWN,
        Defect::MoveKeepsClaims,
        Cfg {
            live_every: 0,
            ..MOVED
        },
    );
}

#[test]
fn a_request_that_ignores_its_route_can_overtake_an_earlier_one() {
    let two_clients = Cfg {
        ops: 1,
        clients: 2,
        hints: true,
        live_every: 0,
        ..MOVED
    };
    violates(ORDERED, Defect::RouteIgnored, two_clients);
}

#[test]
fn a_move_without_a_drain_leaves_a_request_unanswered() {
    violates(I4, Defect::MoveWithoutDrain, MOVED);
}

/// Only the safety checks.
const REFUSED: Cfg = Cfg {
    live_every: 0,
    ..DEGRADED
};

#[test]
fn a_read_without_its_keeper_is_forgotten_with_the_first_loss() {
    violates(I2_DURABLE, Defect::ReadWithoutLoss, REFUSED);
}

#[test]
fn a_read_that_the_barrier_does_not_wait_for_is_forgotten_with_the_next_loss() {
    violates(
        I2_DURABLE,
        Defect::BarrierSkipsRead,
        Cfg {
            slow_actor: true,
            ..REFUSED
        },
    );
}

#[test]
fn a_write_must_not_pass_for_a_read() {
    violates(KEPT, Defect::WriteWithoutKeeper, REFUSED);
}

#[test]
fn a_surplus_record_dropped_before_its_holders_have_it_is_lost() {
    let refusing = set(&[1, 2, 3]);
    violates(
        I2_DURABLE,
        Defect::SurplusDroppedEarly,
        Cfg {
            refusing,
            passivations: 1,
            ..new_home()
        },
    );
}

#[test]
fn a_write_of_an_earlier_epoch_loses_what_was_acknowledged() {
    let new_keeper = Cfg {
        crashes: 1,
        joiners: set(&[1]),
        init: set(&[0, 2, 3]),
        ..new_home()
    };
    // The first keeper is replaced while its copy is in flight.
    let opening = [call(0, 0), Admit(1), Install { node: 0, epoch: 2 }];
    violates_after(&opening, I2_DURABLE, Defect::NoEpochCheckOnPut, new_keeper);
}

#[test]
fn a_leaver_that_counts_on_keepers_that_are_gone_loses_what_was_acknowledged() {
    let leaving = Cfg {
        leaves: 1,
        slow_reports: false,
        init: set(&[0, 1, 2]),
        joiners: set(&[3]),
        ..new_home()
    };
    // The owner leaves, and its keeper is evicted.
    let opening = [call(0, 0), Leave(0), Replace(1, 3)];
    violates_after(&opening, I2_DURABLE, Defect::KeepersPresumed, leaving);
}

#[test]
fn a_grant_taken_for_an_acknowledgement_makes_two_owners() {
    let read = Cfg {
        clients: 2,
        reads: true,
        lease: true,
        ..new_home()
    };
    // A writer and a reader claim the key, while a new home comes and goes.
    let opening = [
        call(0, 3),
        call(1, 2),
        Admit(0),
        Evict(0),
        Install { node: 3, epoch: 3 },
    ];
    violates_after(&opening, I1_OWN, Defect::GrantIsAck, read);
}
