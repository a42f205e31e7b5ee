//! A type-erased `tower` service, so that the server is compiled once.

use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;

use crate::BoxError;
use axum::http::{Request, Response};
use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::http::Body;

/// Answers one request.
pub(crate) type RequestHandler =
    Arc<dyn Fn(Request<Body>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

/// A `tower` service that answers HTTP requests and never fails, such as an `axum::Router` or the
/// [`Service`](crate::http::Service) of the HTTP API. Every such service implements this trait.
pub trait HttpService: Clone + Send + Sync + 'static {
    /// Waits until the service is ready, and calls it.
    #[doc(hidden)]
    fn respond(self, request: Request<Body>) -> BoxFuture<'static, Response<Body>>;
}

impl<S, B> HttpService for S
where
    S: tower_service::Service<Request<Body>, Response = Response<B>, Error = Infallible>,
    S: Clone + Send + Sync + 'static,
    S::Future: Send,
    B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    fn respond(mut self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        Box::pin(async move {
            let Ok(()) = poll_fn(|cx| self.poll_ready(cx)).await;
            let Ok(response) = self.call(request).await;
            response.map(Body::new)
        })
    }
}

pub(crate) fn erased(service: impl HttpService) -> RequestHandler {
    Arc::new(move |request| service.clone().respond(request))
}
