//! Durability: the persistence of one node's memory. These rules decide when a checkpoint is
//! written, and what a disk may garbage-collect.
//!
//! ```text
//!   shards ── dirty records ──▶ checkpoint ──▶ the node's store: records, and a manifest
//!                                   ▲
//!   these rules ── request it ──────┘◀── progress, in each ping ──▶ the rules of the other members
//! ```
//!
//! An output waits for the next commit or checkpoint: see `engine/replication/disk_need.rs`.
//! When too few copies are left in memory, the members recover from their stores:
//! `membership/recovery/cold_start.rs` decides when, from the recovery plan ([`RecoveryPlan`]).
//!
//! [`Durability`] owns the rules, and calls them in order. It is driven by the membership, or by
//! the driver of a solo node.
//!
//! | question | file |
//! | --- | --- |
//! | What does the manifest of a store contain? | `manifest.rs` |
//! | When is a checkpoint written, and when is a disk marked failed? | `checkpoint.rs` |
//! | When may a shard have its records written between two checkpoints? | `commits.rs` |
//! | How does a node learn that the other disks have caught up? | `sync_rounds.rs` |
//! | When may a disk drop a record, and a shard a tombstone? | `gc.rs` |
//! | When may a compaction delete the old files? | `compaction.rs` |
//! | When is a value file cleaned or deleted? | `value_files.rs` |
//! | When has an erasure rewritten a store? | `rewrite.rs` |
//! | When do the disks of an actor suffice for a durable call? | `since.rs` |
//! | When is any other reply durable? | `durable_replies.rs` |
//! | When does a stop become a full shutdown? | `full_shutdown.rs` |
//! | When are the last casts drained? | `drain.rs` |
//! | Which stores are restored, who is missing, and is data lost? | `recovery_plan.rs` |
//! | Which epoch does a cold start get? | `start_epoch.rs` |
//! | What does a ping report about a disk? | `progress.rs` |
//! | Which inputs and effects does the driver see? | `interface.rs` |

mod checkpoint;
mod commits;
mod compaction;
mod drain;
mod durable_replies;
mod full_shutdown;
mod gc;
mod interface;
mod manifest;
mod progress;
mod recovery_plan;
mod rewrite;
mod since;
mod start_epoch;
mod sync_rounds;
#[cfg(test)]
mod tests;
mod value_files;

use super::defect::{Defect, Planted};
use super::outage::ReportedLoss;
use super::types::{Epoch, Millis, NodeId};
use super::view::View;
use checkpoint::Checkpoints;
use durable_replies::DurableWait;
use full_shutdown::FullShutdown;
use gc::Gc;
use sync_rounds::SyncRounds;

pub use checkpoint::FAILED_AFTER;
pub use commits::CommitGate;
pub use compaction::Compaction;
pub use drain::{CHAIN_MAX, DrainPhases, DrainStep};
pub use interface::{Checkpoint, CheckpointResult, DiskStatus, Effect, Input, ShutdownMode};
pub use manifest::{Manifest, MemberEntry, StoreInfo, StoreLastWrite, StoreSummary};
pub use progress::DiskProgress;
pub use recovery_plan::{Absence, RecoveryPlan};
pub use rewrite::Rewrite;
pub use start_epoch::StartEpoch;
pub use value_files::ValueGc;

/// The tick interval: the longest time between two calls of [`Durability::drive`] on a node with a
/// store.
pub const TICK: Millis = Millis(200);

/// One node's durability state: that of its own disk, and what it has heard of the other members'
/// disks.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Durability {
    /// None if this node has no store.
    checkpoints: Option<Checkpoints>,
    rounds: SyncRounds,
    gc: Gc,
    durable: DurableWait,
    shutdown: FullShutdown,
    /// Whether the last installed view waits for stores.
    waited: bool,
    /// The epoch of the view that recovered from the stores, until all disks have recorded it.
    unrecorded_restore: Option<Epoch>,
    /// Whether the shards still wait for [`Effect::Recorded`] in the installed view.
    is_unrecorded: bool,
    planted: Planted,
}

impl Durability {
    /// The state of a node that is in no cluster yet.
    pub fn new(store: Option<StoreInfo>, planted: Planted) -> Self {
        Self {
            checkpoints: store.map(Checkpoints::new),
            rounds: SyncRounds::default(),
            gc: Gc::default(),
            durable: DurableWait::default(),
            shutdown: FullShutdown::default(),
            waited: false,
            unrecorded_restore: None,
            is_unrecorded: false,
            planted,
        }
    }

    /// Handles a view that the node `me` has installed. The effects must reach the shards before
    /// the view does.
    pub fn install(&mut self, now: Millis, me: &NodeId, view: &View, out: &mut Vec<Effect>) {
        let waited = std::mem::replace(&mut self.waited, view.waits());
        let restored = view.restored().filter(|_| waited && !view.waits());
        self.rounds.install(me, view);
        self.gc = Gc::default();
        self.durable.install();
        self.is_unrecorded = view.has_stores() && !view.waits();
        if let Some(restored) = restored {
            self.unrecorded_restore =
                (!self.planted.has(Defect::AnswersFirst)).then_some(restored.epoch);
        }
        let Some(checkpoints) = &mut self.checkpoints else {
            return;
        };
        checkpoints.set_incarnation(me);
        match restored {
            _ if view.waits() && !waited => checkpoints.wait(now),
            _ if view.waits() => {}
            Some(restored) => checkpoints.restore(now, me, view, restored, out),
            None => checkpoints.enter(now, view, self.planted, out),
        }
    }

    /// Records that the barrier of the installed view is complete: all copies are in place, in
    /// memory.
    pub fn on_synced(&mut self) {
        self.gc.on_synced(self.checkpoints.as_mut());
    }

    /// Records that this process was paused for that long.
    pub fn on_pause(&mut self, pause: Millis) {
        self.checkpoints
            .iter_mut()
            .for_each(|checkpoints| checkpoints.on_pause(pause));
    }

    /// Records that a probe of this node's disk begins.
    pub(crate) fn on_probe(&mut self, now: Millis) {
        if let Some(checkpoints) = &mut self.checkpoints {
            checkpoints.on_probe(now);
        }
    }

    /// Records that this node's disk has passed a probe.
    pub(crate) fn on_good_probe(&mut self) {
        if let Some(checkpoints) = &mut self.checkpoints {
            checkpoints.on_good_probe();
        }
    }

    /// Handles the progress that a member has sent in a ping of the installed view.
    pub fn hear(&mut self, now: Millis, from: &NodeId, progress: DiskProgress) {
        if self.rounds.hear(now, from, progress)
            && let Some(checkpoints) = &mut self.checkpoints
        {
            checkpoints.manifest_mut().hear(from, &progress);
        }
    }

    /// Records these possible losses in later manifests, if this incarnation is writing
    /// checkpoints.
    pub fn record_losses(&mut self, losses: &[ReportedLoss]) {
        if let Some(checkpoints) = self.checkpoints.as_mut().filter(|it| it.is_attached()) {
            losses.clone_into(&mut checkpoints.manifest_mut().losses);
        }
    }

    /// Handles an input from the driver.
    pub fn handle(&mut self, now: Millis, input: Input) {
        match (input, &mut self.checkpoints) {
            (Input::Read(found), Some(checkpoints)) => checkpoints.on_read(found),
            (Input::Written(written), Some(checkpoints)) => {
                let checkpoint = checkpoints.on_written(written.manifest, written.has_records);
                self.rounds.on_written();
                self.gc.on_written(
                    checkpoint,
                    written.holds_removals,
                    checkpoints,
                    &mut self.rounds,
                );
            }
            (Input::NotWritten, Some(checkpoints)) => checkpoints.on_not_written(),
            (Input::Expedite, Some(checkpoints)) => _ = checkpoints.expedite(),
            (Input::Read(_) | Input::Written(_) | Input::NotWritten | Input::Expedite, None) => {}
            (Input::Durable { since }, _) => self.durable.begin(since),
            (Input::Stopping, _) => self.shutdown.begin(now),
            (Input::Drained, _) => self.shutdown.on_drained(),
            (Input::FullShutdown, _) => self.shutdown.order(),
        }
    }

    /// Runs the rules that wait for a condition. Returns the members that must get this node's
    /// progress at once.
    pub fn drive(&mut self, now: Millis, view: &View, out: &mut Vec<Effect>) -> Vec<NodeId> {
        let (rounds, planted) = (&mut self.rounds, self.planted);
        if let Some(checkpoints) = &mut self.checkpoints {
            checkpoints.check_timeouts(now, out);
            self.gc.drive(view, checkpoints, rounds, planted, out);
        }
        let is_synced = self.gc.is_synced();
        self.durable.drive(
            view,
            is_synced,
            self.checkpoints.as_mut(),
            rounds,
            planted,
            out,
        );
        if let Some(checkpoints) = &mut self.checkpoints
            && checkpoints.request_if_due(now, rounds.is_urgent(), out)
        {
            rounds.on_requested();
        }
        let is_failed = self
            .checkpoints
            .as_ref()
            .is_some_and(Checkpoints::is_failed);
        self.shutdown
            .drive(now, view, is_failed, rounds, planted, out);
        if self
            .unrecorded_restore
            .is_some_and(|epoch| self.all(now, |it| it.manifest_epoch >= epoch))
        {
            self.unrecorded_restore = None;
        }
        if self.is_unrecorded
            && (self.all(now, |disk| disk.manifest_epoch == view.epoch)
                || planted.has(Defect::DurableBeforeRecorded))
        {
            self.is_unrecorded = false;
            out.push(Effect::Recorded(view.epoch));
        }
        let own = self.own_progress(now);
        self.rounds.take_unnotified(own)
    }

    /// The progress to put into a ping to that member. None if no member has a store.
    pub fn progress_for(&mut self, now: Millis, to: &NodeId) -> Option<DiskProgress> {
        let own = self.is_on().then(|| self.own_progress(now))?;
        Some(self.rounds.progress_for(to, own))
    }

    /// Expedites a checkpoint that covers everything now in memory. Returns its number, or None if
    /// the disk takes no checkpoints.
    pub fn flush(&mut self) -> Option<u64> {
        let checkpoints = self.checkpoints.as_mut().filter(|_| !self.waited)?;
        (checkpoints.is_attached() && !checkpoints.is_failed()).then(|| checkpoints.expedite())
    }

    /// Whether the checkpoint of that number is durable.
    pub fn has_written(&self, checkpoint: u64) -> bool {
        self.checkpoints
            .as_ref()
            .is_some_and(|checkpoints| checkpoints.has_written(checkpoint))
    }

    /// Returns the state for this node's next incarnation, which keeps the store. The memory is
    /// gone, so nothing is written until the node is a member again.
    #[must_use]
    pub fn next_incarnation(&mut self, out: &mut Vec<Effect>) -> Self {
        self.durable.fail(out);
        let mut checkpoints = self.checkpoints.take();
        checkpoints
            .iter_mut()
            .for_each(|it| it.detach(self.planted));
        Self {
            checkpoints,
            shutdown: self.shutdown.clone(),
            ..Self::new(None, self.planted)
        }
    }

    pub(super) fn plant(&mut self, planted: Planted) {
        self.planted = planted;
    }
}

// Queries for drivers and other rules.
impl Durability {
    /// The summary of this node's store.
    pub fn store(&self) -> Option<&StoreInfo> {
        self.checkpoints.as_ref().map(Checkpoints::store)
    }

    /// Whether the disk of this node is marked failed.
    pub fn is_failed(&self) -> bool {
        self.checkpoints
            .as_ref()
            .is_some_and(Checkpoints::is_failed)
    }

    /// Whether another member has last reported that its disk is marked failed.
    pub fn has_failed(&self, member: &NodeId) -> bool {
        let mut members = self.rounds.members();
        members.any(|(id, heard)| id == member && heard.is_some_and(|(disk, _)| disk.is_failed))
    }

    /// Whether this node must not answer calls yet: the view waits for stores, or the disks have
    /// not yet recorded the recovery from them.
    ///
    /// After the next power loss, the cluster jumps beyond the epochs that the disks have recorded.
    /// No version that a client has seen may have a later epoch than that. If all disks are marked
    /// failed, the cluster answers anyway, and only the clock ensures it.
    pub fn holds_answers(&self) -> bool {
        self.waited || self.unrecorded_restore.is_some()
    }

    /// Whether a full shutdown is under way, so that the view must not change.
    pub fn is_full_shutdown(&self) -> bool {
        self.shutdown.is_ordered()
    }

    /// Whether the disks have all copies of the installed `view`, so that a newcomer may replace
    /// its store. None while that is pending. False if too many disks are marked failed, so that it
    /// never happens.
    pub fn have_all(&self, now: Millis, view: &View) -> Option<bool> {
        let own = self.attached_progress(now);
        let (failed, working): (Vec<&DiskProgress>, _) =
            self.rounds.disks().chain(&own).partition(|it| it.is_failed);
        if failed.len() as u64 > view.cluster_config.backups
            || working.is_empty() && !failed.is_empty()
        {
            return Some(false);
        }
        (self.waited || working.iter().all(|it| it.base == view.epoch)).then_some(true)
    }

    /// The status of each member's disk, including that of the node `me`. Empty if no member has a
    /// store.
    pub fn disk_statuses(&self, now: Millis, me: &NodeId, epoch: Epoch) -> Vec<DiskStatus> {
        let own = (me, self.attached_progress(now).map(|it| (it, now)));
        let all = self.rounds.members().chain([own]);
        let status = |(id, heard): (&NodeId, Option<(DiskProgress, Millis)>)| DiskStatus {
            node: id.name.clone(),
            behind: heard.map(|(progress, at)| progress.behind + (now - at)),
            at: now,
            has_all: heard.is_some_and(|(progress, _)| progress.base == epoch),
            is_failed: heard.is_some_and(|(progress, _)| progress.is_failed),
        };
        let mut disk_statuses: Vec<DiskStatus> = all.map(status).collect();
        disk_statuses.sort_by(|a, b| a.node.cmp(&b.node));
        if self.waited || disk_statuses.iter().all(|it| it.behind.is_none()) {
            disk_statuses.clear();
        }
        disk_statuses
    }

    fn is_on(&self) -> bool {
        self.checkpoints.is_some() || self.rounds.disks().next().is_some()
    }

    /// Whether the condition holds for all disks of the view that are not marked failed.
    fn all(&self, now: Millis, is_far: impl Fn(&DiskProgress) -> bool) -> bool {
        let own = self.checkpoints.as_ref().map(|_| self.own_progress(now));
        let mut all = self.rounds.disks().chain(&own);
        all.all(|it| it.is_failed || is_far(it))
    }

    /// The progress of this node's disk, if this incarnation is writing checkpoints.
    fn attached_progress(&self, now: Millis) -> Option<DiskProgress> {
        let is_attached = self
            .checkpoints
            .as_ref()
            .is_some_and(Checkpoints::is_attached);
        is_attached.then(|| self.own_progress(now))
    }

    fn own_progress(&self, now: Millis) -> DiskProgress {
        let of_disk = self
            .checkpoints
            .as_ref()
            .map(|checkpoints| checkpoints.progress(now));
        DiskProgress {
            is_stopping: self.shutdown.is_stopping(),
            is_full_shutdown: self.shutdown.is_ordered(),
            drain_phase: self.shutdown.drain_phase(),
            ..of_disk.unwrap_or_default()
        }
    }
}
