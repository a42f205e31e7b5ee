//! The placement of keys in the installed view, and the keys whose home this node has been without
//! interruption.
//!
//! Rule: **Lineage** (placement).
//!
//! A home keeps its authority over a key if it has been the home in every view since the last
//! barrier that it completed: no other node can have granted the key meanwhile. [`Layout`] owns the
//! view, its placement and the placements since that barrier. It touches nothing else.

use std::sync::Arc;

use crate::defect::{Defect, Planted};
use crate::placement::Placement;
use crate::types::{Epoch, Key, NodeId};
use crate::view::View;

/// The most placements that the lineage holds while no barrier completes. Beyond that, this node
/// has no authority until the barrier completes.
const LINEAGE_MAX: usize = 32;

/// The installed view, as this node sees it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Layout {
    me: NodeId,
    backups: usize,
    view: View,
    /// See [`View::is_durable`]. Each reply reads this.
    is_durable: bool,
    /// The members of `view`. All records share these ids to name their owners.
    ids: Vec<Arc<NodeId>>,
    placement: Placement,
    /// The placement of this node's last complete barrier, followed by all placements installed
    /// since. Empty if there is no such barrier.
    lineage: Vec<Placement>,
}

/// How a view differs from the previously installed one.
pub(crate) struct ViewDiff {
    pub(crate) is_same_cluster: bool,
    /// Whether the view has the next epoch of the same cluster.
    pub(crate) is_next: bool,
    pub(crate) growth: Option<Growth>,
}

/// The members that a new placement adds, if it keeps all members of the previous placement.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Growth {
    /// The position of this node in the new placement.
    pub(crate) me: usize,
    /// The positions of the new members.
    pub(crate) new: Vec<usize>,
}

impl Layout {
    /// The layout of a view whose barrier is complete.
    pub(crate) fn new(me: NodeId, view: View, backups: usize) -> Self {
        let placement = Placement::of(&view);
        Self {
            me,
            backups,
            ids: view.ids().cloned().map(Arc::new).collect(),
            is_durable: view.is_durable(),
            view,
            lineage: vec![placement.clone()],
            placement,
        }
    }

    /// Installs a view of a later epoch, or of another cluster. Returns None, and changes nothing,
    /// for any other view, and for a view without this node.
    pub(crate) fn install(&mut self, view: View, planted: Planted) -> Option<ViewDiff> {
        let is_same_cluster = view.cluster == self.view.cluster;
        if is_same_cluster && view.epoch <= self.view.epoch || !view.contains(&self.me) {
            return None;
        }
        if !is_same_cluster || self.lineage.len() >= LINEAGE_MAX {
            // The homes of another cluster's views say nothing about the owners in this cluster.
            self.lineage.clear();
        }
        if planted.has(Defect::CarryWithoutComplete) && is_same_cluster {
            self.restart_lineage();
        }
        let placement = Placement::of(&view).plant(planted);
        let backups = view.cluster_config.backups as usize;
        // With a different number of backups, the keepers of all slots change.
        let is_comparable = is_same_cluster && backups == self.backups;
        let change = ViewDiff {
            is_same_cluster,
            is_next: is_same_cluster && view.epoch.0 == self.view.epoch.0 + 1,
            growth: self.growth_to(&placement).filter(|_| is_comparable),
        };
        if self.lineage.last().is_some_and(|last| *last != placement) {
            self.lineage.push(placement.clone());
        }
        self.ids = view.ids().cloned().map(Arc::new).collect();
        self.is_durable = view.is_durable();
        (self.view, self.placement, self.backups) = (view, placement, backups);
        Some(change)
    }

    /// Gives this node authority over all keys whose home it is, since the barrier is complete.
    pub(crate) fn restart_lineage(&mut self) {
        self.lineage = vec![self.placement.clone()];
    }

    /// Revokes all authority of this node until the barrier is complete.
    pub(crate) fn forget_lineage(&mut self) {
        self.lineage.clear();
    }

    pub(crate) fn me(&self) -> &NodeId {
        &self.me
    }

    pub(crate) fn backups(&self) -> usize {
        self.backups
    }

    pub(crate) fn view(&self) -> &View {
        &self.view
    }

    pub(crate) fn is_durable(&self) -> bool {
        self.is_durable
    }

    pub(crate) fn epoch(&self) -> Epoch {
        self.view.epoch
    }

    pub(crate) fn placement(&self) -> &Placement {
        &self.placement
    }

    /// All members but this node.
    pub(crate) fn peers(&self) -> impl Iterator<Item = &NodeId> {
        self.view.ids().filter(|id| **id != self.me)
    }

    /// The shared copy of `id` that records use.
    pub(crate) fn shared(&self, id: &NodeId) -> Arc<NodeId> {
        let known = self.ids.iter().find(|known| ***known == *id);
        known.cloned().unwrap_or_else(|| Arc::new(id.clone()))
    }

    /// Whether `id` is a member that is not leaving.
    pub(crate) fn is_active(&self, id: &NodeId) -> bool {
        self.placement.is_active(id)
    }

    /// Whether the view has at least two active members, so that there can be a backup. Without
    /// backups, one is enough.
    pub(crate) fn has_enough_members(&self) -> bool {
        self.placement.len() > self.backups.min(1)
    }

    /// Whether `id` can serve: it is active, in a view with enough members.
    pub(crate) fn can_serve(&self, id: &NodeId) -> bool {
        self.has_enough_members() && self.is_active(id)
    }

    /// Whether this node can serve.
    pub(crate) fn serves(&self) -> bool {
        self.can_serve(&self.me)
    }

    /// The keepers of `key` while `owner` owns it.
    pub(crate) fn keepers(&self, key: &Key, owner: &NodeId) -> impl Iterator<Item = &NodeId> {
        self.placement.keepers(key, owner, self.backups)
    }

    /// The nodes that hold the record of `key` while it has no owner.
    pub(crate) fn top(&self, key: &Key) -> impl Iterator<Item = &NodeId> {
        self.placement.top(key, self.backups)
    }

    /// Whether this node is among the [`top`](Self::top) of `key`.
    pub(crate) fn belongs_here(&self, key: &Key) -> bool {
        self.placement.is_top(key, self.backups, &self.me)
    }

    /// Whether this node is the home of `key` in this view.
    pub(crate) fn is_home(&self, key: &Key) -> bool {
        self.is_home_of_hash(key.hash())
    }

    /// Whether this node is the home of the keys with this hash.
    pub(crate) fn is_home_of_hash(&self, hash: u64) -> bool {
        self.placement.home_of_hash(hash) == Some(&self.me)
    }

    /// Whether this node was the home of `key` from its last complete barrier up to the previous
    /// view.
    pub(crate) fn was_home_before(&self, key: &Key) -> bool {
        let before = self.lineage.split_last().map(|(_, before)| before);
        before.is_some_and(|before| before.iter().all(|p| p.home(key) == Some(&self.me)))
    }

    /// Whether this node has been the home of `key` since its last complete barrier.
    pub(crate) fn was_home_throughout(&self, key: &Key) -> bool {
        self.is_home(key) && self.was_home_before(key)
    }

    /// Whether the placement has changed more than once since the last complete barrier.
    pub(crate) fn has_changed_often(&self) -> bool {
        self.lineage.len() > 2
    }

    /// Whether the lineage ends with the installed placement.
    pub(crate) fn is_consistent(&self) -> bool {
        self.lineage.last().is_none_or(|p| *p == self.placement)
    }

    /// Reduces the lineage to its effect on `key`, for the model checker. Any view with another
    /// home revokes authority, and only a barrier restores it.
    pub(crate) fn forget_history(&mut self, key: &Key) {
        if self.was_home_throughout(key) {
            self.restart_lineage();
        } else {
            self.lineage.clear();
        }
    }

    /// The members that `after` adds, if no active member has left.
    fn growth_to(&self, after: &Placement) -> Option<Growth> {
        let before = &self.placement;
        let has_grown = before.is_active(&self.me) && before.active().all(|id| after.is_active(id));
        if !has_grown || !before.has_rule_of(after) {
            return None;
        }
        let active = after.active().enumerate();
        let new = active.filter(|(_, id)| !before.is_active(id));
        Some(Growth {
            me: after.position(&self.me)?,
            new: new.map(|(position, _)| position).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    //! Tests which views are installed, and when a home keeps its authority.

    use crate::engine::tests::*;
    use crate::engine::{BarrierProgress, Input, Msg};
    use crate::types::{ClusterId, Epoch};
    use crate::view::View;

    #[test]
    fn an_earlier_view_is_not_installed() {
        let mut shard = Fixture::of("b@h");
        shard.step(Input::Install(view(3, &["a@h", "b@h"])));
        assert_eq!(
            shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"]))),
            []
        );
        assert_eq!(shard.engine.epoch(), Epoch(3));
    }

    #[test]
    fn the_same_view_is_not_installed_twice() {
        let mut shard = Fixture::of("b@h");
        let again = Input::Install(view(3, &["a@h", "b@h"]));
        shard.step(again.clone());
        assert_eq!(shard.step(again), []);
    }

    #[test]
    fn a_joiner_has_no_authority_before_its_first_barrier() {
        let key = ranked(&["a@h", "b@h", "c@h"]);
        let alone = View::alone(ClusterId(9), member("a@h"));
        let mut shard = Fixture::in_view("a@h", alone, key.clone());
        shard.step(Input::Install(view(5, &["a@h", "b@h", "c@h"])));
        assert_eq!(runs(&shard.ask(1, request(1))), 0);
        assert_eq!(grants(&shard.claimed("c@h")), 0);
        // The copy of another node arrives before the barrier completes, and the claims then get
        // this state.
        shard.hear("b@h", shard.hold(3, 7, "7"));
        shard.hear(
            "b@h",
            Msg::HoldAck {
                key: key.clone(),
                gen_: Epoch(3),
                ver: 7,
            },
        );
        let effects = shard.done_by(&["b@h", "c@h"]);
        assert!(has_progress(&effects, BarrierProgress::Complete));
        let granted = starts(&effects) == [&data("7")]
            || sent_to("c@h", &effects)
                .iter()
                .any(|msg| matches!(msg, Msg::Grant { ver: 7, data, .. } if **data == *b"7"));
        assert!(granted, "{effects:?}");
    }

    #[test]
    fn authority_is_kept_where_the_home_stays_the_home() {
        let mut shard = Fixture::of("a@h");
        shard.put("c@h", 1, 4, "4");
        shard.step(Input::Install(view(2, &["a@h", "b@h"])));
        // The owner is gone, but the home stays the same, so it grants the key without waiting for
        // the barrier.
        let effects = shard.claimed("b@h");
        assert!(matches!(
            sent_to("b@h", &effects)[..],
            [
                Msg::Grant {
                    ver: 4,
                    gen_: Epoch(2),
                    ..
                },
                ..
            ] | [
                ..,
                Msg::Grant {
                    ver: 4,
                    gen_: Epoch(2),
                    ..
                }
            ]
        ));
    }

    #[test]
    fn authority_that_was_interrupted_waits_for_the_barrier() {
        let mut shard = Fixture::of("b@h");
        shard.step(Input::Install(view(2, &["b@h", "c@h"])));
        assert_eq!(runs(&shard.ask(1, request(1))), 0);
        assert_eq!(runs(&shard.done_by(&["c@h"])), 1);
    }
}
