//! Sends casts (fire-and-forget calls) that the shard has released.

use std::sync::Arc;

use tokio::time::{Instant, sleep_until};

use crate::call::{Operation, is_arrival, read_outcome};
use crate::error::CallError;
use crate::log::{one_line, warn};
use crate::protocol::engine::REQUEST_BYTES;
use crate::protocol::sends::SendRequest;
use crate::protocol::shard::{Cast, requests};
use crate::protocol::types::Key;

use super::handle::ShardHandle;
use crate::runtime::client::pending_replies::TICK;
use crate::runtime::this_node::ThisNode;

/// Sends casts from a separate task. A handler may run in the task that calls it, and no handler
/// may run in the driver.
pub(crate) fn spawn(shard: Arc<ShardHandle>, mut casts: Vec<Cast>) {
    let is_wake_up =
        |it: &mut Cast| requests::send_request_of(it.request.call()) == Some(SendRequest::Wake);
    let wake_ups = Vec::from_iter(casts.extract_if(.., is_wake_up));
    if !wake_ups.is_empty() {
        tokio::spawn(send_spread(Arc::clone(&shard.this_node), wake_ups));
    }
    if casts.is_empty() {
        return;
    }
    // A leaving node waits until the casts have been handled.
    let queued = shard.load.queue(REQUEST_BYTES);
    tokio::spawn(async move {
        send(&shard.this_node, casts).await;
        drop(queued);
        shard.inbox.wake();
    });
}

/// Sends wake-ups evenly over a tick. Each may activate an actor, so a burst would delay calls.
async fn send_spread(this_node: Arc<ThisNode>, casts: Vec<Cast>) {
    let (began, count, mut sent) = (Instant::now(), casts.len(), Vec::new());
    for (number, cast) in casts.into_iter().enumerate() {
        let due = began + TICK.mul_f64(number as f64 / count as f64);
        if due > Instant::now() {
            sleep_until(due).await;
        }
        sent.push(send(&this_node, vec![cast]));
    }
    for outcome in sent {
        outcome.await;
    }
}

/// Logs that a shard dropped an actor's casts that it could not hold. At most once a second.
pub(crate) fn report_dropped(shard: &ShardHandle, key: &Key) {
    if let Some(suppressed) = shard.this_node.throttles.casts.pass() {
        let (node, key) = (
            &shard.this_node.name,
            one_line(&shard.this_node.key_policy.logged_key(key)),
        );
        warn!(%node, %key, suppressed, "casts of this actor are dropped: too many wait for its keepers or their disks, or its type is durable and a disk has failed");
    }
}

/// Begins casts at once. The future logs those that are lost or fail, subject to the rate limit.
fn send(this_node: &ThisNode, casts: Vec<Cast>) -> impl Future<Output = ()> {
    let (transport, limit) = (&this_node.transport, &this_node.throttles.casts);
    let begin = |Cast { key, mut request }| {
        let operation = Operation::read(request.call());
        let is_timer = operation == Some(Operation::Timer);
        let is_internal =
            matches!(operation, Some(Operation::Timer | Operation::Sends)) || is_arrival(&request);
        // Nobody gets the reply. But a timer must stay due while a disk of its actor has failed.
        request.is_write_behind = !is_timer;
        let asked = transport.ask(key.borrowed(), request, None);
        (asked, key, is_internal)
    };
    let begun: Vec<_> = casts.into_iter().map(begin).collect();
    async move {
        for (asked, key, is_internal) in begun {
            let outcome = match asked {
                Ok(asked) => asked.outcome().await,
                Err(error) => Err(error),
            };
            // A temporary error loses nothing: the home repeats a timer or a wake-up, and any call
            // activates an actor that has moved. A cause that lasts has an alarm of its own.
            if is_internal && outcome.as_ref().is_err_and(CallError::is_temporary) {
                continue;
            }
            let failed = outcome.and_then(|outcome| match outcome.is_empty() {
                true => Ok(()), // the handler gave no answer
                false => read_outcome(&outcome).map(drop),
            });
            if let Err(error) = failed
                && let Some(suppressed) = limit.pass()
            {
                let error = one_line(&this_node.key_policy.logged_text(&error.to_string(), &key));
                let actor_type = this_node.meters.type_name(key.kind());
                let key = one_line(&this_node.key_policy.logged_key(&key));
                warn!(actor_type, %key, suppressed, "a call that nobody waits for: {error}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::{self, StubTransport};
    use crate::protocol::types::{ActorKind, NodeName};

    /// A node that leaves does not wait for its wake-ups, so they may end with these errors.
    #[tokio::test]
    async fn a_lost_cast_is_logged_and_a_lost_wake_up_is_not() {
        for error in [CallError::Lost, CallError::Leaving] {
            let transport = StubTransport {
                on_ask: Box::new(move |_| Err(error.clone())),
                ..StubTransport::at(0)
            };
            let this_node = ThisNode::new(NodeName::new("a@h"), Arc::new(transport));
            let wake_up = requests::send_request(&SendRequest::Wake);
            let cast = call::sample_request(None, &[], None, &());
            for (request, logged) in [(wake_up, 0), (call::arrival(), 0), (cast, 1)] {
                let key = Key::new(ActorKind(1), "a");
                send(&this_node, vec![Cast { key, request }]).await;
                assert_eq!(this_node.throttles.casts.total(), logged);
            }
        }
    }
}
