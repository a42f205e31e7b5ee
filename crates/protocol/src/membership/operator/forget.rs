//! Carries out an operator's `forget` (manual downing): the named nodes count as dead and nobody
//! waits for them, unless this node still hears them.
//!
//! Hellos repeat the forgotten incarnations for good, and a member that does not hear one counts it
//! as dead. So such an incarnation must not join later: a short partition would evict it during its
//! lease. A node that was only unreachable begins its next incarnation when it learns this.
//!
//! Rule: **Forget** (views).
//!
//! [`Forgets`] owns the pending commands. It reads the facts and the failure detector, and marks
//! names in the contacts.

use crate::defect::Defect;
use crate::membership::commands::PendingCommands;
use crate::membership::facts::Facts;
use crate::membership::interface::{CommandFailure, Effect};
use crate::membership::joining::discovery::Contacts;
use crate::membership::joining::join;
use crate::membership::liveness::failure_detector::FailureDetector;
use crate::membership::messages::Hello;
use crate::types::{Millis, NodeId, NodeName};
use crate::view::View;

/// The `forget` commands that are pending until their members are evicted.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Forgets(PendingCommands<Vec<NodeId>>);

impl Forgets {
    /// Stops waiting for `names`, and returns the members among them, which now count as dead. On
    /// failure nothing changes.
    pub(crate) fn forget(
        &self,
        facts: &Facts,
        health: &FailureDetector,
        contacts: &mut Contacts,
        names: &[NodeName],
    ) -> Result<Vec<NodeId>, CommandFailure> {
        let objection = |name| objection(facts, health, contacts, name);
        let full = self.0.is_full().then_some(CommandFailure::Overtaken);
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
    pub(crate) fn wait_for(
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
    pub(crate) fn answer_decided(&mut self, view: &View, out: &mut Vec<Effect>) {
        let are_out = |ids: &[NodeId]| !ids.iter().any(|id| view.contains(id));
        self.0.answer(|c| are_out(&c.about), &Ok(()), out);
    }

    /// Fails the commands that have timed out because the `missing` nodes do not answer.
    pub(crate) fn fail_late(&mut self, now: Millis, missing: Vec<NodeName>, out: &mut Vec<Effect>) {
        let failure = Err(CommandFailure::Waits(missing));
        self.0.answer(|c| c.is_late(now), &failure, out);
    }

    /// Fails all commands, because this incarnation is ending.
    pub(crate) fn abandon(&mut self, out: &mut Vec<Effect>) {
        self.0
            .answer(|_| true, &Err(CommandFailure::Overtaken), out);
    }
}

/// The members that an operator has declared dead on the sender. An operator can forget a member on
/// any node, even on one that is about to join.
pub(crate) fn vouched_for(facts: &Facts, health: &FailureDetector, hello: &Hello) -> Vec<NodeId> {
    let is_gone = |id: &&NodeId| facts.view.contains(id) && !health.heard_lately(facts, id);
    hello.forgotten.iter().filter(is_gone).cloned().collect()
}

/// The number of the forgotten incarnation of this node's name, if that ends the current one.
pub(crate) fn own_forgotten_incarnation(facts: &Facts, hello: &Hello) -> Option<u64> {
    let mut forgotten = hello.forgotten.iter();
    let last = forgotten
        .find(|id| id.name == facts.me.id.name)?
        .incarnation;
    (join::is_stale(facts, last) && !facts.planted.has(Defect::ForgottenJoins)).then_some(last)
}

/// Whether a member is too alive to be forgotten. One that has been silent for a lease is reported
/// as missing. From then on the operator is trusted.
pub(crate) fn is_alive(facts: &Facts, health: &FailureDetector, id: &NodeId) -> bool {
    health.seems_alive(facts, id) && health.heard_lately(facts, id)
}

/// Why `name` cannot be forgotten, if it cannot.
fn objection(
    facts: &Facts,
    health: &FailureDetector,
    contacts: &Contacts,
    name: &NodeName,
) -> Option<CommandFailure> {
    let member = facts.view.named(name).map(|m| &m.id);
    let is_alive = match member {
        Some(id) => is_alive(facts, health, id),
        None => facts.links.has_name(name),
    };
    if *name == facts.me.id.name {
        Some(CommandFailure::Myself)
    } else if is_alive {
        Some(CommandFailure::Alive(name.clone()))
    } else {
        let known = member.or(contacts.last_incarnation(name));
        known
            .is_none()
            .then(|| CommandFailure::Unknown(name.clone()))
    }
}

#[cfg(test)]
mod tests {
    //! Tests what an operator's `forget` does.

    use crate::membership::tests::*;

    #[test]
    fn a_living_node_is_not_forgotten() {
        let mut net = Net::cluster(2);
        for (token, forgotten, failure) in [
            (1, name(1), CommandFailure::Alive(name(1))),
            (2, name(0), CommandFailure::Myself),
            (3, name(4), CommandFailure::Unknown(name(4))),
        ] {
            net.input(
                0,
                Input::Forget {
                    names: vec![forgotten],
                    token,
                },
            );
            assert_eq!(net.answer(token), Some(Err(failure)));
        }
    }

    #[test]
    fn forget_lets_the_survivor_of_two_go_on() {
        let mut net = Net::cluster(2);
        net.power_off(1);
        net.run(3_000);
        net.input(
            0,
            Input::Forget {
                names: vec![name(1)],
                token: 5,
            },
        );
        assert_eq!(net.answer(5), Some(Ok(())));
        assert_eq!((net.seen_by(0), net.status(0)), (vec![0], Status::Alone));
        net.sims.push(Net::boot(member(2, 1)));
        net.connect(2, 0, 6);
        net.until(1_000, "a pair", |net| net.serving(&[0, 2]));
        assert_eq!(
            net.sims[2].node.view().cluster,
            net.sims[0].installed[0].cluster
        );
    }

    #[test]
    fn a_survivor_goes_on_without_those_that_are_forgotten() {
        let mut net = Net::cluster(3);
        net.power_off(0);
        net.power_off(1);
        net.run(3_000);
        for (gone, token) in [(0, 5), (1, 6)] {
            let names = vec![name(gone)];
            net.input(2, Input::Forget { names, token });
        }
        assert_eq!((net.answer(6), net.seen_by(2)), (Some(Ok(())), vec![2]));
        net.sims.push(Net::boot(member(3, 1)));
        net.connect(3, 2, 7);
        net.until(2_000, "a pair", |net| net.serving(&[2, 3]));
        assert_eq!((net.answer(5), net.losses.len()), (Some(Ok(())), 1));
    }

    #[test]
    fn a_cluster_begins_without_those_that_are_forgotten() {
        let mut net = listed(3);
        net.power_off(1);
        net.run(2_000);
        let names = vec![name(1)];
        net.input(2, Input::Forget { names, token: 5 });
        net.until(2_000, "a pair", |net| net.serving(&[0, 2]));
        assert_eq!(net.answer(5), Some(Ok(())));
        net.restart(1, 2);
        net.sims[1].list(3);
        net.until(8_000, "it comes all the same", |net| {
            net.serving(&[0, 1, 2])
        });
    }

    #[test]
    fn a_node_that_was_forgotten_while_it_ran_joins_as_its_next_incarnation() {
        breaks(Defect::ForgottenJoins, |planted| {
            let mut net = listed(3);
            net.sims[1].node.plant(planted);
            net.link(1, 2);
            net.isolate(&[1], &[0, 2]);
            net.unlink(2, 1, false);
            net.run(2_000);
            let names = vec![name(1)];
            net.input(2, Input::Forget { names, token: 5 });
            net.until(2_000, "a pair", |net| net.serving(&[0, 2]));
            net.partitions.clear();
            net.unlink(1, 2, false);
            net.until(9_000, "it joins", |net| net.serving(&[0, 1, 2]));
            let node = &net.sims[0].node;
            let forgotten = Vec::from_iter(node.contacts().forgotten());
            assert_eq!(forgotten, [member(1, 1).id]);
            !node.view().contains(&forgotten[0])
        });
    }

    #[test]
    fn a_member_is_forgotten_on_whatever_node_an_operator_says_so() {
        let mut net = Net::cluster(3);
        net.power_off(1);
        net.power_off(2);
        net.sims.push(Net::boot(member(3, 1)));
        net.link(3, 0);
        net.run(3_000);
        assert_eq!(net.status(0), Status::Suspended);
        let names = vec![name(1), name(2)];
        assert_eq!(net.sims[3].node.waiting_for(), names, "it says for whom");
        net.input(3, Input::Forget { names, token: 7 });
        net.until(5_000, "both go on", |net| net.serving(&[0, 3]));
    }
}
