//! The send queue to one peer: batching into records, fragmentation, round-robin scheduling of
//! lanes, and credit-based flow control.
//!
//! ```text
//!   small frames ──────────────────────────────────┐
//!                                                  ├──▶ the next record
//!   large ones, by lane ── pieces, round robin ────┘
//!              │
//!              └── at most one window that the peer has not read
//! ```
//! Small frames overtake large ones, even on their own lane. Only the ack-eliciting frames of a
//! lane keep their order, since they carry calls and patches. Any other frame with those is small,
//! and follows none in flight. Bytes in the socket buffers cannot be overtaken. So each lane has a
//! flow control window, which bounds the head-of-line blocking of a small frame.

use std::borrow::Cow;
use std::collections::VecDeque;

use super::frames::{AckFlags, Form, Frame, HEAD_BYTES, SMALL_MAX};
use crate::net::auth::noise::PLAIN_MAX;
use crate::protocol::shard::UNASKED_BYTES_MAX;

// The difference is for the head of such a frame.
const _: () = assert!(UNASKED_BYTES_MAX < SMALL_MAX);

/// The hard limit on queued bytes.
const BYTES_MAX: usize = 64 * 1024 * 1024;
/// The flow control window: how many bytes of pieces a lane may have in flight. A lane sends one
/// window per round trip, which is 256 MB a second at 1 ms. A larger window would delay small
/// frames for longer. So this also limits large messages, whatever the bandwidth.
pub(super) const WINDOW: usize = 256 * 1024;
/// The minimum size of a piece. No piece is added to a record with less space.
const PIECE_MIN: usize = 1024;

/// The send queue of one link.
#[derive(Debug, Default)]
pub(super) struct SendQueue {
    /// Small frames, batched into records that are filled in order.
    records: VecDeque<Vec<u8>>,
    /// How many of those records have been taken so far.
    taken: u64,
    /// An empty record, kept to reuse its allocation.
    spare: Vec<u8>,
    lanes: Vec<LaneQueue>,
    /// The lane whose turn it is to send a piece.
    turn: usize,
    /// The number of queued bytes.
    bytes: usize,
}

/// The large frames of one lane.
#[derive(Debug)]
struct LaneQueue {
    frames: VecDeque<Large>,
    /// How many bytes the lane may send.
    credit: usize,
    /// How many bytes of the peer's pieces this side has read since it last sent a credit.
    ungranted: usize,
}

#[derive(Debug)]
struct Large {
    ack_flags: AckFlags,
    body: Vec<u8>,
    /// How many bytes of the body have been sent.
    sent: usize,
    /// The frame waits until this many records have been taken, so that it overtakes none.
    after: u64,
}

impl SendQueue {
    /// Whether a frame of that length may be added.
    pub(super) fn has_place_for(&self, length: usize) -> bool {
        self.bytes + length <= BYTES_MAX
    }

    /// How many bytes are queued.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether nothing is queued.
    pub(super) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Adds a frame.
    pub(super) fn add<'a>(
        &mut self,
        lane: usize,
        ack_flags: AckFlags,
        body: impl Into<Cow<'a, [u8]>>,
    ) {
        let body = body.into();
        let asks = |lane: &LaneQueue| lane.frames.iter().any(|it| it.ack_flags.asks);
        let follows = ack_flags.asks && self.lanes.get(lane).is_some_and(asks);
        if body.len() <= SMALL_MAX && !follows {
            return self.add_small(Frame {
                lane,
                form: Form::Whole(ack_flags),
                body: &body,
            });
        }
        self.add_large(lane, ack_flags, body.into_owned());
    }

    /// Adds a frame that is sent in pieces. Such frames of one lane keep their order.
    pub(super) fn add_large(&mut self, lane: usize, ack_flags: AckFlags, body: Vec<u8>) {
        self.bytes += body.len();
        let (sent, after) = (0, self.taken + self.records.len() as u64);
        self.lane(lane).frames.push_back(Large {
            ack_flags,
            body,
            sent,
            after,
        });
    }

    /// Records that this side has read that many bytes of pieces. Queues a credit for the peer
    /// after each quarter of a window, and returns whether it did so now.
    pub(super) fn grant(&mut self, lane: usize, bytes: usize) -> bool {
        let ungranted = &mut self.lane(lane).ungranted;
        *ungranted += bytes;
        if *ungranted < WINDOW / 4 {
            return false;
        }
        let credit = std::mem::take(ungranted) as u32;
        self.add_small(Frame {
            lane,
            form: Form::Credit,
            body: &credit.to_be_bytes(),
        });
        true
    }

    /// Adds credit for bytes of pieces that the peer has read.
    pub(super) fn credit(&mut self, lane: usize, bytes: usize) {
        let lane = self.lane(lane);
        // Cap the credit: a peer that grants more than it received only hurts itself.
        lane.credit = WINDOW.min(lane.credit.saturating_add(bytes));
    }

    fn add_small(&mut self, frame: Frame<'_>) {
        let length = HEAD_BYTES + frame.body.len();
        let has_capacity = |record: &&mut Vec<u8>| record.len() + length <= PLAIN_MAX;
        match self.records.back_mut().filter(has_capacity) {
            Some(record) => frame.write(record),
            None => {
                let mut record = std::mem::take(&mut self.spare);
                frame.write(&mut record);
                self.records.push_back(record);
            }
        }
        self.bytes += length;
    }

    fn lane(&mut self, lane: usize) -> &mut LaneQueue {
        if self.lanes.len() <= lane {
            self.lanes.resize_with(lane + 1, || LaneQueue {
                frames: VecDeque::new(),
                credit: WINDOW,
                ungranted: 0,
            });
        }
        &mut self.lanes[lane]
    }

    /// Replaces `record` with the next one. Returns false if nothing can be sent now.
    pub(super) fn take(&mut self, record: &mut Vec<u8>) -> bool {
        record.clear();
        if let Some(next) = self.records.pop_front() {
            self.bytes -= next.len();
            self.taken += 1;
            self.spare = std::mem::replace(record, next);
        }
        for _ in 0..self.lanes.len() {
            if record.len() + HEAD_BYTES + PIECE_MIN > PLAIN_MAX {
                break;
            }
            self.turn = (self.turn + 1) % self.lanes.len();
            self.add_piece(record);
        }
        !record.is_empty()
    }

    /// Adds a piece from the lane whose turn it is, if that lane has one and has credit.
    fn add_piece(&mut self, record: &mut Vec<u8>) {
        let LaneQueue { frames, credit, .. } = &mut self.lanes[self.turn];
        let free = PLAIN_MAX - HEAD_BYTES - record.len();
        let Some(large) = frames.front_mut().filter(|it| it.after <= self.taken) else {
            return;
        };
        let remainder = &large.body[large.sent..];
        let length = remainder.len().min(free).min(*credit);
        if length < remainder.len().min(PIECE_MIN) {
            return;
        }
        let form = match length == remainder.len() {
            true => Form::Last(large.ack_flags),
            false => Form::Piece,
        };
        let body = &remainder[..length];
        let lane = self.turn;
        Frame { lane, form, body }.write(record);
        large.sent += length;
        *credit -= length;
        self.bytes -= length;
        if let Form::Last(_) = form {
            frames.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The frames of the next record, as the peer reads them.
    fn next(queue: &mut SendQueue) -> Vec<(usize, Form, Vec<u8>)> {
        let mut record = Vec::new();
        queue.take(&mut record);
        assert!(record.len() <= PLAIN_MAX);
        let mut remainder = &record[..];
        let mut frames = Vec::new();
        while !remainder.is_empty() {
            let Frame { lane, form, body } = Frame::read(&mut remainder).expect("a frame");
            frames.push((lane, form, body.to_vec()));
        }
        frames
    }

    const NONE: AckFlags = AckFlags {
        asks: false,
        answers: false,
    };

    #[test]
    fn small_frames_leave_in_their_order_and_as_many_as_fit() {
        let mut queue = SendQueue::default();
        let body = |n: usize| vec![n as u8; SMALL_MAX];
        for n in 0..8 {
            queue.add(n % 2, AckFlags::ANSWERS, body(n));
        }
        let whole = |n| (n % 2, Form::Whole(AckFlags::ANSWERS), body(n));
        for n in [0, 3, 6] {
            let expected: Vec<_> = (n..8.min(n + 3)).map(whole).collect();
            assert_eq!(next(&mut queue), expected);
        }
        assert!(queue.is_empty() && next(&mut queue).is_empty());
    }

    #[test]
    fn a_small_frame_overtakes_a_large_one_of_its_lane() {
        let mut queue = SendQueue::default();
        queue.add(1, NONE, vec![1; 1 << 20]);
        assert!(matches!(&next(&mut queue)[..], [(1, Form::Piece, _)]));
        queue.add(1, NONE, vec![2]);
        let record = next(&mut queue);
        assert_eq!(record[0], (1, Form::Whole(NONE), vec![2]));
        assert!(matches!(record[1], (1, Form::Piece, _)));
    }

    #[test]
    fn the_ack_eliciting_frames_of_a_lane_keep_their_order() {
        let asks = AckFlags { asks: true, ..NONE };
        let mut sizes = vec![SMALL_MAX; 7];
        sizes.extend([SMALL_MAX + 1, 1, 100_000, 1]);
        let mut queue = SendQueue::default();
        for (number, size) in sizes.iter().enumerate() {
            queue.add(1, asks, vec![number as u8; *size]);
        }
        let mut order = Vec::new();
        while !queue.is_empty() {
            order.extend(next(&mut queue).into_iter().map(|(.., body)| body[0]));
        }
        order.dedup();
        assert_eq!(order, Vec::from_iter(0..sizes.len() as u8));
    }

    #[test]
    fn a_lane_sends_no_more_than_a_window_until_the_peer_has_read() {
        let mut queue = SendQueue::default();
        let large: Vec<u8> = (0..1 << 20).map(|n: u32| (n >> 8) as u8).collect();
        queue.add(3, AckFlags::ANSWERS, large.clone());
        let (mut heard, mut unread) = (Vec::new(), 0);
        loop {
            let record = next(&mut queue);
            if record.is_empty() {
                assert!(unread > WINDOW - PIECE_MIN && unread <= WINDOW);
                queue.credit(3, unread);
                unread = 0;
            }
            for (lane, form, body) in record {
                assert_eq!(lane, 3);
                unread += body.len();
                heard.extend(body);
                if form == Form::Last(AckFlags::ANSWERS) {
                    assert!(heard == large && queue.is_empty());
                    return;
                }
            }
        }
    }

    #[test]
    fn a_lane_that_waits_for_its_peer_holds_up_no_other() {
        let mut queue = SendQueue::default();
        queue.add(0, NONE, vec![0; 1 << 20]);
        while !next(&mut queue).is_empty() {}
        queue.add(1, NONE, vec![1; 20_000]);
        let last = (1, Form::Last(NONE), vec![1; 20_000]);
        assert_eq!(next(&mut queue), [last]);
    }

    #[test]
    fn lanes_take_turns() {
        let mut queue = SendQueue::default();
        for lane in 0..3 {
            queue.add(lane, NONE, vec![0; 100_000]);
        }
        let mut lanes = Vec::new();
        while !queue.is_empty() {
            lanes.extend(next(&mut queue).into_iter().map(|(lane, ..)| lane));
        }
        let (first, _) = lanes.split_at(3);
        assert!((0..3).all(|lane| first.contains(&lane)), "{lanes:?}");
    }
}
