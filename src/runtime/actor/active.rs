//! An active actor: deduplicates each request, and dispatches it by its operation.

use std::pin::pin;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::call::{self, Operation};
use crate::error::CallError;
use crate::gen_server::GenServer;
use crate::log::blocked;
use crate::protocol::balance::Caller;
use crate::protocol::blob::Blob;
use crate::protocol::cpu_cache;
use crate::protocol::engine::{Ran, Request, RequestKind};
use crate::protocol::shard::{Backup, Cast, FailureKind, FinalSnapshot, MailboxShares};
use crate::trace::CallSpan;
use crate::util::discard::discard;

use super::activation::Instance;
use super::contain::contained;
use super::failures::report_error;
use super::hosting::{HandlerInput, Hosting};
use super::live::{Live, made_ms};
use super::poison::attempt_context::{Announce, AttemptContext};
use super::{history, sends};
use crate::runtime::jobs::list;
use crate::runtime::this_node::ThisNode;

/// One active actor.
pub(crate) struct ActiveActor {
    pub(super) hosting: Arc<Hosting>,
    pub(super) content: ActorContent,
    pub(super) shares: MailboxShares,
    /// Whether to refuse the current call as overloaded, unless it is a duplicate.
    pub(super) refuses: bool,
}

pub(super) enum ActorContent {
    /// Not called yet: the serialized backup, and its version. The first call deserializes the
    /// backup, and gets the crash report if that panics.
    Encoded(Blob, u64),
    Live(Live),
}

/// The work that remains for a request after its dispatch.
enum Dispatched<'a> {
    /// The request is a plain call, whose handler must run.
    Call(&'a mut Live, &'a Hosting, HandlerInput<'a>),
    Ready((Ran, Vec<Cast>)),
    Pending(BoxFuture<'a, (Ran, Vec<Cast>)>),
}

/// The result of handling a request.
pub(crate) struct Served {
    /// The outcome.
    pub(crate) ran: Ran,
    /// The current version of the backup, as the shard will count it.
    pub(crate) ver: u64,
    /// The actor's condition after the request.
    pub(crate) health: ActorHealth,
    /// Casts to send when all keepers have this version.
    pub(crate) casts: Vec<Cast>,
}

/// The condition of an actor after a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ActorHealth {
    Healthy,
    /// The request made the actor panic. Its next activation will be healthy.
    Crashed,
    /// The actor failed to start: `init` panicked, or the backup cannot be deserialized. Its next
    /// activation may fail in the same way.
    FailedToStart,
}

impl Drop for ActiveActor {
    fn drop(&mut self) {
        // An actor may be dropped under any lock, but the user's state may not, because its
        // destructor may block.
        let content = std::mem::replace(&mut self.content, ActorContent::Encoded(Blob::EMPTY, 0));
        if let ActorContent::Live(live) = content
            && let Some(state) = live.state
            && state.value.has_destructor()
        {
            discard(state);
        }
    }
}

impl ActiveActor {
    /// Creates an actor from `data`, its serialized backup at version `ver`.
    pub(crate) fn new<G: GenServer>(hosting: Arc<Hosting<G>>, data: Blob, ver: u64) -> Self {
        let content = ActorContent::Encoded(data, ver);
        Self {
            hosting,
            content,
            shares: MailboxShares::default(),
            refuses: false,
        }
    }

    /// Prefetches the state and the dedup window, so that they arrive while a request is set up.
    #[inline]
    pub(super) fn prefetch(&self) {
        if let ActorContent::Live(live) = &self.content {
            live.backup.prefetch();
            if let Some(state) = &live.state {
                cpu_cache::prefetch(&**state);
            }
        }
    }

    /// Handles one request. `G` must be the hosted type.
    pub(crate) async fn serve<G: GenServer>(
        &mut self,
        instance: &Instance,
        this_node: &ThisNode,
        request: &Request,
        announce: Announce<'_>,
    ) -> Served {
        let mut attempt = AttemptContext::new(announce);
        let span = CallSpan::open(
            self.hosting.variant_of,
            G::NAME,
            || instance.logged_key(),
            request,
        );
        let ran = {
            let run = pin!(self.run::<G>(instance, this_node, request, &mut attempt));
            let timed = pin!(blocked::timed(this_node.name.as_str(), G::NAME, run));
            span.around(pin!(contained(Some(instance.key.hash()), timed)))
                .await
        };
        self.conclude((instance, this_node), (request, attempt), &span, ran)
    }

    /// Reports the panic of a request and the work that it has failed, and updates the tasks of the
    /// jobs.
    #[inline]
    fn conclude(
        &mut self,
        (instance, this_node): (&Instance, &ThisNode),
        (request, attempt): (&Request, AttemptContext<'_>),
        span: &CallSpan,
        ran: Result<(Ran, Vec<Cast>), String>,
    ) -> Served {
        let ((ran, casts), health) = match ran {
            Ok(done) => (done, ActorHealth::Healthy),
            Err(reason) => {
                self.save_panic(instance, this_node, request, &reason);
                let (ran, health) =
                    span.in_scope(|| self.crash(instance, this_node, request, reason));
                ((ran, Vec::new()), health)
            }
        };
        let ver = match &mut self.content {
            ActorContent::Live(live) => {
                if let Some(table) = live.backup.take_jobs_for_tasks() {
                    let bytes = ran.data().map_or(instance.bytes(), |data| data.len());
                    list::update_tasks(&self.hosting, (instance, bytes), this_node, table);
                }
                live.report_dead_letters(self.hosting.name, (instance, this_node));
                live.backup.ver()
            }
            ActorContent::Encoded(_, ver) => *ver,
        };
        if let Some(quarantined) = attempt.end(instance, this_node, ver) {
            self.save_quarantined(instance, this_node, *quarantined);
        }
        Served {
            ran,
            ver,
            health,
            casts,
        }
    }

    /// Handles one request. The outcome is not replicated yet. A request that panics changes
    /// nothing.
    async fn run<G: GenServer>(
        &mut self,
        instance: &Instance,
        this_node: &ThisNode,
        request: &Request,
        attempt: &mut AttemptContext<'_>,
    ) -> (Ran, Vec<Cast>) {
        let at = (instance, this_node);
        match self.dispatch(at, request, attempt) {
            Dispatched::Call(live, hosting, input) => {
                let done = live.handle::<G>(hosting, instance, this_node, input).await;
                if let Err(failure) = &done {
                    report_error(instance, this_node, failure);
                }
                live.commit(at, request, done)
            }
            Dispatched::Ready(outcome) => outcome,
            Dispatched::Pending(outcome) => outcome.await,
        }
    }

    /// Begins a request. This is neither generic nor async, so applications do not compile it.
    fn dispatch<'a>(
        &'a mut self,
        at @ (instance, this_node): (&'a Instance, &'a ThisNode),
        request: &'a Request,
        attempt: &'a mut AttemptContext<'_>,
    ) -> Dispatched<'a> {
        let hosting = &*self.hosting;
        if let ActorContent::Encoded(data, ver) = &self.content {
            let backup = Backup::read(data, *ver);
            let mut backup =
                backup.unwrap_or_else(|reason| panic!("the backup cannot be read: {reason}"));
            backup.share(data);
            // A courier that is collecting needs no wake-up. Under memory pressure, its next
            // collection would activate the actor again, without end.
            let has_sends = backup.send_state().is_some_and(|it| !it.outbox.is_empty());
            if has_sends && !sends::is_collection(request) {
                this_node.transport.wake_courier(&instance.key, false);
            }
            let mut live = Live {
                backup,
                transport: None,
                state: None,
                release_needed: None,
            };
            live.start_id_window(hosting, this_node);
            self.content = ActorContent::Live(live);
        }
        let ActorContent::Live(live) = &mut self.content else {
            unreachable!("it was just decoded");
        };
        if let Some(ran) = live.screen(hosting, at, request) {
            return Dispatched::Ready((ran, Vec::new()));
        }
        live.release_needed = None;
        let now_ms = || this_node.transport.now_ms();
        let done = match Operation::read(request.call()) {
            Some(Operation::Call { .. }) if self.refuses => {
                // No handler has run, so the deserialized state can stay.
                let reply = call::failed(CallError::Overloaded);
                let data = live
                    .backup
                    .fail(request, &reply, FailureKind::BackPressure, "", now_ms);
                return Dispatched::Ready((Ran::Done { reply, data }, Vec::new()));
            }
            Some(Operation::Call {
                waiting,
                caller,
                mode,
                call,
            }) => {
                instance.record_call(Some(Caller::of(request.id)));
                let call = HandlerInput {
                    waiting,
                    caller,
                    mode,
                    is_awaited: request.kind != RequestKind::Cast,
                    is_forwarded: request.is_forwarded(),
                    ..HandlerInput::new(call, made_ms(request).unwrap_or_else(now_ms))
                };
                if request.is_on_probation || !live.backup.attempts().0.is_empty() {
                    return Dispatched::Pending(Box::pin(async move {
                        let done = live
                            .try_request(hosting, at, (request, attempt), call)
                            .await;
                        live.commit(at, request, done)
                    }));
                }
                return Dispatched::Call(live, hosting, call);
            }
            Some(Operation::Sends) => {
                return Dispatched::Pending(Box::pin(
                    live.send_request(hosting, at, request, attempt),
                ));
            }
            Some(Operation::Job(asked)) => {
                return Dispatched::Pending(Box::pin(live.job(
                    hosting,
                    at,
                    (request, attempt),
                    asked,
                )));
            }
            Some(Operation::History(query)) => history::answer(&live.backup, query),
            Some(Operation::LaterReplies(query)) => live.report_later(this_node, query),
            Some(Operation::Delete) => live.delete(hosting, instance, this_node),
            Some(Operation::Timers) => live.timers(),
            Some(Operation::State) => live.serialized_state(),
            Some(Operation::Import { replaces, content }) => {
                return Dispatched::Pending(Box::pin(async move {
                    let done = async {
                        live.begin_without_handler(hosting, at, (request, attempt))
                            .await?;
                        let import = pin!(async { live.import(hosting, at, replaces, content) });
                        this_node.attempts.watch(import).await
                    };
                    let done = done.await;
                    live.commit(at, request, done)
                }));
            }
            Some(Operation::Maintenance(asked)) => {
                return Dispatched::Pending(Box::pin(async move {
                    let done = async {
                        live.begin_without_handler(hosting, at, (request, attempt))
                            .await?;
                        let maintain = pin!(live.maintain(hosting, at, asked));
                        this_node.attempts.watch(maintain).await
                    };
                    let done = done.await;
                    live.commit(at, request, done)
                }));
            }
            Some(Operation::DeadlockProbe) => live.answer_deadlock_probe(),
            Some(Operation::Version) => live.version(instance),
            Some(Operation::Timer) => {
                return Dispatched::Pending(Box::pin(async move {
                    let done = live.fire_timer(hosting, at, request, attempt).await;
                    live.commit(at, request, done)
                }));
            }
            None => Err(CallError::OtherRelease),
        };
        Dispatched::Ready(live.commit(at, request, done))
    }

    /// See [`Backup::final_snapshot`].
    pub(crate) fn final_snapshot(&self, this_node: &ThisNode) -> Option<FinalSnapshot> {
        match &self.content {
            ActorContent::Live(live) => live.backup.final_snapshot(|| this_node.transport.now_ms()),
            ActorContent::Encoded(..) => None,
        }
    }
}
