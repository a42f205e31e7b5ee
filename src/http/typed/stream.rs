//! The lifetime of a stream in a typed API: the expiry of its grant, and the application's task.

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::{Sleep, sleep};

use super::super::sse::SseFrames;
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
    pub(super) fn apply(self, frames: SseFrames) -> SseFrames {
        // The set aborts its task when it is dropped, also if the client disconnects.
        let task = self.while_open.map(|task| JoinSet::from_iter([task]));
        let expiry = async move {
            self.expiry.await;
            drop(task);
        };
        frames.take_until(expiry).boxed()
    }
}
