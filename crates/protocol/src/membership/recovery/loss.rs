//! Detects and reports possible data loss when members vanish. If the cluster config requires it,
//! the node refuses to serve until an operator accepts the loss.
//!
//! Rule: **Possible loss** (views).
//!
//! If all members have disks, only the proposer of a view judges, and the view carries the report
//! until an operator accepts the loss. The data on the missing disks is not abandoned: the view
//! opens an outage, or waits for the stores. In any other cluster, each member reports what it has
//! seen itself. Reports survive a cold start in the manifests.
//!
//! [`Losses`] owns the hand-overs, the holders of copies, and the reports. It reads the facts, the
//! failure detector and the hellos.

use std::collections::BTreeSet;

use super::copies::CopyTracker;
use super::outages;
use crate::defect::Defect;
use crate::durability::Manifest;
use crate::membership::facts::Facts;
use crate::membership::interface::{CommandFailure, Effect, send};
use crate::membership::joining::hello::Hellos;
use crate::membership::liveness::failure_detector::FailureDetector;
use crate::membership::messages::Msg;
use crate::outage::ReportedLoss;
use crate::site::Site;
use crate::types::{Epoch, Member, NodeId, OnPossibleLoss};
use crate::view::{LOSSES_MAX, Restored, View};

/// The possible losses, and the state needed to detect the next one.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Losses {
    /// Members that sent a farewell after handing over. They do not count as lost.
    handed_over: BTreeSet<NodeId>,
    /// The subset that handed over in the installed view, and cast no vote for a view without this
    /// node.
    left_in_view: BTreeSet<NodeId>,
    copies: CopyTracker,
    reports: Vec<ReportedLoss>,
    /// The epoch of the last loss that an operator has to accept.
    refusing: Option<Epoch>,
    /// The epoch of the last loss that an operator has accepted.
    accepted: Option<Epoch>,
}

/// How a new view relates to the previous one, and which members it loses, as judged in the
/// previous view.
pub(crate) enum ViewTransition {
    /// This node leaves its single-node view for another cluster, and loses nothing.
    Joined,
    /// The view waits for stores, which will show whether anything is lost.
    Deferred,
    /// The view is restored from the stores.
    Restored(Restored),
    /// The view continues the previous one.
    Continued {
        /// The members that count as lost.
        vanished: Vec<Member>,
        /// Whether less than a majority continues.
        after_loss: bool,
    },
}

impl Losses {
    pub(crate) fn reports(&self) -> &[ReportedLoss] {
        &self.reports
    }

    /// The epoch of the loss for which this node refuses to serve.
    pub(crate) fn refusing(&self) -> Option<Epoch> {
        self.refusing
    }

    /// The members that will have vanished since the last complete barrier if `next` is installed,
    /// with their sites.
    pub(crate) fn vanished_in(
        &self,
        facts: &Facts,
        health: &FailureDetector,
        next: &View,
    ) -> Vec<(NodeId, Option<Site>)> {
        let mut copies = self.copies.clone();
        if let ViewTransition::Continued { vanished, .. } = self.transition_to(facts, health, next)
        {
            copies.vanish(&vanished, next);
        }
        copies.vanished_sites()
    }

    pub(crate) fn handed_over(&self) -> &BTreeSet<NodeId> {
        &self.handed_over
    }

    /// Records that a member has handed over, and has named `epoch` in its farewell. A leaver that
    /// could not hand over counts as lost, since the node with the only other copy may be lost too.
    pub(crate) fn on_hand_over(&mut self, facts: &Facts, from: &NodeId, epoch: Epoch) {
        self.handed_over.insert(from.clone());
        if epoch == facts.view.epoch || facts.planted.has(Defect::LeftInOtherView) {
            self.left_in_view.insert(from.clone());
        }
    }

    /// Records the hand-overs that another member knows of.
    pub(crate) fn learn_hand_overs(&mut self, view: &View, ids: Vec<NodeId>) {
        let members = ids.into_iter().filter(|id| view.contains(id));
        self.handed_over.extend(members);
    }

    pub(crate) fn on_synced(&mut self, view: &View) {
        self.copies.complete(view);
        if view.tracks_losses() {
            // The Paxos messages of the next vote carry this to the members that have not seen the
            // barrier complete.
            self.handed_over.extend(view.leaving.iter().cloned());
        }
    }

    /// The members of the installed `view` that are not in `next`, each with whether it went
    /// without notice and so may return.
    ///
    /// A leaver informs every linked node whether it leaves permanently. If this node missed that
    /// message, it does not expect the leaver back, and relies on the members that received it.
    pub(crate) fn departures<'a>(
        &self,
        view: &'a View,
        next: &View,
    ) -> impl Iterator<Item = (&'a NodeId, bool)> {
        let gave_notice = |id| view.leaving.contains(id) || self.handed_over.contains(id);
        let gone = view.ids().filter(|id| !next.contains(id));
        gone.map(move |id| (id, !gave_notice(id)))
    }

    /// Judges which members count as lost if the view `next` replaces the installed one.
    ///
    /// After the loss of a majority, the only exempt members are those that handed over and sent
    /// their farewell in the very view that this node was in. The others have such a leaver's data,
    /// and it has served nothing since. A farewell from a later view proves the opposite: the
    /// leaver continued without this node, and may have served.
    pub(crate) fn transition_to(
        &self,
        facts: &Facts,
        health: &FailureDetector,
        next: &View,
    ) -> ViewTransition {
        if next.cluster != facts.view.cluster {
            return ViewTransition::Joined;
        }
        match next.restored() {
            _ if next.waits() => return ViewTransition::Deferred,
            Some(restored) if facts.view.waits() => {
                return ViewTransition::Restored(restored.clone());
            }
            Some(_) | None => {}
        }
        let after_loss = next.epoch.is_after_loss(facts.view.epoch);
        let left_gracefully = |id: &NodeId| match after_loss {
            true => self.left_in_view.contains(id),
            false => self.left_gracefully(facts, health, id),
        };
        let gone = facts.view.members.iter().filter(|m| !next.contains(&m.id));
        let vanished = gone.filter(|m| !left_gracefully(&m.id)).cloned().collect();
        ViewTransition::Continued {
            vanished,
            after_loss,
        }
    }

    /// Amends a desired view so that it does not lose the data on the missing disks. A majority
    /// that can identify the affected keys opens an outage, unless the cluster config refuses
    /// losses. Any other view waits for the stores. The proposer decides this, since no request may
    /// run in between. `manifest` is the manifest of its own store.
    pub(crate) fn judge(
        &self,
        facts: &Facts,
        health: &FailureDetector,
        mut next: View,
        manifest: Option<&Manifest>,
    ) -> View {
        if next.tracks_losses() && !facts.view.tracks_losses() && !facts.view.waits() {
            next.recovery.iter_mut().for_each(|it| it.losses.clear());
            self.reports
                .iter()
                .for_each(|it| next.report_loss(it.clone()));
        }
        let has_any_store = next.members.iter().any(|member| member.store.is_some());
        let transition = has_any_store.then(|| self.transition_to(facts, health, &next));
        let Some(ViewTransition::Continued {
            vanished,
            after_loss,
        }) = transition
        else {
            return next;
        };
        let mut copies = self.copies.clone();
        copies.vanish(&vanished, &next);
        let after_loss = self.may_have_served(&next, &vanished, after_loss);
        if vanished.is_empty() || copies.all_survive(facts.config.backups(), &next) && !after_loss {
            return next;
        }
        let goes_on = facts.planted.has(Defect::SurvivorsGoOn);
        let refuses = facts.config.on_possible_loss() == OnPossibleLoss::Refuse;
        if !next.has_stores() || goes_on && !refuses {
            if next.tracks_losses() {
                next.report_loss((next.epoch, copies.vanished().cloned().collect()));
            }
            return next.after_loss();
        }
        let serves = !refuses && !after_loss && !copies.outnumber(&next);
        let known = copies.rankings().zip(manifest).filter(|_| serves);
        let outage = known.and_then(|((base, rankings), manifest)| {
            let first_only = facts.planted.has(Defect::FirstRankingOnly);
            let rankings = if first_only { &rankings[..1] } else { rankings };
            outages::open(&next, (base, rankings), copies.vanished(), manifest)
        });
        let Some(outage) = outage else {
            return next.waiting();
        };
        next.report_loss((next.epoch, copies.vanished().cloned().collect()));
        next.continue_outage(outage.since, Some(outage));
        next.after_loss()
    }

    /// Applies the transition to the newly installed view, and reports a possible loss.
    pub(crate) fn install(
        &mut self,
        facts: &Facts,
        transition: ViewTransition,
        out: &mut Vec<Effect>,
    ) {
        let view = &facts.view;
        let is_judged = view.tracks_losses();
        match transition {
            ViewTransition::Joined => self.copies.join(view, &facts.me.id),
            ViewTransition::Deferred => {}
            ViewTransition::Restored(restored) => {
                // Some actors have fewer copies if members are missing.
                self.copies.restore(view, &restored);
                if restored.is_lossy && !is_judged {
                    self.add_report(restored.epoch, restored.missing, out);
                }
            }
            ViewTransition::Continued {
                vanished,
                after_loss,
            } => {
                self.copies.vanish(&vanished, view);
                if !is_judged {
                    self.report(facts, &vanished, after_loss, out);
                }
            }
        }
        if is_judged && !view.waits() {
            self.reports.retain(|loss| view.losses().contains(loss));
            self.recall(view.losses(), out);
        }
        self.handed_over.retain(|id| view.contains(id));
        self.left_in_view.clear();
    }

    /// Reports the losses recorded in a view or a manifest, unless this node reports them already.
    pub(crate) fn recall(&mut self, recorded: &[ReportedLoss], out: &mut Vec<Effect>) {
        for loss in recorded {
            if !self.reports.contains(loss) {
                self.add_report(loss.0, loss.1.clone(), out);
            }
        }
    }

    /// Refuses to bootstrap a cluster if an operator has yet to accept the loss of the `former`
    /// one. Returns whether it refuses.
    pub(crate) fn refuse_bootstrap(&mut self, facts: &Facts, former: Option<Epoch>) -> bool {
        let refuses = facts.config.on_possible_loss() == OnPossibleLoss::Refuse
            && former > self.accepted
            && !facts.planted.has(Defect::LossUnreported);
        if refuses {
            self.refusing = former;
        }
        refuses
    }

    /// Stops refusing, since this node now follows a leader. The leader decides whether there is a
    /// loss to accept.
    pub(crate) fn on_follow(&mut self) {
        self.refusing = None;
    }

    /// Accepts the loss for which this node or a linked node refuses to serve, or else the last
    /// loss that this node reports.
    pub(crate) fn accept(
        &mut self,
        facts: &Facts,
        hellos: &Hellos,
        token: u64,
        out: &mut Vec<Effect>,
    ) {
        let theirs = hellos.iter().filter_map(|(_, g)| g.refuses);
        let reported = std::mem::take(&mut self.reports)
            .pop()
            .map(|(epoch, _)| epoch);
        let result = match self.refusing.into_iter().chain(theirs).max().or(reported) {
            Some(epoch) => {
                self.accept_until(facts, epoch, out);
                Ok(())
            }
            None => Err(CommandFailure::NoLoss),
        };
        out.push(Effect::Answer { token, result });
    }

    /// Accepts all losses up to `epoch`, here and on the linked nodes. A node that misses the
    /// message keeps refusing or reporting, and an operator can accept the loss on that node.
    pub(crate) fn accept_until(&mut self, facts: &Facts, epoch: Epoch, out: &mut Vec<Effect>) {
        self.on_accepted(epoch);
        let all = facts.links.ids();
        out.extend(all.map(|id| send(id, Msg::LossAccepted { epoch })));
    }

    /// Records that an operator has accepted all losses up to `epoch`.
    pub(crate) fn on_accepted(&mut self, epoch: Epoch) {
        self.reports.retain(|(since, _)| *since > epoch);
        if self.refusing.is_some_and(|since| since <= epoch) {
            self.refusing = None;
            self.accepted = self.accepted.max(Some(epoch));
        }
    }

    /// Carries the reports and the operator's acceptance over to the next incarnation.
    pub(crate) fn into_next_incarnation(self) -> Self {
        Self {
            reports: self.reports,
            accepted: self.accepted,
            ..Self::default()
        }
    }

    /// Whether `id`, which is not in the next view, left without losing data. A leaver that was
    /// alive until then had handed over: the proposer saw the barrier complete, although this node
    /// may learn of the view before it learns of the barrier.
    ///
    /// That is a heuristic: a leaver is also evicted if only other members suspect it. In a view
    /// that tracks losses only the proposer judges, so it must be certain.
    fn left_gracefully(&self, facts: &Facts, health: &FailureDetector, id: &NodeId) -> bool {
        let had_time = facts.synced || !facts.view.tracks_losses() && health.seems_alive(facts, id);
        self.handed_over.contains(id) || (facts.view.leaving.contains(id) && had_time)
    }

    /// Reports a possible loss in two cases: all holders of some copy may have vanished since the
    /// last complete barrier, or less than a majority continues, and the others may have served
    /// without it.
    fn report(
        &mut self,
        facts: &Facts,
        vanished: &[Member],
        after_loss: bool,
        out: &mut Vec<Effect>,
    ) {
        let view = &facts.view;
        let after_loss = self.may_have_served(view, vanished, after_loss);
        let refuses = facts.config.on_possible_loss() == OnPossibleLoss::Refuse;
        if vanished.is_empty()
            || self.copies.all_survive(facts.config.backups(), view) && !after_loss
        {
            return;
        }
        let unreported = after_loss && facts.planted.has(Defect::LossUnreported);
        if refuses && !unreported {
            self.refusing = Some(view.epoch);
        }
        self.add_report(view.epoch, self.copies.vanished().cloned().collect(), out);
    }

    /// Whether the `vanished` may have served without the members of `next`, which continue without
    /// a majority if `after_loss`.
    ///
    /// They can have served only if they were at least half of the members. Fewer would have needed
    /// a leaver's vote for a view without this node, and a leaver reports such a vote in its
    /// farewell: see `leave.rs`.
    fn may_have_served(&self, next: &View, vanished: &[Member], after_loss: bool) -> bool {
        let left_in_view = self.left_in_view.iter().filter(|id| !next.contains(id));
        let before = next.members.len() + vanished.len() + left_in_view.count();
        after_loss && 2 * vanished.len() >= before
    }

    fn add_report(&mut self, epoch: Epoch, nodes: Vec<NodeId>, out: &mut Vec<Effect>) {
        if self.reports.len() == LOSSES_MAX {
            self.reports.remove(0);
        }
        self.reports.push((epoch, nodes.clone()));
        out.push(Effect::PossibleLoss { epoch, nodes });
    }
}

#[cfg(test)]
mod tests {
    //! Tests when a possible loss is reported, refused and accepted.

    use crate::membership::tests::*;

    #[test]
    fn five_survive_two_losses_at_once_and_then_two_more_one_by_one() {
        let mut net = Net::cluster(5);
        net.power_off(0);
        net.power_off(1);
        net.until(5_000, "three of five", |net| net.serving(&[2, 3, 4]));
        assert!(
            !net.losses.is_empty(),
            "with one backup two losses at once are reported"
        );
        net.losses.clear();
        net.kill(2);
        net.until(3_000, "two of three", |net| net.serving(&[3, 4]));
        net.kill(3);
        net.run(5_000);
        assert_eq!(net.status(4), Status::Suspended, "a lone survivor stops");
        assert_eq!(net.sims[4].node.waiting_for(), [name(3)]);
        assert_eq!(net.losses, []);
    }

    /// Two nodes that stop without handing over may have been the owner and the keeper of one
    /// actor.
    #[test]
    fn a_second_farewell_without_a_hand_over_is_a_possible_loss() {
        for (gone, is_reported) in [(&[3][..], false), (&[3, 4][..], true)] {
            let mut net = Net::cluster(5);
            net.sync = false;
            for place in gone {
                net.input(*place, Input::Stop { for_good: false });
            }
            net.run(10);
            gone.iter().for_each(|place| net.kill(*place));
            let survivors: Vec<usize> = (0..5).filter(|place| !gone.contains(place)).collect();
            net.until(4_000, "they are voted out", |net| {
                survivors
                    .iter()
                    .all(|place| net.seen_by(*place) == survivors)
            });
            assert_eq!(!net.losses.is_empty(), is_reported, "{gone:?}");
        }
    }

    /// Five nodes that refuse losses, after two of them have vanished at once.
    fn refusing() -> Net {
        let mut net = five_that_refuse();
        net.power_off(3);
        net.power_off(4);
        net.until(8_000, "three of five", |net| {
            (0..3).all(|p| net.status(p) == Status::Refusing && net.sims[p].node.facts().synced)
        });
        net
    }

    #[test]
    fn whoever_refuses_a_loss_answers_nobody_until_it_is_accepted_anywhere() {
        let mut net = refusing();
        assert!((0..3).all(|p| net.sims[p].node.leased_until() == Millis(0)));
        // No newcomer is admitted, since it would not know of the loss.
        net.restart(3, 2);
        refuse(&mut net.sims[3]);
        net.run(5_000);
        assert_eq!(net.seen_by(0), [0, 1, 2]);
        net.input(1, Input::AcceptLoss { token: 5 });
        net.until(8_000, "they answer, and admit again", |net| {
            net.serving(&[0, 1, 2, 3])
        });
        assert_eq!(net.answers[&5], Ok(()));
        net.input(1, Input::AcceptLoss { token: 6 });
        assert_eq!(net.answers[&6], Err(CommandFailure::NoLoss));
    }

    #[test]
    fn who_left_well_is_no_loss_however_many_views_later_it_is_out() {
        let net = Net::cluster(5);
        let mut node = net.sims[0].node.clone();
        let ids: Vec<NodeId> = net
            .sims
            .iter()
            .map(|sim| sim.node.me().id.clone())
            .collect();
        let mut out = Vec::new();
        let mut hear = |from: &NodeId, msg| {
            let from = from.clone();
            node.handle(Millis(net.now), Input::Message { from, msg }, &mut out);
        };
        let view_is = |view: &View| Msg::ViewIs {
            view: view.clone(),
            asked: Epoch(0),
        };
        let leaving = net.sims[0].node.view().next(&[], None, &ids[3..]);
        hear(&ids[1], view_is(&leaving));
        for id in &ids[3..] {
            let farewell = Msg::Farewell {
                epoch: leaving.epoch,
                handed_over: true,
                for_good: false,
            };
            hear(id, farewell);
        }
        let third = leaving.next(&[], None, &ids[2..3]);
        hear(&ids[1], view_is(&third));
        let without = third.next(&ids[3..], None, &[]);
        hear(&ids[1], view_is(&without));
        assert_eq!(*node.view(), without);
        let is_loss = |effect: &Effect| matches!(effect, Effect::PossibleLoss { .. });
        assert!(!out.iter().any(is_loss), "{out:?}");
    }

    #[test]
    fn an_acceptance_of_an_earlier_loss_is_none() {
        let mut net = refusing();
        let (from, epoch) = (net.sims[1].node.me().id.clone(), Epoch(1));
        let msg = Msg::LossAccepted { epoch };
        net.input(0, Input::Message { from, msg });
        assert_eq!(net.status(0), Status::Refusing);
    }

    #[test]
    fn a_node_that_is_to_refuse_waits_for_its_operator_before_it_bootstraps_after_a_loss() {
        breaks(Defect::LossUnreported, |planted| {
            let mut a = Alone::listed(2, planted);
            a.node = a.node.clone().with_on_possible_loss(OnPossibleLoss::Refuse);
            a.node.recall(ViewId {
                epoch: Epoch(17),
                cluster: ClusterId(7),
            });
            let b = member(1, 1);
            a.meet(&b);
            a.send_hello(&b, Role::Following(a.node.me().id.clone()), a.invites());
            a.hear(
                &b,
                Msg::Join {
                    member: b.clone(),
                    met: Vec::new(),
                },
            );
            let refuses = a.node.status(a.now) == Status::Refusing && !a.has_bootstrapped();
            a.step(Input::AcceptLoss { token: 1 });
            assert!(a.has_bootstrapped());
            refuses
        });
    }

    #[test]
    fn whoever_follows_a_member_leaves_the_loss_to_it() {
        let mut a = Alone::listed(2, Planted::NONE);
        a.node.losses_mut().refusing = Some(Epoch(17));
        let b = member(1, 1);
        meet_member(&mut a, &b, 7, 18);
        a.now = a.now + Millis(5_000);
        a.step(Input::Tick);
        assert_eq!(a.node.facts().role, Role::Following(b.id));
        assert_eq!(a.node.status(a.now), Status::Joining);
    }

    /// Of the nodes a, b and c, first c leaves, in a view that is `later` epochs after b's. Then a
    /// crashes. Both restart and follow b. Returns whether b reports a loss.
    fn reports_a_loss(later: u64, planted: Planted) -> bool {
        let net = Net::cluster(3);
        let mut b = Alone::listed(0, planted);
        (b.node, b.now) = (net.sims[1].node.clone(), Millis(net.now));
        b.node.plant(planted);
        let farewell = Msg::Farewell {
            epoch: Epoch(b.node.view().epoch.0 + later),
            handed_over: true,
            for_good: false,
        };
        b.hear(&member(2, 1), farewell);
        b.step(Input::Died(member(0, 1).id));
        for place in [0, 2] {
            let (peer, refused) = (member(place, 1).id, true);
            b.step(Input::LinkDown { peer, refused });
            b.meet(&member(place, 2));
        }
        for place in [0, 2] {
            b.follow(&member(place, 2));
        }
        for _ in 0..20 {
            b.now = b.now + Millis(100);
            b.step(Input::Tick);
        }
        assert!(
            b.node
                .view()
                .ids()
                .all(|id| id.name == name(1) || id.incarnation == 2)
        );
        !b.node.possible_loss().is_empty()
    }

    #[test]
    fn a_crash_beside_a_proper_leave_is_the_loss_of_one() {
        assert!(!reports_a_loss(0, Planted::NONE));
    }

    #[test]
    fn whoever_left_after_a_view_without_this_node_may_have_served_there() {
        breaks(Defect::LeftInOtherView, |planted| {
            reports_a_loss(1, planted)
        });
    }

    #[test]
    fn of_three_one_leaves_and_one_is_killed_at_any_moment_and_nobody_reports_a_loss() {
        for gap in [0, 1, 2, 5, 20, 60, 200] {
            let mut net = Net::cluster(3);
            let (for_good, token) = (false, 9);
            net.input(2, Input::Leave { for_good, token });
            net.until(4_000, "the leave", |net| net.answer(9).is_some());
            net.run(gap);
            net.kill(0);
            net.run(500);
            for place in [2, 0] {
                net.start_again(place, &[], Planted::NONE);
            }
            net.until(12_000, "all are back", |net| net.serving(&[0, 1, 2]));
            assert_eq!(net.losses, [], "{gap} ms");
        }
    }
}
