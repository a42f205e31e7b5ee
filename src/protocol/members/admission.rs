//! How a member admits a node that asks for it: the queue of candidates, and why a candidate is refused or has to wait.
//!
//! A candidate waits until each member that this node hears is linked to it. If a member could not reach the newcomer, one of the two
//! would be voted out again, after a pause for everybody. A member that this node does not hear is not waited for: it is about to be
//! voted out itself. The same rule keeps a node away that was voted out for a broken link, until the link exists again. Members that
//! a candidate has not met hear of it from this node, and dial it: it may be that only they can.
//!
//! Rule: **Admission** (founding).
//!
//! [`Admission`] owns the queue. It reads the facts, the health of the members, and the contacts.

use std::collections::BTreeSet;

use super::contacts::Contacts;
use super::facts::Facts;
use super::health::Health;
use super::interface::{Effect, send};
use super::messages::{Msg, Refusal, Role};
use super::sound::{LINKS_MAX, VIEW_MAX};
use crate::protocol::defect::Defect;
use crate::protocol::types::{Epoch, Member, Millis, NodeId, NodeName};
use crate::protocol::view::View;

/// The most joiners in the queue. Further ones are not queued, and ask again.
const QUEUE_MAX: usize = 64;

/// For how many heartbeats a candidate stays in the queue without asking again.
const QUEUE_HEARTBEATS: u64 = 5;

/// The nodes that have asked this one to admit them, one life per name.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Admission {
    queue: Vec<Candidate>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Candidate {
    member: Member,
    /// The nodes that it is linked to.
    met: Vec<NodeId>,
    asked: Millis,
}

impl Admission {
    /// Queues or refuses a node that asks to be admitted. It is linked to the nodes in `met`.
    pub(super) fn on_join(
        &mut self,
        facts: &Facts,
        health: &Health,
        contacts: &Contacts,
        member: Member,
        mut met: Vec<NodeId>,
        out: &mut Vec<Effect>,
    ) {
        let id = &member.id;
        if facts.view.contains(id) {
            return out.push(facts.view_is(id, Epoch(0))); // the decision got lost
        }
        if let Some(refusal) = refusal(facts, health, contacts, &member) {
            return out.push(send(id, Msg::Refused(refusal)));
        }
        let is_other = |c: &Candidate| c.member.id.name != id.name;
        self.queue.retain(|c| is_other(c) || c.member.id > *id);
        if self.queue.len() < QUEUE_MAX && self.queue.iter().all(is_other) {
            // No honest node has more links, and the members come first among those that count.
            met.truncate(LINKS_MAX);
            let asked = facts.now;
            self.queue.push(Candidate { member, met, asked });
        }
    }

    pub(super) fn on_link_down(&mut self, peer: &NodeId) {
        self.queue.retain(|c| c.member.id != *peer);
    }

    /// Drops the candidates that have stopped asking.
    pub(super) fn drop_silent(&mut self, facts: &Facts) {
        let patience = facts.heartbeats(QUEUE_HEARTBEATS);
        self.queue.retain(|c| facts.now - c.asked < patience);
    }

    /// Shows the view just installed to the candidates that it admits. A joiner hears of it only from a node that is linked to it.
    pub(super) fn install(&mut self, facts: &Facts, out: &mut Vec<Effect>) {
        let is_admitted = |c: &mut Candidate| facts.view.contains(&c.member.id);
        let admitted = self.queue.extract_if(.., is_admitted);
        out.extend(admitted.map(|c| facts.view_is(&c.member.id, Epoch(0))));
    }

    /// The joiner to admit next: one per view, and only when all copies of the view are in place. A sole active member can
    /// make no copies, so it does not wait for them. Nor do members that have no memory for them.
    pub(super) fn next_joiner(
        &self,
        facts: &Facts,
        health: &Health,
        refuses_loss: bool,
    ) -> Option<&Member> {
        let settled = facts.synced || facts.view.active().count() <= 1 || facts.view.waits();
        // A newcomer would not know of a loss that an operator must accept first, and would answer clients.
        if !(settled || facts.needs_room())
            || refuses_loss
            || facts.role != Role::Member
            || facts.view.members.len() >= VIEW_MAX
        {
            return None;
        }
        // A node without a folder may be of a release that would answer in a view that waits.
        // In the same way, one that knows no outages would serve the keys that wait, and an older one would take missing copies for granted.
        let is_welcome = |c: &&Candidate| {
            (c.member.folder.is_some() || !facts.view.waits())
                && (c.member.knows_outages || facts.view.outages().is_empty())
                && (c.member.reports_load || settled)
        };
        let mut welcome = self.queue.iter().filter(is_welcome);
        let next = welcome.find(|c| c.is_admissible(facts, health));
        next.map(|c| &c.member)
    }

    /// Whether a candidate waits that all members can reach, and whose name is free.
    pub(super) fn has_admissible(&self, facts: &Facts, health: &Health) -> bool {
        self.queue.iter().any(|c| c.is_admissible(facts, health))
    }

    /// The names of the members that a waiting node has not met.
    pub(super) fn unmet_by(
        &self,
        facts: &Facts,
        health: &Health,
        joiner: &NodeId,
    ) -> Vec<NodeName> {
        let candidate = self.queue.iter().find(|c| c.member.id == *joiner);
        let unmet = candidate.into_iter().flat_map(|c| c.unmet(facts, health));
        unmet.map(|id| id.name.clone()).collect()
    }

    /// The members that have to hear of a candidate, so that they dial it.
    pub(super) fn unmet<'a>(&self, facts: &'a Facts, health: &Health) -> BTreeSet<&'a NodeId> {
        let waiting = self.queue.iter();
        waiting.flat_map(|c| c.unmet(facts, health)).collect()
    }
}

impl Candidate {
    fn is_admissible(&self, facts: &Facts, health: &Health) -> bool {
        let joiner = &self.member;
        let free = facts
            .view
            .named(&joiner.id.name)
            .is_none_or(|old| facts.dead.contains(&old.id));
        // Two members with copies of one folder could not be told apart after a stop of all.
        let free = free && twin_of(joiner, &facts.view).is_none();
        let reached = self.unmet(facts, health).next().is_none();
        free && facts.links.contains(&joiner.id)
            && (reached || facts.planted.has(Defect::UnmetAdmitted))
    }

    /// The members that this node hears, and that are not linked to the candidate.
    fn unmet<'a>(&self, facts: &'a Facts, health: &Health) -> impl Iterator<Item = &'a NodeId> {
        let others = facts.view.ids().filter(|id| **id != facts.me.id);
        others.filter(|id| health.seems_alive(facts, id) && !self.met.contains(id))
    }
}

/// The member of another name that has the same folder as `joiner`.
pub(super) fn twin_of<'a>(joiner: &Member, view: &'a View) -> Option<&'a Member> {
    let is_twin = |it: &&Member| it.folder == joiner.folder && it.id.name != joiner.id.name;
    joiner.folder.and(view.members.iter().find(is_twin))
}

fn refusal(
    facts: &Facts,
    health: &Health,
    contacts: &Contacts,
    joiner: &Member,
) -> Option<Refusal> {
    let name = &joiner.id.name;
    let living = |m: &&Member| health.seems_alive(facts, &m.id);
    let old = facts.view.named(name);
    if old
        .filter(living)
        .is_some_and(|old| old.addr != joiner.addr)
    {
        return Some(Refusal::NameInUse);
    }
    let in_view = old.map(|m| m.id.incarnation);
    let known = in_view.max(contacts.last_over(name))?;
    let over = joiner.id.incarnation <= known && !facts.planted.has(Defect::Readmit);
    over.then_some(Refusal::Evicted { known })
}

#[cfg(test)]
mod tests;
