//! Finds out whether all nodes that this one knows by name are there and follow it.
//!
//! A cluster is founded when everybody is there, and goes on without a majority when everybody is back. A leader asks all
//! others that it knows by name, twice.
//!
//! ```text
//!   leader                         each of the others
//!     │ ◀── Greeting: looks ────────────│   "I am in no cluster"
//!     │ ─── Greeting: invites 1 ───────▶│
//!     │ ◀── Greeting: follows, seen 1 ──│   in the same life: it has joined nobody else meanwhile
//!     ▼
//!   founds a cluster, or goes on with what it has
//! ```
//!
//! One question is not enough. Say c tells a, truthfully, that it is in no cluster, and then joins the cluster of b. Then b
//! dies, restarts, and tells a that it is in no cluster either. Now a has heard this from both, and would found a second
//! cluster while c has the data.
//!
//! A node that is in another cluster follows nobody. It answers the second question as well, and says that it is still there: see
//! `foreign`.
//!
//! # Nodes that begin by number
//!
//! The nodes of a service come and go under new names, so nobody can wait for each of them by name. Such nodes are told how many of them
//! begin a cluster. A leader founds one when that many are there and follow it, and asks no name that it is not linked with. If this is the
//! number of all nodes that there can be at a time, nobody is left who could have an earlier cluster.
//!
//! # State
//!
//! Rule: **Everybody follows** (founding).
//!
//! [`RollCall`] owns the invitation. [`Everybody`] lists what the rule reads.

use std::collections::BTreeSet;

use super::contacts::{Contacts, PAUSE_HEARTBEATS};
use super::facts::Facts;
use super::foreign::Clusters;
use super::greetings::Greetings;
use super::messages::{Greeting, Role};
use crate::protocol::defect::{Defect, Planted};
use crate::protocol::types::{NodeId, NodeName};
use crate::protocol::view::View;

/// For how many heartbeats a node that starts listens for others before it founds a cluster. A member that knows its name
/// dials it within that time.
const LISTEN_HEARTBEATS: u64 = PAUSE_HEARTBEATS + 1;

/// How many nodes a leader needs, and which ones it has invited.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct RollCall {
    /// How many nodes begin a cluster, this one included; 0 if the list of nodes decides that.
    begin_with: usize,
    invitation: Option<Invitation>,
    /// How many invitations this life has made.
    invitations: u64,
}

/// The second question of a leader.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Invitation {
    number: u64,
    /// The lives that answered the first question.
    asked: Vec<NodeId>,
}

impl RollCall {
    pub(super) fn new(begin_with: usize) -> Self {
        Self {
            begin_with,
            invitation: None,
            invitations: 0,
        }
    }

    pub(super) fn set_begin_with(&mut self, begin_with: usize) {
        self.begin_with = begin_with;
    }

    pub(super) fn begin_with(&self) -> usize {
        self.begin_with
    }

    /// Whether a number of nodes begins a cluster, whatever their names are.
    pub(super) fn is_by_number(&self) -> bool {
        self.begin_with > 0
    }

    /// The number of the invitation that stands.
    pub(super) fn number(&self) -> Option<u64> {
        self.invitation.as_ref().map(|invitation| invitation.number)
    }

    /// Invites the lives of [`Everybody::to_invite`], unless exactly these are invited already. `None` withdraws the invitation.
    pub(super) fn invite(&mut self, asked: Option<Vec<NodeId>>, planted: Planted) {
        let Some(asked) = asked else {
            self.invitation = None;
            return;
        };
        let stands = |invitation: &Invitation| {
            let names = |ids: &[NodeId]| ids.iter().map(|id| id.name.clone()).collect::<Vec<_>>();
            let any_life = planted.has(Defect::AnyLifeFollows);
            invitation.asked == asked || any_life && names(&invitation.asked) == names(&asked)
        };
        if !self.invitation.as_ref().is_some_and(stands) {
            self.invitations += 1;
            let number = self.invitations;
            self.invitation = Some(Invitation { number, asked });
        }
    }
}

/// Tells whom this node has to ask, who is missing, and whether all follow.
pub(super) struct Everybody<'a> {
    pub(super) roll_call: &'a RollCall,
    pub(super) facts: &'a Facts,
    pub(super) contacts: &'a Contacts,
    pub(super) greetings: &'a Greetings,
    pub(super) clusters: Clusters<'a>,
}

impl Everybody<'_> {
    /// Whether this node may found a cluster, or go on with its own, once everybody follows it. Of the nodes that look for
    /// a cluster, the first by name leads; in a cluster without a majority, each survivor does.
    pub(super) fn is_led_by_me(&self) -> bool {
        match self.facts.role {
            Role::Looks => self.to_ask().all(|name| self.facts.me.id.name < *name),
            Role::Follows(_) => false,
            Role::Member => !self.facts.is_quorum(self.facts.living()),
        }
    }

    /// The lives to invite, if this node leads and everybody has said that it can follow.
    pub(super) fn to_invite(&self) -> Option<Vec<NodeId>> {
        self.is_led_by_me().then(|| self.everybody_there())?
    }

    /// Whether everybody follows this node, each in the life that was invited.
    pub(super) fn follows(&self) -> bool {
        let Some(invitation) = &self.roll_call.invitation else {
            return false;
        };
        invitation.asked.iter().all(|id| self.has_answered(id))
    }

    /// The names that must follow this node before it founds a cluster or goes on: all but voting members, excused ones, and
    /// nodes that are in another cluster now.
    pub(super) fn to_ask(&self) -> impl Iterator<Item = &NodeName> {
        let votes = |name: &NodeName| {
            let member = self.facts.view.named(name);
            member.is_some_and(|member| !self.facts.dead.contains(&member.id))
        };
        let names = self.contacts.known().map(|member| &member.id.name);
        names.filter(move |name| {
            !votes(name)
                && !self.contacts.is_excused(name)
                && !self.clusters.is_elsewhere(name)
                && (!self.roll_call.is_by_number() || self.is_there(name))
        })
    }

    /// How many nodes are missing until as many are there as begin a cluster. None are if the list decides that.
    pub(super) fn too_few(&self) -> usize {
        if self.facts.role != Role::Looks || self.facts.planted.has(Defect::FewBegin) {
            return 0;
        }
        let others = self.greetings.iter();
        let others = others.filter(|(_, greeting)| self.can_follow(greeting));
        let names: BTreeSet<&NodeName> = others.map(|(id, _)| &id.name).collect();
        self.roll_call.begin_with.saturating_sub(names.len() + 1)
    }

    /// The names that this node waits for. If this node does not lead, any greeting from a name ends the wait for it.
    pub(super) fn missing(&self) -> Vec<NodeName> {
        if let Some(invitation) = &self.roll_call.invitation {
            let silent = invitation.asked.iter().filter(|id| !self.has_answered(id));
            return silent.map(|id| id.name.clone()).collect();
        }
        let leads = self.is_led_by_me();
        let there = |name: &NodeName| {
            let mut greetings = self.greetings.iter();
            greetings
                .any(|(id, greeting)| id.name == *name && (!leads || self.can_follow(greeting)))
        };
        let missing: Vec<NodeName> = self.to_ask().filter(|name| !there(name)).cloned().collect();
        if !missing.is_empty() {
            return missing;
        }
        match &self.facts.role {
            Role::Follows(leader) => self.unmet_members_of(leader),
            Role::Looks if self.too_few() > 0 => self.contacts.sources(self.facts),
            Role::Looks | Role::Member => missing,
        }
    }

    /// Whether members had time to dial this node. There is no need to wait if the files of this machine have all names.
    pub(super) fn has_listened(&self) -> bool {
        let listened =
            self.facts.now - self.facts.joined >= self.facts.heartbeats(LISTEN_HEARTBEATS);
        let has_file = |name: &NodeName| self.contacts.is_neighbour(name);
        listened || !self.roll_call.is_by_number() && self.to_ask().all(has_file)
    }

    /// The present lives of all names that this node has to ask; `None` if one is missing or cannot follow it.
    fn everybody_there(&self) -> Option<Vec<NodeId>> {
        let there = |name: &NodeName| {
            let mut greetings = self.greetings.of_name(name).rev();
            let found = greetings.find(|(_, greeting)| self.can_follow(greeting));
            found.map(|(id, _)| id.clone())
        };
        let all = self.to_ask().count();
        let there: Vec<NodeId> = self.to_ask().filter_map(there).collect();
        let most = self.facts.planted.has(Defect::MostFollow) && 2 * there.len() + 1 > all;
        let elsewhere = self.clusters.elsewhere().cloned();
        let complete = there.len() == all && self.too_few() == 0;
        (complete || most).then(|| there.into_iter().chain(elsewhere).collect())
    }

    /// Whether that life has answered the invitation: it follows this node, or is still in another cluster.
    fn has_answered(&self, id: &NodeId) -> bool {
        let greeting = self.greetings.of(id);
        greeting.is_some_and(|greeting| self.is_answer(id, greeting))
    }

    /// Whether the sender has seen this node's invitation, and follows this node or another survivor: all survivors
    /// decide together.
    fn is_answer(&self, id: &NodeId, greeting: &Greeting) -> bool {
        let number = self.roll_call.number();
        let seen =
            |(inviter, seen): &(NodeId, u64)| *inviter == self.facts.me.id && Some(*seen) == number;
        let has_seen = greeting.seen.iter().any(seen);
        let follows = has_seen && greeting.role != Role::Looks;
        let stays_away = has_seen && self.clusters.is_foreign(id, greeting);
        self.facts.links.contains(id)
            && (stays_away
                || self.can_follow(greeting)
                    && (follows || self.facts.planted.has(Defect::GreetingIsEnough)))
    }

    /// Whether the sender can follow this node: it is no member, and follows nobody outside of this view.
    fn can_follow(&self, greeting: &Greeting) -> bool {
        match &greeting.role {
            Role::Looks => true,
            Role::Follows(leader) => *leader == self.facts.me.id || self.is_fellow(leader),
            Role::Member => false,
        }
    }

    /// Whether that node is another member of this node's view, and not known dead.
    fn is_fellow(&self, id: &NodeId) -> bool {
        self.facts.role == Role::Member
            && self.facts.view.contains(id)
            && !self.facts.dead.contains(id)
    }

    /// Whether a life of that name is linked that is not known to be over.
    fn is_there(&self, name: &NodeName) -> bool {
        let mut lives = self.facts.links.lives_of(name);
        lives.any(|id| !self.facts.dead.contains(id))
    }

    /// The members of the leader's view that are not linked here. The leader may be waiting for them.
    fn unmet_members_of(&self, leader: &NodeId) -> Vec<NodeName> {
        let view = self.greetings.of(leader);
        let view = view.and_then(|greeting| greeting.view.as_ref());
        let names = view.into_iter().flat_map(View::ids).map(|id| &id.name);
        let unmet = names
            .filter(|name| !self.facts.links.has_name(name) && **name != self.facts.me.id.name);
        unmet.cloned().collect()
    }
}

#[cfg(test)]
mod tests;
