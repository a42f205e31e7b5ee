//! Proxies an admin request to another node, and streams the response back.
//!
//! ```text
//!   initiator                                       acceptor
//!     the handshake, with ConnectionPurpose::Ask
//!     the request, in records; an empty one ─────▶
//!                                           ◀─────  empty records as keepalives, while it runs
//!                                           ◀─────  the response, in records; then EOF
//! ```
//! Each request has its own connection, so that a long response delays no link. Neither side
//! buffers more of a response than it must: the initiator forwards each record before it reads the
//! next. Truncation is detected by whoever deserializes the response.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};

use super::dial::{DialError, encrypt, explain, find_path, timed_out};
use crate::log::unlinked;
use crate::net::auth::cookie::BoundCookie;
use crate::net::auth::handshake::{self, ConnectionPurpose, HandshakeRequest, HandshakeVerdict};
use crate::net::auth::noise::{Channel, PLAIN_MAX};
use crate::net::auth::refusal::{HandshakeError, HandshakeRefusal};
use crate::net::link::answerer::Answerer;
use crate::net::link::hub::Hub;
use crate::net::link::state::Stage;
use crate::protocol::types::NodeName;

/// The maximum size of a request, in bytes: enough for an import of the largest actor, as text.
pub(crate) const QUESTION_MAX: usize = 24 << 20;
/// The keepalive interval while a node executes a request.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// The idle timeout after which a silent node counts as lost.
pub(crate) const IDLE_TIMEOUT: Duration = match cfg!(test) {
    true => Duration::from_secs(3),
    false => Duration::from_secs(10),
};
/// The timeout for the other side to send a request, or to read a record.
const PEER_TIMEOUT: Duration = IDLE_TIMEOUT;
/// How long a request waits for a permit. This is shorter than the handshake timeout.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a proxied request got no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AskError {
    /// We have no link to the node.
    #[error("nothing was carried out: {0}")]
    NotLinked(String),
    /// The node cannot be reached, or refuses us.
    #[error("nothing was carried out, {name} cannot be asked: {reason}")]
    Unreachable {
        /// The node.
        name: NodeName,
        /// What happened, and what to do.
        reason: DialError,
    },
    /// The node has no admin socket open.
    #[error(
        "nothing was carried out: {0} lets no shell in, since it starts or stops; if that lasts, its log says why"
    )]
    NoAdminSocket(NodeName),
    /// The node is at its concurrency limit.
    #[error("nothing was carried out: {0} answers too many shells at the moment; try again")]
    Busy(NodeName),
    /// The node may have received the request, and did not respond.
    #[error(
        "no answer from {0}, the outcome is unknown: the node was lost, or the path to it; 'view' on another node shows more"
    )]
    Lost(NodeName),
}

/// Returns the linked nodes that match `name`.
///
/// # Errors
/// The reason why there is no link, if dials to such a node are failing.
pub(crate) fn find(hub: &Hub, name: &str) -> Result<Vec<NodeName>, String> {
    let linked = hub.linked();
    let meant = NodeName::new(name).meant(name, &linked);
    match unlinked::reason(hub.name.as_str(), name) {
        Some((name, reason)) if meant.is_empty() => {
            Err(format!("{} has no link to {name}; {reason}", hub.name))
        }
        Some(_) | None => Ok(meant.into_iter().cloned().collect()),
    }
}

/// Sends a request to a linked node, and streams its response to `to`. If the connection breaks,
/// `to` gets a truncated response.
pub(crate) async fn ask<W: AsyncWrite + Unpin>(
    hub: &Hub,
    name: &NodeName,
    question: &[u8],
    to: &mut W,
) -> Result<(), AskError> {
    let mut channel = open(hub, name).await?;
    let sent = async {
        send(&mut channel, question).await?;
        timeout(PEER_TIMEOUT, channel.send(&[])).await?
    };
    let lost = || AskError::Lost(name.clone());
    sent.await.map_err(|_| lost())?;
    let mut has_begun = false;
    while let Ok(Ok(Some(chunk))) = timeout(IDLE_TIMEOUT, channel.receive(PLAIN_MAX)).await {
        has_begun |= !chunk.is_empty();
        let Ok(Ok(())) = timeout(PEER_TIMEOUT, to.write_all(&chunk)).await else {
            return Ok(()); // nobody reads the response any more
        };
    }
    has_begun.then_some(()).ok_or_else(lost)
}

/// Connects to a linked node, and runs the initiator's handshake. The request is not sent before
/// that is done.
async fn open(hub: &Hub, name: &NodeName) -> Result<Channel<TcpStream>, AskError> {
    let mut links = hub.links().into_iter();
    let link = links.find(|link| link.peer_id().name == *name && link.stage() <= Stage::Up);
    let Some(link) = link else {
        let why = find(hub, name.as_str()).err();
        let why = why.unwrap_or_else(|| format!("{} has no link to {name}; try again", hub.name));
        return Err(AskError::NotLinked(why));
    };
    let addr = &link.peer.member.addr;
    match timeout(hub.config.dial_timeout, agree(hub, name, addr)).await {
        Ok(agreed) => agreed,
        Err(_) => Err(AskError::Unreachable {
            name: name.clone(),
            reason: timed_out(hub, addr),
        }),
    }
}

async fn agree(hub: &Hub, name: &NodeName, addr: &str) -> Result<Channel<TcpStream>, AskError> {
    let unreachable = |reason| AskError::Unreachable {
        name: name.clone(),
        reason,
    };
    let way = find_path(hub, Some(name.as_str()), addr).await;
    let (socket, _) = way.map_err(unreachable)?;
    let (mut channel, binding) = encrypt(hub, addr, socket).await.map_err(unreachable)?;
    let (cookie, us) = (hub.config.cookie.on(binding), hub.begin().us);
    let agreed = async {
        let expect = Some(name.as_str());
        handshake::propose(&mut channel, &cookie, &us, expect, ConnectionPurpose::Ask).await?;
        handshake::go(&mut channel).await
    };
    match agreed.await {
        Ok(()) => Ok(channel),
        Err(HandshakeError::Refused(HandshakeRefusal::NoAdminSocket)) => {
            Err(AskError::NoAdminSocket(name.clone()))
        }
        Err(HandshakeError::Refused(HandshakeRefusal::Busy)) => Err(AskError::Busy(name.clone())),
        Err(ended) => Err(unreachable(explain(hub, ended, addr))),
    }
}

/// Accepts a request from another node. The handshake completes once a permit is free, and the
/// request then runs in its own task.
pub(crate) async fn answer(
    hub: &Hub,
    mut channel: Channel<TcpStream>,
    cookie: &BoundCookie<'_>,
    request: &HandshakeRequest,
) -> Result<(), HandshakeError> {
    let us = hub.begin().us;
    let permit = match request.check(&us) {
        Ok(()) => permit(hub).await,
        Err(refusal) => Err(refusal),
    };
    let verdict = match &permit {
        Ok(_) => HandshakeVerdict::ACCEPT,
        Err(refusal) => HandshakeVerdict::Refuse(refusal.clone()),
    };
    handshake::answer(&mut channel, cookie, &us, request, &verdict).await?;
    let Ok((answerer, permit)) = permit else {
        return Ok(());
    };
    handshake::ready(&mut channel).await?;
    tokio::spawn(async move {
        // A client that has disconnected needs no response.
        let _ = execute(&mut channel, &answerer).await;
        drop(permit);
    });
    Ok(())
}

/// Waits briefly for a permit of the answerer.
async fn permit(hub: &Hub) -> Result<(Arc<Answerer>, OwnedSemaphorePermit), HandshakeRefusal> {
    let answerer = hub.answerer().ok_or(HandshakeRefusal::NoAdminSocket)?;
    let permit = Arc::clone(&answerer.permits).acquire_owned();
    match timeout(PERMIT_TIMEOUT, permit).await {
        Ok(Ok(permit)) => Ok((answerer, permit)),
        Ok(Err(_)) | Err(_) => Err(HandshakeRefusal::Busy),
    }
}

async fn execute(channel: &mut Channel<TcpStream>, answerer: &Answerer) -> io::Result<()> {
    let question = timeout(PEER_TIMEOUT, receive_question(channel)).await??;
    let mut answer = (answerer.answer)(question);
    let answer = loop {
        tokio::select! {
            answer = &mut answer => break answer,
            () = sleep(KEEPALIVE_INTERVAL) => {
                // If this fails, the client has disconnected. Its request is executed anyway.
                let _ = timeout(KEEPALIVE_INTERVAL, channel.send(&[])).await;
            }
        }
    };
    send(channel, &answer).await?;
    channel.io.shutdown().await
}

async fn receive_question(channel: &mut Channel<TcpStream>) -> io::Result<Vec<u8>> {
    let mut question = Vec::new();
    loop {
        match channel.receive(PLAIN_MAX).await? {
            Some(chunk) if chunk.is_empty() => return Ok(question),
            Some(chunk) if question.len() + chunk.len() <= QUESTION_MAX => question.extend(chunk),
            Some(_) | None => return Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

/// Sends bytes in as many records as they need.
async fn send(channel: &mut Channel<TcpStream>, bytes: &[u8]) -> io::Result<()> {
    for chunk in bytes.chunks(PLAIN_MAX) {
        timeout(PEER_TIMEOUT, channel.send(chunk)).await??;
    }
    Ok(())
}
