//! Tests the durability rules on three nodes whose pings arrive at once.
//! `tests/model/durability/` explores all interleavings.

use super::*;
use crate::types::{ClusterId, Member, StoreId};

const CLUSTER: ClusterId = ClusterId(7);

fn id(node: usize) -> NodeId {
    NodeId::new(["a@h", "b@h", "c@h"][node], 1)
}

fn view(epoch: u64, nodes: &[usize]) -> View {
    let member = |node: &usize| Member {
        store: Some(StoreId(*node as u64)),
        ..Member::new(id(*node), "h:1")
    };
    View {
        epoch: Epoch(epoch),
        members: nodes.iter().map(member).collect(),
        ..View::alone(CLUSTER, member(&0))
    }
}

struct Three {
    now: Millis,
    view: View,
    nodes: Vec<Durability>,
    /// The pending checkpoint of each disk.
    checkpoints: [Option<Box<Checkpoint>>; 3],
    /// The nodes whose disks hang.
    hanging: Vec<usize>,
    /// Whether the checkpoints have records.
    has_records: bool,
    /// The nodes that always have an outstanding cast.
    casting: Vec<usize>,
    /// The other effects of each node.
    effects: [Vec<Effect>; 3],
}

impl Three {
    /// All three are members, and all copies are in place.
    fn new() -> Self {
        Self::with(true)
    }

    fn with(has_records: bool) -> Self {
        let store = |node| StoreInfo::new(StoreId(node), StoreSummary::default());
        let mut three = Self {
            now: Millis(0),
            view: view(1, &[0]),
            nodes: Vec::from_iter((0..3).map(|it| Durability::new(Some(store(it)), Planted::NONE))),
            checkpoints: Default::default(),
            hanging: Vec::new(),
            has_records,
            casting: Vec::new(),
            effects: Default::default(),
        };
        three.install(view(2, &[0, 1, 2]));
        three.pass(Millis(3_000));
        three.effects = Default::default();
        three
    }

    fn members(&self) -> Vec<usize> {
        Vec::from_iter((0..3).filter(|node| self.view.contains(&id(*node))))
    }

    fn install(&mut self, view: View) {
        self.view = view;
        for node in self.members() {
            self.nodes[node].install(self.now, &id(node), &self.view, &mut self.effects[node]);
            self.nodes[node].on_synced();
        }
    }

    fn pass(&mut self, time: Millis) {
        let end = self.now + time;
        while self.now < end {
            self.now = self.now + Millis(100);
            self.members().into_iter().for_each(|node| self.step(node));
        }
    }

    fn step(&mut self, node: usize) {
        if let Some(checkpoint) = self.checkpoints[node].take_if(|_| !self.hanging.contains(&node))
        {
            let written = Box::new(checkpoint.written(self.has_records, false));
            self.nodes[node].handle(self.now, Input::Written(written));
        }
        let mut out = Vec::new();
        self.nodes[node].drive(self.now, &self.view, &mut out);
        for effect in out {
            match effect {
                Effect::Checkpoint(checkpoint) => assert_eq!(
                    self.checkpoints[node].replace(checkpoint),
                    None,
                    "one at a time"
                ),
                Effect::AwaitDrained if !self.casting.contains(&node) => {
                    self.give(node, Input::Drained)
                }
                other => self.effects[node].push(other),
            }
        }
        for to in self.members().into_iter().filter(|to| *to != node) {
            let progress = self.nodes[node].progress_for(self.now, &id(to));
            self.nodes[to].hear(self.now, &id(node), progress.expect("a store"));
        }
    }

    fn give(&mut self, node: usize, input: Input) {
        self.nodes[node].handle(self.now, input);
    }

    /// Evicts the last node, which begins its next incarnation.
    fn evict_last(&mut self) {
        self.nodes[2] = self.nodes[2].next_incarnation(&mut self.effects[2]);
        self.install(view(self.view.epoch.0 + 1, &[0, 1]));
    }

    /// Whether the first node knows the disk of the last one as failed.
    fn is_last_failed(&self) -> bool {
        self.nodes[0].disk_statuses(self.now, &id(0), self.view.epoch)[2].is_failed
    }

    /// The store of that node, as its next process finds it.
    fn store(&self, node: usize) -> StoreInfo {
        let store = self.nodes[node].store().expect("a store");
        StoreInfo::new(store.id, store.summary.clone())
    }
}

/// The incarnations whose stores are restored.
fn disks_of(plan: &RecoveryPlan<'_>) -> Vec<NodeId> {
    let waiting = View::alone(ClusterId(1), Member::new(NodeId::new("z@h", 1), ""));
    let view = plan.restore(&waiting.waiting(), Epoch(1 << 30));
    view.restored().expect("it goes on").disks.clone()
}

/// The recovery plan for these stores: whom to wait for, whether data may be lost, and whose stores
/// are restored.
fn plan(stores: &[StoreInfo]) -> (Vec<(NodeId, Absence)>, bool, Vec<NodeId>) {
    let incarnations = Vec::from_iter(stores.iter().map(|it| id(it.id.0 as usize)));
    let plan = RecoveryPlan::of(
        CLUSTER,
        incarnations.iter().zip(stores).collect(),
        Planted::NONE,
    );
    let awaited = plan.awaited().into_iter();
    let awaited = awaited.map(|(entry, why)| (entry.incarnation.clone(), why));
    (awaited.collect(), plan.is_lossy(), disks_of(&plan))
}

#[test]
fn a_disk_that_works_is_less_than_a_second_behind() {
    let mut three = Three::new();
    for _ in 0..30 {
        three.pass(Millis(100));
        let statuses = three.nodes[0].disk_statuses(three.now, &id(0), three.view.epoch);
        assert_eq!(statuses.len(), 3);
        for DiskStatus {
            behind, has_all, ..
        } in statuses
        {
            assert!(
                has_all && behind.is_some_and(|it| it < Millis(1_000)),
                "{behind:?}"
            );
        }
    }
}

#[test]
fn a_durable_reply_waits_for_the_slowest_disk() {
    let mut three = Three::new();
    three.hanging = vec![2];
    three.give(0, Input::Durable { since: Epoch(2) });
    three.pass(Millis(5_000));
    assert_eq!(three.effects[0], []);
    three.hanging.clear();
    three.pass(Millis(500));
    assert_eq!(three.effects[0], [Effect::Durable(true)]);
}

#[test]
fn a_durable_reply_is_unknown_when_a_disk_is_marked_failed() {
    let mut three = Three::new();
    three.hanging = vec![2];
    three.give(0, Input::Durable { since: Epoch(2) });
    three.pass(FAILED_AFTER + Millis(1_000));
    assert_eq!(three.effects[0], [Effect::Durable(false)]);
}

#[test]
fn a_node_that_was_paused_in_a_checkpoint_still_writes_its_final_one() {
    let mut three = Three::new();
    three.hanging = vec![2];
    three.pass(Millis(500));
    three.now = three.now + FAILED_AFTER;
    three.nodes[2].on_pause(FAILED_AFTER);
    three.step(2);
    assert_eq!(three.effects[2], []);
    assert!(three.nodes[2].flush().is_some());
    three.pass(Millis(3_000));
    assert_eq!(three.effects[2], [Effect::Stalled], "the disk does hang");
}

/// Lets the disk of the last node hang, and that node be evicted after `before`, and rejoin at
/// once. Returns the nodes just after the disk's timeout.
fn after_hanging_across_an_eviction(before: Millis, planted: Planted) -> Three {
    let mut three = Three::new();
    three.nodes[2].plant(planted);
    three.hanging = vec![2];
    three.pass(before);
    three.evict_last();
    three.install(view(4, &[0, 1, 2]));
    three.pass((FAILED_AFTER - before) + Millis(1_500));
    three
}

#[test]
fn a_disk_that_hangs_across_an_eviction_is_marked_failed_in_time_and_blocks_no_newcomer() {
    for before in [1_000, 9_000, 12_000].map(Millis) {
        let mut three = after_hanging_across_an_eviction(before, Planted::NONE);
        assert!(three.is_last_failed(), "evicted after {before:?}");
        assert_eq!(three.nodes[0].have_all(three.now, &three.view), Some(true));
        three.hanging.clear();
        three.pass(Millis(1_000));
        assert!(!three.is_last_failed(), "it has caught up");
    }
}

#[test]
#[cfg(debug_assertions)]
fn a_hung_disk_without_a_timeout_blocks_newcomers() {
    let three = after_hanging_across_an_eviction(Millis(1_000), Defect::HungDiskForgotten.into());
    assert!(!three.is_last_failed());
    assert_eq!(three.nodes[0].have_all(three.now, &three.view), None);
}

#[test]
fn a_checkpoint_that_an_eviction_has_voided_does_not_count_against_the_disk() {
    let mut three = Three::new();
    three.hanging = vec![2];
    three.pass(Millis(500));
    three.evict_last();
    three.checkpoints[2] = None;
    three.give(2, Input::NotWritten);
    three.pass(FAILED_AFTER);
    three.install(view(4, &[0, 1, 2]));
    three.pass(Millis(1_000));
    assert!(!three.is_last_failed());
}

#[test]
fn tombstones_wait_for_all_disks_but_not_for_a_failed_one() {
    let purged_after = |hanging: &[usize], time| {
        let mut three = Three::new();
        three.hanging = hanging.to_vec();
        three.install(view(3, &[0, 1, 2]));
        three.pass(time);
        three.effects[0].contains(&Effect::Purged(Epoch(3)))
    };
    assert!(purged_after(&[], Millis(3_000)));
    assert!(!purged_after(&[2], Millis(9_000)));
    assert!(purged_after(&[2], Millis(14_000)));
    assert!(
        !purged_after(&[1, 2], Millis(60_000)),
        "more than the backups"
    );
}

#[test]
fn members_stop_together_if_all_are_told_within_a_second() {
    let ending_of_first = |pause| {
        let mut three = Three::new();
        three.give(0, Input::Stopping);
        three.pass(pause);
        three.give(1, Input::Stopping);
        three.give(2, Input::Stopping);
        three.pass(Millis(2_200));
        three.effects[0].first().cloned()
    };
    assert_eq!(
        ending_of_first(Millis(500)),
        Some(Effect::End(ShutdownMode::Together))
    );
    assert_eq!(
        ending_of_first(Millis(1_500)),
        Some(Effect::End(ShutdownMode::HandsOver))
    );
}

#[test]
fn members_wait_for_an_open_cast_but_not_for_ever() {
    let mut three = Three::new();
    three.casting = vec![2];
    (0..3).for_each(|node| three.give(node, Input::Stopping));
    three.pass(Millis(2_900));
    assert_eq!(three.effects, [vec![], vec![], vec![Effect::AwaitDrained]]);
    three.pass(Millis(100));
    for effects in &three.effects {
        assert_eq!(effects.last(), Some(&Effect::End(ShutdownMode::Together)));
    }
}

#[test]
fn nobody_waits_for_a_member_that_has_handed_over() {
    let mut three = Three::new();
    three.give(0, Input::Stopping);
    three.pass(Millis(1_100));
    (1..3).for_each(|node| three.give(node, Input::Stopping));
    // The first node hears that all stop, and is gone. No time passes.
    [1, 2, 0].into_iter().for_each(|node| three.step(node));
    for _ in 0..3 * CHAIN_MAX {
        (1..3).for_each(|node| three.step(node));
    }
    assert_eq!(three.effects[1], [Effect::End(ShutdownMode::Together)]);
}

#[test]
fn nobody_waits_for_the_drain_phases_of_a_release_that_has_none() {
    let mut three = Three::new();
    let (now, view) = (three.now, three.view.clone());
    let old = DiskProgress {
        serial: u64::MAX,
        is_stopping: true,
        ..DiskProgress::default()
    };
    let (node, mut out) = (&mut three.nodes[0], Vec::new());
    (1..3).for_each(|other| node.hear(now, &id(other), old));
    node.handle(now, Input::Stopping);
    for _ in 0..2 * CHAIN_MAX {
        node.drive(now, &view, &mut out);
        node.handle(now, Input::Drained);
    }
    assert_eq!(out.last(), Some(&Effect::End(ShutdownMode::Together)));
}

#[test]
fn members_hand_over_if_a_disk_is_marked_failed() {
    let mut three = Three::new();
    three.hanging = vec![2];
    three.pass(FAILED_AFTER + Millis(1_000));
    assert_eq!(three.effects[2].remove(0), Effect::Stalled);
    (0..3).for_each(|node| three.give(node, Input::Stopping));
    three.pass(Millis(300));
    for effects in &three.effects {
        assert_eq!(*effects, [Effect::End(ShutdownMode::HandsOver)]);
    }
}

#[test]
fn an_order_to_stop_reaches_all_members() {
    let mut three = Three::new();
    three.give(1, Input::FullShutdown);
    three.pass(Millis(300));
    for effects in &three.effects {
        assert_eq!(*effects, [Effect::End(ShutdownMode::Ordered)]);
    }
}

#[test]
fn one_missing_store_is_waited_for_and_two_may_lose_something() {
    let three = Three::new();
    let [a, b, c] = [0, 1, 2].map(|node| three.store(node));
    let not_there = |node| (id(node), Absence::NotThere);
    let all = [a, b, c];
    assert_eq!(plan(&all), (vec![], false, vec![id(0), id(1), id(2)]));
    assert_eq!(
        plan(&all[..2]),
        (vec![not_there(2)], false, vec![id(0), id(1)])
    );
    assert_eq!(
        plan(&all[..1]),
        (vec![not_there(1), not_there(2)], true, vec![id(0)])
    );
}

#[test]
fn an_old_copy_is_not_the_store_that_the_others_wait_for() {
    let mut three = Three::new();
    let copy = three.store(2);
    three.pass(Millis(3_000));
    let (awaited, is_lossy, _) = plan(&[three.store(0), three.store(1), copy]);
    assert_eq!(
        (awaited, is_lossy),
        (vec![(id(2), Absence::OldCopy)], false)
    );
}

#[test]
fn the_store_of_a_former_member_counts_until_the_others_have_its_copies_on_disk() {
    let mut three = Three::new();
    three.install(view(3, &[0, 1]));
    let all = |three: &Three| plan(&[0, 1, 2].map(|node| three.store(node)));
    assert_eq!(all(&three).2, [id(0), id(1), id(2)]);
    three.pass(Millis(3_000));
    assert_eq!(all(&three), (vec![], false, vec![id(0), id(1)]));
}

#[test]
fn a_store_that_was_in_no_view_since_the_base_holds_no_copies() {
    let mut three = Three::new();
    // A sole member does not advance the GC epoch, so the stores of the others are still usable.
    three.install(view(3, &[0]));
    three.pass(Millis(3_000));
    let (incarnations, stores) = ([id(0), id(1)], [three.store(0), three.store(1)]);
    let plan = RecoveryPlan::of(
        CLUSTER,
        incarnations.iter().zip(&stores).collect(),
        Planted::NONE,
    );
    assert_eq!(disks_of(&plan), incarnations);
    assert_eq!((plan.holders(), plan.behind()), (vec![id(0)], vec![id(1)]));
}

#[test]
fn a_store_that_was_restored_as_behind_does_not_begin_again_at_the_next_cold_start() {
    let three = Three::new();
    let mut restored = view(10, &[0, 1, 2]);
    for member in &mut restored.members {
        member.id.incarnation += 1;
    }
    let mut stores = [0, 1, 2].map(|node| three.store(node));
    for store in &mut stores {
        store.summary.manifest.enter(&restored);
    }
    stores[2].summary.manifest.begun = restored.epoch;
    let incarnations = [0, 1, 2].map(id);
    let present = incarnations.iter().zip(&stores).collect();
    let plan = RecoveryPlan::of(CLUSTER, present, Planted::NONE);
    assert_eq!(plan.behind(), []);
    assert_eq!(
        plan.holders(),
        [id(0), id(1)],
        "it still lacks older copies"
    );
}

#[test]
fn a_newcomer_deletes_its_records_unless_the_cluster_may_lack_them() {
    let sets_aside = |next: View| {
        let mut disks = Durability::new(Some(Three::new().store(2)), Planted::NONE);
        let mut out = Vec::new();
        disks.install(Millis(0), &id(2), &next, &mut out);
        match out[..] {
            [Effect::Clear { sets_aside, .. }] => sets_aside,
            _ => panic!("{out:?}"),
        }
    };
    let next = || view(4, &[0, 1, 2]);
    assert!(!sets_aside(next()));
    assert!(sets_aside(next().after_loss()));
    let cluster = ClusterId(8);
    assert!(sets_aside(View { cluster, ..next() }));
}

/// The first records may have gone into the final checkpoints, which no other disk hears of.
#[test]
fn emptied_stores_are_missed_also_in_a_cluster_that_had_written_no_record() {
    let three = Three::with(false);
    let emptied = |node| StoreInfo::new(StoreId(node), StoreSummary::default());
    let (awaited, is_lossy, _) = plan(&[emptied(0), emptied(1), three.store(2)]);
    assert_eq!((awaited.len(), is_lossy), (2, true));
}

#[test]
fn only_the_counters_of_members_may_wait_for_a_later_manifest() {
    let mut before = Manifest::default();
    before.enter(&View::alone(
        ClusterId(7),
        Member::new(NodeId::new("a@h", 1), "h:1"),
    ));
    before.entries[0].changes = 1;
    let may_wait = |change: fn(&mut Manifest)| {
        let mut after = before.clone();
        change(&mut after);
        after.equals_but_counters(&before)
    };
    assert!(may_wait(|it| it.entries[0].changes += 1));
    assert!(!may_wait(|it| it.entries[0].changes = 0));
    assert!(!may_wait(|it| it.entries[0].was_marked_failed = true));
    assert!(!may_wait(|it| it.changes += 1));
    assert!(!may_wait(|it| it.entries.clear()));
}
