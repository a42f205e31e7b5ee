//! Buffers each message of a later epoch until its view is installed. A shard drops the messages
//! beyond its limits, and their senders retransmit them.
//!
//! Rule: **Parked messages** (views).
//!
//! [`Parked`] owns these messages and the count of their bytes. It touches nothing else.

use crate::engine::messages::Msg;
use crate::types::{Epoch, NodeId};

/// The most messages that wait for their view.
const PARKED_MAX: usize = 4_096;

/// Parked messages may use `1 / SHARE` of the shard's byte quota, so that they cannot crowd out
/// requests.
const SHARE: usize = 4;

/// The messages that wait for their view, each with its sender and its epoch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Parked {
    messages: Vec<(NodeId, Epoch, Msg)>,
    bytes: usize,
    bytes_max: usize,
}

impl Parked {
    pub(crate) fn new() -> Self {
        Self {
            messages: Vec::new(),
            bytes: 0,
            bytes_max: usize::MAX,
        }
    }

    /// Reserves a share of the shard's byte quota, even while no message is parked. Returns the
    /// remainder.
    pub(crate) fn take_share_of(&mut self, bytes: usize) -> usize {
        self.bytes_max = bytes / SHARE;
        bytes - self.bytes_max
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Keeps a message, if there is capacity.
    pub(crate) fn park(&mut self, from: &NodeId, epoch: Epoch, msg: Msg) {
        let bytes = self.bytes + msg.weight();
        if self.messages.len() < PARKED_MAX && bytes <= self.bytes_max {
            self.bytes = bytes;
            self.messages.push((from.clone(), epoch, msg));
        }
    }

    /// Removes and returns all messages.
    pub(crate) fn take(&mut self) -> Vec<(NodeId, Epoch, Msg)> {
        debug_assert!(
            self.is_consistent(),
            "the parked messages are counted and bounded"
        );
        self.bytes = 0;
        std::mem::take(&mut self.messages)
    }

    /// Whether the count of bytes is right, and the number of messages is within its limit.
    pub(crate) fn is_consistent(&self) -> bool {
        let bytes: usize = self.messages.iter().map(|(.., msg)| msg.weight()).sum();
        self.bytes == bytes && self.messages.len() <= PARKED_MAX
    }
}

#[cfg(test)]
mod tests {
    //! Tests the messages that wait for their view.

    use crate::engine::tests::*;
    use crate::engine::{Effect, Input, Msg};
    use crate::types::{ClusterId, Epoch};
    use crate::view::View;

    /// a sends a copy in epoch 2, which the shard has not installed.
    fn put_early(shard: &mut Fixture) -> Vec<Effect> {
        let msg = Msg::Put {
            key: shard.key.clone(),
            gen_: Epoch(2),
            ver: 1,
            data: data("1"),
        };
        let (from, epoch) = (id("a@h"), Epoch(2));
        shard.step(Input::Message { from, epoch, msg })
    }

    #[test]
    fn a_message_of_a_later_epoch_waits_for_its_view() {
        let mut shard = Fixture::of("b@h");
        let effects = put_early(&mut shard);
        assert_eq!(effects, [Effect::WantView(id("a@h"))]);
        let effects = shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
        assert!(sent_to("a@h", &effects).contains(&&Msg::PutAck {
            key: shard.key.clone(),
            gen_: Epoch(2),
            ver: 1
        }));
    }

    #[test]
    fn a_view_of_another_cluster_voids_the_parked_messages() {
        let mut shard = Fixture::of("b@h");
        put_early(&mut shard);
        let forced = View {
            cluster: ClusterId(2),
            ..view(2, &["a@h", "b@h", "c@h"])
        };
        shard.step(Input::Install(forced));
        assert_eq!(shard.engine.record(&shard.key), None);
    }
}
