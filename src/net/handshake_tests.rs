//! Tests of the handshake over in-memory channels, without sockets or clocks.

use proptest::prelude::*;
use tokio::io::{DuplexStream, duplex};

use super::*;
use crate::net::cookie::Cookie;
use crate::net::noise::{self, Binding};
use crate::protocol::types::NodeId;
use crate::wire::tests::recorded::{check_all_variants, check_codec};

type Channel = noise::Channel<DuplexStream>;

fn identity(name: &str, boot: u64) -> NodeIdentity {
    let member = Member::new(NodeId::new(name, boot), "127.0.0.1:21500");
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
    let (proposal, peer) = both((cookie(), alice(), Some("bob")), (cookie(), bob(), verdict)).await;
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
    assert!(
        matches!(
            proposal,
            Err(HandshakeError::Refused(HandshakeRefusal::Cookie))
        ),
        "{proposal:?}"
    );
    assert!(
        matches!(
            peer,
            Err(HandshakeError::Refusing(HandshakeRefusal::Cookie))
        ),
        "{peer:?}"
    );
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
    assert!(
        matches!(
            proposal,
            Err(HandshakeError::Refusing(HandshakeRefusal::Cookie))
        ),
        "{proposal:?}"
    );
    assert!(
        matches!(
            reported,
            Err(HandshakeError::Refused(HandshakeRefusal::Cookie))
        ),
        "{reported:?}"
    );
}

/// If we believed such a refusal, a program that has taken a node's port could make us forget or
/// ignore that node.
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
            Err(HandshakeError::Refused(reported)) => assert!(is_reported && reported == refusal),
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
        // An attacker replaces the refusal by an acceptance, and keeps the proof of the refusal.
        let (identity, verdict) = (bob(), YES);
        let mut forged = encode(&ServerHello { identity, verdict }).unwrap();
        forged.extend(&signed[refuses.len()..]);
        send(&mut two, HandshakeKind::ServerHello, &forged)
            .await
            .unwrap();
        receive(&mut two, HandshakeKind::Go).await
    };
    let (proposal, reported) = tokio::join!(connect(one, cookie(), alice(), None), acceptor);
    assert!(
        matches!(
            proposal,
            Err(HandshakeError::Refusing(HandshakeRefusal::Cookie))
        ),
        "{proposal:?}"
    );
    assert!(matches!(
        reported,
        Err(HandshakeError::Refused(HandshakeRefusal::Cookie))
    ));
}

#[tokio::test]
async fn a_refusing_verdict_reaches_the_initiator() {
    let no = HandshakeVerdict::Refuse(HandshakeRefusal::Stale(9));
    let (proposal, peer) = both((cookie(), alice(), None), (cookie(), bob(), no)).await;
    assert!(
        matches!(
            proposal,
            Err(HandshakeError::Refused(HandshakeRefusal::Stale(9)))
        ),
        "{proposal:?}"
    );
    assert!(
        matches!(
            peer,
            Err(HandshakeError::Refusing(HandshakeRefusal::Stale(9)))
        ),
        "{peer:?}"
    );
}

#[tokio::test]
async fn a_node_that_dials_itself_is_told_so() {
    let (proposal, peer) = both((cookie(), alice(), None), (cookie(), alice(), YES)).await;
    assert!(
        matches!(
            proposal,
            Err(HandshakeError::Refused(HandshakeRefusal::Myself))
        ),
        "{proposal:?}"
    );
    assert!(
        matches!(
            peer,
            Err(HandshakeError::Refusing(HandshakeRefusal::Myself))
        ),
        "{peer:?}"
    );
}

#[tokio::test]
async fn two_processes_of_one_name_refuse_each_other() {
    let other = identity("alice@h", 3);
    let (proposal, peer) = both((cookie(), alice(), None), (cookie(), other, YES)).await;
    assert!(
        matches!(
            proposal,
            Err(HandshakeError::Refused(HandshakeRefusal::NameInUse))
        ),
        "{proposal:?}"
    );
    assert!(
        matches!(
            peer,
            Err(HandshakeError::Refusing(HandshakeRefusal::NameInUse))
        ),
        "{peer:?}"
    );
}

#[tokio::test]
async fn another_name_than_expected_is_refused_with_the_one_found() {
    for expect in ["carol", "bob@other", "bo"] {
        let (proposal, _) = both((cookie(), alice(), Some(expect)), (cookie(), bob(), YES)).await;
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
