//! What a new view does to one key. An owned key gets the keepers of the view, and those that lack its state must get it. A record
//! forgets an owner that is gone; without a live, confirmed owner, it must go to the nodes where such records live.
//!
//! A node that leaves gives up all its keys, and sends only those whose latest version no keeper has. A keeper that has it treats
//! its copy as after a crash of the owner: it passes the copy on, and is not done before that is acknowledged. The barrier waits
//! for this keeper, and the leaver for the barrier. If the keeper is lost before, another view comes, and the leaver looks at its
//! records again. So the leaver need not send them, which is most of the work of a leave.
//!
//! Rule: **Fit** (views).
//!
//! The rule owns no state. It reads the context, and changes the one slot that it is given. When that happens is up to `sweep`.

use super::slot::{Own, Rec, Slot};
use crate::protocol::defect::Defect;
use crate::protocol::engine::context::Context;
use crate::protocol::engine::layout::Growth;
use crate::protocol::engine::store::table::Role;
use crate::protocol::placement::First;
use crate::protocol::types::{Key, NodeId};

/// How a key fits a view that was just installed.
#[derive(Clone, Copy)]
pub(super) enum Fit {
    /// Its copies are in place.
    Settled,
    /// Copies of it are missing, but no client waits for them.
    Open,
    /// The key needs more at once.
    Urgent(Need),
}

/// What a key needs at once.
#[derive(Clone, Copy)]
pub(super) enum Need {
    /// Clients wait for its copies.
    Copies,
    /// This node leaves, and must give up the key.
    HandOver,
    /// The record is dropped at the install: only with a planted defect.
    Removal,
}

/// Whether the hash and the role of a slot prove that it still fits, after `growth` from a view that it fitted.
pub(super) fn is_unaffected(cx: &Context, growth: &Growth, hash: u64, role: Role) -> bool {
    let (placement, backups) = (cx.layout.placement(), cx.layout.backups());
    let keeps = |new: &usize| placement.is_keeper(hash, growth.me, backups, *new);
    match role {
        Role::Owned => !growth.new.iter().any(keeps),
        Role::Kept => placement.is_among_first(hash, backups + 1, growth.me),
        Role::Loose | Role::Blank => false,
    }
}

/// Adapts what this node has of a key to the installed view. Also returns whether the slot is a record that does not belong here any
/// more. `growth` has the new members, if the barrier before was complete and no active member has left.
pub(super) fn adapt(
    cx: &Context,
    growth: Option<&Growth>,
    key: &Key,
    slot: &mut Slot,
) -> (Fit, bool) {
    let layout = &cx.layout;
    let first = layout.placement().first(key.hash(), layout.backups() + 1);
    match slot {
        Slot::Own(own) => (adapt_owned(cx, first, own), false),
        Slot::Rec(rec) => {
            let is_surplus = !first.contains(&layout.me());
            (adapt_record(cx, growth, key, rec, is_surplus), is_surplus)
        }
    }
}

/// The record that a leaving node keeps of a key that it gives up.
pub(super) fn record_of_leaver(cx: &Context, own: &Own) -> Rec {
    let passes_it_on =
        |(id, acked): &(NodeId, Option<u64>)| *acked == Some(own.ver) && cx.layout.is_active(id);
    let mut rec = Rec::without_owner(own.gen_, own.ver, &own.data);
    if own.keepers.iter().any(passes_it_on) || cx.planted.has(Defect::KeepersPresumed) {
        rec.acks = None;
    }
    rec
}

/// `first`: the nodes where a record of the key would live without an owner.
fn adapt_owned<'a>(cx: &'a Context, first: First<'a>, own: &mut Own) -> Fit {
    let (placement, me) = (cx.layout.placement(), cx.layout.me());
    if !placement.is_active(me) {
        own.unsettled = false;
        return Fit::Urgent(Need::HandOver);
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
    own.unsettled = !own.is_synced();
    if !own.waiting.is_empty() {
        Fit::Urgent(Need::Copies)
    } else if own.unsettled {
        Fit::Open
    } else {
        Fit::Settled
    }
}

fn adapt_record(
    cx: &Context,
    growth: Option<&Growth>,
    key: &Key,
    rec: &mut Rec,
    is_surplus: bool,
) -> Fit {
    let owner = rec.owner.as_deref();
    let live = owner.is_some_and(|owner| cx.layout.is_active(owner));
    let only_dead = cx.planted.has(Defect::OnlyDeadOwnersPushed);
    if !live || !(rec.confirmed || only_dead || cx.layout.was_home_throughout(key)) {
        rec.owner = None;
    }
    // With the members of a complete barrier, the copies of a server at rest are in place, or the member that has put it to rest
    // still sends them.
    let adds_nobody = |growth: &Growth| growth.new.is_empty() || cx.planted.has(Defect::RestedKept);
    if rec.owner.is_none() && rec.acks.is_none() && growth.is_some_and(adds_nobody) {
        return Fit::Settled;
    }
    if cx.planted.has(Defect::DropAtInstall) && is_surplus {
        return Fit::Urgent(Need::Removal);
    }
    rec.acks = (!rec.has_confirmed_owner(cx)).then_some(0);
    match rec.acks {
        Some(_) => Fit::Open,
        None => Fit::Settled,
    }
}

#[cfg(test)]
mod tests;
