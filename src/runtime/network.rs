//! How the runtime reaches its peers: through the node's links and, once its process has ended,
//! through its guardian. A solo node has neither, and sends nothing.

use std::sync::OnceLock;

use crate::guardian::Guardian;
use crate::log::warn;
use crate::net::{AckFlags, Net};
use crate::protocol::SHARDS;
use crate::protocol::membership::Msg;
use crate::protocol::types::{Epoch, NodeId, NodeName};
use crate::protocol::view::View;
use crate::wire::{self, DecodeError};

/// The lane of the membership's messages. The lanes before it belong to the shards.
pub(crate) const CONTROL_LANE: usize = SHARDS;

/// The links and the guardian of one node.
pub(crate) struct Network {
    name: NodeName,
    net: OnceLock<Net>,
    guardian: OnceLock<Guardian>,
}

impl Network {
    pub(super) fn new(name: NodeName) -> Self {
        Self {
            name,
            net: OnceLock::new(),
            guardian: OnceLock::new(),
        }
    }

    /// Connects the node to its network.
    pub(crate) fn attach(&self, net: Net) {
        let _ = self.net.set(net);
    }

    /// The network, once there is one.
    pub(crate) fn net(&self) -> Option<&Net> {
        self.net.get()
    }

    /// Gives the node a guardian.
    pub(crate) fn guard(&self, guardian: Guardian) {
        let _ = self.guardian.set(guardian);
    }

    /// Gives the guardian a death notice, and the nodes to send it to when this process exits: the
    /// other members of `view`. They then know that this incarnation has ended.
    pub(crate) fn update_guardian(&self, me: &NodeId, view: &View) {
        let (Some(guardian), Some(net)) = (self.guardian.get(), self.net()) else {
            return;
        };
        let others = view.members.iter().filter(|m| m.id.name != me.name);
        let recipients = others.flat_map(|m| net.addresses(&m.addr)).collect();
        if let Some(death_notice) = net.death_notice(me) {
            guardian.set_will(death_notice, recipients);
        }
    }

    /// Dismisses the guardian, after the node itself has announced that it stops.
    pub(crate) async fn dismiss_guardian(&self) {
        if let Some(guardian) = self.guardian.get() {
            guardian.dismiss().await;
        }
    }

    /// Records that a shard no longer waits for a peer's acknowledgement.
    pub(crate) fn time_out_frame(&self, to: &NodeId, shard: usize) {
        if let Some(net) = self.net() {
            net.time_out_frame(to, shard);
        }
    }

    /// Sends a membership message.
    pub(crate) fn send_control(&self, to: &NodeId, msg: &Msg) {
        if let Some(net) = self.net() {
            net.send(to, CONTROL_LANE, AckFlags::default(), wire::control(msg));
        }
    }

    /// Sends this node's view to a peer in an older epoch.
    pub(crate) fn show_view(&self, to: &NodeId, view: &View) {
        let (view, asked) = (view.clone(), Epoch(0));
        self.send_control(to, &Msg::ViewIs { view, asked });
    }

    /// Asks a peer in a later epoch for its view.
    pub(crate) fn want_view(&self, of: &NodeId) {
        self.send_control(of, &Msg::ViewWanted { epoch: Epoch(0) });
    }

    /// Counts and logs a frame that cannot be deserialized. It is dropped from its first unreadable
    /// message on.
    pub(crate) fn malformed(&self, from: &NodeId, error: &DecodeError) {
        let count = self.net().map_or(1, Net::count_malformed);
        // A flood of such frames must not flood the log.
        if count.is_power_of_two() {
            warn!(node = %self.name, peer = %from, count, "frame dropped: {error}");
        }
    }

    /// Counts and logs a message that no correct node sends. The message was dropped.
    pub(crate) fn refused(&self, from: &NodeId, reason: &str) {
        let count = self.net().map_or(1, Net::count_implausible);
        if count.is_power_of_two() {
            warn!(node = %self.name, peer = %from, count, "message refused: {reason}");
        }
    }
}
