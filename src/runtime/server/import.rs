//! Applies the state and the timers of an import to an actor. No handler runs, but only what the
//! actor type can deserialize is accepted, if necessary after an exact conversion.

use serde::de::DeserializeOwned;

use crate::call::{self, CallFailure};
use crate::encoding;
use crate::gen_server::GenServer;
use crate::protocol::blob::Blob;
use crate::protocol::codec;
use crate::protocol::shard::{Backup, StateChange, TimerChange};
use crate::protocol::snapshot::StoredTimer;
use crate::protocol::types::Key;
use crate::transfer::{SavedContent, SavedTimer};

use super::super::handle::contain::discard;

/// The changes that an import makes. None if the actor has a state and keeps it.
pub(super) fn changes<G: GenServer>(
    backup: &Backup,
    replaces: bool,
    content: &[u8],
) -> Result<Option<(StateChange, Vec<TimerChange>)>, CallFailure> {
    if backup.state().is_some() && !replaces {
        return Ok(None);
    }
    let content: SavedContent = codec::read(content).map_err(|_| call::of_another_release())?;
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
    Ok(Some((
        StateChange::State(state),
        timers.collect::<Result<_, _>>()?,
    )))
}

fn set<G: GenServer>(timer: SavedTimer) -> Result<TimerChange, CallFailure> {
    let SavedTimer {
        name,
        due_ms,
        every_ms,
        mut call,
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
    match encoding::read::<G::Call>(&call) {
        Ok(value) => discard(value),
        Err(reason) => {
            let write = |value: &G::Call| encoding::collect(|to| encoding::append(value, to));
            call = converted(&call, reason, write).map_err(unfit)?;
        }
    }
    Ok(TimerChange::Set(StoredTimer {
        name: name.into(),
        every: every_ms,
        ..StoredTimer::new(due_ms, u64::MAX, call)
    }))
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
