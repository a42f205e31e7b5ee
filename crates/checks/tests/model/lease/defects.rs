//! Plants defects in the lease. The model must find each of them.

use statekeeper_protocol::defect::Defect;

use super::*;

const LONGER: Config = Config {
    lease: 2,
    promise: 2,
    ..THREE
};

fn lets_an_evicted_node_serve(defect: Defect, config: Config) {
    let planted = defect.into();
    assert_violates(Config { planted, ..config }, L1);
}

#[test]
fn a_vote_that_does_not_wait_lets_an_evicted_node_serve() {
    lets_an_evicted_node_serve(Defect::NoWait, THREE);
}

#[test]
fn an_install_without_promises_lets_an_evicted_node_serve() {
    lets_an_evicted_node_serve(
        Defect::NoGrace,
        Config {
            epoch_max: 3,
            ..THREE
        },
    );
}

#[test]
fn a_voter_that_goes_on_as_before_lets_an_evicted_node_serve() {
    lets_an_evicted_node_serve(Defect::NoWedge, LONGER);
}

#[test]
fn a_voter_that_counts_itself_lets_an_evicted_node_serve() {
    lets_an_evicted_node_serve(Defect::WedgeButSelf, LONGER);
}

#[test]
fn a_pong_that_counts_from_its_arrival_lets_an_evicted_node_serve() {
    lets_an_evicted_node_serve(Defect::PongFromArrival, LATE);
}

#[test]
fn a_pong_that_waited_and_promises_nothing_lets_an_evicted_node_serve() {
    lets_an_evicted_node_serve(Defect::OwedWithoutPromise, OWED);
}

#[test]
fn a_promise_that_is_shortened_lets_an_evicted_node_serve() {
    lets_an_evicted_node_serve(Defect::PromiseForgotten, SHORTER);
}

#[test]
fn a_vote_that_waits_too_short_lets_an_evicted_node_serve() {
    lets_an_evicted_node_serve(Defect::ShortWait, LONGER);
}
