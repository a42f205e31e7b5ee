//! Shows the slow handlers of a node: the list for operators, the cause of their alarm, and their
//! log lines. It only reads the table of suspended handlers.

use std::time::{Duration, Instant};

use crate::call::key_privacy::Audience;
use crate::inspect::work::SlowHandler;
use crate::inspect::{LISTED_MAX, Listing};
use crate::log::warn;
use crate::runtime::actor::suspensions::Suspension;
use crate::runtime::shared::Shared;
use crate::util::advice::Finding;
use crate::util::clock;

/// A handler is listed when it has run for this long.
const SLOW_AFTER: Duration = Duration::from_secs(1);

impl SlowHandler {
    fn of(handler: &Suspension) -> Self {
        Self {
            actor_type: handler.kind.to_owned(),
            key: handler.key.name().to_owned(),
            call: handler.call.map(str::to_owned),
            since: clock::from_ms(handler.since_ms),
        }
    }
}

/// Logs the handlers that outlast the call timeout, each at most once.
#[derive(Default)]
pub(super) struct SlowHandlerLog {
    /// When the latest of the logged or suppressed handlers began.
    latest: Option<Instant>,
}

impl SlowHandlerLog {
    /// Logs the oldest handler that has become overdue since the last poll, and counts the others.
    pub(super) fn poll(&mut self, shared: &Shared) {
        let mut new = older_than(shared, threshold(shared));
        new.retain(|it| Some(it.since) > self.latest);
        if let Some((oldest, others)) = new.split_first() {
            self.latest = Some(others.last().unwrap_or(oldest).since);
            let (oldest, suppressed) = (shown_to(Audience::Log, shared, oldest), others.len());
            warn!(node = %shared.name, suppressed, "a handler is slow, and calls to its actor time out: {oldest}");
        }
    }
}

/// Lists the slow handlers, the oldest first.
pub(super) fn list(shared: &Shared) -> Listing<SlowHandler> {
    let slow = Listing::of(older_than(shared, SLOW_AFTER)).truncated(LISTED_MAX);
    slow.map(|handlers| handlers.iter().map(SlowHandler::of).collect())
}

/// The description and the advice for the alarm, if a handler has outlasted the call timeout.
pub(super) fn overdue(shared: &Shared, audience: Audience) -> Option<Finding> {
    let threshold = threshold(shared);
    let oldest = shown_to(audience, shared, older_than(shared, threshold).first()?);
    Some(Finding::new(
        format!("handlers have run for {threshold:?} or more, the oldest: {oldest}"),
        "put a timeout on what it awaits",
    ))
}

/// A handler as this audience may see it.
fn shown_to(audience: Audience, shared: &Shared, handler: &Suspension) -> SlowHandler {
    SlowHandler {
        key: shared.key_for(audience, &handler.key).into_owned(),
        ..SlowHandler::of(handler)
    }
}

/// The age at which a handler is logged, and raises the alarm.
fn threshold(shared: &Shared) -> Duration {
    shared.config.call_timeout.max(SLOW_AFTER)
}

fn older_than(shared: &Shared, age: Duration) -> Vec<Suspension> {
    shared.this_node.suspensions.older_than(age)
}
