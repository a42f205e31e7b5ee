//! The membership record: the file that a node persists for its next process. Decides what goes
//! into it, and what the records of other nodes on the same machine prove.
//!
//! Rule: **Membership record** (bootstrap).
//!
//! A node persists whom it follows and which view it is in before it announces either. It waits for
//! no stopped node on its own machine, and asks all running ones that were in its cluster.
//!
//! The rule has no state. It reads the facts, and updates the contacts.

use super::contacts::{Contacts, NEVER_MET};
use super::facts::Facts;
use super::interface::{Effect, MembershipRecord, Neighbour};
use super::messages::Role;
use crate::protocol::defect::Defect;
use crate::protocol::types::{ClusterId, NodeId};

/// Asks the driver to persist the membership record for the next process.
pub(super) fn remember(facts: &Facts, contacts: &Contacts, out: &mut Vec<Effect>) {
    if facts.planted.has(Defect::FileLater) {
        return;
    }
    let latest = contacts.latest();
    let mut known = match facts.role {
        Role::Member => facts.view.members.clone(),
        Role::Looking | Role::Following(_) => contacts.known().cloned().collect(),
    };
    // The next process has its own list, which may have been corrected.
    known.retain(|member| member.id.incarnation != NEVER_MET);
    // The next process treats every node with a real incarnation as a member of its cluster.
    for member in &mut known {
        if latest.is_some() && !contacts.last_members().contains(&member.id.name) {
            member.id.incarnation = NEVER_MET;
        }
    }
    out.push(Effect::Remember(MembershipRecord { latest, known }));
}

/// Processes the membership record of another node on this machine. `own` is this node's own
/// cluster. Returns the member that the record proves dead, if any.
#[must_use]
pub(super) fn read_neighbour(
    facts: &Facts,
    contacts: &mut Contacts,
    own: Option<ClusterId>,
    neighbour: &Neighbour,
) -> Option<NodeId> {
    let id = &neighbour.member.id;
    if id.name == facts.me.id.name {
        return None;
    }
    // A record older than the last known incarnation proves nothing: the node may now run on
    // another machine.
    let runs = neighbour.runs
        || contacts
            .last_incarnation(&id.name)
            .is_some_and(|last| last > id);
    contacts.learn_neighbour(&id.name, runs);
    let related = own.is_some() && neighbour.cluster == own;
    let asked = runs && related && !facts.planted.has(Defect::NeighboursUnasked);
    if neighbour.listed {
        contacts.list(facts.now, &neighbour.member);
    } else if asked || contacts.last_incarnation(&id.name).is_some() {
        contacts.learn(facts.now, &neighbour.member);
    }
    // Only one process at a time can lock the record of a name. So an earlier incarnation has
    // ended, and so has this one if its record is not locked.
    let old = &facts.view.named(&id.name)?.id;
    (old < id || old == id && !runs).then(|| old.clone())
}

#[cfg(test)]
mod tests;
