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

use super::super::defect::Defect;
use super::super::types::{Epoch, Key};
use super::super::view::View;
use super::effect::{Effect, Effects};
use super::messages::Msg;
use super::slots::{Rec, Slot};
use super::state::{Blanks, Engine, Note, Noted};
use super::store::table::{Role, Tagged};

/// How many blanks a part drops in one view at most, so that this does not take long. Later views drop the others.
const DROPPED_MAX: usize = 131_072;

impl Engine {
    /// Prepares the blanks for the next view, which is about to be installed.
    pub(super) fn age_blanks(&mut self, next: &View) {
        let follows = next.cluster == self.view.cluster && next.epoch.0 == self.view.epoch.0 + 1;
        let was_complete = follows && self.complete;
        let mut waiting = self.wanted.values().flat_map(|wanted| &wanted.pending);
        let mut forwarded = self.forwarded.iter().map(|(_, it)| &it.pending);
        let has_old_requests =
            waiting.any(|it| it.request.again) || forwarded.any(|it| it.request.again);
        let is_clean = (was_complete || self.slots.is_empty()) && !has_old_requests;
        let noted = std::mem::take(&mut self.blanks.noted_now);
        self.blanks = Blanks {
            noted_now: Noted::new(),
            noted_before: if was_complete { noted } else { Noted::new() },
            clean_here: is_clean,
            clean_everywhere: is_clean,
            since: if self.blank_for > 0 { self.tick } else { 0 },
        };
    }

    /// Notes a slot that was looked at after an install, if it is a blank.
    pub(super) fn note_blank(&mut self, key: &Key, slot: &Slot) {
        if let Some(note) = self.note_of(slot)
            && self.blanks.noted_now.len() < DROPPED_MAX
            && !self.blanks.noted_before.contains_key(key)
        {
            self.blanks.noted_now.insert(key.clone(), note);
        }
    }

    /// None if the slot is no blank, or may not be dropped.
    fn note_of(&self, slot: &Slot) -> Option<Note> {
        match slot {
            // Version 0: there never was a server, only a claim whose sender was lost. These few records stay.
            Slot::Rec(Rec { gen_, ver, .. }) if slot.role() == Role::Blank && *ver > 0 => {
                let (gen_, ver, since) = (*gen_, *ver, self.blanks.since);
                Some(Note { gen_, ver, since })
            }
            Slot::Rec(_) | Slot::Own(_) => None,
        }
    }

    /// Whether this part wants a new view with the same members, so that blanks can go.
    pub fn wants_view(&self) -> bool {
        self.complete && self.is_time_for_blanks() && self.blanks_here().next().is_some()
    }

    /// Whether blanks have had time to grow old since the install, or since this was last true.
    fn is_time_for_blanks(&self) -> bool {
        let age = self.tick - self.blanks.since;
        age > 0 && self.blank_for > 0 && age.is_multiple_of(self.blank_for)
    }

    /// The blanks that may be dropped one day.
    fn blanks_here(&self) -> impl Iterator<Item = (Key, Note)> {
        let places = 0..self.slots.places();
        let blank = |place: &usize| matches!(self.slots.role_at(*place), Some((_, Role::Blank)));
        places.filter(blank).filter_map(|place| {
            let note = self.note_of(self.slots.at(place)?)?;
            Some((self.slots.key_at(place)?, note))
        })
    }

    /// Drops old blanks of a node that serves alone. It needs no views: nobody else has copies or requests.
    pub(super) fn drop_blanks_alone(&mut self) {
        if self.backups > 0 || self.view.members.len() > 1 || !self.is_time_for_blanks() {
            return;
        }
        for (key, note) in std::mem::take(&mut self.blanks.noted_now) {
            if self.erase(&key, note.gen_, note.ver) {
                self.dropped_at = self.dropped_at.max(note.ver);
            }
        }
        self.blanks.noted_now = self.blanks_here().take(DROPPED_MAX).collect();
    }

    /// Drops the blanks that were noted in the view before, if every member is clean. Runs when the barrier is complete.
    pub(super) fn drop_blanks(&mut self, out: &mut dyn Effects) {
        let mut noted = std::mem::take(&mut self.blanks.noted_before);
        if self.planted.has(Defect::BlankDroppedEarly) {
            noted.append(&mut self.blanks.noted_now);
        } else if !self.blanks.clean_everywhere {
            return;
        }
        for (key, note) in noted {
            let is_young = self.tick - note.since < self.blank_for;
            if is_young && !self.planted.has(Defect::BlankForgotten) {
                self.blanks.noted_now.insert(key, note);
                continue;
            }
            let Note { gen_, ver, .. } = note;
            if !self.erase(&key, gen_, ver) {
                continue;
            }
            for to in self.placement.top(&key, self.backups) {
                if *to != self.me {
                    let (to, key) = (to.clone(), key.clone());
                    let msg = Msg::Erase { key, gen_, ver };
                    out.push(Effect::Send { to, msg });
                }
            }
        }
    }

    /// Drops a blank; false if there is none of that version.
    pub(super) fn erase(&mut self, key: &Key, gen_: Epoch, ver: u64) -> bool {
        let is_it = |slot: &Slot| {
            let Slot::Rec(rec) = slot else { return false };
            slot.role() == Role::Blank && (rec.gen_, rec.ver) == (gen_, ver)
        };
        self.slots.get(key).is_some_and(is_it) && self.take_slot(key).is_some()
    }
}
