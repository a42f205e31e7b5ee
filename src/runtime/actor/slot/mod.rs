//! The slot that schedules one actor. Either the actor is idle in its slot, or a task has taken it
//! out and runs its calls one at a time.
//!
//! ```text
//!   client ── call ──▶ idle? ── handler ──▶ outcome ──▶ shard
//!   shard ── queue ──▶ run ──── handler ──▶ outcome ──▶ shard
//!                                  └─ if it suspends, a new task continues it
//! ```
//! The task that delivers a call runs its handler inline until the handler first suspends. So a
//! call needs no wake-up, and a suspended handler delays no other actor. A handler that blocks
//! delays the task that delivered the call. So does one that computes, until `costs.rs` notices.
//!
//! An actor may have a ractor actor, which represents it in ractor's supervision tree. If the actor
//! crashes, the ractor actor fails, and its supervisor is notified. If the ractor actor is killed,
//! the actor ends as well. Calls do not go through the ractor mailbox.
//!
//! `turns.rs` lets one task at a time hold the actor. `mailbox.rs` chooses and begins its calls.

mod mailbox;
mod turns;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use ractor::{Actor, ActorCell, ActorId, ActorProcessingErr, ActorRef};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

use crate::call::{self, DeadlockProbe, HandlersCall};
use crate::protocol::engine::{CallAnswer, REQUEST_BYTES, Ran, Request};
use crate::protocol::shard::{Cast, FinalSnapshot};
use crate::protocol::types::DurabilityMode;
use crate::util::discard::discard;
use crate::util::panics::caught;

use self::turns::{Left, Turns};
use super::activation::Instance;
use super::active::{ActiveActor, ActorHealth, Served};
use super::costs::Stopwatch;
use crate::runtime::client::pending_replies::{CallReply, ClientInfo, ReplyReceiver, ReplySender};
use crate::runtime::inbox::local_message;
use crate::runtime::inbox::messages::ToShard;
use crate::runtime::shard::backpressure::Queued;
use crate::runtime::shard::handle::ShardHandle;
use crate::runtime::shard::residents::{NotIdle, Resident};

/// Fairness: how many queued calls of one actor a task runs before it yields to other tasks. It
/// also yields after a slow one.
const AT_ONCE_MAX: usize = 16;

/// The slot of one actor.
pub(super) struct ActorSlot {
    instance: Arc<Instance>,
    shard: Arc<ShardHandle>,
    serve: ServeFn,
    ractor_actor: Option<ActorRef<Crashed>>,
    /// The queue holds the calls from the shard. The shard matches outcomes to these calls by their
    /// order.
    turns: Turns<ActiveActor, MailboxEntry, SuspendedHandler>,
    /// The low bits of the client id of the latest direct call, until a request queues up behind
    /// it. The shard then needs them, so that it does not refuse a retry.
    direct_id: AtomicU64,
}

/// A request in the mailbox.
struct MailboxEntry {
    request: Request,
    since: Instant,
}

/// A handler that is suspended at an `await`.
struct SuspendedHandler {
    task: AbortHandle,
    /// The call that it handles, if another handler waits for that.
    call: Option<HandlersCall>,
    /// None if the call came from the queue.
    caller: Option<DirectCaller>,
}

/// A client that called the actor directly, bypassing the shard, and its call. The shard gets both
/// if the actor ends before it answers.
struct DirectCaller {
    reply_tx: oneshot::Sender<CallAnswer>,
    client: ClientInfo,
    request: Request,
    /// Counts the call as queued until the shard has its outcome.
    queued: Queued,
}

/// A running handler. It owns the actor, and returns it at the end.
type Running = Pin<Box<dyn Future<Output = (ActiveActor, Served)> + Send>>;

/// The function [`ActorSlot::serve`] for one actor type.
type ServeFn = fn(Arc<ActorSlot>, ActiveActor, Request, Stopwatch, bool) -> Running;

impl ActorSlot {
    /// Starts an actor. If a supervisor is given, the actor gets a ractor actor of its own.
    pub(super) fn start(
        instance: Arc<Instance>,
        shard: Arc<ShardHandle>,
        actor: ActiveActor,
        serve: ServeFn,
        supervisor: Option<ActorCell>,
    ) -> Arc<dyn Resident> {
        let ractor_actor = supervisor.map(|supervisor| {
            let ractor_actor =
                ractor::ActorRuntime::spawn_linked_instant(None, SlotActor, (), supervisor);
            ractor_actor
                .expect("a ractor actor without a name has an id of its own")
                .0
        });
        Arc::new(Self {
            instance,
            shard,
            serve,
            ractor_actor,
            turns: Turns::new(actor),
            direct_id: AtomicU64::new(0),
        })
    }

    /// Continues a suspended handler in a task of its own.
    fn continue_in_task(
        self: Arc<Self>,
        running: Running,
        call: Option<HandlersCall>,
        caller: Option<DirectCaller>,
    ) {
        let (slot, mut pending) = (Arc::clone(&self), Some((running, caller)));
        let has_begun = self.turns.wait(|| {
            let (running, caller) = pending.take().expect("it is begun once");
            let task = slot.shard.runtime.clone().spawn(slot.end_of(running));
            let task = task.abort_handle();
            SuspendedHandler { task, call, caller }
        });
        if !has_begun && let Some((running, caller)) = pending {
            discard(running);
            self.give_back(caller);
        }
    }

    /// Waits for a handler to complete, and then runs the queue.
    async fn end_of(self: Arc<Self>, running: Running) {
        let (actor, served) = running.await;
        // None if the actor was ended meanwhile.
        if let Some(SuspendedHandler { caller, .. }) = self.turns.end_wait() {
            let report = || self.report(served.ran, served.ver, caller);
            self.with_casts(served.ver, served.casts, report);
            self.shard.inbox.wake();
            if self.release(actor, served.health) {
                Arc::clone(&self).run();
            }
            self.shard.inbox.wake();
        }
    }

    /// Delivers the outcome of a call: to the client if the actor may answer by itself, otherwise
    /// to the shard.
    fn report(&self, ran: Ran, ver: u64, caller: Option<DirectCaller>) {
        self.instance.set_used(self.shard.now());
        let Some(caller) = caller else {
            return self.report_queued(ran);
        };
        match self.answer_to_read(&caller.request, ran, ver) {
            // The client may have stopped waiting.
            Ok(answer) => drop(caught(|| caller.reply_tx.send(answer))),
            Err(ran) => self.report_served(caller, ran),
        }
    }

    /// Calls `report`, which gives the shard a handler's outcome. Then passes the handler's casts
    /// to the shard, which holds them until version `ver` is safe. They count as queued in
    /// between, so that a stopping node waits for them.
    #[inline]
    fn with_casts<T>(&self, ver: u64, casts: Vec<Cast>, report: impl FnOnce() -> T) -> T {
        let queued = (!casts.is_empty()).then(|| self.shard.load.queue(REQUEST_BYTES));
        let reported = report();
        if let Some(queued) = queued {
            self.instance.add_unseen();
            let actor = Arc::clone(&self.instance);
            self.shard.inbox.push(ToShard::Casts {
                actor,
                ver,
                casts,
                queued,
            });
        }
        reported
    }

    fn report_queued(&self, ran: Ran) {
        self.shard.load.add_outcome(ran.weight());
        let actor = Arc::clone(&self.instance);
        self.shard.inbox.put(ToShard::Ran { actor, ran });
    }

    fn report_served(&self, caller: DirectCaller, ran: Ran) {
        self.shard.load.add_outcome(ran.weight());
        self.instance.add_unseen();
        self.shard.inbox.put(ToShard::Served {
            actor: Arc::clone(&self.instance),
            reply_tx: ReplySender::Call(caller.reply_tx, caller.client),
            request: caller.request,
            queued: caller.queued,
            ran,
        });
    }

    /// Registers a client that has to wait. Returns the actor's side and the client's side of the
    /// reply channel.
    fn caller(
        &self,
        request: Request,
        queued: Queued,
        client: ClientInfo,
    ) -> (DirectCaller, ReplyReceiver<CallAnswer>) {
        let (reply_tx, wait) = ReplyReceiver::begin(&self.shard.load);
        let caller = DirectCaller {
            reply_tx,
            client,
            request,
            queued,
        };
        (caller, wait)
    }

    /// The answer to a read, if the client may have it now: the state that was read is replicated,
    /// this node holds the lease, and the disks have what the read needs.
    ///
    /// # Errors
    /// Returns the outcome of the call if the shard must answer.
    fn answer_to_read(&self, request: &Request, ran: Ran, ver: u64) -> Result<CallAnswer, Ran> {
        let mode = match request.durability() {
            // It may be the duplicate of a write, whose reply needs all disks.
            DurabilityMode::Default if request.once => DurabilityMode::Durable,
            mode => mode,
        };
        let may_answer = || self.instance.may_answer(ver, mode, &self.shard.lease);
        match ran {
            Ran::Done { reply, data: None } if may_answer() => Ok(CallAnswer::Reply(reply)),
            ran => Err(ran),
        }
    }

    /// Makes the actor idle, or ends it if it has crashed. Returns whether its queue must be run.
    /// The outcome of its call must already be in the shard's inbox: the shard counts versions in
    /// inbox order, and another task may take the actor at once.
    fn release(&self, actor: ActiveActor, health: ActorHealth) -> bool {
        if health == ActorHealth::FailedToStart {
            self.instance.set_failed_to_start();
        }
        if health != ActorHealth::Healthy {
            drop(actor);
            self.kill();
            return false;
        }
        self.turns.release(actor)
    }

    /// Runs the queue in a task of its own, as soon as the shard has capacity for outcomes.
    fn run_later(self: Arc<Self>) {
        let shard = Arc::clone(&self.shard);
        let runtime = shard.runtime.clone();
        runtime.spawn(async move {
            shard.inbox.wake();
            shard.load.wait_for_capacity().await;
            self.run();
            shard.inbox.wake();
        });
    }

    /// Ends the actor, whatever it is doing. Returns false if it had already ended.
    fn end(&self) -> bool {
        let Some(Left { actor, waiting }) = self.turns.end() else {
            return false;
        };
        drop(actor);
        if let Some(SuspendedHandler { task, caller, .. }) = waiting {
            task.abort();
            self.give_back(caller);
        }
        true
    }

    /// Answers a deadlock probe, first aborting the queued call if the probe requests that.
    fn answer_deadlock_probe(&self, request: Request, probe: DeadlockProbe) {
        let answer = |request, reply| {
            let actor = Arc::clone(&self.instance);
            self.shard.inbox.put(ToShard::AnsweredEarly {
                actor,
                request,
                reply,
            });
        };
        let is_it = |call: &MailboxEntry| probe.is_about(&call.request);
        if probe.aborts {
            self.turns
                .withdraw(is_it, |call| answer(call.request, DeadlockProbe::refusal()));
        }
        let is_queued = self.turns.has(is_it);
        let handled = self.turns.inspect_waiting(|handler| handler.call);
        let is_handled = handled.is_some_and(|call| call.number == probe.number);
        let may_be_deferred = self.shard.this_node.transport.is_leaving();
        let open = &self.shard.this_node.open_calls;
        let reply = open.probe_answer(&self.instance.key, is_queued, is_handled || may_be_deferred);
        answer(request, reply);
        self.shard.inbox.wake();
    }

    /// Returns a call that the actor did not finish to the shard, for the next activation.
    fn give_back(&self, caller: Option<DirectCaller>) {
        if let Some(caller) = caller
            && !caller.reply_tx.is_closed()
        {
            self.shard.inbox.push(ToShard::Call {
                reply_tx: ReplySender::Call(caller.reply_tx, caller.client),
                key: self.instance.key.clone(),
                request: caller.request,
                queued: caller.queued,
            });
        }
    }
}

impl Resident for ActorSlot {
    fn instance(&self) -> &Arc<Instance> {
        &self.instance
    }

    fn call(
        self: Arc<Self>,
        request: Request,
        queued: Queued,
        client: ClientInfo,
    ) -> Result<CallReply, (Request, Queued)> {
        let Some(actor) = self.turns.take_idle() else {
            return Err((request, queued));
        };
        if !self.instance.is_open() {
            if self.turns.release(actor) {
                self.run_later();
            }
            return Err((request, queued));
        }
        let id = request.ids().once.map_or(0, |id| id.0 as u64);
        self.direct_id.store(id, Relaxed);
        let (actor, served) = match self.begin(actor, request.clone(), None) {
            Ok(served) => served,
            Err(running) => {
                let call = call::of_handler(&request);
                let (caller, wait) = self.caller(request, queued, client);
                self.continue_in_task(running, call, Some(caller));
                return Ok(CallReply::FromHandler(wait));
            }
        };
        let Served {
            ran,
            ver,
            health,
            casts,
        } = served;
        self.instance.set_used(self.shard.now());
        let reply = self.with_casts(ver, casts, || {
            match self.answer_to_read(&request, ran, ver) {
                Ok(answer) => CallReply::Now(answer),
                Err(ran) => {
                    let (caller, wait) = self.caller(request, queued, client);
                    self.report_served(caller, ran);
                    CallReply::Later(wait)
                }
            }
        });
        if self.release(actor, health) {
            Arc::clone(&self).run_later();
        }
        if let CallReply::Later(_) = reply {
            self.shard.inbox.wake();
        }
        Ok(reply)
    }

    fn queue(&self, request: Request) -> bool {
        match DeadlockProbe::read(&request) {
            Some(probe) => {
                self.answer_deadlock_probe(request, probe);
                false
            }
            None => self.enqueue(request),
        }
    }

    fn run(self: Arc<Self>) {
        for _ in 0..AT_ONCE_MAX {
            if !self.shard.load.has_capacity() {
                break;
            }
            let Some((actor, entry)) = self.dequeue() else {
                return;
            };
            if self.is_abandoned(&entry) {
                self.report_queued(Ran::Unknown);
                self.turns.release(actor);
                continue;
            }
            let call = call::of_handler(&entry.request);
            match self.begin(actor, entry.request, Some(entry.since)) {
                Ok((actor, served)) => {
                    let report = || self.report(served.ran, served.ver, None);
                    self.with_casts(served.ver, served.casts, report);
                    let was_slow = actor.shares.was_slow();
                    if self.release(actor, served.health) && was_slow {
                        break;
                    }
                }
                Err(running) => return self.continue_in_task(running, call, None),
            }
        }
        self.run_later();
    }

    fn queue_len(&self) -> usize {
        self.turns.queue_len()
    }

    fn has_work(&self) -> bool {
        self.turns.has_work()
    }

    fn final_snapshot(&self) -> Result<Option<FinalSnapshot>, NotIdle> {
        let actor = self.turns.take_idle().ok_or(NotIdle)?;
        let snapshot = actor.final_snapshot(&self.shard.this_node);
        // Only the driver queues calls, and the driver is executing this. A client that arrived
        // meanwhile has gone to the driver's inbox.
        self.turns.release(actor);
        Ok(snapshot)
    }

    fn stop(&self) {
        self.end();
        if let Some(ractor_actor) = &self.ractor_actor {
            ractor_actor.stop(None);
        }
    }

    fn kill(&self) {
        if !self.end() {
            return;
        }
        match &self.ractor_actor {
            // This fails if the ractor actor itself was killed. Its supervisor has then been
            // notified.
            Some(ractor_actor) => drop(ractor_actor.cast(Crashed)),
            None => {
                let ended = ToShard::Ended(Arc::clone(&self.instance));
                self.shard.inbox.push(ended);
            }
        }
    }

    fn ractor_actor(&self) -> Option<ActorId> {
        self.ractor_actor.as_ref().map(|it| it.get_id())
    }
}

/// Represents one actor in ractor's supervision tree.
struct SlotActor;

/// Notifies the ractor actor that its actor has crashed, or was killed.
#[derive(Debug)]
struct Crashed;

local_message!(Crashed);

impl Actor for SlotActor {
    type Msg = Crashed;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Crashed>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<Crashed>,
        Crashed: Crashed,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        Err("the actor crashed, or was killed".into())
    }
}

#[cfg(test)]
mod tests;
