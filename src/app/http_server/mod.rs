//! An HTTP/1 server with limits on its connections, TLS, and a graceful shutdown.
//!
//! | file | job |
//! | --- | --- |
//! | `slots.rs` | the connection limit, and eviction at that limit |
//! | `connection.rs` | serves one connection, with its timeouts |
//! | `handler.rs` | the service, type-erased |
//! | `tls.rs` | reads the certificate |

mod connection;
pub(crate) mod handler;
mod slots;
mod tls;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use std::{fmt, io};

use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use self::connection::HttpConnection;
use self::handler::{HttpService, RequestHandler};
use self::slots::ConnectionSlots;

/// The default connection limit.
pub(crate) const CONNECTIONS_MAX: usize = 2_048;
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
/// | [2,048 connections](Self::connections_max) | the oldest one is closed, unless it has presented the token of the HTTP API or is a WebSocket |
/// | seven eighths of them for those two kinds | a further one can be closed like any other; a further WebSocket gets the status 503 |
/// | 32 KiB in the head of a request | the status 431 |
/// | 10 s for a TLS handshake, 75 s for a head, 30 s without reading | the connection is closed |
///
/// The size of a body and the time of a handler are up to the service. So is a WebSocket: close
/// idle ones, or they keep later ones out. An event stream on a route without the token can be
/// closed at the limit, so its client must reconnect, as browsers do.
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
/// let server = server.tls("cert.pem", "key.pem")?;
/// server.serve(routes, node.leave_on_signal()).await
/// # }
/// ```
#[must_use = "nothing is served until you call `serve`"]
pub struct HttpServer {
    listener: TcpListener,
    tls: Option<TlsAcceptor>,
    connections_max: usize,
}

impl HttpServer {
    /// A server for plain HTTP on that listener.
    pub fn new(listener: TcpListener) -> Self {
        Self {
            listener,
            tls: None,
            connections_max: CONNECTIONS_MAX,
        }
    }

    /// Serves TLS, with the certificate chain and the private key in these PEM files.
    ///
    /// # Errors
    /// A file cannot be read, or the key is not that of the certificate.
    pub fn tls(mut self, cert: impl AsRef<Path>, key: impl AsRef<Path>) -> io::Result<Self> {
        self.tls = Some(tls::acceptor(cert.as_ref(), key.as_ref()).map_err(io::Error::other)?);
        Ok(self)
    }

    /// Sets the limit on open connections: 2,048 by default, and at least 8. At most half of the
    /// process's limit on open files applies.
    pub fn connections_max(mut self, connections: usize) -> Self {
        self.connections_max = connections.max(8);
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
            output = shutdown => output,
        };
        closing.send_replace(());
        let _ = timeout(FINISH_MAX, closing.closed()).await;
        output
    }

    async fn accept(
        self,
        handler: RequestHandler,
        closing: &watch::Sender<()>,
    ) -> std::convert::Infallible {
        let slots = ConnectionSlots::new(self.connections_max);
        loop {
            let Ok((stream, peer)) = self.listener.accept().await else {
                sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            // Without a slot, the limit on open files is extremely low. Close the connection.
            if let Some(admission) = slots.acquire().await {
                let connection = HttpConnection {
                    peer,
                    handler: handler.clone(),
                    closing: closing.subscribe(),
                };
                tokio::spawn(connection.serve(stream, self.tls.clone(), admission));
            }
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
