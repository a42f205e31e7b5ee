//! Applies the state and the timers of an import to an actor. No handler runs, but only what the
//! actor type can deserialize is accepted.

use crate::call::{self, CallFailure};
use crate::encoding;
use crate::gen_server::GenServer;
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
    let state = encoding::join_state(content.state_version, &content.state).map_err(unfit)?;
    discard(encoding::read_state::<G::State>(G::VERSION, &state).map_err(unfit)?);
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
    discard(encoding::read::<G::Call>(&call).map_err(unfit)?);
    Ok(TimerChange::Set(StoredTimer {
        name: name.into(),
        every: every_ms,
        ..StoredTimer::new(due_ms, u64::MAX, call)
    }))
}
