//! Tests the credits for growth, the failover estimate, and the gauge.

use super::*;
use crate::protocol::site::Site;
use crate::protocol::types::{ActorKind, ClusterId, Member};

const BUDGET: u64 = 1_000_000;

fn id(number: usize) -> NodeId {
    NodeId::new(format!("n{number}@h"), 1)
}

/// A member that stores this many bytes, and uses no other memory.
fn usage(stored: u64) -> Usage {
    Usage {
        sample: 1,
        budget: BUDGET,
        resident: stored,
        used: stored,
        stored,
        ..Usage::default()
    }
}

fn view(members: usize) -> View {
    View {
        members: (0..members).map(|it| Member::new(id(it), "")).collect(),
        ..View::alone(ClusterId(1), Member::new(id(0), ""))
    }
}

/// The ledger of the first of these members.
fn ledger(usages: &[Usage]) -> MemoryLedger {
    let mut ledger = MemoryLedger::default();
    ledger.install(&id(0), &view(usages.len()));
    for (number, usage) in usages.iter().enumerate().skip(1) {
        ledger.on_report(&id(number), *usage);
    }
    ledger.sample(usages[0]);
    ledger
}

/// A key that has a record on `member`, or has none, as `is_there` selects.
fn key(ledger: &MemoryLedger, member: usize, is_there: bool) -> Key {
    let mut keys = (0..).map(|it: u32| Key::new(ActorKind(1), it.to_string()));
    let is_it = |key: &Key| ledger.placement.is_top(key, 1, &id(member)) == is_there;
    keys.find(is_it).expect("there are many keys")
}

#[test]
fn a_full_member_refuses_only_the_keys_that_it_would_store() {
    let mut ledger = ledger(&[usage(0), usage(0), usage(800_000)]);
    assert_eq!(ledger.admit(&key(&ledger, 2, true), 1), Err(NoRoom::Full));
    assert_eq!(ledger.admit(&key(&ledger, 2, false), 1), Ok(()));
    assert_eq!(ledger.room(&id(0)).full, [id(2)]);
}

#[test]
fn a_report_gives_one_credit_however_often_it_is_heard() {
    let mut ledger = ledger(&[usage(0), usage(200_000), usage(0)]);
    let key = key(&ledger, 1, true);
    // Half of the room, shared by three members.
    assert_eq!(ledger.admit(&key, 99_999), Ok(()));
    assert_eq!(
        ledger.admit(&key, 5_000),
        Ok(()),
        "the last write overdraws"
    );
    ledger.on_report(&id(1), usage(200_000));
    assert_eq!(ledger.admit(&key, 1), Err(NoRoom::NoCredit));
    let sample = 2;
    ledger.on_report(
        &id(1),
        Usage {
            sample,
            ..usage(304_999)
        },
    );
    assert_eq!(ledger.admit(&key, 1), Ok(()));
}

#[test]
fn a_member_that_reports_nothing_sets_no_limit() {
    let mut ledger = ledger(&[usage(0), Usage::default()]);
    assert_eq!(ledger.admit(&key(&ledger, 1, true), 10), Ok(()));
    assert_eq!(ledger.peers().count(), 0);
}

#[test]
fn active_actors_make_way_for_states() {
    let crowded = Usage {
        active: 400_000,
        ..usage(850_000)
    };
    assert!(crowded.is_under_pressure() && !crowded.is_full());
    assert_eq!(crowded.active_max(), 250_000);
    assert_eq!(
        usage(900_000).active_max(),
        30_000,
        "a full node still serves"
    );
}

#[test]
fn the_alarm_for_a_failover_comes_long_before_the_refusal_unless_a_member_reserves() {
    let (fits, crowded) = (usage(500_000), usage(520_000));
    assert_eq!(ledger(&[fits; 3]).after_failover(), 781_250);
    assert!(!ledger(&[fits; 3]).lacks_failover_room());
    let mut lenient = ledger(&[crowded; 3]);
    let key = key(&lenient, 0, true);
    assert!(lenient.lacks_failover_room());
    assert_eq!(lenient.admit(&key, 1), Ok(()));
    let reserving = Usage {
        reserves_for_failover: true,
        ..crowded
    };
    assert_eq!(
        ledger(&[crowded, crowded, reserving]).admit(&key, 1),
        Err(NoRoom::Full)
    );
}

#[test]
fn growth_during_a_failover_does_not_take_the_room_that_was_reserved_for_it() {
    let reserving = Usage {
        reserves_for_failover: true,
        ..usage(500_000)
    };
    let mut ledger = ledger(&[reserving; 3]);
    ledger.install(&id(0), &view(2));
    ledger.on_report(
        &id(1),
        Usage {
            sample: 2,
            ..reserving
        },
    );
    ledger.sample(reserving);
    let key = key(&ledger, 0, true);
    assert_eq!(
        [ledger.admit(&key, 10_000), ledger.admit(&key, 1)],
        [Ok(()), Err(NoRoom::Full)]
    );
    ledger.on_synced();
    assert_eq!(ledger.admit(&key, 1), Ok(()));
}

#[test]
fn more_members_share_a_loss_and_two_have_everything_already() {
    let each = usage(640_000);
    assert_eq!(ledger(&[each; 9]).after_failover(), 730_000);
    assert_eq!(ledger(&[each; 2]).after_failover(), 640_000);
}

#[test]
fn with_two_zones_the_other_node_of_a_zone_takes_over_alone() {
    let (each, mut zoned) = (usage(384_000), view(4));
    for (number, member) in zoned.members.iter_mut().enumerate() {
        member.site = Some(Site::of(&number.to_string(), &(number / 2).to_string()));
    }
    let mut ledger = ledger(&[each; 4]);
    assert_eq!(ledger.after_failover(), 384_000 + 144_000);
    ledger.install(&id(0), &zoned);
    assert_eq!(ledger.after_failover(), 384_000 + 432_000);
    assert!(ledger.lacks_failover_room());
}

#[test]
fn a_node_that_has_refused_copies_waits_for_real_room() {
    let mut ledger = ledger(&[usage(0)]);
    let refuses = [850_000, 865_000, 850_000, 835_000].map(|stored| {
        ledger.sample(usage(stored));
        ledger.own().refuses_copies
    });
    assert_eq!(refuses, [false, true, true, false]);
}

#[test]
fn no_report_of_a_peer_overflows_a_sum() {
    let most = u64::MAX;
    let absurd = Usage {
        sample: most,
        budget: most,
        resident: most,
        used: most,
        active: 1,
        stored: most,
        reserve: most,
        for_windows: 0,
        refuses_copies: true,
        reserves_for_failover: true,
    };
    let ledger = ledger(&[usage(0), absurd, absurd]);
    assert!(ledger.room(&id(0)).full.contains(&id(1)) && ledger.is_exhausted());
}

#[test]
fn freed_memory_counts_as_free_until_it_is_returned_or_taken_again() {
    let mut gauge = Gauge::default();
    assert_eq!(gauge.sample(900, 800), 900);
    assert_eq!(gauge.sample(900, 300), 400, "the allocator keeps it");
    assert_eq!(gauge.sample(900, 500), 600, "and reuses it");
    assert_eq!(
        gauge.sample(950, 500),
        650,
        "the application's own memory counts"
    );
    assert_eq!(gauge.sample(650, 500), 650, "the allocator returns it");
    assert_eq!(gauge.sample(750, 600), 750);
}

#[test]
fn free_memory_that_the_allocator_fails_to_reuse_still_meets_the_hard_limit() {
    let fragmented = Usage {
        resident: 949_000,
        ..usage(100_000)
    };
    assert!(fragmented.is_full());
}
