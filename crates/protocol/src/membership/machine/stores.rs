//! Drives the durability rules, and carries out the cold start decisions of `cold_start.rs`.

use super::Members;
use crate::durability::{self, Absence, Manifest, ShutdownMode, StoreInfo, StoreLastWrite};
use crate::membership::interface::{Effect, StoreWait, send};
use crate::membership::joining::admission::twin_of;
use crate::membership::messages::{Msg, Role};
use crate::membership::recovery::{cold_start, outages};
use crate::restore_mode::RestoreModeCommand;
use crate::types::{Member, NodeId, NodeName};
use crate::view::View;

impl Members {
    /// The nodes that this node waits for because of a store, and why.
    pub fn waits(&self) -> Vec<(NodeName, StoreWait)> {
        let (facts, stores) = (&self.facts, self.stores());
        let twins = stores.twins().filter(|_| facts.view.members.len() == 1);
        let mut waits = Vec::from_iter(twins.map(|id| (id.name.clone(), StoreWait::HasSameStore)));
        if let Role::Following(leader) = &facts.role {
            let view = self.hellos.of(leader).and_then(|it| it.view.as_ref());
            let twin = view.and_then(|view| twin_of(&facts.me, view));
            let twin = twin.filter(|twin| facts.links.contains(&twin.id));
            return match twin {
                Some(twin) => vec![(twin.id.name.clone(), StoreWait::HasSameStore)],
                None => waits,
            };
        }
        let wait = |(incarnation, why): (NodeId, Absence)| {
            // A member that is still reading its store may have shown nothing yet, or only what it
            // had before it joined.
            let reads =
                facts.view.waits() && stores.reading().any(|id| id.name == incarnation.name);
            let wait = match why {
                _ if reads && facts.links.has_name(&incarnation.name) => StoreWait::Reads,
                _ if stores.is_foreign(&incarnation.name) => StoreWait::IsForeign,
                why => StoreWait::Absent(why),
            };
            (incarnation.name, wait)
        };
        waits.extend(self.awaited().into_iter().map(wait));
        if waits.is_empty() && facts.view.waits() {
            waits.extend(
                stores
                    .reading()
                    .map(|id| (id.name.clone(), StoreWait::Reads)),
            );
        }
        waits.sort_by(|a, b| a.0.cmp(&b.0));
        waits.dedup_by(|later, first| later.0 == first.0);
        waits
    }

    /// The stores from which older states may return if the wait for stores ends now.
    pub fn old_stores(&self) -> Vec<(StoreLastWrite, NodeId)> {
        let stores = self.stores();
        let plan = stores.are_needed().then(|| stores.plan()).flatten();
        plan.map_or_else(Vec::new, |plan| plan.old_stores())
    }

    /// Whether the [waits](Self::waits) for absent stores will time out, within a minute.
    pub fn waits_run_out(&self) -> bool {
        self.restore.runs_out()
    }

    /// The manifest for the next checkpoint. None unless this incarnation is writing checkpoints.
    pub fn manifest(&self) -> Option<&Manifest> {
        self.disks
            .store()
            .filter(|it| it.has_memory)
            .map(StoreInfo::manifest)
    }

    /// Runs the durability rules, and pings the members that need an update at once.
    pub(super) fn drive_disks(&mut self, out: &mut Vec<Effect>) {
        self.disks.record_losses(self.losses.reports());
        let mut effects = Vec::new();
        let to_notify = self
            .disks
            .drive(self.facts.now, &self.facts.view, &mut effects);
        for id in to_notify
            .iter()
            .filter(|id| self.facts.links.contains(id))
            .collect::<Vec<_>>()
        {
            self.pinger().ping(id, out);
        }
        self.update_has_records();
        // No farewell is sent in a full shutdown: the others would treat it as a loss, and start
        // moving copies.
        if effects.contains(&durability::Effect::End(ShutdownMode::Together)) {
            self.stopped = true;
            self.serving.stop(out);
        }
        out.extend(effects.into_iter().map(Effect::Disk));
    }

    /// Whether this node should be marked as leaving, because its disk has failed.
    pub(super) fn wants_to_step_out(&self) -> bool {
        let facts = &self.facts;
        self.disks.is_failed()
            && self.leave.is_none()
            && self.health.is_all_healthy(facts)
            && self
                .step_out
                .wants_to_be_marked(facts, &self.disk_progress(facts.now))
    }

    /// Passes the newly installed view to the durability rules.
    pub(super) fn install_disks(&mut self, out: &mut Vec<Effect>) {
        let (facts, mut effects) = (&self.facts, Vec::new());
        self.disks
            .install(facts.now, &facts.me.id, &facts.view, &mut effects);
        self.restore.install(&facts.view, self.disks.store());
        out.extend(effects.into_iter().map(Effect::Disk));
    }

    /// Stops waiting for the incarnations whose stores other nodes now have, and for those whose
    /// timeout has expired.
    pub(super) fn end_waits(&mut self, out: &mut Vec<Effect>) {
        let mut restore = std::mem::take(&mut self.restore);
        let replaced = restore.replaced(self.stores(), &self.health);
        let members = self.facts.view.members.len();
        let are_all_there =
            self.bootstrap_state.is_by_number() && members >= self.bootstrap_state.begin_with();
        let abandoned = restore.abandon_overdue(self.stores(), are_all_there, self.unmet());
        self.restore = restore;
        let abandoned = abandoned
            .iter()
            .filter_map(|incarnation| self.silent_incarnation_of(&incarnation.name));
        self.vouch_for(abandoned.chain(replaced).collect(), out);
    }

    /// Takes a command about restore mode: see `operator/restore.rs`.
    pub(super) fn on_restore(&mut self, command: RestoreModeCommand, out: &mut Vec<Effect>) {
        self.restore_mode.set(&self.facts, command);
        if command != RestoreModeCommand::Recover {
            return;
        }
        if let Role::Following(leader) = &self.facts.role {
            return out.push(send(leader, Msg::Recover));
        }
        // Without disks, each member refuses by itself.
        if let Some(epoch) = self.losses.refusing()
            && self.facts.view.is_restoring()
        {
            self.losses.accept_until(&self.facts, epoch, out);
        }
        self.vouch_for(self.silent_awaited(), out);
    }

    /// The incarnations that this node waits for, and does not hear.
    fn silent_awaited(&self) -> Vec<NodeId> {
        let facts = &self.facts;
        let looks = facts.role == Role::Looking;
        // A node that has just started, or sees no store of a cluster, may yet meet the survivors.
        let has_listened = facts.now - facts.joined >= facts.timings().suspicion;
        if looks && !(has_listened && self.stores().are_needed() && self.stores().plan().is_some())
        {
            return Vec::new();
        }
        let bootstrap = self.bootstrap();
        let awaited = self.awaited();
        let unmet = bootstrap
            .to_ask()
            .filter(|_| looks || bootstrap.is_led_by_me());
        let names = awaited.iter().map(|(id, _)| &id.name).chain(unmet);
        let mut silent = Vec::from_iter(names.filter_map(|name| self.silent_incarnation_of(name)));
        // A quorum evicts its silent members, which needs nobody to vouch.
        silent.retain(|id| !facts.view.contains(id));
        let is_heard = |id: &&NodeId| {
            **id == facts.me.id || self.health.heard_lately(facts, id) && !facts.dead.contains(id)
        };
        if !facts.is_quorum(facts.view.ids().filter(is_heard)) {
            silent.extend(facts.view.ids().filter(|id| !is_heard(id)).cloned());
        }
        silent
    }

    /// Counts these incarnations as dead, and stops waiting for their names.
    fn vouch_for(&mut self, incarnations: Vec<NodeId>, out: &mut Vec<Effect>) {
        for incarnation in incarnations {
            for id in self
                .contacts
                .other_names_of(&incarnation)
                .iter()
                .chain([&incarnation])
            {
                self.contacts.forget(id);
            }
            if self.facts.view.contains(&incarnation) {
                self.mark_dead(incarnation, out);
            }
        }
    }

    /// Splits the names of a `forget` into the incarnations whose stores are no longer awaited, and
    /// the names that are declared dead. A node that runs without its store is not dead.
    pub(super) fn split_forget(&self, names: &[NodeName]) -> (Vec<NodeId>, Vec<NodeName>) {
        let (stores, facts) = (self.stores(), &self.facts);
        let awaited = self.awaited();
        let is_only_awaited = |name: &&NodeName| {
            let runs = facts.links.has_name(name) || **name == facts.me.id.name;
            let is_known = self.contacts.last_incarnation(name).is_some();
            awaited
                .iter()
                .any(|(incarnation, _)| incarnation.name == **name)
                && (runs || !is_known)
        };
        let incarnations = names
            .iter()
            .flat_map(|it| cold_start::incarnations_of(stores, it));
        let dead = names.iter().filter(|name| !is_only_awaited(name));
        (incarnations.collect(), dead.cloned().collect())
    }

    /// Adapts the view that admits `joiner` to the contents of its store.
    pub(super) fn admit(&self, mut view: View, joiner: &Member) -> View {
        let shown = self
            .hellos
            .of(&joiner.id)
            .and_then(|it| it.store.as_deref());
        if view.waits() || outages::is_missed(&view, joiner, shown) {
            return view.waiting();
        }
        let Some(store) = shown.filter(|it| it.summary.has_records) else {
            return view;
        };
        if view.tracks_losses() && store.manifest().is_ahead_of(&view) {
            view.report_loss((view.epoch, vec![joiner.id.clone()]));
        }
        view
    }

    /// Whether a joiner has no store, or has shown an empty one.
    pub(super) fn has_no_records(&self, joiner: &Member) -> bool {
        let shown = self
            .hellos
            .of(&joiner.id)
            .and_then(|it| it.store.as_deref());
        joiner.store.is_none() || shown.is_some_and(|it| !it.summary.has_records)
    }

    /// Records in the facts which cluster's records the store has.
    pub(super) fn update_has_records(&mut self) {
        let found = self.disks.store().map(|store| &store.summary);
        let found = found.filter(|found| found.has_records);
        self.facts.has_records_of = found.and_then(|found| Some(found.manifest.view_id()?.cluster));
    }

    /// The incarnations whose stores the whole cluster waits for, or else some of its keys.
    fn awaited(&self) -> Vec<(NodeId, Absence)> {
        let mut awaited = self.restore.awaited(self.stores());
        if !self.facts.view.waits() {
            awaited.extend(outages::awaited(&self.facts.view));
        }
        awaited
    }

    /// The known nodes without a link that this node would have to ask before it bootstraps a
    /// cluster.
    fn unmet(&self) -> Vec<NodeId> {
        if self.facts.role != Role::Looking {
            return Vec::new();
        }
        let bootstrap = self.bootstrap();
        let names = bootstrap.to_ask();
        names
            .filter_map(|name| self.silent_incarnation_of(name))
            .collect()
    }

    /// The last known incarnation of `name`, unless this node hears a node of that name.
    fn silent_incarnation_of(&self, name: &NodeName) -> Option<NodeId> {
        let facts = &self.facts;
        let member = facts.view.named(name).map(|member| &member.id);
        let is_heard = facts.links.has_name(name)
            || *name == facts.me.id.name
            || member.is_some_and(|id| self.health.heard_lately(facts, id));
        let last = member.max(self.contacts.last_incarnation(name));
        last.filter(|_| !is_heard).cloned()
    }
}
