//! Says which absent stores the cluster cannot do without, so that `forget` can be refused, and
//! that no message advises it.
//!
//! Invariant: if the absent nodes have no needed store, forgetting them leads to no report of a
//! loss, and abandons no outage. That holds because this file asks the very rules that would judge
//! the next view: `recovery/loss.rs` in a running cluster, and the recovery plan in a cold start.
//! It only reads.

use std::collections::BTreeSet;

use super::Members;
use crate::membership::messages::Role;
use crate::membership::operator::forget;
use crate::membership::recovery::outages;
use crate::types::{NodeId, NodeName};
use crate::view::View;

impl Members {
    /// The nodes that this node waits for, and whose stores may have the only copy of some actors.
    pub fn needed_stores(&self) -> BTreeSet<NodeName> {
        if self.facts.role == Role::Member && !self.facts.view.waits() {
            let needed = outages::needed(&self.facts.view).chain(self.needed_silent_members());
            needed.map(|id| id.name).collect()
        } else if self.stores().are_needed() {
            self.needed_by_plan()
        } else {
            BTreeSet::new()
        }
    }

    /// All needed stores, if forgetting `names` would give up one of them.
    pub fn stores_at_stake(&self, names: &[NodeName]) -> Option<BTreeSet<NodeName>> {
        // A newcomer waits for no store, but its hellos would end the wait of the members. They
        // show their stores only in a cold start.
        let hellos = self.hellos.iter().map(|(_, hello)| hello);
        let mut running = hellos.filter(|hello| hello.store.is_none());
        let needed = match running.find_map(|hello| hello.view.as_ref()) {
            _ if self.facts.role == Role::Member => self.needed_stores(),
            Some(view) => self.unlinked_beyond_backups(view),
            None => self.needed_by_plan(),
        };
        let is_any_named = names.iter().any(|name| needed.contains(name));
        is_any_named.then_some(needed)
    }

    /// The silent members, if a view without them would lack data.
    fn needed_silent_members(&self) -> Vec<NodeId> {
        let (facts, health) = (&self.facts, &self.health);
        let is_silent = |id: &&NodeId| **id != facts.me.id && !forget::is_alive(facts, health, id);
        let silent: Vec<NodeId> = facts.view.ids().filter(is_silent).cloned().collect();
        let mut next = facts.view.next(&silent, None, &[]);
        if next.members.len() < silent.len() {
            next.epoch = facts.view.epoch.after_loss(0);
        }
        let next = self.losses.judge(facts, health, next, self.manifest());
        // With a member that has no disk, no view waits for stores.
        let gone = facts
            .view
            .members
            .iter()
            .filter(|member| !next.contains(&member.id));
        let stores = gone.filter(|member| member.store.is_some()).count();
        let lacks_data = next.waits()
            || next.outages().len() > facts.view.outages().len()
            || !next.has_stores() && stores > facts.config.backups();
        if lacks_data { silent } else { Vec::new() }
    }

    /// The members of a newcomer's cluster that have a store and no link to it, if they are many.
    fn unlinked_beyond_backups(&self, view: &View) -> BTreeSet<NodeName> {
        let with_store = view.members.iter().filter(|member| member.store.is_some());
        let mut names: BTreeSet<_> = with_store.map(|member| member.id.name.clone()).collect();
        names.retain(|name| !self.facts.links.has_name(name));
        if names.len() as u64 <= view.cluster_config.backups {
            names.clear();
        }
        names
    }

    fn needed_by_plan(&self) -> BTreeSet<NodeName> {
        let Some(plan) = self.stores().plan().filter(|plan| plan.is_lossy()) else {
            return BTreeSet::new();
        };
        let outdated = plan.outdated().into_iter().map(|(id, _)| id.clone());
        let needed = plan.left_out().into_iter().chain(outdated);
        needed.map(|id| id.name).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::membership::tests::stores::*;
    use crate::membership::tests::*;

    /// Whether the first node takes these for needed, and whether forgetting them reports a loss.
    fn forget(mut cluster: Cluster, lost: std::ops::Range<usize>) -> (bool, bool) {
        let names: Vec<NodeName> = lost.clone().map(name).collect();
        let survivors: Vec<usize> = (0..lost.start).collect();
        let is_at_stake = cluster.net.sims[0].node.stores_at_stake(&names).is_some();
        cluster.net.input(0, Input::Forget { names, token: 1 });
        cluster.until("the survivors go on", |cluster| {
            !cluster.view().waits() && cluster.net.seen_by(0) == survivors
        });
        let has_loss = !cluster.net.sims[0].node.possible_loss().is_empty();
        (is_at_stake, has_loss)
    }

    #[test]
    fn a_store_is_needed_exactly_if_forgetting_its_node_reports_a_loss() {
        for members in 2..=5 {
            for (survivors, wait) in
                (1..members).flat_map(|count| [(count, 20), (count, MINUTE / 2)])
            {
                let mut cluster = Cluster::planted(members, Planted::NONE);
                (survivors..members).for_each(|place| cluster.net.kill(place));
                cluster.run(wait);
                let exceeds_backups = members - survivors > 1;
                assert_eq!(
                    forget(cluster, survivors..members),
                    (exceeds_backups, exceeds_backups),
                    "{survivors} of {members} survive, after {wait} ms"
                );
            }
        }
    }

    #[test]
    fn one_of_two_missing_stores_is_needed_until_the_other_is_back() {
        let mut cluster = Cluster::in_outage();
        let at_stake = |cluster: &Cluster| cluster.net.sims[0].node.stores_at_stake(&[name(E)]);
        assert_eq!(at_stake(&cluster), Some([name(D), name(E)].into()));
        cluster.start(D);
        cluster.until("d is back", |cluster| cluster.net.serving(&[0, 1, 2, D]));
        assert!(cluster.has_outage());
        assert_eq!(at_stake(&cluster), None);
    }
}
