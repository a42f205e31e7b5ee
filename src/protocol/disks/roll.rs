//! Compares the notes of the folders that are there: whose records count, who is missing, and whether something may be lost.
//!
//! Rule: **Roll** (disks).
//!
//! Generation and version order the copies of a server, so the records of any folders can be put together. Only a deleted server
//! would come back, if its blank is gone. Hence:
//!
//! - *Records count if their folder was purged at the latest horizon, or later.* The memory of a node that has not stopped counts if
//!   its view is that late.
//! - *After a loss, all records count*, also those of outdated, damaged and previous stores: an old state is better than none. They
//!   could revive deleted actors, so the cold start waits for an operator.
//! - *The members of the latest view are waited for*, since each may have the last changes. A member is known by its folder. A folder
//!   that has fewer changes than the others remember is an old copy, and is not the one that they wait for.
//! - *A loss is counted from the base*, not from the latest view: a member that was voted out a moment before the power went had
//!   copies that no other disk has got yet. If something would be lost, such members are waited for, too.
//! - *A folder whose disk has refused its last cut counts towards a loss like a missing one.* Its node may have gone on for hours, in
//!   views that no folder here knows.
//! - *The latest note has the open losses and outages.* An outage ends when all its stores are there with all their copies, and goes on
//!   otherwise.
//!
//! [`Roll`] is a function of the folders. It has no state.

use std::collections::{BTreeMap, BTreeSet};

use super::note::{Folder, Note, Seat};
use crate::protocol::defect::{Defect, Planted};
use crate::protocol::outage::{Absent, Outage};
use crate::protocol::site::{self, Site};
use crate::protocol::types::{ClusterId, Epoch, FolderId, NodeId, NodeName};
use crate::protocol::view::{Restored, View};

/// The folders that are there, and what they say together.
#[derive(Debug)]
pub struct Roll<'a> {
    cluster: ClusterId,
    /// Each folder with the life that has it now.
    there: Vec<(&'a NodeId, &'a Folder)>,
    /// The members of the base, and all members since.
    seats: Vec<Seat>,
    latest: Epoch,
    base: Epoch,
    horizon: Epoch,
    backups: usize,
    planted: Planted,
}

/// Why a folder is waited for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Absence {
    /// Its node is not there.
    NotThere,
    /// A node of that name is there, with an empty folder or another one.
    OtherFolder,
    /// The folder is there, but has less than it had.
    OldCopy,
    /// The store is there, but could revive deleted actors.
    Outdated,
    /// The store is there, but some of its entries cannot be read.
    Damaged,
}

impl<'a> Roll<'a> {
    /// Compares these folders. Those of other clusters have nothing that counts.
    pub fn of(cluster: ClusterId, there: Vec<(&'a NodeId, &'a Folder)>, planted: Planted) -> Self {
        let notes = || {
            let notes = there.iter().map(|(_, folder)| folder.note());
            notes.filter(|note| note.is_of(cluster))
        };
        let latest_of = |epoch: fn(&Note) -> Epoch| notes().map(epoch).max().unwrap_or_default();
        let (latest, base) = (latest_of(|it| it.epoch), latest_of(|it| it.base));
        let from = match planted.has(Defect::LossFromLatest) {
            true => latest,
            false => base,
        };
        let mut seats = merged(notes());
        seats.retain(|seat| seat.until >= from);
        // If the number has changed since the base, some copies were placed by the lower one.
        let backups = notes().filter(|it| it.epoch >= base).map(|it| it.backups);
        Self {
            horizon: latest_of(|it| it.horizon),
            backups: backups.min().unwrap_or_default() as usize,
            cluster,
            there,
            seats,
            latest,
            base,
            planted,
        }
    }

    /// Whether no folder has been in the cluster.
    pub fn is_empty(&self) -> bool {
        self.latest == Epoch(0)
    }

    /// The members of the base, and all members since.
    pub fn seats(&self) -> &[Seat] {
        &self.seats
    }

    /// The latest epoch of which a note or a record knows.
    pub fn last_epoch(&self) -> Epoch {
        let ours = self
            .there
            .iter()
            .filter(|(_, it)| it.note().is_of(self.cluster));
        let generations = ours.map(|(_, folder)| folder.found.generation);
        generations.fold(self.latest, Epoch::max)
    }

    /// The latest view that a note knows.
    pub fn latest(&self) -> Epoch {
        self.latest
    }

    /// The view that goes on from these stores in that `epoch`. `waiting` is the view that has waited for them.
    pub fn restore(&self, waiting: &View, epoch: Epoch) -> View {
        let is_lossy = self.is_lossy();
        let takes_all = is_lossy && !self.planted.has(Defect::OutdatedLeftOut);
        let counts = |it: &Folder| self.has_disk(it) || takes_all && self.is_readable(it);
        let has_previous = |it: &Folder| {
            let is_fresh = |purged| takes_all || purged >= self.horizon;
            self.is_readable(it) && it.found.previous.is_some_and(is_fresh)
        };
        let ours = self.there.iter().filter(|(_, it)| counts(it));
        let mut view = waiting.next(&[], None, &[]).with_restored(Restored {
            epoch,
            disks: self.lives(counts),
            memories: self.memories(),
            holders: self.holders(),
            behind: self.behind(),
            missing: self.left_out(),
            is_lossy,
            previous: self.lives(has_previous),
            changes: ours.map(|(_, it)| (it.id, it.note().changes)).collect(),
        });
        if view.tracks_losses() {
            self.carry_losses(&mut view);
            if is_lossy {
                view.report_loss((epoch, self.left_out()));
            }
        } else if let Some(recovery) = &mut view.recovery {
            recovery.outages.clear();
        }
        view
    }

    /// The lives with records that count only if an operator accepts the loss, and why. There are none unless something may be lost.
    pub fn outdated(&self) -> Vec<(&NodeId, Absence)> {
        let why = |folder: &Folder| {
            let found = &folder.found;
            let is_outdated = found.has_records && !self.has_disk(folder)
                || found.previous.is_some_and(|purged| purged < self.horizon);
            let why = match found.is_damaged {
                true => Absence::Damaged,
                false => Absence::Outdated,
            };
            (is_outdated && self.is_readable(folder)).then_some(why)
        };
        let there = self.there.iter();
        let mut outdated = Vec::from_iter(there.filter_map(|(life, it)| Some((*life, why(it)?))));
        if !outdated.is_empty() && !self.is_lossy() {
            outdated.clear();
        }
        outdated
    }

    /// The lives whose memories count.
    pub fn memories(&self) -> Vec<NodeId> {
        self.lives(|folder| self.has_memory(folder))
    }

    /// The lives that bring all their copies of the base.
    pub fn holders(&self) -> Vec<NodeId> {
        let whole = Vec::from_iter(self.seats.iter().filter(|seat| self.is_whole(seat)));
        self.lives(|folder| whole.iter().any(|seat| seat.folder == Some(folder.id)))
    }

    /// The lives whose folders have less than they should have, or have been in no view since the base.
    pub fn behind(&self) -> Vec<NodeId> {
        self.lives(|folder| {
            let mut seats = self
                .seats
                .iter()
                .filter(|it| it.folder == Some(folder.id))
                .peekable();
            seats.peek().is_none() || seats.any(|seat| !self.is_brought(seat))
        })
    }

    /// Whether some node has not stopped since its last view.
    pub fn has_survivor(&self) -> bool {
        self.there.iter().any(|(_, folder)| folder.has_memory)
    }

    /// The members that do not bring all that they had, the last life of each.
    pub fn missing(&self) -> Vec<&Seat> {
        self.last_lives(|it| !self.is_brought(it) && !self.had_nothing(it))
    }

    /// The members that a view names when it goes on from these folders: the missing ones, and after a possible loss all that lack something.
    pub fn left_out(&self) -> Vec<NodeId> {
        let seats = if self.is_lossy() {
            self.lacking()
        } else {
            self.missing()
        };
        seats.into_iter().map(|seat| seat.life.clone()).collect()
    }

    /// The missing members, and those whose disks have refused their last cuts.
    fn lacking(&self) -> Vec<&Seat> {
        let missing = self.missing();
        self.last_lives(|it| missing.contains(&it) || self.has_refused(it))
    }

    /// Whether some server may have had all its copies on the lacking members.
    pub fn is_lossy(&self) -> bool {
        let lacking = self.lacking();
        if self.missing().is_empty() {
            return !lacking.is_empty() && !self.stands(&lacking);
        }
        // Half of the members may have gone on in a view that nobody here knows. One of two cannot answer unless a third node has come.
        let (witnesses, members) = self.count_members(|it| {
            (self.is_brought(it) || self.had_nothing(it)) && !self.has_refused(it)
        });
        let may_have_gone_on = 2 * witnesses <= members && members - witnesses > 1;
        self.holders().is_empty() || may_have_gone_on || !self.stands(&lacking)
    }

    /// The folders to wait for.
    pub fn awaited(&self) -> Vec<(&Seat, Absence)> {
        let is_lossy = self.is_lossy();
        let is_needed = |seat: &&Seat| {
            is_lossy || seat.until == self.latest && !self.planted.has(Defect::LatestUnawaited)
        };
        let needed = self.missing().into_iter().filter(is_needed);
        needed
            .filter_map(|seat| Some((seat, self.absence(seat)?)))
            .collect()
    }

    /// Whether the cluster loses nothing but the last changes without the missing, and most members of the latest view are there.
    pub fn has_enough(&self) -> bool {
        !self.is_lossy() && self.has_majority()
    }

    /// Whether the stores of most members of the latest view are there.
    pub fn has_majority(&self) -> bool {
        let (there, members) = self.count_members(|seat| self.folders_of(seat).next().is_some());
        2 * there > members
    }

    /// Whether the stores of all members of the latest view are there, and nothing is lost.
    pub fn has_everybody(&self) -> bool {
        let (there, members) = self.count_members(|seat| self.folders_of(seat).next().is_some());
        there == members && !self.is_lossy()
    }

    /// Gives `view` the losses and outages of the latest notes, and notes which missing stores are back.
    fn carry_losses(&self, view: &mut View) {
        let notes = self.there.iter().map(|(_, folder)| folder.note());
        let latest = notes.filter(|note| note.is_of(self.cluster) && note.epoch == self.latest);
        let recovery = view.recovery.get_or_insert_default();
        (recovery.losses, recovery.outages) = Default::default();
        // Before all members had this rule, each noted the losses that it had seen itself.
        let losses: BTreeSet<_> = latest.clone().flat_map(|note| &note.losses).collect();
        losses
            .into_iter()
            .for_each(|it| view.report_loss(it.clone()));
        for outage in latest.take(1).flat_map(|note| &note.outages) {
            let absent = outage.absent.iter();
            let absent = Vec::from_iter(absent.map(|it| self.look_for(it, outage, view.epoch)));
            // If a store lacks copies, another one may have the only copy of a key. Then the outage lasts until the disks have all copies.
            let lacks_some = absent.iter().any(|it| !it.has_all);
            let rest = lacks_some.then(|| Outage {
                absent,
                ..outage.clone()
            });
            view.continue_outage(outage.since, rest);
        }
    }

    /// Notes whether the store of a missing member is there in that `epoch`, with all that it had but for its last changes.
    fn look_for(&self, absent: &Absent, outage: &Outage, epoch: Epoch) -> Absent {
        let found = self.there.iter().find(|(life, folder)| {
            let (found, note) = (&folder.found, folder.note());
            let is_on_disk = self.has_disk(folder)
                && !found.has_refused
                && note.begun <= absent.until
                && note.changes >= absent.changes;
            let is_in_memory = absent.back.as_ref() == Some(life) && self.has_memory(folder);
            // The member had just come, and has vanished before its first cut.
            let had_nothing = absent.changes == 0 && is_at_rest(folder) && !found.has_refused;
            absent.folder == Some(folder.id) && (is_on_disk || is_in_memory || had_nothing)
        });
        // A base from the outage says nothing about the keys that wait.
        let has_all = |folder: &Folder| {
            let bases = outage.base.max(folder.note().begun)..outage.since;
            absent.has_all || self.has_disk(folder) && bases.contains(&folder.note().base)
        };
        Absent {
            back: found.map(|(life, _)| (*life).clone()),
            has_all: found.is_some_and(|(_, folder)| has_all(folder)),
            until: found.map_or(absent.until, |_| epoch),
            ..absent.clone()
        }
    }

    fn is_readable(&self, folder: &Folder) -> bool {
        folder.note().is_of(self.cluster) && folder.is_read != Some(false)
    }

    /// Whether the records of the store can be merged without reviving a deleted actor.
    fn has_disk(&self, folder: &Folder) -> bool {
        let is_fresh =
            folder.note().purged >= self.horizon || self.planted.has(Defect::StaleFolderCounts);
        self.is_readable(folder) && is_fresh && !folder.found.is_damaged
    }

    fn has_memory(&self, folder: &Folder) -> bool {
        let note = folder.note();
        folder.has_memory && note.is_of(self.cluster) && note.epoch >= self.horizon
    }

    /// Whether what that member had is there, but for its last changes.
    fn is_brought(&self, seat: &Seat) -> bool {
        self.there.iter().any(|(life, folder)| {
            let is_on_disk = self.has_disk(folder)
                && folder.note().begun <= seat.until
                && folder.note().epoch >= self.base
                && !self.is_behind(folder, seat);
            // Since the base, the memory may have dropped records that only its disk has kept.
            let is_in_memory = **life == seat.life
                && self.has_memory(folder)
                && (self.has_disk(folder) || folder.note().epoch == self.base);
            seat.folder == Some(folder.id) && (is_on_disk || is_in_memory)
        })
    }

    /// Whether that member has only a folder whose disk has refused its last cut.
    fn has_refused(&self, seat: &Seat) -> bool {
        let has_refused = |folder: &Folder| folder.found.has_refused && !folder.has_memory;
        self.folders_of(seat).any(has_refused) && !self.planted.has(Defect::FullDiskWitness)
    }

    /// A folder that was emptied after the base has only what has reached it since.
    fn is_whole(&self, seat: &Seat) -> bool {
        self.is_brought(seat) && self.folders_of(seat).any(|it| it.note().begun <= self.base)
    }

    /// Whether that member had just come, so that no note has heard of its disk. Its folder is there, with all that it ever had.
    fn had_nothing(&self, seat: &Seat) -> bool {
        seat.changes == 0 && self.folders_of(seat).any(is_at_rest)
    }

    fn is_behind(&self, folder: &Folder, seat: &Seat) -> bool {
        folder.note().changes < seat.changes && !self.planted.has(Defect::OldCopyUnseen)
    }

    /// None if nothing better can come.
    fn absence(&self, seat: &Seat) -> Option<Absence> {
        seat.folder?;
        if let Some(folder) = self.folders_of(seat).next() {
            let has_reason = seat.was_given_up || folder.found.is_damaged;
            return (self.is_behind(folder, seat) && !has_reason).then_some(Absence::OldCopy);
        }
        let is_named = |(life, _): &(&NodeId, &Folder)| life.name == seat.life.name;
        Some(match self.there.iter().any(is_named) {
            true => Absence::OtherFolder,
            false => Absence::NotThere,
        })
    }

    /// Whether each server has a copy left: see `placement.rs`.
    fn stands(&self, missing: &[&Seat]) -> bool {
        let holders: BTreeSet<_> = self.seats.iter().map(holder).collect();
        let machines = || {
            let gone: Option<Vec<Site>> = missing.iter().map(|seat| seat.site).collect();
            // Only the members of the base have had copies of everything.
            let of_base = self.seats.iter().filter(|it| {
                missing.iter().any(|gone| holder(gone) == holder(it)) || self.is_whole(it)
            });
            let all: Option<Vec<Site>> = of_base.map(|seat| seat.site).collect();
            Some(site::stands(self.backups, &gone?, &all?))
        };
        missing.len() <= self.backups && missing.len() < holders.len()
            || machines().unwrap_or(false)
    }

    /// For how many members of the latest view that holds, and how many there are.
    fn count_members(&self, holds: impl Fn(&Seat) -> bool) -> (usize, usize) {
        let members = || self.seats.iter().filter(|seat| seat.until == self.latest);
        (members().filter(|it| holds(it)).count(), members().count())
    }

    /// The seats for which that holds, the last one of each member.
    fn last_lives(&self, holds: impl Fn(&Seat) -> bool) -> Vec<&Seat> {
        let seats = self.seats.iter().filter(|seat| holds(seat));
        let by_holder: BTreeMap<_, _> = seats.map(|seat| (holder(seat), seat)).collect();
        by_holder.into_values().collect()
    }

    fn folders_of(&self, seat: &Seat) -> impl Iterator<Item = &Folder> {
        let folders = self.there.iter().map(|(_, folder)| *folder);
        folders.filter(move |folder| seat.folder == Some(folder.id))
    }

    fn lives(&self, counts: impl Fn(&Folder) -> bool) -> Vec<NodeId> {
        let counting = self.there.iter().filter(|(_, folder)| counts(folder));
        let lives: BTreeSet<&NodeId> = counting.map(|(life, _)| *life).collect();
        lives.into_iter().cloned().collect()
    }
}

/// The seats of all notes, each with the latest that any of them knows, in the order in which the members have left.
fn merged<'a>(notes: impl Iterator<Item = &'a Note>) -> Vec<Seat> {
    let mut seats: BTreeMap<&NodeId, Seat> = BTreeMap::new();
    for seat in notes.flat_map(|note| &note.seats) {
        let known = seats.entry(&seat.life).or_insert_with(|| seat.clone());
        known.until = known.until.max(seat.until);
        (known.changes, known.was_given_up) =
            (known.changes, known.was_given_up).max((seat.changes, seat.was_given_up));
    }
    let mut seats: Vec<Seat> = seats.into_values().collect();
    seats.sort_by_key(|seat| seat.until);
    seats
}

/// Whether the node of that store has stopped, and the store has all that was written to it.
fn is_at_rest(folder: &Folder) -> bool {
    !folder.has_memory && folder.is_read != Some(false) && !folder.found.is_damaged
}

/// What several lives of one member have in common: the folder, or else the name.
fn holder(seat: &Seat) -> Result<FolderId, &NodeName> {
    seat.folder.ok_or(&seat.life.name)
}
