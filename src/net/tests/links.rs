//! Tests of links between real `Net`s in one process.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tokio::sync::Semaphore;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::timeout;

use crate::net::auth::cookie::Cookie;
use crate::net::partitions::Partitions;
use crate::net::*;

const LIMIT: Duration = Duration::from_secs(30);

struct Node {
    net: Net,
    me: Member,
    events: UnboundedReceiver<NetEvent>,
}

impl Node {
    async fn start(name: &str, partitions: &Arc<Partitions>) -> Self {
        let (sink, events) = unbounded_channel();
        let config = NetConfig {
            listen: Some(crate::host::names::loopback(0)),
            partitions: Some(Arc::clone(partitions)),
            ..NetConfig::new(Cookie::of(b"secret"))
        };
        static INCARNATION: AtomicU64 = AtomicU64::new(1);
        let id = NodeId::new(name, INCARNATION.fetch_add(1, Relaxed));
        let member = |addr: SocketAddr| Member::new(id.clone(), addr.to_string());
        // The receiver lives as long as the test.
        let events_to = Arc::new(move |event| drop(sink.send(event)));
        let net = Net::start(config, member, 2, events_to).await.unwrap();
        let me = member(net.local_addr());
        let (mut path_monitor, silence) = (net.path_monitor(), net.hub.config.silence);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(silence / 8).await;
                path_monitor.check();
            }
        });
        Self { net, me, events }
    }

    async fn dial(&self, peer: &Self) -> Result<Member, DialError> {
        self.net.dial(None, &peer.me.addr).await
    }

    fn send(&self, to: &Self, body: &[u8]) -> bool {
        self.net
            .send(&to.me.id, 0, AckFlags::default(), body.to_vec())
    }

    /// Returns the next event other than `Due`.
    async fn next(&mut self) -> NetEvent {
        loop {
            match timeout(LIMIT, self.events.recv()).await.unwrap().unwrap() {
                NetEvent::Due { .. } => {}
                event => return event,
            }
        }
    }

    async fn hears(&mut self, from: &Self, expected: &[u8]) {
        assert_eq!(self.next_frame(from).await, expected);
    }

    async fn next_frame(&mut self, from: &Self) -> Vec<u8> {
        match self.next().await {
            NetEvent::Frame {
                from: id, bytes, ..
            } if id == from.me.id => bytes.to_vec(),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_of_one_process_are_linked_and_hear_all_until_the_end() {
    let partitions = Arc::default();
    let mut a = Node::start("a@links", &partitions).await;
    let mut b = Node::start("b@links", &partitions).await;
    assert_eq!(a.dial(&b).await, Ok(b.me.clone()));
    assert_eq!(a.next().await, NetEvent::LinkUp(b.me.clone()));
    assert_eq!(b.next().await, NetEvent::LinkUp(a.me.clone()));
    assert_eq!(b.dial(&a).await, Ok(a.me.clone()), "they are linked");
    assert!(a.send(&b, b"hello") && b.send(&a, b"you too"));
    b.hears(&a, b"hello").await;
    a.hears(&b, b"you too").await;
    // A graceful stop flushes all queued frames.
    let large = vec![5; 1_000_000];
    assert!(a.send(&b, &large) && a.send(&b, b"farewell"));
    a.net.stop().await;
    // The small frame overtakes the large one, unless another thread has sent that already.
    let mut heard = [b.next_frame(&a).await, b.next_frame(&a).await];
    heard.sort_by_key(Vec::len);
    assert!(heard == [b"farewell".to_vec(), large]);
    let (me, peer) = (a.me.id.clone(), b.me.id.clone());
    for (node, lost) in [(&mut b, me), (&mut a, peer)] {
        let down = node.next().await;
        assert!(matches!(down, NetEvent::LinkDown { peer, .. } if peer == lost));
    }
    assert!(!b.send(&a, b"too late"));
    b.net.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_that_dial_each_other_at_once_have_one_link() {
    let partitions = Arc::default();
    for _ in 0..20 {
        let mut a = Node::start("a@links", &partitions).await;
        let mut b = Node::start("b@links", &partitions).await;
        let (one, other) = tokio::join!(a.dial(&b), b.dial(&a));
        assert_eq!((one, other), (Ok(b.me.clone()), Ok(a.me.clone())));
        let only = |node: &Node| match &node.net.hub.links()[..] {
            [link] if link.stage() == Stage::Up => Some(link.id),
            _ => None,
        };
        let is_settled = || only(&a).is_some_and(|id| only(&b) == Some(id));
        until("both have the same link", is_settled).await;
        let (one, other) = (a.me.clone(), b.me.clone());
        for (node, peer) in [(&mut a, other), (&mut b, one)] {
            // One of the two links may have been up for a moment.
            let mut last = node.next().await;
            while let Ok(event) = node.events.try_recv() {
                last = event;
            }
            assert_eq!(last, NetEvent::LinkUp(peer));
        }
        tokio::join!(a.net.stop(), b.net.stop());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_holds_everything_back_until_it_heals() {
    let partitions = Arc::default();
    let mut a = Node::start("a@links", &partitions).await;
    let mut b = Node::start("b@links", &partitions).await;
    let c = Node::start("c@links", &partitions).await;
    a.dial(&b).await.unwrap();
    a.next().await;
    b.next().await;
    let set = |one: &Node, other: &Node, is_partitioned| {
        partitions.set(one.net.local_addr(), other.net.local_addr(), is_partitioned);
    };
    set(&a, &b, true);
    set(&c, &a, true);
    assert!(a.send(&b, b"are you there?"));
    let (dialler, addr) = (c.net.clone(), a.me.addr.clone());
    let mut dials = tokio::spawn(async move { dialler.dial(None, &addr).await });
    // The other pairs are not affected.
    c.dial(&b).await.unwrap();
    assert_eq!(b.next().await, NetEvent::LinkUp(c.me.clone()));
    assert!(c.send(&b, b"they are cut off"));
    b.hears(&c, b"they are cut off").await;
    while let Ok(event) = b.events.try_recv() {
        assert!(matches!(event, NetEvent::Due { .. }), "{event:?}");
    }
    assert!(futures_util::poll!(&mut dials).is_pending());
    set(&a, &b, false);
    b.hears(&a, b"are you there?").await;
    set(&c, &a, false);
    assert_eq!(dials.await.unwrap(), Ok(a.me.clone()));
    for node in [a, b, c] {
        node.net.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_third_node_relays_when_there_is_no_direct_path() {
    let partitions: Arc<Partitions> = Arc::default();
    let mut a = Node::start("a@links", &partitions).await;
    let b = Node::start("b@links", &partitions).await;
    let c = Node::start("c@links", &partitions).await;
    let set =
        |is_partitioned| partitions.set(a.net.local_addr(), b.net.local_addr(), is_partitioned);
    let is_relayed = |node: &Node, peer: &Node| {
        let links = node.net.hub.links().into_iter();
        let mut links = links.filter(|link| *link.peer_id() == peer.me.id);
        links.any(|link| link.stage() == Stage::Up && link.is_relayed)
    };
    set(true);
    for (one, other) in [(&a, &c), (&b, &c)] {
        one.dial(other).await.unwrap();
    }
    // A newcomer that cannot be reached directly.
    let dialled = a.net.dial(Some("b@links"), &b.me.addr).await.unwrap();
    assert_eq!(dialled, b.me);
    until("b knows of it as well", || is_relayed(&b, &a)).await;
    assert!(is_relayed(&a, &b));
    // A proxied request and its response are relayed, too.
    let echo = Arc::new(Answerer {
        answer: Box::new(|question| Box::pin(async move { question })),
        permits: Arc::new(Semaphore::new(1)),
    });
    b.net.answer_with(&echo);
    let mut answer = Vec::new();
    a.net
        .ask(&b.me.id.name, b"hello", &mut answer)
        .await
        .unwrap();
    assert_eq!(answer, b"hello");
    // The direct path recovers, breaks again, and recovers again.
    for is_partitioned in [false, true, false] {
        set(is_partitioned);
        until("the link takes the right path", || {
            is_relayed(&a, &b) == is_partitioned
                && is_relayed(&b, &a) == is_partitioned
                && a.send(&b, b"x")
        })
        .await;
    }
    // `LinkUp` and `LinkDown` for b alternate. Both ends look for the direct path, so a second link
    // may still replace the first.
    let mut is_up = false;
    while !is_up || !a.events.is_empty() {
        match a.next().await {
            NetEvent::LinkUp(peer) if peer == b.me => assert!(!std::mem::replace(&mut is_up, true)),
            NetEvent::LinkDown { peer, .. } if peer == b.me.id => {
                assert!(std::mem::replace(&mut is_up, false))
            }
            _ => {}
        }
    }
    for node in [a, b, c] {
        node.net.stop().await;
    }
}

#[tokio::test]
async fn a_dial_asks_again_for_a_relay() {
    let partitions: Arc<Partitions> = Arc::default();
    let a = Node::start("a@links", &partitions).await;
    let b = Node::start("b@links", &partitions).await;
    let c = Node::start("c@links", &partitions).await;
    partitions.set(a.net.local_addr(), b.net.local_addr(), true);
    b.dial(&c).await.unwrap();
    // At its first request, a has no peer that could relay.
    let link_later = async {
        tokio::time::sleep(a.net.hub.config.silence * 5 / 4).await;
        a.dial(&c).await.unwrap();
    };
    let (dialled, ()) = tokio::join!(a.net.dial(Some("b@links"), &b.me.addr), link_later);
    assert_eq!(dialled, Ok(b.me.clone()));
    for node in [a, b, c] {
        node.net.stop().await;
    }
}

/// Makes two nodes exchange frames all the time, as members of a cluster do.
fn talk(one: &Node, other: &Node) {
    for (net, to) in [(&one.net, &other.me.id), (&other.net, &one.me.id)] {
        let (net, to) = (net.clone(), to.clone());
        tokio::spawn(async move {
            while net.send(&to, 1, AckFlags::default(), b"ping".to_vec()) {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        });
    }
}

#[tokio::test]
async fn peers_that_have_nothing_to_say_keep_their_links_also_after_a_stall() {
    let partitions = Arc::default();
    let a = Node::start("a@links", &partitions).await;
    let b = Node::start("b@links", &partitions).await;
    let c = Node::start("c@links", &partitions).await;
    for (one, other) in [(&a, &b), (&a, &c), (&b, &c)] {
        one.dial(other).await.unwrap();
    }
    // So c could act as a relay.
    talk(&a, &c);
    talk(&b, &c);
    let links = a.net.hub.links();
    let silence = a.net.hub.config.silence;
    // All three nodes run on this thread.
    std::thread::sleep(silence);
    until("they would have been replaced", || {
        links.iter().all(|link| link.age() > 4 * silence)
    })
    .await;
    assert!(links.iter().all(|link| link.stage() == Stage::Up));
    for node in [a, b, c] {
        node.net.stop().await;
    }
}

/// A later incarnation of a node can advertise any address. Advertising it does not prove that the
/// earlier incarnation at that address has ended.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_found_where_it_was_seen_but_that_proves_no_address() {
    let partitions = Arc::default();
    let a = Node::start("a@seen", &partitions).await;
    let b = Node::start("b@seen", &partitions).await;
    let claimed = "nowhere.invalid:21500";
    a.net.hub.seen.record(claimed, b.net.local_addr());
    assert!(a.net.identify(claimed).await.is_err());
    let found = a.net.dial(Some("b@seen"), claimed).await;
    assert_eq!(found, Ok(b.me.clone()));
}
