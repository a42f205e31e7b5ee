//! The handshake between nodes: mutual authentication with the cookie, version negotiation, and the
//! agreement whether to create a link.
//!
//! ```text
//!   initiator                             acceptor
//!     Noise: an encrypted channel with a unique binding, which both proofs cover
//!     ClientHello{me, expect}
//!       + proof("initiator")      ─────▶  (an unauthenticated peer never gets a proof)
//!                                 ◀─────  ServerHello{me, verdict} + proof("acceptor", hello)
//!     Go                          ─────▶  (the initiator has no other link, or gave it up)
//!                                 ◀─────  Ready (neither has the acceptor)
//!   instead of its next message, either side may send Refused(why) and close
//! ```
//! A man in the middle has two connections, and so two channel bindings: a proof that is valid on
//! one of them is invalid on the other. So a valid proof shows that the other end of this very
//! connection has the cookie, and that nobody else can read what follows.

use std::io;

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use super::cookie::BoundCookie;
use super::incarnation::is_credible;
use super::names;
use super::noise::Channel;
use super::refusal::{HandshakeError, HandshakeRefusal};
use crate::protocol::growing;
use crate::protocol::types::{Member, NodeName};
use crate::wire::Release;

/// The maximum size of a handshake message.
const MESSAGE_MAX: usize = 4096;

/// The identity that one side presents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeIdentity {
    /// Its name, incarnation and address.
    pub(crate) member: Member,
    /// A random id of the process, the same in all its incarnations.
    pub(crate) boot: u64,
    /// A random number. The initiator's tag becomes the link's id.
    pub(crate) tag: u64,
}

/// The acceptor's decision on an authenticated initiator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HandshakeVerdict {
    /// The acceptor agrees. Now the initiator decides.
    Accept {
        /// The id of the link that the acceptor already has with the initiator, if any.
        have: Option<u64>,
        /// From a relay: the address at which it reaches the target. The initiator may reach the
        /// target there, too.
        #[serde(default, skip_serializing_if = "growing::is_default")]
        at: Option<String>,
    },
    /// The acceptor refuses.
    Refuse(HandshakeRefusal),
}

impl HandshakeVerdict {
    /// The acceptor agrees, and has no link with the initiator.
    pub(crate) const ACCEPT: Self = Self::Accept {
        have: None,
        at: None,
    };
}

/// What the initiator wants the connection for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ConnectionPurpose {
    /// A link.
    #[default]
    Link,
    /// A link that runs through a relay.
    RelayedLink,
    /// Asks the acceptor to relay this connection to that node.
    RelayTo(NodeName),
    /// A proxied admin request, and its response.
    Ask,
}

/// The initiator's first message.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ClientHello {
    identity: NodeIdentity,
    expect: Option<String>,
    purpose: ConnectionPurpose,
}

/// The acceptor's first message.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ServerHello {
    identity: NodeIdentity,
    verdict: HandshakeVerdict,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum HandshakeKind {
    ClientHello = 1,
    ServerHello = 4,
    Go = 5,
    Ready = 6,
    Refused = 7,
}

/// The initiator's result when the acceptor is authenticated and accepts.
#[derive(Debug)]
pub(crate) struct HandshakeAcceptance {
    /// The acceptor.
    pub(crate) peer: NodeIdentity,
    /// The link that the acceptor already has with us.
    pub(crate) have: Option<u64>,
    /// From a relay: the address at which it reaches the target.
    pub(crate) at: Option<String>,
}

/// The acceptor's result when the initiator is authenticated.
#[derive(Debug)]
pub(crate) struct HandshakeRequest {
    /// The initiator.
    pub(crate) peer: NodeIdentity,
    expect: Option<String>,
    /// What the initiator wants.
    pub(crate) purpose: ConnectionPurpose,
    hello: Vec<u8>,
}

impl HandshakeRequest {
    /// Validates the initiator's identity, and checks that we are the node that it expects.
    pub(crate) fn check(&self, us: &NodeIdentity) -> Result<(), HandshakeRefusal> {
        validate_peer(us, &self.peer)?;
        let name = &us.member.id.name;
        match &self.expect {
            Some(expect) if !names::matches(expect, name) => {
                Err(HandshakeRefusal::WrongName(name.clone()))
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// Runs the initiator's side up to the verdict. A refusal is an error.
pub(crate) async fn propose<S>(
    io: &mut Channel<S>,
    cookie: &BoundCookie<'_>,
    us: &NodeIdentity,
    expect: Option<&str>,
    purpose: ConnectionPurpose,
) -> Result<HandshakeAcceptance, HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    match meet(io, cookie, us, expect, purpose).await? {
        (peer, HandshakeVerdict::Accept { have, at }) => Ok(HandshakeAcceptance { peer, have, at }),
        (_, HandshakeVerdict::Refuse(refusal)) => Err(HandshakeError::Refused(refusal)),
    }
}

/// Runs the initiator's side up to the verdict, and also returns a refusing verdict. Both sides are
/// then authenticated.
pub(crate) async fn meet<S>(
    io: &mut Channel<S>,
    cookie: &BoundCookie<'_>,
    us: &NodeIdentity,
    expect: Option<&str>,
    purpose: ConnectionPurpose,
) -> Result<(NodeIdentity, HandshakeVerdict), HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let hello = cookie.sign(
        "initiator",
        &[],
        &encode_with_release(&ClientHello {
            identity: us.clone(),
            expect: expect.map(str::to_owned),
            purpose,
        })?,
    );
    send(io, HandshakeKind::ClientHello, &hello).await?;
    let answer = match receive(io, HandshakeKind::ServerHello).await {
        // An honest acceptor sends only these two refusals before its own proof.
        Err(
            ended @ HandshakeError::Refused(HandshakeRefusal::Cookie | HandshakeRefusal::Malformed),
        ) => return Err(ended),
        Err(ended) => return Err(unproven(ended)),
        Ok(answer) => answer,
    };
    let Some(answer) = cookie.open("acceptor", &hello, &answer) else {
        return refuse(io, HandshakeRefusal::Cookie).await;
    };
    let ServerHello { identity, verdict } = decode(check_release(answer)?)?;
    if let HandshakeVerdict::Refuse(_) = verdict {
        return Ok((identity, verdict));
    }
    if let Err(refusal) = validate_peer(us, &identity) {
        return refuse(io, refusal).await;
    }
    if expect.is_some_and(|expect| !names::matches(expect, &identity.member.id.name)) {
        return refuse(io, HandshakeRefusal::WrongName(identity.member.id.name)).await;
    }
    Ok((identity, verdict))
}

/// Commits the initiator to the link, and waits until the acceptor is ready.
pub(crate) async fn go<S: AsyncRead + AsyncWrite + Unpin>(
    io: &mut Channel<S>,
) -> Result<(), HandshakeError> {
    send(io, HandshakeKind::Go, &[]).await?;
    receive(io, HandshakeKind::Ready).await.map(drop)
}

/// Runs the acceptor's side until the initiator's request is authenticated.
pub(crate) async fn receive_request<S>(
    io: &mut Channel<S>,
    cookie: &BoundCookie<'_>,
) -> Result<HandshakeRequest, HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let hello = receive(io, HandshakeKind::ClientHello)
        .await
        .map_err(unproven)?;
    let Some(opened) = cookie.open("initiator", &[], &hello) else {
        return refuse(io, HandshakeRefusal::Cookie).await;
    };
    let said = match check_release(opened) {
        Ok(said) => said,
        Err(ended) => {
            // The initiator learns our release from this, and reads no further.
            let ours = cookie.sign("acceptor", &hello, &Release::ours().to_bytes());
            send(io, HandshakeKind::ServerHello, &ours).await?;
            return Err(ended);
        }
    };
    let Ok(hello_said) = decode(said) else {
        return refuse(io, HandshakeRefusal::Malformed).await;
    };
    let ClientHello {
        identity,
        expect,
        purpose,
    } = hello_said;
    Ok(HandshakeRequest {
        peer: identity,
        expect,
        purpose,
        hello,
    })
}

/// Sends the verdict with the acceptor's proof. If the verdict accepts, waits until the initiator
/// has committed.
pub(crate) async fn answer<S>(
    io: &mut Channel<S>,
    cookie: &BoundCookie<'_>,
    us: &NodeIdentity,
    request: &HandshakeRequest,
    verdict: &HandshakeVerdict,
) -> Result<(), HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let answer = ServerHello {
        identity: us.clone(),
        verdict: verdict.clone(),
    };
    let answer = encode_with_release(&answer)?;
    let signed = cookie.sign("acceptor", &request.hello, &answer);
    send(io, HandshakeKind::ServerHello, &signed).await?;
    match verdict {
        HandshakeVerdict::Accept { .. } => receive(io, HandshakeKind::Go).await.map(drop),
        HandshakeVerdict::Refuse(refusal) => Err(HandshakeError::Refusing(refusal.clone())),
    }
}

/// Notifies the initiator that the acceptor is ready. The frames of the link follow.
pub(crate) async fn ready<S: AsyncRead + AsyncWrite + Unpin>(
    io: &mut Channel<S>,
) -> Result<(), HandshakeError> {
    send(io, HandshakeKind::Ready, &[]).await
}

/// Sends the reason for a refusal instead of the next message, and closes the stream.
pub(crate) async fn refuse<S, T>(
    io: &mut Channel<S>,
    refusal: HandshakeRefusal,
) -> Result<T, HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    // The link is refused, even if this message does not arrive.
    let _ = send(io, HandshakeKind::Refused, &encode(&refusal)?).await;
    let _ = io.io.shutdown().await;
    Err(HandshakeError::Refusing(refusal))
}

/// Converts an unauthenticated refusal into [`HandshakeError::NotANode`], so that it is never logged as if
/// it came from a node.
fn unproven(ended: HandshakeError) -> HandshakeError {
    match ended {
        HandshakeError::Refused(_) => HandshakeError::NotANode("it refuses without a proof"),
        ended => ended,
    }
}

/// Validates the other side's identity.
fn validate_peer(us: &NodeIdentity, them: &NodeIdentity) -> Result<(), HandshakeRefusal> {
    if !names::valid(them.member.id.name.as_str()) || !names::valid_address(&them.member.addr) {
        return Err(HandshakeRefusal::Malformed);
    }
    if !is_credible(them.member.id.incarnation) {
        return Err(HandshakeRefusal::Clock);
    }
    if them.boot == us.boot {
        return Err(HandshakeRefusal::Myself);
    }
    if them.member.id.name == us.member.id.name {
        return Err(HandshakeRefusal::NameInUse);
    }
    Ok(())
}

/// Serializes a side's first message, prefixed with our release.
fn encode_with_release<T: Serialize>(message: &T) -> Result<Vec<u8>, HandshakeError> {
    Ok([Release::ours().to_bytes(), encode(message)?].concat())
}

/// Checks that the other side has a wire protocol version in common with us. Returns the message
/// after the release prefix.
fn check_release(said: &[u8]) -> Result<&[u8], HandshakeError> {
    let read = Release::read(said);
    let (theirs, remainder) =
        read.ok_or(HandshakeError::NotANode("it does not name its release"))?;
    Release::ours().agree(&theirs)?;
    Ok(remainder)
}

fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, HandshakeError> {
    let mut bytes = Vec::new();
    growing::write(value, &mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, HandshakeError> {
    growing::read(bytes).map_err(|error| match error {
        growing::Error::NotKnown => HandshakeError::Refused(HandshakeRefusal::NotKnown),
        _ => HandshakeError::NotANode("its message cannot be decoded"),
    })
}

/// Sends a message: one byte for its kind, and then the body.
async fn send<S>(
    io: &mut Channel<S>,
    kind: HandshakeKind,
    body: &[u8],
) -> Result<(), HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let message = [&[kind as u8], body].concat();
    if message.len() > MESSAGE_MAX {
        let error = "the message of the handshake is too long";
        return Err(HandshakeError::Io(io::Error::other(error)));
    }
    Ok(io.send(&message).await?)
}

/// Receives a message of that kind.
async fn receive<S>(io: &mut Channel<S>, wanted: HandshakeKind) -> Result<Vec<u8>, HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let Some(mut message) = io.receive(MESSAGE_MAX).await? else {
        return Err(HandshakeError::NotANode("its messages cannot be read"));
    };
    if message.is_empty() {
        return Err(HandshakeError::NotANode("it says nothing"));
    }
    let kind = message.remove(0);
    if kind == HandshakeKind::Refused as u8 {
        return Err(match decode(&message)? {
            // Anyone whom we dial can send this, even without the cookie.
            HandshakeRefusal::Stale(known) if !is_credible(known) => {
                HandshakeError::NotANode("it claims to know an impossible incarnation")
            }
            refusal => HandshakeError::Refused(refusal),
        });
    }
    if kind != wanted as u8 {
        return Err(HandshakeError::NotANode("it sends an unexpected message"));
    }
    Ok(message)
}

#[cfg(test)]
#[path = "handshake_tests.rs"]
mod tests;
