//! Tells which cluster a node belongs to, so that two clusters whose nodes have met stay two.
//!
//! A node's *own cluster* is the one that it is in, or was in last. Its file names this cluster, and a leave for good empties
//! the file. Nodes of two clusters can meet at any time: an operator mistypes a name, or a machine moves and an old list still
//! names it. If such a meeting could change a node's own cluster, every restart would mix the two clusters further. So:
//!
//! - A node takes no names, no epochs and no lead from a [foreign](Clusters::is_foreign) node, which belongs to another cluster.
//! - A node that looks for its cluster joins another one only if nobody of its own is left: each other member of its last view
//!   is forgotten, does not run, or is in another cluster itself. So nothing that it could have lost is left behind. A node whose
//!   folder has records of its cluster joins no other one.
//! - A node without a cluster of its own joins the cluster that has most of its list. If its list names nobody there, that cluster has
//!   to want it: an operator has said `connect` there, or the node was a member, and has not left for good.
//!
//! # Whoever is elsewhere is asked, but not waited for
//!
//! A leader goes on when everybody that it knows by name follows it. A node in another cluster never will, and has nothing of
//! ours: to come here, it has to begin another life. So it is enough that it is still there, in the same life, when it has seen
//! the invitation. Its first greeting would not be enough: it could have moved here since, and have the only data.
//!
//! # Lists that name nodes of several former clusters
//!
//! Operators may start nodes of two lost clusters with one list. Two nodes that look for a cluster, and that know *each other* by
//! name, are not foreign, and tell each other all names. So the leader asks everybody whom any of them knows, as if they had no
//! cluster. A node of a former cluster follows such a leader only when all that are left of its own look for a cluster as well.
//!
//! # State
//!
//! Rule: **Two clusters** (founding).
//!
//! [`Clusters`] lists what the rule reads. [`Doubts`] owns the nodes that are not believed, and teaches the contacts what all others say.

use std::collections::BTreeSet;

use super::commands::Commands;
use super::contacts::Contacts;
use super::facts::Facts;
use super::greetings::Greetings;
use super::messages::{Greeting, Role};
use crate::protocol::defect::Defect;
use crate::protocol::types::{ClusterId, NodeId, NodeName};
use crate::protocol::view::View;

/// Tells which nodes belong to this node's cluster, and which cluster this node may enter.
#[derive(Clone, Copy)]
pub(super) struct Clusters<'a> {
    pub(super) facts: &'a Facts,
    pub(super) contacts: &'a Contacts,
    pub(super) greetings: &'a Greetings,
    /// The peers that an operator has told this node to connect to.
    pub(super) connects: &'a Commands<NodeId>,
}

impl Clusters<'_> {
    /// Whether the sender belongs to another cluster than this node.
    pub(super) fn is_foreign(&self, id: &NodeId, greeting: &Greeting) -> bool {
        let Some(theirs) = cluster_of(greeting) else {
            return false;
        };
        // Whoever asks to be admitted here gives its own cluster up.
        let joins_us = match &greeting.role {
            Role::Follows(leader) => self.facts.view.contains(leader),
            Role::Looks | Role::Member => false,
        };
        if joins_us || self.facts.planted.has(Defect::ForeignFollowed) {
            return false;
        }
        let knows_it = self.contacts.last_life(&id.name).is_some();
        match self.own_cluster() {
            Some(own) if own == theirs => false,
            Some(_) => {
                let knows_me = greeting
                    .known
                    .iter()
                    .any(|m| m.id.name == self.facts.me.id.name);
                let both_look = self.facts.role != Role::Member && greeting.role != Role::Member;
                let its_folder = greeting.folder.as_ref();
                let has_records =
                    self.has_records() || its_folder.is_some_and(|it| it.has_records_of(theirs));
                !(both_look && knows_it && knows_me) || has_records || self.is_alive(theirs)
            }
            None => match &greeting.view {
                Some(view) => !self.is_wanted_in(id, greeting, view),
                None => !knows_it && self.listed().next().is_some(),
            },
        }
    }

    /// Whether that name is linked, and belongs to another cluster.
    pub(super) fn is_elsewhere(&self, name: &NodeName) -> bool {
        let mut lives = self.greetings.of_name(name);
        self.own_cluster().is_some() && lives.any(|(id, greeting)| self.is_foreign(id, greeting))
    }

    /// The linked nodes that this one knows by name, and that belong to another cluster.
    pub(super) fn elsewhere(&self) -> impl Iterator<Item = &NodeId> {
        let has_cluster = self.own_cluster().is_some();
        let greetings = self.greetings.iter().filter(move |_| has_cluster);
        let foreign = greetings.filter(|(id, greeting)| {
            self.contacts.last_life(&id.name).is_some() && self.is_foreign(id, greeting)
        });
        foreign.map(|(id, _)| id)
    }

    /// Whether this node, which looks for a cluster, may follow a member that shows that view.
    pub(super) fn may_join(&self, id: &NodeId, greeting: &Greeting, view: &View) -> bool {
        match self.own_cluster() {
            _ if self.facts.planted.has(Defect::ForeignFollowed) => true,
            Some(own) if own == view.cluster => true,
            Some(_) => self.is_last_of_cluster(Some(view)) && self.is_wanted_in(id, greeting, view),
            None => self.is_wanted_in(id, greeting, view),
        }
    }

    /// Whether this node may follow a leader that founds a cluster.
    pub(super) fn may_found_with(&self, leader: &NodeId, greeting: &Greeting) -> bool {
        let (own, theirs) = (self.own_cluster(), cluster_of(greeting));
        let is_own = own.is_none() || theirs.is_none() || own == theirs;
        !self.is_foreign(leader, greeting) && (is_own || self.is_last_of_cluster(None))
    }

    /// How many nodes of this node's list are in that view, or on their way back to it. Its own cluster comes before all others.
    pub(super) fn score_of(&self, view: &View) -> usize {
        match self.own_cluster() {
            _ if self.facts.planted.has(Defect::ForeignFollowed) => 0,
            Some(own) if own == view.cluster => usize::MAX,
            _ => self
                .listed()
                .filter(|name| view.named(name).is_some() || self.is_of(name, view.cluster))
                .count(),
        }
    }

    /// Whether no other cluster can have more of this node's list than `score`.
    pub(super) fn is_best_score(&self, score: usize) -> bool {
        let was_called = |name| self.contacts.was_called(name, self.greetings);
        self.facts.planted.has(Defect::ForeignFollowed)
            || score > self.listed().count() / 2
            || self.listed().all(was_called)
    }

    /// Whether this node takes the cluster that its leader has just `founded` for its own, before it is admitted there.
    ///
    /// The leader has founded it because everybody follows who is known from any former cluster, so nobody has data of those. If this
    /// node still looked for its former cluster after an early death of the leader, it would found that one again, beside the new one.
    pub(super) fn moves_with(&self, leader: &NodeId, founded: &View) -> bool {
        let (before, own) = (self.greetings.of(leader), self.contacts.latest());
        let looked = before.is_some_and(|greeting| greeting.view.is_none());
        let is_other = own.is_some_and(|own| own.cluster != founded.cluster);
        looked && is_other && self.facts.follows(leader)
    }

    /// The nodes that belong to this node's cluster, whatever their own lists say.
    ///
    /// A member can lose its file, and come back with an old list that names none of the members. If nobody wanted it, it would found
    /// an empty cluster with others like it, while the data is here.
    pub(super) fn wanted(&self) -> impl Iterator<Item = &NodeName> {
        let called = self.connects.iter().map(|connect| &connect.about.name);
        let former = self.contacts.expected_back();
        called.chain(former.filter(|_| !self.facts.planted.has(Defect::NamesUntold)))
    }

    /// The cluster that this node belongs to. None for a new node, and after a leave for good.
    fn own_cluster(&self) -> Option<ClusterId> {
        match self.facts.role {
            Role::Member => Some(self.facts.view.cluster),
            Role::Looks | Role::Follows(_) => self.contacts.latest().map(|latest| latest.cluster),
        }
    }

    /// Whether nobody else of this node's own cluster is left that could have its data. Whoever is in `other` has joined that
    /// view without this data. If there is no other view, whoever looks for a cluster has none either.
    fn is_last_of_cluster(&self, other: Option<&View>) -> bool {
        let is_gone = |name: &&NodeName| {
            let mut greetings = self.greetings.of_name(name);
            let without_data = |greeting: &Greeting| match &greeting.view {
                Some(view) => Some(view.cluster) != self.own_cluster(),
                None => other.is_none(),
            };
            **name == self.facts.me.id.name
                || self.contacts.is_excused(name)
                || other.is_some_and(|view| view.named(name).is_some())
                || greetings.any(|(_, greeting)| without_data(greeting))
        };
        !self.has_records() && self.contacts.fellows().iter().all(|name| is_gone(&name))
    }

    /// Whether this node's folder has records of its own cluster.
    fn has_records(&self) -> bool {
        self.own_cluster().is_some() && self.own_cluster() == self.facts.has_records_of
    }

    /// Whether this node belongs in that view: its list names a member, or it names nobody, or there was a `connect`, or the members
    /// know it as one of them.
    fn is_wanted_in(&self, id: &NodeId, greeting: &Greeting, view: &View) -> bool {
        self.listed().next().is_none()
            || self.score_of(view) > 0
            || greeting.wants.contains(&self.facts.me.id.name)
            || self.connects.iter().any(|connect| connect.about == *id)
    }

    fn listed(&self) -> impl Iterator<Item = &NodeName> {
        self.contacts.listed(&self.facts.me.id.name)
    }

    /// Whether a linked node of that name belongs to that cluster, also if it is on its way back.
    fn is_of(&self, name: &NodeName, cluster: ClusterId) -> bool {
        let mut greetings = self.greetings.iter();
        greetings.any(|(id, greeting)| id.name == *name && cluster_of(greeting) == Some(cluster))
    }

    /// Whether a linked node is a member of that cluster.
    fn is_alive(&self, cluster: ClusterId) -> bool {
        let mut greetings = self.greetings.iter();
        greetings.any(|(_, greeting)| greeting.view.as_ref().is_some_and(|v| v.cluster == cluster))
    }
}

/// The linked nodes whose greeting is not believed, since they belong to another cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Doubts(BTreeSet<NodeId>);

impl Doubts {
    /// Learns what a linked node has told, unless it is foreign. Then this node forgets it, if only hearsay has named it.
    pub(super) fn weigh(
        &mut self,
        from: &NodeId,
        facts: &Facts,
        contacts: &mut Contacts,
        greetings: &Greetings,
        connects: &Commands<NodeId>,
    ) {
        let Some(greeting) = greetings.of(from) else {
            return;
        };
        let clusters = Clusters {
            facts,
            contacts,
            greetings,
            connects,
        };
        if clusters.is_foreign(from, greeting) {
            self.0.insert(from.clone());
            return contacts.drop_hearsay(&from.name);
        }
        self.0.remove(from);
        // A new node that nobody here knows may have the list of another cluster.
        let is_new = cluster_of(greeting).is_none() && contacts.last_life(&from.name).is_none();
        let tells_ours = clusters.own_cluster().is_none() || !is_new;
        if tells_ours && !facts.planted.has(Defect::NamesUntold) {
            for member in &greeting.known {
                contacts.learn(facts.now, member);
            }
        }
        if let Some(sender) = facts.links.get(from) {
            contacts.learn(facts.now, sender);
        }
        for id in &greeting.forgotten {
            contacts.forget(id);
        }
        if let Some(mark) = greeting.latest.filter(|_| facts.role != Role::Member) {
            contacts.learn_mark(mark);
        }
    }

    pub(super) fn doubted(&self) -> &BTreeSet<NodeId> {
        &self.0
    }

    pub(super) fn on_link_down(&mut self, peer: &NodeId) {
        self.0.remove(peer);
    }
}

/// The cluster that the sender belongs to.
fn cluster_of(greeting: &Greeting) -> Option<ClusterId> {
    let view = greeting.view.as_ref().map(|view| view.cluster);
    view.or(greeting.latest.map(|latest| latest.cluster))
}

#[cfg(test)]
mod tests;
