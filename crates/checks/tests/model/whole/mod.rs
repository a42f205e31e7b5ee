//! Model-checks whole nodes under bounded deviations from a default schedule: see [`harness`].

mod harness;

use statekeeper_protocol::defect::Planted;

use crate::search::Size::{self, Large, Medium, Small};
use crate::search::{check_reaching, selected};
use crate::whole::harness::world::goals::*;
use crate::whole::harness::world::{Budget, Cfg};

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
    offers: true,
    budget: NOTHING,
    ticks: 20,
    recovery_ticks: 14,
    partition_ticks: 6,
    planted: Planted::NONE,
};

/// Two members of one cluster, whose actor is too small for offers.
const TWO: Cfg = Cfg {
    nodes: 2,
    offers: false,
    ..THREE
};

/// Asserts that every state passes every check, and that these goals are reached.
fn holds(cfg: &Cfg, wanted: &[&str], size: Size) {
    check_reaching(*cfg, size, &|goal| goal == SPENT || wanted.contains(&goal));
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
        &[ANSWERED, RECOVERED, OFFERED, ON_PROBATION],
        Small,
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
        &[
            ANSWERED,
            RECOVERED,
            FAILED_OVER,
            CACHED,
            OFFERED,
            ON_PROBATION,
        ],
        Small,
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
    holds(&Cfg { budget, ..THREE }, &[WITNESSED, RECOVERED], Medium);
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
        &[ANSWERED, REJOINED, OFFERED],
        Medium,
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
        &[ANSWERED, REJOINED, FAILED_OVER, ON_PROBATION],
        Small,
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
        &[ANSWERED, RECOVERED, ON_PROBATION],
        Small,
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
        &[ANSWERED, RECOVERED, CACHED, OFFERED],
        Small,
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
        &[ANSWERED, RECOVERED, OFFERED],
        Small,
    );
}

#[test]
fn a_node_leaves() {
    let budget = Budget {
        requests: 1,
        leaves: 1,
        ..NOTHING
    };
    holds(&Cfg { budget, ..THREE }, &[ANSWERED, LEFT, OFFERED], Small);
    let held = Budget { holds: 1, ..budget };
    holds(
        &Cfg {
            budget: held,
            ..TWO
        },
        &[ANSWERED, LEFT],
        Small,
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
        &[ANSWERED, RECOVERED, FAILED_OVER],
        Medium,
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
        &[RECOVERED],
        Small,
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
        &[RECOVERED],
        Small,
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
        &[RECOVERED],
        Small,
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
    holds(&cfg, &[ANSWERED, RECOVERED, CACHED], Small);
}

#[test]
fn after_the_loss_of_a_majority_the_survivor_goes_on_with_those_that_are_back() {
    for (listed, files) in [(true, false), (false, true)] {
        let budget = Budget {
            requests: 1,
            crashes: 2,
            restarts: 2,
            ..NOTHING
        };
        let goals = [ANSWERED, RECOVERED, LOSS_REPORTED];
        holds(
            &Cfg {
                listed,
                files,
                budget,
                ..LISTED
            },
            &goals,
            Medium,
        );
    }
}

/// More deviations at once.
#[test]
fn the_largest_scenarios_hold() {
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
        ),
        (
            Budget {
                requests: 2,
                crashes: 1,
                holds: 1,
                ..one
            },
            THREE,
        ),
        (
            Budget {
                crashes: 1,
                holds: 2,
                restarts: 1,
                ..one
            },
            TWO,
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
        ),
    ];
    for &(budget, cfg) in selected(&table) {
        let cfg = Cfg { budget, ..cfg };
        holds(&cfg, &[ANSWERED, RECOVERED], Large);
    }
}

/// The checks also find planted defects in whole nodes. Two defects are found only here.
#[cfg(debug_assertions)]
mod defects {
    use statekeeper_protocol::defect::Defect;

    use super::*;
    use crate::search::assert_violates;
    use crate::whole::harness::world::checks;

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
        assert_violates(Cfg { planted, ..cfg }, check);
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
