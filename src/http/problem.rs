//! Error responses as problem details (RFC 9457). Each says what happened, what to do, and in
//! `outcome` whether anything has changed. A refusal before the actor has looked up the id speaks
//! only of this try, and never advises a new key, since an earlier try may have been applied.

use std::fmt::Display;

use crate::untyped::{self, Unanswered};
use crate::{AnswerError, CallError, CallId, Outcome, Position, Refusal};
use axum::body::to_bytes;
use axum::http::header::{
    ACCEPT, ALLOW, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE,
};
use axum::http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use super::log::{LoggedRoute, log_failure, log_limit, without_handlers_text};
use super::retry_after;
use crate::untyped::json;

/// The length limit of a detail, in characters. A detail may echo the client's input.
const DETAIL_MAX: usize = 2_000;

pub(super) const EVENT_STREAM: &str = "text/event-stream";

/// Why a request failed.
#[derive(Debug)]
pub(super) struct Problem {
    status: StatusCode,
    /// A stable, machine-readable error code.
    code: &'static str,
    detail: String,
    outcome: Outcome,
    /// The position after which a history has events again.
    resume: Option<Box<Position>>,
    /// The path of a bad argument.
    field: Option<Box<str>>,
    /// The `Err` of a method.
    refusal: Option<Box<RawValue>>,
    /// The HTTP methods of the path, unless a router adds them.
    allowed: Option<Box<HeaderValue>>,
    /// The limit that has refused the request, for the log.
    limit: Option<&'static str>,
    /// The error of the call, if one has failed.
    cause: Option<Box<CallError>>,
}

impl Problem {
    /// A try that has changed nothing.
    pub(super) fn new(status: StatusCode, code: &'static str, detail: impl Display) -> Self {
        Self {
            status,
            code,
            detail: detail.to_string().chars().take(DETAIL_MAX).collect(),
            outcome: Outcome::NotDone,
            resume: None,
            field: None,
            refusal: None,
            allowed: None,
            limit: None,
            cause: None,
        }
    }

    /// A refusal. Its outcome is `done` if a `GenServer` has replied with the `Err`, and so has
    /// kept its changes.
    pub(super) fn refused(status: u16, refusal: Box<RawValue>, is_rolled_back: bool) -> Self {
        let detail = "the method has refused; the field 'refusal' says why";
        let mut problem = Self::new(StatusCode::CONFLICT, "refused", detail);
        let chosen = StatusCode::from_u16(status).ok();
        problem.status = chosen
            .filter(StatusCode::is_client_error)
            .unwrap_or(problem.status);
        problem.refusal = Some(refusal);
        if !is_rolled_back {
            problem.outcome = Outcome::Done;
        }
        problem
    }

    /// The problem as the users of an application may see it: without the text of an error or a
    /// panic, and without the names of nodes. The log gets the reason for the status 500, and the
    /// limit that has refused.
    pub(super) fn concealed(self) -> Self {
        self.concealed_at(&LoggedRoute::without_key("a route"))
    }

    /// Like [`concealed`](Self::concealed), and the log names the path of the request.
    pub(super) fn concealed_at(mut self, route: &LoggedRoute) -> Self {
        // A type that no node has registered would otherwise fail without a trace.
        if self.status == StatusCode::INTERNAL_SERVER_ERROR || self.code == "not_hosted" {
            match self.cause.as_deref().filter(|_| !route.has_key()) {
                Some(cause) => log_failure(route, &without_handlers_text(cause)),
                None => log_failure(route, &self.detail),
            }
        }
        if let Some(limit) = self.limit {
            log_limit(limit);
        }
        let detail = match (self.status.as_u16(), self.outcome) {
            _ if self.refusal.is_some() => return self,
            (413, _) if self.cause.is_some() => {
                log_failure(route, &self.detail);
                "the request, or what it would store or return, is too large; this try has changed nothing"
            }
            (429, _) => "there are too many requests; try again later",
            (500, Outcome::Done) => {
                "the request was executed, but its reply is lost; do not repeat it"
            }
            (500, Outcome::Unknown) => {
                "the request has begun, but its result is unknown; do not repeat it before you have checked that"
            }
            (500, _) => {
                "this try has failed, and has changed nothing; the log of the service has the reason"
            }
            (503, _) => "this try was not executed; try again, and keep any Idempotency-Key",
            (504, _) => {
                "the request may have been executed; retry it only with the same Idempotency-Key"
            }
            _ => return self,
        };
        detail.clone_into(&mut self.detail);
        self
    }

    /// Adds the advice for a call with that id. An actor remembers the failure of a handler under
    /// the id, so a retry would only get it again.
    pub(super) fn with_advice_for(mut self, id: Option<CallId>) -> Self {
        if id.is_some() && matches!(self.code, "failed" | "crashed" | "too_large") {
            self.detail += "; a new attempt needs a new Idempotency-Key";
        }
        self
    }

    /// Whether an earlier request had the id of the call.
    pub(super) fn is_id_used(&self) -> bool {
        matches!(
            self.cause.as_deref(),
            Some(
                CallError::Answer(AnswerError::Forgotten)
                    | CallError::FailureForgotten
                    | CallError::IdReused { .. }
            )
        )
    }

    /// Says that an earlier try of this request may have been applied.
    pub(super) fn with_unknown_outcome(self) -> Self {
        let outcome = Outcome::Unknown;
        Self { outcome, ..self }
    }

    /// A request for a type or a method that only another release may have. With an id, it may be
    /// the retry of a call that has run through a node of that release.
    pub(super) fn of_other_release(id: Option<CallId>) -> Self {
        let problem = Self::from(CallError::OtherRelease);
        match id {
            Some(_) => problem.with_unknown_outcome(),
            None => problem,
        }
    }

    /// Tells the reader of a history where to resume.
    pub(super) fn resume_after(self, position: Position) -> Self {
        let resume = Some(Box::new(position));
        Self { resume, ..self }
    }

    /// A request that the client must change.
    pub(super) fn bad(detail: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad_request", detail)
    }

    pub(super) fn wrong_method(method: &Method) -> Self {
        let detail =
            format!("this path does not take {method}; the header Allow lists what it takes");
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "no_route", detail)
    }

    /// Sets the header `Allow`.
    pub(super) fn allowing(self, methods: &str) -> Self {
        let allowed = HeaderValue::from_str(methods).ok().map(Box::new);
        Self { allowed, ..self }
    }

    /// A request that this token, or this exposure of a type, does not permit.
    pub(super) fn forbidden(detail: impl Display) -> Self {
        Self::new(StatusCode::FORBIDDEN, "forbidden", detail)
    }

    /// Load shedding: the HTTP API has reached its limit of `what`.
    pub(super) fn busy(what: &'static str) -> Self {
        let detail = format!("this node has too many {what}; try again, or ask another node");
        Self {
            limit: Some(what),
            ..Self::new(StatusCode::SERVICE_UNAVAILABLE, "overloaded", detail)
        }
    }

    /// A request beyond the rate limit.
    pub(super) fn too_fast() -> Self {
        let detail = "too many requests in a second; ask less, ask another node, or raise --http-rate (Http::rate_max)";
        Self {
            limit: Some("requests in a second (--http-rate, rate_max)"),
            ..Self::new(StatusCode::TOO_MANY_REQUESTS, "too_fast", detail)
        }
    }
}

impl From<CallError> for Problem {
    fn from(error: CallError) -> Self {
        let advice = match error {
            CallError::Unknown { .. } | CallError::Lost | CallError::IdReused { .. } => {
                " (the header Idempotency-Key)"
            }
            CallError::Crashed(_) | CallError::Failed(_) => {
                "; the actor continues with its state from before the call; change the call, or its handler"
            }
            _ => "",
        };
        let status = StatusCode::from_u16(error.http_status()).expect("it is a status");
        Self {
            outcome: error.outcome(),
            cause: Some(Box::new(error.clone())),
            ..Self::new(
                status,
                untyped::code(&error),
                format_args!("{error}{advice}"),
            )
        }
    }
}

impl From<Unanswered> for Problem {
    fn from(unanswered: Unanswered) -> Self {
        match unanswered {
            Unanswered::BadCall { reason, field, .. } => Self {
                field: field.map(Into::into),
                ..Self::new(StatusCode::UNPROCESSABLE_ENTITY, "bad_call", reason)
            },
            Unanswered::Call(error) => error.into(),
        }
    }
}

/// Why a request has failed, as problem details (RFC 9457).
// Without a `type`, the title is that of the status.
#[derive(Serialize)]
#[cfg_attr(
    feature = "openapi",
    derive(schemars::JsonSchema),
    schemars(rename = "Problem")
)]
pub(super) struct Details<'a> {
    title: &'static str,
    status: u16,
    /// A machine-readable error code. Later releases may add codes.
    code: &'static str,
    /// What happened, and what to do.
    detail: &'a str,
    /// Whether this try has changed the actor: `not_done`, `unknown` or `done`.
    outcome: &'static str,
    /// With the code `bad_call`: the path of the bad argument, such as `cards[1].due`.
    #[serde(skip_serializing_if = "Option::is_none")]
    field: Option<&'a str>,
    /// With the code `dropped`: the id after which events are stored again.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "Option<String>"))]
    resume: Option<Position>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(skip))]
    refusal: Option<&'a RawValue>,
}

impl Problem {
    /// The details, as one line of JSON.
    pub(super) fn to_json(&self) -> String {
        let details = Details {
            title: self.status.canonical_reason().unwrap_or_default(),
            status: self.status.as_u16(),
            code: self.code,
            detail: &self.detail,
            outcome: untyped::word(self.outcome),
            resume: self.resume.as_deref().copied(),
            field: self.field.as_deref(),
            refusal: self.refusal.as_deref(),
        };
        json::line(&details).expect("JSON has texts and numbers")
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let kind = [(CONTENT_TYPE, "application/problem+json")];
        let mut response = (self.status, kind, self.to_json() + "\n").into_response();
        if let Some(methods) = self.allowed {
            response.headers_mut().insert(ALLOW, *methods);
        }
        let (name, value) = match self.status {
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => {
                (RETRY_AFTER, retry_after::of_refusal(self.code))
            }
            StatusCode::UNAUTHORIZED => (WWW_AUTHENTICATE, HeaderValue::from_static("Bearer")),
            _ => return response,
        };
        response.headers_mut().insert(name, value);
        response
    }
}

/// A refusal as a response of axum 0.8, for your own routes. It has the status and the problem
/// details that the [typed API](crate::guide::typed_api#refusals) responds with. Its outcome
/// is `not_done`, so do not use it for an `Err` whose handler has kept its changes.
///
/// ```
/// # use statekeeper::{CallError, http::RefusalResponse};
/// # async fn withdraw() -> Result<Result<u64, String>, CallError> { Ok(Ok(0)) }
/// async fn route() -> axum::response::Result<String> {
///     let balance = withdraw().await?.map_err(RefusalResponse)?;
///     Ok(balance.to_string())
/// }
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RefusalResponse<E>(pub E);

impl<E: Refusal> IntoResponse for RefusalResponse<E> {
    fn into_response(self) -> Response {
        match to_raw_value(&self.0) {
            Ok(json) => Problem::refused(self.0.http_status(), json, true).into_response(),
            Err(error) => CallError::Codec(format!("a refusal: {error}")).into_response(),
        }
    }
}

/// The problem details that the [typed API](crate::guide::typed_api#errors) responds with, for
/// axum 0.8. Needs the feature `http`.
impl IntoResponse for CallError {
    fn into_response(self) -> Response {
        Problem::from(self).concealed().into_response()
    }
}

/// Whether a request asks for server-sent events, as a browser's `EventSource` does.
pub(super) fn wants_events<B>(request: &Request<B>) -> bool {
    request.method() == Method::GET && accepts_events(request.headers())
}

/// Whether a response with these headers is a stream of server-sent events.
pub(crate) fn is_event_stream(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(EVENT_STREAM.as_bytes()))
}

/// Whether `Accept` names server-sent events, and does not prefer JSON.
pub(super) fn accepts_events(headers: &HeaderMap) -> bool {
    let events = weight_of(headers, EVENT_STREAM);
    events > 0.0 && events >= weight_of(headers, "application/json")
}

/// Whether `Accept` has this parameter, such as `with=version`. Unlike a header of our own, that
/// needs no change of an application's CORS layer.
pub(super) fn accepts_with(headers: &HeaderMap, parameter: &str) -> bool {
    let line = headers.get(ACCEPT).and_then(|line| line.to_str().ok());
    line.is_some_and(|line| line.split(';').any(|field| field.trim() == parameter))
}

/// The weight `q` of a media type in `Accept`. It is 0 if the header does not name that type.
fn weight_of(headers: &HeaderMap, media_type: &str) -> f32 {
    let lines = headers.get_all(ACCEPT).iter();
    for range in lines.flat_map(|line| line.to_str().unwrap_or_default().split(',')) {
        let mut fields = range.split(';').map(str::trim);
        if fields
            .next()
            .is_some_and(|name| name.eq_ignore_ascii_case(media_type))
        {
            let weight = fields.find_map(|field| field.strip_prefix(['q', 'Q'])?.strip_prefix('='));
            return weight.and_then(|text| text.parse().ok()).unwrap_or(1.0);
        }
    }
    0.0
}

/// Turns a temporary error into an event stream that ends at once. An `EventSource` reconnects
/// after that, but stops for good at any status other than 200.
pub(super) async fn for_event_source(response: Response) -> Response {
    if !matches!(response.status().as_u16(), 429 | 503 | 504) {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let details = to_bytes(body, usize::MAX).await.unwrap_or_default();
    let events = [b"retry: 1000\nevent: problem\ndata: ", &*details, b"\n"].concat();
    head.status = StatusCode::OK;
    head.headers.remove(CONTENT_LENGTH);
    let kind = HeaderValue::from_static(EVENT_STREAM);
    head.headers.insert(CONTENT_TYPE, kind);
    Response::from_parts(head, events.into())
}

/// The response to any request while the node is starting, for example while it reads its store.
pub(crate) async fn starting<B>(request: Request<B>) -> Response {
    let detail = "this node is still starting; try again, or ask another node";
    let problem = Problem::new(StatusCode::SERVICE_UNAVAILABLE, "not_serving", detail);
    let mut response = problem.into_response();
    let close = HeaderValue::from_static("close");
    response.headers_mut().insert(CONNECTION, close);
    match wants_events(&request) {
        true => for_event_source(response).await,
        false => response,
    }
}

pub(super) async fn no_route() -> Problem {
    let detail = "there is nothing at this path; /openapi.json lists all paths; for a key with '/', use /servers/TYPE/-?key=KEY";
    Problem::new(StatusCode::NOT_FOUND, "no_route", detail)
}

pub(super) async fn no_method(method: Method) -> Problem {
    Problem::wrong_method(&method)
}

/// A successful response in JSON.
pub(super) fn answer(value: &impl Serialize) -> Response {
    json_response(json::line(value).expect("our answers have only what JSON has"))
}

/// A successful response with this JSON. It ends with a line break, for use in a terminal.
pub(super) fn json_response(text: String) -> Response {
    let mut response = Response::new((text + "\n").into());
    // The spare capacity is for the headers that the guard and the server add.
    let headers = response.headers_mut();
    headers.reserve(6);
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overloaded_actor_gives_503_with_retry_after_on_both_apis() {
        let overloaded = || Problem::from(CallError::Overloaded);
        for problem in [overloaded(), overloaded().concealed()] {
            let response = problem.into_response();
            assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
            assert!(response.headers().contains_key(RETRY_AFTER));
        }
    }

    #[test]
    fn a_refusal_before_the_lookup_of_the_id_speaks_only_of_this_try() {
        for error in [CallError::Overloaded, CallError::Codec(String::new())] {
            let problem = Problem::from(error).concealed();
            let detail = problem.with_advice_for(Some("7".into())).detail;
            assert!(
                detail.starts_with("this try") && !detail.contains("new"),
                "{detail}"
            );
        }
    }

    #[test]
    fn accept_is_matched_in_any_case_and_order() {
        let accepts = |lines: &[&'static str]| {
            let values = lines.iter().copied().map(HeaderValue::from_static);
            accepts_events(&values.map(|value| (ACCEPT, value)).collect())
        };
        assert!(accepts(&["Text/Event-Stream; charset=utf-8"]));
        assert!(accepts(&["application/json, text/event-stream"]));
        assert!(accepts(&["text/html", "text/event-stream;q=0.5"]));
        assert!(!accepts(&["text/event-stream;q=0.5, application/json"]));
        assert!(!accepts(&["text/event-stream; Q=0"]));
        assert!(!accepts(&["*/*"]));
    }
}
