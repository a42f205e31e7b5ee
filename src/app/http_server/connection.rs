//! Serves one HTTP connection. A client that sends or reads too slowly is disconnected.

use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::http_stats::{CloseReason, HttpStats};
use axum::extract::ConnectInfo;
use axum::http::header::{CONNECTION, RETRY_AFTER};
use axum::http::{Request, StatusCode};
use axum::response::IntoResponse;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_io_timeout::TimeoutStream;
use tokio_rustls::TlsAcceptor;

use super::handler::RequestHandler;
use super::node::HttpServerNode;
use super::slots::{EvictionEntry, SlotGrant};
use super::stream::{BlockedWrites, ConnectionShare, CountedStream};
use crate::http::{Body, Counted, keep_alive, problem, retry_after};

/// The timeout for a TLS handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// The timeout for the head of the next request, and so the keep-alive timeout. A load balancer
/// must close an idle connection first, or its next request may cross our close. Envoy waits
/// longest, for an hour.
const HEAD_TIME_MAX: Duration = Duration::from_secs(65 * 60);
/// After this much silence, TCP probes whether the client's machine still exists.
const PROBE_AFTER: Duration = Duration::from_secs(60);
/// The size limit of a request head, in bytes. A head of up to twice this size may still pass.
const HEAD_MAX: usize = 32 << 10;
/// The write timeout: how long a client may read nothing while output is pending.
const STALL_MAX: Duration = Duration::from_secs(30);

/// The most unsent bytes in the kernel. They count against a container's limit, and a client that
/// does not read would hold 4 MiB there.
#[cfg(target_os = "linux")]
const UNSENT_MAX: u32 = 16 << 10;

/// An accepted connection.
pub(super) struct HttpConnection {
    pub(super) peer: SocketAddr,
    pub(super) handler: RequestHandler,
    pub(super) node: Arc<HttpServerNode>,
    pub(super) blocked: Arc<Mutex<BlockedWrites>>,
    /// Changes when the server shuts down gracefully, and closes when it stops waiting.
    pub(super) closing: watch::Receiver<()>,
}

impl HttpConnection {
    /// Serves requests until the connection ends, is upgraded or is evicted.
    pub(super) async fn serve(self, stream: TcpStream, tls: Option<TlsAcceptor>, slot: SlotGrant) {
        // Without this, a connection is only slower.
        let _ = stream.set_nodelay(true);
        // Without this, a vanished client holds its slot until the keep-alive timeout.
        let _ =
            SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(PROBE_AFTER));
        #[cfg(target_os = "linux")]
        let _ = SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_MAX);
        let mut stream = TimeoutStream::new(stream);
        stream.set_write_timeout(Some(STALL_MAX));
        let stream = Box::pin(stream);
        let share = ConnectionShare {
            _permit: slot.permit,
            node: Arc::clone(&self.node),
            blocked: Arc::clone(&self.blocked),
        };
        let (mut closing, node) = (self.closing.clone(), Arc::clone(&self.node));
        let served = async {
            let Some(tls) = tls else {
                let stream = CountedStream::new(stream, |it| it.get_ref(), share);
                return self.requests(stream, &slot.entry).await;
            };
            let stream = tokio::select! {
                stream = timeout(HANDSHAKE_MAX, tls.accept(stream)) => stream,
                _ = closing.changed() => return None,
            };
            match stream {
                Ok(Ok(stream)) => {
                    let stream = CountedStream::new(stream, |it| it.get_ref().0.get_ref(), share);
                    self.requests(stream, &slot.entry).await
                }
                // The client has closed it, as a TCP health check does.
                Ok(Err(error)) if error.kind() != io::ErrorKind::InvalidData => None,
                _ => Some(CloseReason::Handshake),
            }
        };
        let reason = tokio::select! {
            reason = Box::pin(served) => reason,
            Ok(()) = slot.evicted => Some(CloseReason::Limit),
        };
        if let Some(reason) = reason {
            node.stats().count_closed(reason);
        }
    }

    /// Returns why the server has closed the connection, unless that was its normal end.
    async fn requests(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        entry: &EvictionEntry,
    ) -> Option<CloseReason> {
        let Self {
            peer,
            handler,
            node,
            mut closing,
            ..
        } = self;
        let answer = service_fn(|mut request: Request<Incoming>| {
            entry.begin_request();
            request.extensions_mut().insert(ConnectInfo(peer));
            let (handler, node) = (&handler, &node);
            async move {
                let handle = |request: Request<_>| handler(request.map(Body::new));
                let request = request.map(axum::body::Body::new);
                let mut response = keep_alive::respond(node.get(), request, handle).await;
                let is_stream = problem::is_event_stream(response.headers());
                entry.begin_response(response.extensions().get().copied(), is_stream);
                // The application takes the socket over, so it cannot be evicted any more.
                if response.status() == StatusCode::SWITCHING_PROTOCOLS && !entry.exempt() {
                    let why =
                        "this node has too many connections; try again, or ask another node\n";
                    let busy = (
                        StatusCode::SERVICE_UNAVAILABLE,
                        [(RETRY_AFTER, retry_after::of_refusal("overloaded"))],
                        [(CONNECTION, "close")],
                        why,
                    );
                    response = busy.into_response().map(Body::new);
                }
                if response.extensions().get::<Counted>().is_none() {
                    node.stats().count_response(response.status().as_u16());
                }
                Ok::<_, Infallible>(response)
            }
        });
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIME_MAX)
            .max_buf_size(HEAD_MAX);
        let mut served = pin!(
            http.serve_connection(TokioIo::new(stream), answer)
                .with_upgrades()
        );
        loop {
            tokio::select! {
                ended = &mut served => return close_reason(&ended.err()?, node.stats()),
                changed = closing.changed() => match changed {
                    Ok(()) => served.as_mut().graceful_shutdown(),
                    Err(_) => return None,
                },
            }
        }
    }
}

/// Why hyper has closed a connection. None if the client has. Also counts the response that hyper
/// sends for a malformed request.
fn close_reason(error: &hyper::Error, stats: &HttpStats) -> Option<CloseReason> {
    if error.is_parse() {
        if !error.is_parse_version_h2() {
            stats.count_response(if error.is_parse_too_large() { 431 } else { 400 });
        }
        return Some(CloseReason::Malformed);
    }
    if error.is_timeout() {
        return Some(CloseReason::Idle);
    }
    let cause = error.source()?.downcast_ref::<io::Error>()?;
    (cause.kind() == io::ErrorKind::TimedOut).then_some(CloseReason::Stalled)
}
