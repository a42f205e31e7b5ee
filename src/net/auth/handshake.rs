//! The handshake between nodes: mutual authentication with the cookie, version negotiation, and the
//! agreement whether to create a link.
//!
//! ```text
//!   initiator                             acceptor
//!     Noise: an encrypted channel with a unique binding, which both proofs cover
//!     ClientHello{me, expect}
//!       + proof("initiator")      ─────▶  (an unauthenticated peer never gets a proof)
//!                                 ◀─────  ServerHello{me, verdict} + proof("acceptor", hello)
//!     Go                          ─────▶  (the initiator has no other link, or closed it)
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
use super::noise::Channel;
use super::refusal::{HandshakeError, HandshakeRefusal};
use crate::host::names;
use crate::log::one_line;
use crate::protocol::codec;
use crate::protocol::types::{Member, NodeName};
use crate::wire::{IncompatibleRelease, Release};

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
        #[serde(default, skip_serializing_if = "codec::is_default")]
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
    let (release, said) = check_release(answer)?;
    let ServerHello { identity, verdict } = decode(said)?;
    check_supported(&release, &identity)?;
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
    // An incompatible initiator learns our release from this answer, and reads no further.
    let only = |ours: Release| cookie.sign("acceptor", &hello, &ours.to_bytes());
    let (release, said) = match check_release(opened) {
        Ok(read) => read,
        Err(ended) => {
            send(io, HandshakeKind::ServerHello, &only(Release::ours())).await?;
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
    if let Err(too_old) = check_supported(&release, &identity) {
        let ours = only(Release::ours_for_unsupported());
        send(io, HandshakeKind::ServerHello, &ours).await?;
        return Err(too_old.into());
    }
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

/// Converts an unauthenticated refusal into [`HandshakeError::NotANode`], so that it is never
/// logged as if it came from a node.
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

/// Checks that the other side has a wire protocol version in common with us. Returns its release,
/// and the message after it.
fn check_release(said: &[u8]) -> Result<(Release, &[u8]), HandshakeError> {
    let read = Release::read(said);
    let (theirs, remainder) =
        read.ok_or(HandshakeError::NotANode("it does not name its release"))?;
    Release::ours().agree(&theirs)?;
    Ok((theirs, remainder))
}

/// Checks that the other side's release is not too old. Its name is not validated yet.
fn check_supported(release: &Release, them: &NodeIdentity) -> Result<(), IncompatibleRelease> {
    release.check_supported(&one_line(them.member.id.name.as_str()))
}

fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, HandshakeError> {
    let mut bytes = Vec::new();
    codec::write(value, &mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, HandshakeError> {
    codec::read(bytes).map_err(|error| match error {
        codec::Error::NotKnown => HandshakeError::Refused(HandshakeRefusal::NotKnown),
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
mod tests {
    //! Tests of the handshake over in-memory channels, without sockets or clocks.

    use proptest::prelude::*;
    use tokio::io::{DuplexStream, duplex};

    use super::*;
    use crate::net::auth::cookie::Cookie;
    use crate::net::auth::noise::{self, Binding};
    use crate::protocol::types::NodeId;
    use crate::wire::tests::flagless;
    use crate::wire::tests::recorded::{check_all_variants, check_codec};

    type Channel = noise::Channel<DuplexStream>;

    /// A node without release flags or a level. The handshake reads neither.
    fn identity(name: &str, boot: u64) -> NodeIdentity {
        let member = flagless(NodeId::new(name, boot), "127.0.0.1:21500");
        NodeIdentity {
            member,
            boot,
            tag: 1000 + boot,
        }
    }

    fn alice() -> NodeIdentity {
        identity("alice@h", 1)
    }

    fn bob() -> NodeIdentity {
        identity("bob@h", 2)
    }

    fn cookie() -> Cookie {
        Cookie::of(b"secret")
    }

    /// The binding of both ends, unless a test gives them different ones.
    const HERE: Binding = Binding([1; 32]);

    /// Creates the two ends of a channel.
    async fn channels() -> (Channel, Channel) {
        let (one, two) = duplex(64 * 1024);
        noise::pair(one, two).await
    }

    async fn accept(
        mut io: Channel,
        cookie: Cookie,
        us: NodeIdentity,
        verdict: HandshakeVerdict,
    ) -> Result<NodeIdentity, HandshakeError> {
        let cookie = cookie.on(HERE);
        let request = receive_request(&mut io, &cookie).await?;
        let verdict = match request.check(&us) {
            Ok(()) => verdict,
            Err(refusal) => HandshakeVerdict::Refuse(refusal),
        };
        answer(&mut io, &cookie, &us, &request, &verdict).await?;
        ready(&mut io).await?;
        Ok(request.peer)
    }

    async fn connect(
        mut io: Channel,
        cookie: Cookie,
        us: NodeIdentity,
        expect: Option<&str>,
    ) -> Result<HandshakeAcceptance, HandshakeError> {
        let proposal = propose(
            &mut io,
            &cookie.on(HERE),
            &us,
            expect,
            ConnectionPurpose::Link,
        )
        .await?;
        go(&mut io).await?;
        Ok(proposal)
    }

    /// Runs both sides, and returns how each ended.
    async fn both(
        initiator: (Cookie, NodeIdentity, Option<&str>),
        acceptor: (Cookie, NodeIdentity, HandshakeVerdict),
    ) -> (
        Result<HandshakeAcceptance, HandshakeError>,
        Result<NodeIdentity, HandshakeError>,
    ) {
        let (one, two) = channels().await;
        tokio::join!(
            connect(one, initiator.0, initiator.1, initiator.2),
            accept(two, acceptor.0, acceptor.1, acceptor.2)
        )
    }

    /// Asserts that one side has refused for that reason, and that the other side was told.
    #[track_caller]
    fn assert_refusal<A, B>(
        refusing: Result<A, HandshakeError>,
        refused: Result<B, HandshakeError>,
        reason: &HandshakeRefusal,
    ) {
        match (refusing.err(), refused.err()) {
            (Some(HandshakeError::Refusing(sent)), Some(HandshakeError::Refused(received))) => {
                assert_eq!([&sent, &received], [reason; 2]);
            }
            ends => panic!("{ends:?}"),
        }
    }

    const YES: HandshakeVerdict = HandshakeVerdict::ACCEPT;

    fn hello() -> Vec<u8> {
        encode_with_release(&ClientHello {
            identity: alice(),
            expect: None,
            purpose: ConnectionPurpose::Link,
        })
        .unwrap()
    }

    #[tokio::test]
    async fn two_with_the_same_cookie_learn_who_the_other_is() {
        let verdict = HandshakeVerdict::Accept {
            have: Some(7),
            at: None,
        };
        let (proposal, peer) =
            both((cookie(), alice(), Some("bob")), (cookie(), bob(), verdict)).await;
        let proposal = proposal.unwrap();
        assert_eq!((proposal.peer, proposal.have), (bob(), Some(7)));
        assert_eq!(peer.unwrap(), alice());
    }

    #[tokio::test]
    async fn another_cookie_is_refused_and_both_sides_know_why() {
        let (proposal, peer) = both(
            (Cookie::of(b"other"), alice(), None),
            (cookie(), bob(), YES),
        )
        .await;
        assert_refusal(peer, proposal, &HandshakeRefusal::Cookie);
    }

    #[tokio::test]
    async fn an_unauthenticated_peer_learns_nothing_of_the_acceptor() {
        let (mut one, two) = channels().await;
        let acceptor = tokio::spawn(accept(two, cookie(), bob(), YES));
        let guess = Cookie::of(b"other")
            .on(HERE)
            .sign("initiator", &[], &hello());
        send(&mut one, HandshakeKind::ClientHello, &guess)
            .await
            .unwrap();
        let reported = one.receive(MESSAGE_MAX).await.unwrap().unwrap();
        let refusal = encode(&HandshakeRefusal::Cookie).unwrap();
        assert_eq!(
            reported,
            [&[HandshakeKind::Refused as u8], &refusal[..]].concat()
        );
        assert!(one.receive(MESSAGE_MAX).await.is_err(), "nothing more");
        assert!(acceptor.await.unwrap().is_err());
    }

    #[tokio::test]
    async fn an_acceptor_without_the_cookie_is_found_out_and_told() {
        let (one, mut two) = channels().await;
        let impostor = async move {
            // Without the cookie, the acceptor can only reflect the proof that it received.
            let hello = receive(&mut two, HandshakeKind::ClientHello).await.unwrap();
            send(&mut two, HandshakeKind::ServerHello, &hello)
                .await
                .unwrap();
            receive(&mut two, HandshakeKind::Go).await
        };
        let (proposal, reported) = tokio::join!(connect(one, cookie(), alice(), None), impostor);
        assert_refusal(proposal, reported, &HandshakeRefusal::Cookie);
    }

    /// If we believed such a refusal, a program that has taken a node's port could make us forget
    /// or ignore that node.
    #[tokio::test]
    async fn a_refusal_without_a_proof_is_not_believed() {
        for (refusal, is_reported) in [
            (HandshakeRefusal::Myself, false),
            (HandshakeRefusal::Stale(7), false),
            (HandshakeRefusal::WrongName(NodeName::new("carol@h")), false),
            (HandshakeRefusal::Cookie, true),
        ] {
            let (one, mut two) = channels().await;
            let impostor = async {
                receive(&mut two, HandshakeKind::ClientHello).await.unwrap();
                refuse::<_, ()>(&mut two, refusal.clone()).await
            };
            let (proposal, _) = tokio::join!(connect(one, cookie(), alice(), None), impostor);
            match proposal {
                Err(HandshakeError::Refused(reported)) => {
                    assert!(is_reported && reported == refusal)
                }
                Err(HandshakeError::NotANode(_)) => assert!(!is_reported),
                other => panic!("{other:?}"),
            }
        }
    }

    #[tokio::test]
    async fn a_proof_is_of_no_use_on_another_connection() {
        for (binding, is_right) in [(HERE, true), (Binding([2; 32]), false)] {
            let (mut one, two) = channels().await;
            let acceptor = tokio::spawn(accept(two, cookie(), bob(), YES));
            let signed = cookie().on(binding).sign("initiator", &[], &hello());
            send(&mut one, HandshakeKind::ClientHello, &signed)
                .await
                .unwrap();
            assert_eq!(
                receive(&mut one, HandshakeKind::ServerHello).await.is_ok(),
                is_right
            );
            drop(one);
            let ended = acceptor.await.unwrap();
            let refused = matches!(
                ended,
                Err(HandshakeError::Refusing(HandshakeRefusal::Cookie))
            );
            assert_eq!(refused, !is_right, "{ended:?}");
        }
    }

    #[tokio::test]
    async fn a_verdict_cannot_be_forged() {
        let (one, mut two) = channels().await;
        let acceptor = async move {
            let cookie = cookie();
            let cookie = cookie.on(HERE);
            let request = receive_request(&mut two, &cookie).await.unwrap();
            let (identity, no) = (bob(), HandshakeVerdict::Refuse(HandshakeRefusal::Stale(9)));
            let refuses = encode(&ServerHello {
                identity,
                verdict: no,
            })
            .unwrap();
            let signed = cookie.sign("acceptor", &request.hello, &refuses);
            // An attacker replaces the refusal by an acceptance, and keeps the proof of the
            // refusal.
            let (identity, verdict) = (bob(), YES);
            let mut forged = encode(&ServerHello { identity, verdict }).unwrap();
            forged.extend(&signed[refuses.len()..]);
            send(&mut two, HandshakeKind::ServerHello, &forged)
                .await
                .unwrap();
            receive(&mut two, HandshakeKind::Go).await
        };
        let (proposal, reported) = tokio::join!(connect(one, cookie(), alice(), None), acceptor);
        assert_refusal(proposal, reported, &HandshakeRefusal::Cookie);
    }

    #[tokio::test]
    async fn a_refusing_verdict_reaches_the_initiator() {
        let no = HandshakeVerdict::Refuse(HandshakeRefusal::Stale(9));
        let (proposal, peer) = both((cookie(), alice(), None), (cookie(), bob(), no)).await;
        assert_refusal(peer, proposal, &HandshakeRefusal::Stale(9));
    }

    #[tokio::test]
    async fn a_node_that_dials_itself_is_told_so() {
        let (proposal, peer) = both((cookie(), alice(), None), (cookie(), alice(), YES)).await;
        assert_refusal(peer, proposal, &HandshakeRefusal::Myself);
    }

    #[tokio::test]
    async fn two_processes_of_one_name_refuse_each_other() {
        let other = identity("alice@h", 3);
        let (proposal, peer) = both((cookie(), alice(), None), (cookie(), other, YES)).await;
        assert_refusal(peer, proposal, &HandshakeRefusal::NameInUse);
    }

    #[tokio::test]
    async fn another_name_than_expected_is_refused_with_the_one_found() {
        for expect in ["carol", "bob@other", "bo"] {
            let (proposal, _) =
                both((cookie(), alice(), Some(expect)), (cookie(), bob(), YES)).await;
            let found = NodeName::new("bob@h");
            assert!(
                matches!(proposal, Err(HandshakeError::Refused(HandshakeRefusal::WrongName(name))) if name == found),
                "{expect}"
            );
        }
    }

    #[tokio::test]
    async fn two_releases_that_do_not_understand_each_other_say_so() {
        let name = b"9.0.0";
        let next = [&[200, 201, name.len() as u8][..], name, b"what it says"].concat();
        let cookie = cookie();
        let is_named = |ended: &HandshakeError| matches!(ended, HandshakeError::OtherRelease(apart) if apart.theirs == "9.0.0");

        let (mut one, mut two) = channels().await;
        let hello = cookie.on(HERE).sign("initiator", &[], &next);
        send(&mut one, HandshakeKind::ClientHello, &hello)
            .await
            .unwrap();
        let ended = receive_request(&mut two, &cookie.on(HERE)).await;
        assert!(ended.is_err_and(|ended| is_named(&ended)));
        let answer = receive(&mut one, HandshakeKind::ServerHello).await.unwrap();
        let ours = cookie
            .on(HERE)
            .open("acceptor", &hello, &answer)
            .unwrap()
            .to_vec();
        assert_eq!(ours, Release::ours().to_bytes());

        let (mut one, mut two) = channels().await;
        let acceptor = async {
            let hello = receive(&mut two, HandshakeKind::ClientHello).await.unwrap();
            let answer = cookie.on(HERE).sign("acceptor", &hello, &next);
            send(&mut two, HandshakeKind::ServerHello, &answer)
                .await
                .unwrap();
        };
        let (bound, us) = (cookie.on(HERE), alice());
        let (ended, ()) = tokio::join!(
            propose(&mut one, &bound, &us, None, ConnectionPurpose::Link),
            acceptor
        );
        assert!(ended.is_err_and(|ended| is_named(&ended)));
    }

    /// The recorded first messages of alice and bob. Releases 0.2.0 to 0.2.17 have the same.
    const OLD_HELLO: &[u8] = b"\x26\x22\x09\x07alice@h\x01\x0f127.0.0.1:21500\x00\x06\xe8\x07\xe2\x09\x01\x00\x01\xe9\x07\x01\x05bob@h\x00";
    const OLD_ANSWER: &[u8] = b"\x24\x20\x07\x05bob@h\x02\x0f127.0.0.1:21500\x00\x06\xe8\x07\xe2\x09\x01\x00\x02\xea\x07\x00\x01\x00";

    #[tokio::test]
    async fn a_release_before_the_oldest_is_refused_in_both_directions() {
        let (cookie, us) = (cookie(), alice());
        let bound = cookie.on(HERE);
        for (name, is_refused) in [("0.2.0", true), ("0.2.18", true), ("0.2.19", false)] {
            let release = [&[12, 12, name.len() as u8], name.as_bytes()].concat();
            let check = |ended: Option<HandshakeError>, node: &str| {
                let advice = ended.map(|ended| match ended {
                    HandshakeError::OtherRelease(apart) => apart.advice,
                    other => panic!("{other}"),
                });
                let expected = format!("first upgrade {node} to 0.2.19, one release at a time");
                assert_eq!(advice, is_refused.then_some(expected), "{name}");
            };

            let (mut one, mut two) = channels().await;
            let hello = bound.sign("initiator", &[], &[&release[..], OLD_HELLO].concat());
            send(&mut one, HandshakeKind::ClientHello, &hello)
                .await
                .unwrap();
            check(receive_request(&mut two, &bound).await.err(), "alice@h");
            if is_refused {
                let answer = receive(&mut one, HandshakeKind::ServerHello).await.unwrap();
                let answer = bound.open("acceptor", &hello, &answer).unwrap();
                let [old, new] = [&release[..], answer].map(|it| Release::read(it).unwrap().0);
                let logged = old.agree(&new).unwrap_err().to_string();
                assert!(logged.contains("first upgrade this node"), "{logged}");
            }

            let (mut one, mut two) = channels().await;
            let acceptor = async {
                let hello = receive(&mut two, HandshakeKind::ClientHello).await.unwrap();
                let answer = bound.sign("acceptor", &hello, &[&release[..], OLD_ANSWER].concat());
                send(&mut two, HandshakeKind::ServerHello, &answer)
                    .await
                    .unwrap();
            };
            let proposal = propose(&mut one, &bound, &us, None, ConnectionPurpose::Link);
            let (proposed, ()) = tokio::join!(proposal, acceptor);
            check(proposed.err(), "bob@h");
        }
    }

    #[tokio::test]
    async fn an_unauthenticated_refusal_does_not_count_as_that_of_a_node() {
        let (mut one, two) = channels().await;
        let refused = encode(&HandshakeRefusal::NameInUse).unwrap();
        send(&mut one, HandshakeKind::Refused, &refused)
            .await
            .unwrap();
        let ended = accept(two, cookie(), bob(), YES).await;
        assert!(
            matches!(ended, Err(HandshakeError::NotANode(_))),
            "{ended:?}"
        );
    }

    #[tokio::test]
    async fn names_and_addresses_that_make_no_sense_are_refused() {
        for (name, addr) in [
            ("a", "h:1"),
            ("a@h\n", "h:1"),
            ("a@h", "h"),
            ("a@h", "h:0"),
            ("a@h", "h\u{1b}[31m:1"),
        ] {
            let mut us = identity(name, 1);
            us.member.addr = addr.into();
            let (proposal, _) = both((cookie(), us, None), (cookie(), bob(), YES)).await;
            assert!(
                matches!(
                    proposal,
                    Err(HandshakeError::Refused(HandshakeRefusal::Malformed))
                ),
                "{name:?} {addr:?} {proposal:?}"
            );
        }
    }

    /// Sends these messages and then EOF to one side, and returns how its handshake ends.
    fn ends_with(messages: &[Vec<u8>], as_acceptor: bool) -> HandshakeError {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        runtime.block_on(async {
            let (mut one, two) = channels().await;
            for message in messages {
                one.send(message).await.unwrap();
            }
            one.io.shutdown().await.unwrap();
            if as_acceptor {
                accept(two, cookie(), bob(), YES).await.unwrap_err()
            } else {
                connect(two, cookie(), bob(), None).await.unwrap_err()
            }
        })
    }

    #[test]
    fn the_messages_serialize_as_recorded() {
        let hello = |purpose| ClientHello {
            identity: alice(),
            expect: Some("bob@h".to_owned()),
            purpose,
        };
        let hellos = [
            ("Link", hello(ConnectionPurpose::Link)),
            ("Detour", hello(ConnectionPurpose::RelayedLink)),
            (
                "Pass",
                hello(ConnectionPurpose::RelayTo(NodeName::new("carol@h"))),
            ),
            ("Ask", hello(ConnectionPurpose::Ask)),
        ];
        check_codec("hello", &hellos);
        let answer = |verdict| ServerHello {
            identity: bob(),
            verdict,
        };
        let answers = [
            ("Accept", answer(YES)),
            (
                "Accept have",
                answer(HandshakeVerdict::Accept {
                    have: Some(7),
                    at: None,
                }),
            ),
            (
                "Accept at",
                answer(HandshakeVerdict::Accept {
                    have: None,
                    at: Some("10.0.0.1:21500".to_owned()),
                }),
            ),
            (
                "Refuse",
                answer(HandshakeVerdict::Refuse(HandshakeRefusal::Stale(9))),
            ),
        ];
        check_codec("answer", &answers);
        let refusals = [
            ("Cookie", HandshakeRefusal::Cookie),
            ("Myself", HandshakeRefusal::Myself),
            ("NameInUse", HandshakeRefusal::NameInUse),
            (
                "WrongName",
                HandshakeRefusal::WrongName(NodeName::new("carol@h")),
            ),
            ("Stale", HandshakeRefusal::Stale(7)),
            ("AlreadyConnected", HandshakeRefusal::AlreadyConnected),
            ("Busy", HandshakeRefusal::Busy),
            ("Malformed", HandshakeRefusal::Malformed),
            ("Clock", HandshakeRefusal::Clock),
            ("NoDoor", HandshakeRefusal::NoAdminSocket),
        ];
        check_codec("refusals", &refusals);
        check_all_variants(&refusals);
    }

    #[tokio::test]
    async fn a_refusal_of_a_later_release_is_one_without_a_known_reason() {
        let (mut one, mut two) = channels().await;
        one.send(&[HandshakeKind::Refused as u8, 99]).await.unwrap();
        let ended = receive(&mut two, HandshakeKind::Go).await;
        assert!(matches!(
            ended,
            Err(HandshakeError::Refused(HandshakeRefusal::NotKnown))
        ));
    }

    proptest! {
            #![proptest_config(ProptestConfig::with_cases(64))]

            #[test]
            fn arbitrary_messages_end_the_handshake_without_harm(
                bodies in prop::collection::vec((0_u8..9, prop::collection::vec(any::<u8>(), 0..6_000)), 0..5),
            ) {
                let message = |(kind, body): (u8, Vec<u8>)| [&[kind], &body[..]].concat();
                let messages: Vec<_> = bodies.into_iter().map(message).collect();
                ends_with(&messages, true);
                ends_with(&messages, false);
                ends_with(&[Vec::new()], true);
            }
    }
}
