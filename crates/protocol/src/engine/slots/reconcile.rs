//! Reconciles one key with a new view. An owned key gets the keepers of that view, and its state
//! must be replicated to those that lack it. A record forgets an owner that is gone. A record
//! without a live, confirmed owner must be sent to the nodes that hold ownerless records.
//!
//! A leaving node releases all its keys, and sends only those whose latest version no keeper has. A
//! keeper with that version acts as after a crash of the owner: it passes the copy on, and sends
//! `Done` only after the acknowledgement. The barrier waits for this keeper, and the leaver waits
//! for the barrier. If the keeper is lost first, the view changes again, and the leaver revisits
//! its records. So the leaver need not send these keys, which would be most of the work of a leave.
//!
//! Rule: **Reconcile** (views).
//!
//! The rule owns no state. It reads the context, and changes the one slot that it is given.
//! `sweep.rs` decides when that happens.

use super::slot::{Own, Rec, Slot};
use crate::defect::Defect;
use crate::engine::containers::table::SlotRole;
use crate::engine::epoch::context::StepContext;
use crate::engine::epoch::layout::Growth;
use crate::placement::TopRanked;
use crate::types::{Key, NodeId};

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
    /// This node is leaving, and must release the key.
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

/// The record that a leaving node keeps of a key that it releases.
pub(super) fn record_of_leaver(cx: &StepContext, own: &Own) -> Rec {
    debug_assert!(
        !cx.layout.is_active(cx.layout.me()),
        "only a leaver hands its keys over"
    );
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
    debug_assert!(
        own.keepers
            .iter()
            .all(|(keeper, acked)| keeper != me && *acked <= Some(own.ver)),
        "each keeper is another node, and not ahead of the owner"
    );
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
mod tests {
    //! Tests how one key is reconciled with a new view.

    use crate::defect::{Defect, Planted};
    use crate::engine::tests::*;
    use crate::engine::{BarrierProgress, Effect, Input};
    use crate::types::Epoch;

    #[test]
    fn a_grant_that_was_never_confirmed_is_forgotten_without_authority() {
        let names = ["d@h", "a@h", "b@h", "c@h"];
        let key = ranked(&names);
        let mut shard = Fixture::in_view("a@h", view(1, &["a@h", "b@h", "c@h"]), key.clone());
        shard.claimed("b@h");
        shard.step(Input::Install(view(2, &names)));
        assert_eq!(
            shard.engine.record(&key).map(|(.., owner, _)| owner),
            Some(None)
        );
    }

    #[test]
    fn a_keeper_that_stays_need_not_acknowledge_again() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.acked("b@h", 1);
        let effects = shard.step(Input::Install(view(2, &["a@h", "b@h"])));
        assert_eq!(puts(&effects), Vec::<&str>::new());
        assert!(has_progress(&effects, BarrierProgress::Sent));
    }

    #[test]
    fn a_leaver_keeps_its_last_version_as_a_record() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        let effects = shard.step(Input::Install(leaving(2, &["a@h", "b@h", "c@h"], &["a@h"])));
        assert!(effects.contains(&Effect::Stop {
            key: shard.key.clone(),
            gen_: Epoch(1)
        }));
        assert_eq!(
            shard.engine.record(&shard.key),
            Some((Epoch(1), 1, &data("1")[..], None, true))
        );
        let hold = shard.hold(1, 1, "1");
        assert_eq!(
            shard.copies_to("b@h", &effects),
            std::slice::from_ref(&hold)
        );
        assert_eq!(shard.copies_to("c@h", &effects), [hold]);
        assert_eq!(answers(&effects), []);
    }

    #[test]
    fn who_leaves_sends_only_what_no_keeper_that_stays_has() {
        for (acked, stays, copies) in [(1, "b@h", 0), (0, "b@h", 2), (1, "c@h", 1)] {
            let names = ["a@h", "b@h", "c@h"];
            let mut shard = Fixture::owner_of_an_unacked_version();
            shard.acked("b@h", acked);
            let left = names
                .into_iter()
                .filter(|name| stays == "b@h" || *name != "b@h");
            let left: Vec<&str> = left.collect();
            let effects = shard.step(Input::Install(leaving(2, &left, &["a@h"])));
            let sent = ["b@h", "c@h"].map(|to| shard.copies_to(to, &effects).len());
            assert_eq!(
                sent.iter().sum::<usize>(),
                copies,
                "acknowledged: {acked}, {left:?}"
            );
            assert_eq!(shard.engine.done_sent(), copies == 0);
        }
    }

    #[test]
    fn a_record_without_an_owner_is_passed_on_though_its_ranking_is_the_same() {
        let names = ["a@h", "b@h", "c@h", "d@h"];
        let mut shard = Fixture::in_view("b@h", view(1, &names[..3]), ranked(&names));
        let hold = shard.hold(1, 1, "1");
        shard.hear("a@h", hold);
        let effects = shard.step(Input::Install(view(2, &names)));
        assert_eq!(shard.copies_to("a@h", &effects).len(), 1);
        assert!(!shard.engine.done_sent());
    }

    #[test]
    fn a_joiner_gets_the_copies_of_which_it_is_the_keeper_now() {
        let names = ["a@h", "d@h", "b@h", "c@h"];
        let before = ["a@h", "b@h", "c@h"];
        let mut shard = Fixture::in_view("a@h", view(1, &before), ranked(&names));
        shard.ask(1, request(1));
        shard.ran("one", Some("1"));
        shard.acked("b@h", 1);
        let effects = shard.step(Input::Install(view(2, &names)));
        assert_eq!(shard.copies_to("d@h", &effects).len(), 1);
        assert!(!shard.engine.done_sent());
    }

    #[test]
    fn a_passivated_actor_is_sent_again_only_if_the_members_change() {
        let copies = |members: &[&str], planted: Planted| {
            let mut shard = Fixture::of("b@h");
            shard.engine.plant(planted);
            shard.hear("a@h", shard.hold(1, 7, "\x01state"));
            let effects = shard.step(Input::Install(view(2, members)));
            shard.copies_to("a@h", &effects).len()
        };
        let (same, more) = (
            &["a@h", "b@h", "c@h"][..],
            &["a@h", "b@h", "c@h", "d@h"][..],
        );
        assert_eq!(copies(same, Planted::NONE), 0);
        assert_eq!(copies(more, Planted::NONE), 1);
        assert_eq!(copies(more, Defect::PassivatedKept.into()), 0);
    }
}
