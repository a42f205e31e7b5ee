//! The history of an actor over HTTP: a page as JSON, and the live stream as server-sent events.

use std::convert::identity;
use std::time::UNIX_EPOCH;

use crate::{Event, Events, HistoryError, Node, Position};
use axum::extract::Query;
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::boxed::Body;
use super::problem::{self, Problem, answer};
use super::sse::{self, SseFrame, SseFrames};
use crate::untyped::json;

/// The default and the maximum number of events in a page.
const EVENTS: usize = 100;
pub(super) const EVENTS_MAX: usize = 1_000;

/// After so many hidden events in a row, the client gets their position. Otherwise it would resume
/// before all of them.
const HIDDEN_MAX: usize = 100;

/// Unknown parameters are refused, because a misspelt `after` would select other events.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PageQuery {
    after: Option<Position>,
    until: Option<Position>,
    limit: Option<usize>,
    #[serde(rename = "key")]
    _key: String,
    #[serde(rename = "token")]
    _token: String,
}

/// An application's route may have further parameters.
#[derive(Deserialize)]
struct StreamQuery {
    after: Option<Position>,
    last: Option<usize>,
    /// The common polyfill of `EventSource` sends this in place of the header.
    #[serde(default, rename = "lastEventId")]
    last_event_id: String,
}

/// An event, with its place in the history.
#[derive(Serialize)]
#[cfg_attr(
    feature = "openapi",
    derive(schemars::JsonSchema),
    schemars(rename = "{E}Entry")
)]
pub(super) struct JsonEvent<E> {
    /// Its position, which no other event ever has.
    #[cfg_attr(feature = "openapi", schemars(with = "String"))]
    id: Position,
    /// Its number in the history of its actor, from 1.
    number: u64,
    /// When it was emitted, in milliseconds since 1970.
    time_ms: u64,
    event: E,
}

/// A page of a history.
#[derive(Serialize)]
#[cfg_attr(
    feature = "openapi",
    derive(schemars::JsonSchema),
    schemars(rename = "{E}Page")
)]
pub(super) struct JsonPage<E> {
    /// The events, oldest first.
    events: Vec<JsonEvent<E>>,
    /// The id before the page: the parameter `until` of the previous one.
    #[cfg_attr(feature = "openapi", schemars(with = "String"))]
    start: Position,
    /// The last id of the page: the parameter `after` of the next one.
    #[cfg_attr(feature = "openapi", schemars(with = "String"))]
    end: Position,
}

/// The JSON of an event's value. None if the reader may not see the event.
type ShownValue = Option<Result<Box<RawValue>, String>>;

/// What one reader sees of a history.
pub(super) struct EventView<E> {
    show: Box<dyn Fn(E) -> ShownValue + Send + Sync>,
    /// Adapts the problem that ends a stream.
    problem: fn(Problem) -> Problem,
}

impl<E: Serialize> EventView<E> {
    /// Every event, in the JSON of an export.
    pub(super) fn all() -> Self {
        Self {
            show: Box::new(|event| Some(json::of_value(&event).and_then(|it| raw(&it)))),
            problem: identity,
        }
    }

    /// The events that `map` returns, in the JSON of serde, for a user of the application.
    pub(super) fn mapped<V: Serialize>(
        map: impl Fn(E) -> Option<V> + Send + Sync + 'static,
    ) -> Self {
        Self {
            show: Box::new(move |event| map(event).map(|it| raw(&it))),
            problem: Problem::concealed,
        }
    }

    fn of(&self, event: Event<E>) -> Result<Option<JsonEvent<Box<RawValue>>>, HistoryError> {
        let since_1970 = event.time.duration_since(UNIX_EPOCH).unwrap_or_default();
        let position = event.position;
        let unreadable = |reason| HistoryError::Unreadable { position, reason };
        let shown = (self.show)(event.value).transpose().map_err(unreadable)?;
        Ok(shown.map(|event| JsonEvent {
            id: position,
            number: position.number(),
            time_ms: since_1970.as_millis() as u64,
            event,
        }))
    }
}

fn raw(value: &impl Serialize) -> Result<Box<RawValue>, String> {
    to_raw_value(value).map_err(|error| error.to_string())
}

/// Answers a request to one of your own routes with an actor's events, as server-sent events. The
/// stream is [that of the HTTP API](crate::guide::events#over-http): a browser's
/// `EventSource` resumes it on any node.
///
/// The route decides who may read which actor. The stream ends when `node` stops serving.
///
/// ```
/// use axum::extract::{Path, State};
/// use axum::http::request::Parts;
/// use axum::response::IntoResponse;
/// # use statekeeper::{History, Node};
///
/// async fn lines<Room: History>(
///     State(node): State<Node>,
///     Path(room): Path<String>,
///     request: Parts,
/// ) -> impl IntoResponse {
///     let events = node.actor::<Room>(&room).events();
///     statekeeper::http::event_stream(&node, events, &request).await
/// }
/// ```
#[doc(alias = "SSE", alias = "EventSource")]
pub async fn event_stream<E>(
    node: &Node,
    events: Events<E>,
    request: &Parts,
) -> axum::http::Response<Body>
where
    E: Serialize + DeserializeOwned + Send + 'static,
{
    stream_for_route(node, events, EventView::all(), request).await
}

/// Like [`event_stream`], for a reader who may not see everything. `map` returns what the stream
/// has in the place of an event, or None to leave the event out. The values have the JSON of serde,
/// and problems have no internal details, as in the [typed API](crate::guide::typed_api).
#[doc(alias = "filter")]
pub async fn mapped_event_stream<E, V: Serialize>(
    node: &Node,
    events: Events<E>,
    request: &Parts,
    map: impl Fn(E) -> Option<V> + Send + Sync + 'static,
) -> axum::http::Response<Body>
where
    E: Serialize + DeserializeOwned + Send + 'static,
{
    stream_for_route(node, events, EventView::mapped(map), request).await
}

async fn stream_for_route<E: Serialize + DeserializeOwned + Send + 'static>(
    node: &Node,
    events: Events<E>,
    view: EventView<E>,
    request: &Parts,
) -> axum::http::Response<Body> {
    let adapted = view.problem;
    let frames = follow(node, events, view, request, ()).await;
    let mut response = frames.map(sse::respond).map_err(adapted).into_response();
    if problem::accepts_events(&request.headers) {
        response = problem::for_event_source(response).await;
    }
    response.map(Body::new)
}

/// Responds with a page.
pub(super) async fn page<E: Serialize + DeserializeOwned + Send + 'static>(
    events: Events<E>,
    view: EventView<E>,
    uri: &Uri,
) -> Result<Response, Problem> {
    let Query::<PageQuery>(wanted) = Query::try_from_uri(uri).map_err(Problem::bad)?;
    let limit = checked("limit", wanted.limit.unwrap_or(EVENTS))?;
    let page = match (wanted.after, wanted.until) {
        (Some(_), Some(_)) => return Err(Problem::bad("give 'after' or 'until', not both")),
        (Some(position), None) => events.after(position, limit).await?,
        (None, Some(position)) => events.until(position, limit).await?,
        (None, None) => events.last(limit).await?,
    };
    let events = page
        .events
        .into_iter()
        .filter_map(|it| view.of(it).transpose());
    Ok(answer(&JsonPage {
        events: events.collect::<Result<_, _>>()?,
        start: page.start,
        end: page.end,
    }))
}

/// Opens a stream, which holds `permit` until it ends.
pub(super) async fn follow<E>(
    node: &Node,
    events: Events<E>,
    view: EventView<E>,
    request: &Parts,
    permit: impl Send + 'static,
) -> Result<SseFrames, Problem>
where
    E: Serialize + DeserializeOwned + Send + 'static,
{
    let Query::<StreamQuery>(wanted) = Query::try_from_uri(&request.uri).map_err(Problem::bad)?;
    let last = wanted.last.map(|it| checked("last", it)).transpose()?;
    let header = request.headers.get("last-event-id");
    let header = header.map_or(&[][..], |it| it.as_bytes());
    let mut resumed = [header, wanted.last_event_id.as_bytes()].into_iter();
    let resumed = resumed.find(|it| !it.is_empty()).map(|it| {
        let parsed = String::from_utf8_lossy(it).parse::<Position>();
        parsed.map_err(|why| Problem::bad(format_args!("Last-Event-ID: {why}")))
    });
    // Always read once, so that a bad key or a node that does not serve gets an error status.
    let known = resumed.transpose()?.or(wanted.after);
    let first = beginning(&events, last.filter(|_| known.is_none())).await?;
    let start = known.unwrap_or(first);
    let relay = EventRelay {
        live: events.stream(start),
        events,
        view,
        last,
    };
    // A client that reconnects before its first event must resume here too.
    let opening = Some(SseFrame::Start(start));
    let frames = stream::unfold(relay, async |mut relay| Some((relay.next().await?, relay)));
    Ok(sse::while_serving(node, opening, frames, permit))
}

/// Turns a live stream into frames, and resumes it after each gap or unreadable event.
struct EventRelay<E> {
    events: Events<E>,
    live: BoxStream<'static, Result<Event<E>, HistoryError>>,
    view: EventView<E>,
    /// How many past events the client wants, if not all.
    last: Option<usize>,
}

impl<E: Serialize + DeserializeOwned + Send + 'static> EventRelay<E> {
    async fn next(&mut self) -> Option<SseFrame> {
        let mut hidden = 0;
        let next = loop {
            let event = self.live.next().await?;
            let position = event.as_ref().map(|it| it.position).ok();
            hidden += 1;
            match (event.and_then(|it| self.view.of(it)).transpose(), position) {
                (Some(next), _) => break next,
                (None, Some(at)) if hidden == HIDDEN_MAX => {
                    return Some(SseFrame::Jump("skipped", at));
                }
                (None, _) => {}
            }
        };
        let (name, resume) = match next {
            Ok(event) => return Some(SseFrame::Entry(event.id, json::line(&event).ok()?)),
            Err(HistoryError::Dropped { resume }) => ("dropped", resume),
            Err(HistoryError::Unreadable { position, .. }) => ("unreadable", position),
            Err(HistoryError::Diverged) => {
                ("reset", beginning(&self.events, self.last).await.ok()?)
            }
            Err(error) => {
                self.live = stream::empty().boxed();
                let problem = (self.view.problem)(error.into());
                return Some(SseFrame::Problem(problem.to_json()));
            }
        };
        self.live = self.events.stream(resume);
        Some(SseFrame::Jump(name, resume))
    }
}

/// Where a client without a position begins.
async fn beginning<E>(events: &Events<E>, last: Option<usize>) -> Result<Position, HistoryError>
where
    E: DeserializeOwned + Send + 'static,
{
    let page = events.positions().last(last.unwrap_or(0)).await?;
    Ok(last.map_or(Position::START, |_| page.start))
}

fn checked(name: &str, count: usize) -> Result<usize, Problem> {
    match count <= EVENTS_MAX {
        true => Ok(count),
        false => Err(Problem::bad(format_args!(
            "'{name}' must be 0 to {EVENTS_MAX}"
        ))),
    }
}

impl From<HistoryError> for Problem {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Call(error) => error.into(),
            HistoryError::Dropped { resume } => {
                Self::new(StatusCode::GONE, "dropped", error).resume_after(resume)
            }
            HistoryError::Diverged => Self::new(StatusCode::GONE, "diverged", error),
            _ => Self::new(StatusCode::INTERNAL_SERVER_ERROR, "unreadable", error),
        }
    }
}
