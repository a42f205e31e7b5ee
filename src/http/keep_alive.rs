//! Decides whether a connection stays open after a response, and tells the client if it does not.
//!
//! A web server closes a connection whose request body was not read, and a client that was not told
//! then loses its next request. So the remainder of a body is discarded before the response is
//! sent. A node that is shutting down or does not serve closes each connection, since a load
//! balancer may move only new ones.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use crate::Node;
use axum::body::Body;
use axum::http::header::{CONNECTION, EXPECT};
use axum::http::{HeaderValue, Request, Response, StatusCode, Version};
use bytes::Bytes;
use futures_util::StreamExt;
use http_body::{Body as _, Frame, SizeHint};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// How much of an unread body is discarded, and for how long. Then the connection is closed.
const DISCARD_MAX: usize = 32 << 20;
const DISCARD_TIME_MAX: Duration = Duration::from_secs(5);

/// An extension on each request whose unread body an outer [`respond`] will discard.
#[derive(Clone, Copy)]
struct DiscardedOutside;

/// Answers a request with `respond`, and leaves its connection usable or announces its end.
///
/// Calls may nest, as when the HTTP server runs the API. Only the outermost one discards, so the
/// limits apply once. Each checks its own `node`, since the outer one may have none.
pub(crate) async fn respond<F, B>(
    node: Option<&Node>,
    mut request: Request<Body>,
    respond: impl FnOnce(Request<Body>) -> F,
) -> Response<B>
where
    F: Future<Output = Response<B>>,
{
    let version = request.version();
    if version > Version::HTTP_11 {
        return respond(request).await;
    }
    let (is_withheld, mut unread) = (request.headers().contains_key(EXPECT), None);
    let has_body = !request.body().is_end_stream();
    let discards = has_body && request.extensions_mut().insert(DiscardedOutside).is_none();
    let request = request.map(|body| {
        if !discards {
            return body;
        }
        let (back, receiver) = oneshot::channel();
        unread = Some(receiver);
        Body::new(LentBody {
            body,
            is_withheld,
            back: Some(back),
        })
    });
    let mut response = respond(request).await;
    let status = response.status();
    let is_usable = match unread.and_then(|mut receiver| receiver.try_recv().ok()) {
        None => true,
        Some(Some(body)) if status != StatusCode::REQUEST_TIMEOUT => discard(body).await,
        Some(_) => false,
    };
    let is_refused = status == StatusCode::SERVICE_UNAVAILABLE;
    let sends_away = |node: &Node| node.is_draining() || is_refused && !node.is_ready();
    if (!is_usable || node.is_some_and(sends_away)) && !status.is_informational() {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(CONNECTION, close);
        // hyper adds `keep-alive` to a response of HTTP/1.1 for a client of HTTP/1.0.
        *response.version_mut() = version;
    }
    response
}

/// Reads a body to its end within the limits, and returns whether that succeeded.
async fn discard(body: Body) -> bool {
    let (mut pieces, mut bytes) = (body.into_data_stream(), 0);
    let read = async {
        loop {
            match pieces.next().await {
                Some(Ok(piece)) if bytes < DISCARD_MAX => bytes += piece.len(),
                other => return other.is_none(),
            }
        }
    };
    timeout(DISCARD_TIME_MAX, read).await.unwrap_or(false)
}

/// A request body that is handed back if it is dropped before its end.
struct LentBody {
    body: Body,
    /// Whether the client waits for `100 Continue`, which the first read would send.
    is_withheld: bool,
    /// Gets the remainder, or nothing if that is withheld.
    back: Option<oneshot::Sender<Option<Body>>>,
}

impl http_body::Body for LentBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.is_withheld = false;
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        if let Poll::Ready(None) = frame {
            self.back = None;
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for LentBody {
    fn drop(&mut self) {
        if let Some(back) = self.back.take() {
            // This fails if the response was sent meanwhile.
            let _ = back.send((!self.is_withheld).then(|| std::mem::take(&mut self.body)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use futures_util::stream;

    use super::*;

    #[tokio::test]
    async fn nested_calls_discard_no_more_than_one_does() {
        let (piece, read) = (Bytes::from(vec![0; 1 << 20]), Arc::new(AtomicUsize::new(0)));
        let (read_max, counter) = (DISCARD_MAX + piece.len(), read.clone());
        let endless = stream::repeat_with(move || {
            counter.fetch_add(piece.len(), Relaxed);
            Ok::<_, Infallible>(piece.clone())
        });
        let ignore = |request: Request<Body>| {
            drop(request);
            std::future::ready(Response::new(()))
        };
        let request = Request::new(Body::from_stream(endless));
        let response = respond(None, request, |request| respond(None, request, ignore)).await;
        assert_eq!(response.headers()[CONNECTION], "close");
        assert_eq!(read.load(Relaxed), read_max);
    }
}
