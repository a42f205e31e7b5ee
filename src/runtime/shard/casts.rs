//! Sends casts (fire-and-forget calls) once their shard releases them.

use std::sync::Arc;

use crate::call::{CallTransport, read_outcome};
use crate::log::throttle::Throttle;
use crate::log::{one_line, warn};
use crate::protocol::engine::REQUEST_BYTES;
use crate::protocol::shard::Cast;
use crate::protocol::types::Key;

use crate::runtime::handle::ShardHandle;

/// Sends casts from a separate task. A handler may run in the task that calls it, and no handler
/// may run in the driver.
pub(super) fn spawn(shard: Arc<ShardHandle>, casts: Vec<Cast>) {
    // A leaving node waits until the casts have been handled.
    let queued = shard.load.queue(REQUEST_BYTES);
    tokio::spawn(async move {
        send(
            &*shard.this_node.transport,
            &shard.this_node.throttles.casts,
            casts,
        )
        .await;
        drop(queued);
        shard.inbox.wake();
    });
}

/// Logs that a shard dropped an actor's casts for lack of room. Rate-limited to once a second.
pub(super) fn report_dropped(shard: &ShardHandle, key: &Key) {
    if let Some(suppressed) = shard.this_node.throttles.casts.pass() {
        let (node, key) = (&shard.this_node.name, one_line(key.name()));
        warn!(%node, %key, suppressed, "casts of this actor are dropped: too many wait for keepers that do not acknowledge");
    }
}

/// Sends casts, and logs those that fail, subject to the rate limit.
async fn send(transport: &dyn CallTransport, limit: &Throttle, casts: Vec<Cast>) {
    let begin = |Cast { key, request }| (transport.ask(key.borrowed(), request, None), key);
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
