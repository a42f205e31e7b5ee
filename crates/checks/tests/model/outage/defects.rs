//! Mutation tests: plants defects in the outage rules. The model must find each of them.

use statekeeper_protocol::defect::Defect;

use super::actor::Violation;
use super::*;

/// Each counterexample is within this many states of the cluster.
const STATES: usize = 500;

fn assert_caught(defect: Defect, config: Config, expected: Violation) {
    let planted = Config {
        planted: defect.into(),
        ..config
    };
    let Err((wrong, trace)) = Graph::explore(&planted, STATES).check() else {
        panic!("{defect:?} breaks nothing");
    };
    assert_eq!(wrong, expected, "\n{trace}");
}

#[test]
fn a_cluster_that_serves_all_keys_starts_the_missing_actors_anew() {
    assert_caught(Defect::OutageIgnored, TWO_OF_FIVE, Violation::Lost);
}

#[test]
fn a_copy_that_counts_as_a_proof_may_be_outdated() {
    let config = Config {
        rankings: &["daeb"],
        ..TWO_OF_FIVE
    };
    assert_caught(Defect::AnyCopyProves, config, Violation::StaleRead);
}

#[test]
fn an_outage_that_knows_only_the_first_ranking_misses_what_a_newcomer_has() {
    assert_caught(
        Defect::FirstRankingOnly,
        THREE_OF_SEVEN,
        Violation::StaleRead,
    );
}

#[test]
fn a_gc_epoch_that_moves_during_an_outage_shuts_the_missing_stores_out() {
    let config = Config {
        rankings: &[],
        ..TWO_OF_FIVE
    };
    assert_caught(Defect::GcDuringOutage, config, Violation::Stuck);
}

#[test]
fn an_outage_that_ends_after_a_minute_loses_the_missing_actors() {
    assert_caught(Defect::AbandonedByTimeout, TWO_OF_FIVE, Violation::Lost);
}
