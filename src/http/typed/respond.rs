//! Answers the requests to a typed API. It authorizes each one before it reads the body, counts the
//! request against a limit, or contacts an actor.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use crate::call::key_privacy::KeyPrivacy;
use crate::untyped::{CallMode, MethodRequest, Privilege, UntypedCall};
use crate::{CallError, CallId, Node};
use axum::body::Body;
use axum::extract::{Query, Request};
use axum::http::header::{ACCESS_CONTROL_EXPOSE_HEADERS, WWW_AUTHENTICATE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use percent_encoding::percent_decode_str;
use rmpv::Value;
use tokio::time::timeout;

use super::super::actors::{ActorsApi, KEY_IN_QUERY, key_in_query};
use super::super::exposed::Address;
use super::super::guard::{self, Admitted, RequestLimits};
use super::super::idempotency::{anonymous_key_reused, id_of};
use super::super::live;
use super::super::log::{LoggedRoute, log_failure, log_limit};
use super::super::problem::{Problem, accepts_with, json_response};
use super::super::service::ApiResponder;
use super::super::shares::SharedLimit;
use super::super::sse::{self, LiveValue, SseFrame, SseFrames};
use super::access::{Access, Action, Denial, Grant};
use super::interface::ErasedMethod;
use super::path::{Endpoint, TypeTable, TypedOperation, TypedStream};
use super::stream::StreamLifetime;
use super::subscriptions::{self, UngrantedSubscription};
use super::types::EventRead;

/// How long the authorization function may take.
const AUTHORIZATION_MAX: Duration = Duration::from_secs(10);

/// The response header with a version that includes the call, and how long a response waits for it.
const VERSION_HEADER: &str = "actor-version";
const VERSION_WAIT_MAX: Duration = Duration::from_millis(200);

type Authorizer = Box<dyn Fn(Access) -> BoxFuture<'static, Result<Grant, Denial>> + Send + Sync>;

/// The rule that decides which requests are allowed.
pub(super) enum AccessPolicy {
    Nothing,
    Everything,
    Function(Authorizer),
}

pub(super) struct TypedResponder {
    pub(super) actors: Arc<ActorsApi>,
    pub(super) types: TypeTable,
    pub(super) policy: AccessPolicy,
    /// Replaces the default value of `WWW-Authenticate`.
    pub(super) challenge: Option<HeaderValue>,
    pub(super) is_strict: bool,
    pub(super) has_subscriptions: bool,
    pub(super) limits: RequestLimits,
    /// The limit on the authorization functions that run at once.
    pub(super) authorizations: SharedLimit,
}

impl ApiResponder for Arc<TypedResponder> {
    fn node(&self) -> &Node {
        &self.actors.node
    }

    async fn respond(&self, request: Request) -> Response {
        let (request, body) = request.into_parts();
        let request = Arc::new(request);
        let mut admitted = None;
        let response = async {
            if subscriptions::is_requested_by(&request) {
                if !self.has_subscriptions {
                    return Err(subscriptions::not_exposed());
                }
                let api = Self::clone(self);
                let open = move |request, it| Self::clone(&api).subscribe(request, it);
                let response;
                (response, admitted) =
                    Box::pin(subscriptions::respond(&request, body, open)).await?;
                return Ok(response);
            }
            let endpoint = Endpoint::of(self.node(), &self.types, &request)?;
            let grant = self.authorize(&endpoint, &request).await?;
            let caller = grant.share_holder();
            admitted = self.admitted(&grant);
            let permit = self.limits.permit(Some(endpoint.share_holder()), caller)?;
            let execution = pin!(self.execute(endpoint, grant, &request, body));
            self.limits.run((permit, caller), execution).await
        };
        let response = response
            .await
            .map_err(|problem| problem.concealed_at(&self.logged_route(&request)));
        let mut response = response.into_response();
        if let Some(challenge) = &self.challenge
            && response.status() == StatusCode::UNAUTHORIZED
        {
            response
                .headers_mut()
                .insert(WWW_AUTHENTICATE, challenge.clone());
        }
        guard::protected(response, admitted)
    }
}

impl TypedResponder {
    /// Opens one of the subscriptions of a request.
    async fn subscribe(
        self: Arc<Self>,
        request: Parts,
        subscription: UngrantedSubscription,
    ) -> Result<SseFrames, Problem> {
        let request = Arc::new(request);
        let frames = async {
            let endpoint = Endpoint::of(&self.actors.node, &self.types, &request)?;
            let TypedOperation::Stream(stream) = endpoint.operation else {
                let detail = "a subscription needs the path of a read, of changes or of events";
                return Err(Problem::bad(detail));
            };
            let grant = self.authorize(&endpoint, &request).await?;
            let arguments = subscription.grant(self.admitted(&grant))?;
            let holders = (Some(endpoint.share_holder()), grant.share_holder());
            let _permit = self.limits.permit(holders.0, holders.1)?;
            self.open(endpoint, stream, grant, &request, arguments)
                .await
        };
        let frames = frames.await;
        frames.map_err(|problem| problem.concealed_at(&self.logged_route(&request)))
    }

    /// The route of a request as the log may show it.
    fn logged_route(&self, request: &Parts) -> LoggedRoute {
        let mut segments = Vec::from_iter(request.uri.path().splitn(4, '/'));
        let [_, kind, in_path, ..] = &mut segments[..] else {
            return LoggedRoute::without_key(request.uri.path());
        };
        let in_query = (*in_path == KEY_IN_QUERY).then(|| key_in_query(&request.uri).ok()?);
        let decoded = || percent_decode_str(in_path).decode_utf8_lossy().into_owned();
        let key = in_query.flatten().unwrap_or_else(decoded);
        let of_type = self.types.get(*kind).map(|routes| routes.key_privacy);
        let privacy = self
            .actors
            .node
            .key_policy()
            .apply(of_type.unwrap_or(KeyPrivacy::Secret));
        let logged = privacy.logged_key(&key).into_owned();
        *in_path = &logged;
        LoggedRoute::new(segments.join("/"), key, privacy)
    }

    async fn authorize(
        &self,
        endpoint: &Endpoint<'_>,
        request: &Arc<Parts>,
    ) -> Result<Grant, Problem> {
        if let AccessPolicy::Nothing = self.policy {
            let detail = "this API allows nothing yet; give it a function with TypedApi::authorize";
            return Err(Problem::forbidden(detail));
        }
        let action = endpoint.action();
        let mut grant = self.decide(endpoint, action.clone(), request).await?;
        // A read may call the writes of other actors only if its user may also write.
        let may_write =
            || request.method == Method::POST && !accepts_with(&request.headers, "only=read");
        grant.is_read_only = match action {
            Action::Read(method) if may_write() => {
                match self.decide(endpoint, Action::Write(method), request).await {
                    Err(Denial::Unavailable) => return Err(Denial::Unavailable.into()),
                    decision => decision.is_err(),
                }
            }
            action => matches!(action, Action::Read(_)),
        };
        // A `HEAD` gets the headers of a stream, but its user never counts as connected.
        if request.method == Method::HEAD {
            grant.stream_time = Duration::ZERO;
            grant.while_open = None;
        }
        Ok(grant)
    }

    /// Asks the policy about one action.
    async fn decide(
        &self,
        endpoint: &Endpoint<'_>,
        action: Action,
        request: &Arc<Parts>,
    ) -> Result<Grant, Denial> {
        let authorize = match &self.policy {
            AccessPolicy::Function(authorize) => authorize,
            AccessPolicy::Everything => return Ok(Grant::anonymous().expires_in(Duration::MAX)),
            AccessPolicy::Nothing => return Err(Denial::Forbidden),
        };
        let turn = self
            .authorizations
            .try_acquire(Some(endpoint.share_holder()), None);
        let Some(_turn) = turn else {
            log_limit("authorizations in all or for one actor (--http-requests, requests_max)");
            return Err(Denial::Unavailable);
        };
        let key = (!matches!(action, Action::List(_))).then(|| endpoint.key.to_string());
        let decision = authorize(Access {
            node: self.actors.node.clone(),
            request: Arc::clone(request),
            actor_type: endpoint.kind,
            key,
            action,
        });
        let decision = timeout(AUTHORIZATION_MAX, decision).await;
        decision.unwrap_or_else(|_| {
            let reason = format!("the authorization function took {AUTHORIZATION_MAX:?}");
            log_failure(&self.logged_route(request), &reason);
            Err(Denial::Unavailable)
        })
    }

    async fn execute(
        &self,
        endpoint: Endpoint<'_>,
        grant: Grant,
        request: &Arc<Parts>,
        body: Body,
    ) -> Result<Response, Problem> {
        let (actors, of) = (&self.actors, (endpoint.kind, &*endpoint.key));
        // The other futures are boxed, so that they do not enlarge that of a call.
        match endpoint.operation {
            TypedOperation::Call(method) => {
                self.call(&endpoint, method, &grant, request, body).await
            }
            TypedOperation::Stream(stream) => {
                let frames = Box::pin(self.open(endpoint, stream, grant, request, None));
                Ok(sse::respond(frames.await?))
            }
            TypedOperation::State => {
                let is_committed = actors.wants_committed(&request.uri)?;
                let mut response = Box::pin(actors.read(of, is_committed)).await?;
                if wants_version(request) {
                    Box::pin(self.add_version(&endpoint, &mut response)).await;
                }
                Ok(response)
            }
            TypedOperation::History(events) => {
                (events.page)(self.event_read(endpoint, grant, request)).await
            }
            TypedOperation::List(ref wanted) => Box::pin(actors.list(of.0, wanted)).await,
            TypedOperation::Delete => {
                actors.check_query(&request.uri, &[])?;
                let (id, by) = (scoped_id(&grant, request)?, self.privilege(&grant));
                match Box::pin(actors.delete(of, id, by)).await {
                    Err(problem) if is_anonymous_retry(&problem, id, by) => {
                        Err(anonymous_key_reused())
                    }
                    deleted => deleted,
                }
            }
        }
    }

    /// Opens a stream. Without `arguments`, a read has those of the query.
    async fn open(
        &self,
        endpoint: Endpoint<'_>,
        stream: TypedStream<'_>,
        mut grant: Grant,
        request: &Arc<Parts>,
        arguments: Option<Value>,
    ) -> Result<SseFrames, Problem> {
        let lifetime = StreamLifetime::begin(&mut grant);
        let frames = match stream {
            TypedStream::Replies(method) => {
                self.follow(&endpoint, method, &grant, request, arguments)?
            }
            _ if arguments.is_some() => return Err(Problem::bad("only a read takes arguments")),
            TypedStream::Changes => {
                let permit = self.actors.stream_permit(grant.share_holder())?;
                let of = (endpoint.kind, &*endpoint.key);
                self.actors.changes(of, permit).await?
            }
            TypedStream::Events(events) => {
                (events.follow)(self.event_read(endpoint, grant, request)).await?
            }
        };
        Ok(lifetime.apply(frames))
    }

    fn event_read(&self, endpoint: Endpoint<'_>, grant: Grant, request: &Arc<Parts>) -> EventRead {
        EventRead {
            actors: Arc::clone(&self.actors),
            key: endpoint.key.into_owned(),
            request: Arc::clone(request),
            grant,
            is_durable: endpoint.is_durable,
        }
    }

    async fn call(
        &self,
        endpoint: &Endpoint<'_>,
        method: &ErasedMethod,
        grant: &Grant,
        request: &Parts,
        body: Body,
    ) -> Result<Response, Problem> {
        let (id, body, mut memory) = match request.method == Method::POST {
            true => {
                let id = scoped_id(grant, request)?;
                let bodies = &self.actors.bodies;
                let (body, memory) = bodies.read_plain(&request.headers, body, b"{}").await?;
                (id, Some(body), memory)
            }
            false => Default::default(),
        };
        let at = self.address(endpoint, method, grant, id);
        let call = self.call_of(endpoint, method, request, body)?;
        let by = self.privilege(grant);
        let reply = self.actors.types.get(endpoint.kind)?.call(at, call, by)?;
        memory.release_values();
        let reply = match reply.await {
            Err(problem) if is_anonymous_retry(&problem, id, by) => {
                return Err(anonymous_key_reused());
            }
            reply => reply,
        };
        let wants_version = reply.is_ok() && wants_version(request);
        let response = reply.and_then(|reply| method.format.respond(&reply)?.map(json_response));
        // The problem becomes a response here, so it is concealed first.
        let response = response.map_err(|problem| {
            problem
                .concealed_at(&self.logged_route(request))
                .with_advice_for(id)
        });
        let mut response = response.into_response();
        if wants_version {
            Box::pin(self.add_version(endpoint, &mut response)).await;
        }
        Ok(response)
    }

    /// Tells a client which of its live values include its call. Without that, it reads them anew.
    async fn add_version(&self, endpoint: &Endpoint<'_>, response: &mut Response) {
        let at = self.actors.at(&endpoint.key, None);
        if let Ok(exposed) = self.actors.types.get(endpoint.kind)
            && let Ok(Ok(version)) = timeout(VERSION_WAIT_MAX, exposed.version(at)).await
            && let Ok(version) = HeaderValue::try_from(sse::version_text(version))
        {
            let (headers, name) = (response.headers_mut(), VERSION_HEADER);
            headers.insert(name, version);
            headers.insert(
                ACCESS_CONTROL_EXPOSE_HEADERS,
                HeaderValue::from_static(name),
            );
        }
    }

    /// Opens a stream of the replies to a read.
    fn follow(
        &self,
        endpoint: &Endpoint<'_>,
        method: &ErasedMethod,
        grant: &Grant,
        request: &Parts,
        arguments: Option<Value>,
    ) -> Result<SseFrames, Problem> {
        // The stream would end at once, without a reason.
        if !self.actors.node.view().status.answers() {
            return Err(CallError::Suspended(Vec::new()).into());
        }
        let permit = self.actors.stream_permit(grant.share_holder())?;
        let call = self.call_of(endpoint, method, request, arguments)?;
        let exposed = self.actors.types.get(endpoint.kind)?;
        let replies = exposed.follow(self.address(endpoint, method, grant, None), call)?;
        let format = method.format.clone();
        let route = self.logged_route(request);
        let frames = replies.map(move |reply| {
            let value = reply.and_then(|(version, reply)| {
                let (name, json) = match format.respond(&reply)? {
                    Ok(json) => ("reply", json),
                    Err(refusal) => ("refused", refusal.to_json()),
                };
                Ok(SseFrame::Value(LiveValue {
                    name,
                    json,
                    version,
                }))
            });
            let failed = |error| Problem::from(error).concealed_at(&route).to_json();
            value.unwrap_or_else(|error| SseFrame::Problem(failed(error)))
        });
        let (opening, frames) = (SseFrame::Opening, live::changes_in(frames.boxed()));
        Ok(sse::while_serving(
            &self.actors.node,
            Some(opening),
            frames,
            permit,
        ))
    }

    fn call_of(
        &self,
        endpoint: &Endpoint<'_>,
        method: &ErasedMethod,
        request: &Parts,
        body: Option<Value>,
    ) -> Result<UntypedCall, Problem> {
        if body.as_ref().is_some_and(|body| !body.is_map()) {
            let detail = "the body must be an object with the arguments by name; send {} for none";
            return Err(Problem::new(
                StatusCode::UNPROCESSABLE_ENTITY,
                "bad_call",
                detail,
            ));
        }
        // The parser would replace invalid UTF-8.
        percent_decode_str(request.uri.query().unwrap_or_default())
            .decode_utf8()
            .map_err(|_| {
                Problem::bad("the query must be UTF-8, with %XX for special characters")
            })?;
        let Query::<Vec<(String, String)>>(mut query) =
            Query::try_from_uri(&request.uri).map_err(Problem::bad)?;
        query.retain(|(name, _)| !endpoint.is_key_in_query || name != "key");
        Ok(UntypedCall::Method(MethodRequest {
            method: method.name,
            body,
            query,
        }))
    }

    fn address<'a>(
        &'a self,
        endpoint: &'a Endpoint<'_>,
        method: &ErasedMethod,
        grant: &'a Grant,
        id: Option<CallId>,
    ) -> Address<'a> {
        let at = self.actors.at(&endpoint.key, id);
        let mut mode = at.mode | CallMode::JSON_REPLY;
        mode.set(CallMode::READ_ONLY, grant.is_read_only);
        mode.set(CallMode::NO_CREATE, self.is_strict && method.is_read);
        Address {
            caller: grant.caller.as_deref(),
            mode,
            ..at
        }
    }

    /// The mark of a request that has a known user.
    fn admitted(&self, grant: &Grant) -> Option<Admitted> {
        let caller = grant.share_holder();
        (self.privilege(grant) == Privilege::Client).then_some(Admitted { caller })
    }

    /// A request is anonymous if an authorization function has granted it without a name.
    fn privilege(&self, grant: &Grant) -> Privilege {
        match (&self.policy, &grant.caller) {
            (AccessPolicy::Function(_), None) => Privilege::Anonymous,
            _ => Privilege::Client,
        }
    }
}

fn wants_version(request: &Parts) -> bool {
    accepts_with(&request.headers, "with=version")
}

/// Whether an anonymous request has failed because an earlier one had its id.
fn is_anonymous_retry(problem: &Problem, id: Option<CallId>, by: Privilege) -> bool {
    by == Privilege::Anonymous && id.is_some() && problem.is_id_used()
}

/// The id of a call or a deletion. That of one caller differs from those of all others, and from
/// those of the application.
fn scoped_id(grant: &Grant, request: &Parts) -> Result<Option<CallId>, Problem> {
    Ok(id_of(&request.headers)?.map(|id| match &grant.caller {
        Some(caller) => ("statekeeper: caller", caller, id).into(),
        None => ("statekeeper: no caller", id).into(),
    }))
}
