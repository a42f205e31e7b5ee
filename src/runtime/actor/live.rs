//! An actor whose backup is deserialized, and the requests that it answers without a handler. The
//! other files of this folder add its further operations.

use std::any::Any;
use std::sync::Arc;

use serde::Serialize;

use crate::call::{CallTransport, ListedTimer};
use crate::encoding;
use crate::encoding::hidden_null::has_hidden_null;
use crate::error::CallError;
use crate::protocol::blob::Blob;
use crate::protocol::engine::Request;
use crate::protocol::history::EXPIRY_TIMER;
use crate::protocol::shard::Backup;
use crate::stored::decoder::Rewritten;
use crate::stored::merge::merge;

use super::activation::Instance;
use super::done::Done;

/// The backup and the state of an actor that has had a request.
pub(super) struct Live {
    pub(super) backup: Backup,
    /// The transport for calls to other actors. A running handler takes it.
    pub(super) transport: Option<Arc<dyn CallTransport>>,
    /// None until the state is initialized or deserialized, and after a handler error.
    pub(super) state: Option<Box<DecodedState>>,
    /// Why the last handler waits for another release, if it has met an unreadable table or would
    /// have lost an unknown field.
    pub(super) release_needed: Option<Box<str>>,
}

/// A deserialized state.
pub(crate) struct DecodedState<S: ?Sized = dyn AnyState> {
    /// None if the state is serialized as the backup. Otherwise another release wrote the backup,
    /// or a `HashMap` has another order.
    pub(super) rewritten: Option<Box<RewrittenState>>,
    pub(super) value: S,
}

/// A [`Rewritten`] state, with its schema version.
pub(super) struct RewrittenState {
    pub(super) known: Blob,
    pub(super) complete: Option<Blob>,
    pub(super) is_outdated: bool,
    pub(super) is_unsteady: bool,
}

impl DecodedState {
    /// The state that a migration stores. None if the backup is up to date.
    pub(super) fn migrated(&self) -> Option<&Blob> {
        let rewritten = self.rewritten.as_ref()?;
        (rewritten.is_outdated || rewritten.is_unsteady).then(|| rewritten.to_store())
    }
}

impl RewrittenState {
    pub(super) fn new(version: u32, rewritten: Rewritten) -> Result<Box<Self>, CallError> {
        let join = |bytes: Vec<u8>| encoding::join_state(version, &bytes);
        Ok(Box::new(Self {
            known: join(rewritten.known)?,
            complete: rewritten.complete.map(join).transpose()?,
            is_outdated: rewritten.is_outdated,
            is_unsteady: rewritten.is_unsteady,
        }))
    }

    pub(super) fn to_store(&self) -> &Blob {
        self.complete.as_ref().unwrap_or(&self.known)
    }

    /// What is left once the state has become `new`. None if it has no unknown field.
    ///
    /// # Errors
    /// The reason why the write must wait.
    pub(super) fn after_write(&self, new: &Blob) -> Result<Option<Box<Self>>, String> {
        let Some(complete) = &self.complete else {
            return Ok(None);
        };
        let (version, value) = encoding::split_state(new)?;
        let (_, stored) = encoding::split_state(complete)?;
        let (_, known) = encoding::split_state(&self.known)?;
        let merged = encoding::join_state(version, &merge(stored, known, value)?);
        let merged = merged.map_err(|error| error.reason())?;
        Ok((merged != *new).then(|| {
            Box::new(Self {
                known: new.clone(),
                complete: Some(merged),
                is_outdated: false,
                is_unsteady: false,
            })
        }))
    }
}

/// The state of any actor type.
pub(crate) trait AnyState: Any + Send {
    /// See [`encoding::rewrite_state`].
    fn rewrite(&self, version: u32, before: Option<&Blob>) -> Result<Blob, CallError>;
    /// See [`has_hidden_null`].
    fn has_hidden_null(&self, written: &[u8]) -> bool;
    fn has_destructor(&self) -> bool;
}

impl<S: Serialize + Send + 'static> AnyState for S {
    fn rewrite(&self, version: u32, before: Option<&Blob>) -> Result<Blob, CallError> {
        encoding::rewrite_state(version, self, before)
    }

    fn has_hidden_null(&self, written: &[u8]) -> bool {
        has_hidden_null(self, written)
    }

    fn has_destructor(&self) -> bool {
        std::mem::needs_drop::<S>()
    }
}

impl Live {
    /// Answers a deadlock probe. No handler is running, so the actor waits for nobody.
    pub(super) fn answer_deadlock_probe(&self) -> Result<Done, CallError> {
        Done::answering(&(false, [(); 0]))
    }

    /// Answers with the timers.
    pub(super) fn timers(&self) -> Result<Done, CallError> {
        let own = self
            .backup
            .timers()
            .iter()
            .filter(|it| it.name != EXPIRY_TIMER);
        let timers: Vec<_> = own.map(ListedTimer::of).collect();
        Done::answering(&timers)
    }

    /// Answers with the serialized state.
    pub(super) fn serialized_state(&self) -> Result<Done, CallError> {
        Done::answering(&self.backup.state())
    }

    /// Answers with the version.
    pub(super) fn version(&self, instance: &Instance) -> Result<Done, CallError> {
        Done::answering(&instance.version(self.backup.ver()))
    }
}

/// When the client made the call, if the request says so.
pub(super) fn made_ms(request: &Request) -> Option<u64> {
    (request.made_ms > 0).then_some(request.made_ms)
}

/// Says that an error is about the state of this actor.
pub(super) fn state_error(instance: &Instance, error: CallError) -> CallError {
    error.about(format_args!("the state of '{}'", instance.shown_key()))
}

/// The error for a state that cannot be deserialized, or does not survive a round trip.
pub(super) fn unreadable_state(instance: &Instance, reason: String) -> CallError {
    state_error(instance, CallError::Codec(reason))
}
