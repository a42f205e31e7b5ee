//! Routes a request to the owner of its key. If this node does not know the owner, the request
//! waits, and the node claims the key.
//!
//! ```text
//!   request ──▶ a hint, or our own directory, names the owner ──────────────▶ forwarded
//!          └──▶ waits ── Claim ──▶ home ──┬── OwnerIs ──────────────────────▶ forwarded
//!                                         ├── Grant: this node is the owner ─▶ to the actor
//!                                         └── Full, Unavailable ────────────▶ refused
//! ```
//!
//! Rule: **Claim** (directory).
//!
//! A node that steps out still has clients, but must own nothing. It claims no key, and forwards
//! the request to the home instead. That treats it like one with a wrong hint.
//!
//! The state of the rule is the [`Unrouted`] requests. [`Router`] passes them to an actor or to
//! [`Forwards`], or ends them in [`PendingRequests`]. If this node is the home, the router calls
//! the directory instead of sending a message.

use super::forwards::Forwards;
use crate::blob::Blob;
use crate::defect::Defect;
use crate::engine::effect::{Effect, Effects};
use crate::engine::epoch::context::StepContext;
use crate::engine::epoch::readers::{discard_id, needs_host, owner_for, replaces_state};
use crate::engine::home::directory::{ClaimDecision, Directory};
use crate::engine::home::key_recovery::{KeyRecoveries, KeyRecoveryResult};
use crate::engine::messages::{Msg, Report};
use crate::engine::queues::activations::Activations;
use crate::engine::queues::moves::Moves;
use crate::engine::queues::pending::{PendingRequest, PendingRequests};
use crate::engine::queues::unrouted::Unrouted;
use crate::engine::replication::keeper::Keeper;
use crate::engine::replication::leave::LeaveState;
use crate::engine::replication::passivation::Passivations;
use crate::engine::replication::{actor, owner};
use crate::engine::request::{CallAnswer, WorkClass};
use crate::engine::slots::{NotLoaded, Slots, Swept};
use crate::types::{Epoch, Key, NodeId};

/// While members have stubs, thousands of claims of background work may wait for credit. So they
/// are retransmitted after this multiple of the usual time.
const BACKGROUND_AGE_FACTOR: u64 = 5;

/// The routing rule, with everything that it may touch.
pub(crate) struct Router<'a> {
    pub(crate) cx: &'a StepContext,
    pub(crate) unrouted: &'a mut Unrouted,
    pub(crate) forwards: &'a mut Forwards,
    pub(crate) pending_requests: &'a mut PendingRequests,
    pub(crate) slots: &'a mut Slots,
    pub(crate) key_recoveries: &'a mut KeyRecoveries,
    pub(crate) moves: &'a mut Moves,
    pub(crate) activations: &'a mut Activations,
    pub(crate) passivations: &'a Passivations,
    pub(crate) leave: &'a LeaveState,
}

impl Router<'_> {
    /// The node that a request can go to at once, without a claim.
    pub(crate) fn known_owner(
        &mut self,
        key: Swept<'_>,
        pending: &PendingRequest,
        hint: Option<NodeId>,
    ) -> Option<NodeId> {
        let layout = &self.cx.layout;
        if !self.may_go(&key, pending) || !self.may_forward() {
            return None;
        }
        let is_active = |id: &_| layout.can_serve(id) || self.cx.planted.has(Defect::HintUnchecked);
        let hint = hint.filter(|owner| owner != layout.me() && is_active(owner));
        hint.or_else(|| self.directory().other_owner(key))
    }

    /// Sends a request to its owner: see [`Forwards::pass_on`].
    pub(crate) fn pass_on(
        &mut self,
        key: Key,
        to: NodeId,
        pending: PendingRequest,
        out: &mut dyn Effects,
    ) {
        self.forwards
            .pass_on(self.cx, self.pending_requests, key, to, pending, out);
    }

    /// Queues a request until we know the owner, or are the owner.
    pub(crate) fn wait(&mut self, key: Swept<'_>, pending: PendingRequest, out: &mut dyn Effects) {
        let may_go = self.may_go(&key, &pending);
        self.unrouted.push(&key, pending, self.passivations.count());
        if may_go {
            self.claim(key, out);
        }
    }

    /// Retransmits the request of a local client under a new view. It goes to the same node `to`
    /// if that can serve, since `to` may have cached its reply.
    pub(crate) fn retransmit(
        &mut self,
        key: Key,
        pending: PendingRequest,
        to: NodeId,
        out: &mut dyn Effects,
    ) {
        let layout = &self.cx.layout;
        if layout.can_serve(&to)
            && self.may_forward()
            && to != *layout.me()
            && !self.cx.planted.has(Defect::RetransmittedElsewhere)
        {
            return self.pass_on(key, to, pending, out);
        }
        self.retry(&key, pending, Some(to), out);
    }

    /// Routes the request of a local client again. `hint`: the node that was to handle it.
    pub(crate) fn retry(
        &mut self,
        key: &Key,
        pending: PendingRequest,
        hint: Option<NodeId>,
        out: &mut dyn Effects,
    ) {
        let key = self.slots.touch(self.cx, key, out);
        if let Some(mut own) = self
            .slots
            .owned(key)
            .filter(|_| !self.moves.is_draining(&key))
        {
            return actor::run(&mut own, pending, self.cx.planted, out);
        }
        match self.known_owner(key, &pending, hint) {
            Some(owner) => self.pass_on(key.to_key(), owner, pending, out),
            None => self.wait(key, pending, out),
        }
    }

    /// Retransmits the claims that are at least `age` ticks old.
    pub(crate) fn claim_again(&mut self, age: u64, out: &mut dyn Effects) {
        let has_stubs = self.cx.headroom.has_stubs();
        let age = |class: WorkClass| match has_stubs && class.is_background() {
            true => age * BACKGROUND_AGE_FACTOR,
            false => age,
        };
        for key in self.unrouted.due(self.cx.tick, age) {
            let key = self.slots.touch(self.cx, &key, out);
            self.claim(key, out);
        }
    }

    /// Drops the waiting requests of peers, which forward them again under a new view.
    pub(crate) fn drop_requests_of_peers(&mut self) {
        for key in self.unrouted.keys() {
            let discard = |pending| self.pending_requests.discard(pending);
            self.unrouted
                .take_if(&key, PendingRequest::is_from_peer, discard);
        }
    }

    /// Forwards the waiting requests to `owner`, which the home has named.
    pub(crate) fn owner_is(&mut self, key: Swept<'_>, owner: &NodeId, out: &mut dyn Effects) {
        let layout = &self.cx.layout;
        if !self.slots.is_owned(key) && owner != layout.me() && layout.is_active(owner) {
            self.forward(&key, owner, out);
        }
    }

    /// Handles a grant from the home, which makes this node the owner.
    pub(crate) fn granted(
        &mut self,
        key: Swept<'_>,
        gen_: Epoch,
        ver: u64,
        data: Blob,
        passivations: u64,
        out: &mut dyn Effects,
    ) {
        let (cx, me) = (self.cx, self.cx.layout.me());
        let timely = (gen_ == cx.layout.epoch() || cx.planted.has(Defect::LateGrant))
            && self
                .passivations
                .allow_grant(cx, self.unrouted, &key, passivations);
        let hosts = owner_for(cx, &key, me) == me;
        if !self.slots.is_owned(key) && cx.layout.serves() && timely && hosts {
            self.own(key, gen_, ver, data, out);
        }
    }

    /// Asks the home to reserve a key that was just passivated for the member `to`, and routes the
    /// deferred requests.
    pub(crate) fn follow_move(&mut self, key: Swept<'_>, to: NodeId, out: &mut dyn Effects) {
        let (cx, key_again) = (self.cx, key.to_key());
        if !cx.planted.has(Defect::MoveKeepsClaims) {
            self.unrouted.renew(&key, self.passivations.count());
        }
        match cx.layout.placement().home(&key) {
            Some(home) if home != cx.layout.me() => {
                out.send(home, Msg::Reserve { key: key_again, to })
            }
            Some(_) | None => {
                self.moves.reserve(key_again, to, cx.tick);
                self.claim(key, out);
            }
        }
    }

    /// Passes the deferred requests to their actors, whose moves are cancelled.
    pub(crate) fn resume(&mut self, keys: &[Key], out: &mut dyn Effects) {
        for key in keys {
            let key = self.slots.touch(self.cx, key, out);
            self.run_waiting(key, out);
        }
    }

    /// Records that `from` has acknowledged our Hold. A home ignores the claims of a former owner
    /// until it has the record, so we claim again.
    pub(crate) fn hold_ack(
        &mut self,
        from: &NodeId,
        key: Swept<'_>,
        gen_: Epoch,
        ver: u64,
        out: &mut dyn Effects,
    ) {
        let layout = &self.cx.layout;
        self.slots.hold_ack(self.cx, from, key, gen_, ver);
        self.slots.release(self.cx, &key, Some(from), out);
        if self.unrouted.count(&key) > 0 && layout.placement().home(&key) == Some(from) {
            self.claim(key, out);
        }
    }

    /// Rejects the requests that wait for `key`, since nobody can own it.
    pub(crate) fn reject(&mut self, key: &Key, why: &CallAnswer, out: &mut dyn Effects) {
        for pending in self.unrouted.take(key) {
            self.pending_requests.finish(pending, why.clone(), out);
        }
    }

    /// Rejects the calls of handlers that wait for `key`, since there is no memory to activate it.
    pub(crate) fn reject_nested(&mut self, key: &Key, out: &mut dyn Effects) {
        let is_nested = |pending: &PendingRequest| pending.request().class == WorkClass::Nested;
        let reject = |pending| {
            self.pending_requests
                .finish(pending, CallAnswer::Overloaded, out)
        };
        self.unrouted.take_if(key, is_nested, reject);
    }

    /// Passes a member's report to the key recovery. If the recovery has a result, the claims of
    /// peers are served before our own requests. Returns whether the reports give this home
    /// authority. The caller then ends the recovery.
    #[must_use]
    pub(crate) fn reported(
        &mut self,
        from: &NodeId,
        key: Swept<'_>,
        report: Report,
        out: &mut dyn Effects,
    ) -> bool {
        let mut keeper = Keeper {
            cx: self.cx,
            slots: self.slots,
        };
        match self
            .key_recoveries
            .report(&mut keeper, from, key, report, out)
        {
            Some(KeyRecoveryResult::Owner) => self.owner_is(key, from, out),
            Some(KeyRecoveryResult::Authority(claims)) => {
                self.directory().answer(key, claims, out);
                self.claim(key, out);
                return true;
            }
            None => {}
        }
        false
    }

    /// Handles the answer of the `home` that `key` is unavailable. Only the home knows whether a
    /// request may replace the state all the same.
    pub(crate) fn unavailable(&mut self, key: Swept<'_>, home: &NodeId, out: &mut dyn Effects) {
        self.reject_unless_replacing(&key, out);
        self.owner_is(key, home, out);
    }

    /// Rejects the requests that need the state of an unavailable key.
    fn reject_unless_replacing(&mut self, key: &Key, out: &mut dyn Effects) {
        let reject = |it| {
            self.pending_requests
                .finish(it, CallAnswer::Unavailable, out)
        };
        self.unrouted
            .take_if(key, |it| !replaces_state(it.request()), reject);
    }

    /// Finds the owner of `key` for the requests that wait for it, or makes this node the owner.
    pub(crate) fn claim(&mut self, key: Swept<'_>, out: &mut dyn Effects) {
        let (cx, layout) = (self.cx, &self.cx.layout);
        if self.is_stepping_out()
            && let Some(home) = layout.placement().home(&key)
        {
            return self.forward(&key, home, out);
        }
        // A leaving node may own the key and still have requests of peers that wait for it. It must
        // not claim the key: the home may not know the owner yet, and would grant the key again,
        // with a later generation than that of the owner's copies.
        if !layout.serves() || self.slots.is_owned(key) {
            return;
        }
        let placement = layout.placement();
        if !placement.hosts(layout.me(), key.kind()) && placement.first_host(&key).is_none() {
            let refuse = |it| self.pending_requests.finish(it, CallAnswer::NotHosted, out);
            self.unrouted
                .take_if(&key, |it| needs_host(it.request()), refuse);
        }
        let Some((passivations, class)) = self.unrouted.record_claim(&key, cx.tick) else {
            return;
        };
        let host = owner_for(cx, &key, layout.me());
        let Some(home) = layout.placement().home(&key) else {
            return;
        };
        if home != layout.me() {
            let key = key.to_key();
            return out.send(
                home,
                Msg::Claim {
                    key,
                    passivations,
                    class,
                },
            );
        }
        match self.directory().claim_here(key, host, class, out) {
            ClaimDecision::Wait => {}
            ClaimDecision::Watched => out.push(Effect::Watched(key.to_key())),
            ClaimDecision::OwnerIs(owner) => self.forward(&key, &owner, out),
            ClaimDecision::Full => self.reject(&key, &CallAnswer::Full, out),
            ClaimDecision::Unavailable => self.reject(&key, &CallAnswer::Unavailable, out),
            ClaimDecision::Lost => {
                self.reject_unless_replacing(&key, out);
                if cx.headroom.is_full_for(layout, &key) {
                    self.reject(&key, &CallAnswer::Full, out);
                } else if self.may_replace_lost(&key, out) {
                    self.directory().discard(key, out);
                    self.claim(key, out);
                }
            }
            ClaimDecision::Grant { ver, data } => self.own(key, layout.epoch(), ver, data, out),
        }
    }

    /// Whether a waiting request may replace the record of a lost key now. A deletion or an import
    /// may at once. Of the discards, the latest one needs its rereads.
    fn may_replace_lost(&mut self, key: &Key, out: &mut dyn Effects) -> bool {
        let mut latest = None;
        for pending in self.unrouted.of(key) {
            latest = discard_id(pending.request());
            if latest.is_none() {
                return true;
            }
        }
        latest.is_some_and(|id| self.slots.reread(self.cx, key, id, out) == Err(NotLoaded::Lost))
    }

    /// Makes this node the owner of `key`, and passes the waiting requests to the actor.
    fn own(&mut self, key: Swept<'_>, gen_: Epoch, ver: u64, data: Blob, out: &mut dyn Effects) {
        owner::take_key(self.cx, self.slots, key, gen_, ver, data, out);
        self.run_waiting(key, out);
    }

    /// Passes the requests that wait for an owned key to its actor.
    fn run_waiting(&mut self, key: Swept<'_>, out: &mut dyn Effects) {
        if let Some(mut own) = self.slots.owned(key) {
            let may_run = |pending: &PendingRequest| !self.leave.defers(pending);
            let run = |pending| actor::run(&mut own, pending, self.cx.planted, out);
            self.unrouted.take_if(&key, may_run, run);
        }
    }

    /// Sends the waiting requests of a key to the node that owns it.
    fn forward(&mut self, key: &Key, owner: &NodeId, out: &mut dyn Effects) {
        for pending in self.unrouted.take(key) {
            self.pass_on(key.clone(), owner.clone(), pending, out);
        }
    }

    /// Whether this node forwards the requests of its clients.
    fn may_forward(&self) -> bool {
        self.cx.layout.serves() || self.is_stepping_out()
    }

    /// Whether this node is leaving a view that serves, although it was not told to stop.
    fn is_stepping_out(&self) -> bool {
        let layout = &self.cx.layout;
        !layout.is_active(layout.me())
            && layout.is_durable()
            && layout.has_enough_members()
            && !self.leave.is_quiescing()
    }

    /// Whether a request may be routed now. It must not overtake the waiting requests for its key.
    fn may_go(&self, key: &Key, pending: &PendingRequest) -> bool {
        self.unrouted.count(key) == 0 && !self.leave.defers(pending) && !self.moves.is_draining(key)
    }

    fn directory(&mut self) -> Directory<'_> {
        Directory {
            cx: self.cx,
            slots: self.slots,
            key_recoveries: self.key_recoveries,
            moves: self.moves,
            activations: self.activations,
        }
    }
}

#[cfg(test)]
mod tests {
    //! Tests how a request finds the owner of its key.

    use crate::engine::tests::*;
    use crate::engine::{Input, Msg};
    use crate::types::Epoch;

    #[test]
    fn a_node_that_is_not_the_home_claims() {
        let mut shard = Fixture::of("c@h");
        let effects = shard.ask(1, request(1));
        assert_eq!(
            sent_to("a@h", &effects),
            [&Msg::Claim {
                key: shard.key.clone(),
                passivations: 0,
                class: Default::default()
            }]
        );
    }

    #[test]
    fn a_second_grant_changes_nothing() {
        let mut shard = Fixture::of("c@h");
        shard.ask(1, request(1));
        shard.granted(0, "", 0);
        shard.ran("one", Some("1"));
        assert_eq!(shard.granted(0, "", 0), []);
        assert_eq!(
            shard.engine.owned_state(&shard.key),
            Some((Epoch(1), 1, &data("1")))
        );
    }

    #[test]
    fn a_client_that_cancels_is_forgotten_if_nothing_has_started() {
        let mut shard = Fixture::of("c@h");
        shard.ask(1, request(1));
        shard.cancel(1);
        let effects = shard.granted(0, "", 0);
        assert_eq!(runs(&effects), 0);
        assert_eq!(shard.engine.into_pending_tokens(), []);
    }

    #[test]
    fn a_hint_saves_the_question_to_the_home() {
        let mut shard = Fixture::of("c@h");
        let effects = shard.ask_with(Some("b@h"), 1, request(1));
        assert_eq!(sent_to("a@h", &effects), [] as [&Msg; 0]);
        assert!(matches!(
            sent_to("b@h", &effects)[..],
            [Msg::Forward { .. }]
        ));
        // A hint that names this node itself, or a node that is not a member, is ignored.
        for (token, hint) in [(2, "c@h"), (3, "d@h")] {
            let mut shard = Fixture::of("c@h");
            let effects = shard.ask_with(Some(hint), token, request(token.into()));
            assert!(
                matches!(sent_to("a@h", &effects)[..], [Msg::Claim { .. }]),
                "{hint}"
            );
        }
    }

    #[test]
    fn who_gets_a_request_by_a_wrong_hint_asks_the_home() {
        let mut shard = Fixture::of("b@h");
        let forward = shard.forward(1, request(1));
        let effects = shard.hear("c@h", forward);
        assert!(matches!(sent_to("a@h", &effects)[..], [Msg::Claim { .. }]));
    }

    #[test]
    fn what_peers_forwarded_under_the_last_view_is_dropped() {
        let mut shard = Fixture::of("c@h");
        let forward = shard.forward(5, request(5));
        let effects = shard.hear("b@h", forward);
        assert!(matches!(sent_to("a@h", &effects)[..], [Msg::Claim { .. }]));
        let effects = shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
        assert_eq!(claims_to("a@h", &effects), 0);
        shard.engine.audit().expect("the audit passes");
    }

    #[test]
    fn a_request_does_not_overtake_those_that_wait() {
        let mut shard = Fixture::of("c@h");
        shard.ask(1, request(1));
        assert_eq!(shard.ask_with(Some("b@h"), 2, request(2)), []);
    }

    #[test]
    fn after_a_client_cancels_the_next_one_claims_at_once() {
        let mut shard = Fixture::of("c@h");
        shard.ask(1, request(1));
        shard.cancel(1);
        let effects = shard.ask(2, request(2));
        assert!(matches!(sent_to("a@h", &effects)[..], [Msg::Claim { .. }]));
    }

    #[test]
    fn a_node_that_is_called_the_owner_by_mistake_sends_itself_nothing() {
        let mut shard = Fixture::of("c@h");
        shard.ask(1, request(1));
        assert_eq!(shard.hear("a@h", shard.owner_is("c@h")), []);
    }

    #[test]
    fn who_waits_for_a_key_claims_it_at_once_under_a_new_view() {
        let mut shard = Fixture::of("c@h");
        shard.ask(1, request(1));
        let effects = shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
        assert_ne!(claims_to("a@h", &effects), 0);
    }
}
