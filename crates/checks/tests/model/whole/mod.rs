//! Model-checks whole nodes under bounded deviations from a default schedule: see [`harness`].

mod harness;

use std::collections::BTreeSet;
use std::time::Instant;

use crate::search::{affordable, selected};
use crate::whole::harness::choices::Action;
use crate::whole::harness::world::{Budget, Cfg, World, checks, goals};
use statekeeper_harness::depth::at_depth;
use statekeeper_protocol::defect::Planted;
use stateright::{Checker, HasDiscoveries, Model, Path};

const NOTHING: Budget = Budget {
    requests: 0,
    holds: 0,
    crashes: 0,
    death_notices: 0,
    restarts: 0,
    partitions: 0,
    forgets: 0,
    leaves: 0,
    passivations: 0,
    connects: &[],
};

/// Three members of one cluster.
const THREE: Cfg = Cfg {
    nodes: 3,
    formed: true,
    listed: false,
    files: true,
    reckless: false,
    recovers: true,
    budget: NOTHING,
    ticks: 20,
    recovery_ticks: 14,
    partition_ticks: 6,
    planted: Planted::NONE,
};

/// Two members of one cluster.
const TWO: Cfg = Cfg { nodes: 2, ..THREE };

struct Explored {
    states: usize,
    found: BTreeSet<&'static str>,
    violated: Option<(&'static str, Path<World, Action>)>,
}

/// The number of states visited in a configuration that is too large for the test depth; a quarter
/// of that at `TEST_DEPTH=quick`.
const FIRST: usize = 2_000;

/// Visits up to about `states_max` states, and stops at the first violation of a check in `counts`.
fn explore(cfg: &Cfg, states_max: usize, counts: &[&'static str]) -> Explored {
    let start = Instant::now();
    let counts: BTreeSet<&'static str> = counts.iter().copied().collect();
    let checker = (*cfg)
        .checker()
        .threads(1)
        .target_state_count(states_max)
        .finish_when(HasDiscoveries::AnyOf(counts.clone()))
        .spawn_dfs()
        .join();
    let (states, seconds) = (checker.unique_state_count(), start.elapsed().as_secs_f32());
    println!("{states} states, {seconds:.1} s: {:?}", cfg.budget);
    let discoveries = checker.discoveries();
    Explored {
        states,
        found: discoveries.keys().copied().collect(),
        violated: discoveries
            .into_iter()
            .find(|(check, _)| counts.contains(check)),
    }
}

/// Asserts that every state passes every check, that the `goals` are reached, and that there are
/// exactly `states` states.
fn holds(cfg: &Cfg, goals: &[&str], states: usize) {
    holds_within(
        cfg,
        goals,
        states,
        at_depth(FIRST / 4, usize::MAX, usize::MAX),
    );
}

/// Asserts that every visited state passes every check. If the search is exhaustive, also asserts
/// the goals and the state count.
fn holds_within(cfg: &Cfg, goals: &[&str], states: usize, states_max: usize) {
    let states_max = affordable(states, states_max);
    let explored = explore(cfg, states_max, &checks::ALL);
    if let Some((check, path)) = explored.violated {
        let last = path.last_state().clone();
        for (before, action) in path.into_vec() {
            println!("{}", before.line());
            println!("{action:?}");
        }
        println!("{last:#?}");
        panic!("violated: {check}");
    }
    if states_max < usize::MAX {
        return;
    }
    for goal in goals {
        assert!(explored.found.contains(goal), "this never happens: {goal}");
    }
    assert_eq!(explored.states, states, "the number of states changed");
}

#[test]
fn a_crash_that_one_node_notices_late() {
    let budget = Budget {
        requests: 1,
        crashes: 1,
        holds: 1,
        ..NOTHING
    };
    holds(
        &Cfg { budget, ..THREE },
        &[goals::ANSWERED, goals::RECOVERED],
        232_177,
    );
}

#[test]
fn a_crash_between_two_requests() {
    let budget = Budget {
        requests: 2,
        crashes: 1,
        ..NOTHING
    };
    holds(
        &Cfg { budget, ..THREE },
        &[goals::ANSWERED, goals::RECOVERED],
        75_822,
    );
}

#[test]
fn a_witnessed_crash() {
    let budget = Budget {
        requests: 1,
        crashes: 1,
        death_notices: 1,
        ..NOTHING
    };
    holds(
        &Cfg { budget, ..THREE },
        &[goals::WITNESSED, goals::RECOVERED],
        106_788,
    );
}

#[test]
fn a_partitioned_node_is_evicted_and_comes_back() {
    let budget = Budget {
        requests: 1,
        partitions: 1,
        holds: 1,
        ..NOTHING
    };
    holds(
        &Cfg { budget, ..THREE },
        &[goals::ANSWERED, goals::REJOINED],
        98_714,
    );
}

#[test]
fn both_sides_of_a_partition_are_asked() {
    let budget = Budget {
        requests: 2,
        partitions: 1,
        ..NOTHING
    };
    holds(
        &Cfg { budget, ..THREE },
        &[goals::ANSWERED, goals::REJOINED],
        34_398,
    );
}

#[test]
fn the_survivor_of_two_goes_on_with_the_restarted_other() {
    let budget = Budget {
        requests: 1,
        crashes: 1,
        restarts: 1,
        holds: 1,
        ..NOTHING
    };
    holds(
        &Cfg { budget, ..TWO },
        &[goals::ANSWERED, goals::RECOVERED],
        222_037,
    );
}

#[test]
fn a_restart_beside_an_eviction() {
    let budget = Budget {
        requests: 1,
        crashes: 1,
        restarts: 1,
        ..NOTHING
    };
    holds(
        &Cfg { budget, ..THREE },
        &[goals::ANSWERED, goals::RECOVERED],
        35_087,
    );
}

#[test]
fn a_crashed_node_is_forgotten() {
    let budget = Budget {
        requests: 1,
        crashes: 1,
        forgets: 1,
        ..NOTHING
    };
    holds(
        &Cfg { budget, ..THREE },
        &[goals::ANSWERED, goals::RECOVERED],
        43_416,
    );
}

#[test]
fn a_node_leaves() {
    let budget = Budget {
        requests: 1,
        leaves: 1,
        ..NOTHING
    };
    holds(
        &Cfg { budget, ..THREE },
        &[goals::ANSWERED, goals::LEFT],
        4_501,
    );
    let held = Budget { holds: 1, ..budget };
    holds(
        &Cfg {
            budget: held,
            ..TWO
        },
        &[goals::ANSWERED, goals::LEFT],
        12_874,
    );
}

#[test]
fn an_actor_is_passivated_between_two_requests_beside_a_crash() {
    let budget = Budget {
        requests: 2,
        passivations: 1,
        crashes: 1,
        ..NOTHING
    };
    holds(
        &Cfg {
            budget,
            ticks: 18,
            ..THREE
        },
        &[goals::ANSWERED, goals::RECOVERED],
        93_614,
    );
}

#[test]
fn nodes_that_connect_to_each_other_become_one_cluster() {
    let alone = Cfg {
        formed: false,
        ..THREE
    };
    let crossed = Budget {
        holds: 2,
        connects: &[(0, 1), (1, 0)],
        ..NOTHING
    };
    holds(
        &Cfg {
            nodes: 2,
            budget: crossed,
            ..alone
        },
        &[goals::RECOVERED],
        102_075,
    );
}

#[test]
fn nodes_that_connect_in_a_cycle_become_one_cluster() {
    let cycle = Budget {
        connects: &[(0, 1), (1, 2), (2, 0)],
        ..NOTHING
    };
    holds(
        &Cfg {
            formed: false,
            budget: cycle,
            ..THREE
        },
        &[goals::RECOVERED],
        11_571,
    );
}

/// Three nodes that share one list.
const LISTED: Cfg = Cfg {
    listed: true,
    reckless: true,
    ticks: 17,
    ..THREE
};

#[test]
fn nodes_with_one_list_bootstrap_one_cluster() {
    let budget = Budget {
        holds: 1,
        crashes: 1,
        restarts: 1,
        ..NOTHING
    };
    let formed = false;
    holds(
        &Cfg {
            formed,
            budget,
            ..LISTED
        },
        &[goals::RECOVERED],
        20_536,
    );
}

#[test]
fn a_new_cluster_admits_a_group_beside_a_crash() {
    let budget = Budget {
        requests: 1,
        crashes: 1,
        restarts: 1,
        ..NOTHING
    };
    let cfg = Cfg {
        formed: false,
        budget,
        ..LISTED
    };
    holds(&cfg, &[goals::ANSWERED, goals::RECOVERED], 6_803);
}

#[test]
fn after_the_loss_of_a_majority_the_survivor_goes_on_with_those_that_are_back() {
    for (listed, files, states) in [(true, false, 177_535), (false, true, 176_656)] {
        let budget = Budget {
            requests: 1,
            crashes: 2,
            restarts: 2,
            ..NOTHING
        };
        let goals = [goals::ANSWERED, goals::RECOVERED, goals::LOSS_REPORTED];
        holds(
            &Cfg {
                listed,
                files,
                budget,
                ..LISTED
            },
            &goals,
            states,
        );
    }
}

/// More deviations at once.
#[test]
fn everything_that_fits() {
    let one = Budget {
        requests: 1,
        ..NOTHING
    };
    let table = [
        (
            Budget {
                crashes: 1,
                holds: 1,
                death_notices: 1,
                ..one
            },
            THREE,
            1_894_547,
        ),
        (
            Budget {
                requests: 2,
                crashes: 1,
                holds: 1,
                ..one
            },
            THREE,
            1_543_677,
        ),
        (
            Budget {
                crashes: 1,
                holds: 2,
                restarts: 1,
                ..one
            },
            TWO,
            1_803_481,
        ),
        (
            Budget {
                crashes: 1,
                death_notices: 1,
                restarts: 1,
                forgets: 1,
                ..one
            },
            THREE,
            2_144_498,
        ),
    ];
    let states_max = at_depth(FIRST / 4, FIRST, usize::MAX);
    for &(budget, cfg, states) in selected(&table) {
        let cfg = Cfg { budget, ..cfg };
        holds_within(&cfg, &[goals::ANSWERED], states, states_max);
    }
}

/// The checks also find planted defects in whole nodes. Two defects are found only here.
#[cfg(debug_assertions)]
mod defects {
    use statekeeper_protocol::defect::Defect;

    use super::*;

    const PARTITION: Cfg = Cfg {
        budget: Budget {
            requests: 2,
            partitions: 1,
            ..NOTHING
        },
        ..THREE
    };

    const CRASH: Cfg = Cfg {
        budget: Budget {
            requests: 1,
            crashes: 1,
            restarts: 1,
            ..NOTHING
        },
        ..TWO
    };

    fn violates(check: &'static str, defect: Defect, cfg: Cfg) {
        let planted = defect.into();
        let found = explore(&Cfg { planted, ..cfg }, usize::MAX, &[check]).violated;
        let (_, path) = found.unwrap_or_else(|| panic!("{defect:?} does not violate {check}"));
        println!("{defect:?} after {} steps", path.into_actions().len());
    }

    #[test]
    fn an_evicted_identity_that_comes_back_is_seen() {
        violates(checks::V2, Defect::Readmit, PARTITION);
    }

    #[test]
    fn a_lost_connection_that_counts_as_a_death_lets_an_evicted_node_serve() {
        violates(checks::L1, Defect::WrongDead, PARTITION);
    }

    #[test]
    fn a_lost_connection_that_counts_as_a_death_forks_a_pair() {
        violates(
            checks::V1,
            Defect::WrongDead,
            Cfg {
                nodes: 2,
                ..PARTITION
            },
        );
    }

    #[test]
    fn a_forgetful_restart_under_the_same_identity_is_noticed() {
        violates(checks::UNBROKEN, Defect::Amnesia, CRASH);
    }

    #[test]
    fn authority_without_a_barrier_is_surprised() {
        violates(checks::UNBROKEN, Defect::NoBarrier, PARTITION);
    }

    #[test]
    fn an_answer_before_the_copy_is_there_is_lost() {
        violates(checks::I2, Defect::ReplyBeforeAck, CRASH);
    }

    #[test]
    fn an_actor_that_does_not_hear_the_ids_applies_a_retry_twice() {
        violates(checks::I3, Defect::NoDedup, CRASH);
    }
}
