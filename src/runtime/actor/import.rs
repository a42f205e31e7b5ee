//! Applies the state, the timers, the sends, the jobs and the history of an import to an actor. No
//! handler runs, but apart from events only what the actor type can deserialize is accepted, if
//! necessary after an exact conversion.

use serde::de::DeserializeOwned;

use crate::call::{self, CallFailure};
use crate::encoding;
use crate::gen_server::GenServer;
use crate::protocol::blob::Blob;
use crate::protocol::codec;
use crate::protocol::history::HistoryEdit;
use crate::protocol::jobs::{JobChange, JobTable};
use crate::protocol::sends::{SendChange, SendState};
use crate::protocol::shard::{Backup, StateChange, TimerChange};
use crate::protocol::snapshot::StoredTimer;
use crate::protocol::types::{Epoch, Key};
use crate::transfer::{SavedContent, SavedJob, SavedSendState, SavedTimer};

use super::activation::Instance;
use super::contain::discard;
use super::done::Done;
use super::live::Live;
use crate::runtime::jobs::list::runnable;
use crate::runtime::this_node::ThisNode;

impl<S: Send + 'static> Live<S> {
    /// Applies the content of an import, and answers whether the actor existed.
    pub(super) fn import<G: GenServer>(
        &mut self,
        (instance, this_node): (&Instance, &ThisNode),
        replaces: bool,
        content: &[u8],
    ) -> Result<Done, CallFailure> {
        let mut content: SavedContent =
            codec::read(content).map_err(|_| call::of_another_release())?;
        let exists = exists(&self.backup, &content);
        let reply = call::answered(&exists).map_err(CallFailure::Codec)?;
        if exists && !replaces {
            return Ok(Done::plain(reply, StateChange::None));
        }
        let epoch = this_node.transport.conditions().epoch_of(instance.gen_);
        let history = content
            .history
            .take()
            .map(|it| it.into_stored(&instance.key));
        let history = history.transpose().map_err(CallFailure::Codec)?;
        let mut done = changes::<G>(&self.backup, content, epoch)?;
        if history.is_some() || self.backup.history().is_some() {
            let edit = HistoryEdit::Replace(history.unwrap_or_default());
            self.editor(instance, this_node)
                .edit::<G>(&mut done, edit)?;
        }
        // The next call reloads the state from the backup.
        discard(self.state.take());
        Ok(Done { reply, ..done })
    }
}

/// Whether an actor exists for an import: it has a state, sends or high-water marks. A deleted
/// sender that was imported before exists too, or a repeated import would repeat its sends.
fn exists(backup: &Backup, content: &SavedContent) -> bool {
    let deleted = content.send_state.as_ref().filter(|it| it.is_deleted);
    let was_imported = |it: &SendState| deleted.is_some_and(|saved| saved.stream == it.stream);
    let is_in_use = |it: &SendState| it.is_pending() || was_imported(it);
    backup.state().is_some() || backup.send_state().is_some_and(is_in_use)
}

/// The changes that an import makes in this epoch. The reply is empty.
fn changes<G: GenServer>(
    backup: &Backup,
    mut content: SavedContent,
    epoch: Epoch,
) -> Result<Done, CallFailure> {
    let is_deleted = content.send_state.as_ref().is_some_and(|it| it.is_deleted);
    let mut imported = send_state::<G>(*content.send_state.take().unwrap_or_default(), epoch)?;
    // A shell of release 0.2.17 does not ask for the pause, but resumes each actor with jobs.
    imported.is_paused = content.is_paused || !content.jobs.is_empty();
    // An actor that is not paused, and has never used sends, gets no send state.
    let send_change = match backup.send_state().is_none() && imported == SendState::default() {
        true => SendChange::None,
        false => SendChange::Import(Box::new(imported)),
    };
    if is_deleted {
        let deleted = Done::plain(Blob::EMPTY, StateChange::Deleted);
        return Ok(deleted.with_send_change(send_change));
    }
    let unfit =
        |reason| CallFailure::Codec(format!("the state does not fit '{}': {reason}", G::NAME));
    // Keep the bytes unchanged: they may have fields that only another release knows.
    let mut state = encoding::join_state(content.state_version, &content.state).map_err(unfit)?;
    match encoding::read_state::<G::State>(G::VERSION, &state) {
        Ok(value) => discard(value),
        Err(reason) if content.state_version > G::VERSION => return Err(unfit(reason)),
        Err(reason) => {
            let write = |value: &G::State| encoding::write_state(G::VERSION, value);
            state = converted(&content.state, reason, write).map_err(unfit)?;
        }
    }
    let cancels = backup
        .timers()
        .iter()
        .map(|it| Ok(TimerChange::Cancel(it.name.clone())));
    let timers = cancels.chain(content.timers.into_iter().map(set::<G>));
    let mut done =
        Done::plain(Blob::EMPTY, StateChange::State(state)).with_send_change(send_change);
    done.change.timers = timers.collect::<Result<_, _>>()?;
    done.change.jobs = jobs::<G>(backup.jobs(), content.jobs).map_err(CallFailure::Codec)?;
    Ok(done)
}

/// The changes that replace the jobs of an actor.
fn jobs<G: GenServer>(before: &JobTable, saved: Vec<SavedJob>) -> Result<Vec<JobChange>, String> {
    let mut changes = Vec::from_iter(before.0.iter().map(|it| JobChange::Remove(it.name.clone())));
    for job in saved {
        let mut job = job.into_stored()?;
        runnable::<G>(&job)?;
        // The number of an attempt that still runs must not be used again.
        job.attempt = job
            .attempt
            .max(before.get(job.id).map_or(0, |it| it.attempt));
        changes.push(JobChange::Put(Box::new(job)));
    }
    before.after(&changes).check_limits()?;
    Ok(changes)
}

/// Only the `or_else` calls can be checked here. The others belong to the types of their receivers.
fn send_state<G: GenServer>(saved: SavedSendState, epoch: Epoch) -> Result<SendState, CallFailure> {
    let mut send_state = saved.into_stored(epoch).map_err(CallFailure::Codec)?;
    let unfit = |reason| {
        CallFailure::Codec(format!(
            "an 'or_else' call does not fit '{}': {reason}",
            G::NAME
        ))
    };
    for send in &mut send_state.outbox {
        let or_else = send.or_else.take().map(fitting_call::<G>);
        send.or_else = or_else.transpose().map_err(unfit)?;
    }
    Ok(send_state)
}

fn set<G: GenServer>(timer: SavedTimer) -> Result<TimerChange, CallFailure> {
    let SavedTimer {
        name,
        due_ms,
        every_ms,
        call,
    } = timer;
    if !name.is_empty() {
        Key::check(&name)
            .map_err(|reason| CallFailure::Codec(format!("bad name of a timer: {reason}")))?;
    }
    let unfit = |reason| {
        CallFailure::Codec(format!(
            "the call of the timer '{name}' does not fit '{}': {reason}",
            G::NAME
        ))
    };
    let call = fitting_call::<G>(call).map_err(unfit)?;
    Ok(TimerChange::Set(StoredTimer {
        name: name.into(),
        every: every_ms,
        ..StoredTimer::new(due_ms, u64::MAX, call)
    }))
}

/// A call that the actor type can deserialize: this one, or its conversion.
fn fitting_call<G: GenServer>(call: Blob) -> Result<Blob, String> {
    match encoding::read::<G::Call>(&call) {
        Ok(value) => {
            discard(value);
            Ok(call)
        }
        Err(reason) => {
            let write = |value: &G::Call| encoding::collect(|to| encoding::append(value, to));
            converted(&call, reason, write)
        }
    }
}

/// Converts a value that does not deserialize as it is, and serializes it with `write`.
#[cfg(any(feature = "erlang", feature = "http-parts"))]
fn converted<T: DeserializeOwned + Send + 'static>(
    bytes: &[u8],
    _reason: String,
    write: impl FnOnce(&T) -> Result<Blob, String>,
) -> Result<Blob, String> {
    let value = crate::untyped::convert(&encoding::read(bytes)?)?;
    let written = write(&value);
    discard(value);
    written
}

/// Without these features, a node has no untyped values.
#[cfg(not(any(feature = "erlang", feature = "http-parts")))]
fn converted<T: DeserializeOwned + Send + 'static>(
    _: &[u8],
    reason: String,
    _: impl FnOnce(&T) -> Result<Blob, String>,
) -> Result<Blob, String> {
    Err(reason)
}
