//! The lifetime of a stream in a typed API: the expiry of its grant, and the application's task.

use axum::body::Body;
use axum::response::Response;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::{Sleep, sleep};

use super::access::Grant;

/// The expiry of one stream, and the application's task that runs while the stream is open.
pub(super) struct StreamLifetime {
    expiry: Sleep,
    while_open: Option<BoxFuture<'static, ()>>,
}

impl StreamLifetime {
    /// Begins the time of the grant.
    pub(super) fn begin(grant: &mut Grant) -> Self {
        Self {
            expiry: sleep(grant.stream_time),
            while_open: grant
                .while_open
                .take()
                .and_then(|task| task.into_inner().ok()),
        }
    }

    /// Runs the task as long as this stream is open, and ends the stream when the grant expires.
    /// Each frame is a whole event, so none is cut.
    pub(super) fn apply(self, stream: Response) -> Response {
        // The set aborts its task when it is dropped, also if the client disconnects.
        let task = self.while_open.map(|task| JoinSet::from_iter([task]));
        let expiry = async move {
            self.expiry.await;
            drop(task);
        };
        stream.map(|body| Body::from_stream(body.into_data_stream().take_until(expiry)))
    }
}
