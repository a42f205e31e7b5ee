//! Decides what a node writes into its file for its next process, and what it concludes from the other files of its machine.
//!
//! Rule: **Files** (founding).
//!
//! Before a node tells others whom it follows or which view it is in, it writes this down. A node waits for no process of its own
//! machine that does not run, and asks all that run and were in its cluster.
//!
//! The rule has no state. It reads the facts, and teaches the contacts.

use super::contacts::{Contacts, NEVER_MET};
use super::facts::Facts;
use super::interface::{Effect, Memory, Neighbour};
use super::messages::Role;
use crate::protocol::defect::Defect;
use crate::protocol::types::{ClusterId, NodeId};

/// Makes the driver write down what the next process has to know.
pub(super) fn remember(facts: &Facts, contacts: &Contacts, out: &mut Vec<Effect>) {
    if facts.planted.has(Defect::FileLater) {
        return;
    }
    let latest = contacts.latest();
    let mut known = match facts.role {
        Role::Member => facts.view.members.clone(),
        Role::Looks | Role::Follows(_) => contacts.known().cloned().collect(),
    };
    // The next process has a list of its own, perhaps a corrected one.
    known.retain(|member| member.id.incarnation != NEVER_MET);
    // The next process takes the nodes that were met for members of its cluster.
    for member in &mut known {
        if latest.is_some() && !contacts.fellows().contains(&member.id.name) {
            member.id.incarnation = NEVER_MET;
        }
    }
    out.push(Effect::Remember(Memory { latest, known }));
}

/// Learns what the file of another node of this machine says. `own` is this node's own cluster. Returns the member that the file
/// proves dead, if any.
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
    // A file that is older than the last known life proves nothing: the node may live on another machine.
    let runs = neighbour.runs || contacts.last_life(&id.name).is_some_and(|last| last > id);
    contacts.learn_neighbour(&id.name, runs);
    let related = own.is_some() && neighbour.cluster == own;
    let asked = runs && related && !facts.planted.has(Defect::NeighboursUnasked);
    if neighbour.listed {
        contacts.list(facts.now, &neighbour.member);
    } else if asked || contacts.last_life(&id.name).is_some() {
        contacts.learn(facts.now, &neighbour.member);
    }
    // Only one process at a time can lock the file of a name. So an earlier life has ended, and so has this one if
    // its file is not locked.
    let old = &facts.view.named(&id.name)?.id;
    (old < id || old == id && !runs).then(|| old.clone())
}

#[cfg(test)]
mod tests;
