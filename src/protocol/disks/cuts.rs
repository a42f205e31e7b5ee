//! Orders the cuts of this node's disk. A *cut* has the latest version of all that has changed since the cut before, and a note.
//!
//! Rule: **Cuts** (disks).
//!
//! - *One cut at a time.* What changes meanwhile stays marked in the parts. So no queue grows while a disk hangs.
//! - *A newcomer replaces its store.* It joins a cluster that has gone on without it, and its old records may be of actors that were
//!   deleted since. They become a *previous* store, which is deleted when the new one has all its copies. If the cluster may lack some of
//!   the records, they are set aside, and only an operator deletes them.
//! - *A node writes nothing before it is a member*, since the folder may be needed as it is. In a view that waits for folders, a node
//!   that has its memory writes one more cut. Then it reads, and writes nothing until the view goes on: the parts take what was read
//!   for what the disk has.
//! - *A disk that takes nothing for [`GIVEN_UP_AFTER`] is given up.* Nobody waits for it, and the other notes say that it is behind. It
//!   counts again when it has caught up.
//! - *A late cut leaves a mark in the store*, so that a cold start knows that more than the last second is missing.
//! - *A pause of the process does not count against its disk.* The node has changed nothing meanwhile, and its last cut is still needed.
//!
//! [`Cuts`] owns the next note, and knows the one on the disk.

use super::interface::{Cut, Effect};
use super::note::{Folder, Found, Note, Seat};
use super::progress::Progress;
use crate::protocol::defect::{Defect, Planted};
use crate::protocol::types::{Epoch, Millis, NodeId};
use crate::protocol::view::{Restored, View};

/// The time from one regular cut to the next. With a tick, the cut itself and its sync, a change is on disk within a second.
const EVERY: Millis = Millis(380);

/// After this time, a cut that is still under way is late.
const STALLED_AFTER: Millis = Millis(3_000);

/// After this time without a complete cut, a disk is given up.
pub const GIVEN_UP_AFTER: Millis = Millis(10_000);

/// This node's folder, and its cuts.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Cuts {
    /// Has the note for the next cut.
    folder: Folder,
    /// The note on the disk.
    written: Note,
    /// The number of the last cut that was ordered, and when that was.
    ordered: (u64, Millis),
    is_under_way: bool,
    /// Whether the next cut begins as soon as it can.
    is_hurried: bool,
    /// The number of the last complete cut.
    complete: u64,
    /// When that cut was ordered.
    complete_at: Millis,
    /// When the first cut since then was ordered, plus the time for which the process was paused since.
    tried_at: Option<Millis>,
    has_failed: bool,
    /// Whether the cut that is under way is late.
    is_stalled: bool,
    is_given_up: bool,
    /// While the view waits for folders: since when, and the last cut before the folder is read.
    waits: Option<(Millis, u64)>,
    has_ordered_read: bool,
    /// See [`Cut::released`].
    released: u64,
    life: u64,
}

impl Cuts {
    pub(super) fn new(folder: Folder) -> Self {
        Self {
            written: folder.note().clone(),
            folder,
            ordered: (0, Millis(0)),
            is_under_way: false,
            is_hurried: false,
            complete: 0,
            complete_at: Millis(0),
            tried_at: None,
            has_failed: false,
            is_stalled: false,
            is_given_up: false,
            waits: None,
            has_ordered_read: false,
            released: 0,
            life: 0,
        }
    }

    /// Takes a view that neither waits for folders nor goes on from them.
    pub(super) fn enter(
        &mut self,
        now: Millis,
        view: &View,
        planted: Planted,
        out: &mut Vec<Effect>,
    ) {
        if !self.is_attached() && !planted.has(Defect::JoinerKeeps) {
            let note = self.note();
            let may_be_needed = note.predates_loss(view) || !note.leads_to(view);
            self.clear(view, may_be_needed, out);
            if planted.has(Defect::JoinerEmpties) {
                self.note_mut().settle();
            }
        } else if !self.is_attached() {
            self.note_mut().purged = view.epoch;
        }
        // Once the others have heard of this change, they do not take an empty folder for that of a member that has just come.
        self.note_mut().changes += u64::from(!self.is_attached());
        self.attach(now, view);
    }

    /// Takes the first view that waits for folders.
    pub(super) fn wait(&mut self, now: Millis) {
        let last = if self.is_attached() { self.hurry() } else { 0 };
        (self.waits, self.has_ordered_read) = (Some((now, last)), false);
        self.folder.is_read = None;
    }

    pub(super) fn on_read(&mut self, found: Option<Box<Found>>) {
        self.folder.is_read = Some(found.is_some());
        let Some(mut found) = found else { return };
        if self.is_attached() {
            // The memory knows later views than the disk, but only the disk knows what it has dropped.
            let (purged, begun) = (found.note.purged, found.note.begun);
            found.note = Note {
                purged,
                begun,
                ..self.note().clone()
            };
        }
        self.folder.found = *found;
    }

    /// Takes the view that goes on from the folders.
    pub(super) fn restore(
        &mut self,
        now: Millis,
        me: &NodeId,
        view: &View,
        restored: &Restored,
        out: &mut Vec<Effect>,
    ) {
        let has_disk = restored.disks.contains(me);
        if !has_disk {
            let may_be_needed = restored.is_lossy || self.note().predates_loss(view);
            self.clear(view, may_be_needed, out);
        } else if restored.is_lossy {
            // An outdated store counts by an operator's word. It must not need that word again at the next cold start.
            self.note_mut().purged = Epoch(view.epoch.0.saturating_sub(1));
        }
        if restored.behind.contains(me) {
            // Its next cut must not make it look like a folder that has all its copies.
            self.note_mut().begun = view.epoch;
        }
        // Copies of the folder from before will not count, even if no record changes. So they must be known as old ones.
        self.note_mut().changes += 1;
        self.attach(now, view);
        out.push(Effect::Restore {
            has_disk,
            has_previous: restored.previous.contains(me),
            has_memory: restored.memories.contains(me),
            off_disk: self.note().off_disk.clone(),
        });
    }

    /// Ends the cuts, since this life of the node is over.
    pub(super) fn detach(&mut self) {
        (self.folder.has_memory, self.folder.is_read) = (false, None);
        (self.tried_at, self.is_given_up, self.waits) = (None, false, None);
    }

    /// Takes a pause of the process off the time for which the disk has taken nothing.
    pub(super) fn on_pause(&mut self, pause: Millis) {
        self.tried_at = self.tried_at.map(|at| at + pause);
    }

    /// Marks the store if its cut is late, and gives the disk up if it has taken nothing for too long.
    pub(super) fn look_at_clock(&mut self, now: Millis, out: &mut Vec<Effect>) {
        let began = self.ordered.1.max(self.tried_at.unwrap_or_default());
        let is_late = self.is_under_way && now - began >= STALLED_AFTER;
        if !std::mem::replace(&mut self.is_stalled, is_late) && is_late {
            out.push(Effect::Stalled);
        }
        if !self.is_given_up && self.tried_at.is_some_and(|at| now - at >= GIVEN_UP_AFTER) {
            self.is_given_up = true;
            // The others now expect one change more than the disk has. Any complete cut brings it.
            self.note_mut().changes = self.written.changes + 1;
        }
        // A disk that is full can be read. One that hangs must not hold up the cluster.
        if self.is_given_up
            && self
                .waits
                .is_some_and(|(since, _)| now - since >= GIVEN_UP_AFTER)
        {
            self.folder.is_read.get_or_insert(false);
        }
    }

    /// Orders the next cut or the reading if it is due. Returns whether a cut was. `is_wanted`: whether another member waits for it.
    pub(super) fn order(&mut self, now: Millis, is_wanted: bool, out: &mut Vec<Effect>) -> bool {
        let (number, at) = self.ordered;
        if self.waits.is_some_and(|(_, last)| number >= last) {
            if !std::mem::replace(&mut self.has_ordered_read, true) {
                out.push(Effect::Read);
            }
            return false;
        }
        let is_hurried = (self.is_hurried || is_wanted) && !self.has_failed;
        if !self.is_attached() || self.is_under_way || !is_hurried && now - at < EVERY {
            return false;
        }
        (self.ordered, self.is_under_way, self.is_hurried) = ((number + 1, now), true, false);
        self.tried_at.get_or_insert(now);
        out.push(Effect::Cut(Box::new(Cut {
            number: number + 1,
            life: self.life,
            released: self.released,
            note: self.note().clone(),
        })));
        true
    }

    /// Notes that the last cut is on disk, and returns its number.
    pub(super) fn on_written(&mut self, note: Note, has_records: bool) -> u64 {
        let found = &mut self.folder.found;
        (found.has_records, found.has_refused) = (found.has_records || has_records, false);
        found.note.changes = found.note.changes.max(note.changes);
        self.written = note;
        self.complete_at = self.complete_at.max(self.ordered.1);
        self.tried_at = None;
        (self.is_under_way, self.has_failed, self.is_given_up) = (false, false, false);
        self.complete = self.ordered.0;
        self.complete
    }

    pub(super) fn on_not_written(&mut self) {
        (self.is_under_way, self.has_failed) = (false, true);
    }

    /// Makes the next cut begin as soon as it can, and returns its number.
    pub(super) fn hurry(&mut self) -> u64 {
        self.is_hurried = true;
        self.ordered.0 + 1
    }

    /// Lets the disk remove the records that were dropped before the cut of that number began.
    pub(super) fn release(&mut self, cut: u64) {
        self.released = cut;
    }

    /// Whether the cut of that number is on disk, or a later one.
    pub(super) fn has_written(&self, cut: u64) -> bool {
        self.complete >= cut
    }

    pub(super) fn folder(&self) -> &Folder {
        &self.folder
    }

    /// The note for the next cut.
    pub(super) fn note(&self) -> &Note {
        self.folder.note()
    }

    pub(super) fn note_mut(&mut self) -> &mut Note {
        &mut self.folder.found.note
    }

    /// The note on the disk.
    pub(super) fn written(&self) -> &Note {
        &self.written
    }

    /// Whether the folder follows the memory of this life.
    pub(super) fn is_attached(&self) -> bool {
        self.folder.has_memory
    }

    pub(super) fn is_given_up(&self) -> bool {
        self.is_given_up
    }

    pub(super) fn progress(&self, now: Millis) -> Progress {
        let is_mine =
            |seat: &Seat| seat.folder == Some(self.folder.id) && seat.life.incarnation == self.life;
        // Until its first cut, the disk has nothing of this life. If the others expected something, they would count the folder as lost.
        let is_expected = self.is_given_up || self.written.seats.iter().any(is_mine);
        Progress {
            behind: now - self.complete_at,
            changes: if is_expected { self.written.changes } else { 0 },
            noted: self.written.epoch,
            base: self.written.base,
            purged: self.written.purged,
            horizon: self.written.horizon,
            is_given_up: self.is_given_up,
            ..Progress::default()
        }
    }

    /// Names the life whose memory the cuts write.
    pub(super) fn set_life(&mut self, me: &NodeId) {
        self.life = me.incarnation;
    }

    fn clear(&mut self, view: &View, may_be_needed: bool, out: &mut Vec<Effect>) {
        let (found, note) = (&self.folder.found, self.note().emptied_in(view));
        out.push(Effect::Clear {
            note: Box::new(note.clone()),
            sets_aside: may_be_needed && (found.has_records || found.previous.is_some()),
        });
        let replaced = found.has_records.then_some(found.note.purged);
        let previous = found.previous.into_iter().chain(replaced).min();
        self.folder.found = Found {
            note,
            previous: previous.filter(|_| !may_be_needed),
            ..Found::default()
        };
    }

    fn attach(&mut self, now: Millis, view: &View) {
        if !std::mem::replace(&mut self.folder.has_memory, true) {
            self.complete_at = now;
        }
        self.note_mut().enter(view);
        (self.is_hurried, self.waits) = (true, None);
    }
}
