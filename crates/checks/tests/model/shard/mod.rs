//! Model-checks the rules that a shard has around its engine: casts, timers, watchers and hints. It
//! also checks those that need whole frames or disks: the window, offers, durable replies,
//! schema versions and offloading.
//!
//! ```text
//!   views ──────────Install──▶ ┌───────────┐ ──next_frame─────▶ links: whole frames, in order,
//!   clients, watchers ─Call──▶ │ Shard × 3 │ ◀──receive_frame── each link at any speed
//!   actor with a Backup ◀────▶ └───────────┘ ──Cast───────────▶ another actor, which only listens
//! ```
//!
//! The shards run as in production: the model splits no frame, and clears none of their state. So
//! it can afford only one key and one new view. `model/data/mod.rs` has more views, and messages
//! that are lost, duplicated or reordered.

#![allow(unreachable_pub, reason = "modules of one test")]

mod actor;
mod checks;
mod disk;
mod node;
mod offloading;
mod values;
mod world;

use statekeeper_protocol::defect::Planted;
use statekeeper_protocol::types::DurabilityMode;

use crate::search::Size::{self, Small};
use crate::search::check_reaching;
use actor::Call::{Add, AddAndCast, AddAndSetTimer, AddAndSetTimers, Migrate, Read, Tell};
use checks::*;
use world::Cfg;
use world::Fate::{Crash, Evict, Join, Leave};

/// Three members without faults.
const NO_FAULTS: Cfg = Cfg {
    calls: &[],
    overlap: true,
    fates: &[],
    watchers: 0,
    passivations: 0,
    kills: 0,
    lapses: 0,
    ticks: 0,
    modes: &[],
    checkpoints: 0,
    readers: 0,
    has_disks: false,
    offloads: 0,
    disk_faults: &[],
    has_cache: false,
    is_short: false,
    are_near: false,
    planted: Planted::NONE,
};

const CASTS: Cfg = Cfg {
    calls: &[AddAndCast, AddAndCast],
    ..NO_FAULTS
};

const HANDLER: Cfg = Cfg {
    calls: &[Add, Tell],
    ..NO_FAULTS
};

const TIMER: Cfg = Cfg {
    calls: &[AddAndSetTimer],
    ticks: 2,
    ..NO_FAULTS
};

const TIMERS: Cfg = Cfg {
    calls: &[AddAndSetTimers],
    ..TIMER
};

const WATCHED: Cfg = Cfg {
    calls: &[Add],
    watchers: 1,
    ..NO_FAULTS
};

/// The first call creates an owner, the second one leaves a hint, and the third one uses the hint.
const HINTED: Cfg = Cfg {
    calls: &[Add, Add, Add],
    overlap: false,
    ..NO_FAULTS
};

const TWO_WRITES: Cfg = Cfg {
    calls: &[Add, Add],
    ..NO_FAULTS
};

const DURABLE: Cfg = Cfg {
    modes: &[DurabilityMode::Default, DurabilityMode::Durable],
    ..TWO_WRITES
};

/// A write-behind call, which asks no disk, and then a read in the default mode.
const READ_OF_UNWRITTEN: Cfg = Cfg {
    calls: &[Add, Read],
    modes: &[DurabilityMode::WriteBehind, DurabilityMode::Default],
    ..NO_FAULTS
};

/// The same, while a periodic checkpoint may be in progress.
const READ_DURING_A_CHECKPOINT: Cfg = Cfg {
    checkpoints: 1,
    ..READ_OF_UNWRITTEN
};

/// The callers do without the disks, but another actor must not.
const DURABLE_OUTPUTS: Cfg = Cfg {
    calls: &[AddAndCast],
    modes: &[DurabilityMode::WriteBehind; 2],
    ..NO_FAULTS
};

/// One durable call, and a new view at any time.
const DURABLE_IN_A_FAILOVER: Cfg = Cfg {
    calls: &[Add],
    fates: &[Crash],
    ..DURABLE
};

/// The actor is passivated, and then a holder leaves.
const OFFERS: Cfg = Cfg {
    calls: &[Add],
    passivations: 1,
    fates: &[Leave],
    ..TWO_WRITES
};

/// Only the last member in the ranking can read the state after the first call.
const MIGRATED: Cfg = Cfg {
    calls: &[Migrate, Add],
    overlap: false,
    passivations: 1,
    readers: 0b100,
    ..TWO_WRITES
};

/// Asserts that every state keeps every invariant, and that these cases occur.
fn holds(cfg: Cfg, cases: &[&str], size: Size) {
    check_reaching(cfg, size, &|case| {
        case == ALL_HAPPENS || cases.contains(&case)
    });
}

#[test]
fn a_cast_tells_only_of_a_change_that_survives_its_node() {
    let cases = [CAST_OUTLIVES, CAST_DROPPED];
    let crash = Cfg {
        fates: &[Crash],
        ..CASTS
    };
    holds(crash, &cases, Small);
    let alive = Cfg {
        calls: &[AddAndCast],
        fates: &[Evict, Leave],
        ..NO_FAULTS
    };
    holds(alive, &cases, Small);
}

#[test]
fn casts_leave_in_order_despite_a_passivation_a_kill_and_a_lapse_of_the_lease() {
    let cfg = Cfg {
        passivations: 1,
        kills: 1,
        lapses: 1,
        ..CASTS
    };
    holds(cfg, &[ALL_CASTS_LEAVE], Small);
}

#[test]
fn a_handler_calls_another_actor_only_with_a_state_that_survives() {
    let crash = Cfg {
        fates: &[Crash],
        ..HANDLER
    };
    holds(crash, &[HANDLER_WAITS], Small);
    let kill = Cfg {
        kills: 1,
        lapses: 1,
        ..HANDLER
    };
    holds(kill, &[HANDLER_WAITS], Small);
}

#[test]
fn a_handler_stops_waiting_when_its_actor_moves() {
    let cfg = Cfg {
        fates: &[Leave],
        ..HANDLER
    };
    holds(cfg, &[HANDLER_LEAVES], Small);
}

#[test]
fn a_timer_changes_the_state_once_beside_a_crash_or_a_new_home() {
    let crash = Cfg {
        fates: &[Crash],
        ..TIMER
    };
    holds(crash, &[FIRES_TWICE, FIRES_ON_PROBATION], Small);
    let join = Cfg {
        fates: &[Join],
        ticks: 1,
        ..TIMER
    };
    holds(join, &[FIRES_AT_NEW_HOME], Small);
}

#[test]
fn a_timer_activates_an_actor_that_was_passivated_or_killed() {
    let cfg = Cfg {
        passivations: 1,
        kills: 1,
        ..TIMER
    };
    holds(cfg, &[FIRES_TWICE, FIRES_WHEN_PASSIVATED], Small);
}

#[test]
fn each_timer_of_an_actor_and_each_round_changes_the_state_once() {
    let kill = Cfg {
        passivations: 1,
        kills: 1,
        ..TIMERS
    };
    holds(kill, &[FIRES_TWICE, FIRES_WHEN_PASSIVATED], Small);
}

#[test]
fn the_round_after_a_failed_one_comes_also_after_a_crash() {
    let crash = Cfg {
        fates: &[Crash],
        ticks: 1,
        ..TIMERS
    };
    holds(crash, &[FIRES_TWICE], Small);
}

#[test]
fn a_watcher_hears_of_the_last_change_without_polling() {
    let two_changes = Cfg {
        calls: &[Add, Add],
        passivations: 1,
        ..WATCHED
    };
    holds(two_changes, &[NOTIFIED_REMOTELY], Small);
    let two_watchers = Cfg {
        watchers: 2,
        ..WATCHED
    };
    holds(two_watchers, &[NOTIFIED_REMOTELY], Small);
}

#[test]
fn a_watcher_follows_its_actor_to_another_node() {
    let cfg = Cfg {
        fates: &[Crash],
        ..WATCHED
    };
    holds(cfg, &[NOTIFIED_REMOTELY], Small);
}

#[test]
fn a_call_is_answered_whatever_hint_its_node_has_learned() {
    let crash = Cfg {
        fates: &[Crash],
        ..HINTED
    };
    holds(crash, &[HINT_RIGHT, HINT_GONE], Small);
    let moved = Cfg {
        calls: &[Add, Add, Add, Add],
        passivations: 1,
        ..HINTED
    };
    holds(moved, &[HINT_RIGHT, HINT_WRONG], Small);
}

#[test]
fn no_write_is_lost_with_several_frames_in_flight() {
    let fates = &[Crash];
    holds(
        Cfg {
            fates,
            ..TWO_WRITES
        },
        &[WINDOW_USED, REPLY_CACHED],
        Small,
    );
}

#[test]
fn offers_put_all_copies_in_place() {
    holds(OFFERS, &[OFFERED_TWICE], Small);
    let fates = &[Crash, Evict];
    holds(Cfg { fates, ..OFFERS }, &[WANTED], Small);
    let fates = &[Join];
    holds(Cfg { fates, ..OFFERS }, &[OFFERED_TWICE], Small);
}

#[test]
fn a_durable_reply_waits_for_the_disks_of_its_copies_and_no_other() {
    holds(DURABLE, &[IS_DURABLE], Small);
}

#[test]
fn a_copy_that_asks_for_no_acknowledgement_is_acknowledged_by_its_disk() {
    let near = Cfg {
        are_near: true,
        ..DURABLE
    };
    holds(near, &[IS_DURABLE, UNASKED], Small);
    let crashing = Cfg {
        overlap: false,
        fates: &[Crash],
        ..near
    };
    holds(crashing, &[UNASKED], Small);
}

#[test]
fn a_durable_reply_is_on_two_disks_after_a_move() {
    let cfg = Cfg {
        overlap: false,
        passivations: 1,
        ..DURABLE
    };
    holds(cfg, &[IS_DURABLE], Small);
}

#[test]
fn a_read_shows_only_a_value_that_is_on_two_disks() {
    holds(READ_OF_UNWRITTEN, &[], Small);
    holds(READ_DURING_A_CHECKPOINT, &[], Small);
    let moved = Cfg {
        overlap: false,
        passivations: 1,
        ..READ_OF_UNWRITTEN
    };
    holds(moved, &[], Small);
    let watched = Cfg {
        calls: &[Add],
        watchers: 1,
        overlap: false,
        ..READ_OF_UNWRITTEN
    };
    holds(watched, &[], Small);
}

#[test]
fn another_actor_hears_only_of_a_change_that_is_on_two_disks() {
    holds(DURABLE_OUTPUTS, &[ALL_CASTS_LEAVE], Small);
    let calls = &[Add, Tell];
    holds(
        Cfg {
            calls,
            ..DURABLE_OUTPUTS
        },
        &[],
        Small,
    );
    let fates = &[Crash];
    holds(
        Cfg {
            fates,
            ..DURABLE_OUTPUTS
        },
        &[],
        Small,
    );
}

#[test]
fn a_durable_reply_waits_for_the_disks_of_a_new_view() {
    holds(DURABLE_IN_A_FAILOVER, &[OUTLASTS_VIEW], Small);
    let fates = &[Evict, Leave];
    let alive = Cfg {
        fates,
        ..DURABLE_IN_A_FAILOVER
    };
    holds(alive, &[OUTLASTS_VIEW], Small);
}

#[test]
fn an_actor_starts_on_a_member_that_can_read_it_and_moves_to_one() {
    let with = |fates, passivations, readers| Cfg {
        fates,
        passivations,
        readers,
        ..MIGRATED
    };
    holds(MIGRATED, &[MISPLACED], Small);
    holds(with(&[Crash, Leave], 0, 0b100), &[MISPLACED], Small);
    holds(with(&[Join], 0, 0b001), &[MISPLACED], Small);
}

/// Each planted defect of these rules violates a check.
#[cfg(debug_assertions)]
mod defects {
    use statekeeper_protocol::defect::Defect;

    use super::world::Action;
    use super::*;
    use crate::search::assert_violates_after;

    pub(super) fn violates(invariant: &'static str, defect: Defect, cfg: Cfg) {
        violates_after(&[], invariant, defect, cfg);
    }

    /// The same from a scripted opening, for a violation that is many steps away.
    pub(super) fn violates_after(opening: &[Action], invariant: &str, defect: Defect, cfg: Cfg) {
        let planted = defect.into();
        assert_violates_after(Cfg { planted, ..cfg }, opening, invariant);
    }

    #[test]
    fn an_offer_that_is_acknowledged_without_its_copy_leaves_one_copy() {
        violates(REPAIRED, Defect::OfferAckedEarly, OFFERS);
    }

    #[test]
    fn a_home_that_ignores_schema_versions_leaves_an_actor_where_it_cannot_be_read() {
        violates(PLACED, Defect::VersionIgnored, MIGRATED);
        violates(FOLLOWS, Defect::VersionIgnored, MIGRATED);
    }

    #[test]
    fn a_durable_reply_that_skips_a_wait_is_on_too_few_disks() {
        violates(ON_DISKS, Defect::DurableOnOwner, DURABLE);
        violates(ON_DISKS, Defect::SyncedByEarlierCheckpoint, DURABLE);
        violates(ON_DISKS, Defect::DelegatedEarly, DURABLE);
        violates(ON_DISKS, Defect::DurableAcrossViews, DURABLE_IN_A_FAILOVER);
    }

    #[test]
    fn a_read_that_skips_a_wait_shows_a_value_that_is_on_too_few_disks() {
        violates(ON_DISKS, Defect::ReadBeforeDisks, READ_OF_UNWRITTEN);
        violates(ON_DISKS, Defect::CopiedIsSynced, READ_DURING_A_CHECKPOINT);
    }

    #[test]
    fn a_cast_or_a_call_that_skips_the_disks_tells_of_a_change_that_they_lack() {
        violates(ON_DISKS, Defect::CastBeforeDisks, DURABLE_OUTPUTS);
        let calls = &[Add, Tell];
        violates(
            ON_DISKS,
            Defect::CastBeforeDisks,
            Cfg {
                calls,
                ..DURABLE_OUTPUTS
            },
        );
    }

    #[test]
    fn a_cast_before_the_backup_tells_of_a_change_that_is_lost() {
        let fates = &[Crash];
        violates(HEARD_KEPT, Defect::CastBeforeBackup, Cfg { fates, ..CASTS });
    }

    #[test]
    fn a_call_before_the_backup_tells_of_a_change_that_is_lost() {
        let fates = &[Crash];
        violates(
            HEARD_KEPT,
            Defect::CastBeforeBackup,
            Cfg { fates, ..HANDLER },
        );
    }

    #[test]
    fn a_timer_that_stays_in_the_backup_changes_the_state_twice() {
        violates(ONCE, Defect::TimerKept, TIMER);
    }

    #[test]
    fn a_timer_that_ends_with_a_failed_round_never_does_its_work() {
        violates(FIRES, Defect::FailureEndsRepeats, TIMERS);
    }

    #[test]
    fn a_watched_actor_that_is_passivated_changes_unnoticed() {
        violates(
            NOTIFIED,
            Defect::WatchedPassivates,
            Cfg {
                passivations: 1,
                ..WATCHED
            },
        );
    }

    #[test]
    fn a_call_that_follows_a_hint_to_a_lost_node_is_never_answered() {
        let fates = &[Crash];
        violates(ANSWERED, Defect::HintUnchecked, Cfg { fates, ..HINTED });
    }
}
