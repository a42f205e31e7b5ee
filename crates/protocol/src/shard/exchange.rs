//! Batching and flow control for the messages between a shard and the same shard on other nodes.
//!
//! Rule: **Window** (frames).
//!
//! A frame with requests or copies *asks* for an acknowledgement, and has a number. A shard may
//! have several such frames in flight (a sliding window), and the link decides how many. To a near
//! peer it is one, so batches grow with the load. To a distant peer they follow each other within a
//! round trip, so a write does not wait for the acknowledgement of an earlier one. Under a light
//! load, most frames to a near peer do not ask: see `implicit_acks.rs`.
//!
//! No invariant depends on the size of the window. Each acknowledgement names its frame, and a
//! frame that times out can be overtaken anyway. This file owns the queues, and only reads the
//! engine.

use std::collections::VecDeque;

use super::super::engine::{Engine, Msg};
use super::super::types::{Key, NodeId};
use super::super::view::View;
use super::effect::Effect;
use super::frame::{FrameHead, FrameWriter};
use super::peer_queue::PeerQueue;
use super::repair_pacing;

/// What a shard must know about the links to its peers. The shards of a node share these links, and
/// their frames are sent in groups.
pub trait FrameLinks {
    /// Whether the link can take one more frame.
    fn has_capacity(&mut self, _peer: &NodeId) -> bool {
        true
    }

    /// Whether any link takes a frame behind one in flight. If none does, the shard need not ask.
    fn is_pipelined(&self) -> bool {
        true
    }

    /// Whether the shard may send a frame that asks for an acknowledgement. That also depends on
    /// the frames of other shards. `is_in_flight`: this shard has such a frame in flight.
    fn may_ask(&mut self, _peer: &NodeId, _is_in_flight: bool) -> bool {
        true
    }

    /// Records that the shard has nothing for a peer that has acknowledged its frame. The frames of
    /// other shards need not wait for this shard.
    fn pass(&mut self, _peer: &NodeId) {}
}

/// Links that take every frame at once.
#[derive(Clone, Copy, Debug)]
pub struct OpenLinks;

impl FrameLinks for OpenLinks {}

/// The send queues of a shard, one for each peer.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Exchange {
    /// Sorted by peer. A list, since there are few peers.
    queues: Vec<(NodeId, PeerQueue)>,
    cursor: QueueCursor,
    /// Whether a tick has passed since all frames were sent. No frame waits longer than that for
    /// the frames of other shards.
    is_overdue: bool,
}

/// The peer queue that filled the last frame. The search for the next frame begins there.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct QueueCursor {
    at: usize,
    /// Whether the link let this peer queue ask for an acknowledgement. That also holds for its
    /// next frame, since answers may have filled the last one.
    may_ask: bool,
}

impl Exchange {
    /// The queue of this peer, which is created if there is none.
    pub(super) fn peer_queue(&mut self, peer: &NodeId) -> &mut PeerQueue {
        self.entry(peer).1
    }

    /// As [`peer_queue`](Self::peer_queue), with the clone of the id that is stored here.
    pub(super) fn entry(&mut self, peer: &NodeId) -> (&NodeId, &mut PeerQueue) {
        self.cursor = QueueCursor::default();
        let at = self.queues.iter().position(|(id, _)| id == peer);
        let at = at.unwrap_or_else(|| self.add(peer));
        let (id, queue) = &mut self.queues[at];
        (id, queue)
    }

    /// Adds an empty queue, and returns its index.
    #[cold]
    fn add(&mut self, peer: &NodeId) -> usize {
        let at = self.queues.partition_point(|(id, _)| id < peer);
        self.queues.insert(at, (peer.clone(), PeerQueue::default()));
        at
    }

    /// Fills a frame for the next peer that may get one.
    pub(super) fn next_frame(
        &mut self,
        engine: &Engine,
        links: &mut impl FrameLinks,
        frame: &mut impl FrameWriter,
    ) -> Option<(&NodeId, FrameHead)> {
        let mut last = std::mem::take(&mut self.cursor);
        for (at, (peer, queue)) in self.queues.iter_mut().enumerate().skip(last.at) {
            let is_free = std::mem::take(&mut last.may_ask) || self.is_overdue;
            let may_ask = match queue.is_in_flight() {
                true => {
                    links.is_pipelined() && queue.would_ask(engine) && links.may_ask(peer, true)
                }
                false => queue.would_ask(engine) && (is_free || links.may_ask(peer, false)),
            };
            let was_expected = queue.was_expected();
            if queue.is_ready(may_ask)
                && links.has_capacity(peer)
                && let Some(head) = queue.fill(peer, engine, may_ask, !links.is_pipelined(), frame)
            {
                self.cursor = QueueCursor { at, may_ask };
                return Some((peer, head));
            }
            if was_expected {
                links.pass(peer);
            }
        }
        self.is_overdue = false;
        None
    }

    /// Counts a tick, and times out the frames that were not acknowledged in time.
    pub(super) fn tick(&mut self, effects: &mut VecDeque<Effect>) {
        (self.cursor, self.is_overdue) = (QueueCursor::default(), true);
        for (peer, queue) in &mut self.queues {
            for _ in 0..queue.tick() {
                effects.push_back(Effect::FrameTimedOut(peer.clone()));
            }
        }
    }

    /// Clears the queue of a peer whose connection has ended. The frames in flight are lost, and
    /// the engine retransmits the messages that are still needed.
    pub(super) fn disconnected(&mut self, peer: &NodeId) {
        let mut queues = self.queues.iter_mut();
        if let Some((_, queue)) = queues.find(|(id, _)| id == peer) {
            queue.disconnected();
        }
    }

    /// Drops the base versions of a key that were kept for patches, since this node no longer owns
    /// it.
    pub(super) fn forget_base(&mut self, key: &Key) {
        for (_, queue) in &mut self.queues {
            queue.forget_base(key);
        }
    }

    /// Backpressure on repair: whether the queue of every peer can take more repair copies.
    pub(super) fn has_capacity_for_repair(&self) -> bool {
        let has_capacity =
            |(_, queue): &(NodeId, PeerQueue)| queue.repairs() < repair_pacing::AHEAD_MAX;
        self.queues.iter().all(has_capacity)
    }

    /// Clears all peer queues when a view is installed, since their messages belong to the previous
    /// view.
    pub(super) fn clear(&mut self) {
        self.queues.iter_mut().for_each(|(_, queue)| queue.clear());
    }

    /// Forgets the peers that are not in this view.
    pub(super) fn keep_members(&mut self, view: &View) {
        self.cursor = QueueCursor::default();
        self.queues.retain(|(peer, _)| view.contains(peer));
    }

    pub(super) fn ready_peers(&self, engine: &Engine) -> impl Iterator<Item = &NodeId> {
        let queues = self.queues.iter();
        queues.filter_map(|(peer, queue)| queue.is_ready(queue.would_ask(engine)).then_some(peer))
    }

    pub(super) fn queued_answers(&self) -> impl Iterator<Item = (&NodeId, &Msg)> {
        let queues = self.queues.iter();
        queues.flat_map(|(peer, queue)| queue.answers().map(move |msg| (peer, msg)))
    }

    pub(super) fn next_message(&mut self) -> Option<(NodeId, Msg)> {
        let mut queues = self.queues.iter_mut();
        queues.find_map(|(peer, queue)| queue.next_message().map(|msg| (peer.clone(), msg)))
    }

    /// For models: applies `forget` to each peer queue, and drops those that then equal a new one.
    pub(super) fn tidy(&mut self, forget: impl Fn(&mut PeerQueue)) {
        self.cursor = QueueCursor::default();
        self.queues.retain_mut(|(_, queue)| {
            forget(queue);
            *queue != PeerQueue::default()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::engine::CallAnswer;
    use super::super::frame::FRAME_BYTES;
    use super::super::in_flight::WINDOW_FRAMES;
    use super::super::tests::{Pair, member};
    use super::*;
    use crate::engine::Copied;
    use crate::types::Key;

    /// A frame that only counts its bytes.
    struct Counted(usize);

    impl FrameWriter for Counted {
        fn push(&mut self, msg: &Msg) {
            self.0 += 1 + msg.content_bytes();
        }

        fn copy(&mut self, _: &Key, copied: Copied<'_>) {
            self.0 += 1 + copied.data.len();
        }

        fn len(&self) -> usize {
            self.0
        }
    }

    /// A link that lets a shard ask for an acknowledgement once, or never.
    struct Once(bool);

    impl FrameLinks for Once {
        fn may_ask(&mut self, _: &NodeId, _: bool) -> bool {
            std::mem::take(&mut self.0)
        }
    }

    /// For each frame that is sent: whether it asks for an acknowledgement.
    fn frames(pair: &mut Pair, mut link: impl FrameLinks) -> Vec<bool> {
        let next = || Some(pair.owner.next_frame(&mut link, &mut Counted(0))?.1.number > 0);
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn a_copy_waits_for_other_shards_until_the_next_tick_at_most() {
        let mut pair = Pair::new();
        pair.change();
        assert!(frames(&mut pair, Once(false)).is_empty());
        pair.tick();
        assert_eq!(frames(&mut pair, Once(false)), [true]);
    }

    /// Links on which a shard has one frame in flight, as to a near peer.
    #[derive(Clone, Copy)]
    struct StopAndWait;

    impl FrameLinks for StopAndWait {
        fn may_ask(&mut self, _: &NodeId, is_in_flight: bool) -> bool {
            !is_in_flight
        }
    }

    /// How many frames leave for that many writes, if none is acknowledged.
    fn sent_in_a_row(mut pair: Pair, link: impl FrameLinks + Copy) -> usize {
        let write = |_| {
            pair.change();
            frames(&mut pair, link).len()
        };
        (0..2 * WINDOW_FRAMES).map(write).sum()
    }

    #[test]
    fn a_window_needs_a_link_that_allows_it() {
        assert_eq!(sent_in_a_row(Pair::new(), OpenLinks), WINDOW_FRAMES);
        assert_eq!(sent_in_a_row(Pair::new(), StopAndWait), 1);
    }

    #[test]
    fn a_shard_keeps_its_place_if_answers_fill_its_first_frame() {
        let mut pair = Pair::new();
        pair.change();
        let answer = CallAnswer::Reply(vec![7; FRAME_BYTES].into());
        pair.owner
            .out
            .send(&member("b@h").id, Msg::Reply { token: 1, answer });
        assert_eq!(frames(&mut pair, Once(true)), [false, true]);
    }
}
