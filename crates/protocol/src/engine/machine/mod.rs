//! [`Engine`] holds the state of all rules, and lends each rule what it may touch. Only this module
//! and its submodules see the fields. They dispatch each input to its rule, and decide in which
//! order rules run.
//!
//! `steps` handles inputs, `install` view changes, and `receive` messages. `queries` serves the
//! driver, `disk` the checkpoints and durable replies, `stubs` offloading, `memory` the waits for
//! memory, `restore_mode` a restore, and `inspect` the tests.

mod disk;
mod inspect;
mod install;
mod memory;
mod queries;
mod receive;
mod restore_mode;
mod steps;
mod stubs;

use super::calls::backpressure::RequestIntake;
use super::calls::forwards::Forwards;
use super::calls::poison::{Probation, TrialRunner};
use super::calls::routing::Router;
use super::effect::{BarrierProgress, Effect, Effects};
use super::epoch::barrier::Barrier;
use super::epoch::context::StepContext;
use super::epoch::headroom::{Headroom, Lost};
use super::epoch::layout::Layout;
use super::epoch::proof::Proof;
use super::home::directory::Directory;
use super::home::key_recovery::KeyRecoveries;
use super::home::key_scan::{KeyScans, Lister};
use super::home::locate::{LocateQueries, Locator};
use super::queues::activations::Activations;
use super::queues::mailboxes::Mailboxes;
use super::queues::moves::Moves;
use super::queues::parked::Parked;
use super::queues::pending::{Origin, PendingRequests};
use super::queues::reply_cache::ReplyCache;
use super::queues::unrouted::Unrouted;
use super::replication::keeper::Keeper;
use super::replication::leave::LeaveState;
use super::replication::offers::{OFFERED_BYTES, Offers};
use super::replication::owner::Owner;
use super::replication::passivation::Passivations;
use super::replication::patch::{LARGE_BYTES, Patches};
use super::replication::unsynced::UnsyncedReplies;
use super::request::Request;
use super::slots::{Slots, Swept};
use crate::dedup::Issuer;
use crate::defect::Planted;
use crate::types::{Epoch, Key, NodeId, TypeModes};
use crate::view::View;

/// The state machine of one shard on one node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Engine {
    cx: StepContext,
    slots: Slots,
    pending_requests: PendingRequests,
    unrouted: Unrouted,
    mailboxes: Mailboxes,
    forwards: Forwards,
    probation: Probation,
    key_recoveries: KeyRecoveries,
    queries: LocateQueries,
    scans: KeyScans,
    parked: Parked,
    patches: Patches,
    offers: Offers,
    durable: UnsyncedReplies,
    passivations: Passivations,
    moves: Moves,
    activations: Activations,
    leave: LeaveState,
    /// The latest epoch such that no disk can restore a copy from before it.
    purged: Epoch,
    /// Whether the node abandons missing stores after a timeout.
    abandons_stores: bool,
    /// Whether the view is in restore mode. Each request reads this.
    is_restoring: bool,
}

/// An owned state or a record, as the driver sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlotInfo<'a> {
    /// The key.
    pub key: Key,
    /// The generation.
    pub gen_: Epoch,
    /// The version.
    pub ver: u64,
    /// The serialized snapshot, or its stub.
    pub data: &'a [u8],
    /// Whether a repair or a passivation still has copies of the slot to deliver.
    pub is_under_replicated: bool,
}

impl Engine {
    /// Creates the shard with the index `shard`, for a node that is alone.
    pub fn new(me: NodeId, view: View, backups: usize, pending_max: usize, shard: u16) -> Self {
        let (issuer, reply_cache) = (Issuer::new(&me, shard), ReplyCache::new());
        Self {
            pending_requests: PendingRequests::new(issuer, reply_cache, pending_max),
            is_restoring: view.is_restoring(),
            cx: StepContext {
                layout: Layout::new(me, view, backups),
                barrier: Barrier::completed(),
                proof: Proof::default(),
                headroom: Headroom::default(),
                lost: Lost::default(),
                type_modes: TypeModes::default(),
                tick: 0,
                planted: Planted::NONE,
            },
            slots: Slots::new(),
            unrouted: Unrouted::default(),
            mailboxes: Mailboxes::default(),
            forwards: Forwards::default(),
            probation: Probation::default(),
            key_recoveries: KeyRecoveries::default(),
            queries: LocateQueries::default(),
            scans: KeyScans::default(),
            parked: Parked::new(),
            patches: Patches::new(LARGE_BYTES),
            offers: Offers::new(OFFERED_BYTES),
            durable: UnsyncedReplies::default(),
            passivations: Passivations::default(),
            moves: Moves::default(),
            activations: Activations::default(),
            leave: LeaveState::default(),
            purged: Epoch(0),
            abandons_stores: false,
        }
    }

    /// Sets the limit for the pending bytes of this shard.
    #[must_use]
    pub fn with_bytes_max(mut self, bytes_max: usize) -> Self {
        let left = self.parked.take_share_of(bytes_max);
        self.pending_requests.set_bytes_max(left);
        self.pending_requests.reply_cache.set_quota(bytes_max);
        self
    }

    /// Sets whether the node abandons missing stores after a timeout.
    #[must_use]
    pub(crate) fn with_abandonment(mut self, abandons_stores: bool) -> Self {
        self.abandons_stores = abandons_stores;
        self
    }

    /// Sets the minimum lifetime of a tombstone, in ticks.
    #[must_use]
    pub fn with_tombstone_ticks(mut self, ticks: u64) -> Self {
        self.slots.set_tombstone_ticks(ticks);
        self
    }

    /// Sets the limit for the keys of this shard, owned or copied. Beyond it, the shard refuses new
    /// actors.
    #[must_use]
    pub fn with_actors_max(mut self, slots_max: usize) -> Self {
        self.slots.set_max(slots_max);
        self
    }

    /// Accepts a request from a client or a peer, and routes it.
    fn accept(
        &mut self,
        key: Key,
        origin: Origin,
        request: Request,
        hint: Option<NodeId>,
        out: &mut dyn Effects,
    ) {
        let swept = self.touch(&key, out);
        if self.is_restoring
            && let Some(answer) = self.refusal_in_restore_mode(&request)
        {
            return origin.answer(answer, out);
        }
        let Some(pending) = self.intake().accept(swept, origin, request, out) else {
            return;
        };
        let mut router = self.router();
        match router.known_owner(swept, &pending, hint) {
            Some(owner) => router.pass_on(key, owner, pending, out),
            None => router.wait(swept, pending, out),
        }
    }

    /// Runs at the end of every step: sends our `Done` if it is due.
    fn follow_up(&mut self, out: &mut dyn Effects) {
        if self.cx.barrier.is_done_sent() {
            return;
        }
        if self.slots.try_end_repair(&self.cx) {
            self.cx.lost.restart(self.cx.layout.view());
            self.cx.barrier.send_done(&self.cx.layout, out);
            self.try_complete(out);
        } else if self.slots.try_end_resident_repair(&self.cx)
            && !self.durable.has_failed_disks()
            && !self.abandons_stores
        {
            let cx = &mut self.cx;
            cx.barrier.resident.copied(&cx.layout, cx.planted, out);
        }
    }

    /// Completes the barrier if all members are done, and runs the work that waited for it.
    fn try_complete(&mut self, out: &mut dyn Effects) {
        if !self.cx.barrier.try_complete(&self.cx.layout) {
            return self.cx.barrier.try_complete_resident(&self.cx.layout, out);
        }
        let has_changed_often = self.cx.layout.has_changed_often();
        self.cx.layout.restart_lineage();
        self.slots.drop_surplus(&self.cx, has_changed_often, out);
        out.push(Effect::Progress(
            self.cx.layout.epoch(),
            BarrierProgress::Complete,
        ));
        self.directory().end_key_recoveries(out);
        self.router().claim_again(0, out);
    }

    fn touch<'k>(&mut self, key: &'k Key, out: &mut dyn Effects) -> Swept<'k> {
        self.slots.touch(&self.cx, key, out)
    }

    /// None if this node does not own the key in this generation.
    fn owner<'a>(&'a mut self, key: Swept<'a>, gen_: Epoch) -> Option<Owner<'a>> {
        Some(Owner {
            cx: &self.cx,
            own: self.slots.owned_in(key, gen_)?,
            durable: &mut self.durable,
            pending_requests: &mut self.pending_requests,
        })
    }

    fn keeper(&mut self) -> Keeper<'_> {
        Keeper {
            cx: &self.cx,
            slots: &mut self.slots,
        }
    }

    fn directory(&mut self) -> Directory<'_> {
        Directory {
            cx: &self.cx,
            slots: &mut self.slots,
            key_recoveries: &mut self.key_recoveries,
            moves: &mut self.moves,
            activations: &mut self.activations,
        }
    }

    fn intake(&mut self) -> RequestIntake<'_> {
        RequestIntake {
            pending_requests: &mut self.pending_requests,
            slots: &mut self.slots,
            unrouted: &self.unrouted,
            durable: &self.durable,
            moves: &self.moves,
            leave: &self.leave,
            mailboxes: &mut self.mailboxes,
            cx: &self.cx,
        }
    }

    fn router(&mut self) -> Router<'_> {
        self.trials().router
    }

    fn trials(&mut self) -> TrialRunner<'_> {
        TrialRunner {
            probation: &mut self.probation,
            router: Router {
                cx: &self.cx,
                unrouted: &mut self.unrouted,
                forwards: &mut self.forwards,
                pending_requests: &mut self.pending_requests,
                slots: &mut self.slots,
                key_recoveries: &mut self.key_recoveries,
                moves: &mut self.moves,
                activations: &mut self.activations,
                passivations: &self.passivations,
                leave: &self.leave,
            },
        }
    }

    fn locator(&mut self) -> Locator<'_> {
        Locator {
            cx: &self.cx,
            queries: &mut self.queries,
            pending_requests: &mut self.pending_requests,
            slots: &mut self.slots,
            key_recoveries: &mut self.key_recoveries,
        }
    }

    fn lister(&mut self) -> Lister<'_> {
        Lister {
            cx: &self.cx,
            scans: &mut self.scans,
            slots: &mut self.slots,
        }
    }
}
