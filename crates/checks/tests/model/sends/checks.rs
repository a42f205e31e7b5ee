//! The configurations in which the model of sends is checked, and the defects that it must find.

use stateright::{Checker, HasDiscoveries};

use super::*;
use statekeeper_harness::depth::at_depth;

impl Config {
    const fn new(sends: u8, faults: u8, restart: Option<Restart>) -> Self {
        Self {
            sends,
            faults,
            restart,
            wants_result: false,
            planted: Planted::NONE,
        }
    }

    const fn with_result(mut self) -> Self {
        self.wants_result = true;
        self
    }

    fn explore(self, states_max: usize, until: HasDiscoveries) -> impl Checker<Sends> {
        let model = Sends {
            config: self,
            keys: ["sender", "receiver"].map(|name| Key::new(ActorKind::of("account"), name)),
            ending: Mutex::default(),
        };
        let checker = model.checker().target_state_count(states_max);
        checker.finish_when(until).spawn_bfs().join()
    }
}

/// Explores every state, and asserts their exact number and that none violates a property.
/// `TEST_DEPTH=quick` visits only the first ones.
fn check(config: Config, states: usize) {
    let states_max = at_depth(3_000, usize::MAX, usize::MAX);
    let checker = config.explore(states_max, HasDiscoveries::AnyFailures);
    for property in [ONCE, ORDER, CAUSE, KEPT, RESULT, ENDS] {
        if let Some(path) = checker.discovery(property) {
            panic!("not true: {property}, after {:?}", path.into_actions());
        }
    }
    if states_max == usize::MAX {
        checker.assert_any_discovery(RETURNS);
        assert_eq!(checker.unique_state_count(), states);
    }
}

#[test]
fn a_send_takes_effect_once_through_faults() {
    let (faults, states) = at_depth((1, 12_348), (1, 12_348), (2, 342_442));
    check(Config::new(1, faults, None), states);
}

#[test]
fn two_sends_keep_their_order() {
    let (faults, states) = at_depth((0, 14_619), (0, 14_619), (1, 2_354_981));
    check(Config::new(2, faults, None), states);
}

#[test]
fn a_power_loss_neither_loses_nor_repeats_a_send() {
    check(Config::new(1, 1, Some(Restart::PowerLoss)), 113_654);
    if at_depth(false, false, true) {
        check(Config::new(2, 0, Some(Restart::PowerLoss)), 178_667);
    }
}

#[test]
fn an_export_has_the_cause_of_each_effect_and_the_sends_under_way() {
    check(Config::new(1, 1, Some(Restart::Export)), 144_575);
    if at_depth(false, false, true) {
        check(Config::new(2, 0, Some(Restart::Export)), 279_358);
    }
}

#[test]
fn a_result_arrives_once_through_faults() {
    check(Config::new(1, 1, None).with_result(), 22_590);
}

#[test]
fn a_result_is_not_replaced_by_the_next_send() {
    check(Config::new(2, 0, None).with_result(), 26_024);
}

#[test]
fn a_result_arrives_once_through_a_power_loss() {
    check(
        Config::new(1, 0, Some(Restart::PowerLoss)).with_result(),
        3_549,
    );
}

#[test]
fn a_result_arrives_once_through_an_export() {
    check(
        Config::new(1, 0, Some(Restart::Export)).with_result(),
        6_343,
    );
}

#[cfg(debug_assertions)]
mod defects {
    use statekeeper_protocol::defect::Defect;

    use super::*;

    const RESTARTS: [Option<Restart>; 2] = [Some(Restart::PowerLoss), Some(Restart::Export)];

    fn is_caught(defect: Defect, config: Config, property: &'static str) {
        let planted = defect.into();
        let until = HasDiscoveries::AnyOf([property].into());
        let checker = Config { planted, ..config }.explore(usize::MAX, until);
        checker.assert_any_discovery(property);
    }

    #[test]
    fn a_send_that_is_delivered_too_early_outlives_its_cause() {
        for restart in RESTARTS {
            let config = Config::new(1, 0, restart);
            is_caught(Defect::DeliveredBeforeStable, config, CAUSE);
        }
    }

    #[test]
    fn a_send_that_is_settled_too_early_is_lost() {
        for restart in RESTARTS {
            let config = Config::new(1, 0, restart);
            is_caught(Defect::SettledBeforeStable, config, KEPT);
        }
    }

    #[test]
    fn a_send_whose_high_water_mark_is_forgotten_too_early_is_repeated() {
        for restart in RESTARTS {
            let config = Config::new(1, 0, restart);
            is_caught(Defect::ForgottenBeforeStable, config, ONCE);
        }
    }

    #[test]
    fn a_receiver_that_ignores_the_previous_send_breaks_the_order() {
        is_caught(Defect::SendOvertakes, Config::new(2, 0, None), ORDER);
    }

    #[test]
    fn a_batch_that_continues_after_a_result_loses_it() {
        let config = Config::new(2, 0, None).with_result();
        is_caught(Defect::ResultReplaced, config, KEPT);
    }

    #[test]
    fn without_a_floor_a_late_duplicate_is_handled_again() {
        is_caught(Defect::NoFloor, Config::new(1, 1, None), ONCE);
    }
}
