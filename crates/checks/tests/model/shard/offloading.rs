//! The configurations for offloading, loads, the store cache and deferred records.

use super::actor::Call::{Add, Enlarge, Read};
use super::checks::*;
use super::values::DiskFault::{Damage, Hang};
use super::world::Cfg;
use super::world::Fate::{Crash, Join, Leave};
use super::{TWO_WRITES, holds};
use crate::search::Size::{Medium, Small};
use statekeeper_protocol::types::DurabilityMode;

/// A large actor is passivated, both holders may offload it, and it is called again.
const OFFLOADS: Cfg = Cfg {
    calls: &[Enlarge, Add],
    overlap: false,
    passivations: 1,
    offloads: 2,
    ..TWO_WRITES
};

/// A slow write of a value file may outlast an activation.
const TWICE_PASSIVATED: Cfg = Cfg {
    passivations: 2,
    offloads: 1,
    ..OFFLOADS
};

const FAILOVER: Cfg = Cfg {
    fates: &[Crash],
    offloads: 1,
    ..OFFLOADS
};

const DAMAGED: Cfg = Cfg {
    disk_faults: &[Damage],
    ..FAILOVER
};

const DAMAGED_IN_A_HANDOVER: Cfg = Cfg {
    fates: &[Leave],
    ..DAMAGED
};

/// The joiner's previous store has the first or the second version.
const CACHED: Cfg = Cfg {
    fates: &[Join],
    offloads: 0,
    has_cache: true,
    ..OFFLOADS
};

/// A member that is no holder reads a passivated actor, and then a holder crashes.
const DEFERRED: Cfg = Cfg {
    calls: &[Enlarge, Read],
    offloads: 0,
    has_disks: true,
    ..FAILOVER
};

/// A watched actor is passivated, since memory is short.
const WATCHED: Cfg = Cfg {
    calls: &[Add, Add],
    watchers: 1,
    passivations: 2,
    offloads: 0,
    is_short: true,
    ..OFFLOADS
};

#[test]
fn a_watcher_of_a_passivated_actor_learns_of_the_next_change() {
    holds(WATCHED, &[HOME_ANSWERS], Medium);
}

#[test]
fn a_claim_that_waits_for_credit_is_answered_across_a_failover() {
    holds(
        Cfg {
            is_short: true,
            ticks: 1,
            ..FAILOVER
        },
        &[LOADS],
        Medium,
    );
}

#[test]
fn an_offloaded_actor_continues_with_its_latest_state() {
    holds(OFFLOADS, &[LOADS, OFFERS_WINDOW], Small);
    holds(TWICE_PASSIVATED, &[LOADS], Small);
    holds(FAILOVER, &[LOADS], Small);
    let fates = &[Join];
    holds(Cfg { fates, ..OFFLOADS }, &[LOADS], Small);
}

#[test]
fn a_peer_supplies_what_a_disk_does_not_deliver() {
    let disk_faults = &[Damage, Hang];
    holds(
        Cfg {
            disk_faults,
            ..OFFLOADS
        },
        &[FETCHES],
        Small,
    );
}

#[test]
fn an_actor_whose_last_copy_is_damaged_is_unavailable_and_not_new() {
    holds(DAMAGED, &[FETCHES, LOST], Small);
}

#[test]
fn a_handover_replaces_a_damaged_copy() {
    holds(DAMAGED_IN_A_HANDOVER, &[FETCHES], Medium);
}

#[test]
fn a_previous_store_supplies_only_the_version_that_is_offered() {
    holds(CACHED, &[STORE_SUPPLIES, WANTED], Small);
}

#[test]
fn a_read_leaves_the_state_on_two_disks() {
    holds(DEFERRED, &[DEFERS], Small);
    let durable = Cfg {
        fates: &[],
        modes: &[DurabilityMode::Durable; 2],
        ..DEFERRED
    };
    holds(durable, &[LARGE_IS_DURABLE], Small);
}

#[cfg(debug_assertions)]
#[test]
fn each_planted_defect_of_offloading_violates_an_invariant() {
    use statekeeper_protocol::defect::Defect;

    use super::defects::{violates, violates_after};
    use super::world::Action::{Call, Decide};

    violates(REPAIRED, Defect::LateOffload, TWICE_PASSIVATED);
    violates(
        NO_ROLLBACK,
        Defect::StubUnreported,
        Cfg {
            fates: &[Join],
            ..OFFLOADS
        },
    );
    violates(UNBROKEN, Defect::StubSent, FAILOVER);
    violates(NOTIFIED, Defect::GrantForgetsWatchers, WATCHED);
    violates(NO_ROLLBACK, Defect::DamagedIsAbsent, DAMAGED);
    violates_after(&[Call(2)], VALUE_KEPT, Defect::SameValueDropped, DAMAGED);
    let opening = [Call(0), Decide(Leave, 2)];
    violates_after(
        &opening,
        REPLACED,
        Defect::DamagedCopyAcked,
        DAMAGED_IN_A_HANDOVER,
    );
    violates(REPAIRED, Defect::CachedAnyVersion, CACHED);
    violates(CHECKPOINTED, Defect::DeferredAcrossViews, DEFERRED);
}
