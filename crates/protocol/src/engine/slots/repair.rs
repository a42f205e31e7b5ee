//! Repair (re-replication): sends missing copies to where the view places them, without waiting for
//! client calls. A view change can require millions of copies. So we count them, list their keys,
//! and send them in batches whenever the driver has capacity; clients come first.
//!
//! ```text
//!   install ──▶ open ──Repair──▶ sent ──acknowledged by all──▶ replicated; the last key: Done
//!                 ▲               │ ▲
//!                 └─── Linked ────┘ └─ Tick: some unacknowledged copies are retransmitted
//! ```
//!
//! The slot of a key records whether the key is under-replicated. The lists may still name keys
//! that no longer are. The lists are bounded, since a full node has no memory for a list of all its
//! keys. If an under-replicated key is left out, a walk through the table finds it again.
//! Offloaded records come last, and are listed only when they were sent: see `stub_repair.rs`.
//!
//! A member that refuses copies is sent each copy once, since it acknowledges those that it already
//! has. After that, retransmissions to it are throttled to a trickle, in case a copy was lost.
//!
//! Rule: **Repair** (views).
//!
//! [`Repair`] owns the two lists. [`Repairer`] also stores acknowledgements in records, and drops a
//! surplus record that has reached its holders.

use std::collections::VecDeque;

use super::inventory::{Inventory, Stored};
use super::prefetch::{PREFETCHED, prefetch_keys};
use super::slot::{Acks, Own, Rec, Slot};
use super::stub_repair::StubRepair;
use crate::defect::Defect;
use crate::engine::effect::Effects;
use crate::engine::epoch::context::StepContext;
use crate::engine::messages::Copied;
use crate::stub::{self, OFFLOAD_BYTES_MIN};
use crate::types::{Epoch, Key, NodeId};

/// The batch size: how many keys one `Input::Repair` sends.
const REPAIRED_AT_ONCE: usize = 256;

/// How many under-replicated keys one tick checks for retransmission. Few copies get lost.
const RESENT_AT_A_TICK: usize = 1_024;

/// The most keys that are listed as sent. The sweep and the walk pause while this many keys are
/// queued (backpressure).
const LISTED_MAX: usize = 16 * RESENT_AT_A_TICK;

/// How many buckets of the table one step of a walk visits.
const WALKED_AT_ONCE: usize = 512;

/// If the list of sent keys never empties, a walk begins at this interval, in ticks.
const WALK_TICKS: u64 = 50;

/// The rate limit for retransmissions to members that refuse copies: the bytes per tick, and the
/// overhead that each copy counts besides its state.
const TRICKLE_BYTES: (usize, usize) = (64 * 1024, 1024);

/// The copies that this epoch needs and that are not in place yet. After this node has sent its
/// `Done`, only the copies of passivations are left.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Repair {
    /// The keys whose copies were not sent yet.
    open: Vec<Key>,
    /// The keys whose copies were sent.
    sent: VecDeque<Key>,
    /// The next bucket of the current walk, and the table's `rehashes` when the walk began.
    walk: Option<(usize, u32)>,
    /// The trickled bytes that still count against the rate limit of the next ticks.
    debt: usize,
    pub(super) stubs: StubRepair,
}

impl Repair {
    /// Lists a key whose copies must be sent.
    pub(super) fn queue(&mut self, key: &Key, data: &[u8]) {
        match needs_load(data) {
            true => self.stubs.queue(),
            false => self.open.push(key.clone()),
        }
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.open.is_empty() || self.walk.is_some() || self.stubs.has_unsent()
    }

    /// Whether more keys may be queued.
    pub(super) fn wants_keys(&self) -> bool {
        self.open.len() < LISTED_MAX
    }

    /// Lists all unacknowledged copies as not sent.
    pub(super) fn reopen(&mut self, inventory: &mut Inventory) {
        self.open.extend(self.sent.drain(..));
        self.begin_walk(inventory);
    }

    /// Empties the lists, and frees their memory.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Clears the state that no later step depends on, for the model checker. `under_replicated` is
    /// the only key, if it lacks copies.
    pub(super) fn forget_history(&mut self, under_replicated: Option<&Key>) {
        let sent = under_replicated.filter(|_| self.open.is_empty());
        (self.sent, self.debt) = (sent.into_iter().cloned().collect(), 0);
        if !self.stubs.has_unsent() && !self.stubs.is_held() {
            self.stubs = StubRepair::default();
        }
    }

    /// Begins a walk if keys were left out of the lists.
    fn begin_walk(&mut self, inventory: &mut Inventory) {
        if std::mem::take(inventory.has_unlisted()) {
            self.walk = Some((0, inventory.table().rehashes()));
        }
    }
}

/// The repair rule, with everything that it may touch.
pub(super) struct Repairer<'a> {
    pub(super) cx: &'a StepContext,
    pub(super) repair: &'a mut Repair,
    pub(super) inventory: &'a mut Inventory,
}

impl Repairer<'_> {
    /// Sends the next copies for the first time.
    pub(super) fn send_next(&mut self, out: &mut dyn Effects) {
        if self.repair.wants_keys() {
            self.walk();
        }
        for _ in 0..REPAIRED_AT_ONCE {
            let Some(key) = self.repair.open.pop() else {
                return self.offer_stubs(out);
            };
            self.send_copies(&key, |_| true, out);
        }
    }

    /// Retransmits some unacknowledged copies; those of an owned key only if its last Put is `age`
    /// ticks old. `has_sent_all`: whether each copy was sent once.
    pub(super) fn resend(&mut self, age: u64, has_sent_all: bool, out: &mut dyn Effects) {
        debug_assert!(
            self.repair.sent.len() <= LISTED_MAX,
            "the list of sent keys is bounded"
        );
        let tick = self.cx.tick;
        if has_sent_all && (self.repair.sent.is_empty() || tick.is_multiple_of(WALK_TICKS)) {
            self.repair.begin_walk(self.inventory);
        }
        if has_sent_all {
            let residents = self.inventory.under_replicated_residents();
            self.repair.stubs.tick(tick, residents);
        }
        self.repair.debt = self.repair.debt.saturating_sub(TRICKLE_BYTES.0);
        // The replication rule itself retransmits the lagging keys.
        let is_due = |own: &Own| !own.listed.lags && own.put_at + age <= tick;
        let count = self.repair.sent.len().min(RESENT_AT_A_TICK);
        let sent: Vec<Key> = self.repair.sent.drain(..count).collect();
        for keys in sent.chunks(PREFETCHED) {
            prefetch_keys(self.inventory.table(), keys.iter().map(Key::borrowed));
            for key in keys {
                match self.refused_bytes(key) {
                    Some(_) if self.repair.debt >= TRICKLE_BYTES.0 => self.list_as_sent(key),
                    refused => {
                        self.repair.debt += refused.map_or(0, |bytes| bytes + TRICKLE_BYTES.1);
                        self.send_copies(key, is_due, out);
                    }
                }
            }
        }
    }

    /// Sends an under-replicated record to the nodes that have not acknowledged it, and lists it as
    /// sent.
    pub(super) fn send_holds(&mut self, key: &Key, out: &mut dyn Effects) {
        let rec = self.inventory.table().get(key).and_then(Slot::as_rec);
        let Some((rec, acks)) = rec.and_then(|rec| Some((rec, rec.acks?))) else {
            return;
        };
        // The record was offloaded after it was listed, and the pass in file order will find it.
        if self.repair.stubs.is_held() && needs_load(&rec.data) {
            return;
        }
        let is_awaited = pins_memory(self.cx, rec);
        let mut missing = missing(self.cx, key, acks).peekable();
        if missing.peek().is_none() {
            return self.mark_replicated(key);
        }
        for to in missing {
            out.copy(to, key, is_awaited);
        }
        self.list_as_sent(key);
    }

    /// Records that `from` has a copy that this node passed on.
    pub(super) fn hold_ack(&mut self, from: &NodeId, key: &Key, gen_: Epoch, ver: u64) {
        let Some(Stored::Rec(mut rec)) = self.inventory.stored(key.borrowed()) else {
            return;
        };
        let Some(mut acks) = rec.acks.filter(|_| (rec.gen_, rec.ver) == (gen_, ver)) else {
            return;
        };
        let mut all = true;
        for (rank, id) in holders(self.cx, key).enumerate() {
            if id == from {
                acks |= 1 << rank;
            }
            all &= id == self.cx.layout.me() || acks & 1 << rank != 0;
        }
        rec.set_acks(Some(acks));
        if all {
            self.mark_replicated(key);
        }
    }

    /// Records that all copies of a record are in place, and drops the record if it does not belong
    /// here. Until the barrier is complete, no record is surplus.
    pub(super) fn mark_replicated(&mut self, key: &Key) {
        if let Some(Stored::Rec(mut rec)) = self.inventory.stored(key.borrowed())
            && rec.acks.is_some()
        {
            rec.set_acks(None);
            if self.cx.barrier.is_complete() && !self.cx.layout.belongs_here(key) {
                self.inventory
                    .remove_and_retain(self.cx.layout.epoch(), key);
            }
        }
    }

    /// Sends the missing copies of a key; those of an owned key only if they are due. Lists the key
    /// as sent while copies are missing.
    fn send_copies(&mut self, key: &Key, is_due: impl Fn(&Own) -> bool, out: &mut dyn Effects) {
        let Some(mut own) = self.inventory.owned(key) else {
            return self.send_holds(key, out);
        };
        if own.under_replicated {
            if is_due(&own) {
                own.send_puts(self.cx.tick, out);
            }
            self.list_as_sent(key);
        }
    }

    /// Offers the next stubs, unless a walk may still find records in memory.
    fn offer_stubs(&mut self, out: &mut dyn Effects) {
        if self.repair.walk.is_some() {
            return;
        }
        let is_repeated = self.repair.stubs.has_offered_all();
        for key in self.repair.stubs.next_keys(self.inventory) {
            match is_repeated && self.refused_bytes(&key).is_some() {
                true => self.list_as_sent(&key),
                false => self.send_holds(&key, out),
            }
        }
    }

    fn list_as_sent(&mut self, key: &Key) {
        match self.repair.sent.len() < LISTED_MAX {
            true => self.repair.sent.push_back(key.clone()),
            false => *self.inventory.has_unlisted() = true,
        }
    }

    /// Lists the under-replicated keys in the next buckets of the walk.
    fn walk(&mut self) {
        let Some((next, rehashes)) = self.repair.walk else {
            return;
        };
        let table = self.inventory.table();
        // A rehash may have moved slots to buckets that the walk has passed.
        let next = if rehashes == table.rehashes() {
            next
        } else {
            0
        };
        let end = table.buckets().min(next + WALKED_AT_ONCE);
        self.repair.walk = (end < table.buckets()).then_some((end, table.rehashes()));
        let is_under_replicated =
            |bucket: &usize| table.at(*bucket).is_some_and(Slot::is_under_replicated);
        let keys = (next..end)
            .filter(is_under_replicated)
            .filter_map(|at| table.key_at(at));
        for key in keys.collect::<Vec<_>>() {
            match self.refused_bytes(&key) {
                Some(_) => self.list_as_sent(&key),
                None => {
                    let slot = self.inventory.table().get(&key);
                    self.repair.queue(&key, slot.map_or(&[], Slot::data));
                }
            }
        }
    }

    /// The size of the copy of `key`, if only members that refuse copies lack it.
    fn refused_bytes(&self, key: &Key) -> Option<usize> {
        let (cx, refusing) = (self.cx, &self.cx.headroom.refusing);
        let slot = refusing
            .first()
            .and_then(|_| self.inventory.table().get(key))?;
        let lacks = |id: &&NodeId| copy_for(cx, key, slot, id).is_some();
        let mut lacking = cx.layout.top(key).filter(lacks).peekable();
        let is_refused = lacking.peek().is_some() && lacking.all(|id| refusing.contains(id));
        is_refused.then(|| stub::snapshot_len(slot.data()))
    }
}

/// The copy of this slot that `to` lacks, which may be a stub. None if `to` has it, or need not
/// keep it.
pub(super) fn copy_for<'a>(
    cx: &StepContext,
    key: &Key,
    slot: &'a Slot,
    to: &NodeId,
) -> Option<Copied<'a>> {
    match slot {
        Slot::Own(own) => {
            let (_, acked) = own.keepers.iter().find(|(id, _)| id == to)?;
            (*acked != Some(own.ver)).then(|| Copied::put(own.gen_, own.ver, &own.data))
        }
        Slot::Rec(rec) => {
            let lacks = missing(cx, key, rec.acks?).any(|id| id == to);
            lacks.then(|| Copied::hold(rec.gen_, rec.ver, &rec.data))
        }
    }
}

/// Whether the copy of a record must be read from the disk.
fn needs_load(data: &[u8]) -> bool {
    stub::is_stub(data) && !stub::is_damaged(data)
}

/// Whether `rec` is from a passivation during the repair. No holder can offload it before its Hold
/// has arrived, so that must not wait behind a repair that is paused for lack of memory.
fn pins_memory(cx: &StepContext, rec: &Rec) -> bool {
    !cx.barrier.is_done_sent()
        && rec.gen_ == cx.layout.epoch()
        && rec.data.len() >= OFFLOAD_BYTES_MIN
        && !stub::is_stub(&rec.data)
        && cx.headroom.has_stubs()
}

/// The holders of a record that have not acknowledged it.
fn missing<'a>(cx: &'a StepContext, key: &Key, acks: Acks) -> impl Iterator<Item = &'a NodeId> {
    let ranked = holders(cx, key).enumerate();
    let missing = ranked.filter(move |(rank, id)| *id != cx.layout.me() && acks & 1 << rank == 0);
    missing.map(|(_, id)| id)
}

/// The nodes that should hold an ownerless record.
fn holders<'a>(cx: &'a StepContext, key: &Key) -> impl Iterator<Item = &'a NodeId> {
    let only_home = cx.planted.has(Defect::NoOrphanCopy);
    let backups = if only_home { 0 } else { cx.layout.backups() };
    cx.layout.placement().top(key, backups)
}

#[cfg(test)]
mod tests {
    //! Tests how missing copies reach their nodes.

    use std::collections::BTreeSet;

    use super::{LISTED_MAX, RESENT_AT_A_TICK, TRICKLE_BYTES, WALK_TICKS};
    use crate::engine::tests::*;
    use crate::engine::{BarrierProgress, Effect, Headroom, Input};
    use crate::placement::Placement;
    use crate::types::{ActorKind, Epoch, Key};

    #[test]
    fn what_is_not_in_place_is_sent_again_a_bounded_number_at_a_time() {
        let mut shard = Fixture::keeper_of(RESENT_AT_A_TICK + 1);
        let all = RESENT_AT_A_TICK + 1;
        let repair = |shard: &mut Fixture, first: Input| {
            let mut copies = shard.step(first).len();
            while shard.engine.is_repairing() {
                let more = shard.step(Input::Repair).len();
                assert!((1..RESENT_AT_A_TICK).contains(&more));
                copies += more;
            }
            copies
        };
        let install = Input::Install(view(2, &["b@h", "c@h"]));
        assert_eq!(repair(&mut shard, install), all);
        assert_eq!(shard.step(Input::Repair), []);
        for _ in 0..2 {
            assert_eq!(shard.step(Input::Tick).len(), RESENT_AT_A_TICK);
        }
        // When a peer reconnects, all unacknowledged copies are retransmitted at once.
        assert_eq!(repair(&mut shard, Input::Linked), all);
    }

    #[test]
    fn who_sends_a_copy_has_it() {
        let mut shard = Fixture::of("b@h");
        shard.put("a@h", 1, 1, "1");
        shard.step(Input::Install(view(2, &["b@h", "c@h"])));
        assert!(!shard.engine.done_sent());
        shard.hear("c@h", shard.hold(1, 1, "1"));
        assert!(shard.engine.done_sent());
    }

    #[test]
    fn a_record_without_an_owner_goes_where_such_records_live() {
        let mut shard = Fixture::of("b@h");
        shard.put("a@h", 1, 1, "1");
        let effects = shard.step(Input::Install(view(2, &["b@h", "c@h"])));
        let hold = shard.hold(1, 1, "1");
        assert_eq!(shard.copies_to("c@h", &effects), [hold]);
        assert!(!has_progress(&effects, BarrierProgress::Sent));
        let effects = shard.held_by("c@h", 1);
        assert!(has_progress(&effects, BarrierProgress::Sent));
    }

    #[test]
    fn a_copy_that_comes_during_the_barrier_is_passed_on_until_it_is_acknowledged() {
        let names = ["a@h", "b@h", "c@h", "d@h"];
        let mut shard = Fixture::in_view("b@h", view(1, &names), ranked(&names));
        // The barrier waits for this key.
        shard.put("a@h", 1, 1, "1");
        shard.step(Input::Install(view(2, &names[1..])));
        let placement = Placement::of(&view(2, &names[1..]));
        let has_order = |key: &Key| placement.ranked(key).eq(&[id("b@h"), id("c@h"), id("d@h")]);
        let others = (0..).map(|n| Key::new(ActorKind(2), format!("other{n}")));
        shard.key = others.into_iter().find(has_order).expect("some key");
        let hold = shard.hold(1, 1, "1");
        let effects = shard.hear("d@h", hold.clone());
        assert_eq!(
            shard.copies_to("c@h", &effects),
            std::slice::from_ref(&hold)
        );
        let again: Vec<Effect> = (0..3).flat_map(|_| shard.step(Input::Tick)).collect();
        assert!(shard.copies_to("c@h", &again).contains(&hold));
    }

    #[test]
    fn a_copy_is_not_sent_back() {
        let names = ["a@h", "b@h", "c@h", "d@h"];
        let mut shard = Fixture::in_view("b@h", view(1, &names), ranked(&names));
        shard.put("a@h", 1, 1, "1");
        shard.step(Input::Install(view(2, &names[1..])));
        let effects = shard.hear("c@h", shard.hold(1, 2, "2"));
        assert_eq!(shard.copies_to("c@h", &effects), []);
        assert!(shard.engine.done_sent());
    }

    /// Gives the shard an input and lets it repair, without the audit that visits all slots.
    /// Returns the keys whose copies it sends.
    fn copied(shard: &mut Fixture, input: Input) -> Vec<Key> {
        let mut out = Vec::new();
        shard.engine.handle(true, input, &mut out);
        while shard.engine.is_repairing() {
            shard.engine.handle(true, Input::Repair, &mut out);
        }
        let key = |effect| match effect {
            Effect::Copy { key, .. } => Some(key),
            _ => None,
        };
        out.into_iter().filter_map(key).collect()
    }

    #[test]
    fn a_full_member_gets_a_trickle_and_then_all_copies_even_those_that_no_list_has() {
        let (mut shard, all) = (
            Fixture::in_view("b@h", view(1, &["a@h", "b@h"]), ranked(&["a@h"])),
            LISTED_MAX + 100,
        );
        for n in 0..all {
            shard.key = Key::new(ActorKind(1), n.to_string());
            let hold = shard.hold(1, 1, "1");
            shard
                .engine
                .receive(true, &id("a@h"), Epoch(1), hold, &mut Vec::new());
        }
        let headroom = |refusing| {
            Input::Headroom(Box::new(Headroom {
                refusing,
                ..Headroom::default()
            }))
        };
        copied(&mut shard, headroom(vec![id("c@h")]));
        let install = Input::Install(view(2, &["b@h", "c@h"]));
        assert_eq!(copied(&mut shard, install).len(), all);
        for _ in 0..=WALK_TICKS {
            let trickle = copied(&mut shard, Input::Tick).len();
            assert!((1..=TRICKLE_BYTES.0 / TRICKLE_BYTES.1).contains(&trickle));
        }
        assert_eq!(
            BTreeSet::from_iter(copied(&mut shard, headroom(Vec::new()))).len(),
            all
        );
    }
}
