//! Access control of the HTTP API: bearer token authentication, host and origin checks, the rate
//! limit and the concurrency limit.
//!
//! The token alone keeps unauthorized clients out, and prevents cross-site request forgery (CSRF):
//! there is no cookie, so no browser sends it automatically. The host and origin checks also stop a
//! page of another site that has obtained the token. No response has the CORS headers that would
//! let such a page read it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::Node;
use crate::call::later_waits::until_deferred;
use axum::body::Body;
use axum::extract::{Query, Request};
use axum::http::header::{
    AUTHORIZATION, CACHE_CONTROL, HOST, ORIGIN, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderName, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use tokio::time::timeout;

use super::actors::KEY_IN_QUERY;
use super::metrics;
use super::problem::{Problem, is_event_stream};
use super::shares::{ApiLimits, RATE_MAX, ShareHolder, SharePermit, SharedLimit};
use super::token::{RELOAD_INTERVAL, ReloadingToken, Token};

/// The concurrency limit of `/metrics`. It is outside the limits for clients, so that monitoring
/// works under overload.
const SCRAPES_MAX: usize = 16;

/// The burst size of the rate limit: after a pause, this much time's worth of requests may arrive
/// at once.
const BURST: Duration = Duration::from_secs(1);

/// An extension on each response to an authenticated request. A web server can use it to prefer
/// such connections.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Admitted {
    /// The named caller of a typed API.
    pub(crate) caller: Option<ShareHolder>,
}

/// The rights of a token, in ascending order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum TokenScope {
    Metrics,
    ReadOnly,
    Full,
}

/// Checks all requests except the health checks.
pub(super) struct Guard {
    tokens: Arc<ScopedTokens>,
    takes_any_host: bool,
    limits: RequestLimits,
    scrapes: SharedLimit,
}

/// The narrowest scope comes first, and applies if two tokens are equal.
struct ScopedTokens(BTreeMap<TokenScope, ReloadingToken>);

/// The rate limit and the concurrency limit of one API.
pub(super) struct RequestLimits {
    node: Node,
    rate: Option<RateLimiter>,
    permits: SharedLimit,
    /// The requests that wait for later replies. They are as cheap as streams.
    waiters: SharedLimit,
}

impl Guard {
    pub(super) fn new(
        tokens: BTreeMap<TokenScope, Token>,
        takes_any_host: bool,
        limits: RequestLimits,
    ) -> Self {
        let reloading = |(scope, token)| (scope, ReloadingToken::new(token));
        Self {
            tokens: Arc::new(ScopedTokens(tokens.into_iter().map(reloading).collect())),
            takes_any_host,
            limits,
            scrapes: SharedLimit::new(SCRAPES_MAX),
        }
    }

    /// Checks the host, the origin and the token.
    async fn authorize(&self, request: &Parts, presented: &str) -> Result<TokenScope, Problem> {
        // HTTP/2 has the host in the URI.
        let in_uri = request.uri.authority().map(Authority::as_str);
        let host = in_uri.or(header(request, &HOST)).unwrap_or_default();
        if !self.takes_any_host && !is_local(host) {
            let detail = "this HTTP API answers only under 'localhost' or an IP address; behind a proxy, start the node with --http-proxy (Http::any_host)";
            return Err(Problem::new(StatusCode::FORBIDDEN, "other_host", detail));
        }
        let is_ours = |origin: &str| is_same_origin(origin, host);
        if request.headers.contains_key(ORIGIN) && !header(request, &ORIGIN).is_some_and(is_ours) {
            let detail = "pages of other sites may not use this HTTP API; a proxy must pass on the header Host as it is";
            return Err(Problem::new(StatusCode::FORBIDDEN, "other_origin", detail));
        }
        if let Some(scope) = self.tokens.scope_of(presented).await {
            return scope.check(request).map(|()| scope);
        }
        let detail = "the token is missing or wrong; send 'Authorization: Bearer TOKEN', with the contents of the node's token file";
        Err(Problem::new(StatusCode::UNAUTHORIZED, "no_token", detail))
    }

    /// Checks the limits. The request holds the permit until its response begins.
    fn permit(&self, request: &Parts) -> Result<SharePermit, Problem> {
        if request.uri.path() == metrics::PATH {
            let permit = self.scrapes.try_acquire(None, None);
            return permit.ok_or_else(|| Problem::busy("scrapes at a time"));
        }
        self.limits.permit(actor_of(request), None)
    }
}

impl ScopedTokens {
    async fn scope_of(&self, presented: &str) -> Option<TokenScope> {
        for (scope, token) in &self.0 {
            if token.is(presented).await {
                return Some(*scope);
            }
        }
        None
    }

    /// Ends a stream once its token has lost this scope. The token is also checked before each
    /// frame, since a client decides when it reads. A frame is a whole event, so none is cut.
    fn end_at_revocation(
        self: Arc<Self>,
        stream: Body,
        presented: String,
        scope: TokenScope,
    ) -> Body {
        let open = (self, presented, stream.into_data_stream());
        Body::from_stream(stream::unfold(open, move |mut open| async move {
            let (tokens, presented, frames) = &mut open;
            loop {
                let frame = timeout(RELOAD_INTERVAL, frames.next()).await;
                if tokens.scope_of(presented).await != Some(scope) {
                    return None;
                } else if let Ok(frame) = frame {
                    return Some((frame?, open));
                }
            }
        }))
    }
}

impl TokenScope {
    fn check(self, request: &Parts) -> Result<(), Problem> {
        let path = request.uri.path();
        match (self, &request.method) {
            (Self::Full, _) | (Self::ReadOnly, &Method::GET | &Method::HEAD) => Ok(()),
            (Self::ReadOnly, &Method::POST) if path.starts_with("/places/") => Ok(()),
            (Self::ReadOnly, _) => Err(Problem::forbidden(
                "this token can only read; use the node's main token, and keep that one out of the file of the read-only token",
            )),
            (Self::Metrics, _) if path == metrics::PATH => Ok(()),
            (Self::Metrics, _) => Err(Problem::forbidden(
                "this token can only read /metrics; use the node's other token, and keep that one out of the file of the metrics token",
            )),
        }
    }
}

impl RequestLimits {
    pub(super) fn new(node: &Node, limits: &ApiLimits) -> Self {
        let rate_max = limits.rate_max.filter(|rate_max| *rate_max < RATE_MAX);
        Self {
            node: node.clone(),
            rate: rate_max.map(|rate_max| RateLimiter::new(rate_max, Instant::now())),
            permits: limits.requests(node),
            waiters: limits.streams(node),
        }
    }

    /// A request beyond the share of its actor or its caller does not count against the rate.
    pub(super) fn permit(
        &self,
        actor: Option<ShareHolder>,
        caller: Option<ShareHolder>,
    ) -> Result<SharePermit, Problem> {
        let permit = self.permits.try_acquire(actor, caller);
        let permit = permit.ok_or_else(|| {
            self.node.http_stats().record_overload();
            Problem::busy(
                "requests in all, for one actor or of one caller (--http-requests, requests_max)",
            )
        })?;
        if let Some(rate) = &self.rate
            && !rate.admits(Instant::now())
        {
            return Err(Problem::too_fast());
        }
        Ok(permit)
    }

    /// Runs a request. While it waits for a later reply, it counts as a waiter if it can.
    pub(super) async fn run<F: Future>(
        &self,
        (permit, caller): (SharePermit, Option<ShareHolder>),
        mut request: Pin<&mut F>,
    ) -> F::Output {
        if let Some(response) = until_deferred(request.as_mut()).await {
            return response;
        }
        let _permit = self.waiters.try_acquire(None, caller).unwrap_or(permit);
        request.await
    }
}

/// Passes a request on to `next` if it is admitted.
pub(super) async fn check<F: Future<Output = Response>>(
    guard: &Guard,
    request: Request,
    next: impl FnOnce(Request, TokenScope) -> F,
) -> Response {
    let (head, body) = request.into_parts();
    let presented = presented_token(&head).unwrap_or_default().into_owned();
    let authorized = guard.authorize(&head, &presented).await;
    let admitted = authorized.is_ok().then_some(Admitted { caller: None });
    let response = match authorized.and_then(|scope| Ok((scope, guard.permit(&head)?))) {
        Ok((scope, permit)) => {
            let request = pin!(next(Request::from_parts(head, body), scope));
            match guard.limits.run((permit, None), request).await {
                response if is_event_stream(response.headers()) => {
                    let tokens = Arc::clone(&guard.tokens);
                    response.map(|stream| tokens.end_at_revocation(stream, presented, scope))
                }
                response => response,
            }
        }
        Err(problem) => problem.into_response(),
    };
    protected(response, admitted)
}

/// Adds the headers that keep caches and browsers from misusing a response, and marks the response
/// to an authenticated request as [`Admitted`].
pub(super) fn protected(mut response: Response, admitted: Option<Admitted>) -> Response {
    if let Some(admitted) = admitted {
        response.extensions_mut().insert(admitted);
    }
    for (name, value) in [
        (CACHE_CONTROL, "no-store"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // The dashboard's URL contains the token. With `no-referrer`, browsers would send no origin
        // either.
        (REFERRER_POLICY, "strict-origin"),
    ] {
        let headers = response.headers_mut();
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

/// The actor that a request addresses. Its client has the token, so the key need not be decoded.
fn actor_of(request: &Parts) -> Option<ShareHolder> {
    let mut segments = request.uri.path().strip_prefix("/servers/")?.split('/');
    let kind = segments.next()?;
    let key = match segments.next()? {
        KEY_IN_QUERY => request.uri.query().unwrap_or(KEY_IN_QUERY),
        key => key,
    };
    Some(ShareHolder::actor(kind, key))
}

fn header<'a>(request: &'a Parts, name: &HeaderName) -> Option<&'a str> {
    request.headers.get(name)?.to_str().ok()
}

/// Whether the host is `localhost` or an IP address. With DNS rebinding another site can point its
/// own name at this node, but it cannot use one of these hosts.
fn is_local(host: &str) -> bool {
    host.parse::<Authority>().is_ok_and(|authority| {
        let name = authority.host().trim_matches(['[', ']']);
        name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok()
    })
}

/// Whether an `Origin` names that host. A browser omits the default port of the scheme, but a proxy
/// may add it to `Host`.
fn is_same_origin(origin: &str, host: &str) -> bool {
    origin.split_once("://").is_some_and(|(scheme, site)| {
        let default_port = if scheme == "https" { ":443" } else { ":80" };
        let [site, host] = [site, host].map(|it| it.strip_suffix(default_port).unwrap_or(it));
        site.eq_ignore_ascii_case(host)
    })
}

/// The token that a request presents. A browser cannot set a header when it opens the dashboard or
/// an event stream, so a `GET` or `HEAD` may carry the token in its query.
fn presented_token(request: &Parts) -> Option<Cow<'_, str>> {
    if let Some((scheme, token)) = header(request, &AUTHORIZATION).and_then(|it| it.split_once(' '))
        && scheme.eq_ignore_ascii_case("bearer")
    {
        return Some(token.trim().into());
    }
    if !matches!(request.method, Method::GET | Method::HEAD) {
        return None;
    }
    let Query::<Vec<(String, String)>>(pairs) = Query::try_from_uri(&request.uri).ok()?;
    let (_, token) = pairs.into_iter().find(|(name, _)| name == "token")?;
    // No token has a space, so that was a `+` which the client has not escaped.
    Some(token.replace(' ', "+").into())
}

/// A rate limiter (GCRA, equivalent to a token bucket): each request reserves some time, and the
/// reservations may run ahead of the clock by [`BURST`].
struct RateLimiter {
    each: Duration,
    reserved_until: Mutex<Instant>,
}

impl RateLimiter {
    fn new(per_second: u32, now: Instant) -> Self {
        Self {
            each: Duration::from_secs(1) / per_second,
            reserved_until: Mutex::new(now),
        }
    }

    fn admits(&self, now: Instant) -> bool {
        let mut until = self
            .reserved_until
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let next = now.max(*until) + self.each;
        let has_capacity = next <= now + BURST;
        if has_capacity {
            *until = next;
        }
        has_capacity
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_requests_of_a_second_may_come_at_once_and_no_more() {
        let start = Instant::now();
        let rate = RateLimiter::new(10, start);
        let admitted = |now| (0..100).filter(|_| rate.admits(now)).count();
        assert_eq!(admitted(start), 10);
        assert_eq!(admitted(start + BURST / 2), 5);
        assert_eq!(admitted(start + 60 * BURST), 10);
    }

    #[test]
    fn only_names_that_no_other_site_can_have_are_local() {
        for host in ["localhost", "LocalHost:80", "127.0.0.1:21580", "[::1]:1"] {
            assert!(is_local(host), "{host}");
        }
        for host in [
            "",
            "example.org",
            "localhost.example.org",
            "127.0.0.1.example.org:80",
        ] {
            assert!(!is_local(host), "{host}");
        }
    }
}
