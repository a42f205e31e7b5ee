//! The HTTP API as a `tower` service. Its public types are those of `http` 1, `http-body` 1 and
//! `tower`, so a new release of axum breaks no application.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::Router;
use axum::http::{Request, Response};
use bytes::Bytes;
use futures_util::future::{BoxFuture, TryFutureExt};
use http_body::{Frame, SizeHint};
use statekeeper::{BoxError, Node};

use super::{keep_alive, problem};

/// The HTTP API as a `tower` service. Clones share its limits. Connection limits are up to the web
/// server that mounts it.
#[derive(Clone, Debug)]
pub struct Service(Router, Node);

/// An extension on each response that the node's metrics include already.
#[derive(Clone, Copy, Debug)]
pub struct Counted;

/// The body of a response of the [`Service`], or of a request to the bounded HTTP server.
#[derive(Debug)]
pub struct Body(axum::body::Body);

impl Body {
    /// Boxes any body.
    #[doc(hidden)]
    pub fn new<B>(body: B) -> Self
    where
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        Self(axum::body::Body::new(body))
    }
}

impl Service {
    pub(super) fn of(routes: Router, node: Node) -> Self {
        Self(routes, node)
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
        let (Self(mut routes, node), request) = (self.clone(), request.map(axum::body::Body::new));
        Box::pin(async move {
            let wants_events = problem::wants_events(&request);
            let route = move |request: Request<axum::body::Body>| {
                routes.call(request).unwrap_or_else(|never| match never {})
            };
            let mut response = keep_alive::respond(Some(&node), request, route).await;
            node.http_stats().count_response(response.status().as_u16());
            response.extensions_mut().insert(Counted);
            if wants_events {
                response = problem::for_event_source(response).await;
            }
            Ok(response.map(Body))
        })
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        Pin::new(&mut self.0).poll_frame(cx).map_err(Into::into)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}
