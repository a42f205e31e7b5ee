//! An actor whose backup is deserialized, and the requests that it answers without a handler. The
//! other files of this folder add its further operations.

use std::sync::Arc;

use serde::Serialize;

use crate::call::{CallFailure, CallTransport, ListedTimer};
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
        Done::answering(&(false, [(); 0]))
    }

    /// Answers with the timers.
    pub(super) fn timers(&self) -> Result<Done, CallFailure> {
        let own = self
            .backup
            .timers()
            .iter()
            .filter(|it| it.name != EXPIRY_TIMER);
        let timers: Vec<_> = own.map(ListedTimer::of).collect();
        Done::answering(&timers)
    }

    /// Answers with the serialized state.
    pub(super) fn serialized_state(&self) -> Result<Done, CallFailure> {
        Done::answering(&self.backup.state())
    }

    /// Answers with the version.
    pub(super) fn version(&self, instance: &Instance) -> Result<Done, CallFailure> {
        Done::answering(&instance.version(self.backup.ver()))
    }

    /// Deletes the state without deserializing it, so that a corrupt state can be deleted too.
    pub(super) fn delete<G: GenServer>(
        &mut self,
        instance: &Instance,
        this_node: &ThisNode,
    ) -> Result<Done, CallFailure> {
        discard(self.state.take());
        this_node.unreadable.forget(&instance.key);
        let existed = self.backup.state().is_some();
        let mut done = Done::answering(&existed)?;
        if existed {
            done.change.state = StateChange::Deleted;
        }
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

/// Says why the state of the actor `name` cannot be serialized, deserialized or stored.
pub(super) fn state_error(name: &str, reason: &str) -> String {
    format!("the state of '{name}': {reason}")
}
