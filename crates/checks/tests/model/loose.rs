//! Loose messages: a model splits the frames of a shard, and delivers each message as a frame of
//! its own.
//!
//! Such a frame has no number, so nobody acknowledges it. Its receiver answers a copy with a
//! `PutAck` or a `HoldAck` instead.

use std::convert::Infallible;

use statekeeper_protocol::engine::Msg;
use statekeeper_protocol::shard::{FrameHead, FrameLinks, FrameMessage, Leased, Shard, ShardFrame};
use statekeeper_protocol::types::{ClusterId, Epoch, NodeId};

/// Takes all frames for which the links have capacity. Returns each message with its receiver.
pub(crate) fn take_out(shard: &mut Shard, links: &mut impl FrameLinks) -> Vec<(NodeId, Msg)> {
    let (mut all, mut frame) = (Vec::new(), Vec::<Msg>::new());
    while let Some((to, _)) = shard.next_frame(links, &mut frame) {
        all.extend(frame.drain(..).map(|msg| (to.clone(), msg)));
    }
    shard.forget_frames();
    all
}

/// Delivers one message to the shard.
pub(crate) fn take_in(
    shard: &mut Shard,
    lease: Leased,
    from: &NodeId,
    cluster: ClusterId,
    epoch: Epoch,
    msg: Msg,
) {
    let head = FrameHead {
        epoch,
        number: 0,
        ack: None,
    };
    let messages = [Ok::<_, Infallible>(FrameMessage::Other(msg))];
    let Ok(()) = shard.receive_frame(
        lease,
        ShardFrame {
            from,
            cluster,
            head,
            messages,
        },
    );
}
