//! Schedules the checkpoints of this node's disk. A *checkpoint* is incremental: it has the latest
//! version of each record that has changed since the previous one, and a manifest.
//!
//! Rule: **Checkpoints** (durability).
//!
//! - *One checkpoint at a time.* Records that change meanwhile stay marked as dirty in the shards.
//!   So no queue grows while a disk hangs.
//! - *A newcomer replaces its store.* It joins a cluster that has continued without it, and its old
//!   records may belong to actors that were deleted since. They become a *previous* store, which is
//!   deleted when the new one has all its copies. If the cluster may lack some of the records, they
//!   are set aside, and only an operator deletes them.
//! - *A node writes nothing before it is a member*, because the store may be needed as it is. In a
//!   view that waits for stores, a node that still has its memory writes one more checkpoint. Then
//!   it reads its store, and writes nothing until the recovery: the shards assume that the disk has
//!   exactly what was read.
//! - *A disk that completes no checkpoint for [`FAILED_AFTER`] is marked failed.* Writes that need
//!   it are refused, and the other members' manifests record that it is behind. It counts again
//!   when it has caught up. The timeout belongs to the disk, not to the incarnation: while a
//!   checkpoint hangs, no other can be requested, so nothing would start the timeout again.
//! - *The probes of a node that has stepped out run the same timeout.* So nobody waits for its disk
//!   if it has to join before that works.
//! - *A stalled checkpoint leaves a marker in the store*, so that a cold start knows that more than
//!   the last second is missing.
//! - *A pause of the process does not count against its disk.* The node has changed nothing
//!   meanwhile, and its final checkpoint is still needed.
//!
//! [`Checkpoints`] owns the next manifest, and tracks the durable one.

use super::interface::{Checkpoint, Effect};
use super::manifest::{Manifest, MemberEntry, StoreInfo, StoreSummary};
use super::progress::DiskProgress;
use crate::defect::{Defect, Planted};
use crate::types::{Epoch, Millis, NodeId};
use crate::view::{Restored, View};

/// The checkpoint interval. Including a tick, the write and its fsync, a change is durable within a
/// second.
const CHECKPOINT_INTERVAL: Millis = Millis(380);

/// The stall timeout: a checkpoint that takes longer is marked as stalled.
const STALLED_AFTER: Millis = Millis(3_000);

/// The timeout after which a disk that has completed no checkpoint is marked failed.
pub const FAILED_AFTER: Millis = Millis(10_000);

/// This node's store, and the state of its checkpoints.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Checkpoints {
    /// Contains the manifest for the next checkpoint.
    store: StoreInfo,
    /// The durable manifest.
    written: Manifest,
    /// The number of the last requested checkpoint, and the time of the request.
    requested: (u64, Millis),
    is_under_way: bool,
    /// Whether the next checkpoint starts as soon as possible.
    is_expedited: bool,
    /// The number of the last complete checkpoint.
    complete: u64,
    /// When that checkpoint was requested.
    complete_at: Millis,
    /// When the first checkpoint after it was requested, shifted by the pauses of the process
    /// since.
    tried_at: Option<Millis>,
    has_failed: bool,
    /// Whether the checkpoint in progress has stalled.
    is_stalled: bool,
    is_failed: bool,
    /// While the view waits for stores: since when, and the last checkpoint to request before the
    /// store is read.
    waits: Option<(Millis, u64)>,
    has_requested_read: bool,
    /// See [`Checkpoint::released`].
    released: u64,
    incarnation: u64,
}

impl Checkpoints {
    pub(super) fn new(store: StoreInfo) -> Self {
        Self {
            written: store.manifest().clone(),
            store,
            requested: (0, Millis(0)),
            is_under_way: false,
            is_expedited: false,
            complete: 0,
            complete_at: Millis(0),
            tried_at: None,
            has_failed: false,
            is_stalled: false,
            is_failed: false,
            waits: None,
            has_requested_read: false,
            released: 0,
            incarnation: 0,
        }
    }

    /// Handles an ordinary view, which neither waits for stores nor recovers from them.
    pub(super) fn enter(
        &mut self,
        now: Millis,
        view: &View,
        planted: Planted,
        out: &mut Vec<Effect>,
    ) {
        if !self.is_attached() && !planted.has(Defect::JoinerKeeps) {
            let manifest = self.manifest();
            let may_be_needed = manifest.predates_loss(view) || !manifest.leads_to(view);
            self.clear(view, may_be_needed, out);
            if planted.has(Defect::JoinerEmpties) {
                self.manifest_mut().advance_base();
            }
        } else if !self.is_attached() {
            self.manifest_mut().purged = view.epoch;
        }
        // Bump the counter on joining. Peers that saw it then treat an empty store as wiped, not as
        // new.
        self.manifest_mut().changes += u64::from(!self.is_attached());
        self.attach(now, view);
    }

    /// Handles the first view that waits for stores.
    pub(super) fn wait(&mut self, now: Millis) {
        let last = if self.is_attached() {
            self.expedite()
        } else {
            0
        };
        (self.waits, self.has_requested_read) = (Some((now, last)), false);
        self.store.is_read = None;
    }

    pub(super) fn on_read(&mut self, found: Option<Box<StoreSummary>>) {
        self.store.is_read = Some(found.is_some());
        let Some(mut found) = found else { return };
        if self.is_attached() {
            // The manifest in memory has the later views, but only the one on disk says what the
            // disk has purged.
            let (purged, begun) = (found.manifest.purged, found.manifest.begun);
            found.manifest = Manifest {
                purged,
                begun,
                ..self.manifest().clone()
            };
        }
        self.store.summary = *found;
    }

    /// Handles the view that recovers from the stores.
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
            let may_be_needed = restored.is_lossy || self.manifest().predates_loss(view);
            self.clear(view, may_be_needed, out);
        } else if restored.is_lossy {
            // An operator has allowed an outdated store to be used. The next cold start must not
            // need that decision again.
            self.manifest_mut().purged = Epoch(view.epoch.0.saturating_sub(1));
        }
        if restored.behind.contains(me) {
            // The next checkpoint must not make this store look as if it had all its copies.
            self.manifest_mut().begun = view.epoch;
        }
        // Earlier copies of the store become unusable, even if no record changes. Bump the counter,
        // so that they are recognised as old.
        self.manifest_mut().changes += 1;
        self.attach(now, view);
        out.push(Effect::Restore {
            has_disk,
            has_previous: restored.previous.contains(me),
            has_memory: restored.memories.contains(me),
            off_disk: self.manifest().off_disk.clone(),
        });
    }

    /// Stops the checkpoints, because this incarnation has ended.
    pub(super) fn detach(&mut self, planted: Planted) {
        (self.store.has_memory, self.store.is_read, self.waits) = (false, None, None);
        if !self.is_under_way || planted.has(Defect::HungDiskForgotten) {
            self.cancel_timeout();
        }
    }

    /// Excludes a pause of the process from the disk's timeouts.
    pub(super) fn on_pause(&mut self, pause: Millis) {
        self.tried_at = self.tried_at.map(|at| at + pause);
    }

    /// Checks the timeouts: marks the store if its checkpoint has stalled, and marks the disk
    /// failed if none has completed for too long.
    pub(super) fn check_timeouts(&mut self, now: Millis, out: &mut Vec<Effect>) {
        let began = self.requested.1.max(self.tried_at.unwrap_or_default());
        let is_late = self.is_under_way && now - began >= STALLED_AFTER;
        if !std::mem::replace(&mut self.is_stalled, is_late) && is_late {
            out.push(Effect::Stalled);
        }
        if !self.is_failed && self.tried_at.is_some_and(|at| now - at >= FAILED_AFTER) {
            self.is_failed = true;
            // The others now expect one change more than the disk has. Any complete checkpoint
            // provides it.
            self.manifest_mut().changes = self.written.changes + 1;
        }
        // A full disk can still be read. A hung one must not hold up the cluster.
        if self.is_failed
            && self
                .waits
                .is_some_and(|(since, _)| now - since >= FAILED_AFTER)
        {
            self.store.is_read.get_or_insert(false);
        }
    }

    /// Requests the next checkpoint, or the read of the store, if it is due. Returns whether a
    /// checkpoint was requested. `is_wanted`: another member waits for it.
    pub(super) fn request_if_due(
        &mut self,
        now: Millis,
        is_wanted: bool,
        out: &mut Vec<Effect>,
    ) -> bool {
        let (number, at) = self.requested;
        if self.waits.is_some_and(|(_, last)| number >= last) {
            if !std::mem::replace(&mut self.has_requested_read, true) {
                out.push(Effect::Read);
            }
            return false;
        }
        let is_expedited = (self.is_expedited || is_wanted) && !self.has_failed;
        if !self.is_attached()
            || self.is_under_way
            || !is_expedited && now - at < CHECKPOINT_INTERVAL
        {
            return false;
        }
        (self.requested, self.is_under_way, self.is_expedited) = ((number + 1, now), true, false);
        self.tried_at.get_or_insert(now);
        out.push(Effect::Checkpoint(Box::new(Checkpoint {
            number: number + 1,
            incarnation: self.incarnation,
            released: self.released,
            manifest: self.manifest().clone(),
        })));
        true
    }

    /// Records that the last checkpoint is durable, and returns its number.
    pub(super) fn on_written(&mut self, manifest: Manifest, has_records: bool) -> u64 {
        let found = &mut self.store.summary;
        (found.has_records, found.has_failed_checkpoint) =
            (found.has_records || has_records, false);
        found.manifest.changes = found.manifest.changes.max(manifest.changes);
        self.written = manifest;
        self.complete_at = self.complete_at.max(self.requested.1);
        self.cancel_timeout();
        (self.is_under_way, self.has_failed) = (false, false);
        self.complete = self.requested.0;
        self.complete
    }

    pub(super) fn on_not_written(&mut self) {
        (self.is_under_way, self.has_failed) = (false, true);
        // The disk has answered, and gets no chance to catch up until this node is a member again.
        if !self.is_attached() {
            self.cancel_timeout();
        }
    }

    /// Records that a probe of the disk begins.
    pub(super) fn on_probe(&mut self, now: Millis) {
        self.tried_at.get_or_insert(now);
    }

    /// Records that the disk has passed a probe. That counts only in place of checkpoints.
    pub(super) fn on_good_probe(&mut self) {
        if !self.is_attached() && !self.is_under_way {
            self.cancel_timeout();
        }
    }

    /// Makes the next checkpoint start as soon as possible, and returns its number.
    pub(super) fn expedite(&mut self) -> u64 {
        self.is_expedited = true;
        self.requested.0 + 1
    }

    /// Lets the disk remove the records that were dropped before that checkpoint began.
    pub(super) fn release(&mut self, checkpoint: u64) {
        self.released = checkpoint;
    }

    /// Whether that checkpoint or a later one is durable.
    pub(super) fn has_written(&self, checkpoint: u64) -> bool {
        self.complete >= checkpoint
    }

    pub(super) fn store(&self) -> &StoreInfo {
        &self.store
    }

    /// The manifest for the next checkpoint.
    pub(super) fn manifest(&self) -> &Manifest {
        self.store.manifest()
    }

    pub(super) fn manifest_mut(&mut self) -> &mut Manifest {
        &mut self.store.summary.manifest
    }

    /// The durable manifest.
    pub(super) fn written(&self) -> &Manifest {
        &self.written
    }

    /// Whether the store mirrors the memory of this incarnation.
    pub(super) fn is_attached(&self) -> bool {
        self.store.has_memory
    }

    pub(super) fn is_failed(&self) -> bool {
        self.is_failed
    }

    pub(super) fn progress(&self, now: Millis) -> DiskProgress {
        let is_mine = |entry: &MemberEntry| {
            entry.store == Some(self.store.id) && entry.incarnation.incarnation == self.incarnation
        };
        // Until its first checkpoint, the disk has nothing of this incarnation. If the others
        // expected any changes, they would count the store as lost.
        let is_expected = self.is_failed || self.written.entries.iter().any(is_mine);
        DiskProgress {
            behind: now - self.complete_at,
            changes: if is_expected { self.written.changes } else { 0 },
            manifest_epoch: self.written.epoch,
            base: self.written.base,
            purged: self.written.purged,
            gc_epoch: self.written.gc_epoch,
            is_failed: self.is_failed,
            ..DiskProgress::default()
        }
    }

    /// Sets the incarnation whose memory the checkpoints write.
    pub(super) fn set_incarnation(&mut self, me: &NodeId) {
        self.incarnation = me.incarnation;
    }

    fn cancel_timeout(&mut self) {
        (self.tried_at, self.is_failed) = (None, false);
    }

    fn clear(&mut self, view: &View, may_be_needed: bool, out: &mut Vec<Effect>) {
        let (found, manifest) = (&self.store.summary, self.manifest().emptied_in(view));
        out.push(Effect::Clear {
            manifest: Box::new(manifest.clone()),
            sets_aside: may_be_needed && (found.has_records || found.previous.is_some()),
        });
        let replaced = found.has_records.then_some(found.manifest.purged);
        let previous = found.previous.into_iter().chain(replaced).min();
        self.store.summary = StoreSummary {
            manifest,
            previous: previous.filter(|_| !may_be_needed),
            ..StoreSummary::default()
        };
    }

    fn attach(&mut self, now: Millis, view: &View) {
        self.store.last_write = None;
        if !std::mem::replace(&mut self.store.has_memory, true) {
            self.complete_at = now;
        }
        self.manifest_mut().enter(view);
        (self.is_expedited, self.waits) = (true, None);
    }
}
