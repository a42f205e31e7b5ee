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
    /// or a `HashMap` has another order. Its bytes begin with the schema version.
    pub(super) rewritten: Option<Box<Rewritten<Blob>>>,
    pub(super) value: S,
}

impl DecodedState {
    /// The state that a migration stores. None if the backup is up to date.
    pub(super) fn migrated(&self) -> Option<&Blob> {
        let rewritten = self.rewritten.as_ref()?;
        (rewritten.is_outdated || rewritten.is_nondeterministic()).then(|| rewritten.to_store())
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
    error.about(format_args!("the state of '{}'", instance.logged_key()))
}

/// The error for a state that cannot be deserialized, or does not survive a round trip.
pub(super) fn unreadable_state(instance: &Instance, reason: String) -> CallError {
    state_error(instance, CallError::Codec(reason))
}
