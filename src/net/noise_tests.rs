//! Tests of who gets an encrypted connection, and of rekeying.

use std::net::SocketAddr;
use std::sync::Arc;

use rustls::crypto::ring::default_provider;
use rustls::{AlertDescription, ClientConfig, ClientConnection, RootCertStore, ServerConfig};
use rustls::{Connection, Error, ServerConnection};
use tokio::io::{copy_bidirectional, duplex};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::net::cookie::Cookie;
use crate::net::handshake::{self, ConnectionPurpose, HandshakeVerdict, NodeIdentity};
use crate::net::refusal::HandshakeRefusal;
use crate::protocol::types::{Member, NodeId};

fn face(name: &str, boot: u64) -> NodeIdentity {
    let member = Member::new(NodeId::new(name, 1), "127.0.0.1:21500");
    NodeIdentity {
        member,
        boot,
        tag: boot,
    }
}

async fn dial(addr: SocketAddr) -> Result<(NodeIdentity, HandshakeVerdict), HandshakeError> {
    let (mut channel, binding) = connect(TcpStream::connect(addr).await?).await?;
    let cookie = Cookie::of(b"secret");
    let us = face("alice@h", 1);
    handshake::meet(
        &mut channel,
        &cookie.on(binding),
        &us,
        None,
        ConnectionPurpose::Link,
    )
    .await
}

async fn answer(listener: TcpListener) -> Result<(Channel<TcpStream>, Binding), HandshakeError> {
    let mut socket = listener.accept().await?.0;
    let mut mark = [0; MARK.len()];
    socket.read_exact(&mut mark).await?;
    assert_eq!(mark, MARK);
    accept(socket).await
}

async fn serve(listener: TcpListener) -> Result<(), HandshakeError> {
    let (mut channel, binding) = answer(listener).await?;
    let cookie = Cookie::of(b"secret");
    let cookie = cookie.on(binding);
    let request = handshake::receive_request(&mut channel, &cookie).await?;
    let no = HandshakeVerdict::Refuse(HandshakeRefusal::Busy);
    handshake::answer(&mut channel, &cookie, &face("bob@h", 2), &request, &no).await
}

/// Acts as a man in the middle: has an encrypted connection to each side, and forwards their
/// messages.
async fn man_in_the_middle(victim: TcpListener, target: SocketAddr) -> Result<(), HandshakeError> {
    let inner = async { connect(TcpStream::connect(target).await?).await };
    let (outer, inner) = tokio::join!(answer(victim), inner);
    let ((mut outer, one), (mut inner, two)) = (outer?, inner?);
    assert_ne!(one, two);
    // The two directions alternate in a handshake. The loop ends when one of the two nodes
    // disconnects.
    loop {
        let said = outer.receive(PLAIN_MAX).await?.expect("a message");
        inner.send(&said).await?;
        let said = inner.receive(PLAIN_MAX).await?.expect("a message");
        outer.send(&said).await?;
    }
}

#[tokio::test]
async fn a_man_in_the_middle_is_refused_by_both_sides() {
    let listen = || async { TcpListener::bind("127.0.0.1:0").await.unwrap() };
    let target = listen().await;
    let (ours, _) = tokio::join!(dial(target.local_addr().unwrap()), serve(target));
    assert!(
        ours.is_ok(),
        "without a man in the middle both are authenticated: {ours:?}"
    );

    let (target, victim) = (listen().await, listen().await);
    let (there, between) = (target.local_addr().unwrap(), victim.local_addr().unwrap());
    let (ours, theirs, _) = tokio::join!(
        dial(between),
        serve(target),
        man_in_the_middle(victim, there)
    );
    assert!(matches!(
        theirs,
        Err(HandshakeError::Refusing(HandshakeRefusal::Cookie))
    ));
    assert!(matches!(
        ours,
        Err(HandshakeError::Refused(HandshakeRefusal::Cookie))
    ));
}

#[tokio::test]
async fn a_relay_that_copies_bytes_does_no_harm() {
    let listen = || async { TcpListener::bind("127.0.0.1:0").await.unwrap() };
    let (target, victim) = (listen().await, listen().await);
    let (there, between) = (target.local_addr().unwrap(), victim.local_addr().unwrap());
    let copy = async {
        let (mut outer, _) = victim.accept().await.unwrap();
        let mut inner = TcpStream::connect(there).await.unwrap();
        copy_bidirectional(&mut outer, &mut inner).await
    };
    let (ours, _, _) = tokio::join!(dial(between), serve(target), copy);
    assert!(ours.is_ok(), "{ours:?}");
}

/// Runs a TLS handshake on a socket, as a node of release 0.1.0 does. Returns how it fails.
async fn speak_tls(mut socket: TcpStream, tls: impl Into<Connection>) -> Error {
    let mut tls = tls.into();
    loop {
        let mut said = Vec::new();
        while tls.wants_write() {
            tls.write_tls(&mut said).unwrap();
        }
        socket.write_all(&said).await.unwrap();
        let mut heard = [0; 1024];
        let n = socket.read(&mut heard).await.unwrap();
        assert!(n > 0, "the other side says why");
        tls.read_tls(&mut &heard[..n]).unwrap();
        if let Err(error) = tls.process_new_packets() {
            let mut alert = Vec::new();
            tls.write_tls(&mut alert).unwrap();
            let _ = socket.write_all(&alert).await;
            return error;
        }
    }
}

#[tokio::test]
async fn a_node_that_speaks_tls_and_we_tell_each_other_why_there_is_no_link() {
    let provider = Arc::new(default_provider());

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let client = ClientConfig::builder_with_provider(Arc::clone(&provider));
    let client = client.with_safe_default_protocol_versions().unwrap();
    let client = client.with_root_certificates(RootCertStore::empty());
    let client = Arc::new(client.with_no_client_auth());
    let client = ClientConnection::new(client, "statekeeper".try_into().unwrap()).unwrap();
    let called = async {
        let mut socket = listener.accept().await.unwrap().0;
        let mut first = [0; 2];
        socket.read_exact(&mut first).await.unwrap();
        assert_eq!(first, TLS_HELLO);
        refuse_tls(&mut socket).await
    };
    let socket = TcpStream::connect(addr).await.unwrap();
    let (theirs, ours) = tokio::join!(speak_tls(socket, client), called);
    let version = Error::AlertReceived(AlertDescription::ProtocolVersion);
    assert_eq!(theirs, version);
    assert!(matches!(ours, HandshakeError::Tls));

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let server = ServerConfig::builder_with_provider(provider);
    let server = server.with_safe_default_protocol_versions().unwrap();
    let resolver = rustls::server::ResolvesServerCertUsingSni::new();
    let server = server
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(resolver));
    let server = ServerConnection::new(Arc::new(server)).unwrap();
    let called = async { speak_tls(listener.accept().await.unwrap().0, server).await };
    let calls = async { connect(TcpStream::connect(addr).await.unwrap()).await };
    let (theirs, ours) = tokio::join!(called, calls);
    assert!(matches!(theirs, Error::InvalidMessage(_)), "{theirs}");
    assert!(matches!(ours, Err(HandshakeError::Tls)));
}

#[tokio::test]
async fn what_does_not_answer_as_a_node_is_none() {
    for answer in [&b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], &[0x16, b's']] {
        let (ours, mut theirs) = duplex(4096);
        theirs.write_all(answer).await.unwrap();
        theirs.write_all(&[7; SECOND_BYTES]).await.unwrap();
        let ended = connect(ours).await.err();
        assert!(
            matches!(ended, Some(HandshakeError::NotANode(_))),
            "{ended:?}"
        );
    }
}

#[tokio::test]
async fn each_key_seals_only_so_many_records() {
    let (one, two) = duplex(4096);
    let (mut ours, mut theirs) = pair(one, two).await;
    // The same plaintext, key and nonce give the same ciphertext, so a change shows a new key.
    let sealed = |channel: &Channel<_>| {
        let mut sealed = [0; 1 + TAG_BYTES];
        let keys = channel.sealer.keys.read().unwrap();
        keys.write_message(u64::MAX - 1, b"x", &mut sealed).unwrap();
        sealed
    };
    let mut last = sealed(&ours);
    for _ in 0..3 {
        for n in 1..=REKEY_RECORDS {
            ours.send(b"x").await.unwrap();
            let heard = theirs.receive(PLAIN_MAX).await.unwrap();
            assert_eq!(heard.as_deref(), Some(&b"x"[..]));
            assert_eq!(sealed(&ours) != last, n == REKEY_RECORDS);
        }
        last = sealed(&ours);
    }
}

#[tokio::test]
async fn changed_repeated_and_left_out_records_are_refused() {
    let sent = |change: fn(Vec<Vec<u8>>) -> Vec<Vec<u8>>| async move {
        let (one, two) = duplex(4096);
        let (mut ours, mut theirs) = pair(one, two).await;
        let seal = |text: &[u8]| {
            let mut record = Vec::new();
            ours.sealer.seal(text, &mut record).unwrap();
            record
        };
        let records = change([&b"one"[..], b"two"].map(seal).into());
        ours.io.write_all(&records.concat()).await.unwrap();
        let mut heard = Vec::new();
        for _ in 0..records.len() {
            heard.push(theirs.receive(100).await.unwrap().is_some());
        }
        heard
    };
    assert_eq!(sent(|records| records).await, [true, true]);
    let touched = sent(|mut records| {
        records[0][5] ^= 1;
        records
    });
    assert!(!touched.await[0]);
    let repeated = sent(|records| vec![records[0].clone(), records[0].clone()]);
    assert_eq!(repeated.await, [true, false]);
    assert_eq!(sent(|records| vec![records[1].clone()]).await, [false]);
}
