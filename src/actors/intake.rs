//! Routes network events to the inboxes of the shards and the membership.

use std::sync::Arc;

use crate::net::Event;

use super::inbox::Inbox;
use super::messages::{ToMembers, ToShard};
use super::runner::Runner;
use super::shared::CONTROL_LANE;

/// Routes network events to inboxes. It does not hold [`Shared`](super::shared::Shared), which
/// holds the network, which holds this router. That reference cycle would leak all three.
pub(crate) struct Intake {
    pub(crate) runners: Vec<Arc<Runner>>,
    pub(crate) members: Arc<Inbox<ToMembers>>,
}

impl Intake {
    /// Routes one event.
    pub(crate) fn event(&self, event: Event) {
        match event {
            Event::Frame { from, lane, bytes } if lane == CONTROL_LANE => {
                self.members.push(ToMembers::Control { from, bytes });
            }
            Event::Frame { from, lane, bytes } => self.put(lane, ToShard::Frame { from, bytes }),
            Event::MayAsk { lane } => self.put(lane, ToShard::MayAsk),
            Event::Due { lanes, here } => {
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
            Event::LinkUp(peer) => {
                for runner in &self.runners {
                    runner.shard().inbox.push(ToShard::LinkUp);
                }
                self.members.push(ToMembers::LinkUp(peer));
            }
            Event::LinkDown { peer, refused } => {
                for runner in &self.runners {
                    let peer = peer.clone();
                    runner.shard().inbox.push(ToShard::LinkDown { peer });
                }
                self.members.push(ToMembers::LinkDown { peer, refused });
            }
            Event::Died(who) => self.members.push(ToMembers::Died(who)),
            Event::Stale { known } => self.members.push(ToMembers::Stale { known }),
        }
    }

    /// Puts an item into a shard's inbox without waking the shard. The [`Event::Due`] that follows
    /// wakes it.
    fn put(&self, lane: usize, item: ToShard) {
        if let Some(runner) = self.runners.get(lane) {
            runner.shard().inbox.put(item);
        }
    }
}
