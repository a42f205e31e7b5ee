//! The accept loop of the HTTP API, with connection limits and timeouts, so that no client can lock
//! others out.
//!
//! A client that sends or reads too slowly is disconnected. At the connection limit, the oldest
//! unauthenticated connection is evicted. The last eighth of the connections stays evictable even
//! after authenticating. So no client can exhaust the node's file descriptors, or lock out a load
//! balancer's health checks.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use nix::sys::resource::{Resource, getrlimit};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{sleep, timeout};
use tokio_io_timeout::TimeoutStream;
use tokio_rustls::TlsAcceptor;

use crate::http::{Admitted, Service};

/// The connection limit, capped at half of the process's limit on open files.
const CONNECTIONS_MAX: u64 = 2_048;
/// The timeout for a TLS handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// The timeout for the head of the next request, and so the keep-alive timeout. Load balancers
/// close idle connections after a minute, and should close first.
const HEAD_TIME_MAX: Duration = Duration::from_secs(75);
/// The size limit of a request head, in bytes.
const HEAD_MAX: usize = 32 << 10;
/// The write timeout: how long a client may read nothing while output is pending.
const STALL_MAX: Duration = Duration::from_secs(30);
/// The backoff after a failed accept, for example without file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The evictable connections, oldest first: mostly those that have not presented the token. Each
/// has a sender that closes it.
#[derive(Clone, Default)]
struct EvictableConnections(Arc<Mutex<BTreeMap<u64, oneshot::Sender<()>>>>);

impl EvictableConnections {
    fn list(&self) -> MutexGuard<'_, BTreeMap<u64, oneshot::Sender<()>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Exempts a connection from eviction, unless the evictable connections and the `free` slots
    /// would then be fewer than the `reserve`.
    fn trust(&self, number: u64, free: usize, reserve: usize) {
        let mut list = self.list();
        if list.len() + free > reserve {
            list.remove(&number);
        }
    }

    /// Evicts the oldest connection. False if there is none.
    fn evict_oldest(&self) -> bool {
        let oldest = self.list().pop_first();
        // If this fails, the connection is already closing.
        oldest.map(|(_, end)| end.send(())).is_some()
    }
}

/// Serves connections forever.
pub(super) async fn serve(listener: TcpListener, tls: Option<TlsAcceptor>, service: Service) {
    let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
    let most = CONNECTIONS_MAX.min(files / 2) as usize;
    let permits = Arc::new(Semaphore::new(most));
    let evictable = EvictableConnections::default();
    for number in 0_u64.. {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        if permits.available_permits() == 0 && !evictable.evict_oldest() {
            // The limit on open files is extremely low. Close the connection.
            continue;
        }
        let permit = Arc::clone(&permits).acquire_owned().await;
        let (end, ended) = oneshot::channel();
        evictable.list().insert(number, end);
        let (evictable, tls, service) = (evictable.clone(), tls.clone(), service.clone());
        let permits = Arc::clone(&permits);
        tokio::spawn(async move {
            let trust = || evictable.trust(number, permits.available_permits(), most / 8);
            tokio::select! {
                () = Box::pin(connection(stream, tls, service, &trust)) => drop(evictable.list().remove(&number)),
                Ok(()) = ended => {}
            }
            drop(permit);
        });
    }
}

/// Serves one connection. Calls `trust` after each authenticated request.
async fn connection(
    stream: TcpStream,
    tls: Option<TlsAcceptor>,
    service: Service,
    trust: &(dyn Fn() + Sync),
) {
    // Without this, a connection is only slower.
    let _ = stream.set_nodelay(true);
    let mut stream = TimeoutStream::new(stream);
    stream.set_write_timeout(Some(STALL_MAX));
    let stream = Box::pin(stream);
    match tls {
        None => requests(stream, service, trust).await,
        Some(tls) => {
            if let Ok(Ok(stream)) = timeout(HANDSHAKE_MAX, tls.accept(stream)).await {
                requests(stream, service, trust).await;
            }
        }
    }
}

async fn requests(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    service: Service,
    trust: &(dyn Fn() + Sync),
) {
    let service = TowerToHyperService::new(service);
    let answer = service_fn(|request| {
        let response = service.call(request);
        async move {
            let response = response.await?;
            if response.extensions().get::<Admitted>().is_some() {
                trust();
            }
            Ok::<_, Infallible>(response)
        }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIME_MAX)
        .max_buf_size(HEAD_MAX);
    // Do not log a broken connection: it concerns only the client, and anyone could flood the log.
    let _ = http.serve_connection(TokioIo::new(stream), answer).await;
}
