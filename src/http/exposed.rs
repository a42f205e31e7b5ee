//! The actor types that the HTTP API exposes, behind one type-erased interface. Calls are untyped
//! values.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;

use crate::untyped::{
    self, CallMode, EncodedReply, FollowedReplies, IdComparison, Privilege, UntypedCall,
};
use crate::{CallError, CallId, Events, GenServer, Names, Node, Server, Version, Whereis};
use axum::http::StatusCode;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use rmpv::Value;

use super::problem::Problem;
use crate::untyped::json;

type ApiFuture<'a, T> = BoxFuture<'a, Result<T, Problem>>;

/// The actor that a request addresses, the request id, and the name of the caller.
#[derive(Clone, Copy)]
pub(super) struct Address<'a> {
    pub(super) node: &'a Node,
    pub(super) key: &'a str,
    pub(super) id: Option<CallId>,
    pub(super) caller: Option<&'a str>,
    pub(super) mode: CallMode,
    pub(super) id_comparison: IdComparison,
    /// Whether a state passes through [`GenServer::redact`].
    pub(super) redacts: bool,
}

/// What clients may do with an exposed type, besides reading.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Exposure {
    ReadOnly,
    Calls,
    DurableCalls,
    /// The typed API checks each operation. States have the JSON of serde, not that of an export.
    Typed {
        is_durable: bool,
    },
}

/// How a state is read.
#[derive(Clone, Copy)]
pub(super) enum StateRead {
    /// In the mailbox, like a call.
    Queued,
    /// Without waiting for a running handler.
    Committed,
    /// Together with the other followers: see [`untyped::shared_state`].
    Shared(Option<Version>),
}

/// A type-erased actor type.
pub(super) trait Exposed: Send + Sync {
    /// The state as one line of JSON.
    fn state<'a>(
        &'a self,
        at: Address<'a>,
        read: StateRead,
    ) -> BoxFuture<'a, Result<Option<String>, CallError>>;
    /// Drops `call` at once.
    fn call(
        &self,
        at: Address<'_>,
        call: UntypedCall,
        by: Privilege,
    ) -> Result<ApiFuture<'static, EncodedReply>, Problem>;
    fn cast(&self, at: Address<'_>, call: Value) -> Result<(), Problem>;
    fn follow(&self, at: Address<'_>, call: UntypedCall) -> Result<FollowedReplies, Problem>;
    fn delete<'a>(&'a self, at: Address<'a>, by: Privilege) -> ApiFuture<'a, bool>;
    fn whereis<'a>(&'a self, at: Address<'a>) -> ApiFuture<'a, Option<Whereis>>;
    /// Waits for a later version than `since`, and returns it.
    fn changed<'a>(
        &'a self,
        at: Address<'a>,
        since: Version,
    ) -> BoxFuture<'a, Result<Version, CallError>>;
    /// A version that includes all changes until now.
    fn version<'a>(&'a self, at: Address<'a>) -> BoxFuture<'a, Result<Version, CallError>>;
    /// The events as they are stored, of any schema version.
    fn events(&self, at: Address<'_>) -> Events<Value>;
    fn names(&self, node: &Node, prefix: &str) -> Names;
    /// The keys of the actors that are active on that node, sorted.
    fn local<'a>(&'a self, node: &'a Node) -> ApiFuture<'a, Vec<String>>;
}

/// The exposed types, by name.
#[derive(Clone, Default)]
pub(super) struct ExposedTypes(BTreeMap<&'static str, ExposedEntry>);

#[derive(Clone)]
struct ExposedEntry {
    exposure: Exposure,
    has_secret_keys: bool,
    actors: Arc<dyn Exposed>,
}

impl ExposedTypes {
    pub(super) fn add<G: GenServer>(&mut self, exposure: Exposure) {
        let of = PhantomData::<fn(G)>;
        let entry = ExposedEntry {
            exposure,
            has_secret_keys: G::SECRET_KEYS,
            actors: Arc::new(ExposedType { exposure, of }),
        };
        self.0.insert(G::NAME, entry);
    }

    pub(super) fn has_secret_keys(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|entry| entry.has_secret_keys)
    }

    /// The types that are exposed to the read-only token.
    pub(super) fn without_secret_keys(&self) -> Self {
        let mut types = self.clone();
        types.0.retain(|_, entry| !entry.has_secret_keys);
        types
    }

    pub(super) fn names(&self) -> Vec<&'static str> {
        self.0.keys().copied().collect()
    }

    pub(super) fn callable_names(&self) -> Vec<&'static str> {
        let mut names = self.names();
        names.retain(|name| self.0[name].exposure != Exposure::ReadOnly);
        names
    }

    pub(super) fn get(&self, name: &str) -> Result<&dyn Exposed, Problem> {
        self.0.get(name).map(|entry| &*entry.actors).ok_or_else(|| {
            let known = self.names().join(", ");
            let detail = format!("this HTTP API exposes no actor type '{name}'; it has: {known}");
            Problem::new(StatusCode::NOT_FOUND, "no_type", detail)
        })
    }
}

struct ExposedType<G> {
    exposure: Exposure,
    of: PhantomData<fn(G)>,
}

impl<G: GenServer> ExposedType<G> {
    fn actor(&self, at: Address<'_>) -> Server<G> {
        let mut actor = untyped::with_mode(at.node.actor::<G>(at.key), at.mode);
        if let Some(id) = at.id {
            actor = actor.with_id(id);
        }
        if let Some(name) = at.caller {
            actor = actor.with_caller(name);
        }
        match self.exposure {
            Exposure::DurableCalls | Exposure::Typed { is_durable: true } => actor.durable(),
            Exposure::Calls | Exposure::ReadOnly | Exposure::Typed { .. } => actor,
        }
    }

    /// The handle for a call or a deletion, unless the type is read-only.
    fn writable_actor(&self, at: Address<'_>) -> Result<Server<G>, Problem> {
        if self.exposure == Exposure::ReadOnly {
            let name = G::NAME;
            let detail = format!("the actors of '{name}' are read-only here; use GET");
            return Err(Problem::forbidden(detail));
        }
        Ok(self.actor(at))
    }
}

impl<G: GenServer> Exposed for ExposedType<G> {
    fn state<'a>(
        &'a self,
        at: Address<'a>,
        read: StateRead,
    ) -> BoxFuture<'a, Result<Option<String>, CallError>> {
        Box::pin(async move {
            let state = match read {
                StateRead::Queued => self.actor(at).state().await?,
                StateRead::Committed => self.actor(at).committed_state().await?,
                StateRead::Shared(needed) => untyped::shared_state(&self.actor(at), needed).await?,
            };
            let as_json = |mut state| {
                if at.redacts {
                    state = at.node.redact::<G>(state).map_err(|reason| {
                        format!("the state cannot be redacted: {reason}; use 'actor read'")
                    })?;
                }
                let line = match self.exposure {
                    Exposure::Typed { .. } => json::line(&state),
                    _ => json::line(&json::of_value(&state)?),
                };
                line.map_err(|error| error.to_string())
            };
            state.map(as_json).transpose().map_err(CallError::Codec)
        })
    }

    fn call(
        &self,
        at: Address<'_>,
        call: UntypedCall,
        by: Privilege,
    ) -> Result<ApiFuture<'static, EncodedReply>, Problem> {
        let reply = untyped::call_encoded(self.writable_actor(at)?, call, by, at.id_comparison);
        Ok(reply.map_err(Problem::from).boxed())
    }

    fn cast(&self, at: Address<'_>, call: Value) -> Result<(), Problem> {
        Ok(untyped::cast(
            self.writable_actor(at)?,
            call,
            at.id_comparison,
        )?)
    }

    fn follow(&self, at: Address<'_>, call: UntypedCall) -> Result<FollowedReplies, Problem> {
        Ok(untyped::follow(self.actor(at), call)?)
    }

    fn delete<'a>(&'a self, at: Address<'a>, by: Privilege) -> ApiFuture<'a, bool> {
        Box::pin(async move {
            let actor = self.writable_actor(at)?;
            if untyped::is_restricted::<G>() && !matches!(self.exposure, Exposure::Typed { .. }) {
                return Err(Problem::forbidden(format_args!(
                    "clients may not delete the actors of '{}'; use one of its calls, or the admin shell",
                    G::NAME
                )));
            }
            Ok(untyped::delete(actor, by).await?)
        })
    }

    fn whereis<'a>(&'a self, at: Address<'a>) -> ApiFuture<'a, Option<Whereis>> {
        Box::pin(async move { Ok(at.node.whereis::<G>(at.key).await?) })
    }

    fn changed<'a>(
        &'a self,
        at: Address<'a>,
        mut since: Version,
    ) -> BoxFuture<'a, Result<Version, CallError>> {
        Box::pin(async move { self.actor(at).changed(&mut since).await.map(|()| since) })
    }

    fn version<'a>(&'a self, at: Address<'a>) -> BoxFuture<'a, Result<Version, CallError>> {
        Box::pin(async move { self.actor(at).raw.version_now(at.node.name()).await })
    }

    fn events(&self, at: Address<'_>) -> Events<Value> {
        self.actor(at).events_as(u32::MAX)
    }

    fn names(&self, node: &Node, prefix: &str) -> Names {
        node.keys_with_prefix::<G>(prefix)
    }

    fn local<'a>(&'a self, node: &'a Node) -> ApiFuture<'a, Vec<String>> {
        Box::pin(async move {
            let local = node.local::<G>().await?;
            Ok(local.into_iter().map(|actor| actor.key).collect())
        })
    }
}
