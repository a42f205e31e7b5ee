//! The member's side of a join: the queue of candidates, and why a candidate is refused or has to
//! wait.
//!
//! A candidate waits until it is linked to every member that this node hears. If a member could not
//! reach the newcomer, one of the two would be evicted again, and the whole cluster would pause. A
//! member that this node does not hear is not waited for, since it is about to be evicted. The same
//! rule keeps out a node that was evicted for a broken link, until the link is back. This node
//! gossips the candidate to the members that the candidate has not met, and they dial it:
//! connections may work in that direction only.
//!
//! The rule also keeps incompatible releases out of one view, even if a member of a release between
//! them admits the newcomer: such nodes never link.
//!
//! A cluster admits one node per view, since the rules for losses and disks assume that all other
//! members have their copies. A new cluster has no actors yet: its only member has never served. So
//! its first view change admits a whole group. Otherwise n nodes would need n view changes, each
//! with messages between all members.
//!
//! Rule: **Admission** (bootstrap).
//!
//! [`Admission`] owns the queue. It reads the facts, the failure detector and the contacts.

use std::collections::BTreeSet;

use super::discovery::Contacts;
use crate::defect::{Defect, Planted};
use crate::membership::facts::Facts;
use crate::membership::interface::{Effect, send};
use crate::membership::liveness::failure_detector::FailureDetector;
use crate::membership::messages::{JoinRefusal, Msg, Role};
use crate::membership::validate::{LINKS_MAX, VIEW_MAX};
use crate::types::{Epoch, Member, Millis, NodeId, NodeName};
use crate::view::View;

/// The capacity of the join queue. Further joiners are not queued, and retry.
const QUEUE_MAX: usize = 64;

/// The timeout, in heartbeats, after which a candidate that has not retried is dropped from the
/// queue.
const QUEUE_HEARTBEATS: u64 = 5;

/// The nodes that have asked this node to admit them, one incarnation per name.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Admission {
    queue: Vec<JoinCandidate>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct JoinCandidate {
    member: Member,
    /// The nodes that it is linked to.
    met: Vec<NodeId>,
    asked: Millis,
}

impl Admission {
    /// Queues or refuses a join request. The joiner is linked to the nodes in `met`.
    pub(crate) fn on_join(
        &mut self,
        facts: &Facts,
        health: &FailureDetector,
        contacts: &Contacts,
        member: Member,
        mut met: Vec<NodeId>,
        out: &mut Vec<Effect>,
    ) {
        let id = &member.id;
        if facts.view.contains(id) {
            return out.push(facts.view_is(id, Epoch(0))); // the joiner missed the decision
        }
        if let Some(refusal) = refusal(facts, health, contacts, &member) {
            return out.push(send(id, Msg::Refused(refusal)));
        }
        let is_other = |c: &JoinCandidate| c.member.id.name != id.name;
        self.queue.retain(|c| is_other(c) || c.member.id > *id);
        if self.queue.len() < QUEUE_MAX && self.queue.iter().all(is_other) {
            // No correct node has more links, so this drops none of a valid request.
            met.truncate(LINKS_MAX);
            let asked = facts.now;
            self.queue.push(JoinCandidate { member, met, asked });
        }
    }

    pub(crate) fn on_link_down(&mut self, peer: &NodeId) {
        self.queue.retain(|c| c.member.id != *peer);
    }

    /// Drops the candidates that have stopped retrying.
    pub(crate) fn drop_silent(&mut self, facts: &Facts) {
        let timeout = facts.heartbeats(QUEUE_HEARTBEATS);
        self.queue.retain(|c| facts.now - c.asked < timeout);
    }

    /// Sends the newly installed view to the candidates that it admits. A joiner can learn of it
    /// only from a node that it is linked to.
    pub(crate) fn install(&mut self, facts: &Facts, out: &mut Vec<Effect>) {
        let is_admitted = |c: &mut JoinCandidate| facts.view.contains(&c.member.id);
        let admitted = self.queue.extract_if(.., is_admitted);
        out.extend(admitted.map(|c| facts.view_is(&c.member.id, Epoch(0))));
    }

    /// The joiner to admit next: one per view, and only when all copies of the view are in place. A
    /// sole active member cannot make copies, so it does not wait for them. Nor do members that
    /// lack the memory for them.
    pub(crate) fn next_joiner(
        &self,
        facts: &Facts,
        health: &FailureDetector,
        refuses_loss: bool,
    ) -> Option<&Member> {
        let settled = facts.synced || facts.view.active().count() <= 1 || facts.view.waits();
        // A newcomer would not know of a loss that an operator has yet to accept, and would answer
        // clients.
        if !(settled || facts.needs_headroom())
            || refuses_loss
            || facts.role != Role::Member
            || facts.view.members.len() >= VIEW_MAX
        {
            return None;
        }
        // A node without a store has no part in the recovery from stores, so it waits for its end.
        let is_welcome = |c: &&JoinCandidate| {
            c.member.store.is_some() || !facts.view.waits() && facts.view.outages().is_empty()
        };
        let mut welcome = self.queue.iter().filter(is_welcome);
        let next = welcome.find(|c| c.is_admissible(facts, health));
        next.map(|c| &c.member)
    }

    /// The candidates that a new cluster admits together with `first`. All of them are linked to
    /// each other, and `has_no_records` holds for each.
    pub(crate) fn group_beside(
        &self,
        facts: &Facts,
        health: &FailureDetector,
        first: &Member,
        has_no_records: impl Fn(&Member) -> bool,
    ) -> Vec<&Member> {
        let (view, planted) = (&facts.view, facts.planted);
        let has_never_served =
            view.epoch == Epoch(1) && view.cluster_config.backups > 0 && !view.waits();
        let may_join =
            |c: &&JoinCandidate| has_no_records(&c.member) && c.is_admissible(facts, health);
        let candidates = || self.queue.iter().filter(may_join);
        let first = (has_never_served || planted.has(Defect::GroupJoinsLater))
            .then(|| candidates().find(|c| c.member.id == first.id));
        let Some(first) = first.flatten() else {
            return Vec::new();
        };
        let mut group = vec![first];
        for next in candidates() {
            if group.iter().all(|c| c.fits_beside(next, planted)) && group.len() + 1 < VIEW_MAX {
                group.push(next);
            }
        }
        group[1..].iter().map(|c| &c.member).collect()
    }

    /// Whether there is a candidate that all members can reach, and whose name is free.
    pub(crate) fn has_admissible(&self, facts: &Facts, health: &FailureDetector) -> bool {
        self.queue.iter().any(|c| c.is_admissible(facts, health))
    }

    /// The names of the members that the candidate `joiner` has not met.
    pub(crate) fn unmet_by(
        &self,
        facts: &Facts,
        health: &FailureDetector,
        joiner: &NodeId,
    ) -> Vec<NodeName> {
        let candidate = self.queue.iter().find(|c| c.member.id == *joiner);
        let unmet = candidate.into_iter().flat_map(|c| c.unmet(facts, health));
        unmet.map(|id| id.name.clone()).collect()
    }

    /// Each candidate with each member that it has not met.
    pub(crate) fn missing_links<'a>(
        &'a self,
        facts: &'a Facts,
        health: &'a FailureDetector,
    ) -> impl Iterator<Item = (&'a Member, &'a Member)> {
        self.queue.iter().flat_map(move |c| {
            let unmet = c.unmet(facts, health);
            unmet.filter_map(|id| Some((&c.member, facts.view.named(&id.name)?)))
        })
    }

    /// The members that must learn of a candidate, so that they dial it.
    pub(crate) fn unmet<'a>(
        &self,
        facts: &'a Facts,
        health: &FailureDetector,
    ) -> BTreeSet<&'a NodeId> {
        let waiting = self.queue.iter();
        waiting.flat_map(|c| c.unmet(facts, health)).collect()
    }
}

impl JoinCandidate {
    fn is_admissible(&self, facts: &Facts, health: &FailureDetector) -> bool {
        let joiner = &self.member;
        let free = facts
            .view
            .named(&joiner.id.name)
            .is_none_or(|old| facts.dead.contains(&old.id));
        // A cold start could not distinguish two members with copies of the same store.
        let free = free && twin_of(joiner, &facts.view).is_none();
        let reached = self.unmet(facts, health).next().is_none();
        free && facts.links.contains(&joiner.id)
            && (reached || facts.planted.has(Defect::UnmetAdmitted))
    }

    /// Whether two candidates are different nodes with different stores, and linked to each other.
    fn fits_beside(&self, other: &Self, planted: Planted) -> bool {
        let (ours, theirs) = (&self.member, &other.member);
        let are_linked = self.met.contains(&theirs.id) || other.met.contains(&ours.id);
        ours.id != theirs.id
            && (ours.store.is_none() || ours.store != theirs.store)
            && (are_linked || planted.has(Defect::UnmetAdmitted))
    }

    /// The members that this node hears, and that are not linked to the candidate.
    fn unmet<'a>(
        &self,
        facts: &'a Facts,
        health: &FailureDetector,
    ) -> impl Iterator<Item = &'a NodeId> {
        let others = facts.view.ids().filter(|id| **id != facts.me.id);
        others.filter(|id| health.seems_alive(facts, id) && !self.met.contains(id))
    }
}

/// The member with a different name that has the same store as `joiner`.
pub(crate) fn twin_of<'a>(joiner: &Member, view: &'a View) -> Option<&'a Member> {
    let is_twin = |it: &&Member| it.store == joiner.store && it.id.name != joiner.id.name;
    joiner.store.and(view.members.iter().find(is_twin))
}

fn refusal(
    facts: &Facts,
    health: &FailureDetector,
    contacts: &Contacts,
    joiner: &Member,
) -> Option<JoinRefusal> {
    let name = &joiner.id.name;
    let living = |m: &&Member| health.seems_alive(facts, &m.id);
    let old = facts.view.named(name);
    if old
        .filter(living)
        .is_some_and(|old| old.addr != joiner.addr)
    {
        return Some(JoinRefusal::NameInUse);
    }
    let in_view = old.map(|m| m.id.incarnation);
    let known = in_view.max(contacts.last_over(name))?;
    let over = joiner.id.incarnation <= known && !facts.planted.has(Defect::Readmit);
    over.then_some(JoinRefusal::Evicted { known })
}

#[cfg(test)]
mod tests {
    //! Tests whom a member admits, and that a newcomer never pauses the cluster, whichever members
    //! it can reach.

    use crate::membership::tests::*;

    #[test]
    fn nobody_joins_before_the_copies_of_the_last_view_are_in_place() {
        let mut net = Net::cluster(2);
        net.sims.push(Net::boot(member(2, 1)));
        net.sims.push(Net::boot(member(3, 1)));
        net.sync = false;
        net.connect(2, 0, 7);
        net.connect(3, 1, 8);
        net.run(3_000);
        assert_eq!(net.sims[0].node.view().members.len(), 3);
        net.sync = true;
        net.until(3_000, "four", |net| net.serving(&[0, 1, 2, 3]));
    }

    #[test]
    fn a_new_cluster_admits_all_its_nodes_in_one_view() {
        let (mut net, all) = (listed(12), Vec::from_iter(0..12));
        net.until(4_000, "one cluster", |net| net.serving(&all));
        assert_eq!(net.sims[0].node.view().epoch, Epoch(2));
    }

    #[test]
    fn a_large_cluster_forms_and_evicts_both_a_dead_member_and_one_end_of_a_broken_link() {
        let (mut net, all) = (listed(20), Vec::from_iter(0..20));
        net.until(4_000, "one cluster", |net| net.serving(&all));
        net.power_off(19);
        net.isolate(&[17], &[18]);
        net.until(8_000, "18 members", |net| net.serving(&all[..18]));
    }

    #[test]
    fn a_group_has_no_two_nodes_without_a_link() {
        breaks(Defect::UnmetAdmitted, |planted| {
            let mut net = listed(4);
            net.sims.iter_mut().for_each(|sim| sim.node.plant(planted));
            net.isolate(&[2], &[3]);
            net.until(4_000, "a cluster", |net| net.seen_by(0).len() > 1);
            net.seen_by(0).len() == 3
        });
    }

    #[test]
    fn a_cluster_that_has_served_admits_no_group() {
        breaks(Defect::GroupJoinsLater, |planted| {
            let mut net = listed(2);
            net.sims.iter_mut().for_each(|sim| sim.node.plant(planted));
            net.until(4_000, "two", |net| net.serving(&[0, 1]));
            let mut node = net.sims[0].node.clone();
            node.facts_mut().synced = false;
            let joiners = [2, 3].map(|place| member(place, 1));
            let met = [1, 2, 3].map(|place| member(place, 1).id);
            for member in joiners.clone() {
                let (from, met) = (member.id.clone(), met.clone());
                step(&mut node, Input::LinkUp(member.clone()));
                let msg = Msg::Join {
                    member,
                    met: met.into(),
                };
                step(&mut node, Input::Message { from, msg });
            }
            let facts = node.facts_mut().clone();
            let health = super::FailureDetector::new(&facts);
            node.admission()
                .group_beside(&facts, &health, &joiners[0], |_| true)
                .is_empty()
        });
    }

    #[test]
    fn a_living_name_is_not_given_twice() {
        let mut net = Net::cluster(2);
        let mut impostor = member(1, 50);
        impostor.addr = "h:2".into();
        net.sims.push(Net::boot(impostor));
        net.connect(2, 0, 6);
        net.run(300);
        assert_eq!(net.answer(6), Some(Err(CommandFailure::NameInUse)));
        assert!(net.serving(&[0, 1]));
    }

    #[test]
    fn who_was_evicted_admits_nobody_before_it_is_back() {
        let net = Net::cluster(3);
        let mut node = net.sims[2].node.clone();
        let (from, now) = (member(1, 1).id, Millis(net.now));
        let without = node.view().next(&[member(2, 1).id], None, &[]);
        let stranger = member(3, 1);
        let mut out = Vec::new();
        for input in [
            Input::Message {
                from,
                msg: Msg::ViewIs {
                    view: without,
                    asked: node.view().epoch,
                },
            },
            Input::LinkUp(stranger.clone()),
            Input::Message {
                from: stranger.id.clone(),
                msg: Msg::Join {
                    member: stranger,
                    met: Vec::new(),
                },
            },
        ] {
            node.handle(now, input, &mut out);
        }
        assert!(out.contains(&Effect::Rejoin(member(2, 2))));
        assert_eq!(
            (node.view().members.len(), node.status(now)),
            (1, Status::Joining)
        );
    }

    #[test]
    fn nobody_asks_for_another_node() {
        let mut node = Net::cluster(2).sims[0].node.clone();
        let out = asks_to_join(&mut node, &member(3, 1), &member(4, 1));
        assert!(
            out.iter().any(|e| matches!(e, Effect::Refused { .. })),
            "{out:?}"
        );
        assert_eq!(node.admission().queue, []);
    }

    #[test]
    fn joiners_wait_side_by_side_each_in_its_latest_incarnation() {
        let mut node = Net::cluster(2).sims[0].node.clone();
        node.facts_mut().synced = false;
        for joiner in [member(2, 1), member(3, 2), member(2, 2), member(3, 1)] {
            asks_to_join(&mut node, &joiner, &joiner);
        }
        let queue: Vec<&Member> = node.admission().queue.iter().map(|c| &c.member).collect();
        assert_eq!(queue, [&member(3, 2), &member(2, 2)]);
    }

    #[test]
    fn a_member_that_asks_again_is_shown_the_view() {
        let mut node = Net::cluster(2).sims[0].node.clone();
        let out = asks_to_join(&mut node, &member(1, 1), &member(1, 1));
        let shown = send(&member(1, 1).id, shows(node.view()));
        assert!(out.contains(&shown), "{out:?}");
    }

    #[test]
    fn a_restarted_node_is_admitted_only_when_its_last_incarnation_is_known_dead() {
        let mut node = Net::cluster(3).sims[0].node.clone();
        let peer = member(2, 2);
        asks_to_join(&mut node, &peer, &peer);
        assert_eq!(node.next_joiner(), None);
        let called = name(2);
        step(
            &mut node,
            Input::Answered {
                called,
                peer: peer.clone(),
            },
        );
        assert_eq!(node.next_joiner(), Some(&peer));
    }

    /// A cluster of two that is replicating to a third node, while a fourth waits in the first
    /// node's join queue.
    fn with_a_joiner_that_waits() -> Net {
        let mut net = Net::cluster(2);
        net.sims.push(Net::boot(member(2, 1)));
        net.sims.push(Net::boot(member(3, 1)));
        net.sync = false;
        net.connect(2, 0, 7);
        net.run(1_000);
        net.connect(3, 0, 8);
        net.run(500);
        net
    }

    #[test]
    fn a_joiner_that_has_fallen_silent_is_not_admitted() {
        let mut net = with_a_joiner_that_waits();
        assert_eq!(net.sims[0].node.admission().queue.len(), 1);
        net.sims[3].stopped = true;
        net.run(1_500);
        net.sync = true;
        net.run(1_000);
        assert_eq!(net.seen_by(0), [0, 1, 2]);
    }

    #[test]
    fn an_evicted_incarnation_is_not_admitted_again() {
        let mut node = Net::cluster(3).sims[0].node.clone();
        let gone = member(2, 1);
        let (from, msg) = (
            member(1, 1).id,
            shows(&node.view().next(std::slice::from_ref(&gone.id), None, &[])),
        );
        step(&mut node, Input::Message { from, msg });
        assert_eq!(node.view().members.len(), 2);
        let out = asks_to_join(&mut node, &gone, &gone);
        let refused = Msg::Refused(JoinRefusal::Evicted { known: 1 });
        assert!(out.contains(&send(&gone.id, refused)), "{out:?}");
    }

    #[test]
    fn a_dead_node_may_come_back_at_another_address() {
        let mut node = Net::cluster(3).sims[0].node.clone();
        step(&mut node, Input::Died(member(2, 1).id));
        let peer = Member {
            addr: "h:4".into(),
            ..member(2, 2)
        };
        asks_to_join(&mut node, &peer, &peer);
        assert_eq!(node.admission().queue.len(), 1);
    }

    #[test]
    fn a_joiner_that_waits_for_long_stays_in_the_queue() {
        let mut net = with_a_joiner_that_waits();
        for _ in 0..3_000 {
            net.step();
            assert_eq!(net.sims[0].node.admission().queue.len(), 1);
        }
    }

    #[test]
    fn a_newcomer_that_a_member_cannot_reach_stays_outside_and_stops_nobody() {
        breaks(Defect::UnmetAdmitted, |planted| {
            let mut net = three_and_one();
            net.sims.iter_mut().for_each(|sim| sim.node.plant(planted));
            net.isolate(&[2], &[3]);
            net.connect(3, 0, 7);
            for _ in 0..9_000 {
                net.step();
                if !net.serving(&[0, 1, 2]) {
                    return false;
                }
            }
            assert_eq!(net.status(3), Status::Joining);
            assert_eq!(net.sims[3].node.waiting_for(), [name(2)], "it knows why");
            assert_eq!(
                net.answer(7),
                Some(Err(CommandFailure::Waits(vec![name(2)])))
            );
            net.partitions.clear();
            net.until(6_000, "it joins when the link exists", |net| {
                net.serving(&[0, 1, 2, 3])
            });
            true
        });
    }

    #[test]
    fn a_newcomer_joins_if_only_the_members_can_dial_it() {
        let mut net = three_and_one();
        net.undialled.extend([(3, 1), (3, 2)]);
        net.connect(3, 0, 7);
        net.until(4_000, "four", |net| net.serving(&[0, 1, 2, 3]));
    }

    #[test]
    fn a_member_that_is_dead_and_not_voted_out_yet_does_not_keep_a_newcomer_away() {
        let mut net = three_and_one();
        net.power_off(2);
        net.connect(3, 0, 7);
        net.until(6_000, "the newcomer replaces it", |net| {
            net.serving(&[0, 1, 3])
        });
        let has_both = |it: &View| it.named(&name(2)).is_some() && it.named(&name(3)).is_some();
        assert!(!net.decided.values().any(has_both));
    }

    #[test]
    fn a_node_voted_out_for_a_broken_link_comes_back_when_the_link_exists() {
        let mut net = Net::cluster(4);
        net.isolate(&[2], &[3]);
        net.unlink(2, 3, false);
        net.until(6_000, "one of the two goes", |net| net.serving(&[0, 1, 2]));
        for _ in 0..30_000 {
            net.step();
            assert!(net.serving(&[0, 1, 2]), "at {}", net.now);
        }
        net.partitions.clear();
        net.until(12_000, "it is back", |net| net.serving(&[0, 1, 2, 3]));
    }

    /// A cluster whose nodes complete no further barrier.
    fn without_barriers(nodes: usize, planted: Planted) -> Net {
        let mut net = Net::new(nodes);
        net.sims.iter_mut().for_each(|sim| sim.node.plant(planted));
        for place in 1..nodes {
            net.connect(place, 0, place as u64);
            net.until(4_000, "it joins", |net| {
                net.serving(&Vec::from_iter(0..=place))
            });
        }
        net.sync = false;
        net
    }

    /// A cluster of three loses its third node, and lacks the memory to replace its copies. A
    /// fourth node asks to join.
    fn degraded(planted: Planted) -> Net {
        let mut net = without_barriers(3, planted);
        net.sims.push(Net::boot(member(3, 1)));
        net.kill(2);
        net.until(4_000, "it is evicted", |net| net.seen_by(0) == [0, 1]);
        net.connect(3, 0, 7);
        net.run(5_000);
        assert_eq!(net.seen_by(0), [0, 1], "nobody lacks memory yet");
        let epoch = net.sims[0].node.view().epoch;
        net.input(0, Input::OutOfMemory(epoch));
        net.run(3_000);
        net
    }

    #[test]
    fn a_newcomer_to_a_degraded_cluster_reports_the_next_loss() {
        breaks(Defect::NewcomerUnwarned, |planted| {
            let mut net = degraded(planted);
            assert_eq!(net.seen_by(3), [0, 1, 3]);
            net.kill(1);
            net.until(4_000, "it is evicted", |net| net.seen_by(3) == [0, 3]);
            net.losses.iter().any(|(place, ..)| *place == 3)
        });
    }

    #[test]
    fn a_node_that_replaces_its_last_incarnation_hears_of_that_loss_before_anybody_lacks_memory() {
        let mut net = without_barriers(2, Planted::NONE);
        net.kill(1);
        net.run(3_000);
        net.restart(1, 2);
        net.until(4_000, "both again", |net| net.seen_by(1) == [0, 1]);
        assert_eq!(
            net.sims[1].node.view().vanished(),
            [(member(1, 1).id, None)]
        );
    }
}
