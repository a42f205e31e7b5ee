//! A deleted server leaves a record without a state, a *blank*, on the first `backups + 1` nodes of its ranking. The blank
//! outranks older copies. It is dropped when no older copy can exist, which takes two views:
//!
//! ```text
//!   view e      each node that has the blank when it installs e passes it on to where it belongs
//!               every member completes the barrier of e: no older copy is left anywhere
//!   view e + 1  every member says in its `Done` that it is clean: it has nothing left from before e
//!               each of these nodes drops the blank, and tells the others that keep it
//! ```
//!
//! - *No older copy comes late*: messages of e count for nothing in e + 1.
//! - *No old request comes late.* Only the ring of the blank remembers the requests that the server handled before it was
//!   deleted. If a node still waits for the answer to a request from before e, its `Done` says so, and nothing is dropped.
//! - *Nothing newer is dropped*: the record must be the same as in e. A new server of that name has a later generation.
//! - *It stays for a while*, since it remembers what clients asked of the server: a first try may come minutes after its retry.
//! - *Views come.* If no node comes or goes, nothing else brings them, so a member that has blanks asks for one from time to time:
//!   a cluster where a million sessions a day are deleted must not remember them for ever.
//! - *The others are told.* Otherwise they would pass the blank on to new members, which would pass it back, for ever.
//!
//! Rule: **Blanks** (rest).
//!
//! [`Blanks`] owns the notes of which blanks were here at the last two installs. It reads the context, and removes blanks from the
//! inventory.

use std::collections::BTreeMap;

use super::inventory::Inventory;
use super::slot::Slot;
use crate::protocol::defect::Defect;
use crate::protocol::engine::context::Context;
use crate::protocol::engine::effect::Effects;
use crate::protocol::engine::messages::Msg;
use crate::protocol::engine::store::table::{Role, Tagged};
use crate::protocol::types::{Epoch, Key};

/// How many blanks a part drops in one view at most, so that this does not take long. Later views drop the others.
const DROPPED_MAX: usize = 131_072;

/// The blanks that a part may drop soon.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Blanks {
    /// The blanks that were here when this view was installed.
    noted_now: BTreeMap<Key, Note>,
    /// The blanks that were here when the view before was installed, if its barrier is complete here.
    noted_before: BTreeMap<Key, Note>,
    /// The tick when this view was installed. 0 if blanks go without a wait.
    since: u64,
    /// For how many ticks a blank stays at least: as long as clients may try again what they asked of the deleted server.
    stay_ticks: u64,
    /// The highest version of the blanks that this node dropped while it served alone. Its epoch never ends, and a new server may not have
    /// the versions of one before.
    dropped_at: u64,
}

/// A blank that was here when a view was installed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Note {
    gen_: Epoch,
    ver: u64,
    /// The tick of that install.
    since: u64,
}

impl Blanks {
    pub(super) fn set_stay(&mut self, ticks: u64) {
        self.stay_ticks = ticks;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.noted_now.is_empty() && self.noted_before.is_empty()
    }

    /// The version that a new server begins with.
    pub(super) fn first_version(&self) -> u64 {
        self.dropped_at
    }

    /// Notes an install. `follows_barrier`: whether this node has completed the barrier of the epoch just before.
    pub(super) fn age(&mut self, tick: u64, follows_barrier: bool) {
        self.noted_before = std::mem::take(&mut self.noted_now);
        if !follows_barrier {
            self.noted_before.clear();
        }
        self.since = if self.stay_ticks > 0 { tick } else { 0 };
    }

    /// Notes a slot that was looked at after an install, if it is a blank.
    pub(super) fn note(&mut self, key: &Key, slot: &Slot) {
        if let Some(note) = self.note_of(slot)
            && self.noted_now.len() < DROPPED_MAX
            && !self.noted_before.contains_key(key)
        {
            self.noted_now.insert(key.clone(), note);
        }
    }

    /// Whether this part wants a new view with the same members, so that blanks can go.
    pub(super) fn wants_view(&self, cx: &Context, inventory: &Inventory) -> bool {
        cx.barrier.is_complete() && self.is_time(cx.tick) && self.all(inventory).next().is_some()
    }

    /// Drops old blanks of a node that serves alone. It needs no views: nobody else has copies or requests.
    pub(super) fn drop_alone(&mut self, cx: &Context, inventory: &mut Inventory) {
        if cx.layout.backups() > 0 || cx.layout.view().members.len() > 1 || !self.is_time(cx.tick) {
            return;
        }
        for (key, note) in std::mem::take(&mut self.noted_now) {
            if erase(inventory, &key, note.gen_, note.ver) {
                self.dropped_at = self.dropped_at.max(note.ver);
            }
        }
        self.noted_now = self.all(inventory).take(DROPPED_MAX).collect();
    }

    /// Drops the blanks that were noted in the view before, if every member is clean. Runs when the barrier is complete.
    pub(super) fn drop_old(
        &mut self,
        cx: &Context,
        inventory: &mut Inventory,
        out: &mut dyn Effects,
    ) {
        let mut noted = std::mem::take(&mut self.noted_before);
        if cx.planted.has(Defect::BlankDroppedEarly) {
            noted.append(&mut self.noted_now);
        } else if !cx.barrier.is_clean() {
            return;
        }
        for (key, note) in noted {
            let Note { gen_, ver, since } = note;
            let is_young = cx.tick - since < self.stay_ticks;
            if is_young && !cx.planted.has(Defect::BlankForgotten) {
                self.noted_now.insert(key, note);
            } else if erase(inventory, &key, gen_, ver) {
                for to in cx.layout.top(&key).filter(|to| *to != cx.layout.me()) {
                    let key = key.clone();
                    out.send(to, Msg::Erase { key, gen_, ver });
                }
            }
        }
    }

    /// Wipes what no later step depends on.
    pub(super) fn forget_history(&mut self) {
        if self.is_empty() {
            self.since = 0;
        }
    }

    /// None if the slot is no blank, or may not be dropped.
    fn note_of(&self, slot: &Slot) -> Option<Note> {
        let rec = slot.as_rec()?;
        let (gen_, ver, since) = (rec.gen_, rec.ver, self.since);
        // Version 0: there never was a server, only a claim whose sender was lost. These few records stay.
        (slot.role() == Role::Blank && ver > 0).then_some(Note { gen_, ver, since })
    }

    /// Whether blanks have had time to grow old since the install, or since this was last true.
    fn is_time(&self, tick: u64) -> bool {
        let age = tick - self.since;
        age > 0 && self.stay_ticks > 0 && age.is_multiple_of(self.stay_ticks)
    }

    /// The blanks that may be dropped one day.
    fn all(&self, inventory: &Inventory) -> impl Iterator<Item = (Key, Note)> {
        let table = inventory.table();
        let blank = |place: &usize| matches!(table.role_at(*place), Some((_, Role::Blank)));
        (0..table.places()).filter(blank).filter_map(|place| {
            let note = self.note_of(table.at(place)?)?;
            Some((table.key_at(place)?, note))
        })
    }
}

/// Drops a blank; false if there is none of that version.
pub(super) fn erase(inventory: &mut Inventory, key: &Key, gen_: Epoch, ver: u64) -> bool {
    let is_it = |slot: &Slot| {
        let Slot::Rec(rec) = slot else { return false };
        slot.role() == Role::Blank && (rec.gen_, rec.ver) == (gen_, ver)
    };
    inventory.table().get(key).is_some_and(is_it) && inventory.remove(key).is_some()
}

#[cfg(test)]
mod tests;
