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
use statekeeper::BoxError;

/// The HTTP API as a `tower` service. Clones share its limits. Connection limits are up to the web
/// server that mounts it.
#[derive(Clone, Debug)]
pub struct Service(Router);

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
    pub(super) fn of(routes: Router) -> Self {
        Self(routes)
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
        Box::pin(self.0.call(request).map_ok(|answer| answer.map(Body)))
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
