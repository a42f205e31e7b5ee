//! The data protocol under every order of messages, crashes, evictions, joins and leaves: see [`model`].
//!
//! Each configuration asserts how many states it has, so that neither the model nor a check can shrink unnoticed;
//! where the protocol changes, the new number belongs into the same commit. Of each configuration `TEST_DEPTH=quick` visits the
//! first states, and `merge` all, but for the largest ones. `nightly` visits all of these too, in half an hour and 6 GB of memory:
//! `TEST_DEPTH=nightly cargo test --release --test rules model_ -- --nocapture --test-threads 1`. A release build cannot have the
//! deliberate defects.
//!
//! An identity's number is its rank for the one key: 0 is the home. A joiner is a new or a restarted process.

use std::collections::BTreeSet;
use std::time::Instant;

use crate::model::checks::heals;
use crate::model::net::Set;
use crate::model::world::{Action, Cfg, World};
use crate::support::depth::at_depth;
use stateright::{Checker, Expectation, HasDiscoveries, Model, Path};

/// Members 0, 1 and 2; two clients with one operation each; one crash and one eviction.
const THREE: Cfg = Cfg::BASE;

fn set(members: &[u8]) -> Set {
    members.iter().map(|n| 1 << n).sum()
}

/// Three members, of which some are evicted, and a fourth node that joins or replaces.
fn joined_by(joiner: u8) -> Cfg {
    let all = set(&[0, 1, 2, 3]);
    Cfg {
        init: all & !set(&[joiner]),
        joiners: set(&[joiner]),
        joins: 1,
        ..THREE
    }
}

struct Explored {
    states: usize,
    violated: Option<(&'static str, Path<World, Action>)>,
    unreached: Vec<&'static str>,
}

/// So many states are visited of a configuration that is too large for the depth; a quarter of them at `TEST_DEPTH=quick`.
const FIRST: usize = 2_000;

/// At `TEST_DEPTH=quick`, a state is visited only if fewer steps lead to it.
const STEPS: usize = 6;

/// So many are looked through for a defect at `TEST_DEPTH=quick`.
#[cfg(debug_assertions)]
const FIRST_WITH_DEFECT: usize = 2_000;

/// Visits the states of a configuration, at most about so many, or stops at the first violation of an invariant that counts.
fn explore(cfg: &Cfg, states_max: usize, counts: impl Fn(&str) -> bool) -> Explored {
    let start = Instant::now();
    // To see whether a state heals takes longer than all else.
    let live_every = cfg.live_every * at_depth(8, 1, 1);
    let cfg = Cfg {
        live_every,
        ..cfg.clone()
    };
    let of = |expectation: Expectation| -> BTreeSet<&'static str> {
        cfg.properties()
            .iter()
            .filter(|p| p.expectation == expectation)
            .map(|p| p.name)
            .collect()
    };
    let (mut invariants, goals) = (of(Expectation::Always), of(Expectation::Sometimes));
    invariants.retain(|invariant| counts(invariant));
    let checker = cfg
        .clone()
        .checker()
        .threads(1)
        .target_state_count(states_max)
        .target_max_depth(at_depth(STEPS, usize::MAX, usize::MAX))
        .finish_when(HasDiscoveries::AnyOf(invariants.clone()))
        .spawn_bfs()
        .join();
    let found = checker.discoveries();
    let states = checker.unique_state_count();
    println!(
        "{states} states, {} steps, {:.1} s: {cfg:?}",
        checker.state_count(),
        start.elapsed().as_secs_f32()
    );
    Explored {
        states,
        unreached: goals
            .into_iter()
            .filter(|goal| !found.contains_key(goal))
            .collect(),
        violated: found
            .into_iter()
            .find(|(check, _)| invariants.contains(check)),
    }
}

/// Every state of the configuration keeps every invariant, and there are exactly so many.
fn holds(cfg: &Cfg, states: usize) {
    holds_within(cfg, states, at_depth(FIRST / 4, usize::MAX, usize::MAX));
}

/// Those that are visited keep every invariant. If these are all, there are exactly so many.
fn holds_within(cfg: &Cfg, states: usize, states_max: usize) {
    let explored = explore(cfg, states_max, |_| true);
    if let Some((check, path)) = explored.violated {
        let last = path.last_state().clone();
        path.into_actions()
            .iter()
            .for_each(|action| println!("   {action:?}"));
        println!("{last:?}\n{:?}", heals(cfg, &last));
        panic!("violated: {check}");
    }
    if states_max < usize::MAX {
        return;
    }
    assert_eq!(
        explored.unreached,
        Vec::<&str>::new(),
        "these never happen, so the model is empty"
    );
    assert_eq!(explored.states, states, "the number of states changed");
}

/// The same of all of these, or of the one with the number `ONLY`; of every fourth one at `TEST_DEPTH=quick`.
fn all_hold(table: &[(Cfg, usize)], states_max: usize) {
    let only: Option<usize> = std::env::var("ONLY").ok().and_then(|n| n.parse().ok());
    for (_, (cfg, states)) in table
        .iter()
        .enumerate()
        .filter(|(n, _)| only.is_none_or(|only| only == *n))
        .step_by(at_depth(4, 1, 1))
    {
        holds_within(cfg, *states, states_max);
    }
}

#[test]
fn three_members_and_a_retry() {
    holds(
        &Cfg {
            clients: 1,
            retries: 1,
            live_every: 1,
            ..THREE
        },
        16_956,
    );
}

#[test]
fn three_members_and_two_clients() {
    holds(
        &Cfg {
            live_every: 8,
            ..THREE
        },
        27_977,
    );
}

#[test]
fn several_versions_under_way() {
    holds(
        &Cfg {
            slow_server: true,
            ..THREE
        },
        55_387,
    );
    holds(
        &Cfg {
            slow_puts: true,
            ..THREE
        },
        26_194,
    );
    holds(
        &Cfg {
            slow_server: true,
            slow_puts: true,
            crashes: 0,
            ..THREE
        },
        57_031,
    );
}

/// The outboxes and the frames of the program, with acknowledgements that come when the frame was given up.
#[test]
fn copies_in_frames() {
    let table = [
        (
            Cfg {
                framed: true,
                clients: 1,
                retries: 1,
                live_every: 8,
                ..THREE
            },
            40_579,
        ),
        (
            Cfg {
                framed: true,
                slow_server: true,
                ..THREE
            },
            143_300,
        ),
        (
            Cfg {
                framed: true,
                slow_puts: true,
                ..THREE
            },
            100_545,
        ),
        (
            Cfg {
                framed: true,
                give_ups: 1,
                clients: 1,
                ops: 2,
                ..THREE
            },
            58_073,
        ),
        (
            Cfg {
                framed: true,
                clients: 1,
                crashes: 0,
                ..joined_by(0)
            },
            387_513,
        ),
        (
            Cfg {
                framed: true,
                ops: 2,
                crashes: 1,
                evicts: 1,
                live_every: 16,
                ..RESTED
            },
            238_653,
        ),
    ];
    all_hold(&table, at_depth(FIRST / 4, usize::MAX, usize::MAX));
}

#[test]
fn a_joiner_becomes_the_home() {
    holds(
        &Cfg {
            clients: 1,
            ..joined_by(0)
        },
        166_793,
    );
}

#[test]
fn a_joiner_becomes_the_first_keeper() {
    holds(
        &Cfg {
            clients: 1,
            ..joined_by(1)
        },
        106_470,
    );
}

#[test]
fn a_joiner_comes_to_the_survivor_of_two() {
    holds(
        &Cfg {
            init: set(&[1, 2]),
            clients: 1,
            retries: 1,
            ..joined_by(0)
        },
        207_725,
    );
    holds(
        &Cfg {
            init: set(&[0, 1]),
            clients: 1,
            retries: 1,
            ..joined_by(2)
        },
        110_826,
    );
}

#[test]
fn requests_that_go_past_the_part() {
    holds(
        &Cfg {
            direct: true,
            slow_server: true,
            ..THREE
        },
        56_345,
    );
    holds(
        &Cfg {
            direct: true,
            slow_puts: true,
            clients: 1,
            retries: 1,
            ..THREE
        },
        13_676,
    );
    holds(
        &Cfg {
            direct: true,
            slow_puts: true,
            reads: true,
            lease: true,
            ops: 2,
            crashes: 0,
            ..THREE
        },
        229_523,
    );
}

#[test]
fn reads_under_a_lease() {
    holds(
        &Cfg {
            ops: 2,
            reads: true,
            lease: true,
            crashes: 0,
            ..THREE
        },
        145_010,
    );
}

/// Once the home hosts the server type, and once it does not.
#[test]
fn nodes_that_host_nothing_pass_requests_on() {
    for (frontend, states) in [(0, 22_716), (2, 21_359)] {
        holds(
            &Cfg {
                frontends: set(&[frontend]),
                clients: 1,
                retries: 1,
                live_every: 1,
                ..THREE
            },
            states,
        );
    }
}

#[test]
fn a_leave_beside_an_eviction() {
    holds(
        &Cfg {
            clients: 1,
            retries: 1,
            leaves: 1,
            crashes: 0,
            ..THREE
        },
        141_702,
    );
}

#[test]
fn two_backups_survive_two_losses() {
    let four = set(&[0, 1, 2, 3]);
    holds(
        &Cfg {
            backups: 2,
            init: four,
            clients: 1,
            crashes: 2,
            ..THREE
        },
        65_585,
    );
}

#[test]
fn two_losses_one_after_the_other() {
    holds(
        &Cfg {
            init: set(&[0, 1, 2, 3]),
            clients: 1,
            crashes: 2,
            evicts: 2,
            ..THREE
        },
        35_116,
    );
}

/// Four members, of which two share a machine, which is lost.
const TOGETHER: Cfg = Cfg {
    init: 0b1111,
    together: 0b0011,
    clients: 1,
    crashes: 2,
    ..THREE
};

#[test]
fn a_machine_with_two_nodes_is_lost() {
    holds(&TOGETHER, 11_349);
    let home_and_last = Cfg {
        together: set(&[0, 3]),
        ..TOGETHER
    };
    holds(&home_and_last, 10_521);
}

#[test]
fn more_losses_than_backups_break_nothing_but_the_promise_to_keep() {
    holds(
        &Cfg {
            constrained: false,
            ..THREE
        },
        39_763,
    );
}

/// One client, whose server may go to rest whenever it is idle.
const RESTED: Cfg = Cfg {
    clients: 1,
    rests: 1,
    crashes: 0,
    evicts: 0,
    live_every: 1,
    ..THREE
};

/// Whoever was the owner a moment ago, or never: a request that goes there first is answered once, and with the truth.
#[test]
fn a_hint_may_be_wrong() {
    let table = [
        (
            Cfg {
                clients: 1,
                retries: 1,
                hints: true,
                live_every: 1,
                ..THREE
            },
            112_468,
        ),
        (
            Cfg {
                hints: true,
                crashes: 0,
                ..THREE
            },
            78_341,
        ),
        (
            Cfg {
                hints: true,
                ops: 2,
                ..RESTED
            },
            6_857,
        ),
        (
            Cfg {
                hints: true,
                clients: 1,
                crashes: 0,
                evicts: 0,
                ..joined_by(0)
            },
            3_305,
        ),
        (
            Cfg {
                hints: true,
                clients: 1,
                crashes: 0,
                leaves: 1,
                evicts: 0,
                ..THREE
            },
            8_569,
        ),
    ];
    all_hold(&table, at_depth(FIRST / 4, usize::MAX, usize::MAX));
}

#[test]
fn a_server_at_rest_is_asked_again() {
    holds(
        &Cfg {
            retries: 1,
            ..RESTED
        },
        3_407,
    );
    holds(
        &Cfg {
            ops: 2,
            slow_server: true,
            slow_puts: true,
            ..RESTED
        },
        7_242,
    );
    holds(
        &Cfg {
            clients: 2,
            reads: true,
            lease: true,
            ..RESTED
        },
        5_207,
    );
}

#[test]
fn a_server_goes_to_rest_twice_in_one_epoch() {
    holds(
        &Cfg {
            rests: 2,
            ops: 2,
            live_every: 4,
            ..RESTED
        },
        15_968,
    );
}

#[test]
fn a_server_goes_to_rest_beside_a_loss() {
    holds(
        &Cfg {
            ops: 2,
            crashes: 1,
            evicts: 1,
            live_every: 4,
            ..RESTED
        },
        78_031,
    );
    holds(
        &Cfg {
            retries: 1,
            evicts: 1,
            live_every: 16,
            ..RESTED
        },
        55_115,
    );
}

#[test]
fn a_server_with_two_backups_goes_to_rest() {
    holds(
        &Cfg {
            backups: 2,
            init: set(&[0, 1, 2, 3]),
            crashes: 1,
            ..RESTED
        },
        2_471,
    );
}

#[test]
fn a_server_goes_to_rest_beside_a_join_or_a_leave() {
    holds(
        &Cfg {
            live_every: 1,
            init: joined_by(0).init,
            joiners: set(&[0]),
            joins: 1,
            ..RESTED
        },
        3_823,
    );
    holds(
        &Cfg {
            ops: 2,
            leaves: 1,
            live_every: 16,
            ..RESTED
        },
        135_994,
    );
}

/// It rests like any other, and two views later nothing is left of it.
#[test]
fn a_deleted_server_is_forgotten() {
    const DELETED: Cfg = Cfg {
        ops: 2,
        deletes: true,
        live_every: 16,
        ..RESTED
    };
    holds(
        &Cfg {
            leaves: 1,
            ..DELETED
        },
        227_108,
    );
    holds(
        &Cfg {
            crashes: 1,
            evicts: 1,
            ..DELETED
        },
        91_807,
    );
}

/// More of them at once.
#[test]
fn everything_at_rest_that_fits() {
    let table = [
        (
            Cfg {
                ops: 2,
                rests: 2,
                crashes: 1,
                evicts: 1,
                live_every: 64,
                ..RESTED
            },
            398_456,
        ),
        (
            Cfg {
                retries: 1,
                crashes: 1,
                evicts: 1,
                live_every: 64,
                ..RESTED
            },
            120_087,
        ),
        (
            Cfg {
                retries: 1,
                rests: 2,
                live_every: 64,
                ..RESTED
            },
            23_228,
        ),
        (
            Cfg {
                clients: 2,
                crashes: 1,
                evicts: 1,
                live_every: 64,
                ..RESTED
            },
            300_675,
        ),
        (
            Cfg {
                crashes: 1,
                evicts: 1,
                live_every: 64,
                init: joined_by(0).init,
                joiners: set(&[0]),
                joins: 1,
                ..RESTED
            },
            515_261,
        ),
        (
            Cfg {
                backups: 2,
                init: set(&[0, 1, 2, 3]),
                ops: 2,
                live_every: 64,
                ..RESTED
            },
            186_994,
        ),
        (
            Cfg {
                clients: 2,
                rests: 2,
                reads: true,
                lease: true,
                live_every: 64,
                ..RESTED
            },
            37_082,
        ),
        (
            Cfg {
                ops: 2,
                leaves: 1,
                evicts: 1,
                live_every: 64,
                ..RESTED
            },
            867_497,
        ),
        (
            Cfg {
                ops: 2,
                crashes: 1,
                evicts: 1,
                slow_server: true,
                slow_puts: true,
                live_every: 64,
                ..RESTED
            },
            372_194,
        ),
        (
            Cfg {
                ops: 2,
                init: joined_by(1).init,
                joiners: set(&[1]),
                joins: 1,
                ..RESTED
            },
            153_736,
        ),
        (
            Cfg {
                ops: 2,
                live_every: 64,
                init: joined_by(0).init,
                joiners: set(&[0]),
                joins: 1,
                ..RESTED
            },
            479_599,
        ),
    ];
    all_hold(&table, at_depth(FIRST / 4, FIRST, usize::MAX));
}

/// All configurations of the executable specification that fit into memory, and more of the real machine.
#[test]
fn everything_that_fits() {
    let three = Cfg {
        slow_reports: false,
        ..THREE
    };
    let joined_by = |joiner| Cfg {
        slow_reports: false,
        ..joined_by(joiner)
    };
    let four = Cfg {
        init: set(&[0, 1, 2, 3]),
        ..three.clone()
    };
    let table = [
        (
            Cfg {
                retries: 1,
                ..three.clone()
            },
            573_284,
        ),
        (
            Cfg {
                ops: 2,
                reads: true,
                lease: true,
                ..three.clone()
            },
            345_209,
        ),
        (
            Cfg {
                slow_server: true,
                slow_puts: true,
                ..three.clone()
            },
            121_538,
        ),
        (
            Cfg {
                slow_server: true,
                clients: 1,
                retries: 1,
                ..three.clone()
            },
            36_319,
        ),
        (
            Cfg {
                slow_server: true,
                slow_puts: true,
                clients: 1,
                ..joined_by(0)
            },
            410_676,
        ),
        (joined_by(0), 4_473_046),
        (joined_by(1), 3_483_914),
        (joined_by(2), 3_161_552),
        (
            Cfg {
                joiners: set(&[3]),
                joins: 1,
                ..three.clone()
            },
            2_779_825,
        ),
        (
            Cfg {
                clients: 1,
                retries: 1,
                ..joined_by(0)
            },
            2_534_029,
        ),
        (
            Cfg {
                reads: true,
                lease: true,
                ..joined_by(0)
            },
            2_883_147,
        ),
        (
            Cfg {
                init: set(&[0, 1]),
                retries: 1,
                ..joined_by(2)
            },
            3_477_604,
        ),
        (
            Cfg {
                init: set(&[1, 2]),
                retries: 1,
                ..joined_by(0)
            },
            5_914_787,
        ),
        (
            Cfg {
                crashes: 2,
                evicts: 2,
                ..four.clone()
            },
            1_663_496,
        ),
        (
            Cfg {
                clients: 1,
                leaves: 1,
                ..four.clone()
            },
            1_044_468,
        ),
        (
            Cfg {
                backups: 2,
                ..four.clone()
            },
            5_339_921,
        ),
        (
            Cfg {
                backups: 2,
                evicts: 2,
                clients: 1,
                ..four.clone()
            },
            458_757,
        ),
        (
            Cfg {
                constrained: false,
                clients: 1,
                crashes: 2,
                evicts: 2,
                retries: 1,
                live_every: 0,
                ..four
            },
            5_951_934,
        ),
    ];
    all_hold(&table, at_depth(FIRST / 4, FIRST, usize::MAX));
}

/// Four members, of which a call may end two. One of them hosts no servers, and forwards the call.
const DEADLY: Cfg = Cfg {
    init: 0b1111,
    frontends: 0b1000,
    clients: 1,
    deadly: true,
    crashes: 0,
    evicts: 2,
    slow_reports: false,
    // The call would end nodes in the closure, too.
    live_every: 0,
    ..THREE
};

#[test]
fn a_call_that_ends_its_node() {
    holds(&DEADLY, 164);
    let beside_another = Cfg {
        clients: 2,
        ..DEADLY
    };
    holds(&beside_another, 4_305);
}

/// Each deliberate defect of the data protocol violates a check, in a small configuration.
#[cfg(debug_assertions)]
mod defects {
    use crate::model::checks::*;
    use statekeeper::protocol::defect::Defect;

    use super::*;

    /// One client's operation, one crash and one eviction.
    const ONE: Cfg = Cfg {
        clients: 1,
        live_every: 0,
        ..THREE
    };

    /// And once more, by any node.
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

    /// Its server goes to rest, and another client asks.
    const RESTING: Cfg = Cfg {
        rests: 1,
        ops: 2,
        crashes: 0,
        evicts: 0,
        live_every: 1,
        ..ONE
    };

    fn violates(check: &str, defect: Defect, cfg: Cfg) {
        let planted = defect.into();
        let cfg = Cfg { planted, ..cfg };
        let states_max = at_depth(FIRST_WITH_DEFECT, usize::MAX, usize::MAX);
        let found = explore(&cfg, states_max, |invariant| invariant == check);
        let Some((_, path)) = found.violated else {
            assert!(
                states_max < usize::MAX,
                "{defect:?} does not violate {check}"
            );
            return;
        };
        println!(
            "{defect:?} after {} steps: {check}",
            path.into_actions().len()
        );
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
        violates(I2_AUTHORITY, Defect::PartialInquiry, new_home());
    }

    #[test]
    fn a_write_of_an_earlier_epoch_loses_what_was_acknowledged() {
        let new_keeper = Cfg {
            crashes: 1,
            joiners: set(&[1]),
            init: set(&[0, 2, 3]),
            ..new_home()
        };
        violates(I2_DURABLE, Defect::NoEpochCheckOnPut, new_keeper);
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
        violates(I2_DURABLE, Defect::KeepersPresumed, leaving);
    }

    #[test]
    fn an_acknowledgement_that_counts_for_another_frame_loses_what_was_acknowledged() {
        let given_up = Cfg {
            framed: true,
            give_ups: 1,
            ops: 2,
            ..ONE
        };
        violates(I2_DURABLE, Defect::AnyFrame, given_up);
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
    fn a_server_that_does_not_hear_the_ids_applies_a_retry_twice() {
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
    fn a_grant_taken_for_an_acknowledgement_makes_two_owners() {
        let read = Cfg {
            clients: 2,
            reads: true,
            lease: true,
            ..new_home()
        };
        violates(I1_OWN, Defect::GrantIsAck, read);
    }

    #[test]
    fn a_server_that_answers_what_is_not_backed_up_lets_a_read_be_forgotten() {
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
    fn a_record_at_rest_dropped_before_the_others_have_it_is_lost() {
        let crash = Cfg {
            ops: 1,
            crashes: 1,
            ..RESTING
        };
        violates(I2_DURABLE, Defect::RestWithoutAcks, crash);
    }

    #[test]
    fn a_server_that_rests_without_a_version_of_its_own_is_never_served_again() {
        violates(I4, Defect::RestSameVersion, RESTING);
    }

    #[test]
    fn a_deleted_server_is_back_where_its_record_goes_while_an_older_copy_is_left() {
        let cfg = Cfg {
            ops: 2,
            deletes: true,
            evicts: 1,
            live_every: 0,
            ..RESTED
        };
        violates(I2_AUTHORITY, Defect::BlankDroppedEarly, cfg);
    }

    #[test]
    fn a_call_passed_on_at_once_ends_a_node_while_copies_are_missing() {
        violates(UNDEADLY, Defect::SuspectAtOnce, DEADLY);
    }

    #[test]
    fn a_call_passed_on_for_ever_ends_a_third_node() {
        violates(UNDEADLY, Defect::SuspectForever, DEADLY);
    }

    #[test]
    fn a_grant_of_before_the_rest_makes_two_owners() {
        violates(I1_OWN, Defect::GrantBeforeRest, RESTING);
    }

    #[test]
    fn a_grant_of_before_the_rest_forgets_what_was_acknowledged() {
        violates(
            I2_ANSWER,
            Defect::GrantBeforeRest,
            Cfg {
                rests: 2,
                ..RESTING
            },
        );
    }
}
