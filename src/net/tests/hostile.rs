//! One real `Net` against unauthenticated clients, and against peers that have the cookie and
//! misbehave.

use std::future::poll_fn;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::timeout;

use crate::log::unlinked::{Reason, Why};
use crate::net::auth::cookie::Cookie;
use crate::net::auth::halves::{ReadHalf, WriteHalf, split};
use crate::net::auth::handshake::{
    ConnectionPurpose, HandshakeAcceptance, NodeIdentity, go, propose, refuse,
};
use crate::net::auth::noise::{self, Channel};
use crate::net::auth::refusal::{HandshakeError, HandshakeRefusal};
use crate::net::framing::frames::{Form, Frame};
use crate::net::*;

pub(super) const LIMIT: Duration = Duration::from_secs(10);

pub(super) fn cookie() -> Cookie {
    Cookie::of(b"secret")
}

pub(super) fn mallory(incarnation: u64, boot: u64) -> NodeIdentity {
    let member = Member::new(NodeId::new("mallory@h", incarnation), "127.0.0.1:1");
    NodeIdentity {
        member,
        boot,
        tag: boot,
    }
}

pub(super) async fn start() -> (Net, UnboundedReceiver<NetEvent>) {
    let (sink, events) = tokio::sync::mpsc::unbounded_channel();
    let mut config = NetConfig::new(cookie());
    config.listen = Some(crate::host::names::loopback(0));
    let me = |addr: SocketAddr| Member::new(NodeId::new("alice@h", 1), addr.to_string());
    // The receiver lives as long as the test.
    let events_to = Arc::new(move |event| drop(sink.send(event)));
    let net = Net::start(config, me, 2, events_to).await.unwrap();
    (net, events)
}

async fn until(net: &Net, what: &str, reached: impl Fn(&Counters) -> bool) {
    let look = async {
        while !reached(&net.counters()) {
            tokio::task::yield_now().await;
        }
    };
    assert!(
        timeout(LIMIT, look).await.is_ok(),
        "{what}: {:?}",
        net.counters()
    );
}

/// Reads until the other side closes the connection. Returns false if it does not close it in time.
pub(super) async fn is_closed(stream: &mut TcpStream) -> bool {
    let mut remainder = Vec::new();
    timeout(LIMIT, stream.read_to_end(&mut remainder))
        .await
        .is_ok()
}

/// Runs the initiator's handshake up to the verdict.
pub(super) async fn proposed_with(
    net: &Net,
    cookie: &Cookie,
    identity: &NodeIdentity,
    purpose: ConnectionPurpose,
) -> Result<(Channel<TcpStream>, HandshakeAcceptance), HandshakeError> {
    let socket = TcpStream::connect(net.local_addr()).await.unwrap();
    let (mut stream, binding) = noise::connect(socket).await.unwrap();
    let proposal = propose(&mut stream, &cookie.on(binding), identity, None, purpose).await?;
    Ok((stream, proposal))
}

/// The same for a link, by a peer that knows the cookie.
async fn proposed(
    net: &Net,
    identity: &NodeIdentity,
) -> Result<(Channel<TcpStream>, HandshakeAcceptance), HandshakeError> {
    proposed_with(net, &cookie(), identity, ConnectionPurpose::Link).await
}

/// Why the node has refused a handshake.
#[track_caller]
pub(super) fn refusal<T>(ended: Result<T, HandshakeError>) -> HandshakeRefusal {
    match ended.err() {
        Some(HandshakeError::Refused(reason)) => reason,
        other => panic!("it is not refused: {other:?}"),
    }
}

/// The end of a link at which a test sends arbitrary records.
pub(super) struct Peer(ReadHalf, WriteHalf);

impl Peer {
    /// Establishes a link.
    pub(super) async fn link(net: &Net, identity: &NodeIdentity) -> Self {
        let (mut stream, _) = proposed(net, identity).await.unwrap();
        go(&mut stream).await.unwrap();
        let (read, write) = split(stream);
        Self(read, write)
    }

    /// Sends a record.
    async fn say(&mut self, record: &[u8]) {
        self.1.record = record.to_vec();
        while !self.1.write().unwrap() {
            self.1.writable().await.unwrap();
        }
    }

    /// Whether the other side ends the link in time.
    async fn is_closed(&mut self) -> bool {
        let end = async {
            while poll_fn(|cx| self.0.poll_fill(cx)).await.unwrap_or(false) {
                while self.0.next().unwrap().is_some() {}
            }
        };
        timeout(LIMIT, end).await.is_ok()
    }
}

/// The next event, which must come in time.
async fn next(events: &mut UnboundedReceiver<NetEvent>) -> NetEvent {
    timeout(LIMIT, events.recv()).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unauthenticated_clients_and_misbehaving_peers_do_no_harm() {
    let (net, mut events) = start().await;
    let connect = || async { TcpStream::connect(net.local_addr()).await.unwrap() };

    // A connection that sends garbage is closed.
    let mut stream = connect().await;
    stream
        .write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .await
        .unwrap();
    assert!(is_closed(&mut stream).await);
    until(&net, "garbage", |counters| counters.not_a_node == 1).await;

    // A node of release 0.1.0 begins with TLS, and gets a fatal alert.
    let mut stream = connect().await;
    stream.write_all(&[0x16, 3, 1, 0, 200, 1]).await.unwrap();
    let mut alert = [0; 7];
    stream.read_exact(&mut alert).await.unwrap();
    assert_eq!(alert, [0x15, 3, 3, 0, 2, 2, 70]);
    drop(stream);
    until(&net, "release", |counters| counters.refused_version == 1).await;

    // Many silent clients do not keep a node out.
    let mut silent = Vec::new();
    for _ in 0..200 {
        silent.push(connect().await);
    }
    let (stream, proposal) = proposed(&net, &mallory(5, 1)).await.unwrap();
    assert_eq!(&*proposal.peer.member.addr, net.local_addr().to_string());
    drop(stream);
    drop(silent);

    // A peer with another cookie is refused.
    let other = Cookie::of(b"other");
    let ended = proposed_with(&net, &other, &mallory(6, 2), ConnectionPurpose::Link).await;
    assert_eq!(refusal(ended), HandshakeRefusal::Cookie);
    until(&net, "cookie", |counters| counters.refused_cookie == 1).await;

    // A stale incarnation is refused. (Incarnation 6 above was not authenticated, and is not
    // remembered.)
    let ended = proposed(&net, &mallory(5, 3)).await;
    assert_eq!(refusal(ended), HandshakeRefusal::Stale(5));
    until(&net, "stale", |counters| counters.refused_stale == 1).await;

    // A linked peer sends an invalid frame. This ends the link, and nothing else.
    assert!(events.try_recv().is_err(), "no link came up");
    let good = {
        let (lane, form, body) = (0, Form::Whole(AckFlags::default()), &b"hi"[..]);
        let mut record = Vec::new();
        Frame { lane, form, body }.write(&mut record);
        record
    };
    for (n, bad) in [[4, 0, 0, 0], [0, 99, 0, 0], [0, 0, 0xff, 0xff]]
        .into_iter()
        .enumerate()
    {
        let identity = mallory(10 + n as u64, 10);
        let mut peer = Peer::link(&net, &identity).await;
        peer.say(&[&good[..], &bad].concat()).await;
        assert!(peer.is_closed().await);
        assert_eq!(
            next(&mut events).await,
            NetEvent::LinkUp(identity.member.clone())
        );
        let frame = next(&mut events).await;
        assert!(
            matches!(frame, NetEvent::Frame { lane: 0, .. }),
            "{frame:?}"
        );
        let due = next(&mut events).await;
        assert!(matches!(due, NetEvent::Due { lanes: 1, .. }), "{due:?}");
        let down = next(&mut events).await;
        assert!(matches!(down, NetEvent::LinkDown { peer, .. } if peer == identity.member.id));
    }
    until(&net, "frames", |counters| counters.malformed == 3).await;

    // A newer link of the same node replaces an older one.
    let mut identity = mallory(21, 10);
    let mut old = Peer::link(&net, &identity).await;
    assert_eq!(
        next(&mut events).await,
        NetEvent::LinkUp(identity.member.clone())
    );
    identity.tag = 11;
    let (mut new, proposal) = proposed(&net, &identity).await.unwrap();
    assert_eq!(proposal.have, Some(10));
    go(&mut new).await.unwrap();
    assert!(old.is_closed().await);
    let down = NetEvent::LinkDown {
        peer: identity.member.id.clone(),
        refused: false,
    };
    assert_eq!(next(&mut events).await, down);
    assert_eq!(next(&mut events).await, NetEvent::LinkUp(identity.member));
    drop(new);
    let down = next(&mut events).await;
    assert!(matches!(down, NetEvent::LinkDown { .. }), "{down:?}");

    // Dials to the node itself, to an address where nobody listens, and to no valid address fail.
    let addr = net.local_addr().to_string();
    assert!(matches!(
        net.dial(None, &addr).await,
        Err(DialError::Myself(_))
    ));
    assert!(matches!(
        net.dial(Some("alice@h"), "127.0.0.1:1").await,
        Err(DialError::Myself(_))
    ));
    assert!(matches!(
        net.dial(None, "127.0.0.1:1").await,
        Err(DialError::Unlinked(Reason {
            why: Why::NobodyListens,
            ..
        }))
    ));
    assert!(matches!(
        net.dial(None, "no address").await,
        Err(DialError::Unlinked(Reason {
            why: Why::NoHost(_),
            ..
        }))
    ));

    assert!(
        !net.send(&mallory(21, 10).member.id, 0, AckFlags::default(), vec![1]),
        "there is no link"
    );
    assert!(events.try_recv().is_err(), "nothing else has happened");
    net.stop().await;
    assert!(
        TcpStream::connect(net.local_addr()).await.is_err(),
        "the listener is closed"
    );
}

/// The next incarnation of a name must be greater than the last known one. So we must never
/// remember the greatest possible number.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_incarnation_locks_its_name_out() {
    let (net, mut events) = start().await;

    // An impossible incarnation is refused, and not remembered.
    for (boot, absurd) in [(1, u64::MAX), (2, 1 << 62)] {
        let identity = mallory(absurd, boot);
        let ended = proposed(&net, &identity).await;
        assert_eq!(refusal(ended), HandshakeRefusal::Clock);
    }

    // The greatest credible incarnation leaves space for the next one.
    let furthest = mallory(crate::net::auth::incarnation::latest(), 3);
    proposed(&net, &furthest).await.unwrap();
    let ended = proposed(&net, &mallory(crate::net::auth::incarnation::now(), 4)).await;
    let Err(HandshakeError::Refused(HandshakeRefusal::Stale(known))) = ended else {
        panic!("{ended:?}");
    };
    let (mut stream, _) = proposed(&net, &mallory(known + 1, 4)).await.unwrap();

    // If a peer claims to know an impossible incarnation of ours, we ignore that.
    let forged = refuse::<_, ()>(&mut stream, HandshakeRefusal::Stale(1 << 62)).await;
    assert!(matches!(forged, Err(HandshakeError::Refusing(_))));
    until(&net, "forged", |counters| counters.not_a_node == 1).await;
    let (mut stream, _) = proposed(&net, &mallory(known + 2, 4)).await.unwrap();
    let _ = refuse::<_, ()>(&mut stream, HandshakeRefusal::Stale(7)).await;
    let reported = timeout(LIMIT, events.recv()).await;
    assert_eq!(
        reported,
        Ok(Some(NetEvent::Stale { known: 7 })),
        "nothing before"
    );
    net.stop().await;
}
