//! The directory, which maps keys to owners and grants ownership. The home of a key knows its
//! owner, because the home is the owner or its first keeper. To report that a key has no owner, or
//! to grant it, the home needs authority: from a complete barrier, or from a key recovery for this
//! key.
//!
//! Rule: **Grant** (directory).
//!
//! The records of the home are the directory. [`Directory`] reads the context, stores the record of
//! a grant, and starts key recoveries. A claim first passes the admission of `activations.rs`.

use super::key_recovery::{Claims, KeyRecoveries};
use crate::blob::Blob;
use crate::codec;
use crate::defect::Defect;
use crate::engine::effect::{Effect, Effects};
use crate::engine::epoch::context::StepContext;
use crate::engine::epoch::headroom::ActivationCredit;
use crate::engine::epoch::readers::{owner_for, reader_instead_of};
use crate::engine::messages::Msg;
use crate::engine::queues::activations::{Activation, Activations, Claimant, StoredWork};
use crate::engine::queues::moves::Moves;
use crate::engine::replication::keeper::Keeper;
use crate::engine::request::WorkClass;
use crate::engine::slots::{LoadFor, NotLoaded, Rec, Slot, Slots, Swept};
use crate::snapshot::{self, Snapshot, SnapshotContent};
use crate::stub::{self, OFFLOAD_BYTES_MIN};
use crate::types::{Key, NodeId};

/// The directory rule, with everything that it may touch.
pub(crate) struct Directory<'a> {
    pub(crate) cx: &'a StepContext,
    pub(crate) slots: &'a mut Slots,
    pub(crate) key_recoveries: &'a mut KeyRecoveries,
    pub(crate) moves: &'a mut Moves,
    pub(crate) activations: &'a mut Activations,
}

/// The decision of a home on its own claim.
pub(crate) enum ClaimDecision {
    /// The home waits for credit, for the reports of all members, or for the load of the record.
    Wait,
    /// Only watch requests wait, and the home answers them from its record.
    Watched,
    /// This member owns the key, or is to claim it.
    OwnerIs(NodeId),
    /// The actor does not exist, and there is no capacity to create it.
    Full,
    /// A missing member may have the latest version.
    Unavailable,
    /// No member can read the latest version.
    Lost,
    /// The home owns the key from now on, starting with this state.
    Grant { ver: u64, data: Blob },
}

/// When a claim may activate its actor.
#[derive(PartialEq, Eq)]
enum ClaimTurn {
    Now,
    Queued,
    /// The queue has no capacity.
    Dropped,
}

impl Directory<'_> {
    /// Handles the claim of a member for requests of this class.
    pub(crate) fn claim(
        &mut self,
        from: &NodeId,
        key: Swept<'_>,
        (passivations, class): (u64, WorkClass),
        out: &mut dyn Effects,
    ) {
        let layout = &self.cx.layout;
        if !layout.is_home(&key) || !layout.can_serve(from) {
            return;
        }
        if class == WorkClass::Watch && self.answers_watches(key) {
            let owner = layout.me().clone();
            out.send(
                from,
                Msg::OwnerIs {
                    key: key.to_key(),
                    owner,
                },
            );
        } else if self.admit(&key, (Claimant::Peer(from, passivations), class)) == ClaimTurn::Now {
            self.decide(from, key, passivations, out);
        }
    }

    /// Answers an admitted claim. A home without authority first starts a key recovery.
    fn decide(&mut self, from: &NodeId, key: Swept<'_>, passivations: u64, out: &mut dyn Effects) {
        let (cx, layout) = (self.cx, &self.cx.layout);
        let owner_is = |owner: &NodeId| Msg::OwnerIs {
            key: key.to_key(),
            owner: owner.clone(),
        };
        let slot = self.slots.get(key);
        if let Some(Slot::Own(_)) = slot {
            return out.send(from, owner_is(layout.me()));
        }
        if !has_authority(cx, self.key_recoveries, &key, slot) {
            let claim = Some((from.clone(), passivations));
            return self.key_recoveries.ask(layout, (&key, slot), claim, out);
        }
        if let Some(owner) = live_owner(cx, slot).filter(|owner| *owner != from) {
            return out.send(from, owner_is(owner));
        }
        if let Some(Slot::Rec(rec)) = slot
            && rec.confirmed
            && rec.owner.as_deref() == Some(from)
        {
            // `from` already owns the key, or has passivated the actor. In the second case its Hold
            // is in flight, and it will claim again. Only a record of an earlier epoch may be
            // wrong: then we ask `from`, see `key_recovery::forget_stale_owner`.
            if rec.gen_ < layout.epoch() {
                let (key, has) = (key.to_key(), None);
                out.send(from, Msg::RecoverKey { key, has });
            }
            return;
        }
        if self.slots.is_unavailable(cx, &key) || self.is_lost(key) {
            return out.send(from, Msg::Unavailable { key: key.to_key() });
        }
        if self.slots.is_full_for(cx, key) {
            return out.send(from, Msg::Full { key: key.to_key() });
        }
        // A member whose grant was lost gets the grant again, since the home names that member as
        // the owner to all others.
        let next = match live_owner(cx, slot) {
            Some(_) => from.clone(),
            None => self.next_owner(key, owner_for(cx, &key, from)),
        };
        if next == *from {
            self.grant(from, key, passivations, out);
        } else {
            // That node claims the key when the requests of `from` reach it.
            out.send(from, owner_is(&next));
        }
    }

    /// Decides the home's own claim, which it makes for the requests that wait here, including
    /// those of peers. `host` is the node that may own the key: see [`owner_for`].
    pub(crate) fn claim_here(
        &mut self,
        key: Swept<'_>,
        host: &NodeId,
        class: WorkClass,
        out: &mut dyn Effects,
    ) -> ClaimDecision {
        if class == WorkClass::Watch && self.answers_watches(key) {
            return ClaimDecision::Watched;
        }
        if self.admit(&key, (Claimant::Home, class)) != ClaimTurn::Now {
            return ClaimDecision::Wait;
        }
        let (me, slot) = (self.cx.layout.me(), self.slots.get(key));
        if !has_authority(self.cx, self.key_recoveries, &key, slot) {
            self.key_recoveries
                .ask(&self.cx.layout, (&key, slot), None, out);
            return ClaimDecision::Wait;
        }
        let next = self.next_owner(key, host);
        match live_owner(self.cx, slot) {
            Some(owner) if owner != me => ClaimDecision::OwnerIs(owner.clone()),
            _ if self.slots.is_unavailable(self.cx, &key) => ClaimDecision::Unavailable,
            None if self.slots.is_full_for(self.cx, key) => ClaimDecision::Full,
            None if self.is_lost(key) => ClaimDecision::Lost,
            None if next != *me => ClaimDecision::OwnerIs(next),
            Some(_) | None => match self.state_to_grant(key, out) {
                Ok((ver, data)) => ClaimDecision::Grant { ver, data },
                Err(NotLoaded::Lost) => ClaimDecision::Lost,
                Err(NotLoaded::Pending | NotLoaded::Damaged) => ClaimDecision::Wait,
            },
        }
    }

    /// Answers the claims that waited for credit, or for a key recovery.
    pub(crate) fn answer(&mut self, key: Swept<'_>, claims: Claims, out: &mut dyn Effects) {
        for (from, passivations) in claims {
            self.decide(&from, key, passivations, out);
        }
    }

    /// Answers all claims that wait for reports, since this home now has authority over all keys.
    pub(crate) fn end_key_recoveries(&mut self, out: &mut dyn Effects) {
        for (key, claims) in self.key_recoveries.end_all() {
            let key = self.slots.touch(self.cx, &key, out);
            self.answer(key, claims, out);
        }
    }

    /// The owner of `key`, if the owner is another node and this node is the home with authority.
    pub(crate) fn other_owner(&self, key: Swept<'_>) -> Option<NodeId> {
        let slot = self.slots.get(key);
        let owner = live_owner(self.cx, slot).filter(|owner| *owner != self.cx.layout.me())?;
        has_authority(self.cx, self.key_recoveries, &key, slot).then(|| owner.clone())
    }

    /// The member that should own an ownerless key that `host` claims. The target of a move takes
    /// precedence. A member that is short of memory yields to the first host, which usually has the
    /// record already, and a member that cannot read the state to the first reader. If the chosen
    /// member claims the key, the result is the same.
    fn next_owner(&self, key: Swept<'_>, host: &NodeId) -> NodeId {
        self.choose_owner(&key, host, self.activations.is_on_first_host(&key))
            .clone()
    }

    /// As [`next_owner`](Self::next_owner). With `yields`, `host` always yields to the first host.
    fn choose_owner<'a>(&'a self, key: &Key, host: &'a NodeId, yields: bool) -> &'a NodeId {
        let reserved = self.moves.reserved_for(key);
        let wanted = reserved.unwrap_or(host);
        let first = || self.cx.layout.placement().first_host(key);
        let record = self.slots.snapshot_or_stub(key);
        let headroom = &self.cx.headroom;
        // A short keeper with stubs makes each owner evict its actors.
        let is_soon_evicted =
            record.is_some() && !headroom.short.is_empty() && headroom.has_stubs();
        let yields =
            (yields || is_soon_evicted) && reserved.is_none() || headroom.short.contains(wanted);
        let wanted = yields.then(first).flatten().unwrap_or(wanted);
        let reader = record.and_then(|it| reader_instead_of(self.cx, wanted, key, it));
        reader.unwrap_or(wanted)
    }

    /// Records `to` as the unconfirmed owner, and sends it the grant.
    fn grant(&mut self, to: &NodeId, key: Swept<'_>, passivations: u64, out: &mut dyn Effects) {
        debug_assert!(
            live_owner(self.cx, self.slots.get(key)).is_none_or(|owner| owner == to),
            "a key with a live owner is granted to no other member"
        );
        let Ok((ver, data)) = self.state_to_grant(key, out) else {
            let claim = Msg::Claim {
                key: key.to_key(),
                passivations,
                class: WorkClass::default(),
            };
            return self.slots.park(&key, to, claim);
        };
        let (cx, slots) = (self.cx, &mut *self.slots);
        let gen_ = cx.layout.epoch();
        let rec = Rec::with_owner(gen_, ver, &data, cx.layout.shared(to), false);
        Keeper { cx, slots }.store(key, rec, None, out);
        let grant = Msg::Grant {
            key: key.to_key(),
            gen_,
            ver,
            data,
            passivations,
        };
        out.send(to, grant);
    }

    /// The version and the state for a grant, which the caller must make. A stub is loaded first.
    fn state_to_grant(
        &mut self,
        key: Swept<'_>,
        out: &mut dyn Effects,
    ) -> Result<(u64, Blob), NotLoaded> {
        debug_assert!(
            has_authority(self.cx, self.key_recoveries, &key, self.slots.get(key)),
            "only a home with authority grants a key"
        );
        let granted = match self.slots.get(key) {
            Some(Slot::Rec(Rec { ver, .. })) => (
                *ver,
                self.slots.load(self.cx, &key, LoadFor::Grant, out)?.into(),
            ),
            Some(Slot::Own(_)) | None => (self.slots.first_version(), Blob::EMPTY),
        };
        self.moves.granted(&key);
        self.activations.granted(&key);
        if let Some(rec) = self.passivated(&key) {
            out.push(Effect::Granted(key.to_key(), (rec.gen_, rec.ver)));
        }
        Ok(granted)
    }

    /// Replaces the record of a lost key by a later one, for a request that needs no state. Its
    /// state has no bytes, which no actor can read. So a deletion finds that the actor exists, and
    /// a refused import does not lead to `init`.
    pub(crate) fn discard(&mut self, key: Swept<'_>, out: &mut dyn Effects) {
        let (cx, slots) = (self.cx, &mut *self.slots);
        let ver = slots.get(key).map_or(0, |it| it.version().1);
        let (content, mut data) = (SnapshotContent::State(Blob::EMPTY), Vec::new());
        let snapshot = Snapshot {
            content,
            ..Snapshot::default()
        };
        codec::write(&snapshot, &mut data).expect("the codec can serialize every snapshot");
        let rec = Rec::without_owner(cx.layout.epoch(), ver + 1, &data);
        Keeper { cx, slots }.store(key, rec, None, out);
    }

    fn is_lost(&self, key: Swept<'_>) -> bool {
        self.slots.loaded_snapshot(&key) == Err(NotLoaded::Lost)
    }
}

/// The admission of activations. A sweep changes neither the size of a record nor its live owner.
impl Directory<'_> {
    /// Whether the home may begin this work: it has credit, or a place in the queue.
    pub(crate) fn admit_stored(&mut self, key: &Key, work: StoredWork) -> bool {
        self.admit(key, (Claimant::Stored(work), WorkClass::Background)) != ClaimTurn::Dropped
    }

    /// The record of `key`, if a request for it would activate its actor.
    pub(crate) fn passivated(&self, key: &Key) -> Option<&Rec> {
        let slot = self.slots.unswept().get(key);
        slot?
            .as_rec()
            .filter(|_| live_owner(self.cx, slot).is_none())
    }

    fn admit(
        &mut self,
        key: &Key,
        claim @ (claimant, class): (Claimant<'_>, WorkClass),
    ) -> ClaimTurn {
        let cx = self.cx;
        let size = self.size_to_admit(key, class);
        let Some(size @ (_, is_resident)) = size.filter(|_| !self.activations.is_admitted(key))
        else {
            return ClaimTurn::Now;
        };
        let host = match claimant {
            Claimant::Peer(member, _) => owner_for(cx, key, member),
            Claimant::Home | Claimant::Stored(_) => owner_for(cx, key, cx.layout.me()),
        };
        let plan = |this: &Self, yields| {
            let owner = this.choose_owner(key, host, yields);
            Activation::new(cx, key, size, (owner, yields))
        };
        if self.activations.join(cx.tick, key, claim) {
            let current = plan(self, true);
            self.activations.replan(key, current);
            return ClaimTurn::Queued;
        }
        // The first host needs the least memory, and only a home passivates before the barrier.
        let is_offloaded = !is_resident && self.passivated(key).is_some();
        let yields = match cx.barrier.is_complete() {
            true => is_offloaded && class.is_background(),
            false => is_offloaded || cx.headroom.has_stubs(),
        };
        if !yields {
            let on_claimant = plan(self, false);
            if self
                .activations
                .try_admit(cx.tick, key, &on_claimant, class)
            {
                return ClaimTurn::Now;
            }
        }
        let on_first_host = plan(self, true);
        if self
            .activations
            .try_admit(cx.tick, key, &on_first_host, class)
        {
            ClaimTurn::Now
        } else if self.activations.enqueue(cx.tick, key, on_first_host, claim) {
            ClaimTurn::Queued
        } else {
            ClaimTurn::Dropped
        }
    }

    /// The bytes of the record that a claim would activate, and whether they are in memory here.
    /// None if the claim needs no credit. A new actor needs the credit for growth instead, and
    /// backpressure limits the calls to small ones.
    fn size_to_admit(&self, key: &Key, class: WorkClass) -> Option<(usize, bool)> {
        let cx = self.cx;
        if cx.headroom.credits.is_empty() || cx.planted.has(Defect::ActivationsUncounted) {
            return None;
        }
        if self.slots.unswept().get(key).is_none() {
            // A key recovery may bring the record from the disk of a peer.
            let is_unknown =
                cx.headroom.has_stubs() && !has_authority(cx, self.key_recoveries, key, None);
            return is_unknown.then(|| (self.slots.mean_record_bytes(), false));
        }
        let data = &self.passivated(key)?.data;
        let bytes = stub::snapshot_len(data);
        let is_resident = !stub::is_stub(data);
        // Only deletions may be able to free such a member.
        let is_exhausted = |credit: &ActivationCredit| {
            credit.bytes == 0 && cx.headroom.full.contains(&credit.member)
        };
        let needs_credit = match (bytes >= OFFLOAD_BYTES_MIN, class.is_background()) {
            (true, true) => true,
            (true, false) => !is_resident || !cx.headroom.credits.iter().any(is_exhausted),
            (false, is_background) => is_background && cx.headroom.has_stubs(),
        };
        needs_credit.then_some((bytes, is_resident))
    }

    /// Whether this home answers watch requests for `key` itself: see `shard/watchers.rs`.
    fn answers_watches(&self, key: Swept<'_>) -> bool {
        let cx = self.cx;
        let saves_memory = |rec: &Rec| {
            !snapshot::is_stateless(&rec.data)
                && (stub::is_stub(&rec.data) || !cx.headroom.short.is_empty())
        };
        self.passivated(&key).is_some_and(saves_memory)
            && has_authority(cx, self.key_recoveries, &key, self.slots.get(key))
            && !self.slots.is_unavailable(cx, &key)
    }
}

/// Whether this node may answer claims for `key`. It must be the home, and either have been the
/// home since its last complete barrier, or have a report from every member in this epoch. The
/// first condition makes failover immediate for keys whose home did not change.
pub(crate) fn has_authority(
    cx: &StepContext,
    key_recoveries: &KeyRecoveries,
    key: &Key,
    slot: Option<&Slot>,
) -> bool {
    let presumes = cx.planted.has(Defect::NoBarrier)
        || cx.planted.has(Defect::KnownRecordsAtOnce) && matches!(slot, Some(Slot::Rec(_)));
    cx.layout.is_home(key)
        && (cx.layout.was_home_before(key)
            || key_recoveries.has_heard_all(cx, key, slot)
            || presumes)
}

/// The active owner that a record names. An unconfirmed owner counts too: it may have received our
/// grant.
fn live_owner<'a>(cx: &StepContext, slot: Option<&'a Slot>) -> Option<&'a NodeId> {
    let rec = slot?.as_rec()?;
    if cx.planted.has(Defect::RegrantUnconfirmed) && !rec.confirmed {
        return None;
    }
    rec.owner.as_deref().filter(|id| cx.layout.is_active(id))
}

#[cfg(test)]
mod tests {
    //! Tests how the home answers claims.

    use crate::blob::Blob;
    use crate::engine::tests::*;
    use crate::engine::{CallAnswer, Effect, Input, Msg};
    use crate::types::Epoch;

    #[test]
    fn a_home_with_authority_owns_what_nobody_owns() {
        let mut shard = Fixture::of("a@h");
        let effects = shard.ask(1, request(1));
        assert_eq!(starts(&effects), [&Blob::EMPTY]);
        assert_eq!(puts(&effects), ["b@h"]);
        assert_eq!(runs(&effects), 1);
    }

    #[test]
    fn a_node_that_does_not_host_the_type_is_sent_to_the_first_that_does() {
        let key = || ranked(&["a@h", "b@h", "c@h"]);
        for (hosts, first) in [(["a@h", "b@h"], "a@h"), (["b@h", "d@h"], "b@h")] {
            let mut home = Fixture::in_view("a@h", hosted_by(&hosts), key());
            let (key, owner) = (home.key.clone(), id(first));
            let answer = home.claimed("c@h");
            assert_eq!(sent_to("c@h", &answer), [&Msg::OwnerIs { key, owner }]);
        }
        // The home itself forwards its requests.
        let mut home = Fixture::in_view("a@h", hosted_by(&["c@h"]), key());
        let sent = home.ask(1, request(1));
        assert!(matches!(sent_to("c@h", &sent)[..], [Msg::Forward { .. }]));
        assert_eq!(grants(&home.claimed("c@h")), 1);
    }

    #[test]
    fn a_type_that_nobody_hosts_is_refused_until_somebody_does() {
        let key = ranked(&["a@h", "b@h", "c@h"]);
        let mut b = Fixture::in_view("b@h", hosted_by(&[]), key);
        assert_eq!(answers(&b.ask(1, request(1))), [(1, CallAnswer::NotHosted)]);
        // The request may have been executed before.
        assert_eq!(answers(&b.ask(2, retried(2))), [(2, CallAnswer::Unknown)]);
        let mut next = hosted_by(&["c@h"]);
        next.epoch = Epoch(2);
        b.step(Input::Install(next));
        let sent = b.ask(3, request(3));
        assert!(matches!(sent_to("a@h", &sent)[..], [Msg::Claim { .. }]));
    }

    #[test]
    fn an_unconfirmed_grant_is_not_given_to_another() {
        let mut shard = Fixture::of("a@h");
        shard.claimed("b@h");
        let owner_is = shard.owner_is("b@h");
        assert_eq!(sent_to("c@h", &shard.claimed("c@h")), [&owner_is]);
    }

    #[test]
    fn a_lost_grant_is_given_again_to_the_same_node() {
        let mut shard = Fixture::of("a@h");
        let first = shard.claimed("b@h");
        assert!(matches!(sent_to("b@h", &first)[..], [Msg::Grant { .. }]));
        assert_eq!(shard.claimed("b@h"), first);
    }

    #[test]
    fn an_old_claim_of_a_confirmed_owner_is_ignored() {
        let mut shard = Fixture::of("a@h");
        shard.claimed("b@h");
        shard.put("b@h", 1, 1, "1");
        assert_eq!(shard.claimed("b@h"), []);
    }

    #[test]
    fn the_home_forwards_to_the_owner_that_it_knows() {
        let mut shard = Fixture::of("a@h");
        shard.put("b@h", 1, 1, "1");
        let effects = shard.ask(1, request(1));
        assert!(matches!(
            sent_to("b@h", &effects)[..],
            [Msg::Forward { .. }]
        ));
    }

    #[test]
    fn a_claim_before_the_barrier_is_answered_after_it() {
        let mut shard = Fixture::of("b@h");
        shard.step(Input::Install(view(2, &["b@h", "c@h"])));
        assert_eq!(grants(&shard.claimed("c@h")), 0);
        assert_eq!(grants(&shard.claimed("c@h")), 0);
        assert_eq!(grants(&shard.done_by(&["c@h"])), 1);
    }

    /// Existing actors keep working. Only the home refuses a new actor, since only the home knows
    /// that it does not exist.
    #[test]
    fn a_home_without_capacity_refuses_new_actors() {
        let full = |me| {
            let mut shard = Fixture::of(me);
            shard.engine = shard.engine.with_actors_max(0);
            shard
        };
        let mut home = full("a@h");
        let refused = Effect::Answer {
            token: 1,
            answer: CallAnswer::Full,
        };
        assert!(home.ask(1, request(1)).contains(&refused));
        let key = home.key.clone();
        let msg = Msg::Full { key };
        let to = id("c@h");
        let tells = Effect::Send {
            to,
            msg: msg.clone(),
        };
        assert!(home.claimed("c@h").contains(&tells));
        home.put("b@h", 1, 1, "1");
        let granted = home.claimed("c@h");
        assert!(!granted.contains(&tells), "it exists: {granted:?}");

        let mut other = Fixture::of("c@h");
        other.ask(1, request(1));
        assert!(other.hear("a@h", msg).contains(&refused));
    }

    #[test]
    fn a_full_home_still_grants_a_passivated_actor() {
        let mut home = Fixture::of("a@h");
        home.engine = home.engine.with_actors_max(0);
        home.hear("b@h", home.hold(1, 3, "3"));
        assert_eq!(grants(&home.claimed("c@h")), 1);
    }

    #[test]
    fn only_the_home_answers_claims_and_only_those_of_who_stays() {
        let names = ["a@h", "b@h", "c@h"];
        assert_eq!(Fixture::of("c@h").claimed("b@h"), []);
        let view = leaving(1, &names, &["b@h"]);
        let mut home = Fixture::in_view("a@h", view, ranked(&names));
        assert_eq!(home.claimed("b@h"), []);
        assert_eq!(grants(&home.claimed("c@h")), 1);
    }
}
