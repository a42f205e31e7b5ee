//! The actor types that the HTTP API exposes, behind one type-erased interface. Calls, states and
//! replies are untyped values.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use axum::http::StatusCode;
use futures_util::future::BoxFuture;
use rmpv::Value;
use serde::Serialize;
use statekeeper::untyped;
use statekeeper::{CallError, CallId, GenServer, Names, Node, Server, Version, Whereis};

use super::json;
use super::problem::Problem;

type ApiFuture<'a, T> = BoxFuture<'a, Result<T, Problem>>;

/// The actor that a request addresses, and the request id.
#[derive(Clone, Copy)]
pub(super) struct Address<'a> {
    pub(super) node: &'a Node,
    pub(super) key: &'a str,
    pub(super) id: Option<CallId>,
}

/// A type-erased actor type.
pub(super) trait Exposed: Send + Sync {
    fn state<'a>(&'a self, at: Address<'a>) -> BoxFuture<'a, Result<Option<Value>, CallError>>;
    fn call<'a>(&'a self, at: Address<'a>, call: Value) -> ApiFuture<'a, Value>;
    fn cast(&self, at: Address<'_>, call: Value) -> Result<(), Problem>;
    fn delete<'a>(&'a self, at: Address<'a>) -> ApiFuture<'a, bool>;
    fn whereis<'a>(&'a self, at: Address<'a>) -> ApiFuture<'a, Option<Whereis>>;
    /// Waits for a later version than `since`, and returns it.
    fn changed<'a>(
        &'a self,
        at: Address<'a>,
        since: Version,
    ) -> BoxFuture<'a, Result<Version, CallError>>;
    fn names(&self, node: &Node, prefix: &str) -> Names;
    /// The keys of the actors that are active on that node, sorted.
    fn local<'a>(&'a self, node: &'a Node) -> ApiFuture<'a, Vec<String>>;
}

/// The exposed types, by name.
#[derive(Default)]
pub(super) struct ExposedTypes(BTreeMap<&'static str, Box<dyn Exposed>>);

impl ExposedTypes {
    pub(super) fn add<G: GenServer>(&mut self, is_durable: bool) {
        let of = PhantomData::<fn(G)>;
        self.0
            .insert(G::NAME, Box::new(ExposedType { is_durable, of }));
    }

    pub(super) fn names(&self) -> Vec<&'static str> {
        self.0.keys().copied().collect()
    }

    pub(super) fn get(&self, name: &str) -> Result<&dyn Exposed, Problem> {
        self.0.get(name).map(AsRef::as_ref).ok_or_else(|| {
            let known = self.names().join(", ");
            let detail = format!("this HTTP API exposes no actor type '{name}'; it has: {known}");
            Problem::new(StatusCode::NOT_FOUND, "no_type", detail)
        })
    }
}

struct ExposedType<G> {
    is_durable: bool,
    of: PhantomData<fn(G)>,
}

impl<G: GenServer> ExposedType<G> {
    fn server(&self, at: Address<'_>) -> Server<G> {
        let mut server = at.node.server::<G>(at.key);
        if let Some(id) = at.id {
            server = server.with_id(id);
        }
        if self.is_durable {
            server.sure()
        } else {
            server
        }
    }
}

impl<G: GenServer> Exposed for ExposedType<G> {
    fn state<'a>(&'a self, at: Address<'a>) -> BoxFuture<'a, Result<Option<Value>, CallError>> {
        Box::pin(async move {
            let state = self.server(at).state().await?;
            state
                .as_ref()
                .map(shown)
                .transpose()
                .map_err(CallError::Codec)
        })
    }

    fn call<'a>(&'a self, at: Address<'a>, call: Value) -> ApiFuture<'a, Value> {
        Box::pin(async move {
            let answer = untyped::call(&self.server(at), call).await?;
            Ok(shown(&answer).map_err(CallError::Answer)?)
        })
    }

    fn cast(&self, at: Address<'_>, mut call: Value) -> Result<(), Problem> {
        Ok(self.server(at).cast(untyped::call_of::<G>(&mut call)?)?)
    }

    fn delete<'a>(&'a self, at: Address<'a>) -> ApiFuture<'a, bool> {
        Box::pin(async move { Ok(self.server(at).delete().await?) })
    }

    fn whereis<'a>(&'a self, at: Address<'a>) -> ApiFuture<'a, Option<Whereis>> {
        Box::pin(async move { Ok(at.node.whereis::<G>(at.key).await?) })
    }

    fn changed<'a>(
        &'a self,
        at: Address<'a>,
        mut since: Version,
    ) -> BoxFuture<'a, Result<Version, CallError>> {
        Box::pin(async move { self.server(at).changed(&mut since).await.map(|()| since) })
    }

    fn names(&self, node: &Node, prefix: &str) -> Names {
        node.names::<G>(prefix)
    }

    fn local<'a>(&'a self, node: &'a Node) -> ApiFuture<'a, Vec<String>> {
        Box::pin(async move {
            let local = node.local::<G>().await?;
            Ok(local.into_iter().map(|server| server.key).collect())
        })
    }
}

/// A state or a reply in the form that `export` gives it.
fn shown(value: &impl Serialize) -> Result<Value, String> {
    json::of_packed(&untyped::packed(value)?)
}
