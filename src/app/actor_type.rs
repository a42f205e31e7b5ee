//! The actor types of an application, type-erased: what the shell does with them, and how they are
//! hosted and replayed.

use std::path::Path;

use crate::untyped::{self, Privilege, Unanswered};
use crate::{BoxError, CallError, Events, GenServer, Node, NodeBuilder, testing};
use futures_util::future::{BoxFuture, LocalBoxFuture};
use rmpv::Value;

use crate::http::json;

/// The actor that a shell command addresses, and how.
#[derive(Clone, Copy)]
pub(crate) struct ActorAddress<'a> {
    pub(crate) node: &'a Node,
    pub(crate) key: &'a str,
    pub(crate) id: Option<u128>,
    pub(crate) caller: Option<&'a str>,
    pub(crate) is_durable: bool,
}

type OperationFuture<'a, T, E = CallError> = BoxFuture<'a, Result<T, E>>;

/// The operations on the actors of one type, with JSON values.
#[derive(Clone, Copy)]
pub(crate) struct TypeOperations {
    pub(crate) call: fn(ActorAddress<'_>, Value) -> OperationFuture<'_, Value, Unanswered>,
    pub(crate) state: fn(ActorAddress<'_>) -> OperationFuture<'_, Option<Value>>,
    pub(crate) committed_state: fn(ActorAddress<'_>) -> OperationFuture<'_, Option<Value>>,
    /// The history, with each event as it was stored.
    pub(crate) events: fn(ActorAddress<'_>) -> Events<Value>,
    pub(crate) delete: fn(ActorAddress<'_>) -> OperationFuture<'_, bool>,
    /// The keys of the actors that are active on that node.
    pub(crate) local: fn(&Node) -> OperationFuture<'_, Vec<String>>,
}

impl TypeOperations {
    pub(crate) fn of<G: GenServer>() -> Self {
        Self {
            call: |at, call| {
                Box::pin(async move {
                    let reply = untyped::call(&at.actor::<G>(), call, Privilege::Operator).await?;
                    json::of_value(&reply)
                        .map_err(|why| Unanswered::Call(CallError::unreadable_answer(why)))
                })
            },
            state: |at| {
                Box::pin(async move {
                    let state = at.node.actor::<G>(at.key).state().await?;
                    let state = state.as_ref().map(json::of_value);
                    state.transpose().map_err(CallError::Codec)
                })
            },
            committed_state: |at| {
                Box::pin(async move {
                    let state = at.node.actor::<G>(at.key).committed_state().await?;
                    let state = state.as_ref().map(json::of_value);
                    state.transpose().map_err(CallError::Codec)
                })
            },
            events: |at| at.node.actor::<G>(at.key).events_as(u32::MAX),
            delete: |at| Box::pin(async move { at.actor::<G>().delete().await }),
            local: |node| {
                Box::pin(async move {
                    let local = node.local::<G>().await?;
                    Ok(local.into_iter().map(|actor| actor.key).collect())
                })
            },
        }
    }
}

impl ActorAddress<'_> {
    /// The handle for a change.
    fn actor<G: GenServer>(&self) -> crate::Server<G> {
        let mut actor = self.node.actor::<G>(self.key);
        if let Some(id) = self.id {
            actor = actor.with_id(id);
        }
        if let Some(caller) = self.caller {
            actor = actor.with_caller(caller);
        }
        if self.is_durable {
            actor.durable()
        } else {
            actor
        }
    }
}

/// An actor type that the application has registered.
pub(crate) trait HostedActors {
    fn name(&self) -> &'static str;
    fn host(self: Box<Self>, builder: NodeBuilder, is_shared: bool) -> NodeBuilder;
    fn replay<'a>(&'a self, file: &'a Path) -> LocalBoxFuture<'a, Result<(), BoxError>>;
}

impl<G: GenServer> HostedActors for G {
    fn name(&self) -> &'static str {
        G::NAME
    }

    fn host(self: Box<Self>, builder: NodeBuilder, is_shared: bool) -> NodeBuilder {
        match is_shared {
            true => builder.register_shared(*self),
            false => builder.register(*self),
        }
    }

    fn replay<'a>(&'a self, file: &'a Path) -> LocalBoxFuture<'a, Result<(), BoxError>> {
        Box::pin(testing::replay(self, file))
    }
}
