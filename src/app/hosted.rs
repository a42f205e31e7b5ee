//! The actor types of an application, type-erased: how they are hosted and replayed.

use std::path::Path;

use futures_util::future::LocalBoxFuture;

use crate::{BoxError, GenServer, NodeBuilder, testing};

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
