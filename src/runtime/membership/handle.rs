//! The handle of a node's membership: its inbox, and what it publishes for the other tasks.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::{oneshot, watch};

use crate::info::ViewInfo;
use crate::protocol::conditions::ClusterConditions;
use crate::protocol::types::{ClusterId, Member, NodeId};
use crate::protocol::view::View;
use crate::util::clock;
use crate::util::sync::lock;

use crate::runtime::inbox::Inbox;
use crate::runtime::inbox::messages::ToMembers;
use crate::runtime::report::missing::MemberShortfall;

/// The state that the membership shares with the other tasks of its node.
pub(crate) struct MembershipHandle {
    pub(crate) inbox: Arc<Inbox<ToMembers>>,
    /// The tick interval that the membership needs. None on a solo node without a disk.
    pub(crate) tick_interval: watch::Sender<Option<Duration>>,
    pub(super) info: watch::Sender<ViewInfo>,
    /// Many calls read this, so it has no lock. Only the membership writes it.
    conditions: ArcSwap<ClusterConditions>,
    shortfall: Mutex<MemberShortfall>,
    /// Whether a shard's view had an outage when it last found a key unavailable. The outage may
    /// have ended when the client gets that answer.
    pub(crate) was_in_outage: AtomicBool,
    me: RwLock<NodeId>,
}

impl MembershipHandle {
    /// The membership of a node that is alone.
    pub(crate) fn new(me: NodeId, cluster: ClusterId) -> Self {
        let view = View::alone(cluster, Member::new(me.clone(), ""));
        Self {
            inbox: Arc::new(Inbox::new()),
            tick_interval: watch::Sender::new(None),
            info: watch::Sender::new(ViewInfo::of(&view)),
            conditions: ArcSwap::default(),
            shortfall: Mutex::default(),
            was_in_outage: AtomicBool::new(false),
            me: RwLock::new(me),
        }
    }

    pub(crate) fn push(&self, item: ToMembers) {
        self.inbox.push(item);
    }

    /// Sends the membership an item with a reply sender, which it drops if it has ended.
    pub(crate) fn ask<T>(
        &self,
        item: impl FnOnce(oneshot::Sender<T>) -> ToMembers,
    ) -> oneshot::Receiver<T> {
        let (reply_tx, answer) = oneshot::channel();
        self.push(item(reply_tx));
        answer
    }

    /// The cluster as this node sees it. The membership waits while this is held.
    pub(crate) fn info(&self) -> watch::Ref<'_, ViewInfo> {
        self.info.borrow()
    }

    /// Subscribes to the changes of [`info`](Self::info).
    pub(crate) fn watch(&self) -> watch::Receiver<ViewInfo> {
        self.info.subscribe()
    }

    pub(crate) fn shortfall(&self) -> MemberShortfall {
        lock(&self.shortfall).clone()
    }

    pub(super) fn set_shortfall(&self, shortfall: MemberShortfall) {
        *lock(&self.shortfall) = shortfall;
    }

    /// The facts about the cluster that the rules for sends and jobs depend on.
    pub(crate) fn conditions(&self) -> Arc<ClusterConditions> {
        self.conditions.load_full()
    }

    /// Records a new view, before the shards get it. The nodes in `left` have handed over and left.
    pub(crate) fn install_conditions(&self, view: &View, left: &[NodeId]) {
        let next = self
            .conditions()
            .next(&self.me(), view, left, clock::now_ms());
        self.conditions.store(Arc::new(next));
    }

    /// Records that the resident barrier of the view is complete.
    pub(super) fn set_residents_repaired(&self) {
        self.change_conditions(|conditions| conditions.are_residents_repaired = true);
    }

    /// Records that the barrier of the view is complete.
    pub(super) fn set_repaired(&self) {
        self.change_conditions(|conditions| conditions.is_repairing = false);
    }

    fn change_conditions(&self, change: impl FnOnce(&mut ClusterConditions)) {
        let mut conditions = self.conditions();
        change(Arc::make_mut(&mut conditions));
        self.conditions.store(conditions);
    }

    /// The current incarnation of the node.
    pub(crate) fn me(&self) -> NodeId {
        self.me
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub(super) fn set_me(&self, me: NodeId) {
        *self.me.write().unwrap_or_else(PoisonError::into_inner) = me;
    }
}
