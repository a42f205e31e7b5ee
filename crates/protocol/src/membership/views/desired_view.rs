//! Chooses the desired view: the next membership change that this node wants to propose.
//!
//! Rule: **Next view** (views).
//!
//! Changes in order of priority: evict failed members, drop leavers that have handed over, change
//! the cluster config, admit a joiner, restore from the stores, end a loss or an outage, mark this
//! node as leaving, and last, advance only the epoch.
//!
//! [`ViewPlanner`] owns the state that this choice needs within one view. It reads the facts, the
//! failure detector, and the [`Needs`] of the other rules.

use crate::membership::cluster_config;
use crate::membership::facts::Facts;
use crate::membership::joining::hello::Hellos;
use crate::membership::liveness::failure_detector::FailureDetector;
use crate::membership::rng::Rng;
use crate::types::{Epoch, Member, Millis, NodeId, OnPossibleLoss};
use crate::view::View;

/// A view that this node would propose.
pub(crate) struct DesiredView {
    pub(crate) view: View,
    /// How many other members have their turn before this node.
    pub(crate) rank: usize,
}

/// What the other rules need from the next view.
pub(crate) struct Needs<'a> {
    /// The node to admit.
    pub(crate) joiner: Option<&'a Member>,
    /// Whether this node wants to be marked as leaving.
    pub(crate) leaves: bool,
    /// Whether the leavers stay, although they may have handed over.
    pub(crate) keeps_leavers: bool,
    /// Whether this node has voted. Without a decision it can neither pong nor serve, so it forces
    /// one.
    pub(crate) has_voted: bool,
    /// The [`epoch_after_loss`], if all known nodes follow this node, so that it may continue
    /// without a majority.
    pub(crate) after_loss: Option<Epoch>,
    /// The restored view, once the installed view awaits no further store.
    pub(crate) restored: Option<View>,
    /// The view in which a loss, an outage or restore mode changes.
    pub(crate) recovered: Option<View>,
    /// Whether an operator's command on this node asks for `recovered`, so that no other member
    /// will propose it.
    pub(crate) is_commanded: bool,
}

/// The events in the installed view that affect the choice of the next one.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct ViewPlanner {
    /// Whether a shard of this node wants a new epoch, even with the same members.
    renews: bool,
    /// When this node last heard too few members for a quorum.
    last_without_quorum: Option<Millis>,
}

impl ViewPlanner {
    /// Records that a shard wants a view after `epoch`.
    pub(crate) fn renew(&mut self, facts: &Facts, epoch: Epoch) {
        self.renews |= epoch == facts.view.epoch;
    }

    /// The most urgent change, if the members that hear each other are a quorum and can decide it.
    /// Otherwise the desired view continues without a majority, once all known nodes follow this
    /// node.
    pub(crate) fn choose(
        &mut self,
        facts: &Facts,
        health: &FailureDetector,
        needs: &Needs,
    ) -> Option<DesiredView> {
        let view = &facts.view;
        if !facts.is_quorum(view.ids().filter(|id| health.seems_alive(facts, id))) {
            self.last_without_quorum = Some(facts.now);
        }
        let stay = health.survivors(facts);
        let rank = stay.iter().position(|id| *id == facts.me.id)?;
        let in_turn = |view| Some(DesiredView { view, rank });
        let at_once = |view| Some(DesiredView { view, rank: 0 });
        if !facts.is_quorum(stay.iter()) {
            let epoch = needs.after_loss?;
            let survivors = view.next(facts.dead.ids(), None, &[]);
            return in_turn(View { epoch, ..survivors });
        }
        let out: Vec<NodeId> = view
            .ids()
            .filter(|id| !stay.contains(id))
            .cloned()
            .collect();
        if !out.is_empty() {
            in_turn(self.eviction(facts, &out, needs.joiner)?)
        } else if facts.synced && !view.leaving.is_empty() && !needs.keeps_leavers {
            in_turn(view.next(&view.leaving, None, &[]))
        } else if let Some(next) = cluster_config::next_view(view, facts.synced) {
            in_turn(next)
        } else if needs.joiner.is_some() {
            at_once(view.next(&[], needs.joiner, &[]))
        } else if needs.restored.is_some() {
            in_turn(needs.restored.clone()?)
        } else if let Some(view) = needs.recovered.clone() {
            let rank = if needs.is_commanded { 0 } else { rank };
            Some(DesiredView { view, rank })
        } else if needs.leaves {
            at_once(view.next(&[], None, std::slice::from_ref(&facts.me.id)))
        } else if needs.has_voted || self.renews && facts.synced {
            in_turn(view.next(&[], None, &[]))
        } else {
            None
        }
    }

    /// The view without `out`, unless it is too early to evict. The view also admits `joiner` if
    /// that is the next incarnation of a dead member.
    fn eviction(&self, facts: &Facts, out: &[NodeId], joiner: Option<&Member>) -> Option<View> {
        // After a partition the links return one by one, so a member that is not linked yet may
        // well be alive.
        let is_recent = |last| facts.now - last < facts.timings().suspicion;
        let is_reconnecting = self.last_without_quorum.is_some_and(is_recent);
        if is_reconnecting && !out.iter().all(|id| facts.dead.contains(id)) {
            return None;
        }
        let mut dead = out.iter().filter(|id| facts.dead.contains(id));
        let joiner = joiner.filter(|joiner| dead.any(|id| id.name == joiner.id.name));
        // If this turns out to be a loss that an operator must accept, a newcomer would not know of
        // it, and would answer clients. It would also clear its store before the other disks have
        // the data of its previous incarnation.
        let may_join = facts.config.on_possible_loss() == OnPossibleLoss::Continue
            && joiner.is_none_or(|joiner| joiner.store.is_none())
            && !facts.view.waits()
            && !facts.needs_headroom()
            && !facts.view.tracks_losses();
        Some(facts.view.next(out, joiner.filter(|_| may_join), &[]))
    }
}

/// The epoch in which the survivors continue without a majority. It is later than any that the dead
/// can have decided.
pub(crate) fn epoch_after_loss(facts: &Facts, hellos: &Hellos, rng: &Rng) -> Epoch {
    let heard = hellos.iter().filter_map(|(_, hello)| hello.latest);
    let ours = heard.filter(|latest| latest.cluster == facts.view.cluster);
    let latest = ours.fold(facts.view.epoch, |epoch, view_id| epoch.max(view_id.epoch));
    latest.after_loss(rng.seed())
}

#[cfg(test)]
mod tests {
    //! Tests the choice of the desired view.

    use crate::membership::tests::*;

    #[test]
    fn an_even_split_suspends_both_sides_and_heals_without_eviction() {
        let mut net = Net::cluster(4);
        let epoch = net.sims[0].node.view().epoch;
        net.isolate(&[0, 1], &[2, 3]);
        net.run(10_000);
        assert!((0..4).all(|p| net.status(p) == Status::Suspended));
        net.partitions.clear();
        net.until(3_000, "four again", |net| net.serving(&[0, 1, 2, 3]));
        assert_eq!(net.sims[0].node.view().epoch, epoch);
    }

    /// A lost node restarts and asks to join before the others have evicted its previous
    /// incarnation.
    #[test]
    fn nobody_is_admitted_with_a_view_that_may_bring_a_loss_to_accept() {
        let mut node = five_that_refuse().sims[0].node.clone();
        let back = member(3, 2);
        asks_to_join(&mut node, &back, &back);
        for lost in [3, 4] {
            step(&mut node, Input::Died(member(lost, 1).id));
            let next = node
                .vote()
                .agreement()
                .desired()
                .expect("it proposes the next view");
            assert!(!next.contains(&back.id), "it would not know of the loss");
        }
    }
}
