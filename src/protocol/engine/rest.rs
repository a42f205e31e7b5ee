//! Servers at rest. If a server gets no request for long, it ends, and a record without an owner stays on each of the first
//! `backups + 1` nodes of its ranking. The next request, on any node, claims the server from there.
//!
//! ```text
//!   owner                 home             the others of the first b + 1
//!     │ ends the server, becomes a record without an owner, version + 1
//!     │── Hold ────────────▶│                        │
//!     │── Hold ─────────────┼───────────────────────▶│
//!     │◀─ HoldAck ──────────┴────────────────────────┤
//!     │ drops its record if it is not one of them
//! ```
//!
//! So two nodes can own one key in one epoch, one after the other, and messages of the first may still be under way when the
//! second owns it. Why this is safe:
//!
//! - *Nothing is lost.* The owner puts the server to rest when the keepers have its version and it owes no answer. It keeps its
//!   record until all others of the first `b + 1` have acknowledged the Hold, so at any time `b + 1` nodes have the state. The
//!   keepers are always among these nodes, so no other record can be left over.
//! - *The home knows the owner.* Until the Hold arrives, the home names the old owner, and claimants forward their requests to
//!   it. The old owner no longer owns the key, so it claims the key like any other node. The home ignores this claim. Both the
//!   claim and the Hold are sent again. Only when the Hold has arrived does the home grant the key again, and then it names the
//!   new owner until the server goes to rest. So at any time the owner is the node that the home names. If a new view comes in
//!   between, its barrier passes the record on like any other without an owner.
//! - *Versions tell the order.* The record at rest has the version after the last that the owner put, and the next owner begins
//!   with it. So late messages of the old owner are older: its Puts change nothing and are not acknowledged, its Holds change
//!   nothing, and acknowledgements for it count for no version of the next owner.
//! - *An old grant is void.* The old owner may have dropped its record, so it has nothing to compare a late grant with, and a
//!   memory of every server that ever rested would grow for ever. Instead a part counts how many servers it has put to rest. A
//!   claim carries this count from when the node began to want the key, and the grant repeats it. If requests wait for the key,
//!   a grant is valid if its claim is not older than the first of them: requests do not wait where the server lives, so it has
//!   not gone to rest since. If none waits, no server may have gone to rest here since the claim. After a void grant, the node
//!   claims again.
//! - *Late `OwnerIs` messages* send requests to a node that may not own the key. This node claims the key, or forwards the
//!   requests. Each such message does that once, so requests do not go in circles for long, and ids keep the server from
//!   handling them twice.
//!
//! A server goes to rest only when the barrier is complete. Then every member is in this epoch and has said *done*, no copy
//! of an earlier epoch is under way, and `healing` is free for the Holds. A leaving node puts no server to rest: the barrier
//! hands over what it owns anyway.
//!
//! There is one exception, since a degraded cluster completes no barrier and must still free memory. A home that is short of memory
//! passivates its own actors at any time. Nobody else grants their keys or asks about them, and the home keeps the record. Until it is
//! done, it does not even wait for the keepers: its barrier then waits for the Holds, as it would have waited for the Puts.
//!
//! An actor stays active while a holder that is not its keeper refuses copies. That member may be a keeper of the next owner, which
//! could then answer no call.
//!
//! Rule: **Rest** (rest).
//!
//! [`Rests`] owns the count of the servers that were put to rest here. It turns the slot of an idle server into a record, and reads
//! the context, the leave and the wanted requests.

use super::context::Context;
use super::effect::{Effect, Effects};
use super::leave::Leave;
use super::slots::{Own, Rec, Server, Slot, Slots, Swept};
use super::wanted::Wanted;
use crate::protocol::defect::Defect;
use crate::protocol::types::{Epoch, Key, NodeId};

/// How many servers of a part may have copies at rest under way. Further ones stay awake for now.
const RESTING_MAX: usize = 1_024;

/// Counts the servers that were put to rest here.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Rests {
    count: u64,
}

impl Rests {
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Passivates an actor for which [`may_rest`] holds.
    pub(super) fn rest(
        &mut self,
        cx: &Context,
        slots: &mut Slots,
        key: Swept<'_>,
        out: &mut dyn Effects,
    ) {
        let Some(Slot::Own(own)) = slots.remove(key) else {
            return;
        };
        let gen_ = own.gen_;
        out.push(Effect::Stop {
            key: key.to_key(),
            gen_,
        });
        self.count += 1;
        let mut rec = Rec::without_owner(gen_, own.ver + 1, &own.data);
        if cx.planted.has(Defect::RestSameVersion) {
            rec.ver = own.ver;
        }
        slots.insert(key, Slot::Rec(rec));
        slots.send_holds(cx, key, out);
        if cx.planted.has(Defect::RestWithoutAcks) {
            slots.settle_record(cx, key);
        }
    }

    /// Whether a grant of `key` answers a claim that this node made after it last put the server to rest. `rests` is the number
    /// in the claim.
    pub(super) fn allow_grant(&self, cx: &Context, wanted: &Wanted, key: &Key, rests: u64) -> bool {
        rests >= wanted.rests(key).unwrap_or(self.count) || cx.planted.has(Defect::GrantBeforeRest)
    }
}

/// Whether the server of `key` can go to rest now: it has nothing to do, and its keepers have its state.
pub(super) fn may_rest(cx: &Context, slots: &Slots, leave: &Leave, key: &Key, gen_: Epoch) -> bool {
    let (layout, barrier) = (&cx.layout, &cx.barrier);
    let is_pressed = !barrier.is_complete() && cx.room.short.contains(layout.me());
    let is_in_time = barrier.is_complete() || is_pressed && layout.is_home(key);
    // Then the barrier waits for the record as it waits for the owner.
    let may_lag = is_pressed && !barrier.is_done_sent();
    if !is_in_time || leave.is_quiescing() || slots.unsettled() >= RESTING_MAX && !may_lag {
        return false;
    }
    // Of the fields that are read here, a sweep changes only the keepers. They count only when the sweep has ended.
    let own = slots.unswept().get(key).and_then(Slot::as_own);
    let is_refused = |own: &Own| {
        let is_new = |id: &&NodeId| *id != layout.me() && own.keeper_ids().all(|it| it != *id);
        let refusing = &cx.room.refusing;
        !refusing.is_empty()
            && layout
                .top(key)
                .filter(is_new)
                .any(|id| refusing.contains(id))
    };
    own.is_some_and(|own| {
        own.gen_ == gen_
            && own.running.is_empty()
            && own.waiting.is_empty()
            && own.server != Server::Restarting
            && (!own.lags() || may_lag)
            && !is_refused(own)
            && own.keepers.is_empty() == (cx.layout.backups() == 0)
    })
}

#[cfg(test)]
mod tests;
