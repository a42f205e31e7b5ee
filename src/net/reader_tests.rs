//! Tests of what a link delivers, and what ends it.

use std::sync::Mutex;

use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::*;
use crate::net::cookie::Cookie;
use crate::net::event::NetEvent;
use crate::net::halves::{self, WriteHalf};
use crate::net::handshake::NodeIdentity;
use crate::net::names::loopback;
use crate::net::{NetConfig, until};
use crate::protocol::types::{Member, NodeId};
use crate::sync::lock;

const LIMIT: Duration = Duration::from_secs(30);
/// Two shard lanes and the control lane. The lane of the clocks comes after them.
const LANES: usize = 3;
const NONE: AckFlags = AckFlags {
    asks: false,
    answers: false,
};

fn member(name: &str) -> Member {
    Member::new(NodeId::new(name, 1), "h:1")
}

/// A link with its reader, and the peer's end.
struct Fixture {
    reading: JoinHandle<()>,
    peer: WriteHalf,
    _peer_reads: ReadHalf,
    link: Arc<Link>,
    hub: Arc<Hub>,
    seen: Arc<Mutex<Vec<NetEvent>>>,
}

impl Fixture {
    async fn start() -> Self {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&seen);
        let events = Arc::new(move |event| lock(&sink).push(event));
        let config = NetConfig::new(Cookie::of(b"secret"));
        let hub = Hub::new(config, loopback(1), member("alice@h"), LANES, events);
        let hub = Arc::new(hub);
        let identity = NodeIdentity {
            member: member("bob@h"),
            boot: 1,
            tag: 2,
        };
        let link = Arc::new(Link::new(1, identity, true, 3, false));
        link.advance(Stage::Up);
        let (ours, theirs) = halves::sockets().await;
        let ((socket, write), (_peer_reads, peer)) = (halves::split(ours), halves::split(theirs));
        link.out.open(write);
        let reader = LinkReader::new(Arc::clone(&hub), Arc::clone(&link), socket);
        Self {
            reading: tokio::spawn(reader.run()),
            peer,
            _peer_reads,
            link,
            hub,
            seen,
        }
    }

    /// Sends a record.
    async fn say(&mut self, record: &[u8]) {
        self.peer.record = record.to_vec();
        while !self.peer.write().unwrap() {
            self.peer.writable().await.unwrap();
        }
    }

    /// Waits until that frame is delivered. Returns all frames delivered since the previous call,
    /// up to this one.
    async fn hear(&self, last: &[u8]) -> Vec<(usize, Vec<u8>)> {
        let mut heard = Vec::new();
        until("it is delivered", || {
            heard.extend(frames(&self.seen));
            heard.last().is_some_and(|(_, body)| body == last)
        })
        .await;
        heard
    }
}

/// Takes the frames that were delivered.
fn frames(seen: &Mutex<Vec<NetEvent>>) -> Vec<(usize, Vec<u8>)> {
    let frame = |event: NetEvent| match event {
        NetEvent::Frame { lane, bytes, .. } => Some((lane, bytes.to_vec())),
        _ => None,
    };
    lock(seen).drain(..).filter_map(frame).collect()
}

fn frame(lane: usize, form: Form, body: &[u8]) -> Vec<u8> {
    let mut record = Vec::new();
    Frame { lane, form, body }.write(&mut record);
    record
}

fn whole(lane: usize, body: &[u8]) -> Vec<u8> {
    frame(lane, Form::Whole(NONE), body)
}

#[tokio::test]
async fn an_impossible_frame_ends_the_link_after_what_came_before_it() {
    for bad in [
        &whole(LANES + 2, b"there is no such lane")[..],
        &whole(0, b"cut off")[..9],
        &[0, 99, 0, 0],
        &frame(0, Form::Credit, &[1; 3]),
    ] {
        let mut f = Fixture::start().await;
        f.say(&[&whole(1, b"good"), bad].concat()).await;
        timeout(LIMIT, f.reading).await.unwrap().unwrap();
        assert_eq!(f.hub.tally.read().malformed, 1);
        assert_eq!(frames(&f.seen), [(1, b"good".to_vec())]);
    }
}

#[tokio::test]
async fn what_the_peer_has_not_sealed_ends_the_link() {
    let mut f = Fixture::start().await;
    f.peer.forge();
    f.say(&whole(0, b"forged")).await;
    timeout(LIMIT, f.reading).await.unwrap().unwrap();
    assert_eq!(f.hub.tally.read().malformed, 1);
    assert!(frames(&f.seen).is_empty());
}

#[tokio::test]
async fn frames_that_came_together_are_due_together_and_here_if_they_are_few() {
    let mut f = Fixture::start().await;
    let long = vec![7; INLINE_BYTES_MAX / 2];
    let few = [whole(0, b"one"), whole(1, b"two")].concat();
    let many = [whole(1, &long), whole(1, &long), whole(0, b"one")].concat();
    for (record, here) in [(few, true), (many, false)] {
        f.say(&record).await;
        let is_due = |event: &NetEvent| matches!(event, NetEvent::Due { .. });
        until("they are due", || lock(&f.seen).iter().any(is_due)).await;
        let last = lock(&f.seen).pop();
        assert_eq!(last, Some(NetEvent::Due { lanes: 0b11, here }));
        assert!(!lock(&f.seen).iter().any(is_due), "once");
        assert!(frames(&f.seen).len() >= 2);
    }
    // The membership is woken by the frame itself.
    f.say(&whole(2, b"control")).await;
    assert_eq!(f.hear(b"control").await.len(), 1);
    assert!(lock(&f.seen).is_empty());
}

#[tokio::test]
async fn pieces_are_put_together_by_lane_up_to_a_limit() {
    let mut f = Fixture::start().await;
    f.say(&frame(0, Form::Piece, b"hel")).await;
    f.say(&[frame(1, Form::Piece, b"wo"), whole(0, b"first")].concat())
        .await;
    f.say(&frame(0, Form::Last(NONE), b"lo")).await;
    f.say(&frame(1, Form::Last(NONE), b"rld")).await;
    let heard = f.hear(b"world").await;
    let expected = [(0, &b"first"[..]), (0, b"hello"), (1, b"world")];
    assert_eq!(heard, expected.map(|(lane, body)| (lane, body.to_vec())));

    let piece = frame(0, Form::Piece, &[0; 60_000]);
    for _ in 0..=PAYLOAD_MAX / 60_000 {
        f.say(&piece).await;
    }
    timeout(LIMIT, f.reading).await.unwrap().unwrap();
    assert_eq!(f.hub.tally.read().oversized, 1);
}

#[tokio::test]
async fn a_flood_is_read_when_this_node_has_handled_what_came_before() {
    const FRAMES: usize = 4_000;
    let mut f = Fixture::start().await;
    let (seen, link) = (Arc::clone(&f.seen), Arc::clone(&f.link));
    let sent = tokio::spawn(async move {
        for _ in 0..FRAMES {
            f.say(&whole(0, &[1; 16_000])).await;
        }
        f
    });
    let handle = async {
        let mut handled = 0;
        while handled < FRAMES {
            if link.is_flooded() || sent.is_finished() {
                let n = frames(&seen).len();
                assert!(n <= 1_200, "{n} at once");
                handled += n;
            }
            tokio::task::yield_now().await;
        }
    };
    timeout(LIMIT, handle).await.unwrap();
}

#[tokio::test]
async fn very_short_frames_count_as_well() {
    let f = Fixture::start().await;
    let frames: Vec<_> = (0..200_000).map(|_| f.link.frame(0, Vec::new())).collect();
    assert!(f.link.is_flooded());
    drop(frames);
    assert!(!f.link.is_flooded());
}

#[tokio::test]
async fn what_comes_after_this_side_has_ended_the_link_is_dropped() {
    let mut f = Fixture::start().await;
    f.link.advance(Stage::Closing);
    f.say(&whole(0, b"late")).await;
    drop(f.peer);
    timeout(LIMIT, f.reading).await.unwrap().unwrap();
    assert!(frames(&f.seen).is_empty());
}

#[tokio::test]
async fn a_message_of_the_clocks_goes_to_nobody_else() {
    let mut f = Fixture::start().await;
    let now = crate::clock::now_ms();
    for message in [&[1][..], &[now.to_be_bytes(), [0; 8]].concat()] {
        f.say(&whole(LANES, message)).await;
    }
    f.say(&whole(0, b"next")).await;
    assert_eq!(f.hear(b"next").await, [(0, b"next".to_vec())]);
    assert_eq!(f.hub.tally.read().malformed, 1, "the first one");
}
