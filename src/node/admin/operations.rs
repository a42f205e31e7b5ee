//! Calls and reads the actors of each registered type with JSON values, for the commands.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use rmpv::Value;

use super::error::AdminError;
use crate::call::CallTransport;
use crate::error::CallError;
use crate::gen_server::GenServer;
use crate::gen_server::handle::Server;
use crate::gen_server::history::events::Events;
use crate::untyped::{self, EncodedReply, IdComparison, Privilege, Unanswered, UntypedCall, json};

/// The actor types that the commands of a node know. It need not host them.
#[derive(Clone, Default)]
pub(crate) struct Operations {
    pub(crate) types: BTreeMap<&'static str, TypeOperations>,
    /// Whether changes are durable calls.
    pub(crate) is_durable: bool,
}

/// The actor that a command addresses, and how.
#[derive(Clone, Copy)]
pub(crate) struct ActorAddress<'a> {
    pub(super) transport: &'a Arc<dyn CallTransport>,
    pub(super) key: &'a str,
    pub(super) id: Option<u128>,
    pub(super) caller: Option<&'a str>,
    pub(super) is_durable: bool,
}

type OperationFuture<'a, T, E = CallError> = BoxFuture<'a, Result<T, E>>;

/// The operations on the actors of one type.
#[derive(Clone, Copy)]
pub(crate) struct TypeOperations {
    pub(super) call: fn(ActorAddress<'_>, Value) -> OperationFuture<'_, EncodedReply, Unanswered>,
    pub(super) state: fn(ActorAddress<'_>) -> OperationFuture<'_, Option<Value>>,
    pub(super) committed_state: fn(ActorAddress<'_>) -> OperationFuture<'_, Option<Value>>,
    /// The history, with each event as it was stored.
    pub(super) events: fn(ActorAddress<'_>) -> Events<Value>,
    pub(super) delete: fn(ActorAddress<'_>) -> OperationFuture<'_, bool>,
}

impl Operations {
    pub(crate) fn add<G: GenServer>(&mut self) {
        let operations = TypeOperations {
            call: |at, call| {
                Box::pin(untyped::call_encoded(
                    at.for_change::<G>(),
                    UntypedCall::Value(call),
                    Privilege::Operator,
                    IdComparison::Tolerant,
                ))
            },
            state: |at| Box::pin(async move { as_json(at.actor::<G>().state().await?) }),
            committed_state: |at| {
                Box::pin(async move { as_json(at.actor::<G>().committed_state().await?) })
            },
            events: |at| at.actor::<G>().events_as(u32::MAX),
            delete: |at| Box::pin(async move { at.for_change::<G>().delete().await }),
        };
        self.types.insert(G::NAME, operations);
    }

    pub(super) fn of_type(&self, name: &str) -> Result<&TypeOperations, AdminError> {
        let unknown = || AdminError::unknown_type(name, self.types.keys());
        self.types.get(name).ok_or_else(unknown)
    }
}

impl ActorAddress<'_> {
    fn actor<G: GenServer>(&self) -> Server<G> {
        Server::new(self.transport, self.key)
    }

    fn for_change<G: GenServer>(&self) -> Server<G> {
        let mut actor = self.actor::<G>();
        if let Some(id) = self.id {
            actor = actor.with_id(id);
        }
        if let Some(caller) = self.caller {
            actor = actor.with_caller(caller);
        }
        if self.is_durable {
            actor = actor.durable();
        }
        actor
    }
}

fn as_json(state: Option<impl serde::Serialize>) -> Result<Option<Value>, CallError> {
    let state = state.as_ref().map(json::of_value);
    state.transpose().map_err(CallError::Codec)
}
