//! The lifecycle of one incarnation: it sends hellos, joins or bootstraps a cluster, and finally
//! leaves or begins the next incarnation.

use super::{Evicted, Members};
use crate::defect::Defect;
use crate::durability::StartEpoch;
use crate::membership::facts::Facts;
use crate::membership::interface::{CommandFailure, Effect};
use crate::membership::joining::bootstrap::BootstrapState;
use crate::membership::joining::foreign::Clusters;
use crate::membership::joining::join;
use crate::membership::joining::record;
use crate::membership::joining::{disk_choice, hello};
use crate::membership::messages::{Hello, Role};
use crate::membership::operator::forget;
use crate::membership::operator::leave::{self, LeaveConditions, PendingLeave};
use crate::membership::validate;
use crate::types::{ClusterId, Epoch, Millis, NodeId};
use crate::view::View;

/// The timeout for the last checkpoint of an evicted node.
const LAST_CHECKPOINT_TIMEOUT: Millis = Millis(1_000);

impl Members {
    /// Decides whether this node follows a leader, starts over or bootstraps a cluster, and sends
    /// the resulting hello.
    pub(super) fn drive_entry(&mut self, out: &mut Vec<Effect>) {
        // A node that seemed foreign may have turned out not to be.
        if self.facts.role != Role::Member || self.bootstrap().is_led_by_me() {
            for id in self.foreign_peers.ids().clone() {
                self.classify(&id);
            }
        }
        self.follow(out);
        if self.stopped {
            return;
        }
        if let Role::Following(leader) = &self.facts.role
            && self.entry.is_hopeless(&self.facts, &self.hellos, leader)
        {
            match self.facts.planted.has(Defect::OldIncarnationLooks) {
                true => self.facts.role = Role::Looking,
                false => self.begin_next_incarnation(0, out),
            }
        }
        let asked = self.bootstrap().to_invite();
        self.bootstrap_state.invite(asked, self.facts.planted);
        self.try_bootstrap(out);
        self.send_hellos(out);
        self.connects
            .answer_decided(&self.facts, &mut self.contacts, &self.hellos, out);
    }

    pub(super) fn on_hello(
        &mut self,
        from: &NodeId,
        hello: Hello,
        out: &mut Vec<Effect>,
    ) -> Result<(), String> {
        if self.hellos.is_outdated(from, &hello) {
            return Ok(());
        }
        validate::check_hello(&hello)?;
        if let Some(forgotten) = forget::own_forgotten_incarnation(&self.facts, &hello) {
            self.begin_next_incarnation(forgotten, out);
            return Ok(());
        }
        let view = hello.view.clone();
        if let Some(bootstrapped) = &view
            && self.clusters().moves_with(from, bootstrapped)
        {
            self.contacts.learn_view(self.facts.now, bootstrapped);
            record::remember(&self.facts, &self.contacts, out);
        }
        let gone = forget::vouched_for(&self.facts, &self.health, &hello);
        let unawaited = hello.unawaited.clone();
        self.hellos.insert(from, hello);
        self.classify(from);
        if !self.foreign_peers.ids().contains(from) {
            self.restore.forget(unawaited);
            gone.into_iter().for_each(|id| self.mark_dead(id, out));
        }
        view.map_or(Ok(()), |view| self.on_view_is(from, view, Epoch(0), out))
    }

    pub(super) fn on_name_in_use(&mut self, from: &NodeId, out: &mut Vec<Effect>) {
        self.connects.on_name_in_use(&from.name, out);
        if self.facts.follows(from) {
            self.begin_next_incarnation(0, out);
            self.entry.on_name_in_use(&self.facts);
        }
    }

    pub(super) fn on_stale(&mut self, known: u64, out: &mut Vec<Effect>) {
        if join::is_stale(&self.facts, known) {
            self.begin_next_incarnation(known, out);
        }
    }

    /// Ends this incarnation after its eviction. A leaver has reached its goal. Any other node
    /// begins a new incarnation and looks for its peers.
    pub(super) fn on_evicted(&mut self, view: &View, out: &mut Vec<Effect>) {
        if let Some(leave) = self.leave.take() {
            return self.finish_leave(leave, out);
        }
        if self.evicted.is_some() {
            return;
        }
        let (view, until) = (view.clone(), self.facts.now + LAST_CHECKPOINT_TIMEOUT);
        match self.disks.flush() {
            Some(checkpoint) => {
                self.evicted = Some(Evicted {
                    view,
                    checkpoint,
                    until,
                })
            }
            None => self.start_over(&view, out),
        }
    }

    /// Begins the next incarnation of an evicted node, once its last checkpoint is on disk or has
    /// timed out.
    pub(super) fn drive_eviction(&mut self, out: &mut Vec<Effect>) {
        let is_over =
            |it: &mut Evicted| self.disks.has_written(it.checkpoint) || self.facts.now >= it.until;
        if let Some(evicted) = self.evicted.take_if(is_over) {
            self.start_over(&evicted.view, out);
        }
    }

    /// Probes the disk of a node that steps out. Begins its next incarnation if its handover does
    /// not end.
    pub(super) fn drive_step_out(&mut self, out: &mut Vec<Effect>) {
        if self.step_out.begin_probe(self.facts.now) {
            self.disks.on_probe(self.facts.now);
            out.push(Effect::ProbeDisk);
        }
        self.step_out.record_barrier(&self.facts);
        if self.step_out.abandons_handover(&self.facts)
            && self.leave.is_none()
            && self.health.is_all_healthy(&self.facts)
        {
            // The others treat this incarnation as dead when they meet the next one.
            self.serving.stop(out);
            self.begin_next_incarnation(0, out);
        }
    }

    fn start_over(&mut self, view: &View, out: &mut Vec<Effect>) {
        self.contacts.learn_view(self.facts.now, view);
        self.entry.on_evicted(&self.facts);
        let namesake = view.named(&self.facts.me.id.name);
        self.begin_next_incarnation(namesake.map_or(0, |m| m.id.incarnation), out);
    }

    /// Finishes a leave that needs no further view change, or cannot get one.
    pub(super) fn drive_leave(&mut self, out: &mut Vec<Effect>) {
        if self.leave.is_none() {
            return;
        }
        let (facts, refuses) = (&self.facts, self.refuses_loss());
        let joiner = self.admission.next_joiner(facts, &self.health, refuses);
        let conditions = LeaveConditions {
            leased_until: self.serving.until(),
            has_joiner: joiner.is_some(),
            expects_others: self.bootstrap_state.is_by_number()
                || self.bootstrap().to_ask().next().is_some(),
        };
        if let Some(leave) = self.leave.take_if(|leave| leave.poll(facts, &conditions)) {
            self.finish_leave(leave, out);
        }
    }

    pub(super) fn finish_leave(&mut self, leave: PendingLeave, out: &mut Vec<Effect>) {
        self.forgets.abandon(out);
        self.outages.abandon(out);
        self.connects.abandon(out);
        self.stop(self.facts.synced, leave.is_for_good(), out);
        out.push(leave.answer(Ok(())));
        out.push(Effect::Left);
    }

    /// Ends this incarnation without beginning another.
    pub(super) fn stop(&mut self, handed_over: bool, for_good: bool, out: &mut Vec<Effect>) {
        self.stopped = true;
        // After the farewell the others treat this incarnation as dead, so it must stop serving
        // first.
        self.serving.stop(out);
        let accepted = self.vote.agreement().accepted();
        leave::say_farewell(&self.facts, accepted, handed_over, for_good, out);
    }

    /// This node's hello. The serial is assigned when it is sent.
    pub(super) fn hello(&self) -> Hello {
        let (facts, contacts) = (&self.facts, &self.contacts);
        let is_needed = facts.role != Role::Member || facts.view.waits();
        let store = self.disks.store().filter(|_| is_needed);
        Hello {
            serial: 0,
            role: facts.role.clone(),
            view: (facts.role == Role::Member).then(|| facts.view.clone()),
            latest: contacts.latest(),
            leads: self.bootstrap().is_led_by_me(),
            invites: self.bootstrap_state.number().unwrap_or(0),
            seen: self.hellos.invitations(),
            known: contacts.known().cloned().collect(),
            forgotten: contacts.forgotten().collect(),
            wants: self.clusters().wanted().cloned().collect(),
            refuses: self.losses.refusing(),
            listed: Some(contacts.listed(&facts.me.id.name).cloned().collect()),
            store: store.map(|store| Box::new(store.clone())),
            unawaited: self.restore.unawaited(),
        }
    }

    fn send_hellos(&mut self, out: &mut Vec<Effect>) {
        let unmet = self.admission.unmet(&self.facts, &self.health);
        let audience = hello::audience(&self.facts, &self.health, &unmet);
        if !audience.is_empty() {
            self.hellos.send(self.hello(), &audience, out);
        }
    }

    /// Learns from the hello of `from`, or marks the sender as foreign.
    fn classify(&mut self, from: &NodeId) {
        let (contacts, connects) = (&mut self.contacts, self.connects.waiting());
        self.foreign_peers
            .classify(from, &self.facts, contacts, &self.hellos, connects);
    }

    /// Asks a leader to admit this node, if there is one to follow.
    fn follow(&mut self, out: &mut Vec<Effect>) {
        let clusters = Clusters {
            facts: &self.facts,
            contacts: &self.contacts,
            hellos: &self.hellos,
            connects: self.connects.waiting(),
        };
        let Some(leader) = self.entry.choose_leader(clusters) else {
            return;
        };
        if let Some(hello) = self.hellos.of(&leader) {
            if self.step_out.stays_out(&self.facts, hello) {
                return;
            }
            let mismatch = disk_choice::mismatch(&self.facts.me, &leader, hello);
            if let Some(mismatch) = mismatch.filter(|_| !self.has_been_member) {
                self.stop(false, false, out);
                return out.push(Effect::DiskMismatch(mismatch));
            }
        }
        // Persist before sending the join: if this process ends at once, the next one must know
        // which node was asked.
        record::remember(&self.facts, &self.contacts, out);
        out.push(join::join(&self.facts, &leader));
        self.losses.on_follow();
        self.facts.role = Role::Following(leader);
    }

    /// Bootstraps a cluster if all known nodes follow this node.
    fn try_bootstrap(&mut self, out: &mut Vec<Effect>) {
        let (facts, bootstrap) = (&self.facts, self.bootstrap());
        let ready =
            facts.role == Role::Looking && bootstrap.all_follow() && bootstrap.has_listened();
        if !ready || !self.admission.has_admissible(facts, &self.health) {
            return;
        }
        let latest = join::former_cluster(facts, &self.contacts, &self.hellos);
        let former = latest.map(|latest| latest.epoch);
        let has_stores = latest.is_some_and(|it| !self.stores().plan_for(it.cluster).is_empty());
        if !has_stores && self.losses.refuse_bootstrap(facts, former) {
            return;
        }
        let mut view = join::bootstrap_view(facts, latest, &mut self.rng);
        self.facts.role = Role::Member;
        if has_stores {
            // The stores record the views, so the epoch need not skip as many as after a loss.
            let facts = &self.facts;
            let start = StartEpoch::new(&facts.me.id, facts.now, self.rng.seed(), facts.planted);
            view.epoch = start.after(former.unwrap_or_default());
            // The waiting view has the restore mode of the stores.
            let restore = self.stores().plan_for(view.cluster).latest_restore();
            let restore = restore.filter(|restore| !restore.fences(view.epoch));
            self.facts.view = view.waiting();
            self.facts.view.record_restore(restore);
            self.install_disks(out);
        } else {
            if former.is_some() {
                view.record_emptied(view.epoch);
            }
            self.facts.view = view;
            out.push(Effect::Bootstrapped { former });
        }
    }

    /// Begins a new incarnation above `known`, in a view of its own. The driver drops the
    /// connections and the state.
    fn begin_next_incarnation(&mut self, known: u64, out: &mut Vec<Effect>) {
        self.forgets.abandon(out);
        self.outages.abandon(out);
        if let Some(leave) = self.leave.take() {
            out.push(leave.answer(Err(CommandFailure::Overtaken)));
        }
        let mut effects = Vec::new();
        let disks = self.disks.next_incarnation(&mut effects);
        out.extend(effects.into_iter().map(Effect::Disk));
        let old = &self.facts;
        let me = join::next_identity(old, known);
        let facts = Facts {
            now: old.now,
            joined: old.joined,
            has_records_of: old.has_records_of,
            planted: old.planted,
            ..Facts::new(me, ClusterId(self.rng.next_u64()), old.config.started())
        };
        // Only the fields named here outlive an incarnation.
        *self = Self {
            heartbeat: self.heartbeat.next_incarnation(),
            losses: std::mem::take(&mut self.losses).into_next_incarnation(),
            contacts: std::mem::take(&mut self.contacts).into_next_incarnation(facts.now),
            bootstrap_state: BootstrapState::new(self.bootstrap_state.begin_with()),
            entry: self.entry.next_incarnation(),
            connects: std::mem::take(&mut self.connects),
            disks,
            restore: std::mem::take(&mut self.restore),
            step_out: std::mem::take(&mut self.step_out),
            has_been_member: self.has_been_member,
            ..Self::alone(facts, self.rng.next_seed())
        };
        out.push(Effect::Rejoin(self.facts.me.clone()));
        record::remember(&self.facts, &self.contacts, out);
        self.contacts.dial(&self.facts, out);
    }
}
