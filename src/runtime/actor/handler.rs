//! Runs the handler of a call, and collects what it has changed. Nothing is committed here.

use std::pin::pin;
use std::sync::Arc;

use serde::Serialize;

use crate::call::mode::{CallMode, READ_ONLY_REFUSAL};
use crate::call::{self, CallChain, CallFailure};
use crate::encoding;
use crate::gen_server::{BoxError, Context, GenServer, HandlerTime, read_call, read_client_call};
use crate::protocol::blob::Blob;
use crate::protocol::jobs::JobChange;
use crate::protocol::sends::{Delivery, SendChange};
use crate::protocol::shard::{BackupChange, StateChange};

use super::activation::Instance;
use super::contain::discard;
use super::done::Done;
use super::history::HistoryEditor;
use super::hosting::{DecodedState, Hosting};
use super::live::{Live, state_error};
use super::unreadable;
use crate::runtime::jobs::list;
use crate::runtime::sends::outbox;
use crate::runtime::this_node::ThisNode;

/// A call, as its handler receives it.
pub(super) struct HandlerInput<'a> {
    pub(super) encoded: &'a [u8],
    /// The chain of actors that wait for the answer.
    pub(super) waiting: CallChain,
    pub(super) caller: Option<&'a str>,
    pub(super) mode: CallMode,
    pub(super) now_ms: u64,
    /// The send that brings the call, if one does.
    pub(super) delivery: Option<&'a Delivery>,
    /// The removal of the job whose last call this is. It precedes the changes of the handler.
    pub(super) job_end: Option<JobChange>,
}

impl<'a> HandlerInput<'a> {
    /// A call that no other actor waits for.
    pub(super) fn new(encoded: &'a [u8], now_ms: u64) -> Self {
        Self {
            encoded,
            waiting: CallChain::new(),
            caller: None,
            mode: CallMode::empty(),
            now_ms,
            delivery: None,
            job_end: None,
        }
    }
}

impl<S: Serialize + Send + 'static> Live<S> {
    /// Runs the handler of the actor type.
    pub(super) async fn handle<G: GenServer<State = S>>(
        &mut self,
        hosting: &Hosting<G>,
        instance: &Instance,
        this_node: &ThisNode,
        HandlerInput {
            encoded,
            waiting,
            caller,
            mode,
            now_ms,
            delivery,
            job_end,
        }: HandlerInput<'_>,
    ) -> Result<Done, CallFailure> {
        let Self {
            backup,
            transport,
            state,
        } = self;
        let name = instance.key.name();
        let unread = |reason: String| unreadable::of_call::<G>(instance, &reason);
        let bad_state = |reason: String| CallFailure::Codec(state_error(name, &reason));
        let call = match mode.contains(CallMode::OF_CLIENT) {
            true => read_client_call::<G>(encoded),
            false => read_call::<G>(encoded),
        };
        let call = call.map_err(unread)?;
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
        cx.caller = caller.map(Into::into);
        if !backup.jobs().0.is_empty() {
            cx.set_jobs(backup.jobs(), job_end.as_ref());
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
            (None, Some(backup)) => state.insert(Hosting::<G>::read(backup).map_err(|reason| {
                unreadable::of_state::<G>((instance, this_node), backup, &reason)
            })?),
        };
        // Only now end the timer: if this release cannot deserialize the call or the state, the
        // timer stays for one that can.
        backup.end_timer();
        // The changes of `init` are allowed, so a read-only handler is compared with their result.
        cx.mode = mode.inherited();
        let is_read_only = mode.contains(CallMode::READ_ONLY);
        let counts_before = is_read_only.then(|| cx.change_counts());
        let initial = (is_read_only && backup.state().is_none())
            .then(|| encoding::rewrite_state(G::VERSION, value, None).map_err(bad_state))
            .transpose()?;
        let handled = {
            let handler = pin!(hosting.handlers.handle_call(&cx, call, value));
            let (suspensions, key) = (&this_node.suspensions, &instance.key);
            mode.scope(suspensions.track::<G, _>(key, encoded, handler))
                .await
        };
        let answer = handled.map_err(failed(&cx))?;
        let is_unchanged = answer.is_unchanged;
        let reply = answer.into_outcome(mode);
        if counts_before.is_some_and(|before| before != cx.change_counts())
            && !call::is_refusal(&reply)
        {
            return Err(CallFailure::Failed(READ_ONLY_REFUSAL.to_owned()));
        }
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
        let send_change = match (cx.take_sends(), delivery) {
            (sends, None) if sends.is_empty() => SendChange::None,
            (sends, delivery) => outbox::of_handler(backup, instance, this_node, sends, delivery)?,
        };
        let mut jobs = cx.take_jobs();
        if let Some(job_end) = job_end {
            jobs.insert(0, job_end);
        }
        list::check_changes(backup.jobs(), &jobs)?;
        let change = BackupChange {
            state: StateChange::None,
            timers,
            send_change,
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
            entry_bytes: delivery.map_or(0, |it| it.entry_bytes(&instance.key)),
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
        let now = encoding::rewrite_state(G::VERSION, value, before).map_err(bad_state)?;
        // The first call always writes the state.
        let is_changed = before != Some(&now);
        if is_read && is_changed {
            let reason = "the handler has changed it, and says that it has not";
            return Err(bad_state(reason.to_owned()));
        }
        if is_read_only && initial.map_or(is_changed, |initial| initial != now) {
            return Err(CallFailure::Failed(READ_ONLY_REFUSAL.to_owned()));
        }
        let is_absent_read = (is_read_only || is_unchanged) && backup.state().is_none();
        if is_absent_read && mode.contains(CallMode::NO_CREATE) {
            // The timers, sends and events of `init` are dropped with its state.
            discard(state.take());
            return Ok(Done::plain(done.reply, StateChange::None));
        }
        let checked = hosting.check(value, &now, is_changed);
        checked.map_err(bad_state)?;
        if is_changed {
            *written = None;
            done.change.state = StateChange::State(now);
        }
        Ok(done)
    }

    /// The result of the handler of a send or of a job's last call, which no client waits for. A
    /// refusal fails it for good, and so does a state that cannot be stored. If the state or the
    /// call is unreadable, and only then, the failure is [`CallFailure::Codec`].
    pub(super) fn classify_unawaited<G: GenServer>(
        &self,
        at: (&Instance, &ThisNode),
        call: &[u8],
        handled: Result<Done, CallFailure>,
    ) -> Result<Done, CallFailure> {
        match handled {
            Ok(done) if call::is_refusal(&done.reply) => {
                Err(CallFailure::Failed("refused".to_owned()))
            }
            Ok(done) => Ok(done),
            Err(failure) => Err(
                match (self.why_unhandled::<G>(at, call, &failure), failure) {
                    (Some(reason), _) => CallFailure::Codec(reason),
                    (None, CallFailure::Codec(reason)) => CallFailure::Failed(reason),
                    (None, failure) => failure,
                },
            ),
        }
    }
}

/// Converts a handler's error to a failure.
fn failed<G: GenServer>(cx: &Context<G>) -> impl FnOnce(BoxError) -> CallFailure {
    |error| CallFailure::of_handler(&*error, cx.last_failure())
}
