//! The incarnations that have certainly ended. They never vote again, and no vote waits for their
//! leases.
//!
//! Rule: **Known dead** (views).
//!
//! Silence and broken links do not prove a death. A member is known dead if a later incarnation
//! answers at its address, it has sent a farewell, its guardian has witnessed its end, an operator
//! vouches for its end (`forget.rs`), it has lost the lock on its membership record (`record.rs`),
//! or another member knows one of these things.
//!
//! [`Dead`] owns the list. It reads the view and the links.

use super::links::LinkedPeers;
use crate::types::{Member, NodeId};
use crate::view::View;

/// The most deaths that a node remembers. Beyond that, it evicts the oldest entry that is not a
/// member of the view.
pub(super) const DEAD_MAX: usize = 256;

/// The dead, in the order in which this node learnt of them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Dead(Vec<NodeId>);

impl Dead {
    /// Records a death, and returns whether it is new. The node `me` ignores reports of its own
    /// death.
    pub(super) fn add(&mut self, id: NodeId, me: &NodeId, view: &View) -> bool {
        if id == *me || self.contains(&id) {
            return false;
        }
        self.0.push(id);
        if self.0.len() > DEAD_MAX
            && let Some(first) = self.0.iter().position(|id| !view.contains(id))
        {
            self.0.remove(first);
        }
        true
    }

    pub(super) fn contains(&self, id: &NodeId) -> bool {
        self.0.contains(id)
    }

    pub(super) fn ids(&self) -> &[NodeId] {
        &self.0
    }

    /// The members that are not yet proven dead although a later incarnation is linked. The later
    /// incarnation may claim any address, so this node has to check who answers at the member's
    /// address.
    pub(super) fn unproven(&self, view: &View, links: &LinkedPeers) -> Vec<Member> {
        let is_replaced = |member: &&Member| {
            let mut incarnations = links.incarnations_of(&member.id.name);
            !self.contains(&member.id) && incarnations.any(|linked| *linked > member.id)
        };
        view.members.iter().filter(is_replaced).cloned().collect()
    }
}

/// The member whose process is gone because `peer`, a later incarnation of its name, has answered
/// at its address.
pub(super) fn replaced_by(peer: &NodeId, view: &View) -> Option<NodeId> {
    let old = &view.named(&peer.name)?.id;
    (old < peer).then(|| old.clone())
}

#[cfg(test)]
mod tests {
    //! Tests what proves a member dead, and that nobody waits for the dead.

    use crate::membership::cluster_config::EffectiveConfig;
    use crate::membership::tests::*;

    #[test]
    fn a_witnessed_death_need_not_be_waited_for() {
        for gone in 0..3 {
            let survivors: Vec<usize> = (0..3).filter(|p| *p != gone).collect();
            // The guardian may reach only one of the two survivors. That node informs the other.
            for notified in [&survivors[..], &survivors[..1], &survivors[1..]] {
                let mut net = Net::cluster(3);
                net.power_off(gone);
                witness(&mut net, gone, notified);
                let ms = net.until(3_000, "an eviction", |net| net.serving(&survivors));
                assert!(ms < 500, "{ms}");
            }
        }
    }

    #[test]
    fn after_a_witnessed_death_the_survivor_of_two_goes_on_with_any_node() {
        let mut net = Net::new(3);
        net.connect(1, 0, 1);
        net.until(4_000, "two", |net| net.serving(&[0, 1]));
        net.power_off(0);
        witness(&mut net, 0, &[1]);
        net.until(500, "the survivor is alone", |net| {
            net.status(1) == Status::Alone
        });
        net.connect(2, 1, 2);
        net.until(4_000, "two again", |net| net.serving(&[1, 2]));
        assert_eq!(net.losses, []);
    }

    #[test]
    fn a_death_of_an_earlier_incarnation_is_no_death() {
        let mut net = Net::cluster(3);
        for place in 0..2 {
            net.input(place, Input::Died(member(2, 0).id));
        }
        net.run(3_000);
        assert!(net.serving(&[0, 1, 2]));
    }

    #[test]
    fn the_survivor_of_two_goes_on_with_the_restarted_other() {
        for gone in 0..2 {
            let mut net = Net::cluster(2);
            net.kill(gone);
            net.run(3_000);
            assert_eq!(net.status(1 - gone), Status::Suspended);
            net.restart(gone, 2);
            net.until(2_000, "both again", |net| net.serving(&[0, 1]));
            assert_eq!(
                net.sims[1 - gone].node.view().epoch,
                net.sims[gone].node.view().epoch
            );
            assert!(
                net.sims[gone].node.view().cluster == net.sims[1 - gone].installed[0].cluster,
                "the same line"
            );
        }
    }

    #[test]
    fn a_restarted_member_is_replaced_at_once() {
        let mut net = Net::cluster(3);
        net.power_off(1);
        net.restart(1, 2);
        net.until(2_500, "three again", |net| {
            net.serving(&[0, 1, 2]) && net.sims[0].node.view().contains(&member(1, 2).id)
        });
    }

    #[test]
    fn a_member_that_restarts_at_once_costs_the_others_no_more_than_a_promise() {
        for (moment, pause) in (0..10).map(|n| (23 * n, 11 * n)) {
            let mut net = Net::cluster(4);
            for sim in &mut net.sims {
                let timings = Timings {
                    suspicion: Millis(60_000),
                    ..Timings::default()
                };
                sim.node.facts_mut().config = EffectiveConfig::new(timings, CONFIG);
            }
            net.run(moment);
            net.kill(1);
            net.run(pause);
            net.restart(1, 2);
            net.until(4_000, "four again", |net| net.serving(&[0, 1, 2, 3]));
        }
    }

    #[test]
    fn a_later_incarnation_proves_a_member_dead_by_answering_at_its_address_and_not_by_claiming_it()
    {
        breaks(Defect::ClaimBelieved, |planted| {
            let mut node = Net::cluster(3).sims[0].node.clone();
            node.plant(planted);
            let (old, later) = (member(2, 1), member(2, 2));
            let step = |node: &mut Members, input| {
                let mut out = Vec::new();
                node.handle(node.facts().now, input, &mut out);
                out
            };
            let out = step(&mut node, Input::LinkUp(later.clone()));
            let (name, addr) = (old.id.name.clone(), old.addr.clone());
            let asks = out.contains(&Effect::Identify { name, addr });
            let is_alive = !node.known_dead().contains(&old.id);
            let (called, peer) = (old.id.name.clone(), later);
            step(&mut node, Input::Answered { called, peer });
            assert!(node.known_dead().contains(&old.id));
            asks && is_alive
        });
    }
}
