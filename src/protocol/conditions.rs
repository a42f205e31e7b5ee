//! The facts about the cluster that the rules for sends, jobs and events depend on, as one node
//! sees them.

use crate::protocol::types::{ActorKind, Epoch, Member, NodeId, NodeName, PAGE_TYPES};
use crate::protocol::view::View;

/// How many members that have left are remembered.
const LEFT_MAX: usize = 64;

/// The conditions of one view. The default is a healthy cluster without disks.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct ClusterConditions {
    /// The epoch of the view.
    pub epoch: Epoch,
    /// Whether the barrier of the view is incomplete.
    pub is_repairing: bool,
    /// Whether every member has a disk.
    pub has_stores: bool,
    /// The members whose releases have no sends.
    pub without_sends: Vec<NodeName>,
    /// The members whose releases have no jobs.
    pub without_jobs: Vec<NodeName>,
    /// The members whose releases have no events.
    pub without_events: Vec<NodeName>,
    /// The members of the previous release. The rules and formats of this one wait for them.
    pub not_upgraded: Vec<NodeName>,
    /// The last epoch that this node saw begin without a member that had not left.
    pub died_at: Epoch,
    /// This node. None before its first view.
    pub me: Option<NodeId>,
    /// The members of the view.
    pub members: Vec<NodeId>,
    /// The latest members that have left in order, as this node has seen or their successors say.
    pub left: Vec<NodeId>,
    /// The epoch of the last cold start.
    pub restored_at: Epoch,
    lost_at: Epoch,
    off_disk: Vec<ActorKind>,
}

impl ClusterConditions {
    /// The conditions when `me` installs `view`. The nodes in `left` have handed over and left.
    #[must_use]
    pub fn next(&self, me: &NodeId, view: &View, left: &[NodeId]) -> Self {
        let has_died = |id: &NodeId| !view.contains(id) && !left.contains(id);
        let members = view.members.iter();
        let without = |knows: fn(&Member) -> bool| {
            let older = members.clone().filter(|it| !knows(it));
            older.map(|it| it.id.name.clone()).collect()
        };
        let just_left = self.members.iter().filter(|it| left.contains(it));
        let predecessors = members.clone().filter_map(|it| {
            let (name, incarnation) = (it.id.name.clone(), it.stopped_in_order?);
            Some(NodeId { name, incarnation }).filter(|id| !self.left.contains(id))
        });
        let recently_left = just_left.cloned().chain(predecessors);
        let recently_left = recently_left.chain(self.left.iter().cloned());
        Self {
            epoch: view.epoch,
            is_repairing: view.members.len() > 1,
            has_stores: view.has_stores(),
            without_sends: without(|it| it.knows_sends),
            without_jobs: without(|it| it.knows_jobs),
            without_events: without(|it| it.hosts.has(ActorKind::of(PAGE_TYPES[1]))),
            not_upgraded: without(Member::is_upgraded),
            me: Some(me.clone()),
            died_at: match self.members.iter().any(has_died) {
                true => view.epoch,
                false => self.died_at.min(view.epoch),
            },
            left: recently_left.take(LEFT_MAX).collect(),
            members: view.ids().cloned().collect(),
            lost_at: view.lost_at(),
            restored_at: view.restored().map(|it| it.epoch).unwrap_or_default(),
            off_disk: members.flat_map(|it| it.off_disk.clone()).collect(),
        }
    }

    /// The current epoch for an actor whose owner has the generation `gen_`. Its shard may have
    /// installed a view before these conditions.
    pub fn epoch_of(&self, gen_: Epoch) -> Epoch {
        self.epoch.max(gen_)
    }

    /// Whether an actor of one of these types may have lost stable state since that epoch.
    pub(super) fn may_have_lost(&self, since: Epoch, kinds: [ActorKind; 2]) -> bool {
        let is_off_disk = kinds.iter().any(|kind| self.off_disk.contains(kind));
        since < self.lost_at || is_off_disk && since < self.restored_at
    }
}
