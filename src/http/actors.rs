//! The HTTP routes for actors: read, call, cast, delete, list, count, locate, follow as
//! server-sent events, and read the history. The typed API uses the same operations.

use std::sync::Arc;
use std::time::Duration;

use crate::untyped::{self, CallMode, IdComparison, Privilege, UntypedCall};
use crate::{CallError, CallId, Node, NodeName, Version};
use axum::Router;
use axum::body::Body;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{FromRequestParts, Path, Query, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use futures_util::future::try_join_all;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::body::BodyReader;
use super::events::{self, EventView};
use super::exposed::{Address, Exposed, ExposedTypes, StateRead};
use super::idempotency::id_of;
use super::live;
use super::problem::{Problem, answer, json_response};
use super::shares::{ApiLimits, ShareHolder, SharePermit, SharedLimit};
use super::sse::{self, LiveValue, SseFrame, SseFrames};
use crate::untyped::json;

/// With this in place of the key in a path, the query parameter `key` has the key. Clients and
/// gateways rewrite paths that have `.`, `..` or `%2F`, but leave queries alone.
pub(super) const KEY_IN_QUERY: &str = "-";
/// The default and the maximum page size of a listing.
const PAGE: usize = 100;
pub(super) const PAGE_MAX: usize = 1_000;
/// The concurrency limit of listings. Each one is a key scan on all nodes.
const LISTS_MAX: usize = 4;
/// How long a further listing waits for a permit.
const LIST_WAIT_MAX: Duration = Duration::from_secs(5);
/// The limit on the keys in one request to `/places`.
const PLACES_MAX: usize = 256;
/// The pause before a stream repeats a read that has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// How an API checks the calls of its clients.
#[derive(Clone, Copy, Default)]
pub(super) struct CallRules {
    pub(super) is_lenient: bool,
    pub(super) id_comparison: IdComparison,
}

/// Clones share the limits.
#[derive(Clone)]
pub(super) struct ActorsApi {
    pub(super) node: Node,
    pub(super) types: ExposedTypes,
    rules: CallRules,
    redacts: bool,
    pub(super) bodies: Arc<BodyReader>,
    lists: Arc<Semaphore>,
    streams: SharedLimit,
}

type ApiState = State<Arc<ActorsApi>>;

/// An application's routes may add path parameters around ours, so ours are extracted by name.
#[derive(Deserialize)]
struct TypePath {
    server_type: String,
}

/// The actor that a request addresses.
#[derive(Deserialize)]
struct ActorPath {
    server_type: String,
    server_key: String,
}

#[derive(Deserialize)]
struct KeyQuery {
    key: Option<String>,
}

impl<S: Send + Sync> FromRequestParts<S> for ActorPath {
    type Rejection = Problem;

    async fn from_request_parts(request: &mut Parts, state: &S) -> Result<Self, Problem> {
        let mut of: Self = parameters(Path::from_request_parts(request, state).await)?;
        if of.server_key == KEY_IN_QUERY
            && let Some(key) = key_in_query(&request.uri)?
        {
            of.server_key = key;
        }
        Ok(of)
    }
}

#[derive(Deserialize)]
struct ReadQuery {
    #[serde(default)]
    committed: bool,
}

/// Unknown parameters are refused, because a misspelt `prefix` must not select all actors.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ListQuery {
    pub(super) prefix: String,
    /// The hash of a key, as the log has it.
    hash: Option<String>,
    after: String,
    limit: Option<usize>,
    pub(super) here: bool,
    #[serde(rename = "token")]
    _token: String,
}

/// Keys in ascending order.
#[derive(Serialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub(super) struct KeyPage<'a> {
    keys: &'a [String],
    /// The parameter `after` of the next page. Null on the last page.
    next: Option<&'a String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct CountQuery {
    prefix: String,
    #[serde(rename = "token")]
    _token: String,
}

/// Most calls and reads take the [fast path](ActorsApi::respond_if_plain), and skip these routes.
/// So a check for all requests belongs in the guard, not in a layer here.
pub(super) fn routes(actors: Arc<ActorsApi>) -> Router {
    Router::new()
        .route("/servers/{server_type}", get(list))
        .route(
            "/servers/{server_type}/{server_key}",
            get(read).post(call).delete(delete),
        )
        .route("/servers/{server_type}/{server_key}/cast", post(cast))
        .route("/servers/{server_type}/{server_key}/changes", get(changes))
        .route("/servers/{server_type}/{server_key}/events", get(follow))
        .route("/servers/{server_type}/{server_key}/history", get(history))
        .route("/counts/{server_type}", get(count))
        .route("/places/{server_type}", post(places))
        .with_state(actors)
}

impl ActorsApi {
    pub(super) fn new(
        node: &Node,
        types: ExposedTypes,
        limits: &ApiLimits,
        rules: CallRules,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            types,
            rules,
            redacts: false,
            bodies: Arc::new(BodyReader::new(node)),
            lists: Arc::new(Semaphore::new(LISTS_MAX)),
            streams: limits.streams(node),
        })
    }

    /// An API within the same limits that exposes `types`, and redacts each state.
    pub(super) fn redacting(&self, types: ExposedTypes) -> Arc<Self> {
        Arc::new(Self {
            types,
            redacts: true,
            ..self.clone()
        })
    }

    /// The fast path: answers a call or a read whose URI needs no decoding, and returns any other
    /// request. Most requests are of this kind, and the router would take longer than their actor.
    #[expect(
        clippy::result_large_err,
        reason = "a box would cost each other request an allocation"
    )]
    pub(super) async fn respond_if_plain(&self, request: Request) -> Result<Response, Request> {
        let (head, body) = request.into_parts();
        let response = match (&head.method, plain_target(&head.uri)) {
            (&Method::POST, Some(of)) => self.call(of, &head.headers, body).await,
            (&Method::GET, Some(of)) => self.read(of, false).await,
            _ => return Err(Request::from_parts(head, body)),
        };
        Ok(response.into_response())
    }

    pub(super) async fn read(
        &self,
        (kind, key): (&str, &str),
        is_committed: bool,
    ) -> Result<Response, Problem> {
        let exposed = self.exposed(kind, None)?;
        let _memory = self.admit_state_read().await?;
        let read = match is_committed {
            true => StateRead::Committed,
            false => StateRead::Queued,
        };
        let state = exposed.state(self.at(key, None), read).await?;
        Ok(json_response(state.ok_or_else(|| no_actor(kind, key))?))
    }

    async fn call(
        &self,
        (kind, key): (&str, &str),
        headers: &HeaderMap,
        body: Body,
    ) -> Result<Response, Problem> {
        let id = id_of(headers)?;
        let exposed = self.exposed(kind, id)?;
        let (call, mut memory) = self.bodies.read(headers, body).await?;
        let reply = exposed.call(
            self.at(key, id),
            UntypedCall::Value(call),
            Privilege::Client,
        )?;
        memory.release_values();
        let reply = json::of_packed(reply.await?.packed()?);
        Ok(answer(&reply.map_err(CallError::unreadable_answer)?))
    }

    pub(super) async fn delete(
        &self,
        (kind, key): (&str, &str),
        id: Option<CallId>,
        by: Privilege,
    ) -> Result<Response, Problem> {
        // A client that has used this id for a call must not get the reply of that call.
        let id = id.map(|id| CallId::from(("delete", id)));
        match self.exposed(kind, id)?.delete(self.at(key, id), by).await? {
            true => Ok(StatusCode::NO_CONTENT.into_response()),
            false => Err(no_actor(kind, key)),
        }
    }

    pub(super) async fn list(&self, kind: &str, wanted: &ListQuery) -> Result<Response, Problem> {
        let exposed = self.exposed(kind, None)?;
        let limit = wanted.limit.unwrap_or(PAGE);
        if !(1..=PAGE_MAX).contains(&limit) {
            return Err(Problem::bad(format_args!(
                "the limit must be 1 to {PAGE_MAX}"
            )));
        }
        // Fetch one extra name to detect whether there is a next page.
        let listed = self.with_list_permit(async {
            let names = exposed.names(&self.node, &wanted.prefix);
            if let Some(hash) = &wanted.hash {
                return Ok(names.with_hash(hash).await?);
            }
            if !wanted.here {
                return Ok(names.page(&wanted.after, limit + 1).await?);
            }
            let local = exposed.local(&self.node).await?.into_iter();
            let keys = local.filter(|key| key.starts_with(&wanted.prefix) && *key > wanted.after);
            Ok(keys.take(limit + 1).collect())
        });
        let listed: Vec<String> = listed.await?;
        let keys = &listed[..limit.min(listed.len())];
        let next = keys.last().filter(|_| listed.len() > limit);
        Ok(answer(&KeyPage { keys, next }))
    }

    /// Opens a stream of the actor's states.
    pub(super) async fn changes(
        self: &Arc<Self>,
        (kind, key): (&str, &str),
        permit: SharePermit,
    ) -> Result<SseFrames, Problem> {
        // Read once first, so that a bad name or a node that does not serve gets an error status. A
        // stream cannot change its status later.
        let exposed = self.exposed(kind, None)?;
        let _memory = self.admit_state_read().await?;
        exposed.state(self.at(key, None), StateRead::Queued).await?;
        let follower = Follower {
            actors: Arc::clone(self),
            of: ActorPath {
                server_type: kind.to_owned(),
                server_key: key.to_owned(),
            },
            seen: None,
        };
        let states = stream::unfold(follower, async |mut it| Some((it.next().await?, it)));
        let frames = live::changes_in(states.map(SseFrame::Value).boxed());
        Ok(sse::while_serving(&self.node, None, frames, permit))
    }

    /// The permit for a stream of any kind. An actor has no share, since its streams share a read.
    pub(super) fn stream_permit(
        &self,
        caller: Option<ShareHolder>,
    ) -> Result<SharePermit, Problem> {
        let permit = self.streams.try_acquire(None, caller);
        permit.ok_or_else(|| {
            Problem::busy("streams in all or of one caller (--http-streams, streams_max)")
        })
    }

    pub(super) fn at<'a>(&'a self, key: &'a str, id: Option<CallId>) -> Address<'a> {
        let mut mode = CallMode::empty();
        mode.set(CallMode::LENIENT, self.rules.is_lenient);
        Address {
            node: &self.node,
            key,
            id,
            caller: None,
            mode,
            id_comparison: self.rules.id_comparison,
            redacts: self.redacts,
        }
    }

    /// The type of this name, for a request with that id.
    fn exposed(&self, kind: &str, id: Option<CallId>) -> Result<&dyn Exposed, Problem> {
        match self.types.get(kind) {
            Err(_) if self.node.lacks_type_of_peer(kind) => Err(Problem::of_other_release(id)),
            found => found,
        }
    }

    /// Refuses an unknown query parameter, since one such as `dry_run` must not be ignored. Each
    /// route may have `key` and `token`, besides its `own` parameters.
    pub(super) fn check_query(&self, uri: &Uri, own: &[&str]) -> Result<(), Problem> {
        if self.rules.is_lenient || uri.query().is_none() {
            return Ok(());
        }
        let Query(pairs) =
            Query::<Vec<(String, String)>>::try_from_uri(uri).map_err(Problem::bad)?;
        let known = [own, &["key", "token"]].concat();
        match pairs
            .iter()
            .find(|(name, _)| !known.contains(&name.as_str()))
        {
            Some((name, _)) => Err(Problem::bad(format_args!(
                "the query parameter '{name:.100}' is unknown; this route has only {}",
                known.join(", ")
            ))),
            None => Ok(()),
        }
    }

    /// Whether the query of a request for a state asks for a committed one.
    pub(super) fn wants_committed(&self, uri: &Uri) -> Result<bool, Problem> {
        self.check_query(uri, &["committed"])?;
        let Query(ReadQuery { committed }) = Query::try_from_uri(uri).map_err(Problem::bad)?;
        Ok(committed)
    }

    async fn admit_state_read(&self) -> Result<impl Send + use<>, Problem> {
        let memory = self.node.admit_state_read().await;
        memory.map_err(|_| {
            Problem::busy("reads of large states for the memory budget (--memory-max)")
        })
    }

    /// Runs a listing within the concurrency limit.
    async fn with_list_permit<T>(
        &self,
        list: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        let turn = timeout(LIST_WAIT_MAX, self.lists.acquire()).await;
        let _turn = turn.map_err(|_| Problem::busy("listings in progress"))?;
        list.await
    }
}

async fn read(State(s): ApiState, of: ActorPath, uri: Uri) -> Result<Response, Problem> {
    s.exposed(&of.server_type, None)?;
    let committed = s.wants_committed(&uri)?;
    s.read((&of.server_type, &of.server_key), committed).await
}

async fn call(
    State(s): ApiState,
    of: ActorPath,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    s.check_query(&uri, &[])?;
    s.call((&of.server_type, &of.server_key), &headers, body)
        .await
}

async fn cast(
    State(s): ApiState,
    of: ActorPath,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, Problem> {
    s.check_query(&uri, &[])?;
    let id = id_of(&headers)?;
    let exposed = s.exposed(&of.server_type, id)?;
    let (call, _memory) = s.bodies.read(&headers, body).await?;
    exposed.cast(s.at(&of.server_key, id), call)?;
    Ok(StatusCode::ACCEPTED)
}

async fn delete(
    State(s): ApiState,
    of: ActorPath,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    s.check_query(&uri, &[])?;
    let id = id_of(&headers)?;
    s.delete((&of.server_type, &of.server_key), id, Privilege::Client)
        .await
}

async fn list(
    State(s): ApiState,
    path: Result<Path<TypePath>, PathRejection>,
    query: Result<Query<ListQuery>, QueryRejection>,
) -> Result<Response, Problem> {
    let kind = parameters(path)?.server_type;
    s.exposed(&kind, None)?; // an unknown type is the first error
    s.list(&kind, &query.map_err(Problem::bad)?.0).await
}

async fn count(
    State(s): ApiState,
    path: Result<Path<TypePath>, PathRejection>,
    query: Result<Query<CountQuery>, QueryRejection>,
) -> Result<Response, Problem> {
    let exposed = s.exposed(&parameters(path)?.server_type, None)?;
    let names = exposed.names(&s.node, &query.map_err(Problem::bad)?.prefix);
    let count = s
        .with_list_permit(async { Ok(names.count().await?) })
        .await?;
    Ok(answer(&json!({ "count": count })))
}

async fn places(
    State(s): ApiState,
    path: Result<Path<TypePath>, PathRejection>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let exposed = s.exposed(&parameters(path)?.server_type, None)?;
    let (keys, _memory) = s.bodies.read(&headers, body).await?;
    let keys: Vec<String> = untyped::convert(&keys)
        .map_err(|why| Problem::bad(format_args!("the body is not an array of keys: {why}")))?;
    if keys.len() > PLACES_MAX {
        return Err(Problem::bad(format_args!(
            "ask for {PLACES_MAX} keys at most"
        )));
    }
    let found = try_join_all(keys.iter().map(|key| exposed.whereis(s.at(key, None)))).await?;
    let places = found.iter().map(|found| {
        found.as_ref().map(|at| {
            let keepers = Vec::from_iter(at.keepers.iter().map(NodeName::as_str));
            let owner = at.node.as_ref().map(NodeName::as_str);
            json!({ "owner": owner, "keepers": keepers, "version": at.version })
        })
    });
    Ok(answer(&Vec::from_iter(places)))
}

async fn changes(State(s): ApiState, of: ActorPath) -> Result<Response, Problem> {
    let frames = s.changes((&of.server_type, &of.server_key), s.stream_permit(None)?);
    Ok(sse::respond(frames.await?))
}

async fn follow(State(s): ApiState, of: ActorPath, request: Parts) -> Result<Response, Problem> {
    let permit = s.stream_permit(None)?;
    let exposed = s.exposed(&of.server_type, None)?;
    let events = exposed.events(s.at(&of.server_key, None));
    let frames = events::follow(&s.node, events, EventView::all(), &request, permit);
    Ok(sse::respond(frames.await?))
}

async fn history(State(s): ApiState, of: ActorPath, uri: Uri) -> Result<Response, Problem> {
    let exposed = s.exposed(&of.server_type, None)?;
    let events = exposed.events(s.at(&of.server_key, None));
    events::page(events, EventView::all(), &uri).await
}

/// One stream of changes.
struct Follower {
    actors: Arc<ActorsApi>,
    of: ActorPath,
    /// The version of the last state.
    seen: Option<Version>,
}

impl Follower {
    /// The next state. None ends the stream: the node is leaving, or cannot read the state. The
    /// client's next request gets the reason.
    async fn next(&mut self) -> Option<LiveValue> {
        let exposed = self.actors.types.get(&self.of.server_type).ok()?;
        let at = self.actors.at(&self.of.server_key, None);
        loop {
            let version = exposed
                .changed(at, self.seen.unwrap_or_default())
                .await
                .ok()?;
            let Ok(_memory) = self.actors.node.admit_state_read().await else {
                continue;
            };
            let needed = self.seen.and(Some(version));
            match exposed.state(at, StateRead::Shared(needed)).await {
                Ok(state) => {
                    self.seen = Some(version);
                    let name = if state.is_some() { "state" } else { "absent" };
                    let json = state.unwrap_or_else(|| "null".to_owned());
                    return Some(LiveValue {
                        name,
                        json,
                        version,
                    });
                }
                // The actor may be failing over.
                Err(error) if error.is_temporary() && self.seen.is_some() => {
                    sleep(RETRY_PAUSE).await
                }
                Err(_) => return None,
            }
        }
    }
}

/// The type and the key in `/servers/TYPE/KEY`, if the URI has no query and no escapes.
fn plain_target(uri: &Uri) -> Option<(&str, &str)> {
    let (kind, key) = uri.path().strip_prefix("/servers/")?.split_once('/')?;
    let is_plain = |it: &str| !it.is_empty() && !it.bytes().any(|byte| b"/%".contains(&byte));
    (is_plain(kind) && is_plain(key) && uri.query().is_none()).then_some((kind, key))
}

/// The query parameter `key`.
pub(super) fn key_in_query(uri: &Uri) -> Result<Option<String>, Problem> {
    let Query(KeyQuery { key }) = Query::try_from_uri(uri).map_err(Problem::bad)?;
    // The query's parser replaces invalid UTF-8, which would merge different keys.
    let query = uri.query().unwrap_or_default().to_uppercase();
    let replaced = key
        .as_ref()
        .map_or(0, |key| key.matches('\u{fffd}').count());
    match replaced > query.matches("%EF%BF%BD").count() {
        true => Err(not_utf8()),
        false => Ok(key),
    }
}

fn parameters<T>(path: Result<Path<T>, PathRejection>) -> Result<T, Problem> {
    Ok(path.map_err(|_| not_utf8())?.0)
}

pub(super) fn not_utf8() -> Problem {
    Problem::bad("type and key must be UTF-8, with %XX for special characters")
}

fn no_actor(kind: &str, key: &str) -> Problem {
    let detail = format!("there is no {kind} '{key}' yet");
    Problem::new(StatusCode::NOT_FOUND, "no_server", detail)
}
