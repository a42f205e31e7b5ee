//! Passivation of idle actors. An actor that gets no request for a long time is stopped, and an
//! ownerless record stays on each of the first `backups + 1` (`b + 1`) nodes of its ranking. The
//! next request, on any node, claims the key and activates the actor from that record.
//!
//! ```text
//!   owner                 home             the others of the first b + 1
//!     │ stops the actor, keeps an ownerless record with version + 1
//!     │── Hold ────────────▶│                        │
//!     │── Hold ─────────────┼───────────────────────▶│
//!     │◀─ HoldAck ──────────┴────────────────────────┤
//!     │ drops its record if it is not one of them
//! ```
//!
//! So two nodes can own one key in one epoch, one after the other, and messages of the first owner
//! may still be in flight when the second owns the key. Why this is safe:
//!
//! - *Nothing is lost.* The owner passivates the actor when the keepers have its version and it
//!   owes no answer. It keeps its record until all others of the first `b + 1` have acknowledged
//!   the Hold, so at any time `b + 1` nodes have the state. The keepers are always among these
//!   nodes, so no other record can be left over.
//! - *The home knows the owner.* Until the Hold arrives, the home names the old owner, and
//!   claimants forward their requests there. The old owner no longer owns the key, so it claims the
//!   key like any other node. The home ignores this claim. Both the claim and the Hold are
//!   retransmitted. The home grants the key again only after the Hold has arrived, and then names
//!   the new owner until the next passivation. So at any time the owner is the node that the home
//!   names. If the view changes in between, its barrier passes the record on like any other
//!   ownerless record.
//! - *Versions order the owners.* The passivated record has the version after the last one that the
//!   owner put, and the next owner starts with that version. So late messages of the old owner are
//!   older: its Puts change nothing and are not acknowledged, its Holds change nothing, and
//!   acknowledgements meant for it count for no version of the next owner.
//! - *An old grant is void.* The old owner may have dropped its record, so it has nothing to
//!   compare a late grant with, and a list of all passivated actors would grow without bound.
//!   Instead a shard counts its passivations, as a fencing token. A claim carries the count from
//!   when the first request began to wait for the key, and the grant repeats it. If requests wait
//!   for the key, a grant is valid if its claim is not older than the first of them: requests do
//!   not wait on the node that owns their key, so the actor has not been passivated here since. If
//!   no request waits, the grant is valid only if this shard has passivated no actor since the
//!   claim. After a void grant, the node claims again.
//! - *Late `OwnerIs` messages* send requests to a node that may not own the key. That node claims
//!   the key, and then runs or redirects the requests. Each such message has this effect once, so
//!   no forwarding loop lasts long, and ids keep the actor from handling a request twice.
//!
//! An actor is passivated only when the barrier is complete. Then every member is in this epoch and
//! has sent `Done`, no copy of an earlier epoch is in flight, and repair is free to send the Holds.
//! A leaving node passivates an actor only to move it: the barrier hands over its keys anyway.
//!
//! There is one exception, since a degraded cluster completes no barrier and must still free
//! memory. A home that is short of memory passivates its own actors at any time. No other node
//! grants or recovers their keys, and the home keeps the record. Until the home has sent `Done`, it
//! does not even wait for the keepers: its barrier then waits for the Holds, as it would have
//! waited for the Puts. While any member has stubs, each home passivates before the barrier, since
//! its keepers cannot offload the replicas of active actors.
//!
//! An actor stays active while a member among the first `b + 1` refuses copies and is not its
//! keeper. That member may be a keeper of the next owner, which could then answer no call.
//!
//! Rule: **Passivation** (passivation).
//!
//! [`Passivations`] owns the shard's count of passivations. It turns the slot of an idle actor into
//! a record, and reads the context, the leave state, the moves and the unrouted requests.

use super::leave::LeaveState;
use crate::defect::Defect;
use crate::engine::effect::{Effect, Effects};
use crate::engine::epoch::context::StepContext;
use crate::engine::queues::moves::Moves;
use crate::engine::queues::unrouted::Unrouted;
use crate::engine::slots::{ActorStatus, Own, Rec, Slot, Slots, Swept};
use crate::types::{Epoch, Key, NodeId};

/// The most concurrent passivations of a shard, whose Holds are not yet acknowledged. Further
/// actors stay active for now.
const PASSIVATING_MAX: usize = 1_024;

/// Counts the passivations of this shard.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Passivations {
    count: u64,
}

impl Passivations {
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// Passivates an actor for which [`may_passivate`] holds.
    pub(crate) fn passivate(
        &mut self,
        cx: &StepContext,
        slots: &mut Slots,
        key: Swept<'_>,
        out: &mut dyn Effects,
    ) {
        let Some(Slot::Own(own)) = slots.get(key) else {
            return;
        };
        debug_assert!(
            own.running.is_empty() && own.waiting.is_empty()
                || cx.planted.has(Defect::MoveWithoutDrain),
            "a passivated actor owes no answer"
        );
        debug_assert!(
            !own.lags() || !cx.barrier.is_done_sent() || cx.planted.has(Defect::MoveWithoutDrain),
            "the keepers have a passivated state, or the barrier waits for it"
        );
        let gen_ = own.gen_;
        out.push(Effect::Stop {
            key: key.to_key(),
            gen_,
        });
        self.count += 1;
        let mut rec = Rec::without_owner(gen_, own.ver + 1, &own.data);
        if cx.planted.has(Defect::PassivateSameVersion) {
            rec.ver = own.ver;
        }
        slots.insert(key, Slot::Rec(rec));
        slots.send_holds(cx, key, out);
        if cx.planted.has(Defect::PassivateWithoutAcks) {
            slots.mark_replicated(cx, key);
        }
    }

    /// Whether a grant of `key` answers a claim that this node made after it last passivated the
    /// actor. `passivations` is the count in the claim.
    pub(crate) fn allow_grant(
        &self,
        cx: &StepContext,
        unrouted: &Unrouted,
        key: &Key,
        passivations: u64,
    ) -> bool {
        passivations >= unrouted.passivations(key).unwrap_or(self.count)
            || cx.planted.has(Defect::GrantBeforePassivation)
    }
}

/// Whether the actor of `key` can be passivated now: it is idle, and its keepers have its state.
pub(crate) fn may_passivate(
    cx: &StepContext,
    slots: &Slots,
    leave: &LeaveState,
    moves: &Moves,
    key: &Key,
    gen_: Epoch,
) -> bool {
    let (layout, barrier) = (&cx.layout, &cx.barrier);
    let is_under_pressure = !barrier.is_complete() && cx.headroom.short.contains(layout.me());
    let frees_memory = || is_under_pressure || cx.headroom.has_stubs();
    let is_in_time = barrier.is_complete() || frees_memory() && layout.is_home(key);
    // In that case the barrier waits for the record, as it would wait for the owned key.
    let may_lag = is_under_pressure && !barrier.is_done_sent();
    if !is_in_time
        || leave.is_quiescing() && !moves.is_draining(key)
        || slots.under_replicated() >= PASSIVATING_MAX && barrier.is_done_sent()
    {
        return false;
    }
    // Of the fields that are read here, a sweep changes only the keepers. The keepers matter only
    // after the sweep has ended.
    let own = slots.unswept().get(key).and_then(Slot::as_own);
    let is_refused = |own: &Own| {
        let is_new = |id: &&NodeId| *id != layout.me() && own.keeper_ids().all(|it| it != *id);
        let refusing = &cx.headroom.refusing;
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
            && own.status != ActorStatus::Restarting
            && (!own.lags() || may_lag)
            && !is_refused(own)
            && own.keepers.is_empty() == (cx.layout.backups() == 0)
    })
}

#[cfg(test)]
mod tests {
    //! Tests how an actor is passivated, and activated again.

    use crate::engine::tests::*;
    use crate::engine::{Effect, Input, Msg};
    use crate::placement::Placement;
    use crate::types::{ActorKind, Epoch, Key};

    #[test]
    fn an_actor_is_passivated_only_when_it_owes_nothing() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        assert_eq!(shard.passivate(), []);
        shard.acked("b@h", 1);
        shard.ask(2, request(2));
        assert_eq!(shard.passivate(), []);
        shard.ran("saw 1", None);
        assert!(matches!(shard.passivate()[..], [Effect::Stop { .. }, ..]));
    }

    #[test]
    fn no_actor_is_passivated_during_the_barrier_or_while_the_node_leaves() {
        let mut shard = Fixture::idle_owner();
        shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
        assert_eq!(shard.passivate(), []);
        shard.done_by(&["a@h", "b@h"]);
        shard.step(Input::Quiesce);
        assert_eq!(shard.passivate(), []);
    }

    #[test]
    fn passivated_copies_are_sent_until_acknowledged_and_then_the_surplus_is_dropped() {
        let mut shard = Fixture::idle_owner();
        let effects = shard.passivate();
        let hold = shard.hold(1, 2, "1");
        assert_eq!(
            shard.copies_to("a@h", &effects),
            std::slice::from_ref(&hold)
        );
        assert_eq!(
            shard.copies_to("b@h", &effects),
            std::slice::from_ref(&hold)
        );
        shard.held_by("a@h", 2);
        let effects = shard.step(Input::Tick);
        assert_eq!(shard.copies_to("b@h", &effects), [hold]);
        assert_eq!(shard.copies_to("a@h", &effects), []);
        assert!(shard.engine.record(&shard.key).is_some());
        shard.held_by("b@h", 2);
        assert_eq!(shard.engine.record(&shard.key), None);
        assert_eq!(shard.engine.owned_keys().count(), 0);
    }

    #[test]
    fn the_home_grants_a_passivated_actor_once_it_has_the_hold() {
        let mut shard = Fixture::of("a@h");
        shard.put("c@h", 1, 1, "1");
        assert_eq!(shard.claimed("c@h"), []);
        shard.hear("c@h", shard.hold(1, 2, "1"));
        // A Put from before the passivation arrives late, and is not acknowledged.
        assert_eq!(shard.put("c@h", 1, 1, "1"), []);
        let effects = shard.claimed("b@h");
        assert!(matches!(
            sent_to("b@h", &effects)[..],
            [Msg::Grant { ver: 2, .. }]
        ));
    }

    #[test]
    fn a_grant_from_before_the_passivation_is_void() {
        let mut shard = Fixture::idle_owner();
        shard.passivate();
        shard.held_by("a@h", 2);
        shard.held_by("b@h", 2);
        assert_eq!(shard.granted(0, "", 0), []);
        let claim = Msg::Claim {
            key: shard.key.clone(),
            passivations: 1,
            class: Default::default(),
        };
        assert_eq!(sent_to("a@h", &shard.ask(2, request(2))), [&claim]);
        assert_eq!(shard.granted(0, "", 0), []);
        assert_eq!(starts(&shard.granted(2, "1", 1)), [&data("1")]);
    }

    #[test]
    fn the_passivation_of_another_actor_does_not_void_the_grant_for_a_waiting_request() {
        let mut shard = Fixture::idle_owner();
        let passivating = shard.key.clone();
        let others = (0..).map(|n| Key::new(ActorKind(2), format!("other{n}")));
        let of_a = |key: &Key| {
            Placement::of(&view(1, &["a@h", "b@h", "c@h"])).home(key) == Some(&id("a@h"))
        };
        shard.key = others.into_iter().find(of_a).expect("some key");
        shard.ask(2, request(2));
        let other = std::mem::replace(&mut shard.key, passivating);
        assert_ne!(shard.passivate(), []);
        shard.key = other;
        assert_eq!(starts(&shard.granted(4, "4", 0)), [&data("4")]);
    }

    #[test]
    fn a_late_put_from_before_the_passivation_does_not_disturb_the_next_owner() {
        let mut shard = Fixture::of("b@h");
        shard.put("a@h", 1, 3, "3");
        shard.ask(1, request(1));
        shard.granted(4, "3", 0);
        assert_eq!(shard.put("a@h", 1, 3, "3"), []);
        assert_eq!(shard.engine.owns(&shard.key), Some(Epoch(1)));
    }
}
