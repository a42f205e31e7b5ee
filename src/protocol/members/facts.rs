//! The facts that every rule may read and no rule may change: who this node is, the time, its view, its links and the dead.
//!
//! The machine owns the only [`Facts`], and lends them to the rules as `&Facts`. A rule that wants a fact changed returns a decision.

use super::dead::Dead;
use super::interface::{Effect, send};
use super::links::Links;
use super::messages::{Msg, Role};
use super::terms::{InForce, Timings};
use crate::protocol::agreement;
use crate::protocol::defect::Planted;
use crate::protocol::types::{ClusterId, Epoch, Member, Millis, NodeId};
use crate::protocol::view::View;

/// For how many heartbeats a command waits for its result, and a refused node waits before it asks again.
pub(super) const PATIENCE_HEARTBEATS: u64 = 25;

/// For how many heartbeats a view without memory for its copies lasts at least. Meanwhile the last newcomer takes what it can.
const DEGRADED_HEARTBEATS: u64 = 15;

/// Where one life of a node stands.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Facts {
    pub(super) me: Member,
    pub(super) now: Millis,
    pub(super) role: Role,
    /// The installed view. A node that is not a member has a view of itself alone.
    pub(super) view: View,
    /// When this node installed the view.
    pub(super) installed: Millis,
    /// Whether the barrier of the view is complete.
    pub(super) synced: bool,
    /// Whether a member has refused copies in this view, for lack of memory.
    pub(super) is_degraded: bool,
    /// When this node started, or became a member of this line of views.
    pub(super) joined: Millis,
    pub(super) terms: InForce,
    pub(super) links: Links,
    pub(super) dead: Dead,
    /// The cluster of which this node's folder has records. The node must not give them up for another cluster.
    pub(super) has_records_of: Option<ClusterId>,
    pub(super) planted: Planted,
}

impl Facts {
    /// The facts of a node that starts, alone.
    pub(super) fn new(me: Member, cluster: ClusterId, timings: Timings) -> Self {
        Self {
            now: Millis(0),
            role: Role::Looks,
            view: View::alone(cluster, me.clone()),
            installed: Millis(0),
            synced: false,
            is_degraded: false,
            joined: Millis(0),
            terms: InForce::new(timings, me.terms),
            links: Links::default(),
            dead: Dead::default(),
            has_records_of: None,
            planted: Planted::NONE,
            me,
        }
    }

    /// Moves the clock. Returns the step if it is so long that this process must have paused.
    pub(super) fn advance(&mut self, now: Millis) -> Option<Millis> {
        if self.now == Millis(0) {
            self.joined = now;
        }
        let step = now - self.now;
        self.now = self.now.max(now);
        (step > self.heartbeats(2)).then_some(step)
    }

    /// Makes this node a member of `view`. `same_line`: whether that view follows the installed one.
    pub(super) fn install(&mut self, view: View, same_line: bool) {
        self.terms
            .install(&view, same_line, self.me.terms, self.planted);
        self.role = Role::Member;
        self.view = view;
        self.installed = self.now;
        (self.synced, self.is_degraded) = (false, false);
        if !same_line {
            self.joined = self.now;
        }
    }

    /// Records that all copies of the view are in place.
    pub(super) fn on_synced(&mut self) {
        self.synced = true;
        self.terms.on_synced(&self.view);
    }

    /// Whether the copies lack memory that only a newcomer can bring.
    pub(super) fn needs_room(&self) -> bool {
        let has_lasted = self.now - self.installed >= self.heartbeats(DEGRADED_HEARTBEATS);
        self.is_degraded && !self.synced && has_lasted && self.view.shares_load()
    }

    /// The timings in force.
    pub(super) fn timings(&self) -> &Timings {
        self.terms.timings()
    }

    /// How long that many heartbeats take.
    pub(super) fn heartbeats(&self, count: u64) -> Millis {
        Millis(self.timings().heartbeat.0.saturating_mul(count))
    }

    /// Whether this node has asked `id` to admit it.
    pub(super) fn follows(&self, id: &NodeId) -> bool {
        matches!(&self.role, Role::Follows(leader) if leader == id)
    }

    /// The members that are not known dead, this node included.
    pub(super) fn living(&self) -> impl Iterator<Item = &NodeId> {
        self.view.ids().filter(|id| !self.dead.contains(id))
    }

    /// Whether these members can decide the next view.
    pub(super) fn is_quorum<'a>(&self, votes: impl Iterator<Item = &'a NodeId>) -> bool {
        let ids: Vec<NodeId> = self.view.ids().cloned().collect();
        agreement::is_quorum(&self.me.id, &ids, votes, self.dead.ids(), self.planted)
    }

    /// Shows this node's view to a peer that asked for it in the epoch `asked`, or to one that did not ask.
    pub(super) fn view_is(&self, to: &NodeId, asked: Epoch) -> Effect {
        let view = self.view.clone();
        send(to, Msg::ViewIs { view, asked })
    }

    /// Asks a peer for its view.
    pub(super) fn view_wanted(&self, of: &NodeId) -> Effect {
        let epoch = self.view.epoch;
        send(of, Msg::ViewWanted { epoch })
    }
}
