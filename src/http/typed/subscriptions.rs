//! Many streams on one connection. `TypedApi::expose_subscriptions` documents the request and its
//! events.
//!
//! Each subscription is opened like the `GET` of its own stream, and runs in a task of its own. So
//! it holds at most one frame. If the client stops reading, each task still finishes the step that
//! it has begun, and returns the permits of that step.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::Response;
use axum::response::sse::Event;
use futures_util::{StreamExt, stream};
use rmpv::Value;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::super::body;
use super::super::guard::Admitted;
use super::super::problem::{EVENT_STREAM, Problem};
use super::super::sse::{self, SseFrame, SseFrames};

const PATH: &str = "/-/subscriptions";

/// The limits of one request. Its body is read before anybody is authorized.
pub(super) const SUBSCRIPTIONS_MAX: usize = 256;
pub(super) const SUBSCRIPTIONS_BYTES_MAX: usize = 64 * 1024;

/// How many subscriptions of one request are authorized at once, and how long a further one waits.
const TURNS: usize = 8;
const TURN_WAIT_MAX: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WantedSubscription {
    /// The path and the query of the stream, below the path of the API.
    path: String,
    arguments: Option<Box<RawValue>>,
}

/// A subscription whose turn for the authorization has come.
pub(super) struct UngrantedSubscription {
    arguments: Option<Box<RawValue>>,
    _turn: OwnedSemaphorePermit,
    granted: mpsc::Sender<Option<Admitted>>,
}

impl UngrantedSubscription {
    /// Ends the turn, and returns the arguments of the read.
    pub(super) fn grant(self, admitted: Option<Admitted>) -> Result<Option<Value>, Problem> {
        // Only the first grant counts.
        let _ = self.granted.try_send(admitted);
        let arguments = self.arguments.map(|json| body::parse(json.get()));
        arguments.transpose()
    }
}

pub(super) fn is_requested_by(request: &Parts) -> bool {
    request.method == Method::POST && request.uri.path() == PATH
}

pub(super) fn not_exposed() -> Problem {
    let detail = "this API has no subscriptions; add them with TypedApi::expose_subscriptions";
    Problem::new(StatusCode::NOT_FOUND, "no_route", detail)
}

/// Responds with the events of all subscriptions in the body, once one of them is granted, or none
/// can be. `open` gets the `GET` of each.
pub(super) async fn respond<F>(
    request: &Arc<Parts>,
    body: Body,
    open: impl Fn(Parts, UngrantedSubscription) -> F + Clone + Send + 'static,
) -> Result<(Response, Option<Admitted>), Problem>
where
    F: Future<Output = Result<SseFrames, Problem>> + Send,
{
    let json = body::read_small(&request.headers, body, SUBSCRIPTIONS_BYTES_MAX).await?;
    let turns = Arc::new(Semaphore::new(TURNS));
    let (granted, mut grants) = mpsc::channel(1);
    let (sender, events) = mpsc::channel(1);
    let mut tasks = JoinSet::new();
    for (index, wanted) in parse(&json)?.into_iter().enumerate() {
        let (request, turns) = (Arc::clone(request), Arc::clone(&turns));
        let (granted, open) = (granted.clone(), open.clone());
        let opened = async move {
            let Ok(Ok(turn)) = timeout(TURN_WAIT_MAX, turns.acquire_owned()).await else {
                return Err(Problem::busy("slow authorizations for one request").concealed());
            };
            let subscription = UngrantedSubscription {
                arguments: wanted.arguments,
                _turn: turn,
                granted,
            };
            open(request_for(&wanted.path, request)?, subscription).await
        };
        // The box frees the memory of the opening before the stream begins.
        tasks.spawn(relay(index, Box::pin(opened), sender.clone()));
    }
    drop((granted, sender));
    let admitted = grants.recv().await.flatten();
    // The set aborts the tasks when the client disconnects.
    let events = stream::unfold((events, tasks), async |(mut events, tasks)| {
        Some((events.recv().await?, (events, tasks)))
    });
    Ok((sse::respond_with_events(events), admitted))
}

fn parse(json: &str) -> Result<Vec<WantedSubscription>, Problem> {
    let wanted: Vec<_> = serde_json::from_str(json).map_err(|why| {
        let shape = r#"[{"path": "/TYPE/KEY/METHOD", "arguments": {}}]"#;
        Problem::bad(format_args!("the body must be like {shape}: {why}"))
    })?;
    if wanted.len() > SUBSCRIPTIONS_MAX {
        let detail = format!("ask for at most {SUBSCRIPTIONS_MAX} subscriptions in one request");
        let status = StatusCode::PAYLOAD_TOO_LARGE;
        return Err(Problem::new(status, "too_large", detail));
    }
    Ok(wanted)
}

/// The request that would open this stream alone. An authorization function sees no difference.
fn request_for(path: &str, shared: Arc<Parts>) -> Result<Parts, Problem> {
    let mut request = Arc::unwrap_or_clone(shared);
    let uri = path.parse().ok().filter(|_| path.starts_with('/'));
    request.uri = uri.ok_or_else(|| {
        Problem::bad("a path must begin with '/', and have %XX for special characters")
    })?;
    request.method = Method::GET;
    let headers = &mut request.headers;
    headers.insert(ACCEPT, HeaderValue::from_static(EVENT_STREAM));
    headers.remove(CONTENT_LENGTH);
    headers.remove(CONTENT_TYPE);
    headers.remove("last-event-id");
    Ok(request)
}

/// Sends the events of one subscription, and then its `end`.
async fn relay(
    index: usize,
    opened: impl Future<Output = Result<SseFrames, Problem>>,
    sender: mpsc::Sender<Event>,
) {
    let failed = |problem: Problem| stream::iter([SseFrame::Problem(problem.to_json())]).boxed();
    let mut frames = opened.await.unwrap_or_else(failed);
    while let Some(frame) = frames.next().await {
        if let Some(event) = frame.into_shared_event(index)
            && sender.send(event).await.is_err()
        {
            return;
        }
    }
    drop(frames);
    let end = sse::shared_event(index, "end").data("null");
    let _ = sender.send(end).await;
}
