//! Graceful leave: decides when a leaving node may stop, which is once the others have its data, or
//! can no longer get it.
//!
//! Rule: **Leave** (views).
//!
//! [`PendingLeave`] owns the operator's command. It reads the facts and the [`LeaveConditions`]; the machine stops the node.

use super::facts::Facts;
use super::interface::{Effect, Failure, answer, send};
use super::messages::{Msg, Role};
use crate::protocol::defect::Defect;
use crate::protocol::types::{Millis, NodeId};
use crate::protocol::view::View;

/// The timeout for which the last member waits for a successor to hand over to: this many
/// heartbeats, and at most one second.
const SUCCESSOR_HEARTBEATS: u64 = 5;

const SUCCESSOR_MAX: Millis = Millis(1_000);

/// A pending `leave` command.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct PendingLeave {
    for_good: bool,
    token: u64,
    since: Millis,
    /// Since when this node could stop without being marked as leaving.
    ready: Option<Millis>,
}

/// What decides whether a leaver can still hand over.
pub(super) struct LeaveConditions {
    /// The end of this node's lease.
    pub(super) leased_until: Millis,
    /// Whether a node is about to be admitted.
    pub(super) has_joiner: bool,
    /// Whether more nodes are expected, by name or by count.
    pub(super) expects_others: bool,
}

impl PendingLeave {
    pub(super) fn new(now: Millis, for_good: bool, token: u64) -> Self {
        Self {
            for_good,
            token,
            since: now,
            ready: None,
        }
    }

    /// Whether this node will never return under its name.
    pub(super) fn is_for_good(&self) -> bool {
        self.for_good
    }

    /// Whether this node stops now: its leave needs no further view change, or cannot get one.
    pub(super) fn poll(&mut self, facts: &Facts, conditions: &LeaveConditions) -> bool {
        let (view, now) = (&facts.view, facts.now);
        // No copies move in a view that waits for stores. This node's data stays in its store.
        if view.waits() {
            return true;
        }
        if view.members.len() == 1 {
            // The last member hands its data over to a node that has just asked to be admitted, if there is one.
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
    pub(super) fn answer(self, result: Result<(), Failure>) -> Effect {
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
pub(super) fn wants_mark(facts: &Facts) -> bool {
    !facts.view.leaving.contains(&facts.me.id) && may_be_leaving(facts)
}

/// Sends a farewell to all linked nodes. `accepted` is the next view, if this node has voted for
/// one. A node that this view evicts gets that view's epoch, since the others may continue without
/// it.
pub(super) fn say_farewell(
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
mod tests;
