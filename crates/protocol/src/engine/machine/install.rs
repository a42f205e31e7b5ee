//! The view change: the order in which the rules learn of a new view.

use super::Engine;
use crate::defect::Defect;
use crate::engine::effect::Effects;
use crate::engine::epoch::barrier::Barrier;
use crate::engine::epoch::proof::Proof;
use crate::engine::home::key_recovery::KeyRecoveries;
use crate::engine::replication::leave;
use crate::engine::slots::RecoveredRecords;
use crate::types::Key;
use crate::view::View;

impl Engine {
    /// Installs a view of a later epoch, or of another cluster; views in between may be skipped. If
    /// the view resumes from the disks, `recovered` holds the records of this node's disk.
    pub(super) fn install(
        &mut self,
        leased: bool,
        view: View,
        recovered: Option<RecoveredRecords>,
        out: &mut dyn Effects,
    ) {
        let is_purged = self.is_purged();
        let draining = self.moves.clear();
        self.router().resume(&draining, out);
        let before = self.view().clone();
        let Some(mut change) = self.cx.layout.install(view, self.cx.planted) else {
            return;
        };
        let view = self.cx.layout.view();
        let changes_restore = view.latest_restore() != before.latest_restore();
        self.is_restoring = view.is_restoring();
        self.cx.lost.install(&before, view, recovered.is_some());
        self.cx.proof = Proof::of(self.cx.layout.view(), self.cx.planted);
        if recovered.is_some() {
            // Any disk may restore a later state of any key, so no home has authority, and no copy
            // is known to be in place.
            self.cx.layout.forget_lineage();
            (change.is_next, change.growth) = (false, None);
        }
        if !change.is_same_cluster {
            // Epochs of the old cluster mean nothing in the new one.
            self.parked.take();
        }
        let was_complete = self.cx.barrier.is_complete();
        let is_clean = is_purged && self.is_clean(was_complete && change.is_next);
        let resident = &self.cx.barrier.resident;
        let resident = resident.next(&before, self.view(), was_complete, self.cx.planted);
        self.cx.barrier = Barrier::open(is_clean, resident);

        // The answers that members sent in the old view are void.
        self.key_recoveries = KeyRecoveries::default();
        self.scans.forget_answers();
        self.offers.clear();
        self.activations.clear();
        self.pending_requests.forget_refused();
        for (key, replies) in self.durable.install() {
            if self.cx.planted.has(Defect::DurableAcrossViews) {
                for handled in replies {
                    self.pending_requests
                        .send_reply(handled, self.cx.planted, out);
                }
            } else {
                self.slots.requeue(&key, replies, self.cx.tick);
            }
        }
        let continues = change.is_same_cluster && recovered.is_none();
        let reply_cache = &mut self.pending_requests.reply_cache;
        reply_cache.install(self.cx.layout.view(), continues);

        let passivations = self.passivations.count();
        let mut release = |key: &Key, own, out: &mut dyn Effects| {
            leave::release(
                &mut self.pending_requests,
                &mut self.unrouted,
                passivations,
                key,
                own,
                out,
            );
        };
        if let Some(recovered) = recovered {
            self.slots.restore(recovered, &mut release, out);
        }
        if changes_restore {
            self.slots.release_all(&self.cx, &mut release, out);
        }
        self.slots
            .install(&self.cx, change, was_complete, &mut release, out);
        if changes_restore {
            self.end_requests_for_restore(out);
        }

        // Our own messages of the old view are void, too. So we retransmit every unanswered request
        // and query.
        self.trials().install(out);
        self.router().drop_requests_of_peers();
        self.router().claim_again(0, out);
        self.locator().ask_again(leased, out);

        for (from, epoch, msg) in self.parked.take() {
            if epoch >= self.epoch() {
                self.message(leased, &from, epoch, msg, out);
            }
        }
    }

    /// Whether no disk of this node can restore a copy from before the installed view: see
    /// `durability/gc.rs`.
    fn is_purged(&self) -> bool {
        !self.slots.has_disk()
            || self.purged == self.epoch()
            || self.cx.planted.has(Defect::TombstoneBeforeDisks)
    }

    /// Whether this node holds neither older copies nor requests from earlier views: see
    /// `slots/tombstones.rs`. `follows_barrier`: whether it has completed the barrier of the
    /// immediately preceding epoch.
    fn is_clean(&self, follows_barrier: bool) -> bool {
        let mut requests = self.unrouted.requests().chain(self.forwards.requests());
        (follows_barrier || self.slots.unswept().is_empty()) && !requests.any(|p| p.request().again)
    }
}
