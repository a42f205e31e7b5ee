//! The engine's interface for checkpoints, durable replies and restores, used by the driver of a
//! node with a disk.

use super::Engine;
use crate::engine::effect::Effects;
use crate::engine::messages::{KeyVersion, Msg};
use crate::engine::request::Request;
use crate::engine::slots::{CheckpointEnd, CompactionShare, RecordSink, RecoveredRecords};
use crate::types::{ActorKind, Epoch, Key, NodeId, NodeName};
use crate::view::View;

impl Engine {
    /// Makes this shard track its dirty records.
    #[must_use]
    pub fn with_disk(mut self) -> Self {
        self.slots.track_dirty();
        self
    }

    /// Whether the checkpoint with this number is in progress. A restore cancels it.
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

    /// Copies the next records of the checkpoint. Returns the result once the checkpoint is
    /// finished.
    pub(crate) fn copy_next(&mut self, to: &mut impl RecordSink) -> Option<CheckpointEnd> {
        let is_awaited = self.durable.waiters.is_awaited()
            || self.cx.barrier.resident.awaits_checkpoint() && !self.done_sent();
        let end = self.slots.copy_next(to)?;
        Some(CheckpointEnd { is_awaited, ..end })
    }

    /// Answers those who have waited for a checkpoint, which is durable now.
    pub(crate) fn written(&mut self, leased: bool, number: u64, out: &mut dyn Effects) {
        let waiters = self.durable.waiters.written(number, self.cx.planted);
        for (owner, version) in waiters.syncs {
            if owner != *self.cx.layout.me() {
                out.send(&owner, Msg::Synced(version));
                continue;
            }
            let before = self.synced(&owner, &version, out);
            let key = self.touch(&version.key, out);
            if let Some(owner) = self.owner(key, version.gen_).filter(|_| leased) {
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

    /// Records that the disk of `from` has a version. Returns the one that it had reported before.
    pub(super) fn synced(
        &mut self,
        from: &NodeId,
        version: &KeyVersion,
        out: &mut dyn Effects,
    ) -> Option<u64> {
        self.durable
            .synced(&self.cx, from, version, &mut self.pending_requests, out)
    }

    /// Records the members whose disks are marked failed.
    pub(crate) fn set_failed_disks(&mut self, nodes: Vec<NodeName>) {
        if nodes.contains(&self.cx.layout.me().name) {
            self.slots.set_cache(RecoveredRecords::default());
        }
        self.durable.set_failed(nodes);
    }

    /// Refuses a durable request that an [`Effect::Run`](super::super::Effect::Run) is about to
    /// pass to its actor, if one of its disks is marked failed. Returns whether it did.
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
