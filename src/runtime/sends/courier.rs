//! Drives the node's [`Courier`]: makes its requests, waits for the disks and for exports, and
//! publishes its report. The rules are in `protocol/src/sends/`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::task::coop::unconstrained;
use tokio::task::yield_now;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout};

use crate::call::{self, StartedCall};
use crate::log::{one_line, warn};
use crate::protocol::sends::{Courier, CourierEffect, CourierInput};
use crate::protocol::shard::requests;
use crate::protocol::types::{Epoch, Key};
use crate::util::sync::lock;

use crate::runtime::client::pending_replies::TICK;
use crate::runtime::shard::handle::shard_of;
use crate::runtime::shared::Shared;

/// The least time between two sync rounds of a courier. Under load, more sends then share one.
const SYNC_INTERVAL: Duration = Duration::from_millis(10);

/// How long a courier keeps its facts during a pause. A fact must not outlive the tombstone of a
/// receiver, since the receiver's floor goes with it.
const PAUSE_WAIT_MAX: Duration = Duration::from_secs(30);

/// Runs the courier until the node begins to leave. The actors' next owners continue its work.
pub(crate) async fn run(shared: Arc<Shared>) {
    tokio::select! {
        biased;
        () = shared.lifecycle.leave.wait() => {}
        () = drive(&shared) => {}
    }
}

async fn drive(shared: &Shared) {
    let mut courier = Courier::new(shared.planted);
    courier.set_bytes_max(shared.memory().for_courier());
    let mut open: FuturesUnordered<BoxFuture<'_, CourierInput>> = FuturesUnordered::new();
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // An idle courier needs one more tick, for its report.
    let (mut needs_tick, mut next_sync) = (false, Instant::now());
    loop {
        tokio::select! {
            woken = shared.sends.take_woken() => {
                for (actor, has_marks) in woken {
                    let key = actor.borrowed();
                    let resident = shared.shards[shard_of(key)].residents.get(key);
                    courier.handle(CourierInput::Wake { actor, has_marks });
                    if let Some(instance) = resident.as_ref().map(|it| it.instance()) {
                        courier.set_backup_bytes(&instance.key, instance.bytes());
                    }
                }
                needs_tick = true;
            }
            Some(input) = unconstrained(open.next()) => courier.handle(input),
            _ = ticks.tick(), if needs_tick => {
                courier.set_bytes_max(shared.memory().for_courier());
                courier.handle(CourierInput::Tick);
                *lock(&shared.sends.report) = courier.report();
                needs_tick = !courier.is_idle();
            }
        }
        // Once tokio's budget for a task is spent, each poll of a ready reply would be in vain.
        while let Some(Some(input)) = unconstrained(open.next()).now_or_never() {
            courier.handle(input);
        }
        // An epoch that is too early only makes the wait for the disks more cautious.
        let since = shared.members.conditions().epoch;
        while let Some(effect) = courier.next_effect() {
            match effect {
                CourierEffect::Ask {
                    to,
                    request,
                    purpose,
                } => {
                    let answered = move |outcome| CourierInput::Answered {
                        purpose,
                        since,
                        reply: call::read_send_reply(outcome),
                    };
                    let request = requests::send_request(&request);
                    match shared.this_node.transport.ask(to.borrowed(), request, None) {
                        Ok(StartedCall::Later(outcome)) => open.push(outcome.map(answered).boxed()),
                        Ok(StartedCall::Now(outcome)) => courier.handle(answered(Ok(outcome))),
                        Err(error) => courier.handle(answered(Err(error))),
                    }
                }
                CourierEffect::AwaitStable { since } => {
                    let begin = next_sync.max(Instant::now());
                    next_sync = begin + SYNC_INTERVAL;
                    let stable = await_stable(shared, since, begin);
                    open.push(stable.map(CourierInput::Stable).boxed());
                }
                CourierEffect::Dropped { from, to, reason } => {
                    if let Some(suppressed) = shared.this_node.throttles.sends.pass() {
                        let (from, to) = (label(shared, &from), label(shared, &to));
                        let reason = one_line(&reason);
                        warn!(node = %shared.name, suppressed, "a send from {from} to {to} is dropped, since it has no 'or_else' call: {reason}");
                    }
                }
                CourierEffect::InDoubt { from, to } => {
                    let (from, to) = (label(shared, &from), label(shared, &to));
                    warn!(node = %shared.name, "sends from {from} to {to} were under way when state was lost: they may be lost or repeated, so check both actors");
                }
            }
        }
        yield_now().await;
    }
}

/// Waits until the replies to requests that began in the epoch `since` are stable. A sync round
/// starts no earlier than `begin`.
async fn await_stable(shared: &Shared, since: Epoch, begin: Instant) -> Result<(), String> {
    if shared.members.conditions().has_stores {
        if begin > Instant::now() {
            sleep_until(begin).await;
        }
        let durable = async {
            shared.this_node.transport.begin_durable()?;
            shared.this_node.transport.on_disk(since, None).await
        };
        let not_written = |error| format!("the disks have not confirmed it: {error}");
        durable.await.map_err(not_written)?;
    }
    let mut paused = shared.sends.watch_paused();
    let resumed = timeout(PAUSE_WAIT_MAX, paused.wait_for(|it| !it)).await;
    let is_paused = |_| "sends are paused for an export".to_owned();
    resumed.map(drop).map_err(is_paused)
}

fn label(shared: &Shared, key: &Key) -> String {
    format!("{} '{}'", shared.type_name(key), one_line(key.name()))
}
