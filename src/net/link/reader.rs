//! The receive side of a link: decrypts records, reassembles frames, and delivers them, with
//! backpressure. The first invalid record ends the link.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;
use tokio::task::yield_now;
use tokio::time::sleep;

use super::hub::Hub;
use super::state::{Link, Stage};
use crate::log;
use crate::net::auth::halves::ReadHalf;
use crate::net::counters::count;
use crate::net::framing::coalesce::Lanes;
use crate::net::framing::frames::{AckFlags, Form, Frame, PAYLOAD_MAX};
use crate::util::cork::Cork;

/// The limit for inline handling: up to this many bytes, the task that has read the frames also
/// handles them, since waking other threads would take longer. Larger batches are spread over all
/// threads.
const INLINE_BYTES_MAX: usize = 32 * 1024;
/// How many reads in a row are allowed before we yield to other tasks.
const READS_MAX: usize = 4;
/// The polling interval while backpressure stops us from reading.
const BACKPRESSURE_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Reads one link.
pub(super) struct LinkReader {
    hub: Arc<Hub>,
    link: Arc<Link>,
    socket: ReadHalf,
    /// The peer's listening address, for [`Partitions`](crate::net::Partitions).
    peer: Option<SocketAddr>,
    /// The reassembly buffer of each lane.
    large: Vec<Vec<u8>>,
}

/// Frames that arrived together.
type ReceivedFrames = SmallVec<(usize, AckFlags, Vec<u8>), 4>;

/// Why the reader ends the link.
#[derive(Debug, thiserror::Error)]
enum ProtocolViolation {
    #[error("a record arrived that cannot be decrypted with the key of this link")]
    Record,
    #[error("{0} bytes arrived where a whole frame of a known form was expected")]
    Frame(usize),
    #[error("a frame arrived for lane {lane}, and a link has {lanes} lanes")]
    Lane { lane: usize, lanes: usize },
    #[error("a credit of {0} bytes arrived, and a credit has 4")]
    Credit(usize),
    #[error("more pieces of a frame arrived than fit into the longest one, {PAYLOAD_MAX} bytes")]
    Oversized,
}

impl LinkReader {
    pub(super) fn new(hub: Arc<Hub>, link: Arc<Link>, socket: ReadHalf) -> Self {
        let large = vec![Vec::new(); hub.lanes()];
        // On a relayed link, the relay applies the injected partitions.
        let peer = link.peer.member.addr.parse().ok();
        let peer = peer.filter(|_| !link.is_relayed);
        Self {
            hub,
            link,
            socket,
            peer,
            large,
        }
    }

    /// Reads until the connection ends.
    pub(super) async fn run(mut self) {
        if let Err(impossible) = self.read().await {
            count(match impossible {
                ProtocolViolation::Oversized => &self.hub.tally.oversized,
                ProtocolViolation::Record
                | ProtocolViolation::Frame(_)
                | ProtocolViolation::Lane { .. }
                | ProtocolViolation::Credit(_) => &self.hub.tally.malformed,
            });
            log::warn!(node = %self.hub.name, peer = %self.link.peer_id(), "{impossible}: the link ends");
        }
    }

    async fn read(&mut self) -> Result<(), ProtocolViolation> {
        let mut reads = 0;
        loop {
            // Backpressure: meanwhile the socket buffers fill up, and the peer has to wait.
            while self.hub.is_flooded(&self.link) {
                sleep(BACKPRESSURE_POLL_INTERVAL).await;
            }
            let filled = poll_fn(|cx| {
                let filled = self.socket.poll_fill(cx);
                reads = if filled.is_ready() { reads + 1 } else { 0 };
                filled
            });
            // A broken connection is treated like a closed one.
            if !filled.await.unwrap_or(false) {
                return Ok(());
            }
            if let Some(peer) = self.peer {
                self.hub.reaches(peer).await;
            }
            self.link.hear();
            let mut arrived = ReceivedFrames::new();
            let result = self.open(&mut arrived);
            self.deliver(arrived);
            result?;
            if reads >= READS_MAX {
                reads = 0;
                yield_now().await;
            }
        }
    }

    /// Extracts the frames from all complete records in the buffer.
    fn open(&mut self, arrived: &mut ReceivedFrames) -> Result<(), ProtocolViolation> {
        let Self {
            hub,
            socket,
            link,
            large,
            ..
        } = self;
        let stream = hub.stream_lane();
        while let Some(mut record) = socket.next().map_err(|_| ProtocolViolation::Record)? {
            while !record.is_empty() {
                let left = record.len();
                let frame = Frame::read(&mut record).ok_or(ProtocolViolation::Frame(left))?;
                let Frame { lane, form, body } = frame;
                let lanes = large.len();
                let large = large
                    .get_mut(lane)
                    .ok_or(ProtocolViolation::Lane { lane, lanes })?;
                #[cfg(feature = "ractor_cluster")]
                if lane == stream {
                    link.stream.take(form, body);
                }
                match form {
                    Form::Credit => {
                        let bytes = body
                            .try_into()
                            .map_err(|_| ProtocolViolation::Credit(body.len()))?;
                        let blocked = link.out.credit(lane, u32::from_be_bytes(bytes) as usize);
                        hub.due(0, blocked, false);
                    }
                    _ if lane == stream => {}
                    Form::Whole(ack_flags) => arrived.push((lane, ack_flags, body.to_vec())),
                    Form::Piece => add_piece(large, link, frame)?,
                    Form::Last(ack_flags) => {
                        add_piece(large, link, frame)?;
                        arrived.push((lane, ack_flags, std::mem::take(large)));
                    }
                }
            }
        }
        Ok(())
    }

    /// Delivers frames that arrived together. [`Outgoing`](crate::net::framing::outgoing::Outgoing)
    /// must learn of all of them before a shard handles the first.
    fn deliver(&self, arrived: ReceivedFrames) {
        if arrived.is_empty() || self.link.stage() != Stage::Up {
            return;
        }
        let ack_flags = arrived
            .iter()
            .map(|(lane, ack_flags, _)| (*lane, *ack_flags));
        let may_ask = self.link.out.arrived(ack_flags);
        let (mut lanes, mut bytes) = (0, 0);
        for (lane, _, body) in arrived {
            bytes += body.len();
            if self.hub.deliver(&self.link, lane, body) {
                lanes |= Lanes::from(true) << lane;
            }
        }
        let here = bytes <= INLINE_BYTES_MAX;
        let _cork = Cork::new();
        self.hub.due(lanes, may_ask, here);
    }
}

/// Appends a piece to the reassembly buffer. Memory grows only with the bytes that actually arrive.
fn add_piece(large: &mut Vec<u8>, link: &Link, piece: Frame<'_>) -> Result<(), ProtocolViolation> {
    if large.len() + piece.body.len() > PAYLOAD_MAX {
        return Err(ProtocolViolation::Oversized);
    }
    large.extend_from_slice(piece.body);
    link.out.grant(piece.lane, piece.body.len());
    Ok(())
}

#[cfg(test)]
mod tests {
    //! Tests of what a link delivers, and what ends it.

    use std::sync::Mutex;
    use std::sync::atomic::Ordering;

    use tokio::task::JoinHandle;
    use tokio::time::timeout;

    use super::*;
    use crate::host::names::loopback;
    use crate::net::auth::cookie::Cookie;
    use crate::net::auth::halves::{self, WriteHalf};
    use crate::net::auth::handshake::NodeIdentity;
    use crate::net::event::NetEvent;
    use crate::net::{NetConfig, until};
    use crate::protocol::types::{Member, NodeId};
    use crate::util::sync::lock;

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
            let ((socket, write), (_peer_reads, peer)) =
                (halves::split(ours), halves::split(theirs));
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

        /// Waits until that frame is delivered. Returns all frames delivered since the previous
        /// call, up to this one.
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
        let hub = Arc::clone(&f.hub);
        let sent = tokio::spawn(async move {
            for _ in 0..FRAMES {
                f.say(&whole(0, &[1; 16_000])).await;
            }
            f
        });
        let handle = async {
            let mut handled = 0;
            while handled < FRAMES {
                if hub.is_flooded(&link) || sent.is_finished() {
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
        assert!(f.hub.is_flooded(&f.link));
        drop(frames);
        assert!(!f.hub.is_flooded(&f.link));
    }

    #[tokio::test]
    async fn a_small_memory_budget_lowers_the_limit() {
        let f = Fixture::start().await;
        let _frame = f.link.frame(0, vec![0; 2_000]);
        assert!(!f.hub.is_flooded(&f.link));
        f.hub.link_bytes_max.store(1_000, Ordering::Relaxed);
        assert!(f.hub.is_flooded(&f.link));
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
        let now = crate::util::clock::now_ms();
        for message in [&[1][..], &[now.to_be_bytes(), [0; 8]].concat()] {
            f.say(&whole(LANES, message)).await;
        }
        f.say(&whole(0, b"next")).await;
        assert_eq!(f.hear(b"next").await, [(0, b"next".to_vec())]);
        assert_eq!(f.hub.tally.read().malformed, 1, "the first one");
    }
}
