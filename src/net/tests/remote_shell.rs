//! Proxied requests between nodes, where one end has the cookie but misbehaves.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::net::auth::handshake::ConnectionPurpose;
use crate::net::auth::handshake::{HandshakeVerdict, answer, go, ready, receive_request, refuse};
use crate::net::auth::noise::{self, Channel, MAGIC, PLAIN_MAX};
use crate::net::auth::refusal::{HandshakeError, HandshakeRefusal};
use crate::net::tests::hostile::{
    LIMIT, Peer, cookie, is_closed, mallory, proposed_with, refusal, start,
};
use crate::net::*;

const PERMITS: usize = 2;

/// Echoes each request, and counts the requests.
fn echo(net: &Net, asked: &Arc<AtomicUsize>) -> Arc<Answerer> {
    let asked = Arc::clone(asked);
    let answerer = Arc::new(Answerer {
        answer: Box::new(move |question| {
            asked.fetch_add(1, SeqCst);
            Box::pin(async move { question })
        }),
        permits: Arc::new(Semaphore::new(PERMITS)),
    });
    net.answer_with(&answerer);
    answerer
}

/// Runs the initiator's handshake for a proxied request.
async fn asking(net: &Net) -> Result<Channel<TcpStream>, HandshakeError> {
    let us = mallory(5, 1);
    let (mut channel, _) = proposed_with(net, &cookie(), &us, ConnectionPurpose::Ask).await?;
    go(&mut channel).await?;
    Ok(channel)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_request_is_not_executed_and_holds_no_permit_for_long() {
    let (net, _events) = start().await;
    let asked = Arc::default();
    let refused = asking(&net).await;
    assert_eq!(refusal(refused), HandshakeRefusal::NoAdminSocket);
    let answerer = echo(&net, &asked);
    let permits = || answerer.permits.available_permits();

    // Unencrypted bytes, with a length prefix that is never satisfied.
    let mut channel = asking(&net).await.unwrap();
    channel.io.write_all(&[0xff; 300]).await.unwrap();
    channel.io.shutdown().await.unwrap();
    assert!(is_closed(&mut channel.io).await);

    // A record that is out of sequence, since the one before it is missing.
    let mut channel = asking(&net).await.unwrap();
    channel.sealer.skip();
    channel.send(b"x").await.unwrap();
    assert!(is_closed(&mut channel.io).await);

    // An endless request: the node reads no more than the maximum size.
    let mut channel = asking(&net).await.unwrap();
    let endless = async {
        let mut sent = 0;
        while channel.send(&[7; PLAIN_MAX]).await.is_ok() {
            sent += PLAIN_MAX;
        }
        sent
    };
    let sent = timeout(LIMIT, endless).await.expect("the node hangs up");
    // The excess was still in the socket buffers, and was not read.
    assert!(
        sent > QUESTION_MAX && sent < QUESTION_MAX + (32 << 20),
        "{sent}"
    );

    // A truncated request.
    let mut channel = asking(&net).await.unwrap();
    channel.send(b"x").await.unwrap();
    drop(channel);

    // Silent clients take all permits.
    until("all permits are free", || permits() == PERMITS).await;
    let mut silent = Vec::new();
    for _ in 0..PERMITS {
        silent.push(asking(&net).await.unwrap());
    }
    until("the silent ones are given up", || permits() == PERMITS).await;

    // While no permit is free, other clients are refused as busy.
    let all = answerer.permits.acquire_many(PERMITS as u32).await.unwrap();
    let refused = asking(&net).await;
    assert_eq!(refusal(refused), HandshakeRefusal::Busy);
    drop(all);

    assert_eq!(asked.load(SeqCst), 0, "nothing was carried out");
    let mut channel = asking(&net).await.unwrap();
    channel.send(b"x").await.unwrap();
    channel.send(&[]).await.unwrap();
    assert_eq!(channel.receive(PLAIN_MAX).await.unwrap().unwrap(), b"x");
    assert_eq!(asked.load(SeqCst), 1);
    net.stop().await;
}

/// How a fake node treats a request.
#[derive(Clone, Copy, Debug)]
enum Treats {
    /// Refuses just before it would be ready.
    Refuses,
    /// Disconnects after it has received the request.
    Dies,
    /// Falls silent, as if its machine were gone.
    Vanishes,
    /// Sends unencrypted bytes.
    Garbles,
    /// Disconnects in the middle of its response.
    BreaksOff,
    /// Sends keepalives, and responds after more than the idle timeout.
    Waits,
}

/// Accepts one connection, and treats its request as `how` says.
async fn treat(
    listener: &TcpListener,
    us: &crate::net::auth::handshake::NodeIdentity,
    how: Treats,
) -> Result<(), HandshakeError> {
    let (mut stream, _) = listener.accept().await?;
    let mut magic = [0; MAGIC.len()];
    stream.read_exact(&mut magic).await?;
    let (mut channel, binding) = noise::accept(stream).await?;
    let cookie = cookie();
    let cookie = cookie.on(binding);
    let request = receive_request(&mut channel, &cookie).await?;
    assert_eq!(request.purpose, ConnectionPurpose::Ask);
    let accept = HandshakeVerdict::ACCEPT;
    answer(&mut channel, &cookie, us, &request, &accept).await?;
    if let Treats::Refuses = how {
        return refuse(&mut channel, HandshakeRefusal::Busy).await;
    }
    ready(&mut channel).await?;
    while channel
        .receive(PLAIN_MAX)
        .await?
        .is_some_and(|chunk| !chunk.is_empty())
    {}
    match how {
        Treats::Refuses | Treats::Dies => {}
        Treats::Vanishes => drop(channel.receive(PLAIN_MAX).await),
        Treats::Garbles => channel.io.write_all(&[0xff; 70_000]).await?,
        Treats::BreaksOff => channel.send(b"the beg").await?,
        Treats::Waits => {
            for _ in 0..5 {
                sleep(Duration::from_secs(1)).await;
                channel.send(&[]).await?;
            }
            channel.send(b"the answer").await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_does_not_answer_leaves_the_outcome_open_only_if_it_had_the_question() {
    let (net, _events) = start().await;
    let listener = TcpListener::bind(crate::host::names::loopback(0))
        .await
        .unwrap();
    let mut identity = mallory(5, 1);
    identity.member.addr = listener.local_addr().unwrap().to_string().into();
    let _link = Peer::link(&net, &identity).await;
    let name = &identity.member.id.name;
    for (how, said, error) in [
        (
            Treats::Refuses,
            "",
            "nothing was carried out: mallory@h answers too many",
        ),
        (Treats::Dies, "", "the outcome is unknown"),
        (Treats::Vanishes, "", "the outcome is unknown"),
        (Treats::Garbles, "", "the outcome is unknown"),
        (Treats::BreaksOff, "the beg", ""),
        (Treats::Waits, "the answer", ""),
    ] {
        let mut heard = Vec::new();
        let question = vec![7; 200_000];
        let asked = net.ask(name, &question, &mut heard);
        // The result on the fake node's side does not matter.
        let (asked, _) = tokio::join!(asked, treat(&listener, &identity, how));
        let reported = asked.err().map(|error| error.to_string());
        let reported = reported.unwrap_or_default();
        assert!(
            reported.contains(error) && reported.is_empty() == error.is_empty(),
            "{how:?}: {reported}"
        );
        assert_eq!(heard, said.as_bytes(), "{how:?}");
    }
    let mut nothing = Vec::new();
    let unknown = net
        .ask(&NodeName::new("nobody@h"), b"x", &mut nothing)
        .await;
    assert!(matches!(unknown, Err(AskError::NotLinked(_))));
    net.stop().await;
}
