//! Sends copies to where the view wants them, without waiting for calls of clients. A view can need millions of copies. So we
//! count them, list their keys, and send a few at a time, as the driver has room; clients come first.
//!
//! ```text
//!   install ──▶ open ──Heal──▶ sent ──acknowledged by all──▶ settled; the last one: this node is done
//!                 ▲             │ ▲
//!                 └── Linked ───┘ └─ Tick: some of those that are not acknowledged are sent again
//! ```
//!
//! The slot of a key says whether the key is settled. The lists may still name settled keys.
//!
//! Rule: **Healing** (views).
//!
//! [`Healing`] owns the two lists. [`Healer`] also notes acknowledgements in records, and drops a record that has reached its nodes.

use std::collections::VecDeque;

use super::inventory::{Inventory, Stored};
use super::prefetch::{PREFETCHED, prefetch_keys};
use super::slot::{Acks, Own, Slot};
use crate::protocol::defect::Defect;
use crate::protocol::engine::context::Context;
use crate::protocol::engine::effect::Effects;
use crate::protocol::engine::messages::Copied;
use crate::protocol::types::{Epoch, Key, NodeId};

/// How many keys one `Input::Heal` sends.
const HEAL_AT_ONCE: usize = 256;

/// How many keys with missing copies we look at in one tick, to send them again. Only few copies get lost.
const RESENT_AT_A_TICK: usize = 1_024;

/// The copies that this epoch needs and that are not in place yet. After this node has sent its `Done`, only copies of servers that
/// go to rest are left.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Healing {
    /// The keys whose copies were not sent yet.
    open: Vec<Key>,
    /// The keys whose copies were sent.
    sent: VecDeque<Key>,
}

impl Healing {
    /// Lists a key whose copies must be sent.
    pub(super) fn queue(&mut self, key: &Key) {
        self.open.push(key.clone());
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.open.is_empty()
    }

    /// Lists all unacknowledged copies as not sent.
    pub(super) fn reopen(&mut self) {
        self.open.extend(self.sent.drain(..));
    }

    /// Empties the lists, and frees their memory.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Wipes what no later step depends on. `unsettled` is the only key, if it lacks copies.
    pub(super) fn forget_history(&mut self, unsettled: Option<&Key>) {
        let sent = unsettled.filter(|_| self.open.is_empty());
        self.sent = sent.into_iter().cloned().collect();
    }
}

/// The healing, with all that it may touch.
pub(super) struct Healer<'a> {
    pub(super) cx: &'a Context,
    pub(super) healing: &'a mut Healing,
    pub(super) inventory: &'a mut Inventory,
}

impl Healer<'_> {
    /// Sends the next copies for the first time.
    pub(super) fn send_next(&mut self, out: &mut dyn Effects) {
        for _ in 0..HEAL_AT_ONCE {
            let Some(key) = self.healing.open.pop() else {
                return;
            };
            self.send_copies(&key, |_| true, out);
        }
    }

    /// Sends some unacknowledged copies again; those of an owner only if its last Put is `age` ticks old.
    pub(super) fn resend(&mut self, age: u64, out: &mut dyn Effects) {
        let tick = self.cx.tick;
        // The owner itself sends the keys that lag again.
        let is_due = |own: &Own| !own.listed.lags && own.put_at + age <= tick;
        let count = self.healing.sent.len().min(RESENT_AT_A_TICK);
        let sent: Vec<Key> = self.healing.sent.drain(..count).collect();
        for keys in sent.chunks(PREFETCHED) {
            prefetch_keys(self.inventory.table(), keys.iter().map(Key::borrowed));
            for key in keys {
                self.send_copies(key, is_due, out);
            }
        }
    }

    /// Sends an unsettled record to the nodes that have not acknowledged it, and lists it as sent.
    pub(super) fn send_holds(&mut self, key: &Key, out: &mut dyn Effects) {
        let rec = self.inventory.table().get(key).and_then(Slot::as_rec);
        let Some(acks) = rec.and_then(|rec| rec.acks) else {
            return;
        };
        let mut missing = missing(self.cx, key, acks).peekable();
        if missing.peek().is_none() {
            return self.settle_record(key);
        }
        missing.for_each(|to| out.copy(to, key, false));
        self.healing.sent.push_back(key.clone());
    }

    /// Notes that `from` has a copy that this node passed on.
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
            self.settle_record(key);
        }
    }

    /// Notes that all copies of a record are in place, and drops the record if it does not belong here. Until the barrier is
    /// complete, no record is surplus.
    pub(super) fn settle_record(&mut self, key: &Key) {
        if let Some(Stored::Rec(mut rec)) = self.inventory.stored(key.borrowed())
            && rec.acks.is_some()
        {
            rec.set_acks(None);
            if self.cx.barrier.is_complete() && !self.cx.layout.belongs_here(key) {
                let slot = self.inventory.remove(key);
                if let Some((slot, retained)) = slot.zip(self.inventory.retained()) {
                    retained.push(self.cx.layout.epoch(), key, slot.version(), slot.data());
                }
            }
        }
    }

    /// Sends the missing copies of a key, those of an owner only if they are due. Lists the key as sent while copies are missing.
    fn send_copies(&mut self, key: &Key, is_due: impl Fn(&Own) -> bool, out: &mut dyn Effects) {
        let Some(mut own) = self.inventory.owned(key) else {
            return self.send_holds(key, out);
        };
        if own.unsettled {
            if is_due(&own) {
                own.send_puts(self.cx.tick, out);
            }
            self.healing.sent.push_back(key.clone());
        }
    }
}

/// The copy of this slot that `to` lacks. None if `to` has it, or need not keep it.
pub(super) fn copy_for<'a>(
    cx: &Context,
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

/// The nodes that a record belongs to and that have not acknowledged it.
fn missing<'a>(cx: &'a Context, key: &Key, acks: Acks) -> impl Iterator<Item = &'a NodeId> {
    let ranked = holders(cx, key).enumerate();
    let missing = ranked.filter(move |(rank, id)| *id != cx.layout.me() && acks & 1 << rank == 0);
    missing.map(|(_, id)| id)
}

/// The nodes that a record without an owner belongs to.
fn holders<'a>(cx: &'a Context, key: &Key) -> impl Iterator<Item = &'a NodeId> {
    let only_home = cx.planted.has(Defect::NoOrphanCopy);
    let backups = if only_home { 0 } else { cx.layout.backups() };
    cx.layout.placement().top(key, backups)
}

#[cfg(test)]
mod tests;
