//! Makes the calls that nobody waits for, once their part lets them go.

use std::sync::Arc;

use crate::call::{Calls, read_outcome};
use crate::log::throttle::Throttle;
use crate::log::{one_line, warn};
use crate::protocol::engine::REQUEST_BYTES;
use crate::protocol::part::Cast;
use crate::protocol::types::Key;

use super::part::PartHandle;

/// Sends casts in a task of their own: a handler may run in the task that calls it, and none may run in the driver.
pub(super) fn spawn(part: Arc<PartHandle>, casts: Vec<Cast>) {
    // A leaving node waits until the casts are carried out.
    let queued = part.load.queue(REQUEST_BYTES);
    tokio::spawn(async move {
        send(
            &*part.this_node.calls,
            &part.this_node.throttles.casts,
            casts,
        )
        .await;
        drop(queued);
        part.inbox.wake();
    });
}

/// Logs that a part had no room for the casts of a server, at most once a second.
pub(super) fn report_dropped(part: &PartHandle, key: &Key) {
    if let Some(suppressed) = part.this_node.throttles.casts.pass() {
        let (node, key) = (&part.this_node.name, one_line(key.name()));
        warn!(%node, %key, suppressed, "casts of this server are dropped: too many wait for keepers that do not acknowledge");
    }
}

/// Sends calls that nobody waits for, and logs those that fail, as far as the limit lets them pass.
async fn send(calls: &dyn Calls, limit: &Throttle, casts: Vec<Cast>) {
    let begin = |Cast { key, request }| (calls.ask(key.borrowed(), request, None), key);
    let begun: Vec<_> = casts.into_iter().map(begin).collect();
    for (asked, key) in begun {
        let outcome = match asked {
            Ok(asked) => asked.outcome().await,
            Err(error) => Err(error),
        };
        let failed = outcome.and_then(|outcome| match outcome.is_empty() {
            true => Ok(()), // the handler gave no answer
            false => read_outcome(&outcome).map(drop),
        });
        if let Err(error) = failed
            && let Some(suppressed) = limit.pass()
        {
            let key = one_line(key.name());
            warn!(%key, suppressed, "a call that nobody waits for: {error}");
        }
    }
}
