//! Reconciles one key with a new view. An owned key gets the keepers of that view, and its state
//! must be replicated to those that lack it. A record forgets an owner that is gone. A record
//! without a live, confirmed owner must be sent to the nodes that hold ownerless records.
//!
//! A leaving node gives up all its keys, and sends only those whose latest version no keeper has. A
//! keeper with that version acts as after a crash of the owner: it passes the copy on, and sends
//! `Done` only after the acknowledgement. The barrier waits for this keeper, and the leaver waits
//! for the barrier. If the keeper is lost first, the view changes again, and the leaver revisits
//! its records. So the leaver need not send these keys, which would be most of the work of a leave.
//!
//! Rule: **Reconcile** (views).
//!
//! The rule owns no state. It reads the context, and changes the one slot that it is given. `sweep`
//! decides when that happens.

use super::slot::{Own, Rec, Slot};
use crate::protocol::defect::Defect;
use crate::protocol::engine::context::StepContext;
use crate::protocol::engine::layout::Growth;
use crate::protocol::engine::store::table::SlotRole;
use crate::protocol::placement::TopRanked;
use crate::protocol::types::{Key, NodeId};

/// The state of a key after it is reconciled with a new view.
#[derive(Clone, Copy)]
pub(super) enum Reconciled {
    /// Its copies are in place.
    Replicated,
    /// Some of its copies are missing, but no client waits for them.
    UnderReplicated,
    /// The key needs immediate work.
    Urgent(Need),
}

/// The immediate work that a key needs.
#[derive(Clone, Copy)]
pub(super) enum Need {
    /// Clients wait for its copies.
    Copies,
    /// This node is leaving, and must give up the key.
    HandOver,
    /// The record is dropped at the install: only with a planted defect.
    Removal,
}

/// Whether the hash and the role of a reconciled slot prove that `growth` does not affect it.
pub(super) fn is_unaffected(cx: &StepContext, growth: &Growth, hash: u64, role: SlotRole) -> bool {
    let (placement, backups) = (cx.layout.placement(), cx.layout.backups());
    let keeps = |new: &usize| placement.is_keeper(hash, growth.me, backups, *new);
    match role {
        SlotRole::Owned => !growth.new.iter().any(keeps),
        SlotRole::Kept => placement.is_among_first(hash, backups + 1, growth.me),
        SlotRole::Loose | SlotRole::Tombstone => false,
    }
}

/// Reconciles the slot of a key with the installed view. Also returns whether the slot is a surplus
/// record, which no longer belongs here. `growth` has the new members, if the previous barrier was
/// complete and no active member has left.
pub(super) fn reconcile(
    cx: &StepContext,
    growth: Option<&Growth>,
    key: &Key,
    slot: &mut Slot,
) -> (Reconciled, bool) {
    let layout = &cx.layout;
    let first = layout.placement().first(key.hash(), layout.backups() + 1);
    match slot {
        Slot::Own(own) => (reconcile_owned(cx, first, own), false),
        Slot::Rec(rec) => {
            let is_surplus = !first.contains(&layout.me());
            (
                reconcile_record(cx, growth, key, rec, is_surplus),
                is_surplus,
            )
        }
    }
}

/// The record that a leaving node keeps of a key that it gives up.
pub(super) fn record_of_leaver(cx: &StepContext, own: &Own) -> Rec {
    let passes_it_on =
        |(id, acked): &(NodeId, Option<u64>)| *acked == Some(own.ver) && cx.layout.is_active(id);
    let mut rec = Rec::without_owner(own.gen_, own.ver, &own.data);
    if own.keepers.iter().any(passes_it_on) || cx.planted.has(Defect::KeepersPresumed) {
        rec.acks = None;
    }
    rec
}

/// `first`: the nodes that would hold an ownerless record of the key.
fn reconcile_owned<'a>(cx: &'a StepContext, first: TopRanked<'a>, own: &mut Own) -> Reconciled {
    let (placement, me) = (cx.layout.placement(), cx.layout.me());
    if !placement.is_active(me) {
        own.under_replicated = false;
        return Reconciled::Urgent(Need::HandOver);
    }
    let keepers = placement.keepers_among(first, me, cx.layout.backups());
    let same = keepers.iter().copied().eq(own.keeper_ids());
    if !same {
        own.may_lack_copies = true;
        let before = std::mem::take(&mut own.keepers);
        let acked = |id| before.iter().find(|(keeper, _)| keeper == id)?.1;
        own.keepers = keepers.iter().map(|&id| (id.clone(), acked(id))).collect();
    }
    if cx.planted.has(Defect::PushByDiff) {
        for (_, acked) in &mut own.keepers {
            *acked = same.then_some(own.ver);
        }
    }
    own.sync_ver = own.ver;
    own.put_at = cx.tick;
    own.under_replicated = !own.is_synced();
    if !own.waiting.is_empty() {
        Reconciled::Urgent(Need::Copies)
    } else if own.under_replicated {
        Reconciled::UnderReplicated
    } else {
        Reconciled::Replicated
    }
}

fn reconcile_record(
    cx: &StepContext,
    growth: Option<&Growth>,
    key: &Key,
    rec: &mut Rec,
    is_surplus: bool,
) -> Reconciled {
    let owner = rec.owner.as_deref();
    let live = owner.is_some_and(|owner| cx.layout.is_active(owner));
    let only_dead = cx.planted.has(Defect::OnlyDeadOwnersPushed);
    if !live || !(rec.confirmed || only_dead || cx.layout.was_home_throughout(key)) {
        rec.owner = None;
    }
    // If the members are those of a complete barrier, the copies of a passivated actor are in
    // place, or the member that passivated it is still sending them.
    let adds_nobody =
        |growth: &Growth| growth.new.is_empty() || cx.planted.has(Defect::PassivatedKept);
    if rec.owner.is_none() && rec.acks.is_none() && growth.is_some_and(adds_nobody) {
        return Reconciled::Replicated;
    }
    if cx.planted.has(Defect::DropAtInstall) && is_surplus {
        return Reconciled::Urgent(Need::Removal);
    }
    rec.acks = (!rec.has_confirmed_owner(cx)).then_some(0);
    match rec.acks {
        Some(_) => Reconciled::UnderReplicated,
        None => Reconciled::Replicated,
    }
}

#[cfg(test)]
mod tests;
