//! Decides which requests, sends and timers may have been on a lost node. The rule is in
//! `attempts.rs`. This file touches no state.

use super::super::attempts::{Candidate, MessageId};
use super::super::conditions::ClusterConditions;
use super::super::engine::Request;
use super::super::sends::{Delivery, NUMBERS_PER_MS};
use super::super::snapshot::StoredTimer;
use super::super::types::Epoch;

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
        let is_older = timer.time() <= conditions.last_loss.1;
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
