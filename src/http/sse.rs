//! The frames of all streams, and their form as server-sent events.

use std::convert::Infallible;
use std::future::ready;
use std::time::Duration;

use crate::{Node, Position, Version};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};

/// After how long a browser reconnects.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

pub(super) type SseFrames = BoxStream<'static, SseFrame>;

/// A followed state or read, which includes all changes up to `version`.
pub(super) struct LiveValue {
    pub(super) name: &'static str,
    pub(super) json: String,
    pub(super) version: Version,
}

/// What a stream tells its client.
pub(super) enum SseFrame {
    /// A followed read has begun.
    Opening,
    Value(LiveValue),
    /// The last value still holds in this version.
    Unchanged(Version),
    /// The events after this position follow.
    Start(Position),
    /// An event of a history, as JSON.
    Entry(Position, String),
    /// The reader of a history goes on after this position, for the reason of this name.
    Jump(&'static str, Position),
    /// The JSON of the problem that ends the stream.
    Problem(String),
}

impl SseFrame {
    /// The event in a stream of its own, which shows no versions.
    fn into_event(self) -> Option<Event> {
        let at = |position: Position| Event::default().id(position.to_string());
        Some(match self {
            Self::Opening => Event::default().retry(RECONNECT_DELAY),
            Self::Value(value) => Event::default().event(value.name).data(value.json),
            Self::Unchanged(_) => return None,
            // Firefox ignores the id of an event without data.
            Self::Start(position) => {
                (at(position).event("start").retry(RECONNECT_DELAY)).data(json_of(position))
            }
            Self::Entry(position, json) => at(position).data(json),
            Self::Jump(name, position) => at(position).event(name).data(json_of(position)),
            Self::Problem(json) => Event::default().event("problem").data(json),
        })
    }

    /// The event of the subscription with this index, in a stream that several share.
    pub(super) fn into_shared_event(self, index: usize) -> Option<Event> {
        let (name, id, json) = match self {
            Self::Opening => return None,
            Self::Value(value) => (value.name, version_text(value.version), value.json),
            Self::Unchanged(version) => ("unchanged", version_text(version), "null".to_owned()),
            Self::Start(position) => ("start", position.to_string(), json_of(position)),
            Self::Entry(position, json) => ("message", position.to_string(), json),
            Self::Jump(name, position) => (name, position.to_string(), json_of(position)),
            Self::Problem(json) => return Some(shared_event(index, "problem").data(json)),
        };
        Some(shared_event(index, name).id(id).data(json))
    }
}

/// An event without data for the subscription with this index.
pub(super) fn shared_event(index: usize, name: &str) -> Event {
    Event::default().event(format!("{index}/{name}"))
}

/// A version as a text that sorts like it.
pub(super) fn version_text(version: Version) -> String {
    format!("{:016x}{:016x}", version.generation, version.number)
}

fn json_of(position: Position) -> String {
    format!("\"{position}\"")
}

/// `opening`, and then `frames` until the node stops serving. The stream holds `permit` until it
/// ends.
pub(super) fn while_serving(
    node: &Node,
    opening: Option<SseFrame>,
    frames: impl Stream<Item = SseFrame> + Send + 'static,
    permit: impl Send + 'static,
) -> SseFrames {
    let node = node.clone();
    let has_stopped = async move {
        node.wait_for(|view| !view.status.answers()).await;
        drop(permit);
    };
    Box::pin(stream::iter(opening).chain(frames.take_until(has_stopped)))
}

/// Responds with one stream.
pub(super) fn respond(frames: SseFrames) -> Response {
    respond_with_events(frames.filter_map(|frame| ready(frame.into_event())))
}

pub(super) fn respond_with_events(events: impl Stream<Item = Event> + Send + 'static) -> Response {
    let events = Sse::new(events.map(Ok::<_, Infallible>)).keep_alive(KeepAlive::new());
    // Otherwise nginx would buffer the events.
    ([("x-accel-buffering", "no")], events).into_response()
}
