//! The receive side of a link: decrypts records, reassembles frames, and delivers them, with
//! backpressure. The first invalid record ends the link.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;
use tokio::task::yield_now;
use tokio::time::sleep;

use super::counters::count;
use super::frames::{AckFlags, Form, Frame, PAYLOAD_MAX};
use super::groups::Lanes;
use super::halves::ReadHalf;
use super::hub::Hub;
use super::link::{Link, Stage};
use crate::log;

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
    /// The peer's listening address, for [`Cuts`](super::cuts::Cuts).
    peer: Option<SocketAddr>,
    /// The reassembly buffer of each lane.
    large: Vec<Vec<u8>>,
}

/// Frames that arrived together.
type ReceivedFrames = SmallVec<[(usize, AckFlags, Vec<u8>); 4]>;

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
            while self.link.is_flooded() {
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
                        link.out.credit(lane, u32::from_be_bytes(bytes) as usize);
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

    /// Delivers frames that arrived together. [`Outgoing`](super::outgoing::Outgoing) must learn of
    /// all of them before a shard handles the first.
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
        let held = here.then(|| self.link.out.hold());
        self.hub.due(lanes, may_ask, here);
        drop(held);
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
#[path = "reader_tests.rs"]
mod tests;
