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
//! [`Clusters`] lists what the rule reads. [`ForeignPeers`] owns the set of foreign peers, and
//! updates the contacts from the hellos of all other peers.

use std::collections::BTreeSet;

use super::discovery::Contacts;
use super::hello::Hellos;
use crate::defect::Defect;
use crate::membership::commands::PendingCommands;
use crate::membership::facts::Facts;
use crate::membership::messages::{Hello, Role};
use crate::types::{ClusterId, NodeId, NodeName};
use crate::view::View;

/// Computes which nodes belong to this node's cluster, and which cluster this node may join.
#[derive(Clone, Copy)]
pub(crate) struct Clusters<'a> {
    pub(crate) facts: &'a Facts,
    pub(crate) contacts: &'a Contacts,
    pub(crate) hellos: &'a Hellos,
    /// The peers of the pending `connect` commands.
    pub(crate) connects: &'a PendingCommands<NodeId>,
}

impl Clusters<'_> {
    /// Whether the sender belongs to another cluster than this node.
    pub(crate) fn is_foreign(&self, id: &NodeId, hello: &Hello) -> bool {
        let Some(theirs) = cluster_of(hello) else {
            return false;
        };
        // A node that asks to join this cluster abandons its own.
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
    pub(crate) fn is_elsewhere(&self, name: &NodeName) -> bool {
        let mut incarnations = self.hellos.of_name(name);
        self.own_cluster().is_some() && incarnations.any(|(id, hello)| self.is_foreign(id, hello))
    }

    /// The linked nodes that this node knows by name and that belong to another cluster.
    pub(crate) fn elsewhere(&self) -> impl Iterator<Item = &NodeId> {
        let has_cluster = self.own_cluster().is_some();
        let hellos = self.hellos.iter().filter(move |_| has_cluster);
        let foreign = hellos.filter(|(id, hello)| {
            self.contacts.last_incarnation(&id.name).is_some() && self.is_foreign(id, hello)
        });
        foreign.map(|(id, _)| id)
    }

    /// Whether this node, which looks for a cluster, may follow a member of `view`.
    pub(crate) fn may_join(&self, id: &NodeId, hello: &Hello, view: &View) -> bool {
        match self.own_cluster() {
            _ if self.facts.planted.has(Defect::ForeignFollowed) => true,
            Some(own) if own == view.cluster => true,
            Some(_) => self.is_last_of_cluster(Some(view)) && self.is_wanted_in(id, hello, view),
            None => self.is_wanted_in(id, hello, view),
        }
    }

    /// Whether this node may follow a leader that bootstraps a cluster.
    pub(crate) fn may_bootstrap_with(&self, leader: &NodeId, hello: &Hello) -> bool {
        let (own, theirs) = (self.own_cluster(), cluster_of(hello));
        let is_own = own.is_none() || theirs.is_none() || own == theirs;
        !self.is_foreign(leader, hello) && (is_own || self.is_last_of_cluster(None))
    }

    /// How many nodes on this node's list are in `view`, or are rejoining its cluster. This node's
    /// own cluster outranks all others.
    pub(crate) fn score_of(&self, view: &View) -> usize {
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
    pub(crate) fn is_best_score(&self, score: usize) -> bool {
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
    pub(crate) fn moves_with(&self, leader: &NodeId, bootstrapped: &View) -> bool {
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
    pub(crate) fn wanted(&self) -> impl Iterator<Item = &NodeName> {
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
        let mut hellos = self.hellos.of_name(name);
        hellos.any(|(_, hello)| cluster_of(hello) == Some(cluster))
    }

    /// Whether any linked node is a member of `cluster`.
    fn is_alive(&self, cluster: ClusterId) -> bool {
        let mut hellos = self.hellos.iter();
        hellos.any(|(_, hello)| hello.view.as_ref().is_some_and(|v| v.cluster == cluster))
    }
}

/// The linked nodes whose hellos are ignored because they belong to another cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct ForeignPeers(BTreeSet<NodeId>);

impl ForeignPeers {
    /// Learns from the hello of a linked node, unless the node is foreign. A foreign node that was
    /// known only through gossip is forgotten.
    pub(crate) fn classify(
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
        if let Some(view_id) = hello.latest.filter(|_| facts.role != Role::Member) {
            contacts.learn_view_id(view_id);
        }
    }

    pub(crate) fn ids(&self) -> &BTreeSet<NodeId> {
        &self.0
    }

    pub(crate) fn on_link_down(&mut self, peer: &NodeId) {
        self.0.remove(peer);
    }
}

/// The cluster that the sender belongs to.
fn cluster_of(hello: &Hello) -> Option<ClusterId> {
    let view = hello.view.as_ref().map(|view| view.cluster);
    view.or(hello.latest.map(|latest| latest.cluster))
}

#[cfg(test)]
mod tests {
    //! Tests the rules that keep two clusters apart after their nodes have met, and simulates such
    //! meetings between restarts.

    use crate::membership::tests::*;

    const THEIRS: u64 = 8;

    /// Connects the members of one cluster, which all show the same view.
    fn meet_cluster(a: &mut Alone, cluster: u64, epoch: u64, places: &[usize]) {
        let members: Vec<Member> = places.iter().map(|place| member(*place, 3)).collect();
        for peer in &members {
            a.step(Input::LinkUp(peer.clone()));
            let view = View {
                members: members.clone(),
                epoch: Epoch(epoch),
                ..View::alone(ClusterId(cluster), peer.clone())
            };
            let hello = Hello {
                latest: Some(view.id()),
                view: Some(view),
                known: members.clone(),
                ..empty_hello(Role::Member)
            };
            a.hear(peer, Msg::Hello(Box::new(hello)));
        }
    }

    /// Advances time, while all links stay up.
    fn wait(a: &mut Alone, ms: u64) {
        for _ in 0..ms / 100 {
            a.now = a.now + Millis(100);
            a.step(Input::Tick);
        }
    }

    #[test]
    fn a_node_that_looks_for_its_cluster_does_not_join_another_one() {
        breaks(Defect::ForeignFollowed, |planted| {
            let mut a = back(planted);
            meet_cluster(&mut a, THEIRS, 99, &[2, 3]);
            wait(&mut a, 9_000);
            a.node.facts().role == Role::Looking && a.node.waiting_for() == [name(1)]
        });
    }

    #[test]
    fn a_node_learns_no_names_and_no_epochs_from_another_cluster() {
        breaks(Defect::ForeignFollowed, |planted| {
            let mut a = back(planted);
            meet_cluster(&mut a, THEIRS, 99, &[2, 3]);
            let names: Vec<NodeName> = a
                .node
                .own_hello()
                .known
                .into_iter()
                .map(|m| m.id.name)
                .collect();
            a.node.contacts().latest() == Some(view_id(OURS, 5)) && names == [name(0), name(1)]
        });
    }

    #[test]
    fn a_node_joins_another_cluster_when_nobody_of_its_own_is_left() {
        let forgotten = |a: &mut Alone| {
            let names = vec![name(1)];
            a.step(Input::Forget { names, token: 1 });
        };
        let stopped = |a: &mut Alone| {
            a.step(Input::Neighbours(vec![neighbour(1, false)]));
        };
        let moved = |a: &mut Alone| meet_cluster(a, THEIRS, 100, &[1, 2, 3]);
        let cases: [&dyn Fn(&mut Alone); 3] = [&forgotten, &stopped, &moved];
        for (number, happens) in cases.into_iter().enumerate() {
            let mut a = back(Planted::NONE);
            meet_cluster(&mut a, THEIRS, 99, &[2, 3]);
            happens(&mut a);
            wait(&mut a, 9_000);
            assert!(
                matches!(a.node.facts().role, Role::Following(_)),
                "case {number}"
            );
        }
    }

    /// As if the node had left permanently, and had then been started with a list of b and c.
    #[test]
    fn a_node_without_a_memory_joins_the_cluster_that_its_list_names() {
        let mut a = Alone::listed(3, Planted::NONE);
        meet_cluster(&mut a, THEIRS, 99, &[3, 4]);
        wait(&mut a, 9_000);
        assert_eq!(
            a.node.facts().role,
            Role::Looking,
            "whatever others call it"
        );
        assert_eq!(a.node.waiting_for(), [name(1), name(2)]);
        meet_cluster(&mut a, OURS, 5, &[1, 2]);
        wait(&mut a, 2_000);
        assert!(matches!(&a.node.facts().role, Role::Following(b) if b.name == name(1)));
    }

    /// All listed nodes have restarted and follow the last member, which also waits for this node.
    #[test]
    fn a_node_without_a_memory_joins_the_cluster_to_which_its_list_is_on_its_way_back() {
        let mut a = Alone::listed(2, Planted::NONE);
        let (b, d) = (member(1, 1), member(3, 3));
        meet_cluster(&mut a, THEIRS, 9, &[3]);
        a.step(Input::LinkUp(b.clone()));
        let hello = Hello {
            latest: Some(view_id(THEIRS, 9)),
            ..empty_hello(Role::Following(d.id.clone()))
        };
        a.hear(&b, Msg::Hello(Box::new(hello)));
        wait(&mut a, 9_000);
        assert_eq!(a.node.facts().role, Role::Following(d.id));
    }

    /// The list is out of date: c is in another cluster now, and sends its hello first.
    #[test]
    fn of_two_clusters_on_its_list_a_node_joins_the_one_that_has_more_of_it() {
        let mut a = Alone::listed(4, Planted::NONE);
        meet_cluster(&mut a, THEIRS, 99, &[2, 4]);
        wait(&mut a, 3_000);
        assert_eq!(
            a.node.facts().role,
            Role::Looking,
            "the others on the list have some time"
        );
        meet_cluster(&mut a, OURS, 5, &[1, 3]);
        wait(&mut a, 2_000);
        assert!(matches!(&a.node.facts().role, Role::Following(b) if b.name == name(1)));
    }

    #[test]
    fn an_operator_of_the_other_cluster_can_call_a_node_that_has_no_memory() {
        let mut a = Alone::listed(2, Planted::NONE);
        let d = member(3, 1);
        meet_member(&mut a, &d, THEIRS, 9);
        wait(&mut a, 9_000);
        assert_eq!(a.node.facts().role, Role::Looking);
        let hello = Hello {
            serial: 2,
            view: Some(View::alone(ClusterId(THEIRS), d.clone())),
            wants: vec![name(0)],
            ..empty_hello(Role::Member)
        };
        a.hear(&d, Msg::Hello(Box::new(hello)));
        wait(&mut a, 6_000);
        assert_eq!(a.node.facts().role, Role::Following(d.id));
    }

    #[test]
    fn a_node_of_another_cluster_is_not_waited_for_but_asked() {
        let mut a = back(Planted::NONE);
        // The list predates the move of c.
        let known = vec![member(2, 0)];
        let latest = Some(view_id(OURS, 5));
        a.node = a
            .node
            .clone()
            .with_memory(&MembershipRecord { latest, known });
        a.meet(&member(1, 2));
        assert_eq!(a.node.waiting_for(), [name(2)]);
        meet_cluster(&mut a, THEIRS, 99, &[2, 3]);
        a.follow(&member(1, 2));
        assert!(!a.has_bootstrapped());
        assert_eq!(
            a.node.waiting_for(),
            [name(2)],
            "it has not seen the invitation"
        );
        let c = member(2, 3);
        let seen = vec![(a.node.me().id.clone(), a.invites())];
        let view = View::alone(ClusterId(THEIRS), c.clone());
        let hello = Hello {
            serial: 2,
            latest: Some(view.id()),
            view: Some(view),
            seen,
            ..empty_hello(Role::Member)
        };
        a.hear(&c, Msg::Hello(Box::new(hello)));
        assert!(a.has_bootstrapped());
        assert_eq!(a.node.view().cluster, ClusterId(OURS));
    }

    #[test]
    fn nodes_of_two_lost_clusters_that_have_one_list_bootstrap_one_cluster() {
        let mut net = two_clusters(Planted::NONE);
        (0..5).for_each(|place| net.kill(place));
        for place in 0..5 {
            net.start_again(place, &[0, 1, 2, 3, 4], Planted::NONE);
        }
        net.until(20_000, "one cluster", |net| net.serving(&[0, 1, 2, 3, 4]));
    }

    /// Nodes a and b were one cluster, c and d another. Node a bootstraps a cluster for all four,
    /// but admits only b before it crashes.
    #[test]
    fn nodes_of_two_lost_clusters_stay_together_if_the_bootstrap_leader_dies_early() {
        let mut net = Net::new(4);
        for (from, to) in [(1, 0), (3, 2)] {
            net.connect(from, to, from as u64);
            net.until(4_000, "a pair", |net| net.serving(&[to, from]));
        }
        (0..4).for_each(|place| net.kill(place));
        for place in 0..4 {
            net.start_again(place, &[0, 1, 2, 3], Planted::NONE);
        }
        net.sync = false;
        net.until(9_000, "b is admitted", |net| net.seen_by(1) == [0, 1]);
        net.kill(0);
        net.sync = true;
        net.run(3_000);
        net.start_again(0, &[0, 1, 2, 3], Planted::NONE);
        net.until(20_000, "one cluster", |net| net.serving(&[0, 1, 2, 3]));
    }

    /// Starts nodes with `list` and without their membership records, as in replaced containers.
    /// Each listens for members first.
    fn replace(net: &mut Net, places: &[usize], list: &[usize]) {
        for place in places {
            net.sims[*place].memory = MembershipRecord::default();
            net.start_again(*place, list, Planted::NONE);
            net.sims[*place].node.facts_mut().joined = Millis(net.now);
        }
    }

    #[test]
    fn members_that_lost_their_files_come_back_to_those_that_their_list_does_not_name() {
        for leaves in [false, true] {
            breaks(Defect::NamesNotGossiped, |planted| {
                let mut net = Net::cluster(4);
                net.sims.iter_mut().for_each(|sim| sim.node.plant(planted));
                for (place, others) in [(0, vec![1, 2, 3]), (1, vec![2, 3])] {
                    if leaves {
                        let (for_good, token) = (false, place as u64);
                        net.input(place, Input::Leave { for_good, token });
                        net.until(4_000, "the leave", |net| net.answer(token).is_some());
                    } else {
                        net.kill(place);
                    }
                    net.until(4_000, "the others go on", |net| net.serving(&others));
                }
                replace(&mut net, &[0, 1], &[0, 1]);
                net.run(20_000);
                net.serving(&[0, 1, 2, 3])
            });
        }
    }

    /// Node a moves: it leaves permanently, and is started with a list that names no member.
    #[test]
    fn whoever_left_for_good_is_not_wanted_back_even_if_a_member_did_not_hear_it() {
        for unheard in [None, Some(1), Some(2), Some(3)] {
            let mut net = Net::cluster(4);
            let (for_good, token) = (true, 9);
            net.input(0, Input::Leave { for_good, token });
            net.until(1_000, "it is marked", |net| {
                (1..4).all(|place| !net.sims[place].node.view().leaving.is_empty())
            });
            unheard
                .iter()
                .for_each(|place| net.isolate(&[0], &[*place]));
            net.until(4_000, "the leave", |net| net.answer(9).is_some());
            net.until(4_000, "the others go on", |net| net.serving(&[1, 2, 3]));
            net.partitions.clear();
            replace(&mut net, &[0], &[4]);
            net.run(20_000);
            assert_eq!(net.status(0), Status::Joining, "{unheard:?}");
            assert!(net.serving(&[1, 2, 3]), "{unheard:?}");
        }
    }

    /// Nodes of the two clusters meet, and are restarted one by one while others pause. Returns
    /// whether the clusters stay separate.
    fn stay_two(seed: u64, planted: Planted) -> bool {
        let mut net = two_clusters(planted);
        net.rng = seed;
        let clusters = [vec![0, 1, 2], vec![3, 4]];
        let apart = |net: &Net| {
            clusters.iter().all(|cluster| {
                let mut seen = cluster.iter().flat_map(|place| net.seen_by(*place));
                seen.all(|place| cluster.contains(&place))
            })
        };
        for round in 0..5 {
            let (one, other) = (net.draw(3), 3 + net.draw(2));
            match net.draw(3) {
                0 => net.connect(one, other, 100 + round),
                1 => net.connect(other, one, 100 + round),
                _ => net.link(one, other),
            }
            net.run(500);
            let cluster = &clusters[net.draw(2)];
            let restarted = cluster[net.draw(cluster.len())];
            net.kill(restarted);
            let waits = net.draw(3_000) as u64;
            net.run(waits);
            let others: Vec<usize> = cluster
                .iter()
                .copied()
                .filter(|p| *p != restarted)
                .collect();
            others
                .iter()
                .for_each(|place| net.sims[*place].stopped = true);
            // A node of the other cluster may reach the restarted node first.
            net.start_again(restarted, &[], planted);
            if net.draw(2) == 0 {
                net.link(if restarted < 3 { other } else { one }, restarted);
            }
            let pause = net.draw(1_800) as u64;
            net.run(pause);
            others
                .iter()
                .for_each(|place| net.sims[*place].stopped = false);
            for _ in 0..20 {
                net.run(500);
                if !apart(&net) {
                    return false;
                }
                if clusters.iter().all(|cluster| net.serving(cluster)) {
                    break;
                }
            }
            assert!(
                clusters.iter().all(|cluster| net.serving(cluster)),
                "seed {seed}, round {round}"
            );
        }
        true
    }

    #[test]
    fn two_clusters_whose_nodes_have_met_stay_two_through_all_restarts() {
        breaks(Defect::ForeignFollowed, |planted| {
            (1..13).all(|seed| stay_two(seed, planted))
        });
    }
}
