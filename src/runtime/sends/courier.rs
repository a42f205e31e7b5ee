//! Drives the node's [`Courier`]: makes its requests, waits for the disks and for exports, and
//! publishes its report. The rules are in `protocol/src/sends/`.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout};

use crate::call::{self, StartedCall};
use crate::error::CallError;
use crate::log::warn;
use crate::protocol::blob::Blob;
use crate::protocol::engine::Request;
use crate::protocol::sends::{Courier, CourierEffect, CourierInput, Purpose};
use crate::protocol::shard::requests;
use crate::protocol::types::DurableSince;
use crate::util::sync::lock;

use crate::runtime::client::durable;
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
        let mut woken = Vec::new();
        tokio::select! {
            taken = shared.sends.take_woken() => woken = taken,
            Some(input) = unconstrained(open.next()) => handle(shared, &mut courier, input),
            _ = ticks.tick(), if needs_tick => {
                courier.set_bytes_max(shared.memory().for_courier());
                courier.set_receivers_max(shared.memory().receivers_max());
                courier.handle(CourierInput::Tick);
                *lock(&shared.sends.report) = courier.report();
                needs_tick = !courier.is_idle();
                if !needs_tick {
                    shared.memory().waiting_pages.clear();
                }
            }
        }
        if courier.set_restore(shared.members.conditions().restore) {
            open.clear();
            shared.memory().waiting_pages.clear();
        }
        if !woken.is_empty() && !needs_tick {
            courier.set_receivers_max(shared.memory().receivers_max());
            needs_tick = true;
        }
        for (actor, has_marks) in woken {
            let key = actor.borrowed();
            let resident = shared.shards[shard_of(key)].residents.get(key);
            courier.handle(CourierInput::Wake { actor, has_marks });
            if let Some(instance) = resident.as_ref().map(|it| it.instance()) {
                courier.set_backup_bytes(&instance.key, instance.bytes());
            }
        }
        // Once tokio's budget for a task is spent, each poll of a ready reply would be in vain.
        while let Some(Some(input)) = unconstrained(open.next()).now_or_never() {
            handle(shared, &mut courier, input);
        }
        // A value that is outdated only makes the wait for the disks more cautious.
        let since = durable::since(shared);
        while let Some(effect) = courier.next_effect() {
            match effect {
                CourierEffect::Ask {
                    to,
                    request,
                    purpose,
                } => {
                    let request = requests::send_request(&request);
                    // No step depends on a forgotten mark.
                    let marked = match purpose {
                        Purpose::Forget(_) => request.clone().write_behind(),
                        _ => since.mark(request.clone()),
                    };
                    match shared.this_node.transport.ask(to.borrowed(), marked, None) {
                        Ok(StartedCall::Later(outcome)) => {
                            open.push(finish(shared, (purpose, since), request, outcome).boxed());
                        }
                        Ok(StartedCall::Now(it)) => {
                            courier.handle(answered(purpose, since, Ok(it)))
                        }
                        Err(error) => courier.handle(answered(purpose, since, Err(error))),
                    }
                }
                CourierEffect::AwaitStable { since } => {
                    let now = Instant::now();
                    // A wait without a sync round ends at once, and must not push the next one out.
                    let begin = next_sync.clamp(now, now + SYNC_INTERVAL);
                    next_sync = begin + SYNC_INTERVAL;
                    let stable = await_stable(shared, since, begin);
                    open.push(stable.map(CourierInput::Stable).boxed());
                }
                CourierEffect::InDoubt { from, to } => {
                    let (from, to) = (shared.logged_label(&from), shared.logged_label(&to));
                    warn!(node = %shared.name, "sends from {from} to {to} were under way when state was lost: they may be lost or repeated, so check both actors");
                }
            }
        }
        requeue().await;
    }
}

/// Passes an input to the courier. The pages of an actor that has moved count on its new owner.
fn handle(shared: &Shared, courier: &mut Courier, input: CourierInput) {
    if let CourierInput::Answered {
        purpose: Purpose::Collect(actor),
        reply: Ok(_),
        ..
    } = &input
    {
        let key = actor.borrowed();
        if shared.shards[shard_of(key)].residents.get(key).is_none() {
            shared.memory().waiting_pages.record(actor, &[]);
        }
    }
    courier.handle(input);
}

/// Lets other tasks run. After tokio's `yield_now`, no other worker could take this task, so a
/// receiver that blocks this worker would stop all sends.
async fn requeue() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

fn answered(
    purpose: Purpose,
    since: DurableSince,
    outcome: Result<Blob, CallError>,
) -> CourierInput {
    let reply = call::read_send_reply(outcome);
    CourierInput::Answered {
        purpose,
        since,
        reply,
    }
}

/// Waits for the outcome of a request. A collection that a failed disk refuses is repeated without
/// the disks, so that operators see the sends that wait.
async fn finish(
    shared: &Shared,
    (purpose, since): (Purpose, DurableSince),
    request: Request,
    outcome: BoxFuture<'_, Result<Blob, CallError>>,
) -> CourierInput {
    match (outcome.await, purpose) {
        (Err(error @ CallError::DiskFailed(_)), Purpose::Collect(actor)) if since.is_by_copies => {
            let transport = &shared.this_node.transport;
            let again = async {
                transport
                    .ask(actor.borrowed(), request.write_behind(), None)?
                    .outcome()
                    .await
            };
            CourierInput::CollectedInVain {
                reply: call::read_send_reply(Box::pin(again).await),
                reason: error.to_string(),
                actor,
            }
        }
        (outcome, purpose) => answered(purpose, since, outcome),
    }
}

/// Waits until the replies to the requests since `since` are stable. If they need a sync round, it
/// starts no earlier than `begin`.
async fn await_stable(shared: &Shared, since: DurableSince, begin: Instant) -> Result<(), String> {
    let conditions = shared.members.conditions();
    if conditions.has_stores && since.needs_sync_round(&conditions) {
        if begin > Instant::now() {
            sleep_until(begin).await;
        }
        let durable = async {
            durable::begin_sync_round(shared)?;
            durable::sync_round(shared, since.epoch, shared.config.call_timeout).await
        };
        let transport = &shared.this_node.transport;
        let durable = transport.unless_behind_repair(since.epoch, durable);
        let not_written = |error| format!("the disks have not confirmed it: {error}");
        durable.await.map_err(not_written)?;
    }
    let mut paused = shared.sends.watch_paused();
    let resumed = timeout(PAUSE_WAIT_MAX, paused.wait_for(|it| !it)).await;
    let is_paused = |_| "sends are paused for an export or a backup".to_owned();
    resumed.map(drop).map_err(is_paused)
}
