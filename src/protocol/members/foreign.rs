//! Determines which cluster a node belongs to, so that two clusters never merge by accident when
//! their nodes meet.
//!
//! A node's *own cluster* is the one that it is in, or was in last. Its membership record names
//! this cluster, and a permanent leave clears the record. Nodes of two clusters can meet at any
//! time: an operator mistypes a name, or a machine moves while an old list still names it. If such
//! a meeting could change a node's own cluster, every restart would mix the two clusters further.
//! So:
//!
//! - A node accepts no names, epochs or invitations from a [foreign](Clusters::is_foreign) node,
//!   one that belongs to another cluster.
//! - A node that looks for its cluster joins another one only if no node of its own is left: every
//!   other member of its last view is forgotten, is not running, or is in another cluster itself.
//!   So it abandons no data. A node whose store has records of its cluster never joins another one.
//! - A node without a cluster joins the cluster that contains most of its list. If its list names
//!   no member, that cluster has to want the node: an operator has run `connect` there, or the node
//!   is a former member that did not leave permanently.
//!
//! # A node in another cluster is asked, but need not follow
//!
//! A leader proceeds when all nodes that it knows by name follow it. A node in another cluster
//! never will, and holds no data of this cluster: to join it, the node would need a new
//! incarnation. So it is enough that the node is still in the other cluster, in the same
//! incarnation, after it has seen the invitation. Its first hello is not enough: it could have
//! moved to this cluster since, and hold the only copy of the data.
//!
//! # Lists that name nodes of several former clusters
//!
//! Operators may start the nodes of two lost clusters with one list. Two nodes that both look for a
//! cluster and know *each other* by name are not foreign, and exchange all names. So the leader
//! asks every node that any of them knows, as if they had no cluster. A node of a former cluster
//! follows such a leader only when all remaining nodes of its own cluster are looking too.
//!
//! # State
//!
//! Rule: **Two clusters** (bootstrap).
//!
//! [`Clusters`] lists what the rule reads. [`ForeignPeers`] owns the set of foreign peers, and updates
//! the contacts from the hellos of all other peers.

use std::collections::BTreeSet;

use super::commands::PendingCommands;
use super::contacts::Contacts;
use super::facts::Facts;
use super::greetings::Hellos;
use super::messages::{Hello, Role};
use crate::protocol::defect::Defect;
use crate::protocol::types::{ClusterId, NodeId, NodeName};
use crate::protocol::view::View;

/// Computes which nodes belong to this node's cluster, and which cluster this node may join.
#[derive(Clone, Copy)]
pub(super) struct Clusters<'a> {
    pub(super) facts: &'a Facts,
    pub(super) contacts: &'a Contacts,
    pub(super) hellos: &'a Hellos,
    /// The peers of the pending `connect` commands.
    pub(super) connects: &'a PendingCommands<NodeId>,
}

impl Clusters<'_> {
    /// Whether the sender belongs to another cluster than this node.
    pub(super) fn is_foreign(&self, id: &NodeId, hello: &Hello) -> bool {
        let Some(theirs) = cluster_of(hello) else {
            return false;
        };
        // A node that asks to join this cluster gives up its own.
        let joins_us = match &hello.role {
            Role::Following(leader) => self.facts.view.contains(leader),
            Role::Looking | Role::Member => false,
        };
        if joins_us || self.facts.planted.has(Defect::ForeignFollowed) {
            return false;
        }
        let knows_it = self.contacts.last_incarnation(&id.name).is_some();
        match self.own_cluster() {
            Some(own) if own == theirs => false,
            Some(_) => {
                let knows_me = hello
                    .known
                    .iter()
                    .any(|m| m.id.name == self.facts.me.id.name);
                let both_look = self.facts.role != Role::Member && hello.role != Role::Member;
                let its_store = hello.store.as_ref();
                let has_records =
                    self.has_records() || its_store.is_some_and(|it| it.has_records_of(theirs));
                !(both_look && knows_it && knows_me) || has_records || self.is_alive(theirs)
            }
            None => match &hello.view {
                Some(view) => !self.is_wanted_in(id, hello, view),
                None => !knows_it && self.listed().next().is_some(),
            },
        }
    }

    /// Whether `name` is linked and belongs to another cluster.
    pub(super) fn is_elsewhere(&self, name: &NodeName) -> bool {
        let mut incarnations = self.hellos.of_name(name);
        self.own_cluster().is_some() && incarnations.any(|(id, hello)| self.is_foreign(id, hello))
    }

    /// The linked nodes that this node knows by name and that belong to another cluster.
    pub(super) fn elsewhere(&self) -> impl Iterator<Item = &NodeId> {
        let has_cluster = self.own_cluster().is_some();
        let hellos = self.hellos.iter().filter(move |_| has_cluster);
        let foreign = hellos.filter(|(id, hello)| {
            self.contacts.last_incarnation(&id.name).is_some() && self.is_foreign(id, hello)
        });
        foreign.map(|(id, _)| id)
    }

    /// Whether this node, which looks for a cluster, may follow a member of `view`.
    pub(super) fn may_join(&self, id: &NodeId, hello: &Hello, view: &View) -> bool {
        match self.own_cluster() {
            _ if self.facts.planted.has(Defect::ForeignFollowed) => true,
            Some(own) if own == view.cluster => true,
            Some(_) => self.is_last_of_cluster(Some(view)) && self.is_wanted_in(id, hello, view),
            None => self.is_wanted_in(id, hello, view),
        }
    }

    /// Whether this node may follow a leader that bootstraps a cluster.
    pub(super) fn may_bootstrap_with(&self, leader: &NodeId, hello: &Hello) -> bool {
        let (own, theirs) = (self.own_cluster(), cluster_of(hello));
        let is_own = own.is_none() || theirs.is_none() || own == theirs;
        !self.is_foreign(leader, hello) && (is_own || self.is_last_of_cluster(None))
    }

    /// How many nodes on this node's list are in `view`, or are rejoining its cluster. This node's
    /// own cluster outranks all others.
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

    /// Whether no other cluster can contain more than `score` nodes of this node's list.
    pub(super) fn is_best_score(&self, score: usize) -> bool {
        let was_called = |name| self.contacts.was_called(name, self.hellos);
        self.facts.planted.has(Defect::ForeignFollowed)
            || score > self.listed().count() / 2
            || self.listed().all(was_called)
    }

    /// Whether this node adopts the cluster that its leader has just bootstrapped as its own,
    /// before it is admitted.
    ///
    /// The leader bootstrapped because all known nodes of every former cluster follow it, so nobody
    /// holds data of those clusters. If the leader died early and this node still looked for its
    /// former cluster, it would bootstrap that cluster again beside the new one.
    pub(super) fn moves_with(&self, leader: &NodeId, bootstrapped: &View) -> bool {
        let (before, own) = (self.hellos.of(leader), self.contacts.latest());
        let looked = before.is_some_and(|hello| hello.view.is_none());
        let is_other = own.is_some_and(|own| own.cluster != bootstrapped.cluster);
        looked && is_other && self.facts.follows(leader)
    }

    /// The nodes that belong to this node's cluster, whatever their own lists say.
    ///
    /// A member can lose its membership record, and return with an old list that names no current
    /// member. If no member wanted it back, it would bootstrap an empty cluster with others like
    /// it, while the data is here.
    pub(super) fn wanted(&self) -> impl Iterator<Item = &NodeName> {
        let called = self.connects.iter().map(|connect| &connect.about.name);
        let former = self.contacts.expected_back();
        called.chain(former.filter(|_| !self.facts.planted.has(Defect::NamesNotGossiped)))
    }

    /// The cluster that this node belongs to. None for a new node, and after a permanent leave.
    fn own_cluster(&self) -> Option<ClusterId> {
        match self.facts.role {
            Role::Member => Some(self.facts.view.cluster),
            Role::Looking | Role::Following(_) => {
                self.contacts.latest().map(|latest| latest.cluster)
            }
        }
    }

    /// Whether no other node of this node's own cluster is left that could hold its data. A member
    /// of `other` has joined that view without the data. If `other` is None, a node that looks for
    /// a cluster has no data either.
    fn is_last_of_cluster(&self, other: Option<&View>) -> bool {
        let is_gone = |name: &&NodeName| {
            let mut hellos = self.hellos.of_name(name);
            let without_data = |hello: &Hello| match &hello.view {
                Some(view) => Some(view.cluster) != self.own_cluster(),
                None => other.is_none(),
            };
            **name == self.facts.me.id.name
                || self.contacts.is_excused(name)
                || other.is_some_and(|view| view.named(name).is_some())
                || hellos.any(|(_, hello)| without_data(hello))
        };
        !self.has_records()
            && self
                .contacts
                .last_members()
                .iter()
                .all(|name| is_gone(&name))
    }

    /// Whether this node's store has records of its own cluster.
    fn has_records(&self) -> bool {
        self.own_cluster().is_some() && self.own_cluster() == self.facts.has_records_of
    }

    /// Whether this node belongs in `view`: its list names a member or is empty, an operator has
    /// run `connect`, or the members want it back.
    fn is_wanted_in(&self, id: &NodeId, hello: &Hello, view: &View) -> bool {
        self.listed().next().is_none()
            || self.score_of(view) > 0
            || hello.wants.contains(&self.facts.me.id.name)
            || self.connects.iter().any(|connect| connect.about == *id)
    }

    fn listed(&self) -> impl Iterator<Item = &NodeName> {
        self.contacts.listed(&self.facts.me.id.name)
    }

    /// Whether a linked node called `name` belongs to `cluster`, even if it is only rejoining.
    fn is_of(&self, name: &NodeName, cluster: ClusterId) -> bool {
        let mut hellos = self.hellos.iter();
        hellos.any(|(id, hello)| id.name == *name && cluster_of(hello) == Some(cluster))
    }

    /// Whether any linked node is a member of `cluster`.
    fn is_alive(&self, cluster: ClusterId) -> bool {
        let mut hellos = self.hellos.iter();
        hellos.any(|(_, hello)| hello.view.as_ref().is_some_and(|v| v.cluster == cluster))
    }
}

/// The linked nodes whose hellos are ignored because they belong to another cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct ForeignPeers(BTreeSet<NodeId>);

impl ForeignPeers {
    /// Learns from the hello of a linked node, unless the node is foreign. A foreign node that was
    /// known only through gossip is forgotten.
    pub(super) fn classify(
        &mut self,
        from: &NodeId,
        facts: &Facts,
        contacts: &mut Contacts,
        hellos: &Hellos,
        connects: &PendingCommands<NodeId>,
    ) {
        let Some(hello) = hellos.of(from) else {
            return;
        };
        let clusters = Clusters {
            facts,
            contacts,
            hellos,
            connects,
        };
        if clusters.is_foreign(from, hello) {
            self.0.insert(from.clone());
            return contacts.drop_if_gossiped(&from.name);
        }
        self.0.remove(from);
        // A new node that is unknown here may have the list of another cluster.
        let is_new = cluster_of(hello).is_none() && contacts.last_incarnation(&from.name).is_none();
        let names_are_ours = clusters.own_cluster().is_none() || !is_new;
        if names_are_ours && !facts.planted.has(Defect::NamesNotGossiped) {
            for member in &hello.known {
                contacts.learn(facts.now, member);
            }
        }
        if let Some(sender) = facts.links.get(from) {
            contacts.learn(facts.now, sender);
        }
        for id in &hello.forgotten {
            contacts.forget(id);
        }
        if let Some(mark) = hello.latest.filter(|_| facts.role != Role::Member) {
            contacts.learn_mark(mark);
        }
    }

    pub(super) fn ids(&self) -> &BTreeSet<NodeId> {
        &self.0
    }

    pub(super) fn on_link_down(&mut self, peer: &NodeId) {
        self.0.remove(peer);
    }
}

/// The cluster that the sender belongs to.
fn cluster_of(hello: &Hello) -> Option<ClusterId> {
    let view = hello.view.as_ref().map(|view| view.cluster);
    view.or(hello.latest.map(|latest| latest.cluster))
}

#[cfg(test)]
mod tests;
