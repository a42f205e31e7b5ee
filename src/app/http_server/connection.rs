//! Serves one HTTP connection. A client that sends or reads too slowly is disconnected.

use std::convert::Infallible;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::ConnectInfo;
use axum::http::header::{CONNECTION, RETRY_AFTER};
use axum::http::{Request, StatusCode};
use axum::response::IntoResponse;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::timeout;
use tokio_io_timeout::TimeoutStream;
use tokio_rustls::TlsAcceptor;

use super::handler::RequestHandler;
use super::slots::{EvictionEntry, SlotGrant};
use crate::http::{Admitted, Body};

/// The timeout for a TLS handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// The timeout for the head of the next request, and so the keep-alive timeout. Load balancers
/// close idle connections after a minute, and should close first.
const HEAD_TIME_MAX: Duration = Duration::from_secs(75);
/// The size limit of a request head, in bytes.
const HEAD_MAX: usize = 32 << 10;
/// The write timeout: how long a client may read nothing while output is pending.
const STALL_MAX: Duration = Duration::from_secs(30);

/// An accepted connection.
pub(super) struct HttpConnection {
    pub(super) peer: SocketAddr,
    pub(super) handler: RequestHandler,
    /// Changes when the server shuts down gracefully, and closes when it stops waiting.
    pub(super) closing: watch::Receiver<()>,
}

impl HttpConnection {
    /// Serves requests until the connection ends, is upgraded or is evicted.
    pub(super) async fn serve(self, stream: TcpStream, tls: Option<TlsAcceptor>, slot: SlotGrant) {
        // Without this, a connection is only slower.
        let _ = stream.set_nodelay(true);
        let mut stream = TimeoutStream::new(stream);
        stream.set_write_timeout(Some(STALL_MAX));
        let stream = CountedStream {
            stream: Box::pin(stream),
            _permit: slot.permit,
        };
        let mut closing = self.closing.clone();
        let served = async {
            let Some(tls) = tls else {
                return self.requests(stream, &slot.entry).await;
            };
            let stream = tokio::select! {
                stream = timeout(HANDSHAKE_MAX, tls.accept(stream)) => stream,
                _ = closing.changed() => return,
            };
            if let Ok(Ok(stream)) = stream {
                self.requests(stream, &slot.entry).await;
            }
        };
        tokio::select! {
            () = Box::pin(served) => {}
            Ok(()) = slot.evicted => {}
        }
    }

    async fn requests(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        entry: &EvictionEntry,
    ) {
        let Self {
            peer,
            handler,
            mut closing,
        } = self;
        let is_exempt = AtomicBool::new(false);
        let exempt = || is_exempt.load(Relaxed) || entry.exempt() && !is_exempt.swap(true, Relaxed);
        let answer = service_fn(|mut request: Request<Incoming>| {
            request.extensions_mut().insert(ConnectInfo(peer));
            let (response, exempt) = (handler(request.map(Body::new)), &exempt);
            async move {
                let mut response = response.await;
                if response.extensions().get::<Admitted>().is_some() {
                    exempt();
                }
                // The application takes the socket over, so it cannot be evicted any more.
                if response.status() == StatusCode::SWITCHING_PROTOCOLS && !exempt() {
                    let why =
                        "this node has too many connections; try again, or ask another node\n";
                    let busy = (
                        StatusCode::SERVICE_UNAVAILABLE,
                        [(RETRY_AFTER, "1"), (CONNECTION, "close")],
                        why,
                    );
                    response = busy.into_response().map(Body::new);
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
        // Do not log a broken connection: it concerns only the client, and anyone could flood the
        // log.
        loop {
            tokio::select! {
                _ = &mut served => return,
                changed = closing.changed() => match changed {
                    Ok(()) => served.as_mut().graceful_shutdown(),
                    Err(_) => return,
                },
            }
        }
    }
}

/// A socket that holds its slot, also after an upgrade has handed it to the application.
struct CountedStream {
    stream: Pin<Box<TimeoutStream<TcpStream>>>,
    _permit: OwnedSemaphorePermit,
}

type Polled<T> = Poll<io::Result<T>>;

impl AsyncRead for CountedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Polled<()> {
        self.stream.as_mut().poll_read(cx, to)
    }
}

impl AsyncWrite for CountedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Polled<usize> {
        self.stream.as_mut().poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Polled<usize> {
        self.stream.as_mut().poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled<()> {
        self.stream.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled<()> {
        self.stream.as_mut().poll_shutdown(cx)
    }
}
