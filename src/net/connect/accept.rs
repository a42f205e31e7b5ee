//! Accepts inbound connections: the TCP listener, its choice of port, and the acceptor's side of
//! each handshake.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout};

use super::{relay, remote_shell};
use crate::error::StartError;
use crate::host::names::loopback;
use crate::log;
use crate::log::throttle::Throttle;
use crate::net::auth::handshake::{self, ConnectionPurpose, HandshakeVerdict};
use crate::net::auth::pending_handshakes::{HandshakeSlot, Unproven};
use crate::net::auth::refusal::{HandshakeError, HandshakeRefusal};
use crate::net::auth::{death_notice, noise};
use crate::net::config::NetConfig;
use crate::net::counters::count;
use crate::net::event::NetEvent;
use crate::net::link::arbiter;
use crate::net::link::hub::{Hub, Registered};
use crate::net::link::task::PendingLink;

/// The limit on unauthenticated connections.
const UNPROVEN_MAX: usize = 512;
/// The timeout for the whole handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long binding is retried while the address is in use, and at which interval.
const BIND_TIMEOUT: Duration = Duration::from_millis(500);
const BIND_RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// The backoff after a failed `accept`, for example because too many files are open.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Binds the listener to the configured address, or to the best port of our range.
///
/// Without an address, it first tries the port that this name had before, then the ports that no
/// other name had, and then all others.
pub(crate) async fn bind(config: &NetConfig) -> Result<TcpListener, StartError> {
    if let Some(addr) = config.listen {
        let failed = |reason| StartError::Listen {
            addr: addr.to_string(),
            reason,
        };
        return bind_with_retry(addr).await.map_err(failed);
    }
    let before = config
        .before
        .filter(|addr| addr.ip().is_loopback())
        .map(|addr| addr.port());
    let before = before.filter(|port| config.ports.contains(port));
    let (taken, free): (Vec<u16>, Vec<u16>) = config
        .ports
        .clone()
        .partition(|port| config.avoid.contains(port));
    let mut last = io::Error::from(io::ErrorKind::AddrInUse);
    for port in before.into_iter().chain(free).chain(taken) {
        match TcpListener::bind(loopback(port)).await {
            Ok(listener) => return Ok(listener),
            Err(e) => last = e,
        }
    }
    let addr = format!(
        "127.0.0.1, ports {} to {}",
        config.ports.start(),
        config.ports.end()
    );
    Err(StartError::Listen { addr, reason: last })
}

/// Binds an address, and retries briefly while it is in use. It may be held by a process that is
/// exiting, or by a forked child, which has copies of all its parent's sockets until `exec`.
async fn bind_with_retry(addr: SocketAddr) -> io::Result<TcpListener> {
    let deadline = Instant::now() + BIND_TIMEOUT;
    loop {
        match TcpListener::bind(addr).await {
            Err(e) if e.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                sleep(BIND_RETRY_INTERVAL).await;
            }
            bound => return bound,
        }
    }
}

/// Accepts connections until its task is aborted.
pub(crate) async fn run(hub: Arc<Hub>, listener: TcpListener) {
    let unproven = Unproven::new(UNPROVEN_MAX);
    let failures = Throttle::default();
    loop {
        let (stream, addr) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                if let Some(suppressed) = failures.pass() {
                    log::warn!(node = %hub.name, %error, suppressed, "cannot accept a connection");
                }
                sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        count(&hub.tally.accepted);
        let handshake = |slot| handshake_within_time(Arc::clone(&hub), stream, addr, slot);
        if unproven.spawn(addr.ip(), handshake) {
            count(&hub.tally.crowded);
            if let Some(suppressed) = hub.flood_log.pass() {
                log::warn!(
                    node = %hub.name,
                    suppressed,
                    "too many handshakes at a time: the oldest is given up"
                );
            }
        }
    }
}

async fn handshake_within_time(
    hub: Arc<Hub>,
    stream: TcpStream,
    addr: SocketAddr,
    slot: HandshakeSlot,
) {
    match timeout(HANDSHAKE_TIMEOUT, serve(&hub, stream, addr, slot)).await {
        Ok(Ok(())) => {}
        Ok(Err(ended)) => hub.log_ended(&ended, addr),
        Err(_) => hub.log_ended(&HandshakeError::Io(io::ErrorKind::TimedOut.into()), addr),
    }
}

async fn serve(
    hub: &Arc<Hub>,
    mut stream: TcpStream,
    addr: SocketAddr,
    slot: HandshakeSlot,
) -> Result<(), HandshakeError> {
    stream.set_nodelay(true)?;
    let own = stream.local_addr().ok();
    let mut first = [0; 2];
    stream.read_exact(&mut first).await?;
    match first {
        noise::MAGIC => {}
        noise::TLS_HELLO => return Err(noise::refuse_tls(&mut stream).await),
        length => {
            let who = death_notice::receive(&mut stream, length, &hub.config.cookie).await?;
            (hub.events)(NetEvent::Died(who));
            return Ok(stream.write_u8(0).await?);
        }
    }
    let (mut stream, binding) = noise::accept(stream).await?;
    let cookie = &hub.config.cookie.on(binding);
    let request = handshake::receive_request(&mut stream, cookie).await?;
    drop(slot);
    match &request.purpose {
        ConnectionPurpose::RelayTo(target) => {
            return relay::serve_relay(hub, stream, cookie, &request, target).await;
        }
        ConnectionPurpose::Ask => return remote_shell::answer(hub, stream, cookie, &request).await,
        ConnectionPurpose::Link | ConnectionPurpose::RelayedLink => {}
    }
    let mut attempt = hub.begin();
    attempt.is_relayed = request.purpose == ConnectionPurpose::RelayedLink;
    let peer = &request.peer.member.id;
    let checked = request.check(&attempt.us);
    let verdict = match checked.and_then(|()| hub.admit(&request.peer)) {
        Err(refusal) => HandshakeVerdict::Refuse(refusal),
        Ok(()) => arbiter::verdict(&attempt.us.member.id.name, &peer.name, hub.existing(peer)),
    };
    match handshake::answer(&mut stream, cookie, &attempt.us, &request, &verdict).await {
        // The peer has proven the cookie, so we believe it: our own incarnation is stale.
        Err(HandshakeError::Refused(HandshakeRefusal::Stale(known))) => {
            (hub.events)(NetEvent::Stale { known });
            return Err(HandshakeError::Refused(HandshakeRefusal::Stale(known)));
        }
        answered => answered?,
    }
    if !attempt.is_relayed {
        hub.seen
            .record_from(&request.peer.member.addr, addr.ip(), own);
    }
    let have = match verdict {
        HandshakeVerdict::Accept { have, .. } => have,
        HandshakeVerdict::Refuse(refusal) => return Err(HandshakeError::Refusing(refusal)),
    };
    let decide = |me: &_, existing| arbiter::accept(me, &peer.name, existing, have);
    let pending = match hub.register(&attempt, &request.peer, false, decide) {
        Registered::Taken(link) => PendingLink::new(hub, link),
        Registered::Kept => {
            return handshake::refuse(&mut stream, HandshakeRefusal::AlreadyConnected).await;
        }
        Registered::Void => return handshake::refuse(&mut stream, HandshakeRefusal::Busy).await,
    };
    hub.await_earlier_links(&pending.link).await;
    handshake::ready(&mut stream).await?;
    log::debug!(node = %hub.name, peer = %peer, %addr, "handshake accepted");
    // If another link has replaced this one, the peer notices when the connection closes.
    pending.open(stream);
    Ok(())
}

impl Hub {
    /// Counts a handshake that ended without a link.
    pub(super) fn count_ended(&self, ended: &HandshakeError) {
        let tally = &self.tally;
        count(match ended {
            HandshakeError::Io(_) => &tally.unfinished,
            HandshakeError::NotANode(_) => &tally.not_a_node,
            HandshakeError::Tls | HandshakeError::OtherRelease(_) => &tally.refused_version,
            HandshakeError::Refused(refusal) | HandshakeError::Refusing(refusal) => match refusal {
                HandshakeRefusal::Cookie => &tally.refused_cookie,
                HandshakeRefusal::Myself
                | HandshakeRefusal::NameInUse
                | HandshakeRefusal::WrongName(_) => &tally.refused_name,
                HandshakeRefusal::Stale(_) | HandshakeRefusal::Clock => &tally.refused_stale,
                HandshakeRefusal::AlreadyConnected
                | HandshakeRefusal::Busy
                | HandshakeRefusal::NoAdminSocket => &tally.refused_duplicate,
                HandshakeRefusal::NotKnown => &tally.refused_version,
                HandshakeRefusal::Malformed => &tally.not_a_node,
            },
        });
    }

    /// Counts and logs an inbound handshake that ended without a link.
    fn log_ended(&self, ended: &HandshakeError, addr: SocketAddr) {
        self.count_ended(ended);
        let node = &self.name;
        // These failures are routine: nodes keep redialling lost peers, and reach themselves or
        // whichever node has the port now.
        let is_usual = match ended {
            HandshakeError::Io(_) => true,
            HandshakeError::Refused(refusal) | HandshakeError::Refusing(refusal) => matches!(
                refusal,
                // Busy: a peer asked us to relay to a lost node, which we do not hear either.
                HandshakeRefusal::Myself
                    | HandshakeRefusal::WrongName(_)
                    | HandshakeRefusal::AlreadyConnected
                    | HandshakeRefusal::Busy
            ),
            HandshakeError::NotANode(_) | HandshakeError::Tls | HandshakeError::OtherRelease(_) => {
                false
            }
        };
        if is_usual {
            return log::debug!(%node, peer = %addr, reason = %ended, "handshake not finished");
        }
        // Deduplicate by IP address, since the source port differs each time.
        if let Some(suppressed) = self.refusals.pass(&format!("{} {ended}", addr.ip())) {
            log::warn!(%node, peer = %addr, suppressed = (suppressed > 0).then_some(suppressed), "refused a connection: {ended}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_address_that_is_free_soon_is_waited_for() {
        let last = TcpListener::bind(loopback(0)).await.unwrap();
        let addr = last.local_addr().unwrap();
        let ends = async {
            sleep(2 * BIND_RETRY_INTERVAL).await;
            drop(last);
        };
        // If a stall makes both due at once, the address is freed first.
        let ((), bound) = tokio::join!(biased; ends, bind_with_retry(addr));
        assert_eq!(bound.unwrap().local_addr().unwrap(), addr);
        assert!(
            bind_with_retry("192.0.2.1:1".parse().unwrap())
                .await
                .is_err()
        );
    }
}
