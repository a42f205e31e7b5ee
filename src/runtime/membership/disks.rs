//! The driver's part when disks decide the membership: a node with a failed disk steps out, and one
//! with another choice of a disk does not join.

use super::{MembersActor, MembersState, ended};
use crate::error::{Stopped, names};
use crate::protocol::membership::{DiskMismatch, Input};
use crate::runtime::report::cluster_log::Departure;

impl MembersActor {
    /// Tells the state machine whether the others could take over, if this node's disk has failed.
    pub(super) fn report_capacity(&self, s: &mut MembersState) {
        if !self.shared.disk.failed().contains(&self.shared.name) {
            return;
        }
        let view = s.machine.view();
        let stopped = s.missing.report().stopped.iter();
        let capacity = Input::Capacity {
            epoch: view.epoch,
            has_capacity: !view.ids().any(|id| s.lack_capacity.contains(id)),
            stepped_out: stopped.filter(|node| node.has_stepped_out).count(),
        };
        self.step(s, capacity);
    }

    /// Records that the leavers with failed disks are stepping out. They send no farewell.
    pub(super) fn record_step_outs(&self, s: &mut MembersState) {
        let disks = s.machine.disk_progress(self.shared.lease.now());
        for id in s.machine.view().leaving.clone() {
            if disks
                .iter()
                .any(|disk| disk.node == id.name && disk.is_failed)
            {
                ended(s, &id, Departure::SteppedOut);
            }
        }
    }

    /// Ends this node, which has not joined.
    pub(super) fn refuse_to_start(&self, mismatch: &DiskMismatch) {
        let (cause, remedy) = match mismatch {
            DiskMismatch::OthersLackDisks(nodes) => (
                format!("it has a disk, but there is none on {}", names(nodes)),
                "first restart those nodes with a disk",
            ),
            DiskMismatch::OthersHaveDisks(nodes) => (
                format!("it has no disk, but there is one on {}", names(nodes)),
                "start it with a disk (NodeBuilder::disk; in the binary, without --no-disk)",
            ),
        };
        self.shared.lifecycle.fail(Stopped::DiskMismatch(format!(
            "{cause}, so no write would be durable; nothing was changed; {remedy}, or start it with --write-behind (NodeBuilder::write_behind) to accept that"
        )));
    }
}
