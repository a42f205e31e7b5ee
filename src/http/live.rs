//! The server-sent events of a followed state or read. A stream reads only after its client has
//! consumed the previous event, so nothing queues up for a slow client.

use std::future::ready;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use crate::Node;
use axum::response::Response;
use axum::response::sse::Event;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use tokio::time::sleep;

use super::events;
use super::shares::SharePermit;

/// The minimum interval between two events of a stream. Changes within it are coalesced into one
/// event.
const EVENT_PAUSE: Duration = Duration::from_millis(20);

/// The name and the data of an event.
pub(super) type LiveValue = (&'static str, String);

/// Responds with `opening`, and then with each value that differs from the one before it.
pub(super) fn respond(
    node: &Node,
    opening: Option<Event>,
    values: BoxStream<'static, LiveValue>,
    permit: SharePermit,
) -> Response {
    let hasher = RandomState::new();
    // A value may be large, and there may be many streams.
    let mut last_hash = None;
    let frames = paced(values).filter_map(move |(name, data)| {
        let hash = hasher.hash_one((name, &data));
        let is_new = last_hash.replace(hash) != Some(hash);
        ready(is_new.then(|| Event::default().event(name).data(data)))
    });
    events::respond(node, opening, frames, permit)
}

fn paced(values: BoxStream<'static, LiveValue>) -> impl Stream<Item = LiveValue> {
    stream::unfold((values, true), |(mut values, is_first)| async move {
        if !is_first {
            sleep(EVENT_PAUSE).await;
        }
        Some((values.next().await?, (values, false)))
    })
}
