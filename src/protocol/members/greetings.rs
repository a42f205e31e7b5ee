//! Exchanges greetings with the linked nodes that share no view with this one.
//!
//! Rule: **Greetings** (founding).
//!
//! A node sends its whole greeting again whenever it changes, so it does not matter if an earlier greeting is lost.
//!
//! [`Greetings`] owns what each linked node has said and has been told; all of that ends with the link. It reads the facts and the
//! health of the members.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::Facts;
use super::health::Health;
use super::interface::{Effect, send};
use super::messages::{Greeting, Msg};
use super::sound::EPOCH_MAX;
use crate::protocol::types::{Millis, NodeId, NodeName};

/// After how many heartbeats a greeting is sent again although it has not changed.
pub(super) const GREETING_HEARTBEATS: u64 = 5;
/// After how many heartbeats the link to a silent node outside of the view is closed. Such nodes repeat their greetings
/// several times within that time.
const SILENCE_HEARTBEATS: u64 = 20;

/// The greetings that this node has received and sent.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Greetings {
    /// The last greeting of each linked node.
    received: BTreeMap<NodeId, Greeting>,
    /// The last invitation of each linked node.
    invitations: BTreeMap<NodeId, u64>,
    /// When each linked node that shares no view with this one was last heard.
    heard: BTreeMap<NodeId, Millis>,
    /// This node's greeting, as last sent.
    own: Option<Greeting>,
    /// The serial of the last greeting that was sent to each linked node.
    sent: BTreeMap<NodeId, u64>,
}

impl Greetings {
    pub(super) fn iter(&self) -> impl Iterator<Item = (&NodeId, &Greeting)> {
        self.received.iter()
    }

    /// The greeting of that very life.
    pub(super) fn of(&self, id: &NodeId) -> Option<&Greeting> {
        self.received.get(id)
    }

    /// The greetings of all linked lives of that name.
    pub(super) fn of_name(
        &self,
        name: &NodeName,
    ) -> impl DoubleEndedIterator<Item = (&NodeId, &Greeting)> {
        let life = |incarnation| NodeId {
            name: name.clone(),
            incarnation,
        };
        self.received.range(life(0)..=life(u64::MAX))
    }

    /// Whether any linked life of that name has greeted.
    pub(super) fn has_name(&self, name: &NodeName) -> bool {
        self.of_name(name).next().is_some()
    }

    /// The last invitation of each linked node.
    pub(super) fn invitations(&self) -> Vec<(NodeId, u64)> {
        self.invitations.clone().into_iter().collect()
    }

    /// Whether this greeting, or a later one of its sender, has arrived already.
    pub(super) fn is_outdated(&self, from: &NodeId, greeting: &Greeting) -> bool {
        self.of(from).is_some_and(|it| it.serial >= greeting.serial)
    }

    pub(super) fn insert(&mut self, from: &NodeId, mut greeting: Greeting) {
        // No honest cluster gets that far. The epochs after such a number would soon exceed what other nodes accept.
        greeting.latest = greeting.latest.filter(|it| it.epoch.0 < EPOCH_MAX / 2);
        if greeting.invites > 0 {
            self.invitations.insert(from.clone(), greeting.invites);
        }
        self.received.insert(from.clone(), greeting);
    }

    /// Gives this node's `greeting` its serial, and sends it to those of the `audience` that do not have it yet.
    pub(super) fn send(
        &mut self,
        mut greeting: Greeting,
        audience: &[NodeId],
        out: &mut Vec<Effect>,
    ) {
        greeting.serial = self.own.as_ref().map_or(0, |own| own.serial);
        if self.own.as_ref() != Some(&greeting) {
            greeting.serial += 1;
        }
        for peer in audience {
            if self.sent.insert(peer.clone(), greeting.serial) != Some(greeting.serial) {
                out.push(send(peer, Msg::Greeting(Box::new(greeting.clone()))));
            }
        }
        self.own = Some(greeting);
    }

    /// Makes the next [`Self::send`] reach everybody again: greetings may get lost.
    pub(super) fn repeat(&mut self) {
        self.sent.clear();
    }

    /// Records a sign of life of a linked node that shares no view with this one.
    pub(super) fn hear(&mut self, now: Millis, from: &NodeId) {
        if let Some(heard) = self.heard.get_mut(from) {
            *heard = now;
        } else {
            self.heard.insert(from.clone(), now);
        }
    }

    /// Restarts all silence timeouts: those of nodes that the new view leaves out may be outdated.
    pub(super) fn hear_all(&mut self, now: Millis) {
        self.heard.values_mut().for_each(|heard| *heard = now);
    }

    /// Takes a pause of this process off the silence of each node, since this node could not hear it meanwhile.
    pub(super) fn on_pause(&mut self, pause: Millis) {
        for heard in self.heard.values_mut() {
            *heard = *heard + pause;
        }
    }

    /// Closes the links to silent nodes that share no view with this one, so that they are dialled again.
    pub(super) fn hang_up_silent(&mut self, facts: &Facts, health: &Health, out: &mut Vec<Effect>) {
        let (now, patience) = (facts.now, facts.heartbeats(SILENCE_HEARTBEATS));
        self.heard.retain(|id, heard| {
            let is_silent = !health.watches(id) && now - *heard >= patience;
            if is_silent {
                out.push(Effect::Hangup(id.clone()));
            }
            !is_silent
        });
    }

    pub(super) fn on_link_down(&mut self, peer: &NodeId) {
        self.received.remove(peer);
        self.invitations.remove(peer);
        self.heard.remove(peer);
        self.sent.remove(peer);
    }
}

/// The nodes to greet: all linked nodes that share no view with this one. The `unmet` members are greeted as well: a candidate has
/// not met them, and they have to learn its name. In a view that waits for folders, all members are.
pub(super) fn audience(facts: &Facts, health: &Health, unmet: &BTreeSet<&NodeId>) -> Vec<NodeId> {
    let is_greeted = |id: &&NodeId| !health.watches(id) || unmet.contains(id) || facts.view.waits();
    facts.links.ids().filter(is_greeted).cloned().collect()
}

#[cfg(test)]
mod tests;
