//! One actor: a key of a [`GenServer`], its in-memory state, and how it handles one request at a
//! time. If a request changes the state, the actor's shard replicates the state before the client
//! gets the reply.
//!
//! A panic ends the actor. The crash report is an outcome like a reply, the in-memory state is
//! dropped, and the supervisor restarts the actor from the last backup.
//!
//! | file | job |
//! | --- | --- |
//! | `slot/` | schedules the actor, and ties it to its ractor actor |
//! | `activation.rs` | what the actor shares with its shard and its clients |
//! | `hosted.rs` | a registered actor type, type-erased |
//! | `hosting.rs` | what the actors of a type share: its handlers, and the checks of its states |
//! | `contain.rs` | isolates user code that panics or blocks |
//! | `suspensions.rs` | the handlers that are suspended, and since when |
//! | `done.rs` | the result of a request before its commit |
//! | `admission.rs` | checks that there is memory for a write |
//! | `import.rs` | applies an imported state |
//! | `sends.rs` | handles the sends that arrive, and answers the courier |
//! | `timers.rs` | fires a due timer |
//! | `jobs.rs` | answers the tasks of the actor's jobs |
//! | `history.rs` | prepares the changes of the history, and answers its readers |
//! | `poison/` | runs a possible poison message as an attempt, or quarantines it |
//! | `crash_files.rs` | saves the call of a panic, or of a dropped poison message |

pub(crate) mod activation;
mod admission;
pub(crate) mod contain;
mod crash_files;
mod done;
mod history;
pub(crate) mod hosted;
pub(crate) mod hosting;
mod import;
mod jobs;
pub(crate) mod poison;
mod sends;
mod slot;
pub(crate) mod suspensions;
mod timers;

use std::pin::pin;
use std::sync::Arc;

use serde::Serialize;

use crate::call::{
    self, CallChain, CallFailure, CallTransport, ListedTimer, Operation, REASON_MAX,
};
use crate::encoding;
use crate::error::Crash;
use crate::gen_server::{Answer, BoxError, Context, GenServer, HandlerTime};
use crate::log::{blocked, one_line, warn};
use crate::protocol::balance::Caller;
use crate::protocol::blob::Blob;
use crate::protocol::engine::{Ran, Request};
use crate::protocol::history::EXPIRY_TIMER;
use crate::protocol::jobs::JobChange;
use crate::protocol::sends::{Delivery, MailChange};
use crate::protocol::shard::{
    Backup, BackupChange, Cast, FailureKind, FinalSnapshot, Retry, StateChange,
};
use crate::trace::CallSpan;

use self::activation::Instance;
use self::admission::WriteAdmission;
use self::contain::{contained, discard};
use self::done::Done;
use self::history::HistoryEditor;
use self::hosting::DecodedState;
use self::poison::attempt_context::AttemptContext;
use self::poison::crash_report;
use super::jobs::list;
use super::sends::outbox;
use super::this_node::ThisNode;

pub(crate) use self::hosting::Hosting;
pub(crate) use self::poison::attempt_context::Announce;

/// One active actor.
pub(crate) struct ActiveServer<G: GenServer> {
    hosting: Arc<Hosting<G>>,
    content: ServerContent<G::State>,
}

enum ServerContent<S> {
    /// Not called yet: the serialized backup, and its version. The first call deserializes the
    /// backup, and gets the crash report if that panics.
    Encoded(Blob, u64),
    Live(Live<S>),
}

struct Live<S> {
    backup: Backup,
    /// The transport for calls to other actors. A running handler takes it.
    transport: Option<Arc<dyn CallTransport>>,
    /// None until the state is initialized or deserialized, and after a handler error.
    state: Option<DecodedState<S>>,
}

/// A call, as its handler receives it.
struct HandlerInput<'a> {
    encoded: &'a [u8],
    /// The chain of actors that wait for the answer.
    waiting: CallChain,
    now_ms: u64,
    /// The send that brings the call, if one does.
    delivery: Option<&'a Delivery>,
    /// The changes of the jobs that precede those of the handler.
    jobs: Vec<JobChange>,
}

/// The result of handling a request.
pub(crate) struct Served {
    /// The outcome.
    pub(crate) ran: Ran,
    /// The current version of the backup, as the shard will count it.
    pub(crate) ver: u64,
    /// The actor's condition after the request.
    pub(crate) health: ServerHealth,
    /// Casts to send when all keepers have this version.
    pub(crate) casts: Vec<Cast>,
}

/// The condition of an actor after a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ServerHealth {
    Healthy,
    /// The request made the actor panic. Its next activation will be healthy.
    Crashed,
    /// The actor failed to start: `init` panicked, or the backup cannot be deserialized. Its next
    /// activation may fail in the same way.
    FailedToStart,
}

impl<G: GenServer> Drop for ActiveServer<G> {
    fn drop(&mut self) {
        // An actor may be dropped under any lock, but the user's state may not, because its
        // destructor may block.
        let content = std::mem::replace(&mut self.content, ServerContent::Encoded(Blob::EMPTY, 0));
        if let ServerContent::Live(live) = content {
            discard(live.state.map(|state| state.value));
        }
    }
}

impl<G: GenServer> ActiveServer<G> {
    /// Creates an actor from `data`, its serialized backup at version `ver`.
    pub(crate) fn new(hosting: Arc<Hosting<G>>, data: Blob, ver: u64) -> Self {
        let content = ServerContent::Encoded(data, ver);
        Self { hosting, content }
    }

    /// Handles one request.
    pub(crate) async fn serve(
        &mut self,
        instance: &Instance,
        this_node: &ThisNode,
        request: &Request,
        announce: Announce<'_>,
    ) -> Served {
        let (name, mut attempt) = (instance.key.name(), AttemptContext::new(announce));
        let span = CallSpan::open::<G::Call>(G::NAME, name, request);
        let ran = {
            let run = pin!(self.run(instance, this_node, request, &mut attempt));
            let timed = pin!(blocked::timed(this_node.name.as_str(), G::NAME, run));
            span.around(pin!(contained(Some(instance.key.hash()), timed)))
                .await
        };
        let ((ran, casts), health) = match ran {
            Ok(done) => (done, ServerHealth::Healthy),
            Err(reason) => {
                self.save_panic(instance, this_node, request, &reason);
                let (ran, health) =
                    span.in_scope(|| self.crash(instance, this_node, request, reason));
                ((ran, Vec::new()), health)
            }
        };
        let ver = match &mut self.content {
            ServerContent::Live(live) => {
                if let Some(table) = live.backup.take_jobs_for_tasks() {
                    list::update_tasks(&self.hosting, instance, this_node, table);
                }
                live.backup.ver()
            }
            ServerContent::Encoded(_, ver) => *ver,
        };
        if let Some(dropped) = attempt.end(instance, this_node, ver) {
            self.save_dropped(instance, this_node, *dropped);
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
    async fn run(
        &mut self,
        instance: &Instance,
        this_node: &ThisNode,
        request: &Request,
        attempt: &mut AttemptContext<'_>,
    ) -> (Ran, Vec<Cast>) {
        let name = instance.key.name();
        if let ServerContent::Encoded(data, ver) = &self.content {
            let backup = Backup::read(data, *ver);
            let mut backup = backup
                .unwrap_or_else(|reason| panic!("the backup of '{name}' cannot be read: {reason}"));
            backup.share(data);
            if backup.mailbox().is_some_and(|it| !it.outbox.is_empty()) {
                this_node.transport.wake_courier(&instance.key, false);
            }
            self.content = ServerContent::Live(Live {
                backup,
                transport: None,
                state: None,
            });
        }
        let ServerContent::Live(live) = &mut self.content else {
            unreachable!("it was just decoded");
        };
        if let Some(retry) = live.backup.deduplicate(request) {
            let ran = match retry {
                Retry::Replied(first) if live.backup.is_reused(request) => {
                    of_reused_id(this_node, G::NAME, name, &first)
                }
                retry => of_retry(retry),
            };
            return (ran, Vec::new());
        }
        let now_ms = || this_node.transport.now_ms();
        let done = match Operation::read(request.call()) {
            Some(Operation::Call { waiting, call }) => {
                instance.record_call(Some(Caller::of(request.id)));
                let call = HandlerInput {
                    encoded: call,
                    waiting,
                    now_ms: made_ms(request).unwrap_or_else(now_ms),
                    delivery: None,
                    jobs: Vec::new(),
                };
                if request.is_on_probation || !live.backup.attempts().0.is_empty() {
                    let (at, asked) = ((instance, this_node), (request, attempt));
                    Box::pin(live.try_request(&self.hosting, at, asked, call)).await
                } else {
                    live.handle(&self.hosting, instance, this_node, call).await
                }
            }
            Some(Operation::Mail) => {
                let at = (instance, this_node);
                return Box::pin(live.mail(&self.hosting, at, request, attempt)).await;
            }
            Some(Operation::Job(asked)) => {
                let at = (instance, this_node);
                return Box::pin(live.job(&self.hosting, at, (request, attempt), asked)).await;
            }
            Some(Operation::History(query)) => history::answer(&live.backup, query),
            Some(Operation::Delete) => live.delete::<G>(instance, this_node),
            Some(Operation::Timers) => live.timers(),
            Some(Operation::State) => live.serialized_state(),
            Some(Operation::Import { replaces, content }) => {
                let (at, asked) = ((instance, this_node), (request, attempt));
                Box::pin(live.try_import::<G>(at, asked, (replaces, content))).await
            }
            Some(Operation::DeadlockProbe) => live.answer_deadlock_probe(),
            Some(Operation::Version) => live.version(instance),
            Some(Operation::Timer) => {
                let at = (instance, this_node);
                Box::pin(live.fire_timer(&self.hosting, at, request, attempt)).await
            }
            None => Err(match request.quarantined() {
                Some((nodes, asked)) => {
                    let crash =
                        crash_report::report(&this_node.name, G::NAME, name, (nodes, asked));
                    if let Some(timer) = live.backup.skip_timer(request) {
                        attempt.drop_call(&timer.call, timer.time(), &crash);
                    }
                    let at = (instance, this_node);
                    if let Some(ran) = live.quarantine_send(at, (request, attempt), &crash) {
                        return (ran, Vec::new());
                    }
                    CallFailure::Crashed(crash)
                }
                None => call::of_another_release(),
            }),
        };
        live.commit(instance, this_node, request, done)
    }

    /// Builds the outcome of a request that panicked. The report enters the dedup window like a
    /// reply, so that no duplicate of the request runs later. The reason is truncated, since
    /// clients can cause long ones.
    fn crash(
        &mut self,
        instance: &Instance,
        this_node: &ThisNode,
        request: &Request,
        reason: String,
    ) -> (Ran, ServerHealth) {
        let crash = Crash {
            kind: G::NAME.to_owned(),
            key: instance.key.name().to_owned(),
            node: this_node.name.to_string(),
            reason: reason.chars().take(REASON_MAX).collect(),
        };
        report(this_node, &crash);
        let reason = crash.to_string();
        let reply = call::failed(&CallFailure::Crashed(crash));
        let ServerContent::Live(live) = &mut self.content else {
            return (Ran::Done { reply, data: None }, ServerHealth::FailedToStart);
        };
        let health = match live.state {
            Some(_) => ServerHealth::Crashed,
            None => ServerHealth::FailedToStart,
        };
        // If the state cannot be deserialized, a send waits for a release that can.
        if (live.state.is_some() || live.backup.state().is_none())
            && let Some(ran) = live.refuse_send(instance, this_node, request, &reason)
        {
            return (ran, health);
        }
        let now_ms = || this_node.transport.now_ms();
        let data = live
            .backup
            .fail(request, &reply, FailureKind::Crash, now_ms);
        (Ran::Done { reply, data }, health)
    }

    /// See [`Backup::final_snapshot`].
    pub(crate) fn final_snapshot(&self, this_node: &ThisNode) -> Option<FinalSnapshot> {
        match &self.content {
            ServerContent::Live(live) => {
                live.backup.final_snapshot(|| this_node.transport.now_ms())
            }
            ServerContent::Encoded(..) => None,
        }
    }
}

impl<S: Serialize + Send + 'static> Live<S> {
    /// Commits the result of a request, if there is memory for it.
    #[inline]
    fn commit(
        &mut self,
        instance: &Instance,
        this_node: &ThisNode,
        request: &Request,
        done: Result<Done, CallFailure>,
    ) -> (Ran, Vec<Cast>) {
        let (name, now_ms) = (instance.key.name(), || this_node.transport.now_ms());
        let admission = WriteAdmission {
            instance,
            this_node,
            request,
        };
        if let Err(why) = admission.admit(&self.backup, done.as_ref().ok()) {
            // The handler may have changed the state. The next call reloads it from the backup.
            discard(self.state.take());
            return (
                admission.refuse(&mut self.backup, done.ok(), why),
                Vec::new(),
            );
        }
        if instance.drops_state() {
            discard(self.state.take());
        }
        let is_read = request.once && done.as_ref().is_ok_and(|it| it.is_read(&self.backup));
        let is_handled = done.is_ok();
        let written = done.and_then(|done| {
            let (sends, changes) = (done.has_sends(), done.change);
            let data = self
                .backup
                .write_with(request, &done.reply, changes, now_ms);
            if sends {
                this_node.transport.wake_courier(&instance.key, false);
            }
            let data = data.map_err(|reason| state_failed(name, &reason))?;
            Ok((done.reply, data, done.casts))
        });
        let (reply, data, mut casts) = match written {
            Ok((reply, data, casts)) if is_read => return (Ran::Unchanged { reply, data }, casts),
            Ok(written) => written,
            Err(failure) => {
                // The backup has refused the change, and would refuse it at each retry of a send.
                if let (true, CallFailure::Codec(reason)) = (is_handled, &failure)
                    && let Some(ran) = self.refuse_send(instance, this_node, request, reason)
                {
                    return (ran, Vec::new());
                }
                let (reply, data) = self.failed(request, &failure, now_ms);
                (reply, data, Vec::new())
            }
        };
        if data.is_some()
            && let Some(request) = self.backup.next_timer_request(request)
        {
            let key = instance.key.clone();
            casts.push(Cast { key, request });
        }
        (Ran::Done { reply, data }, casts)
    }

    /// Records in the dedup window that a request failed.
    fn failed(
        &mut self,
        request: &Request,
        failure: &CallFailure,
        now_ms: impl Fn() -> u64,
    ) -> (Blob, Option<Blob>) {
        // The handler may have changed the state before it failed. The next call reloads it from
        // the backup.
        discard(self.state.take());
        let reply = call::failed(failure);
        let failure = match failure {
            CallFailure::Transient(_) => FailureKind::Transient,
            _ => FailureKind::Final,
        };
        let data = self.backup.fail(request, &reply, failure, now_ms);
        (reply, data)
    }

    /// Runs the handler of the actor type.
    async fn handle<G: GenServer<State = S>>(
        &mut self,
        hosting: &Hosting<G>,
        instance: &Instance,
        this_node: &ThisNode,
        HandlerInput {
            encoded,
            waiting,
            now_ms,
            delivery,
            mut jobs,
        }: HandlerInput<'_>,
    ) -> Result<Done, CallFailure> {
        let Self {
            backup,
            transport,
            state,
        } = self;
        let name = instance.key.name();
        let unread = |reason| CallFailure::Codec(format!("the call of '{name}': {reason}"));
        let call = encoding::read(encoded).map_err(unread)?;
        let next = instance.version(backup.ver() + 1);
        let call_transport = transport.take();
        let call_transport = call_transport.unwrap_or_else(|| Arc::clone(&this_node.transport));
        let due = backup.overdue(now_ms);
        let mut cx = Context::new(
            &instance.key,
            next,
            HandlerTime { now_ms, due },
            call_transport,
            waiting,
        );
        if !backup.jobs().0.is_empty() {
            cx.set_jobs(&backup.jobs().after(&jobs));
        }
        if let Some(history) = backup.history() {
            cx.set_last_event(history.end.number());
        }
        let DecodedState { value, written } = match (&mut *state, backup.state()) {
            (Some(state), _) => state,
            (None, None) => {
                let init = pin!(hosting.handlers.init(&cx));
                let init = this_node
                    .suspensions
                    .track::<G, _>(&instance.key, encoded, init);
                let value = init.await.map_err(failed(&cx))?;
                let written = None;
                state.insert(DecodedState { value, written })
            }
            (None, Some(backup)) => {
                let read = hosting.read(backup);
                state.insert(read.map_err(|reason| state_failed(name, &reason))?)
            }
        };
        // Only now end the timer: if this release cannot deserialize the call or the state, the
        // timer stays for one that can.
        backup.end_timer();
        let handled = {
            let handler = pin!(hosting.handlers.handle_call(&cx, call, value));
            let (suspensions, key) = (&this_node.suspensions, &instance.key);
            suspensions.track::<G, _>(key, encoded, handler).await
        };
        let Answer {
            outcome: reply,
            is_unchanged,
        } = handled.map_err(failed(&cx))?;
        let casts = cx.end();
        let timers = cx.take_timers();
        *transport = cx.take_transport();
        if call::is_refusal(&reply) {
            // If the handler has changed the state, the next call reloads it from the backup. That
            // is slow, and reorders a `HashMap`, so that the next patch has the whole state.
            let before = written.as_deref().or(backup.state());
            let is_same = |before: &Blob| {
                encoding::rewrite_state(G::VERSION, value, Some(before)).as_ref() == Ok(before)
            };
            // A refused first call must leave no actor.
            if backup.state().is_none() || !before.is_some_and(is_same) {
                discard(state.take());
            }
            return Ok(Done::plain(reply, StateChange::None));
        }
        let mail = match (cx.take_sends(), delivery) {
            (sends, None) if sends.is_empty() => MailChange::None,
            (sends, delivery) => outbox::of_handler(backup, instance, this_node, sends, delivery)?,
        };
        jobs.append(&mut cx.take_jobs());
        list::check_changes(backup.jobs(), &jobs)?;
        let change = BackupChange {
            state: StateChange::None,
            timers,
            mail,
            jobs,
            history: None,
        };
        let editor = HistoryEditor {
            backup,
            instance,
            this_node,
        };
        let mut done = Done {
            reply,
            change,
            casts,
        };
        if cx.deletes() {
            discard(state.take());
            (done.change.timers, done.change.jobs) = (Vec::new(), Vec::new());
            if backup.state().is_some() {
                done.change.state = StateChange::Deleted;
            }
            return editor.delete_with_actor::<G>(&mut done).map(|()| done);
        }
        if let Some(edit) = cx.take_history_edit() {
            editor.edit::<G>(&mut done, edit)?;
        }
        let is_read = is_unchanged && backup.state().is_some();
        if is_read && !cfg!(debug_assertions) && !hosting.checks_read() {
            return Ok(done);
        }
        let before = written.as_deref().or(backup.state());
        let now = encoding::rewrite_state(G::VERSION, value, before);
        let now = now.map_err(|reason| state_failed(name, &reason))?;
        // The first call always writes the state.
        let is_changed = before != Some(&now);
        if is_read && is_changed {
            let reason = "the handler has changed it, and says that it has not";
            return Err(state_failed(name, reason));
        }
        let checked = hosting.check(value, &now, is_changed);
        checked.map_err(|reason| state_failed(name, &reason))?;
        if is_changed {
            *written = None;
            done.change.state = StateChange::State(now);
        }
        Ok(done)
    }

    /// Whether the state and this call can be deserialized. A codec failure then means that the
    /// handler has left a state that cannot be stored. Otherwise another release may succeed.
    fn can_read<G: GenServer>(&self, call: &[u8]) -> bool {
        self.state.is_some() && encoding::read::<G::Call>(call).is_ok()
    }

    /// Answers a deadlock probe. No handler is running, so the actor waits for nobody.
    fn answer_deadlock_probe(&self) -> Result<Done, CallFailure> {
        let reply = call::answered(&(false, [(); 0])).map_err(CallFailure::Codec)?;
        Ok(Done::plain(reply, StateChange::None))
    }

    /// Answers with the timers.
    fn timers(&self) -> Result<Done, CallFailure> {
        let own = self
            .backup
            .timers()
            .iter()
            .filter(|it| it.name != EXPIRY_TIMER);
        let timers: Vec<_> = own.map(ListedTimer::of).collect();
        let reply = call::answered(&timers).map_err(CallFailure::Codec)?;
        Ok(Done::plain(reply, StateChange::None))
    }

    /// Answers with the serialized state.
    fn serialized_state(&self) -> Result<Done, CallFailure> {
        let reply = call::answered(&self.backup.state()).map_err(CallFailure::Codec)?;
        Ok(Done::plain(reply, StateChange::None))
    }

    /// Answers with the version.
    fn version(&self, instance: &Instance) -> Result<Done, CallFailure> {
        let version = instance.version(self.backup.ver());
        let reply = call::answered(&version).map_err(CallFailure::Codec)?;
        Ok(Done::plain(reply, StateChange::None))
    }

    /// Deletes the state without deserializing it, so that a corrupt state can be deleted too.
    fn delete<G: GenServer>(
        &mut self,
        instance: &Instance,
        this_node: &ThisNode,
    ) -> Result<Done, CallFailure> {
        discard(self.state.take());
        let existed = self.backup.state().is_some();
        let change = match existed {
            true => StateChange::Deleted,
            false => StateChange::None,
        };
        let reply = call::answered(&existed).map_err(CallFailure::Codec)?;
        let mut done = Done::plain(reply, change);
        self.editor(instance, this_node)
            .delete_with_actor::<G>(&mut done)?;
        Ok(done)
    }
}

impl<S> Live<S> {
    fn editor<'a>(&'a self, instance: &'a Instance, this_node: &'a ThisNode) -> HistoryEditor<'a> {
        HistoryEditor {
            backup: &self.backup,
            instance,
            this_node,
        }
    }
}

/// The outcome of a duplicate request. Even if the reply has been evicted from the dedup window,
/// the client need not retry.
fn of_retry(retry: Retry) -> Ran {
    let reply = match retry {
        Retry::Replied(reply) => reply,
        Retry::Executed => call::failed(&CallFailure::Forgotten),
        Retry::Failed => {
            let reason = "the reason is forgotten, many calls came since";
            call::failed(&CallFailure::Failed(reason.to_owned()))
        }
        Retry::Unknown => return Ran::Unknown,
    };
    Ran::Done { reply, data: None }
}

/// Logs that a client has reused an id for another call, and returns the `first` reply with a mark.
fn of_reused_id(this_node: &ThisNode, kind: &str, name: &str, first: &[u8]) -> Ran {
    if let Some(suppressed) = this_node.throttles.reused_ids.pass() {
        let (node, key) = (&this_node.name, one_line(name));
        warn!(%node, %key, suppressed, "a call to {kind} '{key}' was not executed: another call had its Idempotency-Key; give each call its own");
    }
    let reply = call::reused(first);
    Ran::Done { reply, data: None }
}

/// When the client made the call, if the request says so.
fn made_ms(request: &Request) -> Option<u64> {
    (request.made_ms > 0).then_some(request.made_ms)
}

/// Converts a handler's error to a failure.
fn failed<G: GenServer>(cx: &Context<G>) -> impl FnOnce(BoxError) -> CallFailure {
    |error| CallFailure::of_handler(&*error, cx.last_failure())
}

fn state_failed(name: &str, reason: &str) -> CallFailure {
    CallFailure::Codec(format!("the state of '{name}': {reason}"))
}

/// Logs a crash in one line. Clients can cause crashes at will, so further ones in the same second
/// are only counted.
fn report(this_node: &ThisNode, crash: &Crash) {
    if let Some(suppressed) = this_node.throttles.crashes.pass() {
        let node = &this_node.name;
        let (key, text) = (one_line(&crash.key), one_line(&crash.to_string()));
        warn!(target: "statekeeper::crash", %node, %key, suppressed, "{text}");
    }
}

#[cfg(test)]
mod tests;
