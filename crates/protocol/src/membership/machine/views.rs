//! Runs a view change: the desired view, the proposer's turn, the vote, the gossip of the decision,
//! and the install.

use super::Members;
use crate::agreement;
use crate::defect::Defect;
use crate::lease::Lease;
use crate::membership::dead::DEAD_MAX;
use crate::membership::interface::Effect;
use crate::membership::joining::record;
use crate::membership::operator::leave;
use crate::membership::operator::restore::PendingRestore;
use crate::membership::recovery::loss::ViewTransition;
use crate::membership::validate;
use crate::membership::views::desired_view::{self, DesiredView, Needs, ViewPlanner};
use crate::membership::views::gossip::{self, GossipAction, Outvoted};
use crate::membership::views::vote::{Vote, Voter};
use crate::types::{Epoch, NodeId};
use crate::view::View;

impl Members {
    /// Proposes the desired view when it is this node's turn, and retries a proposal in progress.
    pub(super) fn drive_proposal(&mut self, out: &mut Vec<Effect>) {
        if self.disks.is_full_shutdown() {
            return;
        }
        let abandons = self.restore_mode.abandons(&self.facts, &self.hellos);
        let restored = self
            .restore
            .next_view(self.stores(), abandons, self.rng.seed());
        let (facts, health) = (&self.facts, &self.health);
        let joiner = self
            .admission
            .next_joiner(facts, health, self.refuses_loss());
        let needs_disks = joiner.is_some() || !facts.view.outages().is_empty();
        let have_all = needs_disks
            .then(|| self.disks.have_all(facts.now, &facts.view))
            .flatten();
        // Without a barrier there is no base view to wait for. The newcomer keeps its previous
        // store until there is one.
        let may_replace_store = have_all.is_some() || facts.needs_headroom();
        let joiner = joiner.filter(|it| it.store.is_none() || may_replace_store);
        let is_durable = facts.synced && have_all.is_some();
        let recovered = self
            .outages
            .next_view(facts, self.restore.limits(), is_durable);
        let of_restore = self.restore_mode.next_view(facts, &self.hellos);
        let steps_out = self.wants_to_step_out();
        let all_follow = self.bootstrap().all_follow();
        self.vote.let_survivors_decide(all_follow);
        let agreement = self.vote.agreement();
        let needs = Needs {
            joiner,
            restored,
            is_commanded: self.outages.has_commands() || of_restore.is_some(),
            recovered: recovered.or(of_restore),
            leaves: self.leave.is_some() && leave::wants_to_be_marked(facts) || steps_out,
            // The vote may be for their removal, which another view would only put off.
            keeps_leavers: self.step_out.is_draining(facts.now) && !agreement.voted(),
            has_voted: agreement.voted(),
            after_loss: all_follow
                .then(|| desired_view::epoch_after_loss(facts, &self.hellos, &self.rng)),
        };
        let desired = self.planner.choose(facts, health, &needs).map(|desired| {
            let mut view = self
                .losses
                .judge(facts, health, desired.view, self.manifest());
            if facts.synced {
                view.set_vanished(Vec::new());
            }
            if let Some(joiner) = joiner.filter(|it| view.contains(&it.id)) {
                // The view that evicts a member may admit its next incarnation, and its barrier may
                // lack memory, too.
                if !facts.planted.has(Defect::NewcomerUnwarned) {
                    view.set_vanished(self.losses.vanished_in(facts, health, &view));
                }
                view = self.admit(view, joiner);
                let has_no_records = |it: &_| self.has_no_records(it);
                let group = self
                    .admission
                    .group_beside(facts, health, joiner, has_no_records);
                view.members.extend(group.into_iter().cloned());
                view.members.sort();
            }
            self.restore_mode.begin_in(facts, &mut view);
            DesiredView { view, ..desired }
        });
        if let Some(next) = self
            .turn
            .next_move(facts, agreement, desired, &mut self.rng)
        {
            self.with_voter(out, |voter| voter.make(next));
        }
    }

    /// Handles a Paxos message from a member with the same view, and the deaths that it reports.
    pub(super) fn on_agree(
        &mut self,
        from: &NodeId,
        dead: Vec<NodeId>,
        handed_over: Vec<NodeId>,
        step: agreement::Msg,
        out: &mut Vec<Effect>,
    ) -> Result<(), String> {
        let epoch = self.facts.view.epoch;
        // Record the hand-overs before the deaths: a death may decide the view, and judging its
        // losses needs the hand-overs.
        self.losses.learn_hand_overs(&self.facts.view, handed_over);
        for id in dead.into_iter().take(DEAD_MAX) {
            self.mark_dead(id, out);
        }
        // A death may have completed this node's own proposal, and with it this epoch.
        if epoch == self.facts.view.epoch {
            validate::check_step(&step, &self.facts.view, &self.facts.me.id)?;
            self.turn.on_step(self.facts.now, &step);
            self.with_voter(out, |voter| voter.on_step(from, step));
        }
        Ok(())
    }

    /// Handles a view received from another node. `asked` is the epoch in which this node requested
    /// it, or 0.
    pub(super) fn on_view_is(
        &mut self,
        from: &NodeId,
        view: View,
        asked: Epoch,
        out: &mut Vec<Effect>,
    ) -> Result<(), String> {
        match gossip::judge(&self.facts, &view, asked)? {
            GossipAction::Ignore => {}
            GossipAction::Correct => out.push(self.facts.view_is(from, Epoch(0))),
            GossipAction::AskBack => out.push(self.facts.view_wanted(from)),
            GossipAction::Install => self.install(view, out),
            GossipAction::Evicted => self.on_evicted(&view, out),
        }
        Ok(())
    }

    /// Records that an incarnation is known dead. This may decide and install the next view.
    pub(super) fn mark_dead(&mut self, id: NodeId, out: &mut Vec<Effect>) {
        if self.facts.dead.add(id, &self.facts.me.id, &self.facts.view) {
            self.with_voter(out, |voter| voter.on_death());
            // A deferred Paxos message no longer has to wait for the lease promise to this member.
            self.with_voter(out, |voter| voter.retry_deferred());
        }
    }

    /// Runs the voter, and acts on the view that it decides. No other function creates a voter, so
    /// no decision is dropped.
    pub(super) fn with_voter(
        &mut self,
        out: &mut Vec<Effect>,
        act: impl FnOnce(&mut Voter) -> Option<View>,
    ) {
        let mut voter = Voter {
            vote: &mut self.vote,
            lease: &mut self.lease,
            facts: &self.facts,
            handed_over: self.losses.handed_over(),
            out,
        };
        let Some(view) = act(&mut voter) else { return };
        gossip::announce(&self.facts, &view, out);
        if view.contains(&self.facts.me.id) {
            self.install(view, out);
        } else if let Some(leave) = self.leave.take() {
            self.finish_leave(leave, out);
        } else {
            self.outvoted = Some(Outvoted::by(view));
        }
    }

    /// Installs `view` in the facts, in each rule, and in the driver.
    fn install(&mut self, view: View, out: &mut Vec<Effect>) {
        // These steps compare the old view with the new one.
        let same_cluster = view.cluster == self.facts.view.cluster;
        let transition = self.losses.transition_to(&self.facts, &self.health, &view);
        self.contacts.learn_view(self.facts.now, &view);
        for (id, may_come_back) in self.losses.departures(&self.facts.view, &view) {
            self.contacts.end_membership(id);
            // A leaver with a failed disk may have stepped out, and then sends no farewell.
            if may_come_back || self.disks.has_failed(id) {
                self.contacts.expect_back(id);
            }
        }

        self.facts.install(view, same_cluster);
        let facts = &self.facts;
        if !same_cluster {
            // Lease promises from another cluster do not apply here.
            self.lease = Lease::new(facts.me.id.clone());
            self.lease.plant(facts.planted);
        }
        self.lease.install(facts.now, &facts.view);
        self.health.install(facts, same_cluster);
        self.heartbeat.install();
        self.hellos.hear_all(facts.now);
        self.planner = ViewPlanner::default();
        self.restore_mode = PendingRestore::default();
        self.turn.install();
        self.vote = Vote::new(facts);
        self.outvoted = None;
        self.step_out
            .install(facts, &self.disks, self.leave.is_some());
        self.has_been_member |= facts.view.members.len() > 1;

        // Persist before anything is sent: this node's next process must know the members of this
        // view.
        record::remember(facts, &self.contacts, out);
        if let (ViewTransition::Restored(_), Some(store)) = (&transition, self.disks.store())
            && store.manifest().is_of(facts.view.cluster)
            && !facts.view.tracks_losses()
        {
            self.losses.recall(&store.manifest().losses, out);
        }
        self.install_disks(out);
        let facts = &self.facts;
        out.push(Effect::Install(facts.view.clone()));
        self.losses.install(facts, transition, out);
        self.outages.install(facts, out);
        self.forgets.answer_decided(&facts.view, out);
        self.admission.install(facts, out);
        self.pinger().ping_all(out);
        self.health.dial_missing(&self.facts, out);
    }
}
