//! Garbage collection of tombstones. A deleted actor leaves a record without a state, a
//! *tombstone*, on the first `backups + 1` nodes of its ranking. The tombstone supersedes older
//! copies. It is dropped when no older copy can exist, which takes two views:
//!
//! ```text
//!   view e      each node that has the tombstone when it installs e passes it on to its holders
//!               every member completes the barrier of e: no older copy is left anywhere
//!   view e + 1  every member reports in its `Done` that it is clean: it has nothing from before e
//!               each of these nodes drops the tombstone, and notifies the other holders
//! ```
//!
//! - *No older copy arrives late*: messages of e are void in e + 1.
//! - *No old request arrives late.* Only the dedup window of the tombstone remembers the requests
//!   that the actor handled before its deletion. If a node still waits for the answer to a request
//!   from before e, its `Done` reports that, and nothing is dropped.
//! - *Nothing newer is dropped*: the record must be the same as in e. A new actor of that name has
//!   a later generation.
//! - *A tombstone has a grace period*, since it remembers the requests of clients: a first attempt
//!   may arrive minutes after its retry.
//! - *Views keep coming.* The view does not change by itself while no node joins or leaves, so a
//!   member with tombstones requests a new view periodically. A cluster that deletes a million
//!   sessions a day must not remember them for ever.
//! - *The other holders are notified.* Otherwise they would pass the tombstone on to new members,
//!   which would pass it back, for ever.
//!
//! Rule: **Tombstones** (passivation).
//!
//! [`Tombstones`] tracks which tombstones were here at the last two installs. It reads the context, and
//! removes tombstones from the inventory.

use std::collections::BTreeMap;

use super::inventory::Inventory;
use super::slot::Slot;
use crate::protocol::defect::Defect;
use crate::protocol::engine::context::StepContext;
use crate::protocol::engine::effect::Effects;
use crate::protocol::engine::messages::Msg;
use crate::protocol::engine::store::table::{SlotRole, Tagged};
use crate::protocol::types::{Epoch, Key};

/// The most tombstones that a shard drops in one view, to bound the pause. Later views drop the
/// others.
const DROPPED_MAX: usize = 131_072;

/// The tombstones that a shard may drop soon.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Tombstones {
    /// The tombstones that were here when this view was installed.
    marked_now: BTreeMap<Key, TombstoneMark>,
    /// The tombstones that were here when the previous view was installed, if this node completed
    /// its barrier.
    marked_before: BTreeMap<Key, TombstoneMark>,
    /// The tick at which this view was installed. 0 if there is no grace period.
    since: u64,
    /// The grace period of a tombstone, in ticks: as long as clients may retry their requests to
    /// the deleted actor.
    grace_ticks: u64,
    /// The highest version of the tombstones that this node dropped while it served alone. The
    /// epoch of such a node never ends, and a new actor must not reuse the versions of an earlier
    /// one.
    dropped_at: u64,
}

/// A tombstone that was here when a view was installed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct TombstoneMark {
    gen_: Epoch,
    ver: u64,
    /// The tick of that install.
    since: u64,
}

impl Tombstones {
    pub(super) fn set_grace_ticks(&mut self, ticks: u64) {
        self.grace_ticks = ticks;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.marked_now.is_empty() && self.marked_before.is_empty()
    }

    /// The initial version of a new actor.
    pub(super) fn first_version(&self) -> u64 {
        self.dropped_at
    }

    /// Records an install. `follows_barrier`: whether this node has completed the barrier of the
    /// immediately preceding epoch.
    pub(super) fn age(&mut self, tick: u64, follows_barrier: bool) {
        self.marked_before = std::mem::take(&mut self.marked_now);
        if !follows_barrier {
            self.marked_before.clear();
        }
        self.since = if self.grace_ticks > 0 { tick } else { 0 };
    }

    /// Marks a slot that the sweep has visited, if it is a tombstone.
    pub(super) fn mark(&mut self, key: &Key, slot: &Slot) {
        if let Some(mark) = self.mark_of(slot)
            && self.marked_now.len() < DROPPED_MAX
            && !self.marked_before.contains_key(key)
        {
            self.marked_now.insert(key.clone(), mark);
        }
    }

    /// Whether this shard wants a new view with the same members, so that it can drop tombstones.
    pub(super) fn wants_view(&self, cx: &StepContext, inventory: &Inventory) -> bool {
        cx.barrier.is_complete() && self.is_time(cx.tick) && self.all(inventory).next().is_some()
    }

    /// Drops the old tombstones of a node that serves alone. This needs no views: no other node has
    /// copies or requests.
    pub(super) fn drop_alone(&mut self, cx: &StepContext, inventory: &mut Inventory) {
        if cx.layout.backups() > 0 || cx.layout.view().members.len() > 1 || !self.is_time(cx.tick) {
            return;
        }
        for (key, mark) in std::mem::take(&mut self.marked_now) {
            if erase(inventory, &key, mark.gen_, mark.ver) {
                self.dropped_at = self.dropped_at.max(mark.ver);
            }
        }
        self.marked_now = self.all(inventory).take(DROPPED_MAX).collect();
    }

    /// Drops the tombstones that were marked in the previous view, if every member is clean. Runs
    /// when the barrier is complete.
    pub(super) fn drop_old(
        &mut self,
        cx: &StepContext,
        inventory: &mut Inventory,
        out: &mut dyn Effects,
    ) {
        let mut marked = std::mem::take(&mut self.marked_before);
        if cx.planted.has(Defect::TombstoneDroppedEarly) {
            marked.append(&mut self.marked_now);
        } else if !cx.barrier.is_clean() {
            return;
        }
        for (key, mark) in marked {
            let TombstoneMark { gen_, ver, since } = mark;
            let is_young = cx.tick - since < self.grace_ticks;
            if is_young && !cx.planted.has(Defect::TombstoneForgotten) {
                self.marked_now.insert(key, mark);
            } else if erase(inventory, &key, gen_, ver) {
                for to in cx.layout.top(&key).filter(|to| *to != cx.layout.me()) {
                    let key = key.clone();
                    out.send(to, Msg::Erase { key, gen_, ver });
                }
            }
        }
    }

    /// Clears the state that no later step depends on, for the model checker.
    pub(super) fn forget_history(&mut self) {
        if self.is_empty() {
            self.since = 0;
        }
    }

    /// None if the slot is not a tombstone, or must not be dropped.
    fn mark_of(&self, slot: &Slot) -> Option<TombstoneMark> {
        let rec = slot.as_rec()?;
        let (gen_, ver, since) = (rec.gen_, rec.ver, self.since);
        // Version 0: the actor never existed, there was only a claim whose sender was lost. These
        // few records stay.
        (slot.role() == SlotRole::Tombstone && ver > 0).then_some(TombstoneMark {
            gen_,
            ver,
            since,
        })
    }

    /// Whether a grace period has just elapsed, since the install or since this was last true.
    fn is_time(&self, tick: u64) -> bool {
        let age = tick - self.since;
        age > 0 && self.grace_ticks > 0 && age.is_multiple_of(self.grace_ticks)
    }

    /// The tombstones that may eventually be dropped.
    fn all(&self, inventory: &Inventory) -> impl Iterator<Item = (Key, TombstoneMark)> {
        let table = inventory.table();
        let is_tombstone =
            |bucket: &usize| matches!(table.role_at(*bucket), Some((_, SlotRole::Tombstone)));
        (0..table.buckets())
            .filter(is_tombstone)
            .filter_map(|bucket| {
                let mark = self.mark_of(table.at(bucket)?)?;
                Some((table.key_at(bucket)?, mark))
            })
    }
}

/// Drops a tombstone. Returns false if there is none with this version.
pub(super) fn erase(inventory: &mut Inventory, key: &Key, gen_: Epoch, ver: u64) -> bool {
    let is_it = |slot: &Slot| {
        let Slot::Rec(rec) = slot else { return false };
        slot.role() == SlotRole::Tombstone && (rec.gen_, rec.ver) == (gen_, ver)
    };
    inventory.table().get(key).is_some_and(is_it) && inventory.remove(key).is_some()
}

#[cfg(test)]
mod tests;
