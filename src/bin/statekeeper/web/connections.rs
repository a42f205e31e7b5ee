//! Accepts the connections of the door for HTTP, and sees to it that no client keeps others out.
//!
//! A client that is slow to ask or to read loses its connection. At the limit of connections, the oldest one that has never shown the
//! token makes room. The last eighth of the connections may have to make room with the token, too. So nobody can use up the files of
//! the node, or keep a balancer's questions out.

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

/// The most connections, unless that is more than half of the files that the process may open.
const CONNECTIONS_MAX: u64 = 2_048;
/// How long a client may take for a handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// How long it may take for the head of its next request. Balancers close their idle connections after a minute, and should be first.
const HEAD_TIME_MAX: Duration = Duration::from_secs(75);
/// The most bytes of that head.
const HEAD_MAX: usize = 32 << 10;
/// How long a client may read nothing while we have something to write.
const STALL_MAX: Duration = Duration::from_secs(30);
/// The pause after a connection that could not be accepted, for example without file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The connections that have not shown the token, oldest first. Each has a way to end it.
#[derive(Clone, Default)]
struct Strangers(Arc<Mutex<BTreeMap<u64, oneshot::Sender<()>>>>);

impl Strangers {
    fn list(&self) -> MutexGuard<'_, BTreeMap<u64, oneshot::Sender<()>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a connection off the list, unless the list and the `free` places would then be fewer than the `reserve`.
    fn trust(&self, number: u64, free: usize, reserve: usize) {
        let mut list = self.list();
        if list.len() + free > reserve {
            list.remove(&number);
        }
    }

    /// Ends the oldest one. False if there is none.
    fn make_room(&self) -> bool {
        let oldest = self.list().pop_first();
        // If this fails, the connection is about to end by itself.
        oldest.map(|(_, end)| end.send(())).is_some()
    }
}

/// Serves connections for ever.
pub(super) async fn serve(listener: TcpListener, tls: Option<TlsAcceptor>, service: Service) {
    let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
    let most = CONNECTIONS_MAX.min(files / 2) as usize;
    let places = Arc::new(Semaphore::new(most));
    let strangers = Strangers::default();
    for number in 0_u64.. {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        if places.available_permits() == 0 && !strangers.make_room() {
            // The process may open hardly any file. The client finds its connection closed.
            continue;
        }
        let place = Arc::clone(&places).acquire_owned().await;
        let (end, ended) = oneshot::channel();
        strangers.list().insert(number, end);
        let (strangers, tls, service) = (strangers.clone(), tls.clone(), service.clone());
        let places = Arc::clone(&places);
        tokio::spawn(async move {
            let trust = || strangers.trust(number, places.available_permits(), most / 8);
            tokio::select! {
                () = Box::pin(connection(stream, tls, service, &trust)) => drop(strangers.list().remove(&number)),
                Ok(()) = ended => {}
            }
            drop(place);
        });
    }
}

/// Serves one connection. Calls `trust` whenever a request has had the token.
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
    // A connection that breaks is the client's news, and anybody could fill the log with it.
    let _ = http.serve_connection(TokioIo::new(stream), answer).await;
}
