//! Sends the frames of a shard over the links of its node.

use crate::net::{AckFlags, Net};
use crate::protocol::shard::{FrameLinks, Input, Leased, Shard};
use crate::protocol::types::NodeId;
use crate::wire::FrameBuffer;

/// The lane that one shard has on each link.
pub(super) struct ShardLane<'a> {
    pub(super) net: &'a Net,
    pub(super) lane: usize,
    pub(super) is_pipelined: bool,
}

/// Sends each peer the frames that flow control allows now. `frame` is the buffer to fill.
pub(super) fn send_frames(shard: &mut Shard, mut links: ShardLane<'_>, frame: &mut FrameBuffer) {
    let cluster = shard.engine().view().cluster;
    while let Some((peer, head)) = shard.next_frame(&mut links, frame) {
        let ties = AckFlags {
            asks: head.number > 0,
            answers: head.ack.is_some(),
        };
        if !links
            .net
            .send(peer, links.lane, ties, frame.finish(cluster, head))
        {
            // This only clears a peer queue: it needs no lease, and has no effects.
            let not_sent = Input::NotSent(peer.clone());
            shard.handle(Leased::NO, not_sent);
        }
    }
}

impl FrameLinks for ShardLane<'_> {
    fn has_capacity(&mut self, peer: &NodeId) -> bool {
        self.net.has_capacity(peer, self.lane)
    }

    fn is_pipelined(&self) -> bool {
        self.is_pipelined
    }

    fn may_ask(&mut self, peer: &NodeId, is_in_flight: bool) -> bool {
        self.net.may_ask(peer, self.lane, is_in_flight)
    }

    fn pass(&mut self, peer: &NodeId) {
        self.net.pass(peer, self.lane);
    }
}
