//! An HTTP/1 server with limits on its connections, TLS, and a graceful shutdown.
//!
//! | file | job |
//! | --- | --- |
//! | `slots.rs` | the connection limit, and eviction at that limit |
//! | `connection.rs` | serves one connection, with its timeouts |
//! | `stream.rs` | the memory of the connections whose clients do not read |
//! | `handler.rs` | the service, type-erased |
//! | `node.rs` | the node whose metrics and shutdown the server follows |
//! | `tls.rs` | reads the certificate, and follows its renewals |

mod connection;
pub(crate) mod handler;
pub(crate) mod node;
mod slots;
mod stream;
mod tls;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use crate::Node;
use crate::http_stats::CloseReason;
use socket2::SockRef;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use self::connection::HttpConnection;
use self::handler::{HttpService, RequestHandler};
use self::node::HttpServerNode;
use self::slots::ConnectionSlots;
use self::tls::Tls;

/// By default, there is one connection for so many bytes of the budget, and at least so many.
const BUDGET_PER_CONNECTION: usize = 80 << 10;
const CONNECTIONS_MIN: usize = 2_048;
/// The backoff after a failed accept, for example without file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// How long a shutdown waits for the responses in progress.
const FINISH_MAX: Duration = Duration::from_secs(5);

/// An HTTP/1 server in which no client can keep the requests of others out with its connections.
/// Use it in place of `axum::serve`, which has no limits. [`main`](crate::app::main) runs one for
/// you.
///
/// | limit | beyond it |
/// | --- | --- |
/// | [2,048 connections or more](Self::connections_max) | an old one is closed, idle ones before event streams, unless it has presented the token of the HTTP API, or is a WebSocket or the stream of a named caller |
/// | seven eighths of them for those three kinds | a further one can be closed like any other; a further WebSocket gets the status 503 |
/// | half of those for the streams or the requests of one named caller of a typed API, and three quarters for both | a further one is among the first to be closed |
/// | 32 KiB and 100 headers in the head of a request | the status 431 |
/// | 10 s for a TLS handshake, 65 min for the next head, 30 s without reading | the connection is closed |
/// | a share of the [node](Self::node)'s memory budget for clients that do not read | the one that has waited longest is closed |
///
/// The size of a body and the time of a handler are up to the service. So is a WebSocket: close
/// idle ones, or they keep later ones out. An event stream on a route without the token can be
/// closed at the limit, so its client must reconnect, as browsers do.
///
/// If the service does not read a request's body, the server discards it, or responds with
/// `Connection: close`. So a refusal never breaks the client's next request. A client that closes
/// its sending side early, as `nc -N` does, may get no response although its call has run.
///
/// Each request has the client's address in the extension `axum::extract::ConnectInfo<SocketAddr>`.
///
/// ```no_run
/// use statekeeper::app::HttpServer;
/// use tokio::net::TcpListener;
/// # use statekeeper::{BoxError, Node};
///
/// # async fn run(node: Node, routes: axum::Router) -> Result<(), BoxError> {
/// let server = HttpServer::new(TcpListener::bind("0.0.0.0:443").await?);
/// let server = server.node(&node).tls("cert.pem", "key.pem")?;
/// server.serve(routes, node.leave_on_signal()).await
/// # }
/// ```
#[must_use = "nothing is served until you call `serve`"]
pub struct HttpServer {
    listener: TcpListener,
    tls: Option<Tls>,
    pub(crate) node: Arc<HttpServerNode>,
    connections_max: Option<usize>,
}

impl HttpServer {
    /// A server for plain HTTP on that listener. It raises the listener's backlog to the system's
    /// limit, so that many clients can reconnect at once.
    pub fn new(listener: TcpListener) -> Self {
        // If this fails, a client that finds the backlog full is delayed by a second.
        let _ = SockRef::from(&listener).listen(i32::MAX);
        Self {
            listener,
            tls: None,
            node: Arc::default(),
            connections_max: None,
        }
    }

    /// Ties the server to a node. While the node shuts down, each response has `Connection: close`,
    /// so that clients with a connection pool move to other nodes. The node's metrics and alarms
    /// cover all responses, the closed connections and the certificate. Like any handle, the server
    /// then keeps the node running.
    pub fn node(self, node: &Node) -> Self {
        self.node.set(node);
        self
    }

    /// Serves TLS, with the certificate chain and the private key in these PEM files. The server
    /// follows changes of the files within two seconds, and keeps the previous certificate while
    /// they are invalid. It logs a warning if the certificate has expired.
    ///
    /// The server uses rustls with the provider `ring`, and installs no default provider. If your
    /// program links `aws-lc-rs` too, as the feature `ractor_cluster` does, rustls cannot choose
    /// for your own connections. Then call a provider's `install_default` first in `main`.
    ///
    /// # Errors
    /// A file cannot be read, or the key is not that of the certificate. Or it is of another kind
    /// than RSA of 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519.
    pub fn tls(mut self, cert: impl AsRef<Path>, key: impl AsRef<Path>) -> io::Result<Self> {
        let tls = Tls::read(cert.as_ref(), key.as_ref()).map_err(io::Error::other)?;
        tls.warn_of_expiry();
        self.tls = Some(tls);
        Ok(self)
    }

    /// Sets the limit on open connections, at least 8. The default is one for each 80 KiB of the
    /// [node](Self::node)'s memory budget that its records leave, and at least 2,048. At most half
    /// of the process's limit on open files applies.
    pub fn connections_max(mut self, connections: usize) -> Self {
        self.connections_max = Some(connections.max(8));
        self
    }

    /// The listening address.
    ///
    /// # Errors
    /// The operating system does not report it.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves requests until `shutdown` completes, and returns its output. Before that, it closes
    /// the listener and lets the responses in progress finish, for at most 5 s. Dropping the future
    /// closes the connections at once. A WebSocket belongs to its handler, and stays open.
    pub async fn serve<T>(self, service: impl HttpService, shutdown: impl Future<Output = T>) -> T {
        self.serve_erased(handler::erased(service), shutdown).await
    }

    pub(crate) async fn serve_erased<T>(
        self,
        handler: RequestHandler,
        shutdown: impl Future<Output = T>,
    ) -> T {
        let closing = watch::Sender::new(());
        let output = tokio::select! {
            never = self.accept(handler, &closing) => match never {},
            never = self.follow_certificate() => match never {},
            output = shutdown => output,
        };
        drop(self.listener);
        closing.send_replace(());
        let _ = timeout(FINISH_MAX, closing.closed()).await;
        output
    }

    async fn follow_certificate(&self) -> Infallible {
        match &self.tls {
            Some(tls) => {
                let report = || self.node.stats().set_certificate(tls.validity());
                tls.follow(report).await
            }
            None => std::future::pending().await,
        }
    }

    async fn accept(&self, handler: RequestHandler, closing: &watch::Sender<()>) -> Infallible {
        let slots = ConnectionSlots::new();
        let blocked = Arc::default();
        loop {
            let Ok((stream, peer)) = self.listener.accept().await else {
                sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            // The server may have begun before its node, and the records change.
            slots.resize(self.connections_max.unwrap_or_else(|| {
                let budget = self.node.get().map_or(0, Node::budget_for_connections);
                CONNECTIONS_MIN.max(budget / BUDGET_PER_CONNECTION)
            }));
            // Without a slot, the limit on open files is extremely low. Close the connection.
            let Some(slot) = slots.acquire().await else {
                self.node.stats().count_closed(CloseReason::Limit);
                continue;
            };
            let connection = HttpConnection {
                peer,
                handler: handler.clone(),
                node: Arc::clone(&self.node),
                blocked: Arc::clone(&blocked),
                closing: closing.subscribe(),
            };
            tokio::spawn(connection.serve(stream, self.tls.as_ref().map(Tls::acceptor), slot));
        }
    }
}

impl fmt::Debug for HttpServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpServer")
            .field("listener", &self.listener)
            .field("has_tls", &self.tls.is_some())
            .finish_non_exhaustive()
    }
}
