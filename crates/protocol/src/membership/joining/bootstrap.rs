//! Cluster bootstrap without split brain: determines whether all nodes that this node knows by name
//! are present and follow it.
//!
//! A cluster is bootstrapped when all known nodes are present, and continues without a majority
//! when all are back. The leader asks every other known node twice.
//!
//! ```text
//!   leader                        each of the others
//!     │ ◀── Hello: looking ────────────│   "I am in no cluster"
//!     │ ─── Hello: invites 1 ─────────▶│
//!     │ ◀── Hello: following, seen 1 ──│   same incarnation, so it has joined nobody else
//!     ▼
//!   bootstraps a cluster, or continues with its own data
//! ```
//!
//! One round is not enough. Suppose that c truthfully reports to a that it is in no cluster, and
//! then joins b's cluster. Then b dies, restarts, and also reports to a that it is in no cluster.
//! Now a has this answer from both, and would bootstrap a second cluster while c has the data.
//!
//! A node in another cluster does not follow the leader. It still answers the second round, to
//! confirm that it remains there: see `foreign.rs`.
//!
//! # Bootstrap by node count
//!
//! The nodes of a service come and go under new names, so nobody can wait for each of them by name.
//! Such nodes are configured with the number of nodes that bootstrap a cluster. A leader bootstraps
//! when that many are present and follow it, and asks only linked nodes. If this number is the most
//! nodes that can exist at a time, no node is left that could hold an earlier cluster.
//!
//! # State
//!
//! Rule: **Bootstrap** (bootstrap).
//!
//! [`BootstrapState`] owns the invitation. [`Bootstrap`] lists what the rule reads.

use std::collections::BTreeSet;

use super::discovery::{BACKOFF_MAX_HEARTBEATS, Contacts};
use super::foreign::Clusters;
use super::hello::Hellos;
use crate::defect::{Defect, Planted};
use crate::membership::facts::Facts;
use crate::membership::messages::{Hello, Role};
use crate::types::{NodeId, NodeName};
use crate::view::View;

/// How many heartbeats a starting node listens for others before it bootstraps a cluster. This
/// exceeds the maximum reconnect backoff, so a member that knows its name dials it in time.
const LISTEN_HEARTBEATS: u64 = BACKOFF_MAX_HEARTBEATS + 1;

/// How many nodes a leader needs, and which ones it has invited.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct BootstrapState {
    /// How many nodes bootstrap a cluster, including this one; 0 if the list of nodes decides.
    begin_with: usize,
    invitation: Option<Invitation>,
    /// How many invitations this incarnation has issued.
    invitations: u64,
}

/// The leader's second round.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Invitation {
    number: u64,
    /// The incarnations that answered the first round.
    asked: Vec<NodeId>,
}

impl BootstrapState {
    pub(crate) fn new(begin_with: usize) -> Self {
        Self {
            begin_with,
            invitation: None,
            invitations: 0,
        }
    }

    pub(crate) fn set_begin_with(&mut self, begin_with: usize) {
        self.begin_with = begin_with;
    }

    pub(crate) fn begin_with(&self) -> usize {
        self.begin_with
    }

    /// Whether bootstrap waits for a number of nodes, whatever their names.
    pub(crate) fn is_by_number(&self) -> bool {
        self.begin_with > 0
    }

    /// The number of the current invitation.
    pub(crate) fn number(&self) -> Option<u64> {
        self.invitation.as_ref().map(|invitation| invitation.number)
    }

    /// Invites the incarnations from [`Bootstrap::to_invite`], unless exactly those are invited
    /// already. `None` withdraws the invitation.
    pub(crate) fn invite(&mut self, asked: Option<Vec<NodeId>>, planted: Planted) {
        let Some(asked) = asked else {
            self.invitation = None;
            return;
        };
        let stands = |invitation: &Invitation| {
            let names = |ids: &[NodeId]| ids.iter().map(|id| id.name.clone()).collect::<Vec<_>>();
            let any_incarnation = planted.has(Defect::AnyIncarnationFollows);
            invitation.asked == asked
                || any_incarnation && names(&invitation.asked) == names(&asked)
        };
        if !self.invitation.as_ref().is_some_and(stands) {
            self.invitations += 1;
            let number = self.invitations;
            self.invitation = Some(Invitation { number, asked });
        }
    }
}

/// Computes whom this node has to ask, who is missing, and whether all follow.
pub(crate) struct Bootstrap<'a> {
    pub(crate) state: &'a BootstrapState,
    pub(crate) facts: &'a Facts,
    pub(crate) contacts: &'a Contacts,
    pub(crate) hellos: &'a Hellos,
    pub(crate) clusters: Clusters<'a>,
}

impl Bootstrap<'_> {
    /// Whether this node may bootstrap a cluster, or continue its own, once all known nodes follow
    /// it. Among nodes that look for a cluster, the lowest name leads. In a cluster without a
    /// majority, every survivor leads.
    pub(crate) fn is_led_by_me(&self) -> bool {
        match self.facts.role {
            Role::Looking => self.to_ask().all(|name| self.facts.me.id.name < *name),
            Role::Following(_) => false,
            Role::Member => !self.facts.is_quorum(self.facts.living()),
        }
    }

    /// The incarnations to invite, if this node leads and all known nodes have reported that they
    /// can follow.
    pub(crate) fn to_invite(&self) -> Option<Vec<NodeId>> {
        self.is_led_by_me().then(|| self.all_present())?
    }

    /// Whether all invited nodes follow this node, each in the incarnation that was invited.
    pub(crate) fn all_follow(&self) -> bool {
        let Some(invitation) = &self.state.invitation else {
            return false;
        };
        invitation.asked.iter().all(|id| self.has_answered(id))
    }

    /// The names that must follow this node before it bootstraps or continues a cluster: all except
    /// voting members, excused nodes, and nodes that are now in another cluster.
    pub(crate) fn to_ask(&self) -> impl Iterator<Item = &NodeName> {
        let votes = |name: &NodeName| {
            let member = self.facts.view.named(name);
            member.is_some_and(|member| !self.facts.dead.contains(&member.id))
        };
        let names = self.contacts.known().map(|member| &member.id.name);
        names.filter(move |name| {
            !votes(name)
                && !self.contacts.is_excused(name)
                && !self.clusters.is_elsewhere(name)
                && (!self.state.is_by_number() || self.is_there(name))
        })
    }

    /// How many more nodes are needed to reach the bootstrap count. Zero if the list decides.
    pub(crate) fn too_few(&self) -> usize {
        if self.facts.role != Role::Looking || self.facts.planted.has(Defect::FewBegin) {
            return 0;
        }
        let others = self.hellos.iter();
        let others = others.filter(|(_, hello)| self.can_follow(hello));
        let names: BTreeSet<&NodeName> = others.map(|(id, _)| &id.name).collect();
        self.state.begin_with.saturating_sub(names.len() + 1)
    }

    /// The names that this node waits for. If this node does not lead, any hello from a name ends
    /// the wait for it.
    pub(crate) fn missing(&self) -> Vec<NodeName> {
        if let Some(invitation) = &self.state.invitation {
            let silent = invitation.asked.iter().filter(|id| !self.has_answered(id));
            return silent.map(|id| id.name.clone()).collect();
        }
        let leads = self.is_led_by_me();
        let there = |name: &NodeName| {
            let mut hellos = self.hellos.of_name(name);
            hellos.any(|(_, hello)| !leads || self.can_follow(hello))
        };
        let missing: Vec<NodeName> = self.to_ask().filter(|name| !there(name)).cloned().collect();
        if !missing.is_empty() {
            return missing;
        }
        match &self.facts.role {
            Role::Following(leader) => self.unmet_members_of(leader),
            Role::Looking if self.too_few() > 0 => self.contacts.sources(self.facts),
            Role::Looking | Role::Member => missing,
        }
    }

    /// Whether members have had time to dial this node. No wait is needed if all names have
    /// membership records on this machine.
    pub(crate) fn has_listened(&self) -> bool {
        let listened =
            self.facts.now - self.facts.joined >= self.facts.heartbeats(LISTEN_HEARTBEATS);
        let has_file = |name: &NodeName| self.contacts.is_neighbour(name);
        listened || !self.state.is_by_number() && self.to_ask().all(has_file)
    }

    /// The current incarnations of all names that this node has to ask; `None` if one is missing or
    /// cannot follow.
    fn all_present(&self) -> Option<Vec<NodeId>> {
        let there = |name: &NodeName| {
            let mut hellos = self.hellos.of_name(name).rev();
            let found = hellos.find(|(_, hello)| self.can_follow(hello));
            found.map(|(id, _)| id.clone())
        };
        let all = self.to_ask().count();
        let there: Vec<NodeId> = self.to_ask().filter_map(there).collect();
        let most = self.facts.planted.has(Defect::MostFollow) && 2 * there.len() + 1 > all;
        let elsewhere = self.clusters.elsewhere().cloned();
        let complete = there.len() == all && self.too_few() == 0;
        (complete || most).then(|| there.into_iter().chain(elsewhere).collect())
    }

    /// Whether `id` has answered the invitation: it follows this node, or is still in another
    /// cluster.
    fn has_answered(&self, id: &NodeId) -> bool {
        let hello = self.hellos.of(id);
        hello.is_some_and(|hello| self.is_answer(id, hello))
    }

    /// Whether the sender has seen this node's invitation, and follows this node or another
    /// survivor: all survivors decide together.
    fn is_answer(&self, id: &NodeId, hello: &Hello) -> bool {
        let number = self.state.number();
        let seen =
            |(inviter, seen): &(NodeId, u64)| *inviter == self.facts.me.id && Some(*seen) == number;
        let has_seen = hello.seen.iter().any(seen);
        let follows = has_seen && hello.role != Role::Looking;
        let stays_away = has_seen && self.clusters.is_foreign(id, hello);
        self.facts.links.contains(id)
            && (stays_away
                || self.can_follow(hello)
                    && (follows || self.facts.planted.has(Defect::HelloIsEnough)))
    }

    /// Whether the sender can follow this node: it is not a member, and follows no node outside
    /// this view.
    fn can_follow(&self, hello: &Hello) -> bool {
        match &hello.role {
            Role::Looking => true,
            Role::Following(leader) => *leader == self.facts.me.id || self.is_live_member(leader),
            Role::Member => false,
        }
    }

    /// Whether `id` is another member of this node's view, and not known dead.
    fn is_live_member(&self, id: &NodeId) -> bool {
        self.facts.role == Role::Member
            && self.facts.view.contains(id)
            && !self.facts.dead.contains(id)
    }

    /// Whether an incarnation of `name` is linked and not known dead.
    fn is_there(&self, name: &NodeName) -> bool {
        let mut incarnations = self.facts.links.incarnations_of(name);
        incarnations.any(|id| !self.facts.dead.contains(id))
    }

    /// The members of the leader's view that are not linked here. The leader may be waiting for
    /// them.
    pub(crate) fn unmet_members_of(&self, leader: &NodeId) -> Vec<NodeName> {
        let view = self.hellos.of(leader);
        let view = view.and_then(|hello| hello.view.as_ref());
        let names = view.into_iter().flat_map(View::ids).map(|id| &id.name);
        let unmet = names
            .filter(|name| !self.facts.links.has_name(name) && **name != self.facts.me.id.name);
        unmet.cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    //! Tests that a leader proceeds only when all known nodes follow it.

    use crate::membership::tests::*;

    #[test]
    fn a_survivor_waits_for_all_known_nodes_and_continues_with_those_that_come_back() {
        let mut net = Net::cluster(3);
        let line = net.sims[2].node.view().cluster;
        net.kill(0);
        net.kill(1);
        net.run(3_000);
        assert_eq!(net.status(2), Status::Suspended);
        net.restart(0, 2);
        net.run(3_000);
        assert_eq!(net.status(2), Status::Suspended);
        assert_eq!(net.sims[2].node.waiting_for(), [name(1)]);
        assert_eq!(net.status(0), Status::Joining);
        net.restart(1, 2);
        net.until(4_000, "all are back", |net| net.serving(&[0, 1, 2]));
        assert_eq!(net.sims[0].node.view().cluster, line);
        assert_eq!(
            (net.losses.len(), net.losses[0].0),
            (1, 2),
            "and it says so"
        );
    }

    #[test]
    fn two_survivors_of_five_go_on_together() {
        let mut net = Net::cluster(5);
        for gone in [0, 2, 3] {
            net.kill(gone);
        }
        net.run(3_000);
        for gone in [0, 2, 3] {
            net.restart(gone, 2);
        }
        net.until(8_000, "all are back", |net| net.serving(&[0, 1, 2, 3, 4]));
        let reporters: BTreeSet<usize> = net.losses.iter().map(|(place, ..)| *place).collect();
        assert_eq!(reporters, BTreeSet::from([1, 4]));
    }

    #[test]
    fn nodes_with_one_list_bootstrap_one_cluster_when_all_are_present() {
        for late in 0..4 {
            let mut net = listed(4);
            net.sims[late].stopped = true;
            net.run(5_000);
            for place in (0..4).filter(|place| *place != late) {
                assert_eq!(net.status(place), Status::Joining);
                assert_eq!(net.sims[place].node.waiting_for(), [name(late)]);
            }
            net.sims[late].stopped = false;
            net.until(10_000, "one cluster", |net| net.serving(&[0, 1, 2, 3]));
        }
    }

    #[test]
    fn a_leader_waits_until_all_known_nodes_are_present() {
        breaks(Defect::MostFollow, |planted| {
            let mut a = Alone::listed(3, planted);
            a.meet(&member(1, 1));
            a.follow(&member(1, 1));
            !a.has_bootstrapped()
        });
    }

    #[test]
    fn a_leader_waits_until_all_follow_its_invitation() {
        breaks(Defect::HelloIsEnough, |planted| {
            let mut a = Alone::listed(3, planted);
            (1..3).for_each(|place| a.meet(&member(place, 1)));
            a.follow(&member(1, 1));
            let waits = !a.has_bootstrapped();
            a.follow(&member(2, 1));
            assert!(a.has_bootstrapped());
            waits
        });
    }

    #[test]
    fn a_follower_that_has_begun_a_new_incarnation_is_invited_again() {
        breaks(Defect::AnyIncarnationFollows, |planted| {
            let mut a = Alone::listed(3, planted);
            (1..3).for_each(|place| a.meet(&member(place, 1)));
            let first = a.invites();
            let (peer, refused) = (member(2, 1).id, false);
            // The peer's new incarnation connects before this node notices the end of the old one.
            a.meet(&member(2, 2));
            a.step(Input::LinkDown { peer, refused });
            a.invites() > first
        });
    }

    /// `n` nodes, of which `begin_with` bootstrap a cluster. Each has a list of all the others.
    fn by_number(n: usize, begin_with: usize) -> Net {
        let mut net = listed(n);
        for sim in &mut net.sims {
            sim.node = sim.node.clone().with_begin(begin_with);
        }
        net
    }

    #[test]
    fn the_configured_number_of_nodes_bootstrap_a_cluster_and_fewer_do_not() {
        breaks(Defect::FewBegin, |planted| {
            let mut net = by_number(4, 3);
            net.sims.iter_mut().for_each(|sim| sim.node.plant(planted));
            for late in [2, 3] {
                net.sims[late].stopped = true;
            }
            net.run(5_000);
            if net.status(0) != Status::Joining {
                return false;
            }
            assert_eq!(net.sims[0].node.begins_later(), Some((3, 2)));
            assert_eq!(net.sims[0].node.waiting_for(), [name(2), name(3)]);
            net.sims[3].stopped = false;
            net.until(5_000, "three begin", |net| net.serving(&[0, 1, 3]));
            assert_eq!(net.sims[0].node.begins_later(), None);
            true
        });
    }

    #[test]
    fn nobody_waits_for_the_name_of_a_replica_that_is_gone() {
        let mut net = by_number(3, 3);
        net.until(5_000, "three begin", |net| net.serving(&[0, 1, 2]));
        net.power_off(1);
        net.power_off(2);
        witness(&mut net, 1, &[0]);
        witness(&mut net, 2, &[0]);
        // Replacements start under other names.
        for place in [3, 4] {
            net.sims.push(Net::boot(member(place, 1)));
            net.link(place, 0);
        }
        net.until(5_000, "it goes on with them", |net| net.serving(&[0, 3, 4]));
    }
}
