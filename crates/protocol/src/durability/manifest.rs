//! The manifest: the metadata of a store. Each checkpoint ends with one, so the last manifest
//! describes what the disk has.
//!
//! The manifest belongs to the on-disk format and to the hello message. It has no rule of its own:
//! `gc.rs` advances its epochs, and `recovery_plan.rs` compares the manifests of several stores.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::progress::DiskProgress;
use crate::codec;
use crate::outage::{Outage, ReportedLoss};
use crate::restore_mode::LatestRestore;
use crate::site::Site;
use crate::types::{ActorKind, ClusterId, Epoch, Member, NodeId, StoreId, ViewId};
use crate::view::View;

/// The maximum number of member entries in a manifest. Beyond it, the member that left first is
/// dropped.
pub(crate) const ENTRIES_MAX: usize = 2_048;

/// The maximum number of actor type names in a manifest. Further ones are not recorded.
const TYPES_MAX: usize = 1_024;

/// A store's position in the history of its cluster. The default describes a store that was never
/// in a cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Manifest {
    /// The cluster that the records belong to.
    pub cluster: ClusterId,
    /// The epoch of its node's latest view that did not wait for stores.
    pub epoch: Epoch,
    /// How many backups each actor had in that view.
    pub backups: u64,
    /// Members of the base view, and all who joined later.
    pub entries: Vec<MemberEntry>,
    /// The *base*: the latest view whose copies were durable on all disks.
    pub base: Epoch,
    /// The GC epoch. A store is restored only if it was purged in this epoch or later.
    pub gc_epoch: Epoch,
    /// The store has no copy that was already outdated when this epoch began.
    pub purged: Epoch,
    /// The epoch in which the store was last emptied.
    pub begun: Epoch,
    /// The change counter. It grows with each checkpoint that has records, when the node joins, and
    /// when the cluster recovers from its stores.
    pub changes: u64,
    /// The names of all actor types that a member has hosted. Records have only their hashes.
    pub types: Vec<SmolStr>,
    /// The actor types that are not persisted.
    pub off_disk: Vec<ActorKind>,
    /// The possible losses that the node reports, each with its epoch and the members that have
    /// vanished.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub losses: Vec<ReportedLoss>,
    /// The open outages of the view.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub outages: Vec<Outage>,
    /// The latest restore from a backup.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub restore: Option<LatestRestore>,
    /// See [`View::emptied_at`].
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub emptied_at: Epoch,
    /// Whether a cold start since the base has followed a small view: see `recovery_plan.rs`.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub follows_small_view: bool,
}

/// A member's incarnation, as recorded in the manifest.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct MemberEntry {
    /// The incarnation.
    pub incarnation: NodeId,
    /// Its listen address.
    pub addr: Arc<str>,
    /// Its store, if it had one.
    pub store: Option<StoreId>,
    /// Where it ran.
    pub site: Option<Site>,
    /// The last epoch in which it was a member.
    pub until: Epoch,
    /// Its store is up to date only if its [`Manifest::changes`] are at least this.
    pub changes: u64,
    /// Whether its disk was marked failed. Then the store lacks changes, but is no old copy.
    pub was_marked_failed: bool,
}

/// A summary of a store: all that a reader finds in it, apart from the records.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct StoreSummary {
    /// The last manifest.
    pub manifest: Manifest,
    /// The latest generation of any record. After a power loss, a torn checkpoint may have a later
    /// one than the manifest's epoch.
    pub generation: Epoch,
    /// Whether there is any record.
    pub has_records: bool,
    /// Whether the last checkpoint failed or stalled. Then the node may have been in later views
    /// than the manifest records.
    pub has_failed_checkpoint: bool,
    /// Whether some entries cannot be read. One of them may have removed a record, so the store
    /// could revive a deleted actor.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub is_damaged: bool,
    /// The least [`Manifest::purged`] of the previous stores, which this one replaces. A damaged
    /// one counts as 0. None if they have no records.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub previous: Option<Epoch>,
}

/// A node's store, as the node describes it to the others.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct StoreInfo {
    /// Identifies the store, whichever node uses it.
    pub id: StoreId,
    /// The summary of its contents.
    pub summary: StoreSummary,
    /// Whether the node has kept running since its last view, and still has its memory.
    pub has_memory: bool,
    /// Whether the node could read the records. None until it has finished trying.
    pub is_read: Option<bool>,
    /// For messages only. None once this process writes to the store.
    #[serde(default, skip_serializing_if = "codec::is_default")]
    pub last_write: Option<Box<StoreLastWrite>>,
}

/// When a store was last written, before its present node started.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct StoreLastWrite {
    /// The time, in milliseconds since 1970.
    pub time_ms: u64,
    /// The name of the store in its data directory.
    pub store: SmolStr,
}

impl StoreInfo {
    /// The store of a starting node.
    pub fn new(id: StoreId, summary: StoreSummary) -> Self {
        Self {
            id,
            summary,
            has_memory: false,
            is_read: None,
            last_write: None,
        }
    }

    /// The last manifest of the store.
    pub fn manifest(&self) -> &Manifest {
        &self.summary.manifest
    }

    /// Whether the store has records of that cluster.
    pub fn has_records_of(&self, cluster: ClusterId) -> bool {
        self.summary.has_records && self.manifest().is_of(cluster)
    }
}

impl Manifest {
    /// The cluster and epoch of the manifest's view. None if the store was never in a cluster.
    pub fn view_id(&self) -> Option<ViewId> {
        let (epoch, cluster) = (self.epoch, self.cluster);
        (epoch > Epoch(0)).then_some(ViewId { epoch, cluster })
    }

    /// Whether the store was last in that cluster.
    pub fn is_of(&self, cluster: ClusterId) -> bool {
        self.view_id().is_some_and(|it| it.cluster == cluster)
    }

    /// Whether the previous stores may be deleted once this manifest is durable: all copies of its
    /// view are on the disks, and no open loss was detected since this store began.
    pub fn supersedes_previous(&self) -> bool {
        self.base == self.epoch && self.losses.iter().all(|(epoch, _)| *epoch < self.begun)
    }

    /// Whether the cluster of `view` may have continued without some records of this store, because
    /// it has had a possible loss since.
    pub fn predates_loss(&self, view: &View) -> bool {
        let open = view.losses().iter().map(|(epoch, _)| *epoch);
        !self.is_of(view.cluster) || self.epoch < open.fold(view.lost_at(), Epoch::max)
    }

    /// Whether `view` follows from this manifest's view by agreement alone, without a cold start
    /// that lacked this store.
    pub fn leads_to(&self, view: &View) -> bool {
        let restored = view.restored().map_or(Epoch(0), |it| it.epoch);
        (restored..=view.epoch).contains(&self.epoch) && !view.epoch.is_after_loss(self.epoch)
    }

    /// Whether this manifest proves that the cluster of `view` has started from old copies of its
    /// stores, and without this store.
    pub fn is_ahead_of(&self, view: &View) -> bool {
        let had = view.restored().map_or(&[][..], |it| &it.changes);
        let had_more = |entry: &MemberEntry| {
            let is_less =
                |(id, had): &(StoreId, u64)| entry.store == Some(*id) && *had < entry.changes;
            !entry.was_marked_failed && had.iter().any(is_less)
        };
        self.is_of(view.cluster) && !self.leads_to(view) && self.entries.iter().any(had_more)
    }

    /// The members of the manifest's view.
    pub fn members(&self) -> impl Iterator<Item = &MemberEntry> {
        self.entries
            .iter()
            .filter(|entry| entry.until == self.epoch)
    }

    /// The manifest that this store gets if it is emptied in `view`.
    #[must_use]
    pub fn emptied_in(&self, view: &View) -> Self {
        let mut manifest = Self {
            gc_epoch: if self.is_of(view.cluster) {
                self.gc_epoch
            } else {
                Epoch(0)
            },
            purged: view.epoch,
            begun: view.epoch,
            changes: self.changes,
            types: self.types.clone(),
            ..Self::default()
        };
        manifest.enter(view);
        manifest
    }

    /// Records a view that does not wait for stores.
    pub fn enter(&mut self, view: &View) {
        (self.cluster, self.epoch, self.backups) =
            (view.cluster, view.epoch, view.cluster_config.backups);
        for member in &view.members {
            match self
                .entries
                .iter_mut()
                .find(|entry| entry.incarnation == member.id)
            {
                Some(entry) => entry.until = view.epoch,
                None => self.entries.push(MemberEntry::of(member, view.epoch)),
            }
        }
        self.entries.sort_by_key(|entry| entry.until);
        self.entries
            .drain(..self.entries.len().saturating_sub(ENTRIES_MAX));
        view.outages().clone_into(&mut self.outages);
        self.restore = view.latest_restore();
        self.emptied_at = view.emptied_at();
        let restored = view.restored().filter(|it| it.epoch == view.epoch);
        self.follows_small_view |= restored.is_some_and(|it| it.follows_small_view);
        self.learn_types(view);
    }

    /// Makes the manifest's view the base, because its copies are on all disks. Earlier members
    /// have nothing that these disks lack, so their entries are dropped.
    pub fn advance_base(&mut self) {
        (self.base, self.follows_small_view) = (self.epoch, false);
        self.entries.retain(|entry| entry.until >= self.base);
    }

    /// Whether the manifests are equal, apart from the [counters](MemberEntry::changes) of members.
    /// A counter that leaves 0 is a difference, since it proves that the member has had data.
    pub fn equals_but_counters(&self, other: &Self) -> bool {
        let mut with_theirs = self.clone();
        for (entry, theirs) in with_theirs.entries.iter_mut().zip(&other.entries) {
            if entry.changes.min(theirs.changes) > 0 {
                entry.changes = theirs.changes;
            }
        }
        with_theirs == *other
    }

    /// Records the progress of a member's disk. A newcomer learns the GC epoch in this way.
    pub fn hear(&mut self, from: &NodeId, progress: &DiskProgress) {
        if progress.manifest_epoch == self.epoch {
            self.gc_epoch = self.gc_epoch.max(progress.gc_epoch.min(self.epoch));
        }
        if let Some(entry) = self
            .entries
            .iter_mut()
            .find(|entry| entry.incarnation == *from)
        {
            entry.changes = progress.changes.saturating_add(progress.is_failed.into());
            entry.was_marked_failed = progress.is_failed;
        }
    }

    /// Only the hosts of a type declare whether it is persisted. While no host is a member, the
    /// last declaration holds.
    fn learn_types(&mut self, view: &View) {
        let hosted = || view.members.iter().flat_map(|it| it.hosts.names());
        for name in hosted() {
            if self.types.len() < TYPES_MAX && self.types.iter().all(|known| known != name) {
                self.types.push(name.into());
            }
        }
        self.off_disk
            .retain(|kind| hosted().all(|name| ActorKind::of(name) != *kind));
        self.off_disk
            .extend(view.members.iter().flat_map(|it| &it.off_disk));
        self.off_disk.sort_unstable();
        self.off_disk.dedup();
    }
}

impl MemberEntry {
    fn of(member: &Member, until: Epoch) -> Self {
        Self {
            incarnation: member.id.clone(),
            addr: Arc::clone(&member.addr),
            store: member.store,
            site: member.site,
            until,
            changes: 0,
            was_marked_failed: false,
        }
    }
}
