//! The type-erased body of requests and responses.

use std::any::Any;
use std::pin::Pin;
use std::task::{Context, Poll};

use crate::BoxError;
use bytes::Bytes;
use http_body::{Frame, SizeHint};

/// The body of a response of the [`Service`](super::Service), or of a request to the bounded HTTP
/// server.
#[derive(Debug)]
pub struct Body(pub(super) axum::body::Body);

impl Body {
    /// Boxes any body.
    pub(crate) fn new<B>(body: B) -> Self
    where
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        Self(boxed(body))
    }
}

/// Boxes a body, unless it is boxed already.
pub(super) fn boxed<B>(body: B) -> axum::body::Body
where
    B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    let mut body = Some(body);
    let ours = (&mut body as &mut dyn Any).downcast_mut::<Option<Body>>();
    match ours.and_then(Option::take) {
        Some(Body(ours)) => ours,
        None => body.map(axum::body::Body::new).unwrap_or_default(),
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
