//! Decides when a node that is told to leave may go: when the others have its data, or cannot get it any more.
//!
//! Rule: **Leave** (views).
//!
//! [`Leave`] owns the operator's command. It reads the facts and the [`Prospects`]; the machine stops the node.

use super::facts::Facts;
use super::interface::{Effect, Failure, answer, send};
use super::messages::{Msg, Role};
use crate::protocol::defect::Defect;
use crate::protocol::types::{Millis, NodeId};
use crate::protocol::view::View;

/// How long the last member, before it leaves, waits for a node to hand over to: this many heartbeats, and a second at
/// most.
const SUCCESSOR_HEARTBEATS: u64 = 5;

const SUCCESSOR_MAX: Millis = Millis(1_000);

/// A `leave` command that waits.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Leave {
    for_good: bool,
    token: u64,
    since: Millis,
    /// Since when this node could go without being marked as leaving.
    ready: Option<Millis>,
}

/// What a leaver knows of its chances to hand over.
pub(super) struct Prospects {
    /// The end of this node's lease.
    pub(super) leased_until: Millis,
    /// Whether a node is about to be admitted.
    pub(super) has_joiner: bool,
    /// Whether further nodes are expected, by name or by number.
    pub(super) expects_others: bool,
}

impl Leave {
    pub(super) fn new(now: Millis, for_good: bool, token: u64) -> Self {
        Self {
            for_good,
            token,
            since: now,
            ready: None,
        }
    }

    /// Whether this node will not come back under its name.
    pub(super) fn is_for_good(&self) -> bool {
        self.for_good
    }

    /// Whether this node goes now: its leave needs no further agreement, or cannot have one.
    pub(super) fn poll(&mut self, facts: &Facts, prospects: &Prospects) -> bool {
        let (view, now) = (&facts.view, facts.now);
        // No copies move in a view that waits for folders. What this node has stays in its folder.
        if view.waits() {
            return true;
        }
        if view.members.len() == 1 {
            // The last member hands its data over to a node that has just asked to be admitted, if there is one.
            return !prospects.has_joiner && !self.expects_successor(facts, prospects);
        }
        // Everything is handed over. After the farewell the others know that this node is dead, and need not wait until
        // their promises to it run out.
        if facts.synced && may_go(facts) {
            return true;
        }
        // Too few members would stay to hold all copies. When the barrier is complete, the others have what this node has;
        // after a long time without a lease, this node does not wait for that any more. Another leaver goes first, since
        // `may_be_leaving` may change with it.
        let refused = !view.leaving.contains(&facts.me.id) && !may_be_leaving(facts);
        let first = view.leaving.is_empty() || view.active().count() <= 1;
        let without_lease = now - prospects.leased_until.max(facts.installed);
        let suspended = without_lease >= facts.timings().suspicion;
        // If another member has gone, the next view comes first: this node may be the last one that has the data.
        let handed_over = facts.synced && !view.active().any(|id| facts.dead.contains(id));
        let is_ready = refused && first && (handed_over || suspended);
        let ready = self.ready.unwrap_or(now);
        self.ready = is_ready.then_some(ready);
        is_ready && (suspended || now - ready >= time_of_others(facts))
    }

    /// Ends the command with that result.
    pub(super) fn answer(self, result: Result<(), Failure>) -> Effect {
        answer(self.token, result)
    }

    /// Whether the last member waits before it leaves: in a rolling restart, nodes that are up again may not have found it yet.
    fn expects_successor(&self, facts: &Facts, prospects: &Prospects) -> bool {
        let has_data = facts.role == Role::Member;
        let patience = facts.heartbeats(SUCCESSOR_HEARTBEATS).min(SUCCESSOR_MAX);
        has_data
            && !self.for_good
            && facts.now - self.since.max(facts.installed) < patience
            && prospects.expects_others
            && !facts.planted.has(Defect::LastLeavesAtOnce)
    }
}

/// Whether this node, which is told to leave, should ask to be marked as leaving.
pub(super) fn wants_mark(facts: &Facts) -> bool {
    !facts.view.leaving.contains(&facts.me.id) && may_be_leaving(facts)
}

/// Says farewell to all linked nodes. `accepted` is the next view, if this node has voted for one. A node that this view leaves out
/// is told its epoch: the others may go on without that node.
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

/// Whether this node may be marked as leaving: enough other active members stay to hold all copies.
fn may_be_leaving(facts: &Facts) -> bool {
    facts.view.active().count() > facts.terms.backups() + 1
}

/// Whether the members that stay can decide the next view after this node, and all leavers before it, have gone.
/// Otherwise this node votes for that view first.
fn may_go(facts: &Facts) -> bool {
    let place = facts.view.leaving.iter().position(|id| *id == facts.me.id);
    let members = facts.view.members.len();
    place.is_some_and(|before| 2 * (members - before - 1) >= members)
}

/// How long other members may go before this one: a heartbeat for each with a lower identity. They may be leaving as well, and if
/// all went at once, nobody would be left for a node that starts again.
fn time_of_others(facts: &Facts) -> Millis {
    let goes_first = |id: &&NodeId| **id < facts.me.id;
    match facts.planted.has(Defect::AllLeaveAtOnce) {
        true => Millis(0),
        false => facts.heartbeats(facts.view.active().filter(goes_first).count() as u64),
    }
}

#[cfg(test)]
mod tests;
