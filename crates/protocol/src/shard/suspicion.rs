//! Decides which requests, sends and timers may have been on a lost node. The rule is in
//! `attempts.rs`. This file touches no state.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::super::attempts::{AttemptLog, Candidate, MessageId};
use super::super::conditions::ClusterConditions;
use super::super::defect::{Defect, Planted};
use super::super::engine::Request;
use super::super::sends::Delivery;
use super::super::timer::StoredTimer;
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
    /// sends from before. Their handler's time decides that, since their number may change. It
    /// includes the sends of a timer that was overdue.
    pub fn send(
        id: MessageId,
        delivery: &Delivery,
        request: &Request,
        (gen_, conditions): (Epoch, &ClusterConditions),
    ) -> Self {
        let since_ms = delivery.made_ms;
        let is_older = gen_ >= conditions.last_loss.0 && since_ms <= conditions.last_loss.1;
        Self::new(id, request, delivery.is_on_probation || is_older, since_ms)
    }

    /// The timer that a request fires, at an owner with the generation `gen_`.
    ///
    /// Only an owner runs the handler. So the timer may have been on a node that was lost since it
    /// was due, unless this owner had the actor by then.
    pub fn timer(
        timer: &StoredTimer,
        request: &Request,
        (gen_, conditions): (Epoch, &ClusterConditions),
    ) -> Self {
        let id = MessageId::Timer(timer.name.clone(), timer.time());
        let ahead_ms = if conditions.is_repairing { AHEAD_MS } else { 0 };
        let loss_ms = match gen_ < conditions.last_loss.0 {
            true => conditions.earlier_loss_ms,
            false => conditions.last_loss.1,
        };
        let is_older = timer.time() <= loss_ms.saturating_add(ahead_ms);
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

impl AttemptLog {
    /// The id under which this log keeps the evidence against a send.
    ///
    /// The number of a send changes when the receiver's floor passes it, so the id is a hash. Equal
    /// sends share it, but the outcome of each drops the evidence before the next one begins.
    ///
    /// A store may have evidence under the number of a send. Evidence keeps the id that it has
    /// begun with.
    pub fn id_of_send(&self, delivery: &Delivery, planted: Planted) -> MessageId {
        let hash = xxh3_64_with_seed(&delivery.call, delivery.made_ms);
        let by_number = MessageId::Send(delivery.stream, delivery.number);
        if self.contains(&by_number) || planted.has(Defect::RenumberingDropsEvidence) {
            return by_number;
        }
        MessageId::Send(delivery.stream, hash)
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::attempts::{Evidence, Ruling};
    use super::super::super::blob::Blob;
    use super::super::super::defect::breaks;
    use super::super::super::sends::NUMBERS_PER_MS;
    use super::super::super::types::{ActorKind, ClusterId, Key, Member, NodeId};
    use super::super::super::view::View;
    use super::*;

    /// The conditions after a loss in epoch 5, at the time 10,000.
    fn after_loss(is_repairing: bool) -> ClusterConditions {
        let mut conditions = ClusterConditions::default();
        (conditions.last_loss, conditions.is_repairing) = ((Epoch(5), 10_000), is_repairing);
        conditions
    }

    fn made_at(made_ms: u64) -> Delivery {
        Delivery {
            from: Key::new(ActorKind(1), "a"),
            stream: 1,
            number: made_ms * NUMBERS_PER_MS,
            after: None,
            made_ms,
            call: Blob::EMPTY,
            has_or_else: false,
            wants_result: false,
            options: None,
            is_on_probation: false,
            forgotten: Vec::new(),
        }
    }

    fn candidate(delivery: &Delivery, gen_: u64, conditions: &ClusterConditions) -> Candidate {
        let id = AttemptLog::default().id_of_send(delivery, Planted::NONE);
        Candidate::send(id, delivery, &Request::default(), (Epoch(gen_), conditions))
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
                &Candidate::timer(&timer, &Request::default(), (Epoch(5), &conditions)),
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
    fn the_timer_of_a_surviving_owner_waits_only_for_a_loss_before_its_activation() {
        let mut conditions = after_loss(true);
        conditions.earlier_loss_ms = 5_000;
        for (due, expected) in [(9_000, None), (5_000, Some(Ruling::Later))] {
            let timer = StoredTimer::new(due, 0, Blob::EMPTY);
            let message = Candidate::timer(&timer, &Request::default(), (Epoch(4), &conditions));
            assert_eq!(ruling(&message, &conditions), expected);
        }
    }

    #[test]
    fn suspicion_alone_quarantines_nothing() {
        let conditions = after_loss(false);
        let timer = StoredTimer::new(9_000, 0, Blob::EMPTY);
        let message = Candidate::timer(&timer, &Request::default(), (Epoch(5), &conditions));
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
        let message = Candidate::timer(&timer, &Request::default(), (Epoch(5), &conditions));
        assert!(message.needs_fsync(&conditions));
        conditions.was_graceful = true;
        assert!(!message.needs_fsync(&conditions));
    }

    #[test]
    fn a_send_that_is_renumbered_keeps_its_evidence_and_its_probation() {
        let conditions = after_loss(false);
        let candidate = |delivery| candidate(&delivery, 5, &conditions);
        let first = candidate(made_at(9_000));
        let renumbered = Delivery {
            number: 15_000 * NUMBERS_PER_MS,
            ..made_at(9_000)
        };
        assert_eq!(candidate(renumbered), first);
        let other_call = Delivery {
            call: Blob::from(b"other"),
            ..made_at(9_000)
        };
        assert_ne!(candidate(other_call).id, first.id);
        assert_ne!(candidate(made_at(9_001)).id, first.id);
    }

    #[test]
    fn stored_evidence_under_the_number_of_a_send_still_counts() {
        let me = NodeId::new("a@h", 1);
        let view = View::alone(ClusterId(1), Member::new(me.clone(), ""));
        let conditions = ClusterConditions::default().next(&me, &view, &[], 0);
        let delivery = made_at(9_000);
        let id = MessageId::Send(delivery.stream, delivery.number);
        let mut log = AttemptLog::default();
        assert_ne!(log.id_of_send(&delivery, Planted::NONE), id);
        log.set(&id, Evidence::default().with_attempt(&conditions), 0);
        assert_eq!(log.id_of_send(&delivery, Planted::NONE), id);
    }

    #[test]
    fn a_send_from_before_a_loss_is_on_probation_if_its_receiver_was_activated_since() {
        let of = |made_ms, gen_| {
            let delivery = made_at(made_ms);
            let conditions = after_loss(true);
            ruling(&candidate(&delivery, gen_, &conditions), &conditions)
        };
        assert_eq!(
            [of(9_000, 5), of(9_000, 4), of(11_000, 5)],
            [Some(Ruling::Later), None, None]
        );
    }
}
