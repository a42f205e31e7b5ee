//! Routes network events to the inboxes of the shards and the membership.

use std::sync::Arc;

use crate::net::NetEvent;

use super::runner::Runner;
use crate::runtime::inbox::Inbox;
use crate::runtime::inbox::messages::{ToMembers, ToShard};
use crate::runtime::network::CONTROL_LANE;

/// Routes network events to inboxes. It does not hold [`Shared`](crate::runtime::shared::Shared),
/// which holds the network, which holds this router. That reference cycle would leak all three.
pub(crate) struct NetEventRouter {
    pub(crate) runners: Vec<Arc<Runner>>,
    pub(crate) members: Arc<Inbox<ToMembers>>,
}

impl NetEventRouter {
    /// Routes one event.
    pub(crate) fn event(&self, event: NetEvent) {
        match event {
            NetEvent::Frame { from, lane, bytes } if lane == CONTROL_LANE => {
                self.members.push(ToMembers::Control { from, bytes });
            }
            NetEvent::Frame { from, lane, bytes } => self.put(lane, ToShard::Frame { from, bytes }),
            NetEvent::MayAsk { lane } => self.put(lane, ToShard::MayAsk),
            NetEvent::Due { lanes, here } => {
                for (lane, runner) in self.runners.iter().enumerate() {
                    if lanes & 1 << lane == 0 {
                        continue;
                    }
                    if here {
                        runner.run_if_idle();
                    } else {
                        runner.shard().inbox.wake();
                    }
                }
            }
            NetEvent::LinkUp(peer) => {
                for runner in &self.runners {
                    runner.shard().inbox.push(ToShard::LinkUp);
                }
                self.members.push(ToMembers::LinkUp(peer));
            }
            NetEvent::LinkDown { peer, refused } => {
                for runner in &self.runners {
                    let peer = peer.clone();
                    runner.shard().inbox.push(ToShard::LinkDown { peer });
                }
                self.members.push(ToMembers::LinkDown { peer, refused });
            }
            NetEvent::Died(who) => self.members.push(ToMembers::Died(who)),
            NetEvent::Stale { known } => self.members.push(ToMembers::Stale { known }),
        }
    }

    /// Puts an item into a shard's inbox without waking the shard. The [`NetEvent::Due`] that
    /// follows wakes it.
    fn put(&self, lane: usize, item: ToShard) {
        if let Some(runner) = self.runners.get(lane) {
            runner.shard().inbox.put(item);
        }
    }
}
