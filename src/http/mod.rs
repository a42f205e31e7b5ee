//! A node's door for HTTP: its servers as JSON, its health, its metrics, and a page that shows the cluster. It needs the feature `http`.
//!
//! ```text
//!   request ─► guard ─┬─ servers ─ exposed, json read, call, cast, delete, list, follow
//!   (host, origin,    ├─ cluster                 the vitals of all members, for the page
//!    token, limits)   └─ metrics
//! ```
//! [`Http`] makes a `tower` service, which your web server mounts beside its own routes. It listens nowhere, and installs
//! nothing global. The guide has [the requests](statekeeper::guide::http), and [what to watch](statekeeper::guide::monitoring).
//!
//! ```no_run
//! use statekeeper::http::{Http, Token};
//! # use statekeeper::{BoxError, GenServer, Node};
//!
//! # async fn run<Session: GenServer>(node: Node) -> Result<(), BoxError> {
//! let door = Http::new(&node, Token::read_or_create("http-token")?).expose::<Session>();
//! let app = axum::Router::new().nest_service("/statekeeper", door.service());
//! axum::serve(tokio::net::TcpListener::bind("127.0.0.1:8080").await?, app).await?;
//! # Ok(())
//! # }
//! ```

// The program compiles these files as a module of its own, so they use only the public API. If the program switched the feature on, each
// program with the default features would link `serde_json` and `http`, whose impls break type inference.

mod cluster;
mod exposed;
mod guard;
mod health;
#[doc(hidden)]
pub mod json;
mod metrics;
mod own_metrics;
mod page;
mod problem;
mod servers;
mod service;
mod token;

use std::fmt;
use std::sync::Arc;

use axum::Router;
use axum::middleware::from_fn_with_state;
use statekeeper::{BoxError, GenServer, Node};

use self::exposed::Types;
use self::guard::Guard;
use self::own_metrics::{OwnMetrics, Source};

#[doc(hidden)]
pub use cluster::Switches;
#[doc(hidden)]
pub use guard::Admitted;
pub use service::{Body, Service};
pub use token::{Token, TokenError};

/// How many requests a second the door takes, unless [`Http::rate_max`] says otherwise.
pub const RATE_MAX: u32 = 50_000;

/// Says what the door shows, and to whom.
pub struct Http {
    node: Node,
    token: Token,
    types: Types,
    metrics: Vec<Source>,
    takes_any_host: bool,
    rate_max: u32,
    switches: Option<Arc<dyn Switches>>,
}

impl Http {
    /// A door to that node, for clients that have the token. The node [counts its calls](Node::count_calls) from now on.
    pub fn new(node: &Node, token: Token) -> Self {
        node.count_calls();
        Self {
            node: node.clone(),
            token,
            types: Types::default(),
            metrics: Vec::new(),
            takes_any_host: false,
            rate_max: RATE_MAX,
            switches: None,
        }
    }

    /// Lets clients read, call, list and delete the servers of that type, whichever nodes host it. They can make each of its calls, also
    /// those that you meant for timers and other servers.
    #[must_use]
    pub fn expose<G: GenServer>(mut self) -> Self {
        self.types.add::<G>(false);
        self
    }

    /// Like [`expose`](Self::expose), but each answer [waits for the disks](statekeeper::Server::sure).
    #[must_use]
    pub fn expose_sure<G: GenServer>(mut self) -> Self {
        self.types.add::<G>(true);
        self
    }

    /// Shows your own metrics at `/metrics`, before those of the node. The door calls `text` at each request, and each further function
    /// that you give it. They return the text format of OpenMetrics or of Prometheus, from whichever crate you like.
    ///
    /// These functions may block. If one fails or panics, or they take more than five seconds, the answer has the gauge
    /// `statekeeper_own_metrics_failed` in place of your metrics.
    ///
    /// ```
    /// # use statekeeper::http::Http;
    /// # fn add(door: Http, registry: prometheus_client::registry::Registry) -> Http {
    /// door.metrics(move || {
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

    /// Takes requests for any host. By default the door takes only those for `localhost` and for IP addresses. Say this only where TLS
    /// protects the token on its way.
    #[must_use]
    pub fn any_host(mut self) -> Self {
        self.takes_any_host = true;
        self
    }

    /// Sets how many requests a second the door takes, at least one. Further ones get the status 429. Requests without the token do not count.
    #[must_use]
    pub fn rate_max(mut self, requests: u32) -> Self {
        self.rate_max = requests.max(1);
        self
    }

    /// Gives the page buttons that end and start nodes.
    #[doc(hidden)]
    #[must_use]
    pub fn switches(mut self, switches: Arc<dyn Switches>) -> Self {
        self.switches = Some(switches);
        self
    }

    /// Makes the service. It keeps the node running, as any handle does.
    pub fn service(self) -> Service {
        let guard = Guard::new(self.token, self.takes_any_host, self.rate_max);
        let types = self.types.names();
        let guarded = Router::new()
            .merge(page::routes())
            .merge(metrics::routes(&self.node, OwnMetrics::new(self.metrics)))
            .merge(cluster::routes(&self.node, types, self.switches))
            .merge(servers::routes(&self.node, self.types))
            .fallback(problem::no_route)
            .method_not_allowed_fallback(problem::no_method)
            .layer(from_fn_with_state(Arc::new(guard), guard::check));
        Service::of(health::routes(&self.node).merge(guarded))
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
