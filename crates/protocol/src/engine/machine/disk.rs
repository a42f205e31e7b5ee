//! The engine's interface for checkpoints, durable replies and restores, used by the driver of a
//! node with a disk.

use super::Engine;
use crate::defect::Defect;
use crate::engine::effect::Effects;
use crate::engine::messages::{KeyVersion, Msg};
use crate::engine::replication::disk_need;
use crate::engine::replication::durable::OutputWait;
use crate::engine::replication::owner::Owner;
use crate::engine::request::Request;
use crate::engine::slots::{
    CheckpointEnd, CompactionShare, DiskNeed, RecordSink, RecoveredRecords,
};
use crate::types::{ActorKind, DurabilityMode, Epoch, Key, NodeId, NodeName, TypeModes};
use crate::view::View;

impl Engine {
    /// Makes this shard track its dirty records.
    #[must_use]
    pub fn with_disk(mut self) -> Self {
        self.slots.track_dirty();
        self
    }

    /// Whether this is the last checkpoint that has begun. A restore cancels it.
    pub fn is_checkpointing(&self, number: u64) -> bool {
        self.slots.is_checkpointing(number)
    }

    /// Begins a checkpoint. `numbers` holds its own number, and the number of the last checkpoint
    /// whose dropped records may be removed.
    pub(crate) fn begin_checkpoint(
        &mut self,
        numbers: (u64, u64),
        walk: Option<CompactionShare>,
        off_disk: &[ActorKind],
    ) {
        let patched_from = self.patches.logged_from();
        self.slots.allow_patches(patched_from, self.cx.planted);
        self.slots.begin_checkpoint(numbers, walk, off_disk);
        self.durable.waiters.begin(numbers.0);
        self.cx.barrier.resident.begin_checkpoint(numbers.0);
    }

    /// Begins a commit that extends the checkpoint with this number.
    pub(crate) fn begin_commit(&mut self, number: u64) {
        self.slots.begin_commit(self.cx.planted);
        self.durable.waiters.begin(number);
    }

    /// Copies the next records of the checkpoint. Returns the result once the checkpoint is
    /// finished.
    pub(crate) fn copy_next(&mut self, to: &mut impl RecordSink) -> Option<CheckpointEnd> {
        let is_awaited = self.durable.waiters.is_awaited()
            || self.cx.barrier.resident.awaits_checkpoint() && !self.done_sent();
        let end = self.slots.copy_next(to)?;
        let is_awaited = is_awaited || end.is_awaited;
        Some(CheckpointEnd { is_awaited, ..end })
    }

    /// Answers those who have waited for a checkpoint, which is durable now.
    pub(crate) fn written(&mut self, leased: bool, number: u64, out: &mut dyn Effects) {
        self.slots.written(number);
        let waiters = self.durable.waiters.written(number, self.cx.planted);
        for (from, version) in waiters.syncs {
            if from != *self.cx.layout.me() {
                out.send(&from, Msg::Synced(version));
                continue;
            }
            let key = self.touch(&version.key, out);
            if let Some(mut owner) = self.owner(key, version.gen_)
                && let Some(before) = owner.synced(&from, DiskNeed::Version, version.ver, out)
                && leased
            {
                owner.delegate_durable(before, version.ver, out);
            }
        }
        for (owner, mut delegated) in waiters.delegated {
            // The version is on this disk now, so the reply must not wait again.
            delegated.is_durable = false;
            self.pass_reply_on(&owner, delegated, out);
        }
        if !self.cx.barrier.is_done_sent() {
            self.cx
                .barrier
                .resident
                .written(number, &self.cx.layout, out);
            self.try_complete(out);
        }
        self.follow_up(out);
    }

    /// Handles the request of an owner for the disk of this node.
    pub(super) fn sync(
        &mut self,
        owner: &NodeId,
        need: DiskNeed,
        version: KeyVersion,
        out: &mut dyn Effects,
    ) {
        let rec = self.kept_record(&version.key);
        let is_kept = rec.is_some_and(|rec| rec.has(version.gen_, version.ver));
        if !is_kept && !self.cx.planted.has(Defect::SyncedUnkept) {
            return;
        }
        if need == DiskNeed::Value && self.slots.has_value_on_disk(&version.key) {
            return out.send(owner, Msg::HasValue(version));
        }
        self.durable.waiters.add_sync(owner.clone(), version, out);
    }

    /// Records that the disk of `from` has the value of this version.
    pub(super) fn has_value(&mut self, from: &NodeId, version: &KeyVersion, out: &mut dyn Effects) {
        let key = self.touch(&version.key, out);
        if let Some(mut owner) = self.owner(key, version.gen_) {
            owner.synced(from, DiskNeed::Value, version.ver, out);
        }
    }

    /// Lets the reports of the disks count, since every working disk has recorded that view.
    pub(crate) fn recorded(&mut self, epoch: Epoch, out: &mut dyn Effects) {
        if epoch == self.epoch() {
            self.durable.set_recorded();
            self.for_unsynced(out, |owner, out| owner.release_synced(out));
            self.follow_up(out);
        }
    }

    /// Repeats the requests to the disks that are `age` ticks old, and ends the hopeless waits.
    pub(super) fn resend_syncs(&mut self, age: u64, out: &mut dyn Effects) {
        let is_crowded = self
            .pending_requests
            .is_crowded_by(self.durable.replies().count());
        self.for_unsynced(out, |owner, out| owner.revisit_disks(age, is_crowded, out));
    }

    /// The state of an output of this version that is no reply. This asks the disks if they lack
    /// something. None if this node does not own the actor in that generation.
    pub(crate) fn await_output(
        &mut self,
        (key, gen_): (&Key, Epoch),
        ver: u64,
        mode: DurabilityMode,
        out: &mut dyn Effects,
    ) -> Option<OutputWait> {
        let mut wait = OutputWait::Done;
        if let Some(need) = disk_need::of_output(&self.cx, key, mode) {
            let swept = self.touch(key, out);
            wait = self.owner(swept, gen_)?.await_disks(need, ver, out);
            self.follow_up(out);
        }
        let is_backed_up =
            self.backed_up(key, gen_)? >= ver || self.cx.planted.has(Defect::CastBeforeBackup);
        Some(match wait {
            OutputWait::Done if !is_backed_up => OutputWait::Pending,
            wait => wait,
        })
    }

    /// Sets the modes of the actor types.
    #[must_use]
    pub(crate) fn with_type_modes(mut self, type_modes: TypeModes) -> Self {
        self.cx.type_modes = type_modes;
        self
    }

    /// Visits the keys that wait for their disks.
    fn for_unsynced(
        &mut self,
        out: &mut dyn Effects,
        mut visit: impl FnMut(&mut Owner<'_>, &mut dyn Effects),
    ) {
        for (key, gen_) in self.durable.keys() {
            let key = self.touch(&key, out);
            if let Some(mut owner) = self.owner(key, gen_) {
                visit(&mut owner, out);
            }
        }
    }

    /// Records the members whose disks are marked failed.
    pub(crate) fn set_failed_disks(&mut self, nodes: Vec<NodeName>) {
        if nodes.contains(&self.cx.layout.me().name) {
            self.slots.set_cache(RecoveredRecords::default());
        }
        self.durable.set_failed(nodes);
    }

    /// Refuses a request that an [`Effect::Run`](super::super::Effect::Run) is about to pass to its
    /// actor, if it needs a disk that is marked failed. Returns whether it did.
    #[inline]
    pub(crate) fn refuse_durable(
        &mut self,
        (key, gen_): (&Key, Epoch),
        request: &Request,
        out: &mut dyn Effects,
    ) -> bool {
        if !self.durable.has_failed_disks() {
            return false;
        }
        let key = self.touch(key, out);
        let owner = self.owner(key, gen_);
        let is_refused = owner.is_some_and(|mut it| it.refuse_durable(request, out));
        self.follow_up(out);
        is_refused
    }

    /// Records that no disk can restore a copy from before this epoch.
    pub(crate) fn record_purged(&mut self, epoch: Epoch) {
        self.purged = epoch;
        self.slots.record_purged(epoch);
    }

    /// Installs a view that resumes from the disks, with the records recovered from this node's
    /// disk.
    pub(crate) fn restore(
        &mut self,
        leased: bool,
        view: View,
        recovered: RecoveredRecords,
        out: &mut dyn Effects,
    ) {
        self.install(leased, view, Some(recovered), out);
        self.follow_up(out);
    }
}
