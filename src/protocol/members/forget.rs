//! Carries out an operator's `forget` (manual downing): the named nodes count as dead and nobody
//! waits for them, unless this node still hears them.
//!
//! Rule: **Forget** (views).
//!
//! [`Forgets`] owns the pending commands. It reads the facts and the failure detector, and marks
//! names in the contacts.

use super::commands::PendingCommands;
use super::contacts::Contacts;
use super::facts::Facts;
use super::health::FailureDetector;
use super::interface::{Effect, Failure};
use super::messages::Hello;
use crate::protocol::types::{Millis, NodeId, NodeName};
use crate::protocol::view::View;

/// The `forget` commands that are pending until their members are evicted.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Forgets(PendingCommands<Vec<NodeId>>);

impl Forgets {
    /// Stops waiting for `names`, and returns the members among them, which now count as dead. On
    /// failure nothing changes.
    pub(super) fn forget(
        &self,
        facts: &Facts,
        health: &FailureDetector,
        contacts: &mut Contacts,
        names: &[NodeName],
    ) -> Result<Vec<NodeId>, Failure> {
        let objection = |name| objection(facts, health, contacts, name);
        let full = self.0.is_full().then_some(Failure::Overtaken);
        if let Some(failure) = names.iter().find_map(objection).or(full) {
            return Err(failure);
        }
        let mut members = Vec::new();
        for name in names {
            let member = facts.view.named(name).map(|m| &m.id);
            if let Some(last) = member.max(contacts.last_incarnation(name)).cloned() {
                contacts.forget(&last);
            }
            members.extend(member.cloned());
        }
        Ok(members)
    }

    /// Answers the command `token` as soon as `members` are out of the view.
    pub(super) fn wait_for(
        &mut self,
        facts: &Facts,
        members: Vec<NodeId>,
        token: u64,
        out: &mut Vec<Effect>,
    ) {
        self.0.push(facts, members, token);
        self.answer_decided(&facts.view, out);
    }

    /// Answers the forget commands whose nodes are no longer in the view.
    pub(super) fn answer_decided(&mut self, view: &View, out: &mut Vec<Effect>) {
        let are_out = |ids: &[NodeId]| !ids.iter().any(|id| view.contains(id));
        self.0.answer(|c| are_out(&c.about), &Ok(()), out);
    }

    /// Fails the commands that have timed out because the `missing` nodes do not answer.
    pub(super) fn fail_late(&mut self, now: Millis, missing: Vec<NodeName>, out: &mut Vec<Effect>) {
        let failure = Err(Failure::Waits(missing));
        self.0.answer(|c| c.is_late(now), &failure, out);
    }

    /// Fails all commands, because this incarnation is ending.
    pub(super) fn abandon(&mut self, out: &mut Vec<Effect>) {
        self.0.answer(|_| true, &Err(Failure::Overtaken), out);
    }
}

/// The members that an operator has declared dead on the sender. An operator can forget a member on
/// any node, even on one that is about to join.
pub(super) fn vouched_for(facts: &Facts, health: &FailureDetector, hello: &Hello) -> Vec<NodeId> {
    let is_gone = |id: &&NodeId| facts.view.contains(id) && !health.heard_lately(facts, id);
    hello.forgotten.iter().filter(is_gone).cloned().collect()
}

/// Why `name` cannot be forgotten, if it cannot.
fn objection(
    facts: &Facts,
    health: &FailureDetector,
    contacts: &Contacts,
    name: &NodeName,
) -> Option<Failure> {
    let member = facts.view.named(name).map(|m| &m.id);
    let is_alive = match member {
        // A member that has been silent for one lease is reported as missing. From then on the
        // operator is trusted.
        Some(id) => health.seems_alive(facts, id) && health.heard_lately(facts, id),
        None => facts.links.has_name(name),
    };
    if *name == facts.me.id.name {
        Some(Failure::Myself)
    } else if is_alive {
        Some(Failure::Alive(name.clone()))
    } else {
        let known = member.or(contacts.last_incarnation(name));
        known.is_none().then(|| Failure::Unknown(name.clone()))
    }
}

#[cfg(test)]
mod tests;
