//! The configurations in which the model of sends is checked, and the defects that it must find.

use std::fmt;

use super::*;
use crate::search::Size::{self, Large, Medium, Small};
use crate::search::{self, Searchable, Situation, applicable};

impl Config {
    const fn new(sends: u8, faults: u8, restart: Option<Restart>) -> Self {
        Self {
            sends,
            faults,
            restart,
            wants_result: false,
            retries: None,
            planted: Planted::NONE,
        }
    }

    const fn with_result(mut self) -> Self {
        self.wants_result = true;
        self
    }

    const fn with_retry(mut self) -> Self {
        self.retries = Some(1);
        self
    }

    /// The situations that this configuration must reach.
    pub(super) fn situations(self) -> impl Iterator<Item = Property<Sends>> {
        let situations: [Situation<Sends>; _] = [
            (
                self.retries.is_none(),
                "the sender gets the `or_else` call of its last send",
                |model, s| model.ends_at(s, SENDER),
            ),
            (true, "the receiver accepts the last send", |model, s| {
                model.ends_at(s, RECEIVER)
            }),
            (
                self.faults > 0,
                "a duplicate of a handled send is in flight",
                |_, s| {
                    let mut late = s.late.iter();
                    !s.actors[RECEIVER].handled.is_empty()
                        && late.any(|late| matches!(late, (RECEIVER, SendRequest::Deliver(_))))
                },
            ),
            (
                self.restart.is_some(),
                "a restart would take an effect back",
                |_, s| {
                    s.copies[RECEIVER]
                        .iter()
                        .any(|copy| copy.handled.len() < s.actors[RECEIVER].handled.len())
                },
            ),
            (
                self.wants_result,
                "the result of an accepted send arrives",
                |_, s| s.actors[SENDER].result == Some(1),
            ),
            (
                self.retries.is_some(),
                "a retried send takes effect",
                |_, s| {
                    let [sender, receiver] = &s.actors;
                    sender
                        .retried
                        .iter()
                        .any(|id| receiver.handled.contains(&(*id, true)))
                },
            ),
            (
                self.retries.is_some(),
                "a retried send fails again",
                |_, s| {
                    let sender = &s.actors[SENDER];
                    sender
                        .failed
                        .iter()
                        .any(|send| sender.tries(send.call[0]) > 1)
                },
            ),
        ];
        applicable(situations)
    }

    fn model(self) -> Sends {
        Sends {
            config: self,
            keys: ["sender", "receiver"].map(|name| Key::new(ActorKind::of("account"), name)),
            ending: RefCell::default(),
        }
    }
}

impl Sends {
    /// Whether all faults have happened, and this actor has accepted a call of the last send.
    fn ends_at(&self, s: &State, actor: usize) -> bool {
        let Config {
            sends,
            faults,
            restart,
            ..
        } = self.config;
        let is_last = restart.is_none() || s.phase == Phase::After;
        is_last && s.faults == faults && s.actors[actor].handled.contains(&(sends, true))
    }
}

impl Searchable for Sends {}

impl fmt::Debug for Sends {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.config.fmt(f)
    }
}

fn check(config: Config, size: Size) {
    search::check(config.model(), size);
}

#[test]
fn a_send_takes_effect_once_through_faults() {
    check(Config::new(1, 1, None), Small);
    check(Config::new(1, 2, None), Medium);
}

#[test]
fn two_sends_keep_their_order() {
    check(Config::new(2, 0, None), Small);
    check(Config::new(2, 1, None), Large);
}

#[test]
fn a_power_loss_neither_loses_nor_repeats_a_send() {
    check(Config::new(1, 1, Some(Restart::PowerLoss)), Small);
    check(Config::new(2, 0, Some(Restart::PowerLoss)), Medium);
}

#[test]
fn an_export_has_the_cause_of_each_effect_and_the_sends_under_way() {
    check(Config::new(1, 1, Some(Restart::Export)), Small);
    check(Config::new(2, 0, Some(Restart::Export)), Medium);
}

#[test]
fn a_result_arrives_once_through_faults() {
    check(Config::new(1, 1, None).with_result(), Small);
}

#[test]
fn a_result_is_not_replaced_by_the_next_send() {
    check(Config::new(2, 0, None).with_result(), Small);
}

#[test]
fn a_result_arrives_once_through_a_power_loss() {
    check(
        Config::new(1, 0, Some(Restart::PowerLoss)).with_result(),
        Small,
    );
}

#[test]
fn a_result_arrives_once_through_an_export() {
    check(
        Config::new(1, 0, Some(Restart::Export)).with_result(),
        Small,
    );
}

#[test]
fn a_refused_send_becomes_one_dead_letter_and_its_retry_takes_effect_once() {
    check(Config::new(1, 0, None).with_retry(), Small);
    check(Config::new(1, 1, None).with_retry(), Small);
    check(Config::new(2, 0, None).with_retry(), Small);
    check(
        Config::new(1, 0, Some(Restart::PowerLoss)).with_retry(),
        Small,
    );
}

#[cfg(debug_assertions)]
mod defects {
    use statekeeper_protocol::defect::Defect;

    use super::*;

    const RESTARTS: [Option<Restart>; 2] = [Some(Restart::PowerLoss), Some(Restart::Export)];

    fn is_caught(defect: Defect, config: Config, property: &'static str) {
        let planted = defect.into();
        search::assert_violates(Config { planted, ..config }.model(), property);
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
    fn a_held_sender_that_delivers_repeats_the_work_of_another_cluster() {
        let config = Config::new(1, 0, Some(Restart::Export));
        is_caught(Defect::HeldSendDelivered, config, PAUSED);
    }

    #[test]
    fn without_a_floor_a_late_duplicate_is_handled_again() {
        is_caught(Defect::NoFloor, Config::new(1, 1, None), ONCE);
    }
}
