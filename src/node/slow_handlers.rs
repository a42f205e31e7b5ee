//! Shows the slow handlers of a node: the list for operators, the cause of their alarm, and their
//! log lines. It only reads the table of suspended handlers.

use std::fmt;
use std::time::{Duration, Instant, SystemTime};

use serde::{Deserialize, Serialize};

use crate::log::{one_line, warn};
use crate::runtime::actor::suspensions::Suspension;
use crate::runtime::shared::Shared;
use crate::util::clock::{self, Utc};

/// A handler is listed when it has run for this long.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// The most handlers that are listed.
const LISTED_MAX: usize = 1_000;

/// A handler that has run for a second or more: see
/// [`Node::slow_handlers`](crate::Node::slow_handlers).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SlowHandler {
    /// The actor's type.
    pub actor_type: String,
    /// The actor's key.
    pub key: String,
    /// The name of the call's variant, without its values. None unless the call is an enum with
    /// serde's default representation.
    #[serde(rename = "method")]
    pub call: Option<String>,
    /// When the handler began to wait.
    #[serde(rename = "since_ms", with = "crate::inspect::unix_ms")]
    pub since: SystemTime,
}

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

/// One line, as shells show it.
impl fmt::Display for SlowHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, key) = (&self.actor_type, one_line(&self.key));
        let call = self.call.as_deref().unwrap_or("a call");
        let since = Utc(clock::to_ms(self.since));
        write!(f, "{kind} '{key}' is busy with {call} since {since}")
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
            let (oldest, suppressed) = (for_log(shared, oldest), others.len());
            warn!(node = %shared.name, suppressed, "a handler is slow, and calls to its actor time out: {oldest}");
        }
    }
}

/// Lists the slow handlers, the oldest first.
pub(super) fn list(shared: &Shared) -> Vec<SlowHandler> {
    let slow = older_than(shared, SLOW_AFTER);
    slow.iter().take(LISTED_MAX).map(SlowHandler::of).collect()
}

/// The description and the advice for the alarm, if a handler has outlasted the call timeout.
pub(super) fn overdue(shared: &Shared) -> Option<String> {
    let threshold = threshold(shared);
    let oldest = for_log(shared, older_than(shared, threshold).first()?);
    Some(format!(
        "handlers have run for {threshold:?} or more, the oldest: {oldest}; put a timeout on what it awaits; 'handler list' lists all"
    ))
}

/// A handler as the log and the alarm may show it.
fn for_log(shared: &Shared, handler: &Suspension) -> SlowHandler {
    SlowHandler {
        key: shared.shown_key(&handler.key).to_owned(),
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
