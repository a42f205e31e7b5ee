//! What [`Disks`](super::Disks) and its driver say to each other.

use super::note::{Found, Note};
use crate::protocol::types::{Epoch, Kind, Millis, NodeName};

/// An input from the driver.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Input {
    /// The answer to [`Effect::Read`]. None if the folder cannot be read.
    Read(Option<Box<Found>>),
    /// The last cut is on disk.
    Written(Box<Written>),
    /// The last cut is not on disk, or not all of it. The next cut makes up for it.
    NotWritten,
    /// Clients wait until their answers are on disk. The next such input follows the [`Effect::Sure`] that answers this one.
    Sure {
        /// The epoch in which the first of their calls was made.
        since: Epoch,
    },
    /// This node is told to stop, and its clients have their answers. [`Effect::End`] says how it goes on.
    Stopping,
    /// The answer to [`Effect::AwaitQuiet`].
    Quiet,
    /// An operator wants all members to stop.
    StopAll,
}

/// What a cut has brought to the disk.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Written {
    /// The note that the disk has now: see [`Cut::written`].
    pub note: Note,
    /// Whether the cut had records.
    pub has_records: bool,
    /// Whether the disk still has records that the memory has dropped.
    pub holds_removals: bool,
}

/// An action for the driver. The disk carries out its actions in their order.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Effect {
    /// Read all records into a stock for each part, and answer with [`Input::Read`].
    Read,
    /// Have each part take its stock with the next view.
    Restore {
        /// Whether the records of the disk count. If not, the stocks are dropped.
        has_disk: bool,
        /// Whether the records of the previous stores count.
        has_previous: bool,
        /// Whether what the parts have in memory counts.
        has_memory: bool,
        /// The server types that must not come back from a disk.
        off_disk: Vec<Kind>,
    },
    /// Begin a new store with this note, and keep the old one as a previous store. Nothing else is written before that has succeeded.
    Clear {
        /// The note of the new store.
        note: Box<Note>,
        /// Whether the cluster may lack some of the records. Then they are set aside, and no note [supersedes](Note::supersedes_previous) them.
        sets_aside: bool,
    },
    /// Write what has changed, then the note, and sync. The answer is [`Input::Written`] or [`Input::NotWritten`].
    Cut(Box<Cut>),
    /// The cut that is under way is late. Mark the store as one that lacks changes, without waiting for that cut.
    Stalled,
    /// Tell the parts that no disk can bring back a copy from before this epoch.
    Purged(Epoch),
    /// Whether the answers of the last [`Input::Sure`] are on disk. If not, nobody knows whether they will be.
    Sure(bool),
    /// Have the parts ring no more timers, wait until each has been quiet, and answer with [`Input::Quiet`].
    AwaitQuiet,
    /// Go on with the end of this node.
    End(Ending),
}

/// The order to write one cut.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Cut {
    /// Counts the cuts of this process, from 1.
    pub number: u64,
    /// The incarnation whose memory is written. A part that is in another life writes nothing.
    pub life: u64,
    /// The disk removes the records that were dropped before the cut of this number began.
    pub released: u64,
    /// The note that ends the cut.
    pub note: Note,
}

impl Cut {
    /// What the disk tells when the cut is written.
    pub fn written(&self, has_records: bool, holds_removals: bool) -> Written {
        let mut note = self.note.clone();
        // If a new note counted as a change, each disk would tell the others of it, and they would never come to rest.
        note.changes += u64::from(has_records);
        Written {
            note,
            has_records,
            holds_removals,
        }
    }
}

/// How a node ends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Ending {
    /// Some members go on, so this node hands over.
    HandsOver,
    /// An operator stops all members. This node must take no more calls, and then give [`Input::Stopping`].
    Ordered,
    /// All members stop. This node answers nobody any more, hands nothing over, and writes its last cut.
    Together,
}

/// How far the disk of one member is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Standing {
    /// The member.
    pub node: NodeName,
    /// The disk has all changes that are older than this. None if the member has no folder.
    pub behind: Option<Millis>,
    /// When that was so, by the clock of this node.
    pub at: Millis,
    /// Whether the disk has all copies that the view has brought to its node.
    pub has_all: bool,
    /// Whether the disk has taken nothing for so long that nobody waits for it.
    pub is_given_up: bool,
}
