//! The accept loop of the Erlang listener. It admits a node that is on this machine and proves the
//! cookie in time, up to a connection limit.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, Shared};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::{sleep, timeout};

use super::connection;
use super::cookie::{CookieFile, ErlangCookie};
use super::handshake::{self, ChallengedPeer};
use super::names::RegisteredNames;
use super::session::Session;
use crate::log::throttle::Throttle;
use crate::log::{debug, one_line, warn};
use crate::net::auth::pending_handshakes::{HandshakeSlot, Unproven};
use crate::node::Node;
use crate::util::blocking::run_blocking;

/// The connection limit for Erlang nodes. Further nodes are refused.
const PEERS_MAX: usize = 64;
/// The limit on unauthenticated connections. A further one closes the oldest.
const UNPROVEN_MAX: usize = 128;
/// The timeout for the whole handshake, as in Erlang.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(7);
/// The backoff after a failed `accept`, for example because too many files are open.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Completes when the listener closes.
pub(super) type Closed = Shared<BoxFuture<'static, ()>>;

/// The state that all connections of a listener share.
pub(super) struct Listener {
    names: Arc<RegisteredNames>,
    cookie: CookieFile,
    /// Each admitted peer holds a permit until its jobs have ended.
    peer_permits: Semaphore,
    is_closing: watch::Sender<bool>,
    /// Log rate limits, since any local process can trigger log lines. They are separate so that
    /// lines about foreign clients cannot crowd out lines about Erlang nodes.
    foreign_log: Throttle,
    peer_log: Throttle,
}

/// Why a connection was not admitted.
enum AdmitError {
    /// The connection broke, or the listener is closing.
    Silent,
    NotErlang,
    Peer(String),
}

impl From<io::Error> for AdmitError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::InvalidData => Self::NotErlang,
            _ => Self::Silent,
        }
    }
}

/// Reads the cookie on a blocking thread, since the disk may be slow.
pub(super) async fn read_cookie(
    file: &CookieFile,
    node: &Node,
) -> Result<Option<ErlangCookie>, String> {
    let (file, node) = (file.clone(), node.clone());
    run_blocking(move || file.read(&node)).await
}

/// Whether the peer is on this machine. A local process connects from a loopback address, or from
/// the address that it connects to.
fn is_local(peer: SocketAddr, own: SocketAddr) -> bool {
    peer.ip().is_loopback() || peer.ip() == own.ip()
}

impl Listener {
    pub(super) fn new(names: RegisteredNames, cookie: CookieFile) -> Self {
        Self {
            names: Arc::new(names),
            cookie,
            peer_permits: Semaphore::new(PEERS_MAX),
            is_closing: watch::Sender::new(false),
            foreign_log: Throttle::default(),
            peer_log: Throttle::default(),
        }
    }

    /// Accepts connections, and never returns. The connections outlive this future, and end at once
    /// when `closed` completes.
    pub(super) async fn accept(self: Arc<Self>, socket: TcpListener, closed: Closed) {
        let unproven = Unproven::new(UNPROVEN_MAX);
        loop {
            let (stream, peer) = match socket.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    self.log(
                        &self.peer_log,
                        &format!("cannot accept a connection from Erlang: {error}"),
                    );
                    sleep(ACCEPT_BACKOFF).await;
                    continue;
                }
            };
            if !stream.local_addr().is_ok_and(|own| is_local(peer, own)) {
                let text = format!(
                    "refused {peer}: the Erlang listener is for this machine only, since its traffic is not encrypted; run a node there, too"
                );
                self.log(&self.foreign_log, &text);
                continue;
            }
            let (listener, closed) = (Arc::clone(&self), closed.clone());
            unproven.spawn(peer.ip(), async move |slot| {
                tokio::select! {
                    () = listener.serve(stream, slot) => {}
                    () = closed => {}
                }
            });
        }
    }

    /// Graceful shutdown: stops reading and admitting, and waits until all jobs have ended.
    pub(super) async fn drain(&self) {
        self.is_closing.send_replace(true);
        let _all = self.peer_permits.acquire_many(PEERS_MAX as u32).await;
    }

    async fn serve(&self, mut stream: TcpStream, unproven: HandshakeSlot) {
        let (peer, _permit) = match timeout(HANDSHAKE_TIMEOUT, self.admit(&mut stream)).await {
            Ok(Ok(admitted)) => admitted,
            Ok(Err(AdmitError::Peer(text))) => return self.log(&self.peer_log, &text),
            Ok(Err(AdmitError::NotErlang)) => {
                let text = "refused a connection to the Erlang listener: it is not from an Erlang node of OTP 23 or later";
                return self.log(&self.foreign_log, text);
            }
            Ok(Err(AdmitError::Silent)) | Err(_) => return,
        };
        drop(unproven);
        let (node, name) = (self.names.node.name(), one_line(&peer.name));
        debug!(%node, "the Erlang node {name} has connected");
        let mut session = Session::new(Arc::clone(&self.names), peer.flags);
        let mut is_closing = self.is_closing.subscribe();
        let closing = async { is_closing.wait_for(|it| *it).await.is_ok() };
        let hung_up = |why| {
            self.log(
                &self.peer_log,
                &format!("hung up on the Erlang node {name}: {why}"),
            )
        };
        match connection::serve(stream, &mut session, closing).await {
            Ok(()) => debug!(%node, "the Erlang node {name} has gone"),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => hung_up("it reads nothing"),
            Err(_) => hung_up("it has sent an invalid frame"),
        }
        // Casts are still executed after their sender has disconnected.
        while session.finish_one().await.is_some() {
            session.outgoing.take();
        }
    }

    async fn admit(
        &self,
        stream: &mut TcpStream,
    ) -> Result<(ChallengedPeer, SemaphorePermit<'_>), AdmitError> {
        stream.set_nodelay(true)?;
        let peer = handshake::challenge(stream, &self.names.us).await?;
        let name = one_line(&peer.name);
        let refused =
            |why: &str| AdmitError::Peer(format!("refused the Erlang node {name}: {why}"));
        let cookie = read_cookie(&self.cookie, &self.names.node).await;
        let cookie = cookie.map_err(|why| refused(&why))?;
        let cookie = cookie.filter(|cookie| peer.knows(cookie)).ok_or_else(|| {
            refused(&match &self.cookie {
                CookieFile::Named(path) => format!("it does not have the cookie of {}; give it that one", path.display()),
                CookieFile::Usual => "it does not have the cookie of ~/.erlang.cookie; start it as this user, without -setcookie, or give this node a file with its cookie".to_owned(),
            })
        })?;
        if *self.is_closing.borrow() {
            return Err(AdmitError::Silent);
        }
        let full = |_| {
            refused(&format!(
                "{PEERS_MAX} are connected already; end some of them"
            ))
        };
        let permit = self.peer_permits.try_acquire().map_err(full)?;
        peer.welcome(stream, &cookie).await?;
        Ok((peer, permit))
    }

    fn log(&self, throttle: &Throttle, text: &str) {
        if let Some(suppressed) = throttle.pass() {
            let suppressed = (suppressed > 0).then_some(suppressed);
            warn!(node = %self.names.node.name(), suppressed, "{text}");
        }
    }
}
