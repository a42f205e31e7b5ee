//! The sweep reconciles the slots with a new view incrementally: there may be millions of keys, and
//! most of them do not change. If a step touches a key that the sweep has not reached, we reconcile
//! that key first. To all other nodes, every key appears to be reconciled at the install: the
//! result depends only on the view and the key, nothing else happens to the key before it is
//! reconciled, and the barrier waits for the end of the sweep.
//!
//! If the last barrier completed and nobody has left since, most slots are unaffected by the new
//! view, and the hash and the role in the table prove it: an owned key whose keepers are all old
//! members, or a record with a confirmed owner that still belongs here. We skip such slots without
//! touching their memory, since the cache miss is the main cost.
//!
//! Surplus records are dropped when the barrier is complete. A full member cannot wait for that: it
//! needs their memory for the copies that the barrier waits for. So it drops an ownerless record
//! earlier, when the first `backups + 1` members have acknowledged it in this epoch. The home is
//! one of them, so a key recovery misses nothing, and an outage has a witness in this view. The
//! member also waits until the driver reports that their disks have the record.
//!
//! Rule: **Sweep** (views).
//!
//! [`Sweep`] owns the cursor, and the surplus records that it has found. [`Sweeper`] changes slots
//! as `reconcile.rs` decides, and reports its findings to [`Repair`] and [`Tombstones`].

use std::collections::VecDeque;

use smallvec::SmallVec;

use super::inventory::Inventory;
use super::prefetch::{PREFETCHED, prefetch, prefetch_keys};
use super::reconcile::{self, Need, Reconciled};
use super::repair::Repair;
use super::slot::{InstallStamp, Own, Slot};
use super::tombstones::Tombstones;
use crate::defect::Defect;
use crate::engine::effect::{Effect, Effects};
use crate::engine::epoch::context::StepContext;
use crate::engine::epoch::layout::Growth;
use crate::types::{Key, KeyRef};

/// The batch size: how many buckets one step of a sweep visits.
const SWEPT_AT_ONCE: usize = 512;

/// How many surplus records one early drop checks.
const SURPLUS_AT_ONCE: usize = 8_192;

/// Stops the actor of a key that a leaving node releases, and takes over its requests.
pub(super) type ReleaseActor<'a> = &'a mut dyn FnMut(&Key, Own, &mut dyn Effects);

/// The progress of the sweep that follows an install.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Sweep {
    /// The next bucket to visit; none after the last one.
    next: Option<usize>,
    /// The table's `rehashes` when the first bucket was visited.
    rehashes: u32,
    /// The new members, if the barrier was complete and no active member left. Otherwise the sweep
    /// visits every slot.
    growth: Option<Growth>,
    /// How many buckets one step visits.
    at_once: usize,
    /// Records that do not belong here any more: dropped when the barrier is complete.
    surplus: VecDeque<Key>,
    /// The surplus records that all their holders had acknowledged at the last early drop.
    acknowledged: Vec<Key>,
}

impl Sweep {
    pub(super) fn new() -> Self {
        Self {
            next: None,
            rehashes: 0,
            growth: None,
            at_once: SWEPT_AT_ONCE,
            surplus: VecDeque::new(),
            acknowledged: Vec::new(),
        }
    }

    pub(super) fn set_at_once(&mut self, buckets: usize) {
        self.at_once = buckets;
    }

    /// Whether some slots may not have been visited since the latest install.
    pub(super) fn is_running(&self) -> bool {
        self.next.is_some()
    }

    /// Whether the sweep still has to reconcile the slot in this bucket.
    pub(super) fn is_stale(&self, cx: &StepContext, inventory: &Inventory, bucket: usize) -> bool {
        let is_old = |slot: &Slot| slot.stamp() != inventory.stamp();
        self.is_running()
            && inventory.table().at(bucket).is_some_and(is_old)
            && self.is_concerned(cx, inventory, bucket)
    }

    /// Drops the records that do not belong here, since the barrier is complete.
    pub(super) fn drop_surplus(
        &mut self,
        cx: &StepContext,
        inventory: &mut Inventory,
        retains: bool,
    ) {
        let acknowledged = std::mem::take(&mut self.acknowledged);
        for key in std::mem::take(&mut self.surplus)
            .into_iter()
            .chain(acknowledged)
        {
            match inventory.table().get(&key) {
                Some(Slot::Rec(_)) if retains => {
                    inventory.remove_and_retain(cx.layout.epoch(), &key)
                }
                Some(Slot::Rec(_)) => drop(inventory.remove(&key)),
                Some(Slot::Own(_)) | None => {}
            }
        }
    }

    /// Drops the surplus records that were acknowledged at the last call, and finds the next ones.
    pub(super) fn drop_surplus_early(&mut self, cx: &StepContext, inventory: &mut Inventory) {
        // A leaver counts on its keepers without acknowledgements.
        if !cx.layout.is_active(cx.layout.me()) {
            return;
        }
        let is_acknowledged = |inventory: &Inventory, key: &Key| {
            let rec = inventory.table().get(key).and_then(Slot::as_rec);
            let skips_acks = cx.planted.has(Defect::SurplusDroppedEarly);
            rec.is_some_and(|rec| rec.owner.is_none() && (rec.acks.is_none() || skips_acks))
        };
        for key in std::mem::take(&mut self.acknowledged) {
            match is_acknowledged(inventory, &key) {
                true => drop(inventory.remove(&key)),
                false => self.surplus.push_back(key),
            }
        }
        let next = self
            .surplus
            .drain(..self.surplus.len().min(SURPLUS_AT_ONCE));
        let others: Vec<Key>;
        (self.acknowledged, others) = next.partition(|key| is_acknowledged(inventory, key));
        self.surplus.extend(others);
    }

    /// Clears the state that no later step depends on, for the model checker. `surplus` is the only
    /// key, if its record does not belong here.
    pub(super) fn forget_history(&mut self, surplus: Option<&Key>) {
        let surplus = surplus.filter(|_| self.acknowledged.is_empty());
        self.surplus = surplus.into_iter().cloned().collect();
        if !self.is_running() {
            (self.rehashes, self.growth) = (0, None);
        }
    }

    /// Whether the view may affect the slot in this bucket, judging by its hash and its role.
    fn is_concerned(&self, cx: &StepContext, inventory: &Inventory, bucket: usize) -> bool {
        let Some((hash, role)) = inventory.table().role_at(bucket) else {
            return false;
        };
        let growth = self.growth.as_ref();
        !growth.is_some_and(|growth| reconcile::is_unaffected(cx, growth, hash, role))
    }
}

/// The sweep rule, with everything that it may touch.
pub(super) struct Sweeper<'a> {
    pub(super) cx: &'a StepContext,
    pub(super) sweep: &'a mut Sweep,
    pub(super) inventory: &'a mut Inventory,
    pub(super) repair: &'a mut Repair,
    pub(super) tombstones: &'a mut Tombstones,
}

impl Sweeper<'_> {
    /// Begins the sweep for a view that was just installed, and reconciles the keys that cannot
    /// wait. The sweep skips the slots that `growth` does not affect.
    pub(super) fn begin(
        &mut self,
        growth: Option<Growth>,
        release: ReleaseActor<'_>,
        out: &mut dyn Effects,
    ) {
        if self.inventory.stamp() == InstallStamp::MAX {
            // The stamps wrap around now: no slot may keep an old one, which will be used again.
            self.finish(release, out);
        }
        self.inventory.next_stamp();
        self.repair.clear();
        let table = self.inventory.table();
        *self.sweep = Sweep {
            next: (!table.is_empty()).then_some(0),
            rehashes: table.rehashes(),
            // The stamps wrap around after the last one, so its sweep must replace the stamps of
            // all slots.
            growth: growth.filter(|_| self.inventory.stamp() != InstallStamp::MAX),
            at_once: self.sweep.at_once,
            surplus: VecDeque::new(),
            acknowledged: Vec::new(),
        };
        if !self.cx.layout.is_active(self.cx.layout.me()) {
            // Other nodes may own our keys by now, so we release all of them at once. No client
            // waits for this node.
            self.finish(release, out);
        }
        // Clients wait for some of the lagging keys. For the others, the Puts of the old view are
        // void. So we skip none of them.
        for keys in self.inventory.lagging().names().chunks(PREFETCHED) {
            prefetch_keys(self.inventory.table(), keys.iter().map(Key::borrowed));
            for key in keys {
                if let Some(bucket) = self.inventory.table().bucket_of(key.borrowed()) {
                    self.visit_now(bucket, out);
                }
            }
        }
    }

    /// Reconciles the next slots.
    pub(super) fn advance(&mut self, out: &mut dyn Effects) {
        for (key, need) in self.visit_next() {
            self.attend_to(&key, need, out);
        }
    }

    /// Reconciles the slot of `key` before its turn.
    pub(super) fn touch(&mut self, key: KeyRef<'_>, out: &mut dyn Effects) {
        if let Some(bucket) = self.inventory.table().bucket_of(key)
            && self.sweep.is_concerned(self.cx, self.inventory, bucket)
        {
            self.visit_now(bucket, out);
        }
    }

    /// Reconciles all remaining slots.
    fn finish(&mut self, release: ReleaseActor<'_>, out: &mut dyn Effects) {
        while self.sweep.is_running() {
            for (key, need) in self.visit_next() {
                match need {
                    Need::HandOver => self.hand_over(&key, release, out),
                    Need::Copies | Need::Removal => self.attend_to(&key, need, out),
                }
            }
        }
    }

    /// Reconciles the next slots. Returns the keys that need immediate work: that work may move
    /// slots, so it must run after the walk.
    fn visit_next(&mut self) -> Vec<(Key, Need)> {
        let mut urgent = Vec::new();
        let Some(mut next) = self.sweep.next else {
            return urgent;
        };
        let table = self.inventory.table();
        let (buckets, rehashes) = (table.buckets(), table.rehashes());
        if self.sweep.rehashes != rehashes {
            // The table has rehashed, perhaps moving slots to buckets that we have passed: we start
            // again.
            (next, self.sweep.rehashes) = (0, rehashes);
        }
        let end = buckets.min(next + self.sweep.at_once);
        while next < end {
            let to = end.min(next + PREFETCHED);
            let is_concerned = |at: &usize| self.sweep.is_concerned(self.cx, self.inventory, *at);
            let concerned: SmallVec<_, PREFETCHED> = (next..to).filter(is_concerned).collect();
            prefetch(self.inventory.table(), &concerned);
            urgent.extend(concerned.into_iter().filter_map(|at| self.visit(at)));
            next = to;
        }
        self.sweep.next = (next < buckets).then_some(next);
        urgent
    }

    fn visit_now(&mut self, bucket: usize, out: &mut dyn Effects) {
        if let Some((key, need)) = self.visit(bucket) {
            self.attend_to(&key, need, out);
        }
    }

    /// Reconciles the slot in this bucket with the view, if that was not done yet. Returns the key
    /// if it needs immediate work.
    fn visit(&mut self, bucket: usize) -> Option<(Key, Need)> {
        self.inventory.reconcile_once(bucket, |key, slot| {
            let (reconciled, is_surplus) =
                reconcile::reconcile(self.cx, self.sweep.growth.as_ref(), key, slot);
            self.tombstones.mark(key, slot);
            if is_surplus {
                self.sweep.surplus.push_back(key.clone());
            }
            match reconciled {
                Reconciled::Replicated => {}
                Reconciled::UnderReplicated => self.repair.queue(key, slot.data()),
                Reconciled::Urgent(need) => return Some((key.clone(), need)),
            }
            None
        })?
    }

    fn attend_to(&mut self, key: &Key, need: Need, out: &mut dyn Effects) {
        match need {
            Need::Copies => {
                if let Some(mut own) = self.inventory.owned(key) {
                    own.replicate(self.cx.tick, out);
                }
            }
            Need::Removal => drop(self.inventory.remove(key)),
            Need::HandOver => out.push(Effect::Broken(format!(
                "this node leaves in epoch {} and still owns {key:?}; expected that the install gave up all keys",
                self.cx.layout.epoch()
            ))),
        }
    }

    /// Releases a key, because this node is leaving. The state stays as an ownerless record.
    fn hand_over(&mut self, key: &Key, release: ReleaseActor<'_>, out: &mut dyn Effects) {
        let Some(Slot::Own(own)) = self.inventory.table().get(key) else {
            return;
        };
        let rec = reconcile::record_of_leaver(self.cx, own);
        if rec.acks.is_some() {
            self.repair.queue(key, &rec.data);
        }
        self.sweep.surplus.push_back(key.clone());
        if let Some(Slot::Own(own)) = self.inventory.insert(key, Slot::Rec(rec)) {
            release(key, *own, out);
        }
    }
}

#[cfg(test)]
mod tests {
    //! Tests the sweep, which installs a view key by key.

    use crate::engine::Input;
    use crate::engine::tests::*;
    use crate::placement::Placement;
    use crate::types::{ActorKind, Key};

    /// A keeper whose sweep never visits a key by itself.
    fn keeper_of(keys: usize) -> Fixture {
        let mut shard = Fixture::keeper_of(keys);
        shard.engine.sweep_at_once(0);
        shard
    }

    #[test]
    fn the_barrier_waits_until_all_keys_were_looked_at() {
        let mut shard = keeper_of(5);
        shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
        assert!(shard.engine.is_repairing());
        shard.engine.sweep_at_once(1);
        let mut steps = 0;
        while shard.engine.is_repairing() {
            assert!(!shard.engine.done_sent());
            shard.step(Input::Repair);
            steps += 1;
        }
        assert!(shard.engine.done_sent());
        assert!(steps >= 5);
    }

    #[test]
    fn a_key_that_is_touched_is_looked_at_first() {
        let mut shard = keeper_of(20);
        // We need a key that has another home. If this node was the home before, it would grant the
        // key.
        let placement = Placement::of(shard.engine.view());
        let is_elsewhere = |key: &Key| placement.home(key) == Some(&id("a@h"));
        let keys = shard.engine.slots().unswept().iter().map(|(key, _)| key);
        let of_another = keys.into_iter().find(is_elsewhere);
        shard.key = of_another.expect("some of twenty have another home");
        shard.step(Input::Install(view(2, &["b@h", "c@h"])));
        assert!(
            shard
                .engine
                .record(&shard.key)
                .is_some_and(|rec| rec.3.is_some())
        );
        // The owner is gone. The record shows this as soon as a step uses the key.
        shard.claimed("c@h");
        assert!(
            shard
                .engine
                .record(&shard.key)
                .is_some_and(|rec| rec.3.is_none())
        );
        let effects = shard.step(Input::Repair);
        assert_eq!(shard.copies_to("c@h", &effects).len(), 1);
        shard.engine.audit().expect("the audit passes");
    }

    #[test]
    fn a_view_may_come_before_all_keys_were_looked_at_under_the_last() {
        let mut shard = keeper_of(3);
        shard.step(Input::Install(view(2, &["b@h", "c@h"])));
        shard.claimed("c@h");
        shard.engine.sweep_at_once(1_000);
        shard.step(Input::Install(view(3, &["b@h", "c@h", "d@h"])));
        assert!(!shard.engine.is_repairing());
        assert!(!shard.engine.done_sent());
    }

    #[test]
    fn who_leaves_hands_everything_over_at_once() {
        let names = ["a@h", "b@h", "c@h"];
        let mut shard = Fixture::of("a@h");
        let placement = Placement::of(&view(1, &names));
        let mine = (0..).map(|n| Key::new(ActorKind(1), format!("mine{n}")));
        let mine = mine.filter(|key| placement.ranked(key).eq(&names.map(id)));
        for key in mine.take(3) {
            shard.key = key;
            shard.ask(1, request(1));
            shard.acked("b@h", 0);
            shard.ran("one", None);
        }
        assert_eq!(shard.engine.owned_keys().count(), 3);
        shard.engine.sweep_at_once(1);
        shard.step(Input::Install(leaving(2, &names, &["a@h"])));
        assert_eq!(shard.engine.owned_keys().count(), 0);
    }

    #[test]
    fn no_key_is_taken_for_looked_at_when_the_numbers_come_round() {
        let mut shard = keeper_of(3);
        shard.step(Input::Install(view(2, &["b@h", "c@h"])));
        shard.engine.slots().inventory.set_stamp(u16::MAX);
        shard.engine.sweep_at_once(2);
        shard.step(Input::Install(view(3, &["b@h", "c@h", "d@h"])));
        while shard.engine.is_repairing() {
            shard.engine.audit().expect("the audit passes");
            shard.step(Input::Repair);
        }
        let slots = shard.engine.slots().unswept().clone();
        let is_orphan = |key: &Key| {
            let record = shard.engine.record(key);
            record.is_some_and(|rec| rec.3.is_none())
        };
        assert!(slots.iter().all(|(key, _)| is_orphan(&key)));
    }

    #[test]
    fn who_joins_leaves_most_keys_as_they_are() {
        let mut shard = keeper_of(100);
        shard.engine.sweep_at_once(10);
        shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h", "d@h"])));
        while shard.engine.is_repairing() {
            shard.step(Input::Repair);
        }
        let (placement, me) = (Placement::of(shard.engine.view()), &id("b@h"));
        let slots = shard.engine.slots();
        let mut passed = 0;
        for (key, slot) in slots.unswept().iter() {
            let key = &key;
            let belongs = placement.is_top(key, 1, me);
            assert_ne!(belongs, slots.sweep.surplus.contains(key));
            assert_eq!(belongs, slot.stamp() != slots.inventory.stamp());
            passed += usize::from(belongs);
        }
        assert!((50..95).contains(&passed), "{passed} of 100 stay here");
    }

    #[test]
    fn what_a_keeper_lacks_is_put_again_though_the_ranking_is_the_same() {
        let names = ["a@h", "b@h", "c@h", "d@h"];
        let mut shard = Fixture::in_view("a@h", view(1, &names[..3]), ranked(&names));
        shard.ask(1, request(1));
        shard.ran("one", Some("1"));
        shard.engine.sweep_at_once(0);
        let effects = shard.step(Input::Install(view(2, &names)));
        assert_eq!(shard.copies_to("b@h", &effects).len(), 1);
        shard.engine.sweep_at_once(1);
        while shard.engine.is_repairing() {
            shard.step(Input::Repair);
        }
        assert!(!shard.engine.done_sent());
        shard.acked("b@h", 1);
        assert!(shard.engine.done_sent());
    }

    #[test]
    fn slots_that_move_meanwhile_are_looked_at() {
        for swept in 1..30 {
            let mut shard = keeper_of(28);
            let slots = shard.engine.slots().unswept().iter();
            let old: Vec<Key> = slots.map(|(key, _)| key.clone()).collect();
            shard.step(Input::Install(view(2, &["b@h", "c@h"])));
            shard.engine.sweep_at_once(swept);
            shard.step(Input::Repair);
            let rehashes = shard.engine.slots().unswept().rehashes();
            for n in 0..100 {
                shard.key = Key::new(ActorKind(3), format!("new{n}"));
                shard.put("c@h", 2, 1, "1");
            }
            assert_ne!(shard.engine.slots().unswept().rehashes(), rehashes);
            while shard.engine.is_repairing() {
                shard.step(Input::Repair);
            }
            shard.engine.audit().expect("the audit passes");
            let record = |key| shard.engine.record(key);
            let is_orphan = |key| record(key).is_some_and(|rec| rec.3.is_none());
            assert!(old.iter().all(is_orphan));
        }
    }

    #[test]
    fn every_key_is_looked_at_once_before_the_numbers_come_round() {
        let mut shard = keeper_of(20);
        shard.engine.slots().inventory.set_stamp(u16::MAX - 1);
        shard.engine.sweep_at_once(1_000);
        shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h", "d@h"])));
        let mut slots = shard.engine.slots().unswept().values();
        assert!(slots.all(|slot| slot.stamp() == u16::MAX));
    }

    #[test]
    fn a_full_member_drops_a_surplus_record_one_round_after_its_holders_have_it() {
        let names = ["d@h", "a@h", "b@h", "c@h"];
        let mut shard = Fixture::in_view("b@h", view(1, &names[1..]), ranked(&names));
        shard.hear("a@h", shard.hold(1, 1, "1"));
        shard.step(Input::Install(view(2, &names)));
        let is_kept_after = |shard: &mut Fixture, rounds| {
            (0..rounds).for_each(|_| drop(shard.step(Input::DropSurplus)));
            shard.engine.record(&shard.key).is_some()
        };
        shard.held_by("a@h", 1);
        assert!(is_kept_after(&mut shard, 3));
        shard.held_by("d@h", 1);
        assert!(is_kept_after(&mut shard, 1));
        // The acknowledgements of an earlier view do not count.
        shard.step(Input::Install(view(3, &names)));
        assert!(is_kept_after(&mut shard, 3));
        shard.held_by("a@h", 1);
        shard.held_by("d@h", 1);
        assert!(!is_kept_after(&mut shard, 2));
    }
}
