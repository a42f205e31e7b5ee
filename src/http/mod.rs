//! A node's HTTP API: its actors as JSON, health checks, metrics, and a dashboard of the cluster.
//! Needs the feature `http`.
//!
//! [`Http`] builds a `tower` service, which your web server mounts beside its own routes. It opens
//! no socket, and installs nothing global. The guide describes [the
//! requests](crate::guide::http), and [what to monitor](crate::guide::monitoring).
//!
//! [`TypedApi`] builds such a service for [the users of your
//! application](crate::guide::typed_api): a route for each method, and no token.
//!
//! The entry point `app::main` of the feature `app` sets all this up. With a `main` of your own,
//! use a web server that limits its connections, such as `HttpServer` of that feature:
//!
//! ```no_run
//! use statekeeper::app::HttpServer;
//! use statekeeper::http::{Http, Token};
//! # use statekeeper::{BoxError, GenServer, Node};
//!
//! # async fn run<Session: GenServer>(node: Node) -> Result<(), BoxError> {
//! let api = Http::new(&node, Token::read_or_create("http-token")?).expose::<Session>();
//! let app = axum::Router::new().nest_service("/statekeeper", api.service());
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:8080").await?;
//! HttpServer::new(listener).node(&node).serve(app, node.leave_on_signal()).await
//! # }
//! ```

// | file | job |
// | --- | --- |
// | `service.rs`, `boxed.rs` | the `tower` service, and its body type |
// | `guard.rs`, `token.rs` | access control: host, origin, token and limits |
// | `shares.rs` | the concurrency limits, and the share of each actor and caller |
// | `actors.rs` | the routes for actors: read, call, cast, delete, list, follow |
// | `events.rs` | the history of an actor: pages, and server-sent events |
// | `live.rs` | the server-sent events of a followed state or read |
// | `body.rs` | reads a request's body |
// | `keep_alive.rs` | whether a connection stays open after a response |
// | `exposed.rs` | the exposed actor types |
// | `idempotency.rs` | the header `Idempotency-Key` |
// | `problem.rs`, `retry_after.rs` | error responses, and when to retry |
// | `log.rs` | the log lines about failed requests and reloaded secrets |
// | `typed/` | the typed API, with its authorization and its OpenAPI document |
// | `health.rs` | the liveness and readiness probes |
// | `metrics.rs`, `own_metrics.rs` | `/metrics`: the node's, and the application's |
// | `dashboard/` | the dashboard and its backend |

mod actors;
mod body;
mod boxed;
mod dashboard;
mod events;
mod exposed;
mod guard;
mod health;
mod idempotency;
pub(crate) mod keep_alive;
mod live;
pub(crate) mod log;
mod metrics;
mod own_metrics;
pub(crate) mod problem;
pub(crate) mod retry_after;
mod service;
mod shares;
mod sse;
mod token;
mod typed;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::untyped::{self, IdComparison};
use crate::{ActorType, BoxError, Node};
use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;

use self::actors::{ActorsApi, CallRules};
use self::dashboard::{Dashboard, activity, cluster};
use self::exposed::{ExposedTypes, Exposure};
use self::guard::{Guard, RequestLimits, TokenScope};
use self::own_metrics::{OwnMetrics, Source};
use self::service::{GuardedRoutes, Routes};

pub use boxed::Body;
#[doc(hidden)]
pub use dashboard::cluster::Switches;
pub use events::{event_stream, mapped_event_stream};
pub use idempotency::IdempotencyKey;
pub use problem::RefusalResponse;
pub use service::Service;
pub use shares::RATE_MAX;
pub use token::{Token, TokenError};
pub use typed::TypedApi;
pub use typed::access::{Access, Action, Denial, Grant, HasMethods, MethodOf};
pub use typed::interface::{HasInterface, Interface, PublicMethod};

pub(crate) use shares::ApiLimits;
#[cfg(feature = "app")]
pub(crate) use {
    guard::Admitted,
    problem::starting,
    service::Counted,
    shares::{ShareCounts, ShareHolder},
};

const OPENAPI: &str = include_str!("openapi.json");

/// A builder for the HTTP API: which actor types it exposes, and to which clients.
pub struct Http {
    node: Node,
    tokens: BTreeMap<TokenScope, Token>,
    types: ExposedTypes,
    metrics: Vec<Source>,
    takes_any_host: bool,
    limits: ApiLimits,
    rules: CallRules,
    switches: Option<Arc<dyn Switches>>,
    has_demo: bool,
}

impl Http {
    /// An HTTP API for that node, for clients that present the token. The node [counts its
    /// calls](Node::count_calls) from now on.
    pub fn new(node: &Node, token: Token) -> Self {
        node.count_calls();
        Self {
            node: node.clone(),
            tokens: BTreeMap::from([(TokenScope::Full, token)]),
            types: ExposedTypes::default(),
            metrics: Vec::new(),
            takes_any_host: false,
            limits: ApiLimits::default(),
            rules: CallRules::default(),
            switches: None,
            has_demo: false,
        }
    }

    /// Lets clients read and list the actors of that type, read their events, and call their
    /// `#[public]` methods. A [`GenServer`](crate::GenServer) lists its public calls in
    /// [`PUBLIC_CALLS`](crate::GenServer::PUBLIC_CALLS).
    ///
    /// The parameter `?key=` counts only after the path segment `-`. Without it, `-` is an ordinary
    /// key.
    ///
    /// # Calls as JSON
    ///
    /// The content type is `application/json` or `application/…+json`, and the text is UTF-8, or
    /// UTF-16 with a byte order mark. Case and underscores in the name of a method or a variant are
    /// ignored. An integer may have 128 bits. A value of another type is accepted if it converts
    /// exactly, as it is in an import and from Erlang:
    ///
    /// | wanted | also accepted | refused |
    /// | --- | --- | --- |
    /// | integer | `5.0`, `1e+17`, `"5"`, `"5.0"` | `2.5`; `"1.000"`; a float beyond 53 bits with more than 15 significant digits |
    /// | float | `"1.5"` | `"1,5"` |
    /// | key; string, in an import or if [lenient](Self::lenient) | `1001` | `1001.0` |
    /// | boolean | `"true"`, `"False"` | `1` |
    ///
    /// - A number with a fraction or an exponent is first read as a 64-bit float, which drops
    ///   digits without an error. A string keeps all digits.
    /// - Inside serde's `flatten`, `tag` and `untagged`, only whole floats are converted. A map can
    ///   have integer keys inside `flatten` and `tag`, unless another map there has digits as a
    ///   string key. A custom `Deserialize` that takes any type gets a string as it was sent.
    /// - The call of a `GenServer` omits its `ReplyTo`: `Deposit(u64, ReplyTo<_>)` is
    ///   `{"Deposit": 5}`, and `struct Add(i64, ReplyTo<_>)` is `[5]`. In a tuple variant of an
    ///   enum with `untagged`, `tag` or `content`, write `null` in its place.
    ///
    /// Bytes, and maps whose keys are not strings, look as in an
    /// [export](crate::guide::formats#export).
    #[must_use]
    pub fn expose<G: ActorType>(mut self) -> Self {
        untyped::assert_exposable::<G::Actor>();
        self.types.add::<G::Actor>(Exposure::Calls);
        self
    }

    /// Like [`expose`](Self::expose), but each call must be [durable](crate::Server::durable), even
    /// with write-behind.
    #[doc(alias = "fsync")]
    #[must_use]
    pub fn expose_durable<G: ActorType>(mut self) -> Self {
        untyped::assert_exposable::<G::Actor>();
        self.types.add::<G::Actor>(Exposure::DurableCalls);
        self
    }

    /// Lets clients read, list and follow the actors of that type. Calls, casts and deletions get
    /// the status 403.
    #[must_use]
    pub fn expose_read_only<G: ActorType>(mut self) -> Self {
        self.types.add::<G::Actor>(Exposure::ReadOnly);
        self
    }

    /// Adds a second token, for monitoring. It can only read `/metrics`; other requests with it get
    /// the status 403. The health checks need no token.
    #[must_use]
    pub fn metrics_token(mut self, token: Token) -> Self {
        self.tokens.insert(TokenScope::Metrics, token);
        self
    }

    /// Adds a [read-only token](crate::security), for people who watch the dashboard.
    /// Of two equal tokens, the one with fewer rights applies.
    ///
    /// It lists the actors of exposed types, and reads their events and their
    /// [redacted](crate::GenServer::redact) states. It sees the metrics, and the figures of
    /// all types. It cannot list or read a type with secret keys, nor see an error or an alarm's
    /// text that could contain a key.
    #[must_use]
    pub fn read_token(mut self, token: Token) -> Self {
        self.tokens.insert(TokenScope::ReadOnly, token);
        self
    }

    /// Serves your own metrics at `/metrics`, before those of the node. Each scrape calls `text`,
    /// and every other function added this way. All of them return the same text format, which the
    /// response then has: OpenMetrics, which ends with the line `# EOF`, or else that of
    /// Prometheus.
    ///
    /// The functions may block. If one fails or panics, their formats differ, or together they take
    /// more than five seconds, the response has the gauge `statekeeper_own_metrics_failed` in place
    /// of your metrics.
    ///
    /// ```
    /// # use statekeeper::http::Http;
    /// # fn add(api: Http, registry: prometheus_client::registry::Registry) -> Http {
    /// api.metrics(move || {
    ///     let mut text = String::new();
    ///     prometheus_client::encoding::text::encode(&mut text, &registry)?;
    ///     Ok(text)
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn metrics(
        mut self,
        text: impl Fn() -> Result<String, BoxError> + Send + Sync + 'static,
    ) -> Self {
        self.metrics.push(Box::new(text));
        self
    }

    /// Accepts requests for any host name. By default only `localhost` and IP addresses are
    /// accepted. Use this only where TLS protects the token in transit.
    #[must_use]
    pub fn any_host(mut self) -> Self {
        self.takes_any_host = true;
        self
    }

    /// Sets the rate limit in requests per second, at least one. Further requests get the
    /// status 429. Requests without the token, health checks and `/metrics` do not count. By
    /// default there is no limit.
    #[doc(alias = "rate limit")]
    #[must_use]
    pub fn rate_max(mut self, requests: u32) -> Self {
        self.limits.rate_max = Some(requests.max(1));
        self
    }

    /// Sets the limit on concurrent requests, at least one. Those for one actor may take three
    /// quarters of it. Further requests get the status 503. The
    /// [default](crate::guide::limits#http-api) follows the memory budget.
    #[must_use]
    pub fn requests_max(mut self, requests: usize) -> Self {
        self.limits.requests_max = Some(requests.max(1));
        self
    }

    /// Sets the limit on concurrent streams of changes and events, at least one. Further ones get
    /// the status 503. The default follows the memory budget.
    #[must_use]
    pub fn streams_max(mut self, streams: usize) -> Self {
        self.limits.streams_max = Some(streams.max(1));
        self
    }

    /// Ignores unknown arguments, and accepts integers in place of strings, for all types: see
    /// [`GenServer::LENIENT_CALLS`](crate::GenServer::LENIENT_CALLS).
    #[must_use]
    pub fn lenient(mut self) -> Self {
        self.rules.is_lenient = true;
        self
    }

    /// Responds with the status 422 if an `Idempotency-Key` comes again with a call that differs in
    /// any way after decoding. By default, the order in a list does not count, nor does an argument
    /// that only one try has: see [`Server::with_id`](crate::Server::with_id).
    ///
    /// A deletion never shares an id with a call. The actor's node logs each reuse, and counts it
    /// in `idempotency_keys_reused_total`. For a cast, nothing else shows it.
    #[must_use]
    pub fn refuse_reused_keys(mut self) -> Self {
        self.rules.id_comparison = IdComparison::Decoded;
        self
    }

    /// Gives the dashboard buttons that kill and start nodes.
    #[must_use]
    pub(crate) fn switches(mut self, switches: Arc<dyn Switches>) -> Self {
        self.switches = Some(switches);
        self
    }

    /// Gives the dashboard the switch that rewards the players of the demo.
    #[must_use]
    pub(crate) fn demo(mut self) -> Self {
        self.has_demo = true;
        self
    }

    /// The names of the exposed types.
    pub(crate) fn exposed_types(&self) -> Vec<&'static str> {
        self.types.names()
    }

    /// Builds the service. Like any handle, it keeps the node running.
    pub fn service(self) -> Service {
        let limits = RequestLimits::new(&self.node, &self.limits);
        let guard = Guard::new(self.tokens, self.takes_any_host, limits);
        let dashboard = Dashboard {
            has_demo: self.has_demo,
        };
        let actors = ActorsApi::new(&self.node, self.types, &self.limits, self.rules);
        let description = async || ([(CONTENT_TYPE, "application/json")], OPENAPI);
        let common = Router::new()
            .route("/", get(move || std::future::ready(dashboard)))
            .route("/openapi.json", get(description))
            .merge(metrics::routes(&self.node, OwnMetrics::new(self.metrics)))
            .merge(cluster::routes(&self.node, &actors.types, self.switches))
            .merge(activity::routes(&actors));
        let guarded = |actors| GuardedRoutes {
            router: actors::routes(Arc::clone(&actors))
                .merge(common.clone())
                .fallback(problem::no_route)
                .method_not_allowed_fallback(problem::no_method),
            actors,
        };
        Service::of(Routes {
            health: health::routes(&self.node),
            node: self.node,
            guard,
            restricted: guarded(actors.redacting(actors.types.without_secret_keys())),
            full: guarded(actors),
            dashboard,
        })
    }
}

impl fmt::Debug for Http {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Http")
            .field("node", self.node.name())
            .field("types", &self.types.names())
            .finish_non_exhaustive()
    }
}
