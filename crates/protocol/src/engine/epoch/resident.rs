//! The resident barrier: the point in a repair at which only offloaded records lack copies. Their
//! repair reads the disks, and can take minutes. So a message on probation gets one attempt at this
//! point: see `attempts.rs`.
//!
//! ```text
//!   only stubs lack copies ──▶ the next checkpoint is durable ──▶ ResidentDone, to all members
//!   each member has sent ResidentDone or Done ──▶ complete
//! ```
//!
//! Rule: **Resident barrier** (views).
//!
//! A crash after this barrier costs no state, provided that the node returns with its store:
//!
//! - *Each acknowledged version has all its copies, or is on the disk of a member.* A stub may have
//!   a later version or dedup window than the log, so the report waits for a checkpoint. A failed
//!   disk writes none. A type that stays off the disks has no stubs. Later writes have all keepers.
//! - *The members wait for that disk.* Authority, surplus records, durable replies and the count of
//!   vanished members still depend on the whole barrier. So if the crash takes the last copy in
//!   memory, the backups no longer cover the vanished members. The next view opens an outage or
//!   waits for the stores. The store is then merged, and not replaced like that of a newcomer.
//! - *No shard reports if too few count as vanished.* After a recovery from the stores, a version
//!   may be on one disk although no member is missing. So from a recovery, a loss or a new cluster
//!   config on, a shard sends only `Done`, until a barrier is complete. A second poison message
//!   therefore waits for the whole repair.
//! - *No shard reports if a member has no disk,* since such a view waits for no store.
//! - *A node that abandons missing stores does not report,* since it may not wait for that disk.
//!
//! The price is availability: keys wait until the crashed node is back. Two attempts that crash two
//! nodes at once lose no stub either. As after the whole barrier, they can lose the last writes.
//! If the first node is gone for good, the store of the second has every state, but an operator may
//! have to run `node forget` for the first. With two backups, the second crash needs no recovery.
//!
//! [`ResidentBarrier`] owns the stage of this shard, and the members that have reported.

use std::collections::BTreeSet;

use super::layout::Layout;
use crate::defect::{Defect, Planted};
use crate::engine::effect::{Effect, Effects};
use crate::engine::messages::Msg;
use crate::types::NodeId;
use crate::view::View;

/// The resident barrier of the installed view.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct ResidentBarrier {
    stage: ResidentStage,
    reported: BTreeSet<NodeId>,
    is_complete: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum ResidentStage {
    /// This shard sends only `Done`.
    #[default]
    Disabled,
    Copying,
    /// The report waits for the checkpoint of this number, or for one to begin.
    Writing(Option<u64>),
    Reported,
}

impl ResidentBarrier {
    /// The barrier of `view`. `was_repaired`: whether the whole barrier of `before` was complete.
    pub(crate) fn next(
        &self,
        before: &View,
        view: &View,
        was_repaired: bool,
        planted: Planted,
    ) -> Self {
        let is_unbroken = (was_repaired || self.stage != ResidentStage::Disabled)
            && view.restored() == before.restored()
            && view.lost_at() == before.lost_at()
            && view.cluster_config == before.cluster_config
            && view.outages().is_empty();
        let may_report =
            view.has_stores() && (is_unbroken || planted.has(Defect::ResidentDoneAfterRecovery));
        Self {
            stage: match may_report {
                true => ResidentStage::Copying,
                false => ResidentStage::Disabled,
            },
            ..Self::default()
        }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Records that only stubs of this shard lack copies.
    pub(crate) fn copied(&mut self, layout: &Layout, planted: Planted, out: &mut dyn Effects) {
        if self.stage != ResidentStage::Copying {
            return;
        }
        if planted.has(Defect::ResidentDoneUnwritten) {
            return self.report(layout, out);
        }
        self.stage = ResidentStage::Writing(None);
        out.push(Effect::WantCheckpoint);
    }

    pub(crate) fn awaits_checkpoint(&self) -> bool {
        matches!(self.stage, ResidentStage::Writing(_))
    }

    /// Records that a checkpoint begins. It takes the place of one that has failed.
    pub(crate) fn begin_checkpoint(&mut self, number: u64) {
        if let ResidentStage::Writing(awaited) = &mut self.stage {
            *awaited = Some(number);
        }
    }

    /// Records that a checkpoint is durable.
    pub(crate) fn written(&mut self, number: u64, layout: &Layout, out: &mut dyn Effects) {
        if self.stage == ResidentStage::Writing(Some(number)) {
            self.report(layout, out);
        }
    }

    /// Records the `ResidentDone` of a member.
    pub(crate) fn hear(&mut self, from: &NodeId) {
        self.reported.insert(from.clone());
    }

    /// Retransmits the report of this shard, if it has made one.
    pub(super) fn resend(&self, layout: &Layout, out: &mut dyn Effects) {
        if self.stage == ResidentStage::Reported {
            layout
                .peers()
                .for_each(|to| out.send(to, Msg::ResidentDone));
        }
    }

    /// Completes the barrier if each member has reported or is `done`. Returns true only once.
    pub(super) fn try_complete(&mut self, layout: &Layout, done: &BTreeSet<NodeId>) -> bool {
        let has_reported = |id| self.reported.contains(id) || done.contains(id);
        let completes = !self.is_complete && layout.view().ids().all(has_reported);
        self.is_complete |= completes;
        completes
    }

    fn report(&mut self, layout: &Layout, out: &mut dyn Effects) {
        self.stage = ResidentStage::Reported;
        self.hear(layout.me());
        self.resend(layout, out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::defect::breaks;
    use crate::engine::tests::*;
    use crate::engine::{BarrierProgress, Input};
    use crate::types::{Epoch, StoreId};
    use crate::view::Restored;

    /// A view without a, whose members have disks.
    fn survivors(epoch: u64) -> View {
        let mut view = view(epoch, &["b@h", "c@h"]);
        for (store, member) in (1..).zip(&mut view.members) {
            member.store = Some(StoreId(store));
        }
        view
    }

    fn checkpoint(shard: &mut Fixture, number: u64) -> Vec<Effect> {
        let mut effects = Vec::new();
        shard.engine.begin_checkpoint((number, 0), None, &[]);
        shard.engine.written(true, number, &mut effects);
        effects
    }

    fn reports(effects: &[Effect]) -> bool {
        sent_to("c@h", effects).contains(&&Msg::ResidentDone)
    }

    #[test]
    fn the_report_waits_for_the_records_in_memory() {
        breaks(Defect::ResidentDoneWithoutAcks, |planted| {
            let mut shard = Fixture::holder_of_stubs(1).0;
            shard.engine.plant(planted);
            shard.put("a@h", 1, 1, "1");
            shard.step(Input::Install(survivors(2)));
            let is_early = reports(&checkpoint(&mut shard, 1));
            shard.held_by("c@h", 1);
            !is_early && reports(&checkpoint(&mut shard, 2))
        });
    }

    #[test]
    fn the_report_waits_for_a_checkpoint_that_begins_later() {
        breaks(Defect::ResidentDoneUnwritten, |planted| {
            let mut shard = Fixture::holder_of_stubs(1).0;
            shard.engine.plant(planted);
            shard.engine.begin_checkpoint((1, 0), None, &[]);
            let mut effects = shard.step(Input::Install(survivors(2)));
            shard.engine.written(true, 1, &mut effects);
            !reports(&effects) && reports(&checkpoint(&mut shard, 2))
        });
    }

    #[test]
    fn the_barrier_needs_a_report_or_a_done_of_each_member_and_gives_no_authority() {
        for msg in [Msg::ResidentDone, done(false, false)] {
            let mut shard = Fixture::holder_of_stubs(1).0;
            shard.step(Input::Install(survivors(2)));
            assert!(!has_progress(
                &checkpoint(&mut shard, 1),
                BarrierProgress::Resident
            ));
            assert!(has_progress(
                &shard.hear("c@h", msg),
                BarrierProgress::Resident
            ));
            assert!(reports(&shard.step(Input::Tick)) && !shard.engine.is_complete());
        }
    }

    #[test]
    fn a_node_that_abandons_stores_does_not_report() {
        for abandons_stores in [false, true] {
            let mut shard = Fixture::holder_of_stubs(1).0;
            shard.engine = shard.engine.with_abandonment(abandons_stores);
            shard.step(Input::Install(survivors(2)));
            assert_eq!(reports(&checkpoint(&mut shard, 1)), !abandons_stores);
        }
    }

    #[test]
    fn a_request_on_probation_is_sent_at_the_resident_barrier() {
        let mut shard = Fixture::holder_of_stubs(1).0;
        shard.ask_with(Some("a@h"), 7, request(1));
        shard.step(Input::Install(survivors(2)));
        checkpoint(&mut shard, 1);
        assert_eq!(shard.step(Input::Synced(Epoch(2))), []);
        shard.hear("c@h", Msg::ResidentDone);
        let effects = shard.step(Input::Synced(Epoch(2)));
        assert!(matches!(
            sent_to("c@h", &effects)[..],
            [Msg::Forward { .. }]
        ));
    }

    #[test]
    fn the_repair_after_a_recovery_has_no_resident_barrier() {
        breaks(Defect::ResidentDoneAfterRecovery, |planted| {
            let mut shard = Fixture::holder_of_stubs(1).0;
            shard.engine.plant(planted);
            let mut view = survivors(2);
            view.recovery.get_or_insert_default().restored = Some(Restored::default());
            shard.step(Input::Install(view));
            !reports(&checkpoint(&mut shard, 1))
        });
    }

    #[test]
    fn nobody_reports_beside_a_diskless_member_or_after_a_recovery_or_a_loss() {
        let changes: [fn(&mut View); 3] = [
            |view| view.members[1].store = None,
            |view| view.recovery.get_or_insert_default().lost_at = Epoch(2),
            |view| view.recovery.get_or_insert_default().restored = Some(Restored::default()),
        ];
        for change in changes {
            let mut shard = Fixture::holder_of_stubs(1).0;
            for epoch in [2, 3] {
                let mut view = survivors(epoch);
                change(&mut view);
                shard.step(Input::Install(view));
                assert!(!reports(&checkpoint(&mut shard, epoch)));
            }
        }
    }
}
