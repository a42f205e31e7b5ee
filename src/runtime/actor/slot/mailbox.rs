//! The way of a request from the mailbox to its handler: which one is next, whether it still runs,
//! and on which thread. The protocol has the rules, in `mailboxes.rs` and `shares.rs`.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use futures_util::FutureExt;

use crate::gen_server::GenServer;
use crate::log::{one_line, warn};
use crate::protocol::engine::{MailboxReport, Request, RequestKind};
use crate::util::sync::lock;

use super::{ActorSlot, MailboxEntry, Running};
use crate::runtime::actor::active::{ActiveActor, ActorHealth, Served};
use crate::runtime::actor::costs::{MethodCost, Stopwatch};
use crate::runtime::client::pending_replies::TICK;
use crate::runtime::inbox::messages::ToShard;

/// A caller may wait for so long beyond its timeout, which is counted in ticks.
const TIMEOUT_SLACK: Duration = TICK.saturating_mul(3);

impl ActorSlot {
    /// Puts a request into the mailbox. Returns whether the caller must have the queue run.
    pub(super) fn enqueue(&self, request: Request) -> bool {
        let since = Instant::now();
        let must_run = self.turns.queue(MailboxEntry { request, since });
        if !must_run && let id @ 1.. = self.direct_id.swap(0, Relaxed) {
            self.report_mailbox(MailboxReport::Direct(id));
            self.shard.inbox.wake();
        }
        must_run
    }

    /// Takes the actor and its next request.
    pub(super) fn dequeue(&self) -> Option<(ActiveActor, MailboxEntry)> {
        let mut at = 0;
        let (actor, entry) = self.turns.next(|actor, mailbox| {
            let queues = mailbox.iter().map(|entry| entry.request.queue());
            at = actor.shares.next(mailbox.len(), queues);
            at
        })?;
        if at > 0 {
            self.report_mailbox(MailboxReport::Overtakes(entry.request.queue()));
        }
        Some((actor, entry))
    }

    /// Whether the request is a read whose caller has timed out.
    pub(super) fn is_abandoned(&self, MailboxEntry { request, since }: &MailboxEntry) -> bool {
        let has_timed_out = |node_timeout_ms| {
            let timeout = Duration::from_millis(request.timeout_ms_or(node_timeout_ms).into());
            since.elapsed() > timeout + TIMEOUT_SLACK
        };
        matches!(request.kind, RequestKind::Read | RequestKind::Follow)
            && self.shard.call_timeout_ms().is_some_and(has_timed_out)
    }

    /// Runs the handler until it completes or first suspends, or queues it in the compute pool.
    /// `queued_at` is None for a direct call.
    pub(super) fn begin(
        self: &Arc<Self>,
        mut actor: ActiveActor,
        request: Request,
        queued_at: Option<Instant>,
    ) -> Result<(ActiveActor, Served), Running> {
        actor.prefetch();
        let pool = &self.shard.this_node.compute;
        let cost = actor.hosting.costs.of(actor.hosting.variant_of, &request);
        let computing = cost.filter(MethodCost::computes).map(|cost| cost.on_thread);
        actor.refuses = computing.is_some_and(|cost| {
            let waited = queued_at.map(|at| at.elapsed()).unwrap_or_default();
            let timeout_ms = self.shard.call_timeout_ms();
            timeout_ms.is_some_and(|ms| pool.refuses(&request, cost, waited, ms))
        });
        if actor.refuses
            && let Some(meter) = &self.instance.usage.meter
            && let Some(index) = meter.index_of_operation(request.call())
        {
            *lock(&pool.last_refused) = Some((self.instance.key.clone(), meter.name_of(index)));
        }
        let pooled = computing.filter(|_| !actor.refuses);
        let queue = request.queue();
        let kind = actor.hosting.name;
        let stopwatch = Stopwatch::new(cost.is_some(), queued_at);
        let mut running = (self.serve)(
            Arc::clone(self),
            actor,
            request,
            stopwatch,
            pooled.is_some(),
        );
        match pooled {
            Some(cost) => {
                let slot = Arc::clone(self);
                Err(pool.run(queue, cost, running, move |time| slot.log_stuck(kind, time)))
            }
            None => running.as_mut().now_or_never().ok_or(running),
        }
    }

    /// Creates the future of a request. `G` must be the hosted type.
    pub(crate) fn serve<G: GenServer>(
        self: Arc<Self>,
        mut actor: ActiveActor,
        request: Request,
        mut stopwatch: Stopwatch,
        is_pooled: bool,
    ) -> Running {
        // The future is large. Allocating first lets the compiler build it in place.
        let running = Box::write(Box::new_uninit(), async move {
            // The shard may have filled up during the wait for a thread.
            if is_pooled {
                self.shard.load.wait_for_capacity().await;
            }
            let announce = |data| {
                let actor = Arc::clone(&self.instance);
                self.shard.inbox.push(ToShard::Announce { actor, data });
            };
            let served = {
                let this_node = &self.shard.this_node;
                let serve = pin!(actor.serve::<G>(&self.instance, this_node, &request, &announce));
                stopwatch.time(serve).await
            };
            self.instance
                .usage
                .end(stopwatch.elapsed, stopwatch.waited());
            // Neither a refusal nor a crash says how long the next handler takes.
            if !actor.refuses && served.health == ActorHealth::Healthy {
                actor
                    .hosting
                    .costs
                    .record(actor.hosting.variant_of, &request, &stopwatch);
                if let Some(report) = actor.shares.charge(request.queue(), stopwatch.elapsed) {
                    self.report_mailbox(report);
                }
            }
            (actor, served)
        });
        Box::into_pin(running)
    }

    fn log_stuck(&self, kind: &str, time: Duration) {
        let node = &self.shard.this_node.name;
        let key = one_line(&self.instance.logged_key());
        let method = self.instance.usage.running();
        warn!(%node, method, "a handler of {kind} '{key}' has held its thread for {time:.0?}, far longer than usual, and calls to its actor time out; look for an endless loop");
    }

    /// The shard reads the report with the next outcome, call or tick.
    fn report_mailbox(&self, report: MailboxReport) {
        let actor = Arc::clone(&self.instance);
        self.shard.inbox.put(ToShard::Mailbox { actor, report });
    }
}
