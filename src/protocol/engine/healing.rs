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

use super::super::defect::Defect;
use super::super::types::{Epoch, Key, NodeId};
use super::effect::Effects;
use super::messages::Copied;
use super::prefetch::PREFETCHED;
use super::slots::{Acks, Slot};
use super::state::{Engine, Healing};

/// How many keys one [`Input::Heal`](super::Input::Heal) sends.
const HEAL_AT_ONCE: usize = 256;

/// How many keys with missing copies we look at in one tick, to send them again. Only few copies get lost.
pub(super) const RESENT_AT_A_TICK: usize = 1_024;

impl Engine {
    /// Whether [`Input::Heal`](super::Input::Heal) has something to do: keys to look at after an install, or copies to
    /// send for the first time.
    pub fn is_healing(&self) -> bool {
        self.is_sweeping() || !self.healing.open.is_empty()
    }

    /// The copy of `key` that `to` lacks now. None if `to` has it, or need not keep it any more.
    pub fn copy_of(&self, key: &Key, to: &NodeId) -> Option<Copied<'_>> {
        let place = self.slots.place_of(key.borrowed())?;
        if self.is_stale(place) {
            // The copy was queued under an earlier view.
            return None;
        }
        match self.slots.at(place)? {
            Slot::Own(own) => {
                let (_, acked) = own.keepers.iter().find(|(id, _)| id == to)?;
                (*acked != Some(own.ver)).then_some(Copied {
                    is_hold: false,
                    gen_: own.gen_,
                    ver: own.ver,
                    data: &own.data,
                })
            }
            Slot::Rec(rec) => {
                let acks = rec.acks?;
                let mut missing = self.missing(key, acks);
                missing.any(|id| id == to).then_some(Copied {
                    is_hold: true,
                    gen_: rec.gen_,
                    ver: rec.ver,
                    data: &rec.data,
                })
            }
        }
    }

    /// Stores a slot. Returns the one that was there before.
    pub(super) fn put_slot(&mut self, key: Key, mut slot: Slot) -> Option<Slot> {
        slot.set_stamp(self.sweep.stamp);
        self.timers.note(|| key.clone(), slot.data());
        self.healing.unsettled += usize::from(slot.is_unsettled());
        let before = self.slots.insert(key, slot);
        if before.as_ref().is_some_and(Slot::is_unsettled) {
            self.healing.unsettled -= 1;
        }
        before
    }

    /// Removes a slot.
    pub(super) fn take_slot(&mut self, key: &Key) -> Option<Slot> {
        let slot = self.slots.remove(key)?;
        if !self.timers.is_empty() {
            self.timers.set(key, None);
        }
        self.healing.unsettled -= usize::from(slot.is_unsettled());
        Some(slot)
    }

    /// Continues the sweep, and sends the next copies.
    pub(super) fn heal(&mut self, out: &mut dyn Effects) {
        self.sweep(out);
        for _ in 0..HEAL_AT_ONCE {
            let Some(key) = self.healing.open.pop() else {
                return;
            };
            if self.send_copies(&key, None, out) {
                self.healing.sent.push_back(key);
            }
        }
    }

    /// Makes [`heal`](Self::heal) send all unacknowledged copies again: a peer was connected, and copies may have been lost with
    /// its last connection.
    pub(super) fn reopen_sent(&mut self) {
        let Healing { open, sent, .. } = &mut self.healing;
        open.extend(sent.drain(..));
    }

    /// Sends some unacknowledged copies again; those of an owner only if its last Put was at tick `put_by` or before. If `put_by`
    /// is None, no Put is old enough yet.
    pub(super) fn resend_copies(&mut self, put_by: Option<u64>, out: &mut dyn Effects) {
        let count = self.healing.sent.len().min(RESENT_AT_A_TICK);
        let sent: Vec<Key> = self.healing.sent.drain(..count).collect();
        for keys in sent.chunks(PREFETCHED) {
            self.prefetch(keys.iter().map(Key::borrowed));
            for key in keys {
                if self.send_copies(key, Some(put_by), out) {
                    self.healing.sent.push_back(key.clone());
                }
            }
        }
    }

    /// Sends the missing copies of a key. Returns false if there are none. `again` is the `put_by` of
    /// [`resend_copies`](Self::resend_copies); without it, all missing copies are sent.
    fn send_copies(
        &mut self,
        key: &Key,
        again: Option<Option<u64>>,
        out: &mut dyn Effects,
    ) -> bool {
        match self.slots.get_mut(key) {
            Some(Slot::Own(own)) => {
                // `revisit` sends the keys in `lagging` again.
                let due = again
                    .is_none_or(|by| !own.listed.lags && by.is_some_and(|by| own.put_at <= by));
                if own.unsettled && due {
                    own.send_puts(key, self.tick, out);
                }
                own.unsettled
            }
            Some(Slot::Rec(_)) => self.send_holds(key, out),
            None => false,
        }
    }

    /// Sends an unsettled record to the nodes that have not acknowledged it; false if all have.
    pub(super) fn send_holds(&mut self, key: &Key, out: &mut dyn Effects) -> bool {
        let Some(Slot::Rec(rec)) = self.slots.get(key) else {
            return false;
        };
        let Some(acks) = rec.acks else {
            return false;
        };
        let mut any = false;
        for to in self.missing(key, acks) {
            out.copy(to, key, false);
            any = true;
        }
        if !any {
            self.settle_record(key);
        }
        any
    }

    /// Notes that `from` has a copy that this node passed on.
    pub(super) fn hold_ack(&mut self, from: &NodeId, key: &Key, gen_: Epoch, ver: u64) {
        let targets = self.hold_backups();
        let (placement, me) = (&self.placement, &self.me);
        let Some(Slot::Rec(rec)) = self.slots.get_mut(key) else {
            return;
        };
        if (rec.gen_, rec.ver) != (gen_, ver) {
            return;
        }
        let Some(acks) = &mut rec.acks else {
            return;
        };
        let mut all = true;
        for (rank, id) in placement.top(key, targets).enumerate() {
            if id == from {
                *acks |= 1 << rank;
            }
            all &= id == me || *acks & 1 << rank != 0;
        }
        if all {
            self.settle_record(key);
        }
    }

    /// Notes that all copies of a record are in place.
    pub(super) fn settle_record(&mut self, key: &Key) {
        if let Some(Slot::Rec(rec)) = self.slots.get_mut(key)
            && rec.acks.take().is_some()
        {
            self.healing.unsettled -= 1;
            self.rested(key);
        }
    }

    /// The nodes that a record belongs to and that have not acknowledged it.
    fn missing(&self, key: &Key, acks: Acks) -> impl Iterator<Item = &NodeId> {
        let ranked = self.placement.top(key, self.hold_backups()).enumerate();
        let missing = ranked.filter(move |(rank, id)| **id != self.me && acks & 1 << rank == 0);
        missing.map(|(_, id)| id)
    }

    fn hold_backups(&self) -> usize {
        if self.planted.has(Defect::NoOrphanCopy) {
            0
        } else {
            self.backups
        }
    }
}
