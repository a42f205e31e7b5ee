//! Graceful leave: decides when a leaving node may stop, which is once the others have its data, or
//! can no longer get it.
//!
//! Rule: **Leave** (views).
//!
//! [`PendingLeave`] owns the operator's command. It reads the facts and the [`LeaveConditions`];
//! the machine stops the node.

use crate::defect::Defect;
use crate::membership::facts::Facts;
use crate::membership::interface::{CommandFailure, Effect, answer, send};
use crate::membership::messages::{Msg, Role};
use crate::types::{Millis, NodeId};
use crate::view::View;

/// The timeout for which the last member waits for a successor to hand over to: this many
/// heartbeats, and at most one second.
const SUCCESSOR_HEARTBEATS: u64 = 5;

const SUCCESSOR_MAX: Millis = Millis(1_000);

/// A pending `leave` command.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct PendingLeave {
    for_good: bool,
    token: u64,
    since: Millis,
    /// Since when this node could stop without being marked as leaving.
    ready: Option<Millis>,
}

/// What decides whether a leaver can still hand over.
pub(crate) struct LeaveConditions {
    /// The end of this node's lease.
    pub(crate) leased_until: Millis,
    /// Whether a node is about to be admitted.
    pub(crate) has_joiner: bool,
    /// Whether more nodes are expected, by name or by count.
    pub(crate) expects_others: bool,
}

impl PendingLeave {
    pub(crate) fn new(now: Millis, for_good: bool, token: u64) -> Self {
        Self {
            for_good,
            token,
            since: now,
            ready: None,
        }
    }

    /// Whether this node will never return under its name.
    pub(crate) fn is_for_good(&self) -> bool {
        self.for_good
    }

    /// Whether this node stops now: its leave needs no further view change, or cannot get one.
    pub(crate) fn poll(&mut self, facts: &Facts, conditions: &LeaveConditions) -> bool {
        let (view, now) = (&facts.view, facts.now);
        // No copies move in a view that waits for stores. This node's data stays in its store.
        if view.waits() {
            return true;
        }
        if view.members.len() == 1 {
            // The last member hands its data over to a node that has just asked to be admitted, if
            // there is one.
            return !conditions.has_joiner && !self.expects_successor(facts, conditions);
        }
        // Everything is handed over. After the farewell the others know that this node is dead, and
        // need not wait for their lease promises to expire.
        if facts.synced && may_go(facts) {
            return true;
        }
        // Too few members would remain to hold all copies. Once the barrier is complete, the others
        // have this node's data. After a long time without a lease, this node stops waiting for
        // that. Another leaver goes first, since its departure may change `may_be_leaving`.
        let refused = !view.leaving.contains(&facts.me.id) && !may_be_leaving(facts);
        let first = view.leaving.is_empty() || view.active().count() <= 1;
        let without_lease = now - conditions.leased_until.max(facts.installed);
        let suspended = without_lease >= facts.timings().suspicion;
        // If another member has died, wait for the next view: this node may be the last one with
        // the data.
        let handed_over = facts.synced && !view.active().any(|id| facts.dead.contains(id));
        let is_ready = refused && first && (handed_over || suspended);
        let ready = self.ready.unwrap_or(now);
        self.ready = is_ready.then_some(ready);
        is_ready && (suspended || now - ready >= stagger_delay(facts))
    }

    /// Completes the command with `result`.
    pub(crate) fn answer(self, result: Result<(), CommandFailure>) -> Effect {
        answer(self.token, result)
    }

    /// Whether the last member waits before it leaves. In a rolling restart, the restarted nodes
    /// may not have found it yet.
    fn expects_successor(&self, facts: &Facts, conditions: &LeaveConditions) -> bool {
        let has_data = facts.role == Role::Member;
        let timeout = facts.heartbeats(SUCCESSOR_HEARTBEATS).min(SUCCESSOR_MAX);
        has_data
            && !self.for_good
            && facts.now - self.since.max(facts.installed) < timeout
            && conditions.expects_others
            && !facts.planted.has(Defect::LastLeavesAtOnce)
    }
}

/// Whether this leaver should propose a view that marks it as leaving.
pub(crate) fn wants_to_be_marked(facts: &Facts) -> bool {
    !facts.view.leaving.contains(&facts.me.id) && may_be_leaving(facts)
}

/// Sends a farewell to all linked nodes. `accepted` is the next view, if this node has voted for
/// one. A node that this view evicts gets that view's epoch, since the others may continue without
/// it.
pub(crate) fn say_farewell(
    facts: &Facts,
    accepted: Option<&View>,
    handed_over: bool,
    for_good: bool,
    out: &mut Vec<Effect>,
) {
    let farewell = |to: &NodeId| Msg::Farewell {
        epoch: match accepted {
            Some(next) if !next.contains(to) => next.epoch,
            Some(_) | None => facts.view.epoch,
        },
        handed_over,
        for_good,
    };
    out.extend(facts.links.ids().map(|id| send(id, farewell(id))));
}

/// Whether this node may be marked as leaving: enough other active members remain to hold all
/// copies.
fn may_be_leaving(facts: &Facts) -> bool {
    facts.view.active().count() > facts.config.backups() + 1
}

/// Whether the remaining members can decide the next view after this node, and all leavers before
/// it, have stopped. Otherwise this node votes for that view first.
fn may_go(facts: &Facts) -> bool {
    let place = facts.view.leaving.iter().position(|id| *id == facts.me.id);
    let members = facts.view.members.len();
    place.is_some_and(|before| 2 * (members - before - 1) >= members)
}

/// The delay that lets other members leave first: one heartbeat for each with a lower identity.
/// They may be leaving too, and if all left at once, no member would remain for a restarted node to
/// join.
fn stagger_delay(facts: &Facts) -> Millis {
    let goes_first = |id: &&NodeId| **id < facts.me.id;
    match facts.planted.has(Defect::AllLeaveAtOnce) {
        true => Millis(0),
        false => facts.heartbeats(facts.view.active().filter(goes_first).count() as u64),
    }
}

#[cfg(test)]
mod tests {
    //! Tests that a leaver hands over before it stops.

    use crate::membership::tests::*;

    #[test]
    fn who_leaves_hands_over_first() {
        for leaver in 0..3 {
            let mut net = Net::cluster(3);
            net.sync = false;
            net.input(
                leaver,
                Input::Leave {
                    for_good: false,
                    token: 9,
                },
            );
            net.run(2_000);
            assert_eq!(net.answer(9), None, "copies are still being made");
            assert_eq!(
                (net.status(leaver), net.seen_by(leaver).len()),
                (Status::Leaving, 3)
            );
            net.sync = true;
            let others: Vec<usize> = (0..3).filter(|p| *p != leaver).collect();
            net.until(3_000, "a leave", |net| net.serving(&others));
            assert_eq!(net.answer(9), Some(Ok(())));
            assert!(!net.sims[leaver].running);
            net.run(1_000);
            assert_eq!(net.losses, []);
        }
    }

    #[test]
    fn one_of_two_leaves_and_the_other_waits_for_company() {
        let mut net = Net::cluster(2);
        net.input(
            1,
            Input::Leave {
                for_good: false,
                token: 9,
            },
        );
        net.until(1_000, "it leaves", |net| net.answer(9) == Some(Ok(())));
        net.until(1_000, "the other is alone", |net| net.seen_by(0) == [0]);
        assert_eq!((net.status(0), net.losses.len()), (Status::Alone, 0));
        net.sims.push(Net::boot(member(2, 1)));
        net.connect(2, 0, 6);
        net.until(1_000, "a pair", |net| net.serving(&[0, 2]));
    }

    #[test]
    fn two_leavers_at_once_go_one_after_the_other() {
        let mut net = Net::cluster(3);
        net.input(
            0,
            Input::Leave {
                for_good: false,
                token: 8,
            },
        );
        net.input(
            1,
            Input::Leave {
                for_good: false,
                token: 9,
            },
        );
        net.until(8_000, "one is left", |net| net.seen_by(2) == [2]);
        assert_eq!(
            (net.answer(8), net.answer(9), net.losses.len()),
            (Some(Ok(())), Some(Ok(())), 0)
        );
    }

    #[test]
    fn most_of_a_cluster_leaves_at_once_and_the_others_go_on() {
        let mut net = Net::cluster(5);
        for leaver in 2..5 {
            let (for_good, token) = (false, leaver as u64);
            net.input(leaver, Input::Leave { for_good, token });
        }
        net.until(5_000, "two go on", |net| net.serving(&[0, 1]));
        assert!((2..5).all(|token| net.answer(token) == Some(Ok(()))));
        assert_eq!(net.losses, []);
    }

    /// The copies of the leaver are still needed: the lost node may have had the only others.
    #[test]
    fn a_leaver_that_has_not_handed_over_does_not_go_instead_of_a_lost_node() {
        let mut net = Net::cluster(3);
        net.sync = false;
        let (for_good, token) = (false, 9);
        net.input(1, Input::Leave { for_good, token });
        net.until(1_000, "it leaves", |net| {
            !net.sims[0].node.view().leaving.is_empty()
        });
        net.isolate(&[1], &[2]);
        net.unlink(1, 2, false);
        net.run(1_000);
        net.power_off(2);
        for _ in 0..6_000 {
            net.step();
            assert_ne!(net.seen_by(0), [0, 2], "at {}", net.now);
        }
        net.sync = true;
        net.until(5_000, "the leave", |net| net.answer(9).is_some());
    }

    #[test]
    fn a_node_alone_leaves_at_once() {
        let mut net = Net::new(1);
        net.input(
            0,
            Input::Leave {
                for_good: false,
                token: 9,
            },
        );
        assert_eq!(net.answer(9), Some(Ok(())));
        assert!(!net.sims[0].running);
    }

    #[test]
    fn the_last_node_that_has_the_data_hands_it_over_to_one_that_starts_again() {
        breaks(Defect::LastLeavesAtOnce, |planted| {
            let mut net = Net::cluster(2);
            let leave = |token| Input::Leave {
                for_good: false,
                token,
            };
            net.input(1, leave(8));
            net.until(1_000, "the other is alone", |net| net.seen_by(0) == [0]);
            net.sims[0].node.plant(planted);
            let cluster = net.sims[0].node.view().cluster;
            net.input(0, leave(9));
            net.run(100);
            let waits = net.answer(9).is_none();
            net.restart(1, 2);
            net.connect(1, 0, 10);
            net.until(5_000, "the leave", |net| {
                net.answer(9) == Some(Ok(())) || !waits
            });
            waits && net.sims[1].node.view().cluster == cluster
        });
    }

    #[test]
    fn of_nodes_that_are_all_stopped_at_once_one_stays_for_those_that_start_again() {
        breaks(Defect::AllLeaveAtOnce, |planted| {
            let mut net = Net::cluster(2);
            let cluster = net.sims[0].node.view().cluster;
            // Both get the command before either learns of the other's leave.
            let leaves = [0, 1].map(|place| {
                let node = &mut net.sims[place].node;
                node.plant(planted);
                let (for_good, token, mut out) = (false, place as u64 + 8, Vec::new());
                node.handle(Millis(net.now), Input::Leave { for_good, token }, &mut out);
                out
            });
            for (place, effects) in leaves.into_iter().enumerate() {
                effects.into_iter().for_each(|it| net.perform(place, it));
            }
            net.until(1_000, "the first one leaves", |net| net.answer(8).is_some());
            net.run(100);
            let stays = net.answer(9).is_none();
            net.restart(0, 2);
            net.connect(0, 1, 10);
            net.until(5_000, "the other leaves", |net| net.answer(9).is_some());
            stays && net.sims[0].node.view().cluster == cluster
        });
    }

    #[test]
    fn a_leaver_tells_those_that_its_vote_may_leave_out() {
        let net = Net::cluster(3);
        let mut c = net.sims[2].node.clone();
        let [a, b] = [0, 1].map(|place| member(place, 1).id);
        let next = c.view().next(std::slice::from_ref(&b), None, &[]);
        step(&mut c, Input::Died(b.clone()));
        let ballot = agreement::Ballot {
            round: 99,
            node: a.clone(),
        };
        let view = next.clone();
        let msg = Msg::Agree {
            epoch: c.view().epoch,
            dead: Vec::new(),
            handed_over: Vec::new(),
            step: agreement::Msg::Accept { ballot, view },
        };
        let before = c.view().epoch;
        step(
            &mut c,
            Input::Message {
                from: a.clone(),
                msg,
            },
        );
        let out = step(&mut c, Input::Stop { for_good: false });
        let epoch_sent_to = |to: &NodeId| {
            out.iter().find_map(|effect| match effect {
                Effect::Send {
                    to: peer,
                    msg: Msg::Farewell { epoch, .. },
                } if peer == to => Some(*epoch),
                _ => None,
            })
        };
        assert_eq!(
            (epoch_sent_to(&a), epoch_sent_to(&b)),
            (Some(before), Some(next.epoch))
        );
    }
}
