//! Decides when replies are fsynced that their owners have not held for the disks: see `since.rs`.
//! An import and `wait_safe` use this rule too.
//!
//! Rule: **Durable replies** (durability).
//!
//! Such a reply arrives when the owner and the keepers have the change in memory. A sync round that
//! begins then makes the change durable on their disks. The round asks all members, because the
//! client's node need not know where the actor is, and the actor may move. One disk would not be
//! enough: its machine may be the one that never comes back.
//!
//! If the view has changed since the call, a keeper may be gone, so the round waits for the
//! barrier. If the cluster has meanwhile recovered from its disks or continued after a loss, the
//! change itself may be gone.
//!
//! [`DurableWait`] owns the one wait in progress. It begins a sync round, and expedites the next
//! checkpoint.

use super::checkpoint::Checkpoints;
use super::interface::Effect;
use super::sync_rounds::SyncRounds;
use crate::defect::{Defect, Planted};
use crate::types::Epoch;
use crate::view::View;

/// The batch of replies that waits for fsync.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct DurableWait {
    /// The epoch in which the calls of the batch began. None if no reply waits.
    since: Option<Epoch>,
    /// The sync round and the local checkpoint that the batch waits for.
    awaited: Option<(u64, u64)>,
}

impl DurableWait {
    pub(super) fn begin(&mut self, since: Epoch) {
        (self.since, self.awaited) = (Some(since), None);
    }

    /// Forgets the sync round, which a new view voids.
    pub(super) fn install(&mut self) {
        self.awaited = None;
    }

    /// Fails the wait. The replies may or may not be durable.
    pub(super) fn fail(&mut self, out: &mut Vec<Effect>) {
        out.extend(self.since.take().map(|_| Effect::Durable(false)));
    }

    pub(super) fn drive(
        &mut self,
        view: &View,
        is_synced: bool,
        checkpoints: Option<&mut Checkpoints>,
        rounds: &mut SyncRounds,
        planted: Planted,
        out: &mut Vec<Effect>,
    ) {
        let Some(since) = self.since else { return };
        let restored = view.restored().map(|restored| restored.epoch);
        let is_unbroken =
            !view.waits() && view.lost_at().max(restored.unwrap_or_default()) <= since;
        let all_work = view.has_stores() && rounds.failed() == 0;
        let checkpoints =
            checkpoints.filter(|checkpoints| checkpoints.is_attached() && !checkpoints.is_failed());
        let Some(checkpoints) = checkpoints.filter(|_| is_unbroken && all_work) else {
            return self.fail(out);
        };
        if self.awaited.is_none() && (since == view.epoch || is_synced) {
            self.awaited = Some((rounds.ask(true), checkpoints.expedite()));
        }
        let is_written = |(round, checkpoint)| {
            checkpoints.has_written(checkpoint)
                && (rounds.is_answered(round) || planted.has(Defect::DurableOnOne))
        };
        if self.awaited.is_some_and(is_written) {
            *self = Self::default();
            out.push(Effect::Durable(true));
        }
    }
}
