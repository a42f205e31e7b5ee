//! An actor whose backup is deserialized, and the requests that it answers without a handler. The
//! other files of this folder add its further operations.

use std::sync::Arc;

use serde::Serialize;

use crate::call::{self, CallFailure, CallTransport, ListedTimer};
use crate::gen_server::GenServer;
use crate::protocol::engine::Request;
use crate::protocol::history::EXPIRY_TIMER;
use crate::protocol::shard::{Backup, StateChange};

use super::activation::Instance;
use super::contain::discard;
use super::done::Done;
use super::history::HistoryEditor;
use super::hosting::DecodedState;
use crate::runtime::this_node::ThisNode;

/// The backup and the state of an actor that has had a request.
pub(super) struct Live<S> {
    pub(super) backup: Backup,
    /// The transport for calls to other actors. A running handler takes it.
    pub(super) transport: Option<Arc<dyn CallTransport>>,
    /// None until the state is initialized or deserialized, and after a handler error.
    pub(super) state: Option<DecodedState<S>>,
}

impl<S: Serialize + Send + 'static> Live<S> {
    /// Answers a deadlock probe. No handler is running, so the actor waits for nobody.
    pub(super) fn answer_deadlock_probe(&self) -> Result<Done, CallFailure> {
        let reply = call::answered(&(false, [(); 0])).map_err(CallFailure::Codec)?;
        Ok(Done::plain(reply, StateChange::None))
    }

    /// Answers with the timers.
    pub(super) fn timers(&self) -> Result<Done, CallFailure> {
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
    pub(super) fn serialized_state(&self) -> Result<Done, CallFailure> {
        let reply = call::answered(&self.backup.state()).map_err(CallFailure::Codec)?;
        Ok(Done::plain(reply, StateChange::None))
    }

    /// Answers with the version.
    pub(super) fn version(&self, instance: &Instance) -> Result<Done, CallFailure> {
        let version = instance.version(self.backup.ver());
        let reply = call::answered(&version).map_err(CallFailure::Codec)?;
        Ok(Done::plain(reply, StateChange::None))
    }

    /// Deletes the state without deserializing it, so that a corrupt state can be deleted too.
    pub(super) fn delete<G: GenServer>(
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
    pub(super) fn editor<'a>(
        &'a self,
        instance: &'a Instance,
        this_node: &'a ThisNode,
    ) -> HistoryEditor<'a> {
        HistoryEditor {
            backup: &self.backup,
            instance,
            this_node,
        }
    }
}

/// When the client made the call, if the request says so.
pub(super) fn made_ms(request: &Request) -> Option<u64> {
    (request.made_ms > 0).then_some(request.made_ms)
}

pub(super) fn state_failed(name: &str, reason: &str) -> CallFailure {
    CallFailure::Codec(format!("the state of '{name}': {reason}"))
}
