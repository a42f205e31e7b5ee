//! Plans the recovery from disk. It compares the manifests of the stores that are present, to
//! decide which stores are restored, who is missing, and whether data may be lost.
//!
//! Rule: **Recovery plan** (durability).
//!
//! Generation and version order the copies of an actor, so the records of any stores can be merged.
//! The only danger is that a deleted actor returns because its tombstone is gone. `gc.rs` explains
//! the GC epoch, the base view and purged stores. The rules:
//!
//! - *Restore only from stores that were purged at the latest GC epoch, or later.* The memory of a
//!   node that has kept running is used if its view is at least that late.
//! - *After a loss, all records are used*, even those of outdated, damaged and previous stores: an
//!   old state is better than none. They could revive deleted actors, so the cold start waits for
//!   an operator.
//! - *Wait for the members of the latest view*, because each may have the last changes. A member is
//!   identified by its store. A store with a lower change counter than the others have recorded is
//!   an old copy, and not the awaited one.
//! - *A loss is counted from the base view*, not from the latest one: a member that was evicted
//!   just before the power loss had copies that no other disk has yet. If data would be lost, wait
//!   for such members too.
//! - *After a small view, only one store may be missing.* A view is *small* if the backups seem to
//!   cover the loss of all its members, since former members are counted too. Its changes have
//!   fewer copies, but at least two. A newcomer waits for a base, so only a cold start can hide a
//!   small view behind a larger one. It records that, and the record holds until the next base.
//!   Manifests do not say who is leaving, so a leaving member counts towards a view's size.
//! - *Former members do not suffice.* An emptied store does not know the base, so an older one may
//!   seem to be the latest. If several stores are missing, a member of the latest view must bring
//!   all its copies.
//! - *A store whose last checkpoint failed counts towards a loss like a missing one.* Its node may
//!   have kept running for hours, in views that no store here has recorded.
//! - *The latest manifest has the open losses and outages.* An outage ends when all its stores are
//!   present with all their copies, and continues otherwise.
//!
//! [`RecoveryPlan`] is a pure function of the stores. It has no state of its own.

use std::collections::{BTreeMap, BTreeSet};

use super::manifest::{Manifest, MemberEntry, StoreInfo, StoreLastWrite};
use crate::defect::{Defect, Planted};
use crate::outage::{Absent, Outage};
use crate::restore_mode::LatestRestore;
use crate::site::{self, Site};
use crate::types::{ClusterId, Epoch, NodeId, NodeName, StoreId};
use crate::view::{Restored, View};

/// The stores that are present, and their merged manifests.
#[derive(Debug)]
pub struct RecoveryPlan<'a> {
    cluster: ClusterId,
    /// Each store, with the incarnation that has it now.
    present: Vec<(&'a NodeId, &'a StoreInfo)>,
    /// Members of the base view, and all who joined later.
    entries: Vec<MemberEntry>,
    latest: Epoch,
    base: Epoch,
    gc_epoch: Epoch,
    backups: usize,
    /// Whether an earlier cold start since the base has followed a small view.
    follows_small_view: bool,
    planted: Planted,
}

/// Why the recovery waits for a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Absence {
    /// Its node is not present.
    NotThere,
    /// A node of that name is present, but with an empty or a different store.
    OtherStore,
    /// The store is present, but has fewer changes than it once had.
    OldCopy,
    /// The store is present, but could revive deleted actors.
    Outdated,
    /// The store is present, but some of its entries cannot be read.
    Damaged,
}

impl<'a> RecoveryPlan<'a> {
    /// Compares these stores. The contents of other clusters' stores are ignored.
    pub fn of(
        cluster: ClusterId,
        present: Vec<(&'a NodeId, &'a StoreInfo)>,
        planted: Planted,
    ) -> Self {
        let manifests = || {
            let manifests = present.iter().map(|(_, store)| store.manifest());
            manifests.filter(|manifest| manifest.is_of(cluster))
        };
        let latest_of =
            |epoch: fn(&Manifest) -> Epoch| manifests().map(epoch).max().unwrap_or_default();
        let (latest, base) = (latest_of(|it| it.epoch), latest_of(|it| it.base));
        let from = match planted.has(Defect::LossFromLatest) {
            true => latest,
            false => base,
        };
        let mut entries = merged(manifests());
        entries.retain(|entry| entry.until >= from);
        let since_base = || manifests().filter(|it| it.epoch >= base);
        // If the number of backups has changed since the base, some copies were placed with the
        // lower number.
        let backups = since_base().map(|it| it.backups);
        Self {
            gc_epoch: latest_of(|it| it.gc_epoch),
            backups: backups.min().unwrap_or_default() as usize,
            follows_small_view: since_base().any(|it| it.follows_small_view),
            cluster,
            present,
            entries,
            latest,
            base,
            planted,
        }
    }

    /// Whether none of the stores has been in the cluster.
    pub fn is_empty(&self) -> bool {
        self.latest == Epoch(0)
    }

    /// Members of the base view, and all who joined later.
    pub fn entries(&self) -> &[MemberEntry] {
        &self.entries
    }

    /// The latest epoch in any manifest or record.
    pub fn last_epoch(&self) -> Epoch {
        let ours = self
            .present
            .iter()
            .filter(|(_, it)| it.manifest().is_of(self.cluster));
        let generations = ours.map(|(_, store)| store.summary.generation);
        generations.fold(self.latest, Epoch::max)
    }

    /// The epoch of the latest view in any manifest.
    pub fn latest(&self) -> Epoch {
        self.latest
    }

    /// The latest restore from a backup, according to the latest manifest.
    pub fn latest_restore(&self) -> Option<LatestRestore> {
        self.latest_manifest()?.restore
    }

    fn latest_manifest(&self) -> Option<&Manifest> {
        let manifests = self.present.iter().map(|(_, store)| store.manifest());
        let ours = manifests.filter(|manifest| manifest.is_of(self.cluster));
        ours.max_by_key(|manifest| manifest.epoch)
    }

    /// The view that recovers from these stores in `epoch`. `waiting` is the view that has waited
    /// for them.
    pub fn restore(&self, waiting: &View, epoch: Epoch) -> View {
        let is_lossy = self.is_lossy();
        let takes_all = is_lossy && !self.planted.has(Defect::OutdatedLeftOut);
        let counts = |it: &StoreInfo| self.has_disk(it) || takes_all && self.is_readable(it);
        let has_previous = |it: &StoreInfo| {
            let is_fresh = |purged| takes_all || purged >= self.gc_epoch;
            self.is_readable(it) && it.summary.previous.is_some_and(is_fresh)
        };
        let ours = self.present.iter().filter(|(_, it)| counts(it));
        let mut view = waiting.next(&[], None, &[]).with_restored(Restored {
            epoch,
            disks: self.incarnations(counts),
            memories: self.memories(),
            holders: self.holders(),
            behind: self.behind(),
            missing: self.left_out(),
            is_lossy,
            previous: self.incarnations(has_previous),
            changes: ours.map(|(_, it)| (it.id, it.manifest().changes)).collect(),
            follows_small_view: self.has_small_view(),
        });
        if let Some(manifest) = self.latest_manifest() {
            view.record_restore(manifest.restore);
            view.record_emptied(manifest.emptied_at);
        }
        if view.tracks_losses() {
            self.carry_losses(&mut view);
            if is_lossy {
                view.report_loss((epoch, self.left_out()));
            }
        } else if let Some(recovery) = &mut view.recovery {
            recovery.outages.clear();
        }
        view
    }

    /// The incarnations whose records are used only if an operator accepts the loss, each with the
    /// reason. Empty unless data may be lost.
    pub fn outdated(&self) -> Vec<(&NodeId, Absence)> {
        let why = |store: &StoreInfo| {
            let found = &store.summary;
            let is_outdated = found.has_records && !self.has_disk(store)
                || found.previous.is_some_and(|purged| purged < self.gc_epoch);
            let why = match found.is_damaged {
                true => Absence::Damaged,
                false => Absence::Outdated,
            };
            (is_outdated && self.is_readable(store)).then_some(why)
        };
        let present = self.present.iter();
        let mut outdated =
            Vec::from_iter(present.filter_map(|(incarnation, it)| Some((*incarnation, why(it)?))));
        if !outdated.is_empty() && !self.is_lossy() {
            outdated.clear();
        }
        outdated
    }

    /// The stores from which older states may return, the oldest first. Empty unless data may be
    /// lost, and some node has come without a current store. Even the latest store is listed then,
    /// since all later ones may be gone.
    pub fn old_stores(&self) -> Vec<(StoreLastWrite, NodeId)> {
        let stores = self.present.iter().filter_map(|(incarnation, store)| {
            let has_records = store.summary.has_records || store.summary.previous.is_some();
            let write = store.last_write.as_deref()?;
            let is_used = has_records && self.is_readable(store);
            is_used.then(|| (write.clone(), (*incarnation).clone()))
        });
        let mut stores = Vec::from_iter(stores);
        if !self.is_lossy() || self.behind().is_empty() {
            stores.clear();
        }
        stores.sort();
        stores
    }

    /// The incarnations whose memory is used.
    pub fn memories(&self) -> Vec<NodeId> {
        self.incarnations(|store| self.has_memory(store))
    }

    /// The incarnations that bring all their copies of the base view.
    pub fn holders(&self) -> Vec<NodeId> {
        let whole = Vec::from_iter(self.entries.iter().filter(|entry| self.is_whole(entry)));
        self.incarnations(|store| whole.iter().any(|entry| entry.store == Some(store.id)))
    }

    /// The incarnations whose stores lack changes, or have been in no view since the base. Changes
    /// from before [`Manifest::begun`] do not count. Otherwise the store would begin again at each
    /// cold start, and so seem to lack the changes that it has written since.
    pub fn behind(&self) -> Vec<NodeId> {
        self.incarnations(|store| {
            let mut entries = self
                .entries
                .iter()
                .filter(|it| it.store == Some(store.id))
                .peekable();
            let lacks =
                |it: &MemberEntry| it.until >= store.manifest().begun && !self.is_present(it);
            entries.peek().is_none() || entries.any(lacks)
        })
    }

    /// Whether some node has kept running since its last view.
    pub fn has_survivor(&self) -> bool {
        self.present.iter().any(|(_, store)| store.has_memory)
    }

    /// The members that do not bring everything that they had, each as its last incarnation.
    pub fn missing(&self) -> Vec<&MemberEntry> {
        self.last_incarnations(|it| !self.is_present(it) && !self.had_nothing(it))
    }

    /// The members that the recovering view reports as missing. After a possible loss, these
    /// include those whose last checkpoint failed.
    pub fn left_out(&self) -> Vec<NodeId> {
        let entries = if self.is_lossy() {
            self.lacking()
        } else {
            self.missing()
        };
        entries
            .into_iter()
            .map(|entry| entry.incarnation.clone())
            .collect()
    }

    /// The missing members, and those whose last checkpoint failed.
    fn lacking(&self) -> Vec<&MemberEntry> {
        let missing = self.missing();
        self.last_incarnations(|it| missing.contains(&it) || self.has_failed_checkpoint(it))
    }

    /// Whether some actor may have had all its copies on the lacking members, or on members that no
    /// store here knows.
    pub fn is_lossy(&self) -> bool {
        let lacking = self.lacking();
        if self.missing().is_empty() {
            return self.is_empty() || !lacking.is_empty() && !self.has_copies_without(&lacking);
        }
        // Half of the members may have continued in a view that no store here has recorded. One
        // member of two cannot serve unless a third node has joined.
        let (witnesses, members) = self.count_members(|it| {
            (self.is_present(it) || self.had_nothing(it)) && !self.has_failed_checkpoint(it)
        });
        let may_have_gone_on = 2 * witnesses <= members && members - witnesses > 1;
        // Each change has at least two copies.
        let has_only_former = lacking.len() > 1 && !self.has_current_holder();
        self.holders().is_empty()
            || has_only_former
            || may_have_gone_on
            || !self.has_copies_without(&lacking)
    }

    /// The stores to wait for.
    pub fn awaited(&self) -> Vec<(&MemberEntry, Absence)> {
        let is_lossy = self.is_lossy();
        let is_needed = |entry: &&MemberEntry| {
            is_lossy || entry.until == self.latest && !self.planted.has(Defect::LatestUnawaited)
        };
        let needed = self.missing().into_iter().filter(is_needed);
        needed
            .filter_map(|entry| Some((entry, self.absence(entry)?)))
            .collect()
    }

    /// Whether the cluster loses only the last changes without the missing members, and a majority
    /// of the latest view is present.
    pub fn has_enough(&self) -> bool {
        !self.is_lossy() && self.has_majority()
    }

    /// Whether the stores of a majority of the latest view are present.
    pub fn has_majority(&self) -> bool {
        let (present, members) = self.count_members(|entry| self.stores_of(entry).next().is_some());
        2 * present > members
    }

    /// Whether the stores of all members of the latest view are present, and nothing is lost.
    pub fn has_all_members(&self) -> bool {
        let (present, members) = self.count_members(|entry| self.stores_of(entry).next().is_some());
        present == members && !self.is_lossy()
    }

    /// Copies the losses and outages of the latest manifests into `view`, and records which missing
    /// stores are back.
    fn carry_losses(&self, view: &mut View) {
        let manifests = self.present.iter().map(|(_, store)| store.manifest());
        let latest = manifests
            .filter(|manifest| manifest.is_of(self.cluster) && manifest.epoch == self.latest);
        let recovery = view.recovery.get_or_insert_default();
        (recovery.losses, recovery.outages) = Default::default();
        // Before all members had this rule, each recorded only the losses that it had seen itself.
        let losses: BTreeSet<_> = latest
            .clone()
            .flat_map(|manifest| &manifest.losses)
            .collect();
        losses
            .into_iter()
            .for_each(|it| view.report_loss(it.clone()));
        for outage in latest.take(1).flat_map(|manifest| &manifest.outages) {
            let absent = outage.absent.iter();
            let absent = Vec::from_iter(absent.map(|it| self.look_for(it, outage, view.epoch)));
            // If a store lacks copies, another one may have the only copy of a key. Then the outage
            // lasts until the disks have all copies.
            let lacks_some = absent.iter().any(|it| !it.has_all);
            let remainder = lacks_some.then(|| Outage {
                absent,
                ..outage.clone()
            });
            view.continue_outage(outage.since, remainder);
        }
    }

    /// Updates the entry of a missing member: whether its store is present in `epoch`, complete
    /// except for its last changes.
    fn look_for(&self, absent: &Absent, outage: &Outage, epoch: Epoch) -> Absent {
        let found = self.present.iter().find(|(incarnation, store)| {
            let (found, manifest) = (&store.summary, store.manifest());
            let is_on_disk = self.has_disk(store)
                && !found.has_failed_checkpoint
                && manifest.begun <= absent.until
                && manifest.changes >= absent.changes;
            let is_in_memory = absent.back.as_ref() == Some(incarnation) && self.has_memory(store);
            // The member had just joined, and vanished before its first checkpoint.
            let had_nothing =
                absent.changes == 0 && is_stopped_and_intact(store) && !found.has_failed_checkpoint;
            absent.store == Some(store.id) && (is_on_disk || is_in_memory || had_nothing)
        });
        // A base from within the outage says nothing about the keys that are waiting.
        let has_all = |store: &StoreInfo| {
            let bases = outage.base.max(store.manifest().begun)..outage.since;
            absent.has_all || self.has_disk(store) && bases.contains(&store.manifest().base)
        };
        Absent {
            back: found.map(|(incarnation, _)| (*incarnation).clone()),
            has_all: found.is_some_and(|(_, store)| has_all(store)),
            until: found.map_or(absent.until, |_| epoch),
            ..absent.clone()
        }
    }

    fn is_readable(&self, store: &StoreInfo) -> bool {
        store.manifest().is_of(self.cluster) && store.is_read != Some(false)
    }

    /// Whether the records of the store can be merged without reviving a deleted actor.
    fn has_disk(&self, store: &StoreInfo) -> bool {
        let is_fresh =
            store.manifest().purged >= self.gc_epoch || self.planted.has(Defect::StaleStoreCounts);
        self.is_readable(store) && is_fresh && !store.summary.is_damaged
    }

    fn has_memory(&self, store: &StoreInfo) -> bool {
        let manifest = store.manifest();
        store.has_memory && manifest.is_of(self.cluster) && manifest.epoch >= self.gc_epoch
    }

    /// Whether that member's data is present, except for its last changes.
    fn is_present(&self, entry: &MemberEntry) -> bool {
        self.present.iter().any(|(incarnation, store)| {
            let is_on_disk = self.has_disk(store)
                && store.manifest().begun <= entry.until
                && store.manifest().epoch >= self.base
                && !self.is_behind(store, entry);
            // Since the base, the node may have dropped records from memory that only its disk has
            // kept.
            let is_in_memory = **incarnation == entry.incarnation
                && self.has_memory(store)
                && (self.has_disk(store) || store.manifest().epoch == self.base);
            entry.store == Some(store.id) && (is_on_disk || is_in_memory)
        })
    }

    /// Whether that member has lost its memory, and the last checkpoint of its store failed.
    fn has_failed_checkpoint(&self, entry: &MemberEntry) -> bool {
        let has_failed_checkpoint =
            |store: &StoreInfo| store.summary.has_failed_checkpoint && !store.has_memory;
        self.stores_of(entry).any(has_failed_checkpoint)
            && !self.planted.has(Defect::FullDiskWitness)
    }

    /// Whether that member brings all its copies of the base. A store that was emptied after the
    /// base has only what has reached it since.
    fn is_whole(&self, entry: &MemberEntry) -> bool {
        self.is_present(entry)
            && self
                .stores_of(entry)
                .any(|it| it.manifest().begun <= self.base)
    }

    /// Whether a member of the latest view brings all its copies of the base. Its store must have
    /// recorded that incarnation, since a cold start may have found it outdated.
    fn has_current_holder(&self) -> bool {
        let (holders, _) = self.count_members(|entry| {
            let mut recorded = self.stores_of(entry).flat_map(|it| &it.manifest().entries);
            self.is_whole(entry) && recorded.any(|it| it.incarnation == entry.incarnation)
        });
        holders > 0 || self.planted.has(Defect::FormerMemberSuffices)
    }

    /// Whether that member had just joined, so that no manifest records a change on its disk, and
    /// its store is present with all that it ever had.
    fn had_nothing(&self, entry: &MemberEntry) -> bool {
        entry.changes == 0 && self.stores_of(entry).any(is_stopped_and_intact)
    }

    fn is_behind(&self, store: &StoreInfo, entry: &MemberEntry) -> bool {
        store.manifest().changes < entry.changes && !self.planted.has(Defect::OldCopyUnseen)
    }

    /// Why to wait for that member's store. None if waiting cannot bring a better one.
    fn absence(&self, entry: &MemberEntry) -> Option<Absence> {
        entry.store?;
        if let Some(store) = self.stores_of(entry).next() {
            let has_reason = entry.was_marked_failed || store.summary.is_damaged;
            return (self.is_behind(store, entry) && !has_reason).then_some(Absence::OldCopy);
        }
        let is_named =
            |(incarnation, _): &(&NodeId, &StoreInfo)| incarnation.name == entry.incarnation.name;
        Some(match self.present.iter().any(is_named) {
            true => Absence::OtherStore,
            false => Absence::NotThere,
        })
    }

    /// Whether a view since the base was small.
    fn has_small_view(&self) -> bool {
        let members = self.last_incarnations(|entry| entry.until == self.latest);
        (self.follows_small_view || self.has_copies_without(&members))
            && !self.planted.has(Defect::SmallViewForgotten)
    }

    /// Whether each actor has a copy left without these members: see `placement.rs`.
    fn has_copies_without(&self, missing: &[&MemberEntry]) -> bool {
        if self.follows_small_view && missing.len() > 1 {
            return false;
        }
        let holders: BTreeSet<_> = self.entries.iter().map(holder).collect();
        let machines = || {
            let gone: Option<Vec<Site>> = missing.iter().map(|entry| entry.site).collect();
            // Only the members of the base view had all their copies.
            let of_base = self.entries.iter().filter(|it| {
                missing.iter().any(|gone| holder(gone) == holder(it)) || self.is_whole(it)
            });
            let all: Option<Vec<Site>> = of_base.map(|entry| entry.site).collect();
            Some(site::survives(self.backups, &gone?, &all?))
        };
        missing.len() <= self.backups && missing.len() < holders.len()
            || machines().unwrap_or(false)
    }

    /// Returns how many members of the latest view satisfy the condition, and how many members it
    /// has.
    fn count_members(&self, holds: impl Fn(&MemberEntry) -> bool) -> (usize, usize) {
        let members = || {
            self.entries
                .iter()
                .filter(|entry| entry.until == self.latest)
        };
        (members().filter(|it| holds(it)).count(), members().count())
    }

    /// The member entries that satisfy the condition, only the last one of each member.
    fn last_incarnations(&self, holds: impl Fn(&MemberEntry) -> bool) -> Vec<&MemberEntry> {
        let entries = self.entries.iter().filter(|entry| holds(entry));
        let by_holder: BTreeMap<_, _> = entries.map(|entry| (holder(entry), entry)).collect();
        by_holder.into_values().collect()
    }

    fn stores_of(&self, entry: &MemberEntry) -> impl Iterator<Item = &StoreInfo> {
        let stores = self.present.iter().map(|(_, store)| *store);
        stores.filter(move |store| entry.store == Some(store.id))
    }

    fn incarnations(&self, counts: impl Fn(&StoreInfo) -> bool) -> Vec<NodeId> {
        let counting = self.present.iter().filter(|(_, store)| counts(store));
        let incarnations: BTreeSet<&NodeId> =
            counting.map(|(incarnation, _)| *incarnation).collect();
        incarnations.into_iter().cloned().collect()
    }
}

/// Merges the member entries of all manifests, keeping the latest values. They are sorted by when
/// the members left.
fn merged<'a>(manifests: impl Iterator<Item = &'a Manifest>) -> Vec<MemberEntry> {
    let mut entries: BTreeMap<&NodeId, MemberEntry> = BTreeMap::new();
    for entry in manifests.flat_map(|manifest| &manifest.entries) {
        let known = entries
            .entry(&entry.incarnation)
            .or_insert_with(|| entry.clone());
        known.until = known.until.max(entry.until);
        (known.changes, known.was_marked_failed) =
            (known.changes, known.was_marked_failed).max((entry.changes, entry.was_marked_failed));
    }
    let mut entries: Vec<MemberEntry> = entries.into_values().collect();
    entries.sort_by_key(|entry| entry.until);
    entries
}

/// Whether the store's node has lost its memory, and the store has everything that was written to
/// it.
fn is_stopped_and_intact(store: &StoreInfo) -> bool {
    !store.has_memory && store.is_read != Some(false) && !store.summary.is_damaged
}

/// What identifies a member across incarnations: its store, or else its name.
fn holder(entry: &MemberEntry) -> Result<StoreId, &NodeName> {
    entry.store.ok_or(&entry.incarnation.name)
}
