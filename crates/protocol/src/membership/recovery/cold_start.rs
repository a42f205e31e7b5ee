//! Cold start: restores a cluster from its stores after a full shutdown or power loss, and when
//! in-memory state may have been lost.
//!
//! ```text
//!   bootstrap, and a store ─────┐
//!   has been in the cluster     ├─▶ the view waits ──▶ restored ──────────▶ barrier, as in
//!   too many members vanish ────┘   serves nothing,    all members load     any view
//!                                   admits, reads      records at once
//! ```
//!
//! Rule: **Cold start** (durability).
//!
//! A *waiting* view is agreed like any other, so a newcomer knows that it must not serve. The
//! shards do not install it. Its members read their stores, and exchange the manifests in their
//! hellos. When the [`RecoveryPlan`] of these stores awaits no further store, a member proposes the
//! restored view. If members loaded their records one by one, the first two would serve stale
//! state.
//!
//! A linked node whose store knows a later view than all members is admitted first. The members may
//! have no record of that view if their disks were full.
//!
//! A missing store is awaited until an operator forgets its node. If the other stores have all the
//! data, the wait times out after [`STORE_TIMEOUT`]. This applies to one missing member, or to
//! several that are known not to be running: two running ones may have continued with a vote that a
//! third has forgotten. With bootstrap by node count, no majority is needed once that many nodes
//! are present: the platform has replaced the others, along with their stores. If all members of
//! the latest view are present, the same timeout applies to the other known nodes. A store that is
//! needed never times out, unless an operator has set a limit.
//!
//! A waiting view may lose every member whose store has been in the cluster. The others then do not
//! know whom to wait for. They refuse until such a store returns, an operator accepts the loss, or
//! the operator's limit expires.
//!
//! A node that presents the store of a former member replaces that member, whatever its name is
//! now.
//!
//! [`ColdStart`] owns the set of stores that are no longer awaited, and which incarnation had which
//! store. [`VisibleStores`] lists what the rule reads.

use std::collections::BTreeSet;

use crate::defect::Defect;
use crate::durability::{Absence, RecoveryPlan, StartEpoch, StoreInfo};
use crate::membership::facts::Facts;
use crate::membership::joining::discovery::Contacts;
use crate::membership::joining::hello::Hellos;
use crate::membership::liveness::failure_detector::FailureDetector;
use crate::membership::messages::{Hello, Role};
use crate::membership::validate::LINKS_MAX;
use crate::types::{ClusterId, Millis, NodeId, NodeName, OnPossibleLoss, StoreId};
use crate::view::View;

/// The default timeout for a missing member when the other stores have all the data.
const STORE_TIMEOUT: Millis = Millis(60_000);

/// The state of a node that waits for stores. It outlives an incarnation. Each set holds at most
/// [`LINKS_MAX`] incarnations, and ignores further ones.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct ColdStart {
    /// The incarnations whose stores are no longer awaited.
    unawaited: BTreeSet<NodeId>,
    /// Whether an operator has accepted the loss of all missing stores.
    is_accepted: bool,
    /// Since when the stores that are present have all the data.
    enough_since: Option<Millis>,
    /// Which incarnations have presented which stores.
    holders: BTreeSet<(StoreId, NodeId)>,
    /// Since when a majority has been waiting for stores that are needed.
    needed_since: Option<Millis>,
    limits: RecoveryTimeouts,
}

/// The timeouts for missing stores.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct RecoveryTimeouts {
    /// The configured override of [`STORE_TIMEOUT`].
    pub(crate) store_timeout: Option<Millis>,
    /// After this time, stores are abandoned although they are needed. None unless an operator has
    /// set it.
    pub(crate) abandon_after: Option<Millis>,
}

impl RecoveryTimeouts {
    /// The timeout for a missing member when the other stores have all the data.
    pub(crate) fn for_one_store(self) -> Millis {
        self.store_timeout.unwrap_or(STORE_TIMEOUT)
    }
}

/// The stores of this node and of the linked nodes.
#[derive(Clone, Copy)]
pub(crate) struct VisibleStores<'a> {
    pub(crate) facts: &'a Facts,
    pub(crate) contacts: &'a Contacts,
    pub(crate) hellos: &'a Hellos,
    pub(crate) own: Option<&'a StoreInfo>,
}

impl<'a> VisibleStores<'a> {
    /// The recovery plan for `cluster`, from all stores that this node sees.
    pub(crate) fn plan_for(self, cluster: ClusterId) -> RecoveryPlan<'a> {
        self.plan_where(cluster, |_, _| true)
    }

    /// The recovery plan for this node's own cluster, or else for the latest cluster that a store
    /// names. None if no store has been in that cluster.
    pub(crate) fn plan(self) -> Option<RecoveryPlan<'a>> {
        let view_ids = self
            .shown()
            .filter_map(|(.., store)| store.manifest().view_id());
        let cluster = match self.facts.role {
            Role::Member => self.facts.view.cluster,
            Role::Looking | Role::Following(_) => {
                self.contacts.latest().or(view_ids.max())?.cluster
            }
        };
        Some(self.plan_for(cluster)).filter(|plan| !plan.is_empty())
    }

    /// The members of a waiting view that have not yet reported the result of reading their stores.
    pub(crate) fn reading(self) -> impl Iterator<Item = &'a NodeId> {
        let Facts { me, view, .. } = self.facts;
        let with_store = view.members.iter().filter(|it| it.store.is_some());
        with_store.map(|it| &it.id).filter(move |id| {
            let hello = self.hellos.of(id).filter(|it| is_in(view, it));
            let theirs = hello.and_then(|hello| hello.store.as_deref());
            let store = if **id == me.id { self.own } else { theirs };
            store.is_none_or(|store| store.is_read.is_none())
        })
    }

    /// Whether a linked node called `name` belongs to another cluster than this node.
    pub(crate) fn is_foreign(self, name: &NodeName) -> bool {
        let own = self.contacts.latest();
        let named = self.hellos.iter().filter(|(id, _)| id.name == *name);
        let mut clusters = named.filter_map(|(_, hello)| hello.latest.zip(own));
        clusters.any(|(theirs, own)| theirs.cluster != own.cluster)
    }

    /// The linked nodes with other names that have a copy of this node's store.
    pub(crate) fn twins(self) -> impl Iterator<Item = &'a NodeId> {
        let is_twin = move |(id, _, store): &(&NodeId, _, &StoreInfo)| {
            self.own.is_some_and(|own| own.id == store.id) && id.name != self.facts.me.id.name
        };
        self.shown().filter(is_twin).map(|(id, ..)| id)
    }

    /// Whether no running cluster is reachable, so that the stores may be needed.
    pub(crate) fn are_needed(self) -> bool {
        let facts = self.facts;
        let own = self.contacts.latest().map(|latest| latest.cluster);
        let mut views = self.hellos.iter().filter_map(|(_, it)| it.view.as_ref());
        match facts.role {
            Role::Member => facts.view.waits() || !facts.is_quorum(facts.living()),
            Role::Looking => !views.any(|view| own.is_none_or(|own| own == view.cluster)),
            Role::Following(_) => false,
        }
    }

    fn shown(self) -> impl Iterator<Item = (&'a NodeId, &'a Hello, &'a StoreInfo)> {
        let hellos = self.hellos.iter();
        hellos.filter_map(|(id, hello)| Some((id, hello, hello.store.as_deref()?)))
    }

    fn plan_where(
        self,
        cluster: ClusterId,
        counts: impl Fn(&NodeId, &Hello) -> bool,
    ) -> RecoveryPlan<'a> {
        let is_alive = |id: &NodeId| !self.facts.dead.contains(id);
        let theirs = self
            .shown()
            .filter(|(id, it, _)| is_alive(id) && counts(id, it));
        let own = self.own.map(|own| (&self.facts.me.id, own));
        let there = theirs.map(|(id, _, store)| (id, store)).chain(own);
        RecoveryPlan::of(cluster, there.collect(), self.facts.planted)
    }
}

impl ColdStart {
    pub(crate) fn limits(&self) -> RecoveryTimeouts {
        self.limits
    }

    pub(crate) fn limits_mut(&mut self) -> &mut RecoveryTimeouts {
        &mut self.limits
    }

    /// The incarnations whose stores are no longer awaited.
    pub(crate) fn unawaited(&self) -> Vec<NodeId> {
        self.unawaited.iter().cloned().collect()
    }

    /// Stops waiting for the stores of these incarnations.
    pub(crate) fn forget(&mut self, incarnations: impl IntoIterator<Item = NodeId>) {
        let free = LINKS_MAX.saturating_sub(self.unawaited.len());
        self.unawaited.extend(incarnations.into_iter().take(free));
    }

    /// Lets the waiting view restore from the stores that are present.
    pub(crate) fn accept(&mut self) {
        self.is_accepted = true;
    }

    /// Resets the waits if the newly installed view does not wait for stores.
    pub(crate) fn install(&mut self, view: &View, own: Option<&StoreInfo>) {
        if !view.waits() {
            let entries = own.into_iter().flat_map(|own| &own.manifest().entries);
            let has_entry = |incarnation: &NodeId| {
                entries
                    .clone()
                    .any(|entry| entry.incarnation == *incarnation)
            };
            self.unawaited.retain(has_entry);
            (self.is_accepted, self.enough_since, self.needed_since) = (false, None, None);
            self.holders.clear();
        }
    }

    /// The incarnations whose stores this node waits for, and why.
    pub(crate) fn awaited(&self, stores: VisibleStores<'_>) -> Vec<(NodeId, Absence)> {
        let plan = stores.are_needed().then(|| stores.plan()).flatten();
        plan.map_or_else(Vec::new, |plan| self.awaited_in(&plan))
    }

    /// Whether [`abandon_overdue`](Self::abandon_overdue) ends the wait for stores if nothing
    /// changes.
    pub(crate) fn runs_out(&self) -> bool {
        self.enough_since.is_some()
    }

    /// Whether the view's wait can end only through an operator, or through the return of members
    /// that were lost while others ran.
    pub(crate) fn refuses(&self, stores: VisibleStores<'_>) -> bool {
        if !stores.facts.view.waits() || self.is_accepted {
            return false;
        }
        let Some(plan) = stores.plan() else {
            return stores.reading().next().is_none();
        };
        needs_acceptance(&plan, stores.facts.config.on_possible_loss())
            && (plan.has_survivor() || self.awaited_in(&plan).is_empty())
    }

    /// The restored view, once the installed view awaits no further store, or this node
    /// `abandons` the awaited ones.
    pub(crate) fn next_view(
        &self,
        stores: VisibleStores<'_>,
        abandons: bool,
        random: u64,
    ) -> Option<View> {
        let Facts {
            me,
            view,
            planted,
            installed,
            ..
        } = stores.facts;
        if !view.waits() || stores.reading().next().is_some() {
            return None;
        }
        let plan = stores.plan_where(view.cluster, |id, it| view.contains(id) && is_in(view, it));
        let refuses = needs_acceptance(&plan, view.cluster_config.on_possible_loss);
        let waits = !self.awaited_in(&plan).is_empty() && !planted.has(Defect::FirstStoresRestore);
        let is_outdated = stores.plan_for(view.cluster).latest() > plan.latest();
        let is_accepted = self.is_accepted || abandons;
        if (waits || refuses || is_outdated) && !is_accepted {
            return None;
        }
        // With the present time, the desired view would change while it is proposed.
        let start = StartEpoch::new(&me.id, *installed, random, *planted);
        let lacks_store = !plan.missing().is_empty();
        let mut epoch = start.restored(plan.last_epoch(), lacks_store, view.epoch);
        if !view.has_level(3) {
            // An older member takes only the next epoch, or one after a loss.
            epoch = epoch.max(view.epoch.after_loss(random));
        }
        let mut next = plan.restore(view, epoch);
        if let Some(recovery) = next.recovery.as_mut().filter(|_| is_accepted) {
            recovery.outages.clear();
        }
        Some(next)
    }

    /// Returns the incarnations whose timeout has expired, and stops waiting for their stores.
    /// `are_all_there`: whether the view has as many members as can exist. `unmet` are the known
    /// nodes without a link that a bootstrap leader has to ask.
    pub(crate) fn abandon_overdue(
        &mut self,
        stores: VisibleStores<'_>,
        are_all_there: bool,
        unmet: Vec<NodeId>,
    ) -> Vec<NodeId> {
        let has_waited = |since: &mut Option<Millis>, waits: bool, limit: Option<Millis>| {
            let now = stores.facts.now;
            *since = since.or(Some(now)).filter(|_| waits);
            since
                .zip(limit)
                .is_some_and(|(since, limit)| now - since >= limit)
        };
        let Some(plan) = stores.are_needed().then(|| stores.plan()).flatten() else {
            let (waits, limit) = (stores.facts.view.waits(), self.limits.abandon_after);
            self.is_accepted |= has_waited(&mut self.needed_since, waits, limit);
            self.enough_since = None;
            return Vec::new();
        };
        let awaited = self.awaited_in(&plan);
        let may_run = |(incarnation, why): &&(NodeId, Absence)| {
            *why == Absence::NotThere
                && !are_all_there
                && !stores.contacts.is_excused(&incarnation.name)
        };
        let are_most_there = are_all_there || plan.has_majority();
        let has_enough =
            are_most_there && !plan.is_lossy() && awaited.iter().filter(may_run).count() <= 1;
        let mut incarnations: Vec<NodeId> = awaited
            .into_iter()
            .map(|(incarnation, _)| incarnation)
            .collect();
        let is_any_missing = !incarnations.is_empty() || !unmet.is_empty();
        let is_late = has_waited(
            &mut self.needed_since,
            are_most_there && is_any_missing,
            self.limits.abandon_after,
        );
        let others = unmet
            .into_iter()
            .filter(|_| is_late || plan.has_all_members());
        let others: Vec<NodeId> = others.collect();
        let waits = has_enough && incarnations.len() + others.len() > 0;
        if !has_waited(
            &mut self.enough_since,
            waits,
            Some(self.limits.for_one_store()),
        ) && !is_late
        {
            return Vec::new();
        }
        self.forget(incarnations.clone());
        incarnations.extend(others);
        incarnations
    }

    /// The incarnations whose stores a newcomer has under another name. They count as ended, unless
    /// this node still hears them.
    pub(crate) fn replaced(
        &mut self,
        stores: VisibleStores<'_>,
        health: &FailureDetector,
    ) -> Vec<NodeId> {
        let facts = stores.facts;
        let shown = stores.shown().filter(|(_, it, _)| it.role != Role::Member);
        let own = stores.own.filter(|_| facts.role != Role::Member);
        let own = own.map(|own| (&facts.me.id, own));
        let newcomers = shown.map(|(id, _, store)| (id, store)).chain(own);
        let newcomers: Vec<(&NodeId, &StoreInfo)> = newcomers.collect();
        let mut replaced = BTreeSet::new();
        for (id, store) in &newcomers {
            if self.holders.len() < LINKS_MAX {
                self.holders.insert((store.id, (*id).clone()));
            }
            let infos = newcomers.iter().map(|(_, it)| *it).chain(stores.own);
            let entries = infos.flat_map(|it| &it.manifest().entries);
            let entries = entries.map(|entry| (entry.store, &entry.incarnation));
            let members = facts.view.members.iter().map(|it| (it.store, &it.id));
            let holders = self
                .holders
                .iter()
                .map(|(id, incarnation)| (Some(*id), incarnation));
            let before = entries.chain(members).chain(holders);
            let before = before
                .filter(|(it, incarnation)| *it == Some(store.id) && incarnation.name != id.name);
            replaced.extend(before.map(|(_, incarnation)| incarnation.clone()));
        }
        let is_heard = |incarnation: &NodeId| match facts.view.contains(incarnation) {
            true => *incarnation == facts.me.id || health.heard_lately(facts, incarnation),
            false => facts.links.contains(incarnation),
        };
        replaced.retain(|incarnation| !is_heard(incarnation));
        replaced.into_iter().collect()
    }

    fn awaited_in(&self, plan: &RecoveryPlan<'_>) -> Vec<(NodeId, Absence)> {
        let is_forgotten = |incarnation: &NodeId| self.unawaited.contains(incarnation);
        let awaited = plan.awaited().into_iter();
        let mut awaited =
            Vec::from_iter(awaited.map(|(entry, why)| (entry.incarnation.clone(), why)));
        awaited.retain(|(incarnation, _)| !is_forgotten(incarnation));
        // The operator is not asked about outdated stores while a node is missing, since it may
        // bring all the data. To have forgotten another node is no answer: nothing may have been at
        // stake then.
        let outdated = plan.outdated();
        let mut incarnations = outdated
            .iter()
            .map(|(incarnation, _)| (*incarnation).clone());
        if outdated.is_empty()
            || awaited.iter().any(|(_, why)| *why == Absence::NotThere)
            || incarnations.any(|it| is_forgotten(&it))
        {
            return awaited;
        }
        awaited
            .retain(|(incarnation, _)| outdated.iter().all(|(it, _)| it.name != incarnation.name));
        awaited.extend(
            outdated
                .into_iter()
                .map(|(incarnation, why)| (incarnation.clone(), why)),
        );
        awaited
    }
}

/// The incarnations of `name` that a manifest records, or that present an outdated store.
pub(crate) fn incarnations_of(stores: VisibleStores<'_>, name: &NodeName) -> Vec<NodeId> {
    let plan = stores.plan();
    let entries = plan
        .iter()
        .flat_map(RecoveryPlan::entries)
        .map(|entry| &entry.incarnation);
    let outdated = plan
        .iter()
        .flat_map(RecoveryPlan::outdated)
        .map(|(incarnation, _)| incarnation);
    let incarnations = entries
        .chain(outdated)
        .filter(|incarnation| incarnation.name == *name);
    incarnations.cloned().collect()
}

/// Whether a cluster may restore from these stores only after the loss is accepted.
fn needs_acceptance(plan: &RecoveryPlan<'_>, policy: OnPossibleLoss) -> bool {
    plan.is_empty() || policy == OnPossibleLoss::Refuse && plan.is_lossy()
}

/// Whether the hello was sent in `view`. An earlier hello may be stale.
fn is_in(view: &View, hello: &Hello) -> bool {
    let theirs = hello.view.as_ref();
    theirs.is_some_and(|theirs| theirs.id() == view.id())
}
