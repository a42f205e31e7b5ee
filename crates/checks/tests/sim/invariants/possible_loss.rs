use std::collections::{BTreeMap, BTreeSet};

use statekeeper_protocol::membership::OnPossibleLoss;
use statekeeper_protocol::types::{Epoch, Member, NodeId};
use statekeeper_protocol::view::View;

use super::{OpId, Verdict};

/// **Possible loss** of `statekeeper::protocol`: a possible loss is reported exactly when more
/// members vanished than the backups cover.
///
/// This checker knows what no node can: who is gone, and when all copies were in place. So a report
/// may be a false alarm, since a node counts from the last barrier that it saw complete. But the
/// reporting node must have seen enough members vanish, and every real loss must be reported.
#[derive(Debug, Default)]
pub struct PossibleLoss {
    backups: usize,
    /// The incarnations that had any copy at the last complete sync, or joined since.
    basis: BTreeSet<NodeId>,
    /// The members that held the copies at that sync, except those that left since. One of them
    /// must survive.
    holders: BTreeSet<NodeId>,
    /// The members of the basis that are gone without a handover.
    lost: BTreeSet<NodeId>,
    /// The incarnations that left after a handover.
    left: BTreeSet<NodeId>,
    /// Whether more nodes were lost than the cluster must survive.
    pub allowed: bool,
    /// Whether a node has reported a possible loss.
    pub is_reported: bool,
    /// The nodes that reported one.
    pub reporters: BTreeSet<NodeId>,
    /// Whether nodes refuse to answer until an operator has accepted the loss. `is_accepted`:
    /// whether one has.
    refuses: bool,
    pub is_accepted: bool,
    /// By node: who was a member when it last saw a barrier complete, or joined since.
    witnessed: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// By node: its epoch. `forced` has the nodes that reached theirs without a majority.
    epochs: BTreeMap<NodeId, Epoch>,
    forced: BTreeSet<NodeId>,
    /// By node: the members that it knows to have held all copies. These are the members at its
    /// last barrier, or those that admitted it.
    whole: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// The nodes that have joined, and seen no barrier since. They do not know whether
    /// the copies are on different machines.
    newcomers: BTreeSet<NodeId>,
    /// The machine of each member that ever ran.
    machines: BTreeMap<NodeId, u64>,
}

impl PossibleLoss {
    pub fn new(backups: usize, on_possible_loss: OnPossibleLoss) -> Self {
        Self {
            backups,
            refuses: on_possible_loss == OnPossibleLoss::Refuse,
            ..Self::default()
        }
    }

    /// Whether an answer may reveal a loss.
    pub fn may_show(&self) -> bool {
        self.allowed && (!self.refuses || self.is_accepted)
    }

    /// Whether no node was lost since the last sync.
    pub fn is_none(&self) -> bool {
        self.lost.is_empty()
    }

    /// Whether all `lost` nodes ran on one machine, and the copies survive its loss since some of
    /// the `holders` ran elsewhere.
    fn are_one_machine<'a>(
        &self,
        mut lost: impl Iterator<Item = &'a NodeId>,
        mut holders: impl Iterator<Item = &'a NodeId>,
    ) -> bool {
        let Some(machine) = lost.next().and_then(|id| self.machines.get(id)) else {
            return false;
        };
        lost.all(|id| self.machines.get(id) == Some(machine))
            && holders.any(|id| self.machines.get(id) != Some(machine))
    }

    /// A node installs a view. `of_line`: whether it is the latest view of the current cluster.
    pub fn installed(&mut self, node: &NodeId, view: &View, of_line: bool) {
        let machine = |member: &Member| Some((member.id.clone(), member.site?.machine));
        self.machines
            .extend(view.members.iter().filter_map(machine));
        let before = self.epochs.insert(node.clone(), view.epoch);
        if before.is_some_and(|before| view.epoch.is_after_loss(before)) {
            self.forced.insert(node.clone());
            self.accept_loss();
        } else {
            self.forced.remove(node);
        }
        let witnessed = self.witnessed.entry(node.clone()).or_default();
        witnessed.extend(view.ids().cloned());
        if before.is_none() {
            self.newcomers.insert(node.clone());
            witnessed.extend(view.vanished().iter().map(|(id, _)| id.clone()));
        }
        let others = || view.ids().filter(|id| *id != node).cloned().collect();
        self.whole.entry(node.clone()).or_insert_with(others);
        if !of_line {
            return;
        }
        self.basis.extend(view.ids().cloned());
        // A node that is no longer in the view is lost, with all its data.
        let out = |id: &&NodeId| !view.contains(id);
        let gone: Vec<NodeId> = self.basis.iter().filter(out).cloned().collect();
        gone.iter().for_each(|id| self.gone(id));
    }

    /// A node's state is gone.
    pub fn gone(&mut self, id: &NodeId) {
        if self.basis.contains(id) && !self.left.contains(id) && self.lost.insert(id.clone()) {
            let limit = self.backups.min(self.holders.len().saturating_sub(1));
            let are_few = self.lost.len() <= limit;
            self.allowed |=
                !are_few && !self.are_one_machine(self.lost.iter(), self.holders.iter());
        }
    }

    /// A node stopped for good, with or without a complete handover.
    pub fn left(&mut self, id: &NodeId, handed_over: bool) {
        if handed_over {
            self.left.insert(id.clone());
            self.holders.remove(id);
        } else {
            self.gone(id);
        }
    }

    /// Every member of the latest view has reported that its copies are in place.
    pub fn synced(&mut self, view: &View) {
        if view.ids().any(|id| self.lost.contains(id)) {
            return;
        }
        self.lost.clear();
        self.basis = view.ids().cloned().collect();
        let stays = |id: &&NodeId| !self.left.contains(*id);
        self.holders = view.active().filter(stays).cloned().collect();
    }

    /// A node sees the barrier of its view complete.
    pub fn complete(&mut self, node: &NodeId, view: &View) {
        let members: BTreeSet<NodeId> = view.ids().cloned().collect();
        self.witnessed.insert(node.clone(), members.clone());
        self.whole.insert(node.clone(), members);
        self.newcomers.remove(node);
    }

    /// The survivors continue without a majority, or a cluster bootstraps anew. Data that only the
    /// others held is lost.
    pub fn accept_loss(&mut self) {
        self.allowed = true;
    }

    /// A node reports a possible loss with the members in `gone`.
    pub fn reported(&mut self, node: &NodeId, view: &View, gone: &[NodeId]) -> Verdict {
        self.is_reported = true;
        self.reporters.insert(node.clone());
        let witnessed = self.witnessed.entry(node.clone()).or_default();
        if let Some(here) = gone.iter().find(|id| view.contains(id)) {
            return Err(format!(
                "possible loss: {node} misses {here}, a member of its view"
            ));
        }
        if let Some(other) = gone.iter().find(|id| !witnessed.contains(*id)) {
            return Err(format!(
                "possible loss: {node} misses {other}, which had gone before the last barrier"
            ));
        }
        let forced = self.forced.contains(node);
        let whole = self.whole.entry(node.clone()).or_default().clone();
        let stay = whole.iter().filter(|id| !gone.contains(id)).count();
        let are_few = gone.len() <= self.backups && stay > self.backups;
        let is_machine = self.are_one_machine(gone.iter(), whole.iter());
        if !forced && (are_few || is_machine && !self.newcomers.contains(node)) {
            return Err(format!(
                "possible loss: {node} misses only {gone:?}, which its backups cover"
            ));
        }
        Ok(())
    }

    /// After healing: checks that a loss was reported, if acknowledged operations of a key are
    /// `missing`.
    pub fn lost(&self, key: usize, missing: &[OpId]) -> Verdict {
        if missing.is_empty() || self.is_reported {
            return Ok(());
        }
        Err(format!(
            "possible loss: {missing:?} of key {key} were lost, and no node said so"
        ))
    }
}
