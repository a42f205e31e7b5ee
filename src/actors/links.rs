//! Sends the frames of a shard over the links of its node.

use crate::net::{Net, Ties};
use crate::protocol::part::{Input, Leased, Links, Shard};
use crate::protocol::types::NodeId;
use crate::wire::Frame;

/// The lane that one shard has on each link.
struct Lane<'a> {
    net: &'a Net,
    lane: usize,
}

/// Sends each peer the frames that flow control allows now. `frame` is the buffer to fill.
pub(super) fn send_frames(shard: &mut Shard, net: &Net, lane: usize, frame: &mut Frame) {
    let cluster = shard.engine().view().cluster;
    while let Some((peer, head)) = shard.next_frame(&mut Lane { net, lane }, frame) {
        let ties = Ties {
            asks: head.number > 0,
            answers: head.taken.is_some(),
        };
        if !net.send(peer, lane, ties, frame.finish(cluster, head)) {
            // This only clears an outbox: it needs no lease, and has no effects.
            let not_sent = Input::NotSent(peer.clone());
            shard.handle(Leased::NO, not_sent);
        }
    }
}

impl Links for Lane<'_> {
    fn has_room(&mut self, peer: &NodeId) -> bool {
        self.net.has_room(peer)
    }

    fn may_ask(&mut self, peer: &NodeId) -> bool {
        self.net.may_ask(peer, self.lane)
    }

    fn pass(&mut self, peer: &NodeId) {
        self.net.pass(peer, self.lane);
    }
}
