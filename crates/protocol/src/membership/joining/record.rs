//! The membership record: the file that a node persists for its next process. Decides what goes
//! into it, and what the records of other nodes on the same machine prove.
//!
//! Rule: **Membership record** (bootstrap).
//!
//! A node persists whom it follows and which view it is in before it announces either. It waits for
//! no stopped node on its own machine, and asks all running ones that were in its cluster.
//!
//! The rule has no state. It reads the facts, and updates the contacts.

use super::discovery::{Contacts, NEVER_MET};
use crate::defect::Defect;
use crate::membership::facts::Facts;
use crate::membership::interface::{Effect, MembershipRecord, Neighbour};
use crate::membership::messages::Role;
use crate::types::{ClusterId, NodeId};

/// Asks the driver to persist the membership record for the next process.
pub(crate) fn remember(facts: &Facts, contacts: &Contacts, out: &mut Vec<Effect>) {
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
pub(crate) fn read_neighbour(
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
mod tests {
    //! Tests what a node writes into its membership record, and what it concludes from the other
    //! records on its machine.

    use crate::membership::tests::*;

    #[test]
    fn a_restarted_node_finds_whom_it_knows_from_its_file() {
        let mut net = Net::cluster(3);
        for gone in [0, 1] {
            net.kill(gone);
        }
        for gone in [0, 1] {
            let memory = net.sims[gone].memory.clone();
            net.restart(gone, 2);
            net.sims[gone].node = net.sims[gone].node.clone().with_memory(&memory);
        }
        // The third node is unreachable for a while. The other two must not bootstrap a cluster
        // without it.
        net.isolate(&[2], &[0, 1]);
        net.run(5_000);
        assert_eq!(
            (net.status(0), net.status(1)),
            (Status::Joining, Status::Joining)
        );
        net.partitions.clear();
        net.until(8_000, "all are back", |net| net.serving(&[0, 1, 2]));
    }

    #[test]
    fn a_node_writes_down_whom_it_follows_before_it_says_so() {
        breaks(Defect::FileLater, |planted| {
            let mut a = Alone::listed(1, planted);
            let b = member(1, 1);
            a.step(Input::LinkUp(b.clone()));
            let view = View::alone(ClusterId(7), b.clone());
            let hello = Hello {
                view: Some(view),
                ..empty_hello(Role::Member)
            };
            let out = a.hear(&b, Msg::Hello(Box::new(hello)));
            let sent = out.iter().position(|e| {
                matches!(
                    e,
                    Effect::Send {
                        msg: Msg::Join { .. },
                        ..
                    }
                )
            });
            let written = out.iter().position(|e| match e {
                Effect::Remember(memory) => memory.known.contains(&b),
                _ => false,
            });
            assert!(sent.is_some(), "{out:?}");
            written.is_some_and(|written| Some(written) < sent)
        });
    }

    #[test]
    fn a_node_asks_those_of_its_machine_that_were_in_its_cluster() {
        breaks(Defect::NeighboursUnasked, |planted| {
            let mut a = Alone::listed(1, planted);
            a.node.recall(ViewId {
                epoch: Epoch(17),
                cluster: ClusterId(7),
            });
            a.step(Input::Neighbours(vec![
                neighbour(1, true),
                neighbour(2, false),
            ]));
            a.node.waiting_for() == [name(1)]
        });
    }
}
