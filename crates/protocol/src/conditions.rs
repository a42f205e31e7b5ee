//! The facts about the cluster that the rules for sends, jobs, events and poison messages depend
//! on, as one node sees them.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::restore_mode::LatestRestore;
use crate::types::{ActorKind, ClusterId, Epoch, NodeId, NodeName, Schema};
use crate::view::View;

/// How many members are remembered that have left, and how many that have outlived an eviction.
const LEFT_MAX: usize = 64;

/// The conditions of one view. The default is a healthy cluster without disks.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct ClusterConditions {
    /// The epoch of the view.
    pub epoch: Epoch,
    /// Whether the barrier of the view is incomplete.
    pub is_repairing: bool,
    /// Whether the resident barrier is complete, so that at most offloaded records lack copies.
    pub are_residents_repaired: bool,
    /// Whether every member has a disk.
    pub has_stores: bool,
    /// See [`View::is_durable`].
    pub is_durable: bool,
    /// The last epoch in which an owner may have released a durable reply before its disks had the
    /// version: see [`View::holds_durable_replies`]. An epoch that this node has skipped counts.
    pub released_early_at: Epoch,
    /// When this node installed the view, as Unix time.
    pub installed_ms: u64,
    /// The last view that has lost a member or was restored from the stores, and when this node
    /// installed it. Its first view counts too, since it knows nothing of the earlier ones.
    pub last_loss: (Epoch, u64),
    /// The time that `last_loss` had before its latest change.
    pub earlier_loss_ms: u64,
    /// Whether the previous process of each member of the `last_loss` view had stopped gracefully.
    pub was_graceful: bool,
    /// This node. None before its first view.
    pub me: Option<NodeId>,
    /// The members of the view.
    pub members: Vec<NodeId>,
    /// The latest members that have left gracefully, as this node has seen or their successors say.
    pub left: Vec<NodeId>,
    /// The latest incarnations that were evicted although their process ran on without hanging.
    pub lived: Vec<(NodeName, Range<u64>)>,
    /// The epoch of the last cold start.
    pub restored_at: Epoch,
    /// The actor types whose schema differs between members, as during an upgrade.
    pub mixed: Vec<ActorKind>,
    /// The pairs of actor types that have the same named calls and no common host. One of each may
    /// be the new name of the other.
    pub lookalikes: Vec<(ActorKind, ActorKind)>,
    /// See [`View::backup_id`].
    pub backup_id: ClusterId,
    /// The latest restore from a backup.
    pub restore: Option<LatestRestore>,
    /// The lowest protocol level among the members. None before the first view.
    level: Option<u8>,
    lost_at: Epoch,
    was_cold_start_lossy: bool,
    off_disk: Vec<ActorKind>,
}

impl ClusterConditions {
    /// The conditions when `me` installs `view` at the Unix time `now_ms`. The nodes in `left` have
    /// handed over and left.
    #[must_use]
    pub fn next(&self, me: &NodeId, view: &View, left: &[NodeId], now_ms: u64) -> Self {
        let has_died = |id: &NodeId| !view.contains(id) && !left.contains(id);
        let members = view.members.iter();
        let just_left = self.members.iter().filter(|it| left.contains(it));
        let predecessors = members.clone().filter_map(|it| {
            let (name, incarnation) = (it.id.name.clone(), it.stopped_gracefully?);
            Some(NodeId { name, incarnation }).filter(|id| !self.left.contains(id))
        });
        let recently_left = just_left.cloned().chain(predecessors);
        let recently_left = recently_left.chain(self.left.iter().cloned());
        let outlived = members.clone().filter_map(|it| {
            let incarnations = it.responsive_since?..it.id.incarnation;
            Some((it.id.name.clone(), incarnations)).filter(|it| !self.lived.contains(it))
        });
        let lived = outlived.chain(self.lived.iter().cloned());
        let restored_at = view.restored().map(|it| it.epoch).unwrap_or_default();
        let is_loss = self.me.as_ref() != Some(me)
            || self.members.iter().any(has_died)
            || restored_at != self.restored_at;
        let schemas = BTreeSet::from_iter(members.clone().flat_map(|it| it.schemas.iter()));
        let pairs = schemas.iter().zip(schemas.iter().skip(1));
        let mixed = pairs.filter(|(one, next)| one.kind == next.kind);
        Self {
            mixed: mixed.map(|(one, _)| one.kind).collect(),
            lookalikes: lookalikes(view, &schemas),
            epoch: view.epoch,
            is_repairing: view.members.len() > 1,
            are_residents_repaired: false,
            has_stores: view.has_stores(),
            is_durable: view.is_durable(),
            released_early_at: if !view.holds_durable_replies() {
                view.epoch
            } else if view.epoch == self.epoch.next() {
                self.released_early_at
            } else {
                Epoch(view.epoch.0.saturating_sub(1))
            },
            me: Some(me.clone()),
            installed_ms: now_ms,
            last_loss: match is_loss {
                true => (view.epoch, now_ms),
                false => self.last_loss,
            },
            earlier_loss_ms: match is_loss {
                true => self.last_loss.1,
                false => self.earlier_loss_ms,
            },
            was_graceful: match is_loss {
                true => members.clone().all(|it| it.stopped_gracefully.is_some()),
                false => self.was_graceful,
            },
            lived: lived.take(LEFT_MAX).collect(),
            left: recently_left.take(LEFT_MAX).collect(),
            members: view.ids().cloned().collect(),
            level: members.clone().map(|member| member.level).min(),
            lost_at: view.lost_at(),
            was_cold_start_lossy: view.restored().is_some_and(|restored| restored.is_lossy),
            backup_id: view.backup_id(),
            restore: view.latest_restore(),
            restored_at,
            off_disk: members.flat_map(|it| it.off_disk.clone()).collect(),
        }
    }

    /// Whether the repair goes on for offloaded records only. That can take minutes.
    pub fn is_repairing_stubs(&self) -> bool {
        self.is_repairing && self.are_residents_repaired
    }

    /// Whether all members have this protocol level, or a later one: see [`View::has_level`].
    pub fn has_level(&self, level: u8) -> bool {
        self.level.is_none_or(|lowest| lowest >= level)
    }

    /// Whether all members keep dead letters, the results of jobs, and jobs that wait for those.
    pub fn keeps_failed_work(&self) -> bool {
        self.has_level(3)
    }

    /// Whether all members read the mark of an imported value, and check samples of the records.
    pub fn guards_stored_values(&self) -> bool {
        self.has_level(3)
    }

    /// Whether all members know the origins and the fingerprints of ids, the options of sends, and
    /// which calls may have unknown arguments.
    pub fn checks_requests(&self) -> bool {
        self.has_level(3)
    }

    /// Whether all members can hold restored work, and carry out a deletion that was sent.
    pub fn knows_holds_and_deletions(&self) -> bool {
        self.has_level(3)
    }

    /// Whether all members can say that a read has not asked for its caller.
    pub fn shares_reads(&self) -> bool {
        self.has_level(3)
    }

    /// Whether all members keep later replies, and can wait for one.
    pub fn knows_later_replies(&self) -> bool {
        self.has_level(3)
    }

    /// The current epoch for an actor whose owner has the generation `gen_`. Its shard may have
    /// installed a view before these conditions.
    pub fn epoch_of(&self, gen_: Epoch) -> Epoch {
        self.epoch.max(gen_)
    }

    /// Whether this incarnation is known to have run on after its eviction, without hanging.
    pub(super) fn has_lived(&self, node: &NodeId) -> bool {
        let mut lived = self.lived.iter();
        lived.any(|(name, range)| *name == node.name && range.contains(&node.incarnation))
    }

    /// The last epoch that may have begun with older versions than the epoch before it had.
    pub fn rolled_back_at(&self) -> Epoch {
        self.restored_at.max(self.lost_at)
    }

    /// The last epoch that began with a possible loss, also in a cold start.
    pub fn possible_loss_at(&self) -> Epoch {
        match self.was_cold_start_lossy {
            true => self.rolled_back_at(),
            false => self.lost_at,
        }
    }

    /// The epoch in which restore mode began. None outside that mode.
    pub fn restoring_since(&self) -> Option<Epoch> {
        self.restore?.open_since()
    }

    /// Whether the cluster is in restore mode.
    pub fn is_restoring(&self) -> bool {
        self.restoring_since().is_some()
    }

    /// Whether the command that had restore mode in this epoch still has it.
    pub fn admits_restore(&self, epoch: Epoch) -> bool {
        self.is_restoring() && self.restore.is_some_and(|restore| !restore.fences(epoch))
    }

    /// Whether an actor of one of these types may have lost stable state since that epoch.
    pub(super) fn may_have_lost(&self, since: Epoch, kinds: [ActorKind; 2]) -> bool {
        let is_off_disk = kinds.iter().any(|kind| self.off_disk.contains(kind));
        since < self.lost_at || is_off_disk && since < self.restored_at
    }
}

/// See [`ClusterConditions::lookalikes`].
fn lookalikes(view: &View, schemas: &BTreeSet<&Schema>) -> Vec<(ActorKind, ActorKind)> {
    let has_both = |one: ActorKind, other: ActorKind| {
        let mut members = view.members.iter();
        members.any(|member| {
            member
                .schemas
                .get(one)
                .and(member.schemas.get(other))
                .is_some()
        })
    };
    let pairs = schemas
        .iter()
        .flat_map(|one| schemas.iter().map(move |other| (one, other)));
    pairs
        .filter(|(one, other)| {
            one.calls == other.calls && one.calls != 0 && !has_both(one.kind, other.kind)
        })
        .map(|(one, other)| (one.kind, other.kind))
        .collect()
}
