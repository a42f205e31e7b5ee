//! Relays a connection through a third node when the direct path is broken, as in a partial network
//! partition.
//!
//! ```text
//!   this node ── RelayTo(target) ──▶ relay, which hears both ── connects ──▶ target
//!   this node ◀──────────────── bytes, both ways ──────────────────────────▶ target
//! ```
//! The two ends then run their ordinary handshake through that connection. So encryption is end to
//! end, and the relay can read nothing of what follows.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::reach::{self, reach};
use crate::log;
use crate::net::auth::cookie::BoundCookie;
use crate::net::auth::handshake::{self, ConnectionPurpose, HandshakeRequest, HandshakeVerdict};
use crate::net::auth::noise::{self, Channel};
use crate::net::auth::refusal::{HandshakeError, HandshakeRefusal};
use crate::net::link::hub::Hub;
use crate::net::link::state::{Link, Stage};
use crate::protocol::types::NodeName;

/// The timeout for a relay to connect.
const RELAY_TIMEOUT: Duration = Duration::from_millis(500);

/// Finds a path to `target` other than `addr`, through the first peer that hears the target. None
/// if no peer does.
///
/// The relay also reports the address at which it reaches the target. If that address is new to us,
/// we try it directly first.
pub(super) async fn find_relay(
    hub: &Hub,
    target: &NodeName,
    addr: &str,
) -> Option<(TcpStream, ConnectionPurpose)> {
    for via in hub.links() {
        let name = &via.peer_id().name;
        if name == target || !hub.hears_directly(&via) {
            continue;
        }
        match timeout(RELAY_TIMEOUT, connect_via(hub, &via, target)).await {
            Ok(Ok((socket, at))) => {
                if let Some(direct) = try_reported_address(hub, addr, at).await {
                    return Some((direct, ConnectionPurpose::Link));
                }
                log::info!(node = %hub.name, peer = %target, via = %name, "no direct path: another node relays the link");
                return Some((socket, ConnectionPurpose::RelayedLink));
            }
            Ok(Err(ended)) => {
                log::debug!(node = %hub.name, peer = %target, via = %name, reason = %ended, "the node does not relay");
            }
            Err(_) => {}
        }
    }
    None
}

/// Tries the address at which a relay reaches the peer that advertises `addr`, unless we know that
/// address already.
async fn try_reported_address(hub: &Hub, addr: &str, at: Option<SocketAddr>) -> Option<TcpStream> {
    // Another machine's loopback address is useless here.
    let at = at.filter(|at| !at.ip().is_loopback() && hub.seen.at(addr) != Some(*at))?;
    let direct = timeout(RELAY_TIMEOUT, reach::connect(hub, at)).await.ok()?;
    hub.seen.record(addr, at);
    direct.ok()
}

async fn connect_via(
    hub: &Hub,
    via: &Link,
    target: &NodeName,
) -> Result<(TcpStream, Option<SocketAddr>), HandshakeError> {
    let member = &via.peer.member;
    let socket = reach(hub, &member.addr).await;
    let socket = socket.map_err(|_| HandshakeError::NotANode("it cannot be reached"))?;
    let (mut channel, binding) = noise::connect(socket).await?;
    let (cookie, us) = (hub.config.cookie.on(binding), hub.begin().us);
    let (name, purpose) = (
        member.id.name.as_str(),
        ConnectionPurpose::RelayTo(target.clone()),
    );
    let proposal = handshake::propose(&mut channel, &cookie, &us, Some(name), purpose).await?;
    handshake::go(&mut channel).await?;
    let at = proposal.at.and_then(|at| at.parse().ok());
    Ok((channel.io, at))
}

/// Serves as the relay: forwards a connection to `target`, if this node hears it directly. `stream`
/// is the connection that brought the request.
pub(super) async fn serve_relay(
    hub: &Arc<Hub>,
    mut stream: Channel<TcpStream>,
    cookie: &BoundCookie<'_>,
    request: &HandshakeRequest,
    target: &NodeName,
) -> Result<(), HandshakeError> {
    let us = hub.begin().us;
    let onward = hub.links().into_iter();
    let mut onward =
        onward.filter(|link| link.peer_id().name == *target && hub.hears_directly(link));
    let onward = request
        .check(&us)
        .and_then(|()| onward.next().ok_or(HandshakeRefusal::Busy));
    let verdict = match &onward {
        Ok(link) => HandshakeVerdict::Accept {
            have: None,
            at: hub.seen.at(&link.peer.member.addr).map(|at| at.to_string()),
        },
        Err(refusal) => HandshakeVerdict::Refuse(refusal.clone()),
    };
    handshake::answer(&mut stream, cookie, &us, request, &verdict).await?;
    let Ok(onward) = onward else { return Ok(()) };
    let Ok(mut there) = reach(hub, &onward.peer.member.addr).await else {
        return handshake::refuse(&mut stream, HandshakeRefusal::Busy).await;
    };
    handshake::ready(&mut stream).await?;
    let (hub, from) = (Arc::clone(hub), request.peer.member.addr.clone());
    tokio::spawn(async move {
        let mut here = stream.io;
        let ends = [from, Arc::clone(&onward.peer.member.addr)];
        tokio::select! {
            // When one end closes the connection, the other end sees that, too.
            _ = copy_bidirectional(&mut here, &mut there) => {}
            () = hub.partitioned_from(&ends) => {}
            // If this node is cut off for a while, it never sees the two connections close.
            () = onward.reaches(Stage::Lost) => {}
            () = hub.stops() => {}
        }
    });
    Ok(())
}
