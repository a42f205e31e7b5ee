//! The shared state that every membership rule may read and none may change: this node's identity,
//! the time, its view, its links and the known dead.
//!
//! The machine owns the only [`Facts`], and lends it to the rules as `&Facts`. A rule that needs a
//! fact changed returns a decision.

use super::cluster_config::{EffectiveConfig, Timings};
use super::dead::Dead;
use super::interface::{Effect, send};
use super::links::LinkedPeers;
use super::messages::{Msg, Role};
use crate::agreement;
use crate::defect::Planted;
use crate::types::{ClusterId, Epoch, Member, Millis, NodeId};
use crate::view::View;

/// The timeout of an operator's command, and the backoff of a refused joiner, in heartbeats.
pub(super) const TIMEOUT_HEARTBEATS: u64 = 25;

/// The minimum duration, in heartbeats, of a view that lacks memory for its copies. Meanwhile the
/// last newcomer takes as many copies as it can.
const DEGRADED_HEARTBEATS: u64 = 15;

/// For how long after a hang an eviction may be its consequence.
const HANG_MEMORY: Millis = Millis(10_000);

/// See [`Facts::has_large_view`].
const SMALL_VIEW_MAX: usize = 16;

/// The shared state of one incarnation.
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
    /// When this node started, or became a member of this cluster.
    pub(super) joined: Millis,
    /// When this process last stalled for a whole lease, or a handler blocked its thread.
    pub(super) hung_at: Option<Millis>,
    pub(super) config: EffectiveConfig,
    pub(super) links: LinkedPeers,
    pub(super) dead: Dead,
    /// The cluster whose records are in this node's store. The node must not discard them for
    /// another cluster.
    pub(super) has_records_of: Option<ClusterId>,
    pub(super) planted: Planted,
}

impl Facts {
    /// The facts of a node at startup, in a view of its own.
    pub(super) fn new(me: Member, cluster: ClusterId, timings: Timings) -> Self {
        Self {
            now: Millis(0),
            role: Role::Looking,
            view: View::alone(cluster, me.clone()),
            installed: Millis(0),
            synced: false,
            is_degraded: false,
            joined: Millis(0),
            hung_at: None,
            config: EffectiveConfig::new(timings, me.cluster_config),
            links: LinkedPeers::default(),
            dead: Dead::default(),
            has_records_of: None,
            planted: Planted::NONE,
            me,
        }
    }

    /// Advances the clock. Returns the elapsed time if it is so long that this process must have
    /// been paused.
    pub(super) fn advance(&mut self, now: Millis) -> Option<Millis> {
        if self.now == Millis(0) {
            self.joined = now;
        }
        let step = now - self.now;
        self.now = self.now.max(now);
        if step >= self.timings().lease && self.joined < now {
            self.record_hang();
        }
        (step > self.heartbeats(2)).then_some(step)
    }

    /// Records that this process, or one of its handlers, has just hung.
    pub(super) fn record_hang(&mut self) {
        self.hung_at = Some(self.now);
    }

    /// Whether a hang may be the cause of an eviction that this node learns of now.
    pub(super) fn has_hung(&self) -> bool {
        self.hung_at.is_some_and(|at| self.now - at < HANG_MEMORY)
    }

    /// Makes this node a member of `view`. `same_cluster`: whether `view` belongs to the same
    /// cluster as the installed one.
    pub(super) fn install(&mut self, view: View, same_cluster: bool) {
        self.config
            .install(&view, same_cluster, self.me.cluster_config, self.planted);
        self.role = Role::Member;
        self.view = view;
        self.installed = self.now;
        (self.synced, self.is_degraded) = (false, false);
        if !same_cluster {
            self.joined = self.now;
        }
    }

    /// Records that all copies of the view are in place.
    pub(super) fn on_synced(&mut self) {
        self.synced = true;
        self.config.on_synced(&self.view);
    }

    /// Whether repair needs memory that only a newcomer can provide.
    pub(super) fn needs_headroom(&self) -> bool {
        let has_lasted = self.now - self.installed >= self.heartbeats(DEGRADED_HEARTBEATS);
        self.is_degraded && !self.synced && has_lasted
    }

    /// Whether the view is so large that work for each heartbeat would overload the members: its
    /// cost grows with the cube of their number.
    pub(super) fn has_large_view(&self) -> bool {
        self.view.members.len() > SMALL_VIEW_MAX
    }

    /// The timings in force.
    pub(super) fn timings(&self) -> &Timings {
        self.config.timings()
    }

    /// The duration of `count` heartbeats.
    pub(super) fn heartbeats(&self, count: u64) -> Millis {
        Millis(self.timings().heartbeat.0.saturating_mul(count))
    }

    /// Whether this node has asked `id` to admit it.
    pub(super) fn follows(&self, id: &NodeId) -> bool {
        matches!(&self.role, Role::Following(leader) if leader == id)
    }

    /// The members that are not known dead, this node included.
    pub(super) fn living(&self) -> impl Iterator<Item = &NodeId> {
        self.view.ids().filter(|id| !self.dead.contains(id))
    }

    /// Whether `votes` are a quorum for the next view.
    pub(super) fn is_quorum<'a>(&self, votes: impl Iterator<Item = &'a NodeId>) -> bool {
        let ids: Vec<NodeId> = self.view.ids().cloned().collect();
        agreement::is_quorum(&self.me.id, &ids, votes, self.dead.ids(), self.planted)
    }

    /// Sends this node's view to a peer. `asked` is the epoch in which the peer requested it, or 0
    /// if it did not.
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
