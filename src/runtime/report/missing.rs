//! Tracks which members are missing. The code is pure, and no protocol rule reads its result.
//!
//! A member is *lost* when a view drops it although it was not leaving. It is *missing* while the
//! cluster is smaller than before, and otherwise *replaced*. A newcomer may be meant to replace
//! another member, which is about to stop. So a replacement is final only after [`SETTLE_MS`].
//!
//! Each member derives the report from its own views, and gossips it in its pings. The greatest
//! report wins, so that newcomers learn it, and all members agree.

use std::collections::{BTreeMap, BTreeSet};

use crate::protocol::load::LostMembers;
use crate::protocol::types::{ClusterId, Epoch, NodeId, NodeName};
use crate::protocol::view::{Restored, View};
use crate::vitals::MissingMember;

use super::cluster_log::Departure;

/// The most names in each list. Beyond that, the oldest is dropped.
const NAMES_MAX: usize = 64;

/// How long the restart or the replacement of a member may take.
const SETTLE_MS: u64 = 10 * 60 * 1_000;

/// One node's knowledge of the lost members.
#[derive(Debug, Default)]
pub(crate) struct MissingTracker {
    lost: LostMembers,
    /// The cluster that has lost them.
    cluster: Option<ClusterId>,
    /// None while this node is in no cluster.
    view: Option<View>,
    /// The members that left shortly before the first loss, and when. Their return replaces nobody.
    stopped: Vec<(NodeName, u64)>,
    /// The names that an operator has forgotten on this node. A later view or a concurrent report
    /// may list them again.
    forgotten: Vec<NodeName>,
    /// How many lost members count as replaced, and since when.
    settling: (usize, u64),
}

impl MissingTracker {
    /// Continues with the report of this node's previous process, in case of a cold start.
    pub(crate) fn new(cluster: Option<ClusterId>, lost: LostMembers) -> Self {
        Self {
            lost,
            cluster,
            ..Self::default()
        }
    }

    pub(crate) fn report(&self) -> &LostMembers {
        &self.lost
    }

    /// The missing members, the oldest first.
    pub(crate) fn missing(&self) -> Vec<MissingMember> {
        let missing = self.lost.nodes[self.replaced()..].iter();
        Vec::from_iter(missing.map(|(name, since_ms)| MissingMember {
            node: name.to_string(),
            since_ms: *since_ms,
        }))
    }

    pub(crate) fn is_lost(&self, name: &NodeName) -> bool {
        self.lost.nodes.iter().any(|(lost, _)| lost == name)
    }

    /// Records a new view of this node.
    pub(crate) fn on_view(&mut self, view: &View, ends: &BTreeMap<NodeId, Departure>, now_ms: u64) {
        let before = self.view.take();
        // Each incarnation begins in a view of its own.
        if view.epoch == Epoch(1) {
            return;
        }
        let restored = view.restored().filter(|last| last.epoch == view.epoch);
        let is_cold_start = view.waits() || restored.is_some();
        let is_same_cluster = self.cluster.replace(view.cluster) == Some(view.cluster);
        if !is_same_cluster || before.is_none() && !is_cold_start {
            self.lost = LostMembers::default();
            self.stopped.clear();
        }
        self.view = Some(view.clone());
        self.change(|tracker| {
            if let Some(before) = before.filter(|_| is_same_cluster) {
                tracker.compare(&before, view, ends, now_ms);
            }
            if let Some(restored) = restored {
                tracker.add_unrestored(restored, view, now_ms);
            }
        });
    }

    /// Records the ping of a member that has the same view.
    pub(crate) fn on_ping(&mut self, from: &NodeName, report: Option<LostMembers>) {
        self.forgotten.retain(|name| name != from);
        if let Some(report) = report.filter(|report| *report > self.lost) {
            self.lost = report;
            self.change(|_| {});
        }
    }

    /// Records that these nodes will not come back, and need no replacement.
    pub(crate) fn forget(&mut self, names: &[NodeName]) {
        self.change(|tracker| tracker.forgotten.extend_from_slice(names));
    }

    /// Makes the replacements final that have lasted. Due regularly while all copies are in place.
    pub(crate) fn settle(&mut self, now_ms: u64) {
        let replaced = self.replaced();
        if replaced != self.settling.0 {
            self.settling = (replaced, now_ms);
        } else if replaced > 0 && now_ms.saturating_sub(self.settling.1) >= SETTLE_MS {
            self.change(|tracker| drop(tracker.lost.nodes.drain(..replaced)));
        }
    }

    /// How many of the oldest lost members are not missing.
    fn replaced(&self) -> usize {
        let lacking = |view: &View| self.lost.full_size.saturating_sub(view.members.len());
        let lacking = self.view.as_ref().map_or(0, lacking);
        self.lost.nodes.len().saturating_sub(lacking)
    }

    fn compare(
        &mut self,
        before: &View,
        view: &View,
        ends: &BTreeMap<NodeId, Departure>,
        now_ms: u64,
    ) {
        let gone = before.ids().filter(|id| view.named(&id.name).is_none());
        // A farewell alone shows no intent: a node also says it after an internal failure.
        let (left, lost): (Vec<&NodeId>, Vec<&NodeId>) = gone
            .partition(|id| before.leaving.contains(id) || ends.get(id) == Some(&Departure::Left));
        if self.lost.nodes.is_empty() {
            self.stopped
                .retain(|(_, at_ms)| now_ms.saturating_sub(*at_ms) < SETTLE_MS);
            self.stopped
                .extend(left.iter().map(|id| (id.name.clone(), now_ms)));
        }
        for id in lost {
            self.add(&id.name, before.members.len() - left.len(), now_ms);
        }
        let returned = self
            .stopped
            .extract_if(.., |(name, _)| view.named(name).is_some());
        self.lost.full_size = self.lost.full_size.saturating_add(returned.count());
    }

    /// Adds the members without which the cluster has started from its stores. A node with an empty
    /// store replaces one of them.
    fn add_unrestored(&mut self, restored: &Restored, view: &View, now_ms: u64) {
        let absent = BTreeSet::from_iter(restored.missing.iter().map(|id| &id.name));
        let with_store = view.members.iter().filter(|member| member.store.is_some());
        let back = with_store.filter(|member| !restored.behind.contains(&member.id));
        let former = back.map(|member| &member.id.name).chain(absent.clone());
        let size = BTreeSet::from_iter(former).len();
        for name in absent {
            self.add(name, size, now_ms);
        }
    }

    fn add(&mut self, name: &NodeName, size_before: usize, now_ms: u64) {
        if !self.is_lost(name) {
            self.lost.nodes.push((name.clone(), now_ms));
            self.lost.full_size = self.lost.full_size.max(size_before);
        }
    }

    /// Applies `edit`, and drops the members that are back or forgotten. If the report has changed,
    /// it gets the next revision.
    fn change(&mut self, edit: impl FnOnce(&mut Self)) {
        let before = self.lost.clone();
        edit(self);
        if let Some(view) = &self.view {
            self.lost
                .nodes
                .retain(|(name, _)| view.named(name).is_none());
            let missing = self.lost.nodes[self.replaced()..].iter();
            self.lost.full_size -= missing
                .filter(|(name, _)| self.forgotten.contains(name))
                .count();
            self.lost
                .nodes
                .retain(|(name, _)| !self.forgotten.contains(name));
        }
        if self.lost.nodes.is_empty() {
            self.lost.full_size = 0;
        }
        keep_latest(&mut self.lost.nodes);
        keep_latest(&mut self.stopped);
        keep_latest(&mut self.forgotten);
        if self.lost != before {
            self.lost.revision = before.revision.saturating_add(1);
        }
    }
}

fn keep_latest<T>(names: &mut Vec<T>) {
    names.drain(..names.len().saturating_sub(NAMES_MAX));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::{Member, StoreId};

    fn id(letter: char) -> NodeId {
        NodeId::new(letter.to_ascii_lowercase().to_string().as_str(), 1)
    }

    /// Each letter is a member, and a capital one is leaving.
    fn view(letters: &str) -> View {
        let member = |letter| Member {
            store: Some(StoreId(1)),
            ..Member::new(id(letter), "h:1")
        };
        View {
            epoch: Epoch(2),
            members: letters.chars().map(member).collect(),
            leaving: letters
                .chars()
                .filter(char::is_ascii_uppercase)
                .map(id)
                .collect(),
            ..View::alone(ClusterId(1), member('a'))
        }
    }

    /// Each word is a view. `-c` forgets `c`, and `...` is a long time.
    fn after(history: &str) -> MissingTracker {
        let mut tracker = MissingTracker::default();
        let mut now_ms = 0;
        for word in history.split(' ') {
            match word.strip_prefix('-') {
                Some(name) => tracker.forget(&[NodeName::new(name)]),
                None if word == "..." => now_ms += SETTLE_MS,
                None => tracker.on_view(&view(word), &BTreeMap::new(), now_ms),
            }
            tracker.settle(now_ms);
        }
        tracker
    }

    fn missing(tracker: &MissingTracker) -> String {
        String::from_iter(tracker.missing().into_iter().map(|member| member.node))
    }

    #[test]
    fn a_lost_member_is_missing_until_it_returns_is_replaced_or_is_forgotten() {
        for (history, expected) in [
            ("abc ab ...", "c"),
            ("abc abC ab", ""),
            ("abc ab abc abC ab", ""),
            ("abc ab abd", ""),
            ("abc ab abd aBd ad", "c"),
            ("abc ab abd ... aBd ad", ""),
            ("abc ab abd ad", "b"),
            ("abcd abc abC ab abc ...", "d"),
            ("abcd abcD abc ab abd ...", "c"),
            ("abcd abcD abc ab abe", ""),
            ("abcd abcD abc ... ab abd", ""),
            ("abcde abcd abc abce", "d"),
            ("abcde abc -d", "e"),
            ("abcde abc -d abcf", ""),
            ("abc -b -c a", ""),
        ] {
            assert_eq!(missing(&after(history)), expected, "{history}");
        }
    }

    #[test]
    fn concurrent_forgets_both_count_until_the_node_is_heard_again() {
        let mut a = after("abcdef abc -d");
        let mut b = after("abcdef abc -e");
        for _ in 0..2 {
            a.on_ping(&id('b').name, Some(b.report().clone()));
            b.on_ping(&id('a').name, Some(a.report().clone()));
        }
        assert_eq!([missing(&a), missing(&b)], ["f", "f"]);
        a.on_view(&view("abcdf"), &BTreeMap::new(), 0);
        a.on_ping(&id('d').name, None);
        a.on_view(&view("abcf"), &BTreeMap::new(), 0);
        assert_eq!(missing(&a), "d");
    }

    #[test]
    fn only_a_cold_start_uses_the_stored_report_and_it_adds_the_absent_stores() {
        let without_c = Restored {
            epoch: Epoch(9),
            missing: vec![id('c')],
            behind: vec![id('e'), id('f')],
            ..Restored::default()
        };
        for (view, expected) in [
            (view("abc"), ""),
            (view("abc").waiting(), "d"),
            (view("ab").with_restored(without_c.clone()), "dc"),
            (view("abef").with_restored(without_c), ""),
        ] {
            let mut tracker = MissingTracker::new(Some(ClusterId(1)), after("abcd abc").lost);
            tracker.on_view(&view, &BTreeMap::new(), 0);
            assert_eq!(missing(&tracker), expected);
        }
    }
}
