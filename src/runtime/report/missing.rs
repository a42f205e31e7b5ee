//! Tracks which members are missing or stopped. The code is pure.
//!
//! A member is *lost* when a view drops it although it was not leaving. It is *missing* while the
//! cluster has fewer members of its role than before, and otherwise *replaced*. A newcomer may be
//! meant to replace another member, which has left or is about to. So a leave never lowers the full
//! size, and a replacement is final only after [`SETTLE_MS`].
//!
//! A member that has handed over is *stopped*, unless it has left for good. It stays so until it
//! returns or is forgotten, or a node with a new name joins that replaces no lost member.
//!
//! Each member derives the report from its own views, and gossips it in its pings. The greatest
//! report wins, so that newcomers learn it, and all members agree.

use std::collections::{BTreeMap, BTreeSet};

use crate::protocol::load::{LostGroup, LostMembers, MemberRole, StoppedNode};
use crate::protocol::types::{ClusterId, Epoch, Member, NodeId, NodeName, PAGE_TYPES};
use crate::protocol::view::{Restored, View};
use crate::vitals::{MissingMember, StoppedMember};

use super::cluster_log::Departure;

/// The most names in each list. Beyond that, the oldest is dropped.
const NAMES_MAX: usize = 64;

/// How long the restart or the replacement of a member may take.
const SETTLE_MS: u64 = 10 * 60 * 1_000;

/// The role that is assumed for a member of which only the store is known.
const HOST_WITH_DISK: MemberRole = MemberRole {
    is_host: true,
    has_disk: true,
};

/// The members that a cluster lacks.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberShortfall {
    /// The missing members, the oldest first.
    pub(crate) members: Vec<MissingMember>,
    /// How many new nodes would replace them, and the members that have left since.
    pub(crate) vacancies: BTreeMap<MemberRole, usize>,
    /// The stopped members, the oldest first.
    pub(crate) stopped: Vec<StoppedMember>,
}

/// One node's knowledge of the lost members.
#[derive(Debug, Default)]
pub(crate) struct MissingTracker {
    lost: LostMembers,
    /// The cluster that has lost them.
    cluster: Option<ClusterId>,
    /// None while this node is in no cluster.
    view: Option<View>,
    /// The members that left shortly before the first loss in their role, and when. Their return
    /// replaces nobody.
    left: Vec<(NodeName, u64)>,
    /// The names that an operator has forgotten on this node. A later view or a concurrent report
    /// may list them again.
    forgotten: Vec<NodeName>,
    /// The lost members whose replacement is not final yet.
    settling: Vec<NodeName>,
    settling_since_ms: u64,
    /// The size of the cluster, if its nodes come and go under new names; otherwise 0.
    full_size: usize,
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

    /// Sets the number of nodes that bootstrap the cluster. A node that stops while that many
    /// remain has been replaced already.
    pub(crate) fn with_full_size(self, full_size: usize) -> Self {
        Self { full_size, ..self }
    }

    pub(crate) fn report(&self) -> &LostMembers {
        &self.lost
    }

    pub(crate) fn shortfall(&self) -> MemberShortfall {
        let mut shortfall = MemberShortfall::default();
        let Some(view) = &self.view else {
            return shortfall;
        };
        for (role, group) in &self.lost.groups {
            let vacancies = vacancies(group, *role, view);
            for (node, since_ms) in latest(&group.nodes, vacancies).iter().cloned() {
                shortfall.members.push(MissingMember { node, since_ms });
                shortfall.vacancies.insert(*role, vacancies);
            }
        }
        shortfall.members.sort_by_key(|member| member.since_ms);
        shortfall.stopped = self.lost.stopped.iter().map(StoppedMember::new).collect();
        shortfall
    }

    /// Whether the report has this name, as lost or as stopped.
    pub(crate) fn is_listed(&self, name: &NodeName) -> bool {
        listed_names(&self.lost).any(|listed| listed == name)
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
        let is_stored_report_stale = before.is_none() && !is_cold_start;
        if !is_same_cluster || is_stored_report_stale {
            self.lost = LostMembers::default();
            self.left.clear();
        }
        self.view = Some(view.clone());
        let report = self.lost.clone();
        if let Some(before) = before.filter(|_| is_same_cluster) {
            self.record_replacements(&before, view);
            self.record_departures(&before, view, ends, now_ms);
        }
        if let Some(restored) = restored {
            self.add_unrestored(restored, view, now_ms);
        }
        self.normalize(&report);
    }

    /// Records the ping of a member that has the same view.
    pub(crate) fn on_ping(&mut self, from: &NodeName, report: Option<LostMembers>) {
        self.forgotten.retain(|name| name != from);
        if let Some(report) = report.filter(|report| *report > self.lost) {
            self.lost.clone_from(&report);
            self.normalize(&report);
        }
    }

    /// Records that these nodes will not come back, and need no replacement.
    pub(crate) fn forget(&mut self, names: &[NodeName]) {
        self.forgotten.extend_from_slice(names);
        self.normalize(&self.lost.clone());
    }

    /// Makes the replacements final that have lasted. Due regularly while all copies are in place.
    pub(crate) fn settle(&mut self, now_ms: u64) {
        let missing = self.shortfall().members;
        let mut replaced = Vec::from_iter(lost_names(&self.lost).cloned());
        replaced.retain(|name| missing.iter().all(|member| member.node != *name));
        if replaced != self.settling {
            self.settling = replaced;
            self.settling_since_ms = now_ms;
        } else if now_ms.saturating_sub(self.settling_since_ms) >= SETTLE_MS {
            let report = self.lost.clone();
            for (_, group) in &mut self.lost.groups {
                group.nodes.retain(|(name, _)| !replaced.contains(name));
            }
            self.normalize(&report);
        }
    }

    /// Lets each member with a new name replace the member that has been stopped for longest.
    fn record_replacements(&mut self, before: &View, view: &View) {
        let is_new = |member: &&Member| {
            before.named(&member.id.name).is_none() && !self.is_listed(&member.id.name)
        };
        let has_vacancy = |member: &&Member| {
            let mut groups = self.lost.groups.iter();
            groups.any(|(role, group)| {
                *role == role_of(member) && vacancies(group, *role, before) > 0
            })
        };
        let newcomers = view.members.iter().filter(is_new);
        for _ in 0..newcomers.filter(|member| !has_vacancy(member)).count() {
            let stopped = &mut self.lost.stopped;
            if let Some(oldest) = stopped.iter().position(|node| !node.has_stepped_out) {
                stopped.remove(oldest);
            }
        }
    }

    fn record_departures(
        &mut self,
        before: &View,
        view: &View,
        ends: &BTreeMap<NodeId, Departure>,
        now_ms: u64,
    ) {
        let is_gone = |member: &&Member| view.named(&member.id.name).is_none();
        // A farewell alone shows no intent: a node also says it after an internal failure.
        let has_left = |member: &&Member| {
            before.leaving.contains(&member.id) || ends.get(&member.id) == Some(&Departure::Left)
        };
        let gone = before.members.iter().filter(is_gone);
        let (left, lost): (Vec<&Member>, Vec<&Member>) = gone.partition(has_left);
        if self.lost.groups.is_empty() {
            self.left
                .retain(|(_, at_ms)| now_ms.saturating_sub(*at_ms) < SETTLE_MS);
        }
        for member in &left {
            let has_stepped_out = ends.get(&member.id) == Some(&Departure::SteppedOut);
            let is_replaced = (1..=view.members.len()).contains(&self.full_size);
            if !self.is_listed(&member.id.name) && (has_stepped_out || !is_replaced) {
                self.lost.stopped.push(StoppedNode {
                    name: member.id.name.clone(),
                    since_ms: now_ms,
                    has_stepped_out,
                });
            }
            if group_of(&mut self.lost, role_of(member)).is_none() {
                self.left.push((member.id.name.clone(), now_ms));
            }
        }
        for member in lost {
            let role = role_of(member);
            let size = count(role, before.members.iter()) - count(role, left.iter().copied());
            self.add(&member.id.name, role, size, now_ms);
        }
        self.left.retain(|(name, _)| {
            let returned = view.named(name).map(role_of);
            if let Some(group) = returned.and_then(|role| group_of(&mut self.lost, role)) {
                group.full_size = group.full_size.saturating_add(1);
            }
            returned.is_none()
        });
    }

    /// Adds the members without which the cluster has started from its stores. A host with an empty
    /// store replaces one of them.
    fn add_unrestored(&mut self, restored: &Restored, view: &View, now_ms: u64) {
        let absent = BTreeSet::from_iter(restored.missing.iter().map(|id| &id.name));
        let back = view.members.iter().filter(|member| {
            absent.contains(&member.id.name) || !restored.behind.contains(&member.id)
        });
        let gone = absent.iter().filter(|name| view.named(name).is_none());
        let size = count(HOST_WITH_DISK, back) + gone.count();
        for name in absent {
            self.add(name, HOST_WITH_DISK, size, now_ms);
        }
    }

    fn add(&mut self, name: &NodeName, role: MemberRole, full_size: usize, now_ms: u64) {
        if lost_names(&self.lost).any(|lost| lost == name) {
            return;
        }
        let node = (name.clone(), now_ms);
        if let Some(group) = group_of(&mut self.lost, role) {
            group.nodes.push(node);
            group.full_size = group.full_size.max(full_size);
        } else {
            let nodes = vec![node];
            self.lost
                .groups
                .push((role, LostGroup { full_size, nodes }));
        }
    }

    /// Drops the members that are back or forgotten. If the report then differs from `before`, it
    /// gets the next revision.
    fn normalize(&mut self, before: &LostMembers) {
        self.lost.groups.retain_mut(|(role, group)| {
            if let Some(view) = &self.view {
                let is_forgotten = |name: &NodeName| self.forgotten.contains(name);
                group.nodes.retain(|(name, _)| view.named(name).is_none());
                let missing = latest(&group.nodes, vacancies(group, *role, view)).iter();
                group.full_size -= missing.filter(|(name, _)| is_forgotten(name)).count();
                group.nodes.retain(|(name, _)| !is_forgotten(name));
            }
            keep_latest(&mut group.nodes);
            !group.nodes.is_empty()
        });
        if let Some(view) = &self.view {
            self.lost.stopped.retain(|node| {
                view.named(&node.name).is_none() && !self.forgotten.contains(&node.name)
            });
        }
        keep_latest(&mut self.lost.stopped);
        keep_latest(&mut self.lost.groups);
        keep_latest(&mut self.left);
        keep_latest(&mut self.forgotten);
        if self.lost != *before {
            self.lost.revision = before.revision.saturating_add(1);
        }
    }
}

/// The names of the lost and of the stopped members.
pub(crate) fn listed_names(lost: &LostMembers) -> impl Iterator<Item = &NodeName> {
    lost_names(lost).chain(lost.stopped.iter().map(|node| &node.name))
}

fn lost_names(lost: &LostMembers) -> impl Iterator<Item = &NodeName> {
    let nodes = lost.groups.iter().flat_map(|(_, group)| &group.nodes);
    nodes.map(|(name, _)| name)
}

fn group_of(lost: &mut LostMembers, role: MemberRole) -> Option<&mut LostGroup> {
    let mut groups = lost.groups.iter_mut();
    groups.find_map(|(other, group)| (*other == role).then_some(group))
}

fn role_of(member: &Member) -> MemberRole {
    MemberRole {
        is_host: member.hosts.names().any(|name| !PAGE_TYPES.contains(&name)),
        has_disk: member.store.is_some(),
    }
}

fn count<'a>(role: MemberRole, members: impl Iterator<Item = &'a Member>) -> usize {
    members.filter(|member| role_of(member) == role).count()
}

/// How many members of that role `view` lacks. So many of the latest lost ones are missing.
fn vacancies(group: &LostGroup, role: MemberRole, view: &View) -> usize {
    let size = count(role, view.members.iter());
    group.full_size.saturating_sub(size)
}

fn latest<T>(names: &[T], max: usize) -> &[T] {
    &names[names.len().saturating_sub(max)..]
}

fn keep_latest<T>(names: &mut Vec<T>) {
    names.drain(..names.len().saturating_sub(NAMES_MAX));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::{Hosts, StoreId};

    fn id(letter: char) -> NodeId {
        NodeId::new(letter.to_ascii_lowercase().to_string().as_str(), 1)
    }

    /// Each letter is a member, and a capital one is leaving. `x` and `y` are frontends, and `z`
    /// has no disk.
    fn view(letters: &str) -> View {
        let member = |letter: char| Member {
            store: (letter != 'z').then_some(StoreId(1)),
            hosts: match letter {
                'x' | 'X' | 'y' => Hosts::of(&[]).unwrap(),
                _ => Hosts::of(&["account"]).unwrap(),
            },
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
        let members = tracker.shortfall().members;
        String::from_iter(members.iter().map(|member| member.node.as_str()))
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
            ("abx ax axy ...", "b"),
            ("abc ab abz ...", "c"),
            ("abx ab aby", ""),
            ("abcx abx abX ab abd", ""),
            ("abcde abcd abcD abc abcf", "e"),
            ("abcde abcd abcD abc abcfg", ""),
        ] {
            assert_eq!(missing(&after(history)), expected, "{history}");
        }
    }

    #[test]
    fn a_stopped_member_is_listed_until_it_returns_is_replaced_or_is_forgotten() {
        for (history, expected) in [
            ("abc abC ab ...", "c"),
            ("abc abC ab abc", ""),
            ("abc abC ab abd", ""),
            ("abc abC ab -c", ""),
            ("abcd abcD abc ab abe", "d"),
        ] {
            let stopped = after(history).shortfall().stopped;
            let names = String::from_iter(stopped.iter().map(|member| member.node.as_str()));
            assert_eq!(names, expected, "{history}");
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
