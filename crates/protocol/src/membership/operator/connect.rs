//! Answers an operator's `connect`: it succeeds once the peer is in this node's view, and otherwise
//! reports why the peer is not.
//!
//! Rule: **Connect** (bootstrap).
//!
//! [`Connects`] owns the pending commands, which outlive an incarnation. It adds their peers to the
//! contacts, and removes a peer again if it belongs to another cluster. It reads the other rules'
//! state about the peer.

use crate::membership::commands::{PendingCommand, PendingCommands};
use crate::membership::facts::Facts;
use crate::membership::interface::{CommandFailure, Effect, answer};
use crate::membership::joining::bootstrap::Bootstrap;
use crate::membership::joining::discovery::Contacts;
use crate::membership::joining::foreign::Clusters;
use crate::membership::joining::hello::Hellos;
use crate::membership::messages::Role;
use crate::types::{Millis, NodeId, NodeName};

/// The pending `connect` commands.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Connects(PendingCommands<NodeId>);

impl Connects {
    /// Registers a command. Returns false if it failed immediately.
    pub(crate) fn begin(
        &mut self,
        facts: &Facts,
        contacts: &mut Contacts,
        peer: NodeId,
        token: u64,
        out: &mut Vec<Effect>,
    ) -> bool {
        let linked = facts.links.get(&peer);
        if !facts.view.contains(&peer) && (linked.is_none() || self.0.is_full()) {
            out.push(answer(token, Err(CommandFailure::NoAnswer)));
            return false;
        }
        if let Some(member) = linked {
            contacts.list(facts.now, member);
        }
        self.0.push(facts, peer, token);
        true
    }

    pub(crate) fn waiting(&self) -> &PendingCommands<NodeId> {
        &self.0
    }

    /// Answers the commands whose result is known: the peer is a member of this cluster, or of
    /// another one.
    pub(crate) fn answer_decided(
        &mut self,
        facts: &Facts,
        contacts: &mut Contacts,
        hellos: &Hellos,
        out: &mut Vec<Effect>,
    ) {
        if self.0.is_empty() {
            return;
        }
        let is_member = |c: &PendingCommand<NodeId>| facts.view.named(&c.about.name).is_some();
        self.0.answer(is_member, &Ok(()), out);
        let clusters = Clusters {
            facts,
            contacts,
            hellos,
            connects: &self.0,
        };
        let elsewhere = hellos.iter().filter(|(id, hello)| {
            let theirs = hello.view.as_ref();
            theirs.is_some_and(|theirs| match facts.role {
                Role::Member => theirs.cluster != facts.view.cluster,
                Role::Looking | Role::Following(_) => !clusters.may_join(id, hello, theirs),
            })
        });
        let elsewhere: Vec<&NodeId> = elsewhere.map(|(id, _)| id).collect();
        let is_elsewhere = |c: &PendingCommand<NodeId>| elsewhere.contains(&&c.about);
        self.fail(is_elsewhere, CommandFailure::Established, contacts, out);
    }

    /// The peer of the oldest command that has timed out.
    pub(crate) fn first_late(&self, now: Millis) -> Option<NodeId> {
        let late = self.0.iter().find(|c| c.is_late(now));
        late.map(|c| c.about.clone())
    }

    /// Fails the commands for `peer` that have timed out.
    pub(crate) fn fail_late(
        &mut self,
        now: Millis,
        peer: &NodeId,
        failure: CommandFailure,
        contacts: &mut Contacts,
        out: &mut Vec<Effect>,
    ) {
        let is_it = |c: &PendingCommand<NodeId>| c.is_late(now) && c.about == *peer;
        self.fail(is_it, failure, contacts, out);
    }

    /// Fails the commands for `peer`, which knows another live node with this node's name.
    pub(crate) fn on_name_in_use(&mut self, peer: &NodeName, out: &mut Vec<Effect>) {
        let failure = Err(CommandFailure::NameInUse);
        self.0.answer(|c| c.about.name == *peer, &failure, out);
    }

    /// Fails all commands, because this node is leaving.
    pub(crate) fn abandon(&mut self, out: &mut Vec<Effect>) {
        self.0
            .answer(|_| true, &Err(CommandFailure::Overtaken), out);
    }

    /// Fails the matching commands. A peer of another cluster is removed from the contacts, since
    /// naming it was a mistake.
    fn fail(
        &mut self,
        matches: impl Fn(&PendingCommand<NodeId>) -> bool,
        failure: CommandFailure,
        contacts: &mut Contacts,
        out: &mut Vec<Effect>,
    ) {
        if failure == CommandFailure::Established {
            for connect in self.0.iter().filter(|c| matches(c)) {
                contacts.remove(&connect.about.name);
            }
        }
        self.0.answer(matches, &Err(failure), out);
    }
}

/// Why `peer` is not in this node's view yet. `unmet` are the members that it has not met.
pub(crate) fn why_late(
    peer: &NodeId,
    bootstrap: &Bootstrap,
    unmet: Vec<NodeName>,
) -> CommandFailure {
    let hello = bootstrap.hellos.of(peer);
    if hello.is_some_and(|hello| bootstrap.clusters.is_foreign(peer, hello)) {
        return CommandFailure::Established;
    }
    let mut missing = bootstrap.missing();
    missing.extend(unmet);
    match missing.is_empty() {
        true => CommandFailure::NoAnswer,
        false => CommandFailure::Waits(missing),
    }
}

#[cfg(test)]
mod tests {
    //! Tests what an operator's `connect` does, and how it is answered.

    use crate::membership::tests::*;

    #[test]
    fn two_new_nodes_join() {
        let mut net = Net::new(2);
        net.connect(0, 1, 1);
        let ms = net.until(300, "a pair", |net| net.serving(&[0, 1]));
        assert!(ms < 150, "{ms}");
        assert_eq!(net.answer(1), Some(Ok(())));
    }

    #[test]
    fn crossed_connects_make_one_cluster() {
        let mut net = Net::new(2);
        net.connect(0, 1, 1);
        net.connect(1, 0, 2);
        net.until(1_500, "a pair", |net| net.serving(&[0, 1]));
        assert_eq!((net.answer(1), net.answer(2)), (Some(Ok(())), Some(Ok(()))));
    }

    #[test]
    fn connects_in_a_cycle_make_one_cluster() {
        for order in [[0, 1, 2], [2, 1, 0], [1, 0, 2]] {
            let mut net = Net::new(3);
            for (token, from) in order.into_iter().enumerate() {
                net.connect(from, (from + 1) % 3, token as u64);
            }
            net.until(4_000, "a cycle of three", |net| net.serving(&[0, 1, 2]));
            assert!((0..3).all(|token| net.answer(token) == Some(Ok(()))));
        }
    }

    #[test]
    fn a_third_node_joins_through_any_member() {
        for via in [0, 1] {
            let mut net = Net::cluster(2);
            net.sims.push(Net::boot(member(2, 1)));
            net.connect(2, via, 7);
            net.until(1_000, "three", |net| net.serving(&[0, 1, 2]));
            assert_eq!(net.answer(7), Some(Ok(())));
        }
    }

    #[test]
    fn an_established_node_invites_the_one_it_connects_to() {
        let mut net = Net::cluster(2);
        net.sims.push(Net::boot(member(2, 1)));
        net.connect(1, 2, 7);
        net.until(1_000, "three", |net| net.serving(&[0, 1, 2]));
        assert_eq!(net.answer(7), Some(Ok(())));
        net.connect(0, 2, 8);
        assert_eq!(net.answer(8), Some(Ok(())), "a member is connected already");
    }

    #[test]
    fn two_established_clusters_refuse_each_other() {
        let mut net = Net::cluster(2);
        net.sims.push(Net::boot(member(2, 1)));
        net.sims.push(Net::boot(member(3, 1)));
        net.connect(2, 3, 5);
        net.until(1_000, "a second pair", |net| net.serving(&[2, 3]));
        net.connect(1, 2, 6);
        net.connect(3, 0, 7);
        net.run(1_000);
        assert_eq!(net.answer(6), Some(Err(CommandFailure::Established)));
        assert_eq!(net.answer(7), Some(Err(CommandFailure::Established)));
        assert!(net.serving(&[0, 1]) && net.serving(&[2, 3]));
    }

    #[test]
    fn nobody_answers_a_connect_that_leads_nowhere() {
        let mut net = Net::new(2);
        net.link(0, 1);
        net.sims[1].stopped = true;
        net.connect(0, 1, 1);
        net.run(6_000);
        assert_eq!(
            (net.answer(1), net.status(0)),
            (
                Some(Err(CommandFailure::Waits(vec![name(1)]))),
                Status::Joining
            )
        );
        net.input(
            0,
            Input::Connect {
                peer: member(4, 1).id,
                token: 2,
            },
        );
        assert_eq!(
            net.answer(2),
            Some(Err(CommandFailure::NoAnswer)),
            "not even linked"
        );
    }

    #[test]
    fn whoever_connects_to_another_cluster_hears_of_it_and_forgets_the_peer() {
        let mut net = two_clusters(Planted::NONE);
        for (from, to, token) in [(0, 3, 50), (4, 1, 51)] {
            net.connect(from, to, token);
            net.run(300);
            assert_eq!(net.answer(token), Some(Err(CommandFailure::Established)));
            assert_eq!(
                net.sims[from].node.contacts().last_incarnation(&name(to)),
                None
            );
        }
    }

    #[test]
    fn an_operator_who_calls_a_newcomer_hears_which_member_cannot_reach_it() {
        let mut net = three_and_one();
        net.isolate(&[2], &[3]);
        net.connect(0, 3, 7);
        net.run(6_000);
        assert_eq!(
            net.answer(7),
            Some(Err(CommandFailure::Waits(vec![name(2)])))
        );
    }
}
