//! Runs the handler of a call, and collects what it has changed. Nothing is committed here.

use std::any::Any;
use std::pin::pin;
use std::sync::Arc;

use crate::call;
use crate::call::key_privacy::KeyPrivacy;
use crate::call::mode::{CallMode, READ_ONLY_REFUSAL};
use crate::encoding;
use crate::encoding::hidden_null::HIDDEN_NULL;
use crate::encoding::packed;
use crate::error::CallError;
use crate::gen_server::table::session::TableSession;
use crate::gen_server::{BoxError, Context, GenServer, HandlerTime, read_call, read_client_call};
use crate::protocol::blob::Blob;
use crate::protocol::defect::Planted;
use crate::protocol::history::HistoryEdit;
use crate::protocol::jobs::{JobChange, JobTable};
use crate::protocol::later_replies::LaterChange;
use crate::protocol::sends::{Delivery, QueuedSend, SendChange};
use crate::protocol::shard::{Backup, BackupChange, Cast, StateChange, TimerChange};
use crate::stored::compare::ignored_values;
use crate::util::discard::discard;

use super::activation::Instance;
use super::done::Done;
use super::history::HistoryEditor;
use super::hosting::{HandlerFuture, HandlerInput, Hosting, OF_ITS_TYPE};
use super::later_replies::{self, ReplyWaiter};
use super::live::{DecodedState, Live, state_error, unreadable_state};
use super::{tables, unknown_fields, unreadable};
use crate::runtime::sends::outbox;
use crate::runtime::this_node::ThisNode;

/// A handler's reply, and the changes that it has recorded in its context.
struct HandlerOutput {
    reply: Blob,
    is_unchanged: bool,
    /// The state after `init`, if the first call is read-only.
    initial: Option<Blob>,
    casts: Vec<Cast>,
    timers: Vec<TimerChange>,
    sends: Vec<QueuedSend>,
    jobs: Vec<JobChange>,
    history: Option<HistoryEdit>,
    tables: Option<Box<TableSession>>,
    later_replies: Option<Box<LaterChange>>,
    deletes: bool,
}

impl Live {
    /// Runs the handler of `G`, which must be the hosted type.
    pub(super) async fn handle<G: GenServer>(
        &mut self,
        hosting: &Hosting,
        instance: &Instance,
        this_node: &ThisNode,
        HandlerInput {
            encoded,
            waiting,
            caller,
            mut mode,
            now_ms,
            is_awaited,
            is_forwarded,
            delivery,
            job_end,
        }: HandlerInput<'_>,
    ) -> Result<Done, CallError> {
        let Self {
            backup,
            transport,
            state,
            release_needed,
        } = self;
        let handlers: &G = <dyn Any>::downcast_ref(&hosting.handlers).expect(OF_ITS_TYPE);
        instance.usage.begin(encoded);
        let names = (hosting.name, hosting.variant_of);
        let unread = |reason: String| unreadable::of_call(hosting, instance, &reason);
        let call = match mode.contains(CallMode::OF_CLIENT) {
            true => read_client_call::<G>(encoded),
            false => read_call::<G>(encoded),
        };
        let call = call.map_err(unread)?;
        if is_forwarded
            && !G::LENIENT_CALLS
            && !mode.contains(CallMode::LENIENT)
            && may_be_of_other_release(instance, this_node)
        {
            let is_readable = |call: &[u8]| encoding::read::<G::Call>(call).is_ok();
            let known = encoding::write(&call);
            if known.is_ok_and(|known| {
                loses_argument(
                    mode,
                    ignored_values(encoded, &known, G::DROPPED, &is_readable),
                )
            }) {
                return Err(CallError::OtherRelease);
            }
        }
        let skips_creation = !G::CREATED_BY_READS && backup.state().is_none() && G::is_read(&call);
        let next = instance.version(backup.ver() + 1);
        let call_transport = transport.take();
        let call_transport = call_transport.unwrap_or_else(|| Arc::clone(&this_node.transport));
        let due = backup.overdue(now_ms);
        let waiter = match delivery {
            _ if !is_awaited => ReplyWaiter::Nobody,
            Some(_) => ReplyWaiter::Sender,
            None if waiting.is_empty() => ReplyWaiter::Client,
            None => ReplyWaiter::Handler,
        };
        let mut cx = Context::new(
            &instance.key,
            next,
            HandlerTime { now_ms, due },
            call_transport,
            waiting,
        );
        cx.set_caller(caller);
        if !backup.jobs().0.is_empty() || !backup.dead_letters().is_empty() {
            cx.set_jobs(backup, job_end.as_ref());
        }
        if let Some(history) = backup.history() {
            cx.set_last_event(history.end.number());
        }
        if !backup.tables().is_empty() {
            cx.tables = tables::begin(backup, instance, this_node).into();
        }
        let mut jobs_of_init = 0;
        let decoded = match (&mut *state, backup.state()) {
            (Some(state), _) => state,
            (None, None) => {
                let init = pin!(handlers.init(&cx));
                let init = this_node
                    .suspensions
                    .track(names, &instance.key, encoded, init);
                let value = init.await.map_err(|error| failed(&cx, instance, &error))?;
                jobs_of_init = cx.job_change_count();
                let rewritten = None;
                state.insert(Box::new(DecodedState { rewritten, value }))
            }
            (None, Some(backup)) => match hosting.handlers.read_state(backup) {
                Ok(decoded) => state.insert(decoded),
                Err(reason) => {
                    let at = (instance, this_node);
                    return Err(unreadable::of_state(hosting, at, backup, &reason));
                }
            },
        };
        let value = &mut decoded.value;
        // Only now end the timer: if this release cannot deserialize the call or the state, the
        // timer stays for one that can.
        backup.end_timer();
        // The changes of `init` are allowed, so a read-only handler is compared with their result.
        cx.mode = mode.inherited();
        let is_read_only = mode.contains(CallMode::READ_ONLY);
        let counts_before = (skips_creation || !cx.mode.is_empty()).then(|| cx.change_counts());
        let initial = match is_read_only && backup.state().is_none() {
            true => Some(
                value
                    .rewrite(G::VERSION, None)
                    .map_err(|error| state_error(instance, error))?,
            ),
            false => None,
        };
        let handled = {
            let value = <dyn Any>::downcast_mut(value).expect(OF_ITS_TYPE);
            let handler = pin!(handlers.handle_call(&cx, call, value));
            let (suspensions, key) = (&this_node.suspensions, &instance.key);
            let tracked = pin!(suspensions.track(names, key, encoded, handler));
            mode.scope(tracked).await
        };
        let answer = handled.map_err(|error| {
            let session = cx.tables.get().map(Box::as_ref);
            let of_table = of_unreadable_table(session, &error, backup, release_needed);
            of_table.unwrap_or_else(|| failed(&cx, instance, &error))
        })?;
        // JSON and Erlang terms have only one null, so their clients expect no more.
        if answer.has_hidden_null && is_awaited && !mode.contains(CallMode::OF_CLIENT) {
            return Err(CallError::Codec(format!("the reply: {HIDDEN_NULL}")));
        }
        let is_unchanged = answer.is_unchanged;
        let mut reply = answer.into_outcome(mode);
        let is_deferred = call::deferral_in(&reply).is_some();
        // Only now, since the handler's own calls would have inherited it.
        if skips_creation {
            mode.insert(CallMode::NO_CREATE);
        }
        if counts_before.is_some_and(|before| is_deferred || before != cx.change_counts())
            && !call::is_refusal(&reply)
        {
            if is_read_only {
                return Err(CallError::Invalid(READ_ONLY_REFUSAL.to_owned()));
            }
            // A handler with effects is no read, even if it has left the state unchanged.
            mode.remove(CallMode::NO_CREATE);
        }
        *transport = cx.take_transport();
        let given = cx.take_given_replies();
        let mut later_replies = None;
        if is_deferred || !given.is_empty() {
            let call = ((hosting.variant_of)(encoded).unwrap_or_default(), waiter);
            let change = later_replies::change_of(backup, this_node, call, &mut reply, given)?;
            later_replies = Some(Box::new(change));
        }
        let output = HandlerOutput {
            reply,
            is_unchanged,
            initial,
            casts: cx.end(),
            timers: cx.take_timers(),
            sends: cx.take_sends(),
            jobs: cx.take_jobs(),
            history: cx.take_history_edit(),
            tables: cx.tables.take(),
            later_replies,
            deletes: cx.deletes(),
        };
        if output.deletes && !call::is_refusal(&output.reply) {
            check_no_job_starts(&output.jobs[jobs_of_init..])?;
        }
        let at = (instance, this_node);
        let mut done = self.changes_of(hosting, at, mode, delivery, job_end, output);
        if mode.contains(CallMode::MARKS_SHARED)
            && !is_deferred
            && !cx.is_caller_read()
            && let Ok(done) = &mut done
        {
            done.reply = call::with_shared_mark(&done.reply);
        }
        done
    }

    /// Like [`handle`](Self::handle), for code that does not know the type. It takes an allocation.
    pub(super) fn handle_boxed<'a>(
        &'a mut self,
        hosting: &'a Hosting,
        instance: &'a Instance,
        this_node: &'a ThisNode,
        input: HandlerInput<'a>,
    ) -> HandlerFuture<'a> {
        (hosting.handle)(self, hosting, instance, this_node, input)
    }

    /// Checks what a handler has done, and serializes the state if it may have changed.
    #[inline]
    fn changes_of(
        &mut self,
        hosting: &Hosting,
        (instance, this_node): (&Instance, &ThisNode),
        mode: CallMode,
        delivery: Option<&Delivery>,
        job_end: Option<JobChange>,
        output: HandlerOutput,
    ) -> Result<Done, CallError> {
        let HandlerOutput {
            reply,
            is_unchanged,
            initial,
            casts,
            timers,
            sends,
            mut jobs,
            history,
            tables,
            later_replies,
            deletes,
        } = output;
        let Self { backup, state, .. } = self;
        let DecodedState { value, rewritten } = state.as_deref_mut().expect("a handler has run");
        let known = rewritten.as_ref().map(|rewritten| &rewritten.known);
        let before = known.or(backup.state());
        // The reply may show a value that the next read of the backup would not give again.
        let unstored = rewritten
            .as_ref()
            .filter(|rewritten| rewritten.is_nondeterministic());
        let is_read_only = mode.contains(CallMode::READ_ONLY);
        if call::is_refusal(&reply) {
            instance.usage.record_refusal();
            if let Some(migrated) = unstored.map(|rewritten| rewritten.to_store().clone()) {
                discard(state.take());
                return Ok(Done::plain(reply, StateChange::State(migrated)));
            }
            // If the handler has changed the state, the next call reloads it from the backup. That
            // is slow, and reorders a `HashMap`, so that the next patch has the whole state.
            let is_same =
                |before: &Blob| value.rewrite(hosting.version, Some(before)).as_ref() == Ok(before);
            // A refused first call must leave no actor.
            if backup.state().is_none() || !before.is_some_and(is_same) {
                discard(state.take());
            }
            return Ok(Done::plain(reply, StateChange::None));
        }
        let send_change = match (sends, delivery) {
            (sends, None) if sends.is_empty() => SendChange::None,
            (sends, delivery) => outbox::of_handler(backup, instance, this_node, sends, delivery)?,
        };
        if let Some(job_end) = job_end {
            jobs.insert(0, job_end);
        }
        let change = BackupChange {
            timers,
            send_change,
            jobs,
            later_replies,
            ..BackupChange::default()
        };
        let editor = HistoryEditor {
            hosting,
            backup,
            instance,
            this_node,
        };
        let mut done = Done {
            reply,
            change,
            casts,
            entry_bytes: delivery.map_or(0, |it| it.entry_bytes(&instance.key)),
            tables: None,
        };
        if deletes {
            drop(tables);
            discard(state.take());
            (done.change.timers, done.change.jobs) = (Vec::new(), Vec::new());
            if backup.state().is_some() {
                done.change.state = StateChange::Deleted;
            }
            return editor.delete_with_actor(&mut done).map(|()| done);
        }
        if let Some(edit) = history {
            editor.edit(&mut done, edit)?;
        }
        let mut is_outdated = unstored.is_some();
        let mut has_met_unknown = false;
        if let Some(session) = tables {
            has_met_unknown = session.has_met_unknown_fields();
            editor.edit_tables(&mut done, session)?;
            // The version of the state keeps the actor on the nodes that can read its new rows.
            let is_earlier = |state: &Blob| encoding::is_earlier(state, hosting.version);
            is_outdated |= done.change.tables.is_some() && backup.state().is_some_and(is_earlier);
        }
        let is_read = is_unchanged && backup.state().is_some() && !is_outdated;
        if is_read && !has_met_unknown && !cfg!(debug_assertions) && !hosting.checks_read() {
            return Ok(done);
        }
        let now = value.rewrite(hosting.version, before);
        let now = now.map_err(|error| state_error(instance, error))?;
        // The first call always writes the state.
        let is_changed = before != Some(&now);
        if is_read && is_changed {
            let reason = "the handler has changed it, and says that it has not";
            return Err(unreadable_state(instance, reason.to_owned()));
        }
        if is_read_only && initial.map_or(is_changed, |initial| initial != now) {
            return Err(CallError::Invalid(READ_ONLY_REFUSAL.to_owned()));
        }
        let is_absent_read = (is_read_only || is_unchanged) && backup.state().is_none();
        if is_absent_read && mode.contains(CallMode::NO_CREATE) {
            // The timers, sends and events of `init` are dropped with its state.
            discard(state.take());
            return without_change(backup, (instance, this_node), delivery, done.reply);
        }
        let checked = hosting.check(&*value, &now, is_changed);
        checked.map_err(|reason| unreadable_state(instance, reason))?;
        let is_written = is_changed || is_outdated;
        let complete = rewritten.as_ref().and_then(|state| state.complete.as_ref());
        let mut kept = None;
        if has_met_unknown || is_written && complete.is_some() {
            match unknown_fields::keep(hosting, (before, complete), &now, done.tables.as_deref()) {
                Ok(state) => kept = state,
                Err(field) => return Err(self.await_release((instance, this_node), field)),
            }
        }
        if is_written {
            let complete = kept.as_ref().map(|state| state.to_store().clone());
            done.change.state = StateChange::State(complete.unwrap_or(now));
            *rewritten = kept;
        }
        Ok(done)
    }

    /// The result of the handler of a send or of a job's last call, which no client waits for. A
    /// refusal fails it for good, and so does a state that cannot be stored. If the state or the
    /// call is unreadable, the error is [`CallError::Codec`]. Otherwise it is temporary, or
    /// `Failed`.
    pub(super) fn classify_unawaited(
        &self,
        hosting: &Hosting,
        at: (&Instance, &ThisNode),
        call: &[u8],
        handled: Result<Done, CallError>,
    ) -> Result<Done, CallError> {
        match handled {
            Ok(done) if call::is_refusal(&done.reply) => Err(failure_of_refusal(at.0, &done.reply)),
            Ok(done) => Ok(done),
            Err(failure) => Err(
                match (self.why_unhandled(hosting, at, call, &failure), failure) {
                    (Some(reason), _) => CallError::Codec(reason),
                    (None, failure) if failure.is_temporary() => failure,
                    (None, failure) => CallError::Failed(failure.reason()),
                },
            ),
        }
    }
}

/// The outcome of a call that has changed nothing. If a send has brought it, that is accepted.
pub(super) fn without_change(
    backup: &Backup,
    (instance, this_node): (&Instance, &ThisNode),
    delivery: Option<&Delivery>,
    reply: Blob,
) -> Result<Done, CallError> {
    let mut done = Done::plain(reply, StateChange::None);
    if delivery.is_some() {
        done.change.send_change =
            outbox::of_handler(backup, instance, this_node, Vec::new(), delivery)?;
    }
    Ok(done)
}

/// Checks the changes that a handler has made to the jobs of an actor that it deletes.
fn check_no_job_starts(changes: &[JobChange]) -> Result<(), CallError> {
    let started = JobTable::default().after(changes, Planted::NONE);
    if started.0.is_empty() {
        return Ok(());
    }
    let reason = "the handler has started a job and deleted its actor, so the job would never run; \
        delete the actor in the method that gets the job's result";
    Err(CallError::Invalid(reason.to_owned()))
}

/// Whether another node may have accepted an argument that this release does not know.
fn may_be_of_other_release(instance: &Instance, this_node: &ThisNode) -> bool {
    let conditions = this_node.transport.conditions();
    conditions.mixed.contains(&instance.key.kind()) && conditions.checks_requests()
}

/// Whether one of the `ignored` values may change what a call does. A call from Rust has all
/// arguments of its release, so there an empty one stands for none.
fn loses_argument(mode: CallMode, ignored: Vec<&[u8]>) -> bool {
    if mode.contains(CallMode::OF_CLIENT) {
        return !ignored.is_empty();
    }
    !ignored.into_iter().all(packed::is_empty)
}

/// The failure of a handler that has returned the error of an unreadable table. Like an unreadable
/// state, that keeps the timer, the send or the job that the handler ran for.
#[cold]
fn of_unreadable_table(
    session: Option<&TableSession>,
    error: &BoxError,
    backup: &mut Backup,
    release_needed: &mut Option<Box<str>>,
) -> Option<CallError> {
    let failure = session?.failure();
    let failure = failure.filter(|failure| call::failure::repeats(&**error, &failure.error))?;
    *release_needed = Some(format!("a table: {}", failure.unreadable?).into());
    backup.keep_timer();
    Some(failure.error)
}

/// The failure of stored work whose handler has refused. A sender may log it, so a secret key is
/// removed here.
pub(super) fn failure_of_refusal(instance: &Instance, outcome: &[u8]) -> CallError {
    CallError::Failed(match call::name_of_refusal(outcome) {
        Some(name) => format!("refused: {}", instance.operator_text(name)),
        None => "refused".to_owned(),
    })
}

/// Converts a handler's error to a failure. Any caller may log it, so a secret key is removed here.
fn failed<G: GenServer>(cx: &Context<G>, instance: &Instance, error: &BoxError) -> CallError {
    let mut failure = call::of_handler_error(&**error, cx.given_errors());
    if let CallError::Failed(reason) | CallError::TooLarge(reason) = &mut failure
        && instance.key_privacy == KeyPrivacy::Secret
    {
        *reason = instance.operator_text(reason);
    }
    failure
}
