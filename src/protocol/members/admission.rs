//! The member's side of a join: the queue of candidates, and why a candidate is refused or has to
//! wait.
//!
//! A candidate waits until it is linked to every member that this node hears. If a member could not
//! reach the newcomer, one of the two would be evicted again, and the whole cluster would pause. A
//! member that this node does not hear is not waited for, since it is about to be evicted. The same
//! rule keeps out a node that was evicted for a broken link, until the link is back. This node
//! gossips the candidate to the members that it has not met, and they dial it: connections may work
//! in that direction only.
//!
//! Rule: **Admission** (bootstrap).
//!
//! [`Admission`] owns the queue. It reads the facts, the failure detector and the contacts.

use std::collections::BTreeSet;

use super::contacts::Contacts;
use super::facts::Facts;
use super::health::FailureDetector;
use super::interface::{Effect, send};
use super::messages::{JoinRefusal, Msg, Role};
use super::sound::{LINKS_MAX, VIEW_MAX};
use crate::protocol::defect::Defect;
use crate::protocol::types::{Epoch, Member, Millis, NodeId, NodeName};
use crate::protocol::view::View;

/// The capacity of the join queue. Further joiners are not queued, and retry.
const QUEUE_MAX: usize = 64;

/// The timeout, in heartbeats, after which a candidate that has not retried is dropped from the
/// queue.
const QUEUE_HEARTBEATS: u64 = 5;

/// The nodes that have asked this node to admit them, one incarnation per name.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Admission {
    queue: Vec<JoinCandidate>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct JoinCandidate {
    member: Member,
    /// The nodes that it is linked to.
    met: Vec<NodeId>,
    asked: Millis,
}

impl Admission {
    /// Queues or refuses a join request. The joiner is linked to the nodes in `met`.
    pub(super) fn on_join(
        &mut self,
        facts: &Facts,
        health: &FailureDetector,
        contacts: &Contacts,
        member: Member,
        mut met: Vec<NodeId>,
        out: &mut Vec<Effect>,
    ) {
        let id = &member.id;
        if facts.view.contains(id) {
            return out.push(facts.view_is(id, Epoch(0))); // the joiner missed the decision
        }
        if let Some(refusal) = refusal(facts, health, contacts, &member) {
            return out.push(send(id, Msg::Refused(refusal)));
        }
        let is_other = |c: &JoinCandidate| c.member.id.name != id.name;
        self.queue.retain(|c| is_other(c) || c.member.id > *id);
        if self.queue.len() < QUEUE_MAX && self.queue.iter().all(is_other) {
            // No correct node has more links, so this drops none of a valid request.
            met.truncate(LINKS_MAX);
            let asked = facts.now;
            self.queue.push(JoinCandidate { member, met, asked });
        }
    }

    pub(super) fn on_link_down(&mut self, peer: &NodeId) {
        self.queue.retain(|c| c.member.id != *peer);
    }

    /// Drops the candidates that have stopped retrying.
    pub(super) fn drop_silent(&mut self, facts: &Facts) {
        let timeout = facts.heartbeats(QUEUE_HEARTBEATS);
        self.queue.retain(|c| facts.now - c.asked < timeout);
    }

    /// Sends the newly installed view to the candidates that it admits. A joiner can learn of it
    /// only from a node that it is linked to.
    pub(super) fn install(&mut self, facts: &Facts, out: &mut Vec<Effect>) {
        let is_admitted = |c: &mut JoinCandidate| facts.view.contains(&c.member.id);
        let admitted = self.queue.extract_if(.., is_admitted);
        out.extend(admitted.map(|c| facts.view_is(&c.member.id, Epoch(0))));
    }

    /// The joiner to admit next: one per view, and only when all copies of the view are in place. A
    /// sole active member cannot make copies, so it does not wait for them. Nor do members that
    /// lack the memory for them.
    pub(super) fn next_joiner(
        &self,
        facts: &Facts,
        health: &FailureDetector,
        refuses_loss: bool,
    ) -> Option<&Member> {
        let settled = facts.synced || facts.view.active().count() <= 1 || facts.view.waits();
        // A newcomer would not know of a loss that an operator has yet to accept, and would answer
        // clients.
        if !(settled || facts.needs_room())
            || refuses_loss
            || facts.role != Role::Member
            || facts.view.members.len() >= VIEW_MAX
        {
            return None;
        }
        // Guards against older releases. A node without a store might answer clients in a waiting
        // view. One that predates outages would serve the unavailable keys, and one that reports no
        // load would assume that the missing copies exist.
        let is_welcome = |c: &&JoinCandidate| {
            (c.member.store.is_some() || !facts.view.waits())
                && (c.member.knows_outages || facts.view.outages().is_empty())
                && (c.member.reports_load || settled)
        };
        let mut welcome = self.queue.iter().filter(is_welcome);
        let next = welcome.find(|c| c.is_admissible(facts, health));
        next.map(|c| &c.member)
    }

    /// Whether there is a candidate that all members can reach, and whose name is free.
    pub(super) fn has_admissible(&self, facts: &Facts, health: &FailureDetector) -> bool {
        self.queue.iter().any(|c| c.is_admissible(facts, health))
    }

    /// The names of the members that the candidate `joiner` has not met.
    pub(super) fn unmet_by(
        &self,
        facts: &Facts,
        health: &FailureDetector,
        joiner: &NodeId,
    ) -> Vec<NodeName> {
        let candidate = self.queue.iter().find(|c| c.member.id == *joiner);
        let unmet = candidate.into_iter().flat_map(|c| c.unmet(facts, health));
        unmet.map(|id| id.name.clone()).collect()
    }

    /// The members that must learn of a candidate, so that they dial it.
    pub(super) fn unmet<'a>(
        &self,
        facts: &'a Facts,
        health: &FailureDetector,
    ) -> BTreeSet<&'a NodeId> {
        let waiting = self.queue.iter();
        waiting.flat_map(|c| c.unmet(facts, health)).collect()
    }
}

impl JoinCandidate {
    fn is_admissible(&self, facts: &Facts, health: &FailureDetector) -> bool {
        let joiner = &self.member;
        let free = facts
            .view
            .named(&joiner.id.name)
            .is_none_or(|old| facts.dead.contains(&old.id));
        // A cold start could not distinguish two members with copies of the same store.
        let free = free && twin_of(joiner, &facts.view).is_none();
        let reached = self.unmet(facts, health).next().is_none();
        free && facts.links.contains(&joiner.id)
            && (reached || facts.planted.has(Defect::UnmetAdmitted))
    }

    /// The members that this node hears, and that are not linked to the candidate.
    fn unmet<'a>(
        &self,
        facts: &'a Facts,
        health: &FailureDetector,
    ) -> impl Iterator<Item = &'a NodeId> {
        let others = facts.view.ids().filter(|id| **id != facts.me.id);
        others.filter(|id| health.seems_alive(facts, id) && !self.met.contains(id))
    }
}

/// The member with a different name that has the same store as `joiner`.
pub(super) fn twin_of<'a>(joiner: &Member, view: &'a View) -> Option<&'a Member> {
    let is_twin = |it: &&Member| it.store == joiner.store && it.id.name != joiner.id.name;
    joiner.store.and(view.members.iter().find(is_twin))
}

fn refusal(
    facts: &Facts,
    health: &FailureDetector,
    contacts: &Contacts,
    joiner: &Member,
) -> Option<JoinRefusal> {
    let name = &joiner.id.name;
    let living = |m: &&Member| health.seems_alive(facts, &m.id);
    let old = facts.view.named(name);
    if old
        .filter(living)
        .is_some_and(|old| old.addr != joiner.addr)
    {
        return Some(JoinRefusal::NameInUse);
    }
    let in_view = old.map(|m| m.id.incarnation);
    let known = in_view.max(contacts.last_over(name))?;
    let over = joiner.id.incarnation <= known && !facts.planted.has(Defect::Readmit);
    over.then_some(JoinRefusal::Evicted { known })
}

#[cfg(test)]
mod tests;
