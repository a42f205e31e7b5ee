//! What a folder says of itself. Each cut ends with a note, so the disk has what its last note says.
//!
//! A note is part of the format on disk, and of greetings. It has no rule of its own: `settling.rs` advances its epochs, and `roll.rs`
//! compares the notes of several folders.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::progress::Progress;
use crate::protocol::growing;
use crate::protocol::outage::{Loss, Outage};
use crate::protocol::site::Site;
use crate::protocol::types::{ClusterId, Epoch, FolderId, Kind, Mark, Member, NodeId};
use crate::protocol::view::View;

/// The most seats of a note. At this limit, the note forgets the member that has left first.
pub(crate) const SEATS_MAX: usize = 2_048;

/// The most names of server types in a note. Further ones are not noted.
const TYPES_MAX: usize = 1_024;

/// Where a folder stands in the history of its cluster. The default is that of a folder that was never in a cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Note {
    /// The cluster that the records belong to.
    pub cluster: ClusterId,
    /// The latest view of its node that did not wait for folders.
    pub epoch: Epoch,
    /// How many backups each server had in that view.
    pub backups: u64,
    /// The members of the base, and all members since.
    pub seats: Vec<Seat>,
    /// The latest view whose copies were on all disks.
    pub base: Epoch,
    /// The records of a folder count only if it was purged in this epoch or later.
    pub horizon: Epoch,
    /// The folder has no copy that was outdated when this epoch began.
    pub purged: Epoch,
    /// The epoch in which the folder was emptied last.
    pub begun: Epoch,
    /// Grows with each cut that has records, when its node joins, and when the cluster goes on from its folders.
    pub changes: u64,
    /// The names of all server types that a member has hosted. Records have only their hashes.
    pub types: Vec<SmolStr>,
    /// The server types that stay off the disk.
    pub off_disk: Vec<Kind>,
    /// The possible losses that its node tells of, each with its epoch and the members that have vanished.
    #[serde(default, skip_serializing_if = "growing::is_default")]
    pub losses: Vec<Loss>,
    /// The outages of its view.
    #[serde(default, skip_serializing_if = "growing::is_default")]
    pub outages: Vec<Outage>,
}

/// One life of a member, as a note remembers it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Seat {
    /// The life.
    pub life: NodeId,
    /// Where it listened.
    pub addr: Arc<str>,
    /// Its folder, if it had one.
    pub folder: Option<FolderId>,
    /// Where it ran.
    pub site: Option<Site>,
    /// The last epoch in which it was a member.
    pub until: Epoch,
    /// Its folder is up to date only if it has at least so many [`Note::changes`].
    pub changes: u64,
    /// Whether its disk was given up. Then the folder lacks changes, although it is the right one.
    pub was_given_up: bool,
}

/// What a reader finds in a folder, beside the records.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Found {
    /// The last note.
    pub note: Note,
    /// The latest generation of a record. A cut that a power cut has torn may have a later one than the note knows.
    pub generation: Epoch,
    /// Whether there is any record.
    pub has_records: bool,
    /// Whether the disk has refused the last cut. Then its node may have been in later views than the note knows.
    pub has_refused: bool,
    /// Whether some entries cannot be read. One of them may have removed a record, so the store could revive a deleted actor.
    #[serde(default, skip_serializing_if = "growing::is_default")]
    pub is_damaged: bool,
    /// The least [`Note::purged`] of the previous stores, which this one replaces. A damaged one counts as 0. None if they have no records.
    #[serde(default, skip_serializing_if = "growing::is_default")]
    pub previous: Option<Epoch>,
}

/// A node's folder, as the node shows it to the others.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Folder {
    /// Names the folder, whichever node has it.
    pub id: FolderId,
    /// What it has.
    pub found: Found,
    /// Whether the node has not stopped since its last view, and still has its memory.
    pub has_memory: bool,
    /// Whether the node has read the records. None while it has not tried, or still reads.
    pub is_read: Option<bool>,
}

impl Folder {
    /// The folder of a node that starts.
    pub fn new(id: FolderId, found: Found) -> Self {
        Self {
            id,
            found,
            has_memory: false,
            is_read: None,
        }
    }

    /// Its last note.
    pub fn note(&self) -> &Note {
        &self.found.note
    }

    /// Whether it has records of that cluster.
    pub fn has_records_of(&self, cluster: ClusterId) -> bool {
        self.found.has_records && self.note().is_of(cluster)
    }
}

impl Note {
    /// The view of the note. None if the folder was never in a cluster.
    pub fn mark(&self) -> Option<Mark> {
        let (epoch, cluster) = (self.epoch, self.cluster);
        (epoch > Epoch(0)).then_some(Mark { epoch, cluster })
    }

    /// Whether the folder was in that cluster.
    pub fn is_of(&self, cluster: ClusterId) -> bool {
        self.mark().is_some_and(|mark| mark.cluster == cluster)
    }

    /// Whether the previous stores may be deleted once this note is durable: all copies of its view are on the disks, and no loss is open
    /// that was found since this store began.
    pub fn supersedes_previous(&self) -> bool {
        self.base == self.epoch && self.losses.iter().all(|(epoch, _)| *epoch < self.begun)
    }

    /// Whether the cluster of `view` may have gone on without some records of this store: it has had a possible loss since.
    pub fn predates_loss(&self, view: &View) -> bool {
        let open = view.losses().iter().map(|(epoch, _)| *epoch);
        !self.is_of(view.cluster) || self.epoch < open.fold(view.lost_at(), Epoch::max)
    }

    /// Whether `view` follows from the view of this note by agreement alone, without a cold start that lacked this store.
    pub fn leads_to(&self, view: &View) -> bool {
        let restored = view.restored().map_or(Epoch(0), |it| it.epoch);
        (restored..=view.epoch).contains(&self.epoch) && !view.epoch.is_after_loss(self.epoch)
    }

    /// Whether this note proves that the cluster of `view` has started from old copies of its stores, and without this one.
    pub fn is_ahead_of(&self, view: &View) -> bool {
        let had = view.restored().map_or(&[][..], |it| &it.changes);
        let had_more = |seat: &Seat| {
            let is_less =
                |(id, had): &(FolderId, u64)| seat.folder == Some(*id) && *had < seat.changes;
            !seat.was_given_up && had.iter().any(is_less)
        };
        self.is_of(view.cluster) && !self.leads_to(view) && self.seats.iter().any(had_more)
    }

    /// The members of its view.
    pub fn members(&self) -> impl Iterator<Item = &Seat> {
        self.seats.iter().filter(|seat| seat.until == self.epoch)
    }

    /// The note of the same folder, if it is emptied in that view.
    #[must_use]
    pub fn emptied_in(&self, view: &View) -> Self {
        let mut note = Self {
            horizon: if self.is_of(view.cluster) {
                self.horizon
            } else {
                Epoch(0)
            },
            purged: view.epoch,
            begun: view.epoch,
            changes: self.changes,
            types: self.types.clone(),
            ..Self::default()
        };
        note.enter(view);
        note
    }

    /// Notes a view that does not wait for folders.
    pub fn enter(&mut self, view: &View) {
        (self.cluster, self.epoch, self.backups) = (view.cluster, view.epoch, view.terms.backups);
        for member in &view.members {
            match self.seats.iter_mut().find(|seat| seat.life == member.id) {
                Some(seat) => seat.until = view.epoch,
                None => self.seats.push(Seat::of(member, view.epoch)),
            }
        }
        self.seats.sort_by_key(|seat| seat.until);
        self.seats
            .drain(..self.seats.len().saturating_sub(SEATS_MAX));
        view.outages().clone_into(&mut self.outages);
        self.learn_types(view);
    }

    /// Notes that the copies of its view are on all disks. The members before that view have nothing that these lack.
    pub fn settle(&mut self) {
        self.base = self.epoch;
        self.seats.retain(|seat| seat.until >= self.base);
    }

    /// Notes how far the disk of a member is. A newcomer learns the horizon in this way.
    pub fn hear(&mut self, from: &NodeId, progress: &Progress) {
        if progress.noted == self.epoch {
            self.horizon = self.horizon.max(progress.horizon.min(self.epoch));
        }
        if let Some(seat) = self.seats.iter_mut().find(|seat| seat.life == *from) {
            seat.changes = progress.changes.saturating_add(progress.is_given_up.into());
            seat.was_given_up = progress.is_given_up;
        }
    }

    /// Only the hosts of a type say whether it stays off the disk. While none of them is a member, their last word holds.
    fn learn_types(&mut self, view: &View) {
        let hosted = || view.members.iter().flat_map(|it| it.hosts.names());
        for name in hosted() {
            if self.types.len() < TYPES_MAX && self.types.iter().all(|known| known != name) {
                self.types.push(name.into());
            }
        }
        self.off_disk
            .retain(|kind| hosted().all(|name| Kind::of(name) != *kind));
        self.off_disk
            .extend(view.members.iter().flat_map(|it| &it.off_disk));
        self.off_disk.sort_unstable();
        self.off_disk.dedup();
    }
}

impl Seat {
    fn of(member: &Member, until: Epoch) -> Self {
        Self {
            life: member.id.clone(),
            addr: Arc::clone(&member.addr),
            folder: member.folder,
            site: member.site,
            until,
            changes: 0,
            was_given_up: false,
        }
    }
}
