//! The HTTP API as a `tower` service. Its public types are those of `http` 1, `http-body` 1 and
//! `tower`, so a new release of axum breaks no application.

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::{BoxError, Node, NodeName};
use axum::Router;
use axum::http::{Request, Response, StatusCode};
use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::actors::ActorsApi;
use super::boxed::{Body, boxed};
use super::dashboard::Dashboard;
use super::guard::{self, Guard, TokenScope};
use super::{health, keep_alive, problem};

/// The HTTP API or a typed API as a `tower` service. Clones share its limits. Connection limits are
/// up to the web server that mounts it.
#[derive(Clone)]
pub struct Service(Arc<dyn ErasedResponder>);

/// An API that answers the requests of a [`Service`].
pub(super) trait ApiResponder: Send + Sync + 'static {
    fn node(&self) -> &Node;

    fn respond(
        &self,
        request: Request<axum::body::Body>,
    ) -> impl Future<Output = Response<axum::body::Body>> + Send;
}

trait ErasedResponder: Send + Sync {
    fn node_name(&self) -> &NodeName;

    /// Responds, and does what all responses need.
    fn serve(self: Arc<Self>, request: Request<axum::body::Body>) -> ResponseFuture;
}

type ResponseFuture = BoxFuture<'static, Result<Response<Body>, Infallible>>;

impl<R: ApiResponder> ErasedResponder for R {
    fn node_name(&self) -> &NodeName {
        self.node().name()
    }

    fn serve(self: Arc<Self>, request: Request<axum::body::Body>) -> ResponseFuture {
        Box::pin(async move {
            let (node, wants_events) = (self.node(), problem::wants_events(&request));
            let route = |request| self.respond(request);
            let mut response = keep_alive::respond(Some(node), request, route).await;
            node.http_stats().count_response(response.status().as_u16());
            response.extensions_mut().insert(Counted);
            if wants_events {
                response = problem::for_event_source(response).await;
            }
            Ok(response.map(Body))
        })
    }
}

/// The routes of the HTTP API.
pub(super) struct Routes {
    pub(super) node: Node,
    /// The routes that need no token.
    pub(super) health: Router,
    pub(super) guard: Guard,
    pub(super) full: GuardedRoutes,
    /// For the other tokens: no types with secret keys, and only redacted states.
    pub(super) restricted: GuardedRoutes,
    pub(super) dashboard: Dashboard,
}

/// The routes that need a token.
pub(super) struct GuardedRoutes {
    pub(super) router: Router,
    pub(super) actors: Arc<ActorsApi>,
}

impl ApiResponder for Routes {
    fn node(&self) -> &Node {
        &self.node
    }

    async fn respond(&self, request: Request<axum::body::Body>) -> Response<axum::body::Body> {
        if health::PATHS.contains(&request.uri().path()) {
            return route(&self.health, request).await;
        }
        let admitted = async |request, scope: TokenScope| {
            let routes = match scope {
                TokenScope::Full => &self.full,
                TokenScope::ReadOnly | TokenScope::Metrics => &self.restricted,
            };
            match routes.actors.respond_if_plain(request).await {
                Ok(response) => response,
                Err(mut request) => {
                    request.extensions_mut().insert(scope);
                    route(&routes.router, request).await
                }
            }
        };
        let opens_dashboard = Dashboard::is_opened_by(&request);
        let response = guard::check(&self.guard, request, admitted).await;
        match opens_dashboard && response.status() == StatusCode::UNAUTHORIZED {
            true => self.dashboard.replace_body(response),
            false => response,
        }
    }
}

async fn route(router: &Router, request: Request<axum::body::Body>) -> Response<axum::body::Body> {
    let Ok(response) = Box::pin(tower_service::Service::call(&mut router.clone(), request)).await;
    response
}

/// An extension on each response that the node's metrics include already.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Counted;

impl Service {
    pub(super) fn of(responder: impl ApiResponder) -> Self {
        Self(Arc::new(responder))
    }
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Service").field(self.0.node_name()).finish()
    }
}

impl<B> tower_service::Service<Request<B>> for Service
where
    B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        Arc::clone(&self.0).serve(request.map(boxed))
    }
}
