//! Decides which requests, sends and timers may have been on a lost node. The rule is in
//! `attempts.rs`. This file touches no state.

use super::super::attempts::{Candidate, MessageId};
use super::super::conditions::ClusterConditions;
use super::super::engine::Request;
use super::super::sends::{Delivery, NUMBERS_PER_MS};
use super::super::snapshot::StoredTimer;
use super::super::types::Epoch;

/// By how much the clock of a lost node may have been ahead. While copies are missing, a timer that
/// was due by such a clock waits too.
const AHEAD_MS: u64 = 1_000;

impl Candidate {
    /// A request. None if it has no id: then it was never forwarded, and nobody repeats it.
    pub fn request(request: &Request) -> Option<Self> {
        let id = request.ids().once.or(request.id)?;
        Some(Self::new(MessageId::Request(id), request, false, u64::MAX))
    }

    /// The send in a request, at an owner with the generation `gen_`.
    ///
    /// If the sender's node was lost too, the delivery says so. Otherwise the request does, unless
    /// it has timed out meanwhile. So a receiver that was activated after a loss also suspects all
    /// sends from before.
    pub fn send(
        delivery: &Delivery,
        request: &Request,
        (gen_, conditions): (Epoch, &ClusterConditions),
    ) -> Self {
        let since_ms = delivery.number / NUMBERS_PER_MS;
        let is_older = gen_ >= conditions.last_loss.0 && since_ms <= conditions.last_loss.1;
        let id = MessageId::Send(delivery.stream, delivery.number);
        Self::new(id, request, delivery.is_on_probation || is_older, since_ms)
    }

    /// The timer that a request fires. It may have been on any node that was lost since it was due.
    pub fn timer(timer: &StoredTimer, request: &Request, conditions: &ClusterConditions) -> Self {
        let id = MessageId::Timer(timer.name.clone(), timer.time());
        let ahead_ms = if conditions.is_repairing { AHEAD_MS } else { 0 };
        let is_older = timer.time() <= conditions.last_loss.1.saturating_add(ahead_ms);
        Self::new(id, request, is_older, timer.time())
    }

    fn new(id: MessageId, request: &Request, is_suspected: bool, since_ms: u64) -> Self {
        Self {
            id,
            is_suspected: is_suspected || request.is_on_probation,
            has_waited: request.is_on_probation,
            since_ms,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::attempts::{AttemptLog, Ruling};
    use super::super::super::blob::Blob;
    use super::super::super::defect::{Defect, Planted, breaks};
    use super::super::super::types::{ActorKind, Key};
    use super::*;

    /// The conditions after a loss in epoch 5, at the time 10,000.
    fn after_loss(is_repairing: bool) -> ClusterConditions {
        let mut conditions = ClusterConditions::default();
        (conditions.last_loss, conditions.is_repairing) = ((Epoch(5), 10_000), is_repairing);
        conditions
    }

    fn ruling(message: &Candidate, conditions: &ClusterConditions) -> Option<Ruling> {
        let judged = AttemptLog::default().judge(message, conditions, 20_000, Planted::NONE);
        judged.map(|(ruling, _)| ruling)
    }

    #[test]
    fn a_timer_that_was_due_before_a_loss_is_on_probation() {
        let of = |due, is_repairing| {
            let (timer, conditions) = (
                StoredTimer::new(due, 0, Blob::EMPTY),
                after_loss(is_repairing),
            );
            ruling(
                &Candidate::timer(&timer, &Request::default(), &conditions),
                &conditions,
            )
        };
        assert_eq!(
            [of(10_000, false), of(10_001, false)],
            [Some(Ruling::Attempt), None]
        );
        assert_eq!(
            [of(11_000, true), of(11_001, true)],
            [Some(Ruling::Later), None]
        );
    }

    #[test]
    fn suspicion_alone_quarantines_nothing() {
        let conditions = after_loss(false);
        let timer = StoredTimer::new(9_000, 0, Blob::EMPTY);
        let message = Candidate::timer(&timer, &Request::default(), &conditions);
        breaks(Defect::BlamedWithoutAttempt, |planted| {
            let judged = AttemptLog::default().judge(&message, &conditions, 20_000, planted);
            matches!(judged, Some((Ruling::Attempt, _)))
        });
    }

    #[test]
    fn an_attempt_waits_for_the_disks_only_if_the_cold_start_follows_a_crash() {
        let mut conditions = after_loss(false);
        (conditions.has_stores, conditions.restored_at) = (true, Epoch(5));
        let timer = StoredTimer::new(9_000, 0, Blob::EMPTY);
        let message = Candidate::timer(&timer, &Request::default(), &conditions);
        assert!(message.needs_fsync(&conditions));
        conditions.was_graceful = true;
        assert!(!message.needs_fsync(&conditions));
    }

    #[test]
    fn a_send_from_before_a_loss_is_on_probation_if_its_receiver_was_activated_since() {
        let of = |made_ms, gen_| {
            let delivery = Delivery {
                from: Key::new(ActorKind(1), "a"),
                stream: 1,
                number: made_ms * NUMBERS_PER_MS,
                after: None,
                made_ms,
                call: Blob::EMPTY,
                has_or_else: false,
                wants_result: false,
                is_on_probation: false,
                forgotten: Vec::new(),
            };
            let (request, conditions) = (Request::default(), after_loss(true));
            ruling(
                &Candidate::send(&delivery, &request, (Epoch(gen_), &conditions)),
                &conditions,
            )
        };
        assert_eq!(
            [of(9_000, 5), of(9_000, 4), of(11_000, 5)],
            [Some(Ruling::Later), None, None]
        );
    }
}
