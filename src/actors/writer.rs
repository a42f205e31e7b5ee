//! The thread that reads and writes the disk of a node, so that no actor waits for it.
//!
//! ```text
//!   membership ── order ──▶ writer ── a job with an empty batch ──▶ each part
//!        ▲                   │  ◀──── the job, with a full batch ───┘
//!        └── written ────────┘── batches, the note, a sync ──▶ store
//! ```
//! At most one cut is ordered at a time, so few orders wait, and each part has one batch.

mod load;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};

use smol_str::SmolStr;
use tokio::sync::oneshot;

use crate::disk::{
    Batch, Damage, Error, RESCUE, Refusal, Store, listed, old_stores, unused_stores,
};
use crate::log::{info, warn};
use crate::protocol::PARTS;
use crate::protocol::disks::{Cut, Input, Note, Rewrite, Written};
use crate::protocol::engine::CutEnd;
use crate::protocol::types::NodeName;
use crate::sync::lock;

use super::cutting::{Job, Outcome};
use super::inbox::Inbox;
use super::journal::TARGET;
use super::messages::{ToDisks, ToMembers, ToPart};
use super::part::PartHandle;

/// What the thread is to do.
pub(crate) enum Order {
    Read,
    /// Replaces the store by one that has only this note: see [`Store::replace`]. This is tried before each cut, until it succeeds.
    Clear {
        note: Box<Note>,
        sets_aside: bool,
    },
    Cut(Box<Cut>),
    /// The note for the last cut. A slow disk may not have got a cut in the last view.
    LastNote(Box<Note>),
    /// Ends the thread. The answer says whether the disk has taken the last cut, if there was one to write.
    End(Last, oneshot::Sender<bool>),
}

/// What the thread does last.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Last {
    /// It writes all that has changed, and closes the store.
    Close,
    /// It does the same, and sets the records aside: the node has left its cluster. The disks of the others may not have them yet.
    SetAside,
    /// It writes nothing more.
    Nothing,
}

/// The way to the thread.
#[derive(Debug)]
pub(crate) struct Writer {
    orders: Sender<Order>,
    gauges: Arc<Gauges>,
    refusal: Arc<Refusal>,
    /// The `NAME.disk` of the store.
    disk: PathBuf,
    bytes_max: u64,
}

/// What the thread shows to others.
#[derive(Debug, Default)]
struct Gauges {
    bytes: AtomicU64,
    /// Why the last cut was not written.
    trouble: Mutex<Option<String>>,
    /// See [`Note::types`].
    types: Mutex<Vec<SmolStr>>,
    /// Whether a test has cut the power.
    is_off: AtomicBool,
}

impl Writer {
    /// Starts the thread of a store whose last note is `note`.
    pub(crate) fn start(
        node: NodeName,
        (store, note): (Store, Note),
        parts: Vec<Arc<PartHandle>>,
        members: Arc<Inbox<ToMembers>>,
    ) -> std::io::Result<Self> {
        let (orders, received) = channel();
        let gauges = Arc::new(Gauges {
            bytes: store.bytes().into(),
            types: note.types.clone().into(),
            ..Gauges::default()
        });
        let (refusal, disk) = (store.refusal(), store.place().dir().to_owned());
        let bytes_max = store.limit().0;
        let thread = Thread {
            node,
            logged: store.damage().to_vec(),
            store,
            note,
            parts,
            members,
            gauges: Arc::clone(&gauges),
            last_cut: None,
            to_clear: None,
            unwritten: VecDeque::new(),
            spare: Vec::new(),
            has_records: false,
            rewrite: None,
            lacks_records: false,
        };
        let named = std::thread::Builder::new().name("statekeeper-disk".to_owned());
        named.spawn(move || thread.run(&received))?;
        Ok(Self {
            orders,
            gauges,
            refusal,
            disk,
            bytes_max,
        })
    }

    /// Passes an order on. It is dropped if the thread has ended.
    pub(crate) fn order(&self, order: Order) {
        if matches!(order, Order::Cut(_)) {
            self.refusal.expect_checkpoint();
        }
        let _ = self.orders.send(order);
    }

    /// Marks the store as one that lacks changes, since its cut is late. The next complete cut takes that back. This never blocks.
    pub(crate) fn mark_stalled(&self) {
        if !self.gauges.is_off.load(Relaxed) {
            self.refusal.mark_stalled();
        }
    }

    /// The stores with records that an empty cluster would leave unused. This reads some directories, and at most 1 MiB of each store.
    pub(crate) fn unused_stores(&self) -> Vec<PathBuf> {
        unused_stores(&self.disk)
    }

    /// How many bytes the records take.
    pub(crate) fn bytes(&self) -> u64 {
        self.gauges.bytes.load(Relaxed)
    }

    /// How many bytes the records may take.
    pub(crate) fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// Why the disk takes nothing, if it has said so.
    pub(crate) fn trouble(&self) -> Option<String> {
        lock(&self.gauges.trouble).clone()
    }

    /// The names of all server types that the folder has heard of.
    pub(crate) fn types(&self) -> Vec<SmolStr> {
        lock(&self.gauges.types).clone()
    }

    /// For tests: nothing reaches the disk from now on.
    pub(crate) fn cut_power(&self) {
        self.gauges.is_off.store(true, Relaxed);
    }
}

/// Logs a damaged file of a store that is used all the same.
pub(crate) fn log_damage(node: &NodeName, damage: &Damage) {
    warn!(target: TARGET, %node, "{damage}: this node reads all records that are intact, and other nodes may have the rest; check this disk");
}

struct Thread {
    node: NodeName,
    store: Store,
    /// The last note in the store.
    note: Note,
    parts: Vec<Arc<PartHandle>>,
    members: Arc<Inbox<ToMembers>>,
    gauges: Arc<Gauges>,
    last_cut: Option<Box<Cut>>,
    /// The note of an [`Order::Clear`] that has not succeeded yet, and whether the records are to be set aside.
    to_clear: Option<(Box<Note>, bool)>,
    /// Batches that the disk has not taken. If later ones overtook them, old versions would win.
    unwritten: VecDeque<Batch>,
    spare: Vec<Batch>,
    /// Whether records were written since the last note.
    has_records: bool,
    rewrite: Option<Rewrite>,
    /// Whether the next cut must write everything.
    lacks_records: bool,
    /// The damage that the log has named.
    logged: Vec<Damage>,
}

impl Thread {
    fn run(mut self, orders: &Receiver<Order>) {
        for order in orders {
            let answer = match order {
                Order::End(last, port) => {
                    let is_done = self.end(last);
                    // The next node may take the folder as soon as it hears this.
                    drop(self);
                    let _ = port.send(is_done);
                    return;
                }
                _ if self.gauges.is_off.load(Relaxed) => continue,
                Order::Clear { note, sets_aside } => {
                    let was_to_be = self.to_clear.as_ref().is_some_and(|(_, aside)| *aside);
                    self.to_clear = Some((note, sets_aside || was_to_be));
                    continue;
                }
                Order::LastNote(note) => {
                    self.last_cut
                        .iter_mut()
                        .for_each(|cut| cut.note.clone_from(&note));
                    continue;
                }
                Order::Read => self.load(),
                Order::Cut(cut) => {
                    let written = self.cut(&cut);
                    self.last_cut = Some(cut);
                    ToDisks::Input(match self.tell(written).flatten() {
                        Some(written) => Input::Written(Box::new(written)),
                        None => Input::NotWritten,
                    })
                }
            };
            self.members.push(ToMembers::Disk(answer));
        }
    }

    /// Writes a cut. None if the parts are in another life, have ended, or need a cut that has everything.
    fn cut(&mut self, cut: &Cut) -> Result<Option<Written>, Error> {
        let written = self.try_cut(cut);
        if !matches!(written, Ok(None) | Err(Error::Replaced(_))) {
            self.store.note_refusal(written.is_err());
        }
        written
    }

    fn try_cut(&mut self, cut: &Cut) -> Result<Option<Written>, Error> {
        self.play_faults()?;
        if self.store.look_at_files()? {
            let dir = self.store.place().dir().display();
            warn!(target: TARGET, node = %self.node, "files in {dir} were removed or changed while this node ran: it sets the rest aside, and writes all its records again");
        }
        self.clear()?;
        self.write_unwritten()?;
        self.lacks_records |= self.store.has_lost() || cut.note.off_disk != self.note.off_disk;
        if self.lacks_records || self.rewrite.is_none() && self.store.wants_rewrite() {
            self.store.begin_rewrite()?;
            let is_urgent = std::mem::take(&mut self.lacks_records);
            self.rewrite = Some(Rewrite::begin(cut.number, is_urgent));
            self.note.off_disk.clone_from(&cut.note.off_disk);
            // The note must be written again, since it goes with the old files.
            self.has_records = true;
        }
        let Some(ends) = self.copy(cut)? else {
            return Ok(None);
        };
        let holds_removals = ends.iter().any(|end| end.oldest_held.is_some());
        let written = cut.written(self.has_records, holds_removals);
        if self.has_records || written.note != self.note {
            self.write_note(&written.note)?;
        }
        if let Some(rewrite) = &mut self.rewrite
            && rewrite.ends_with(cut.number, &ends)
        {
            self.store.end_rewrite()?;
            self.rewrite = None;
        }
        if written.note.supersedes_previous() && !self.gauges.is_off.load(Relaxed) {
            // The cut is durable in any case, and the next one tries this again.
            let _ = self.store.delete_previous();
        }
        Ok(Some(written))
    }

    /// Has the parts copy their changes, and writes the batches. Returns how the parts have ended the cut, if all have.
    fn copy(&mut self, cut: &Cut) -> Result<Option<Vec<CutEnd>>, Error> {
        let (back, jobs) = channel();
        let (cut, walk) = (Arc::new(cut.clone()), self.rewrite.map(|it| it.walk()));
        for part in &self.parts {
            let batch = self.spare.pop().unwrap_or_default();
            let job = Job::new(part.index, Arc::clone(&cut), walk, batch, back.clone());
            part.inbox.push(ToPart::Cut(Box::new(job)));
        }
        drop(back);
        let (mut ends, mut result) = (Vec::new(), Ok(()));
        // This ends when no job is left, also if a part drops its job.
        for mut job in jobs {
            self.unwritten.push_back(std::mem::take(&mut job.batch));
            result = result.and_then(|()| self.write_unwritten());
            match job.outcome {
                Outcome::Ended(end) => {
                    self.lacks_records |= end.has_lost_track;
                    ends.push(end);
                }
                Outcome::Unfinished if result.is_ok() => {
                    job.batch = self.spare.pop().unwrap_or_default();
                    self.parts[job.part].inbox.push(ToPart::Cut(job));
                }
                Outcome::Unfinished | Outcome::Void => {}
            }
        }
        result.map(|()| (ends.len() == PARTS && !self.lacks_records).then_some(ends))
    }

    fn write_unwritten(&mut self) -> Result<(), Error> {
        while let Some(batch) = self.unwritten.front_mut() {
            self.store.write(batch)?;
            self.has_records |= !batch.is_empty();
            batch.clear();
            self.spare.extend(self.unwritten.pop_front());
        }
        Ok(())
    }

    fn write_note(&mut self, note: &Note) -> Result<(), Error> {
        self.store.write(&mut Batch::of_note(note))?;
        if !self.gauges.is_off.load(Relaxed) {
            self.store.sync()?;
        }
        self.on_durable(note);
        Ok(())
    }

    /// Makes this the last note in the store.
    fn on_durable(&mut self, note: &Note) {
        if note.types != self.note.types {
            lock(&self.gauges.types).clone_from(&note.types);
        }
        self.note.clone_from(note);
        self.has_records = false;
    }

    /// Carries out an [`Order::Clear`], if one is left.
    fn clear(&mut self) -> Result<(), Error> {
        let Some((note, sets_aside)) = self.to_clear.clone() else {
            return Ok(());
        };
        self.play_faults()?;
        let aside = self.store.replace(&note, sets_aside)?;
        if !aside.is_empty() {
            let aside = listed(&aside);
            warn!(target: TARGET, node = %self.node, "the cluster has gone on without the records of this node: they are set aside in {aside}, until you remove them; if actors are missing, run {RESCUE}");
        }
        self.unwritten.clear();
        (self.rewrite, self.lacks_records) = (None, false);
        self.on_durable(&note);
        self.to_clear = None;
        Ok(())
    }

    /// Logs when the disk begins and ceases to fail.
    fn tell<T>(&mut self, result: Result<T, Error>) -> Option<T> {
        self.gauges.bytes.store(self.store.bytes(), Relaxed);
        let trouble = result.as_ref().err().map(Error::to_string);
        let before = std::mem::replace(&mut *lock(&self.gauges.trouble), trouble.clone());
        match (before, trouble) {
            (None, Some(trouble)) => {
                let remedy = result.as_ref().err().map(|error| self.remedy(error));
                let remedy = remedy.unwrap_or_default();
                warn!(target: TARGET, node = %self.node, "the disk of this node takes nothing: {trouble}; answers go on; {remedy}")
            }
            (Some(_), None) => {
                info!(target: TARGET, node = %self.node, "the disk of this node has caught up");
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
        result.ok()
    }

    /// What an operator can do about a disk that takes nothing.
    fn remedy(&self, error: &Error) -> String {
        let old = old_stores(self.store.place().dir());
        match error {
            // A rewrite needs room before it makes any. A node that joins anew begins with an empty store.
            Error::AtLimit(_) => "restart this node, with a higher limit if its servers take more than half of this one".into(),
            Error::Replaced(_) => "move that folder away, and this node writes its own again; to restore a backup, stop all nodes first".into(),
            _ if error.is_full() && !old.is_empty() => format!(
                "the disk catches up when it has room; old stores take room in {}: move them to another disk, since they may have the only copy of some actors",
                listed(&old)
            ),
            _ => "the disk catches up when it can".into(),
        }
    }

    fn end(&mut self, last: Last) -> bool {
        let ended = match last {
            _ if self.gauges.is_off.load(Relaxed) => Ok(()),
            Last::Nothing => Ok(()),
            Last::Close => self.close(),
            Last::SetAside => match self.close() {
                Err(error @ Error::Replaced(_)) => Err(error),
                closed => closed.and(self.set_aside()),
            },
        };
        if let Err(error) = &ended {
            warn!(target: TARGET, node = %self.node, "the disk of this node lacks the last changes: {error}");
        }
        ended.is_ok()
    }

    /// Writes one more cut, with the note of the last one. A node that was no member has nothing to write.
    fn close(&mut self) -> Result<(), Error> {
        let Some(mut cut) = self.last_cut.take() else {
            return Ok(());
        };
        cut.note.changes = cut.note.changes.max(self.note.changes);
        // The first try may find that the second one must write everything.
        for _ in 0..2 {
            cut.number += 1;
            if self.cut(&cut)?.is_some() {
                self.store.close()?;
                // A slow close may have counted as a stall.
                self.store.note_refusal(false);
                return Ok(());
            }
        }
        Ok(())
    }

    fn set_aside(&mut self) -> Result<(), Error> {
        let aside = self.store.set_aside()?;
        if !aside.is_empty() {
            let aside = listed(&aside);
            info!(target: TARGET, node = %self.node, "this node has left for good: its records are set aside in {aside}; remove that when 'wait_safe' has ended on a node that stays, and its view tells of no loss; if actors are missing, run {RESCUE}");
        }
        Ok(())
    }

    /// For tests of the program: the file `fault` in the folder makes the disk `full`, or `slow`.
    fn play_faults(&self) -> Result<(), Error> {
        if !cfg!(debug_assertions) {
            return Ok(());
        }
        let fault = || std::fs::read_to_string(self.store.place().dir().join("fault"));
        while fault().is_ok_and(|fault| fault == "slow") {
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        match fault().is_ok_and(|fault| fault == "full") {
            true => Err(Error::Crowded(0)),
            false => Ok(()),
        }
    }
}
