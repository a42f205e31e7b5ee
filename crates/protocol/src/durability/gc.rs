//! Garbage collection (GC): decides when a disk may remove a record that its node has dropped, and
//! when the shards may drop tombstones.
//!
//! ```text
//!   barrier complete ─▶ checkpoint ─▶ sync round ─▶ base: all copies of the view are durable
//!   base ─▶ this disk removes the records that have moved away: it is purged
//!   all disks are purged ─▶ new GC epoch ─▶ durable on this disk ─▶ the shards may drop tombstones
//! ```
//!
//! Rule: **Garbage collection** (durability).
//!
//! - *A disk forgets last.* A node drops a record when other nodes have it in memory, and their
//!   disks may lag. So its own disk keeps the record until a sync round that began after the drop
//!   is answered.
//! - *A deleted actor does not come back.* A tombstone is dropped only when each disk has recorded
//!   a GC epoch after the tombstone. A store that was not purged since may have an older copy, and
//!   `recovery_plan.rs` does not restore from it.
//! - *The GC epoch does not advance during an outage*, so that the missing stores are usable when
//!   they come back.
//! - *A newcomer is admitted only after the view has become the base.* Until then its store may
//!   have the only durable copy. Also, with one newcomer since the base, each key keeps a member
//!   that has it on disk, which an outage relies on.
//! - *Nobody waits for a failed disk*, unless there are more such disks than backups.
//!   Then the other disks do not have everything, and all disks keep what they have.
//!
//! [`Gc`] owns the GC progress of the installed view. It advances the epochs of the manifest,
//! and begins sync rounds.

use super::checkpoint::Checkpoints;
use super::interface::Effect;
use super::sync_rounds::SyncRounds;
use crate::defect::{Defect, Planted};
use crate::view::View;

/// The GC progress of the installed view.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Gc {
    /// Whether the barrier is complete.
    is_synced: bool,
    /// The first checkpoint after the barrier. None on a node without a store.
    first_checkpoint: Option<u64>,
    /// The sync round in progress, and the checkpoint after which it began.
    round: Option<(u64, u64)>,
    has_notified_shards: bool,
}

impl Gc {
    pub(super) fn on_synced(&mut self, checkpoints: Option<&mut Checkpoints>) {
        if !std::mem::replace(&mut self.is_synced, true) {
            self.first_checkpoint = checkpoints.map(Checkpoints::expedite);
        }
    }

    pub(super) fn is_synced(&self) -> bool {
        self.is_synced
    }

    /// Begins a sync round after a checkpoint, if the view is not the base yet, or the disk has
    /// records to remove.
    pub(super) fn on_written(
        &mut self,
        checkpoint: u64,
        holds: bool,
        checkpoints: &Checkpoints,
        rounds: &mut SyncRounds,
    ) {
        let follows_barrier = self
            .first_checkpoint
            .is_some_and(|first| checkpoint >= first);
        let lacks_base = checkpoints.manifest().base < checkpoints.manifest().epoch;
        if follows_barrier && self.round.is_none() && (lacks_base || holds) {
            self.round = Some((rounds.ask(lacks_base), checkpoint));
        }
    }

    /// Takes each GC step whose condition holds.
    pub(super) fn drive(
        &mut self,
        view: &View,
        checkpoints: &mut Checkpoints,
        rounds: &SyncRounds,
        planted: Planted,
        out: &mut Vec<Effect>,
    ) {
        if planted.has(Defect::RemovedAtOnce) {
            checkpoints.release(u64::MAX);
        }
        let failed = rounds.failed() + usize::from(checkpoints.is_failed());
        if !self.is_synced || failed as u64 > view.cluster_config.backups {
            return;
        }
        let is_answered = |(round, _): &mut (u64, u64)| {
            rounds.is_answered(*round) || planted.has(Defect::BaseWithoutSyncRound)
        };
        if let Some((_, checkpoint)) = self.round.take_if(is_answered) {
            checkpoints.release(checkpoint);
            if checkpoints.manifest().base < view.epoch {
                checkpoints.manifest_mut().advance_base();
                checkpoints.manifest_mut().purged = view.epoch;
                checkpoints.expedite();
            }
        }
        // A sole member may be lost with its store. Then the stores of the earlier members must
        // still be usable.
        let mut working = rounds.disks().filter(|it| !it.is_failed).peekable();
        let has_peers = view.members.len() > 1;
        let misses_nobody = view.outages().is_empty() || planted.has(Defect::GcDuringOutage);
        let is_purged = if checkpoints.is_failed() {
            working.peek().is_some() && working.all(|it| it.gc_epoch == view.epoch)
        } else {
            let are_purged = working.all(|it| it.purged == view.epoch);
            if has_peers && misses_nobody && are_purged && checkpoints.written().base == view.epoch
            {
                checkpoints.manifest_mut().gc_epoch = view.epoch;
            }
            checkpoints.written().gc_epoch == view.epoch
        };
        if is_purged && !std::mem::replace(&mut self.has_notified_shards, true) {
            out.push(Effect::Purged(view.epoch));
        }
    }
}
