//! A view: the membership of one epoch, decided by consensus (see [`super::agreement`]), with its
//! cluster config and recovery state.

use serde::{Deserialize, Serialize};

use super::codec::{self, UnknownFields};
use super::outage::{Absent, Outage, Ranking, ReportedLoss};
use super::restore_mode::LatestRestore;
use super::site::Site;
use super::types::{ClusterConfig, ClusterId, Epoch, Member, NodeId, NodeName, StoreId, ViewId};

/// A cluster with fewer active members has no backup, and serves no request.
pub const SERVING_MIN: usize = 2;

/// The most possible losses that are reported. Beyond that, the oldest is dropped.
pub(crate) const LOSSES_MAX: usize = 16;

/// The membership of one epoch of one cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct View {
    /// The cluster that this view belongs to.
    pub cluster: ClusterId,
    /// The sequence number of this view in its cluster.
    pub epoch: Epoch,
    /// All members, sorted by identity, one per name.
    pub members: Vec<Member>,
    /// Members that are about to leave: they hold no copies and own nothing.
    pub leaving: Vec<NodeId>,
    /// The cluster config in force.
    pub cluster_config: ClusterConfig,
    /// The state of the recovery from lost members and stores.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub recovery: Option<Box<Recovery>>,
    /// Fields that later releases add. All members must have the same view, so a node passes them
    /// on unchanged.
    #[serde(default, deserialize_with = "codec::short")]
    pub later: UnknownFields,
}

/// A view's record of lost members, and of the stores of its members: see
/// `membership/recovery/cold_start.rs`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Recovery {
    /// Whether the members serve nothing because they wait for stores.
    pub waits: bool,
    /// The last view that was restored from the stores.
    pub restored: Option<Restored>,
    /// The last epoch in which the cluster continued after a possible loss.
    pub lost_at: Epoch,
    /// The possible losses that no operator has accepted, oldest first. They count only in a view
    /// that [tracks them](View::tracks_losses).
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub losses: Vec<ReportedLoss>,
    /// The outages of those losses whose stores may still return.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub outages: Vec<Outage>,
    /// The members that were lost since the last complete barrier, if a newcomer was admitted
    /// before the next one. Only newcomers read this.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub vanished: Vec<(NodeId, Option<Site>)>,
    /// The latest restore from a backup.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub restore: Option<LatestRestore>,
    /// The last epoch in which the cluster began empty, after all its nodes had lost their data.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub emptied_at: Epoch,
    /// Fields that later releases add.
    #[serde(default, deserialize_with = "codec::short")]
    pub later: UnknownFields,
}

/// How a view was restored from the stores.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Restored {
    /// Its epoch.
    pub epoch: Epoch,
    /// The members whose records on disk are restored.
    pub disks: Vec<NodeId>,
    /// The members that kept running, and whose in-memory state counts.
    pub memories: Vec<NodeId>,
    /// The members that bring all their copies as of the base view. The others have only what has
    /// reached them since.
    pub holders: Vec<NodeId>,
    /// The members whose stores have less than they should, or have been in no view since the base
    /// view.
    pub behind: Vec<NodeId>,
    /// The former members that do not bring their data back.
    pub missing: Vec<NodeId>,
    /// Whether some actor may have had all its copies on the `missing` members.
    pub is_lossy: bool,
    /// The members whose previous stores are restored.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub previous: Vec<NodeId>,
    /// The change counter of each store. A node that arrives later and remembers a higher counter
    /// proves that the store was an old copy.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub changes: Vec<(StoreId, u64)>,
    /// Whether a view since the base was small, so that some changes may have only two copies: see
    /// `durability/recovery_plan.rs`.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub follows_small_view: bool,
}

impl View {
    /// The view that every node starts with: a cluster of only itself, which serves nothing.
    pub fn alone(cluster: ClusterId, me: Member) -> Self {
        Self {
            cluster,
            epoch: Epoch(1),
            cluster_config: me.cluster_config,
            members: vec![me],
            leaving: Vec::new(),
            recovery: None,
            later: UnknownFields::default(),
        }
    }

    /// The id of this view.
    pub fn id(&self) -> ViewId {
        ViewId {
            epoch: self.epoch,
            cluster: self.cluster,
        }
    }

    /// The identities of all members, in order.
    pub fn ids(&self) -> impl Iterator<Item = &NodeId> {
        self.members.iter().map(|m| &m.id)
    }

    /// Whether exactly this incarnation is a member.
    pub fn contains(&self, id: &NodeId) -> bool {
        self.ids().any(|m| m == id)
    }

    /// The member called `name`, in whichever incarnation.
    pub fn named(&self, name: &NodeName) -> Option<&Member> {
        self.members.iter().find(|m| m.id.name == *name)
    }

    /// The members that hold copies and own actors: all except the leaving.
    pub fn active(&self) -> impl Iterator<Item = &NodeId> {
        self.ids().filter(|id| !self.leaving.contains(id))
    }

    /// Whether `id` is an active member.
    pub fn is_active(&self, id: &NodeId) -> bool {
        self.active().any(|a| a == id)
    }

    /// Whether all members have this protocol level, or a later one. This is the gate for a rule
    /// or a format that a supported release lacks.
    ///
    /// Pass the number of the level that introduced the rule, never `PROTOCOL_LEVEL`. That constant
    /// differs between releases, so the members of one view would follow different rules.
    pub fn has_level(&self, level: u8) -> bool {
        self.members.iter().all(|member| member.level >= level)
    }

    /// The longest call timeout of any member. None if no member names one.
    pub fn call_timeout_ms(&self) -> Option<u32> {
        let timeouts = self.members.iter().map(|member| member.call_timeout_ms);
        timeouts.max().filter(|ms| *ms > 0)
    }

    /// The cluster config that all active members were started with, if it differs from the one in
    /// force.
    pub fn wanted_config(&self) -> Option<ClusterConfig> {
        let active = |member: &&Member| !self.leaving.contains(&member.id);
        let mut members = self.members.iter().filter(active);
        let first = members.next()?.cluster_config;
        let agreed = members.all(|member| member.cluster_config == first);
        (agreed && first != self.cluster_config).then_some(first)
    }

    /// The next view of this cluster, with these changes: `out` removed, `join` admitted in place
    /// of any earlier incarnation of its name, and `leaving` marked.
    #[must_use]
    pub fn next(&self, out: &[NodeId], join: Option<&Member>, leaving: &[NodeId]) -> Self {
        let mut members: Vec<Member> = self
            .members
            .iter()
            .filter(|m| !out.contains(&m.id) && join.is_none_or(|j| j.id.name != m.id.name))
            .cloned()
            .chain(join.cloned())
            .collect();
        members.sort();
        let mut gone: Vec<NodeId> = self.leaving.iter().chain(leaving).cloned().collect();
        gone.retain(|id| members.iter().any(|m| m.id == *id));
        gone.sort();
        gone.dedup();
        Self {
            cluster: self.cluster,
            epoch: self.epoch.next(),
            members,
            leaving: gone,
            cluster_config: self.cluster_config,
            recovery: self.recovery.clone(),
            later: self.later.clone(),
        }
    }
}

// Stores and cold start.
impl View {
    /// Whether every member has a store.
    pub fn has_stores(&self) -> bool {
        self.members.iter().all(|member| member.store.is_some())
    }

    /// Whether outputs wait for the disks by default: see `engine/replication/disk_need.rs`.
    pub fn is_durable(&self) -> bool {
        let is_wanted = self.members.iter().any(|member| !member.is_write_behind);
        is_wanted && self.holds_durable_replies()
    }

    /// Whether every owner holds a durable reply until its disks have the version, also if the
    /// reply comes from an earlier view.
    pub fn holds_durable_replies(&self) -> bool {
        self.has_level(3) && self.has_stores()
    }

    /// See [`Recovery::waits`].
    pub fn waits(&self) -> bool {
        self.recovery.as_ref().is_some_and(|it| it.waits)
    }

    /// See [`Recovery::restored`].
    pub fn restored(&self) -> Option<&Restored> {
        self.recovery.as_ref()?.restored.as_ref()
    }

    /// See [`Recovery::lost_at`].
    pub fn lost_at(&self) -> Epoch {
        self.recovery.as_ref().map_or(Epoch(0), |it| it.lost_at)
    }

    /// This view, marked as waiting for stores.
    #[must_use]
    pub fn waiting(mut self) -> Self {
        self.recovery.get_or_insert_default().waits = true;
        self
    }

    /// This view, marked as continuing after a possible loss.
    #[must_use]
    pub fn after_loss(mut self) -> Self {
        self.recovery.get_or_insert_default().lost_at = self.epoch;
        self
    }

    /// A view with the same members, restored from their stores.
    #[must_use]
    pub fn with_restored(mut self, restored: Restored) -> Self {
        self.epoch = restored.epoch;
        let recovery = self.recovery.get_or_insert_default();
        (recovery.waits, recovery.restored) = (false, Some(restored));
        self
    }
}

// Backups and restore mode.
impl View {
    /// The id of the cluster in a backup. A cluster that begins empty keeps its own id, but gets a
    /// new one here, so that its restore points do not replace those of the lost data.
    pub fn backup_id(&self) -> ClusterId {
        ClusterId(self.cluster.0.wrapping_add(self.emptied_at().0))
    }

    /// See [`Recovery::emptied_at`].
    pub fn emptied_at(&self) -> Epoch {
        let recovery = self.recovery.as_ref();
        recovery.map_or(Epoch(0), |recovery| recovery.emptied_at)
    }

    /// Records that the cluster began empty in this epoch, unless it did so later.
    pub fn record_emptied(&mut self, epoch: Epoch) {
        if epoch > self.emptied_at() {
            self.recovery.get_or_insert_default().emptied_at = epoch;
        }
    }

    /// See [`Recovery::restore`].
    pub fn latest_restore(&self) -> Option<LatestRestore> {
        self.recovery.as_ref()?.restore
    }

    /// The epoch in which restore mode began. None outside that mode.
    pub fn restoring_since(&self) -> Option<Epoch> {
        self.latest_restore()?.open_since()
    }

    /// Whether the cluster is in restore mode.
    pub fn is_restoring(&self) -> bool {
        self.restoring_since().is_some()
    }

    /// Records a restore, unless the view has a later one.
    pub fn record_restore(&mut self, restore: Option<LatestRestore>) {
        if restore > self.latest_restore() {
            self.recovery.get_or_insert_default().restore = restore;
        }
    }
}

// Unaccepted losses and outages.
impl View {
    /// Whether the view carries the unaccepted losses, and can have outages. If not, each member
    /// reports the losses that it has seen itself.
    pub fn tracks_losses(&self) -> bool {
        self.members.iter().all(|member| member.knows_outages)
    }

    /// See [`Recovery::losses`].
    pub fn losses(&self) -> &[ReportedLoss] {
        self.recovery.as_ref().map_or(&[], |it| &it.losses)
    }

    /// See [`Recovery::outages`].
    pub fn outages(&self) -> &[Outage] {
        self.recovery.as_ref().map_or(&[], |it| &it.outages)
    }

    /// See [`Recovery::vanished`].
    pub fn vanished(&self) -> &[(NodeId, Option<Site>)] {
        self.recovery.as_ref().map_or(&[], |it| &it.vanished)
    }

    /// Sets [`Recovery::vanished`].
    pub fn set_vanished(&mut self, vanished: Vec<(NodeId, Option<Site>)>) {
        if vanished != self.vanished() {
            self.recovery.get_or_insert_default().vanished = vanished;
        }
    }

    /// Whether a member has brought the `absent` store back.
    pub fn has_back(&self, absent: &Absent) -> bool {
        absent.back.as_ref().is_some_and(|id| self.contains(id))
    }

    /// The inputs that determine the placement of copies in this view.
    pub fn ranking(&self) -> Ranking {
        let has_sites = self.members.iter().all(|member| member.site.is_some());
        let active = self
            .members
            .iter()
            .filter(|it| !self.leaving.contains(&it.id));
        let members = active.map(|it| (it.id.clone(), it.site.filter(|_| has_sites)));
        Ranking {
            backups: self.cluster_config.backups,
            members: members.collect(),
        }
    }

    /// Adds a possible loss, unless the view has it already.
    pub fn report_loss(&mut self, loss: ReportedLoss) {
        let losses = &mut self.recovery.get_or_insert_default().losses;
        if !losses.contains(&loss) {
            losses.push(loss);
            losses.drain(..losses.len().saturating_sub(LOSSES_MAX));
        }
    }

    /// Replaces the outage that began in the epoch `since`, if any, with `remainder`. None ends the
    /// outage and clears its report, since nothing is lost.
    pub fn continue_outage(&mut self, since: Epoch, remainder: Option<Outage>) {
        self.abandon_outage(since);
        let recovery = self.recovery.get_or_insert_default();
        match remainder {
            Some(remainder) => recovery.outages.push(remainder),
            None => recovery.losses.retain(|(epoch, _)| *epoch != since),
        }
        recovery.outages.sort();
    }

    /// Ends the outage that began in the epoch `since`. Its report stays until an operator accepts
    /// the loss.
    pub fn abandon_outage(&mut self, since: Epoch) {
        if let Some(recovery) = &mut self.recovery {
            recovery.outages.retain(|it| it.since != since);
        }
    }
}
