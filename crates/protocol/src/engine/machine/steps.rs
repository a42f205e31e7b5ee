//! Dispatches each input to its rule.

use super::Engine;
use crate::blob::Blob;
use crate::defect::Defect;
use crate::engine::effect::Effects;
use crate::engine::input::{Input, Ran};
use crate::engine::queues::mailboxes::MailboxReport;
use crate::engine::queues::pending::{Origin, PendingRequest};
use crate::engine::replication::refresh::{self, RefreshedRecord};
use crate::engine::replication::{actor, owner};
use crate::engine::request::{CallAnswer, Request};
use crate::engine::slots::{Slot, Swept};
use crate::types::{Epoch, Key, NodeId};

/// The retransmission timeout: for how many ticks a message may stay unanswered before it is sent
/// again.
const RESEND_AFTER: u64 = 2;

impl Engine {
    /// Handles one input. `leased`: whether this node may answer clients right now, as a member of
    /// the view that this shard has installed.
    pub fn handle(&mut self, leased: bool, input: Input, out: &mut dyn Effects) {
        match input {
            Input::Request {
                token,
                key,
                request,
                hint,
            } => return self.ask(token, key, request, hint, out),
            Input::Ran { key, gen_, ran } => return self.ran(leased, (&key, gen_), ran, out),
            Input::Message { from, epoch, msg } => self.message(leased, &from, epoch, msg, out),
            Input::List {
                token,
                kind,
                from,
                selection,
            } => self
                .lister()
                .list(leased, token, kind, from, *selection, out),
            Input::Locate { token, key } => {
                let key = self.touch(&key, out);
                self.locator().locate(leased, token, &key, out);
            }
            Input::Cancel { key, token } => {
                let key = self.touch(&key, out);
                self.cancel(key, token, out);
            }
            Input::Exited { key, gen_, again } => {
                let key = self.touch(&key, out);
                if let Some(mut own) = self.slots.owned_in(key, gen_) {
                    actor::exited(&mut own, again, self.cx.planted, out);
                }
            }
            Input::Restart { key, gen_ } => {
                let key = self.touch(&key, out);
                if let Some(mut own) = self.slots.owned_in(key, gen_) {
                    actor::restart(&mut own, self.cx.planted, out);
                }
            }
            Input::Passivate { key, gen_ } => {
                let key = self.touch(&key, out);
                self.passivate(key, gen_, out);
            }
            Input::Move { key, gen_, to } => {
                if self.may_move(&key, gen_, &to) {
                    self.moves.begin(&key, to, self.cx.tick);
                }
            }
            Input::Headroom(headroom) => self.set_headroom(leased, *headroom, out),
            Input::DropSurplus => self.slots.drop_surplus_early(&self.cx),
            Input::Loaded(loaded) => {
                let (key, stub, data) = *loaded;
                self.slots.loaded(&self.cx, (&key, &stub), data, out);
                self.resume(leased, &key, out);
            }
            Input::LoadDeferred(load) => self.slots.defer_load(&self.cx, &load, out),
            Input::Offloaded(records) => {
                for record in records {
                    self.slots.offloaded(&self.cx, record);
                }
            }
            Input::Install(view) => self.install(leased, view, None, out),
            Input::Synced(epoch) => {
                self.slots.timers().end_backoffs();
                self.trials().synced(epoch, out);
            }
            Input::Repair => self.slots.repair_next(&self.cx, out),
            Input::Tick => {
                self.cx.tick += 1;
                self.slots.drop_tombstones_alone(&self.cx);
                self.slots.tick(&self.cx, out);
                self.offers.tick(&self.cx);
                self.mailboxes.tick(self.cx.tick, |key| {
                    let own = self.slots.unswept().get(key).and_then(Slot::as_own);
                    own.is_some_and(|own| !own.running.is_empty())
                });
                let late = self.moves.expire(self.cx.tick);
                self.router().resume(&late, out);
                self.resend(leased, RESEND_AFTER, out);
                self.pending_requests.reply_cache.tick(out);
            }
            Input::Linked => {
                self.forwards.linked();
                self.resend(leased, 0, out);
            }
            Input::Leased => self.revisit_lagging(leased, None, out),
            Input::Quiesce => {
                self.leave.quiesce();
                if !self.cx.planted.has(Defect::LeaverDropsReplies) {
                    self.pending_requests.reply_cache.drain(out);
                }
            }
            Input::Refuse => self.refuse(out),
        }
        self.follow_up(out);
    }

    /// Replaces an outdated record by a later version from its owner, if that is safe now.
    pub fn refresh(&mut self, record: &RefreshedRecord, out: &mut dyn Effects) {
        refresh::apply(&self.cx, &mut self.slots, record, out);
        self.follow_up(out);
    }

    /// Handles an [`Input::Request`]. This input and the ones below are frequent, so callers pass
    /// their fields directly and need not build an [`Input`].
    pub fn ask(
        &mut self,
        token: u64,
        key: Key,
        request: Request,
        hint: Option<NodeId>,
        out: &mut dyn Effects,
    ) {
        self.admit(key, token, request, hint, out);
        self.follow_up(out);
    }

    /// As [`ask`](Self::ask), for a request from an actor on this node. It is accepted even if this
    /// node is about to leave.
    pub fn ask_inside(
        &mut self,
        token: u64,
        key: Key,
        request: Request,
        hint: Option<NodeId>,
        out: &mut dyn Effects,
    ) {
        self.accept(key, Origin::Local(token), request, hint, out);
        self.follow_up(out);
    }

    /// Handles the outcome of a request that a local client sent to the actor directly, bypassing
    /// this shard.
    pub fn served(
        &mut self,
        leased: bool,
        (key, gen_): (&Key, Epoch),
        (token, request): (u64, Request),
        ran: Ran,
        out: &mut dyn Effects,
    ) {
        let key = self.touch(key, out);
        match self.owner(key, gen_) {
            Some(mut owner) => owner.served(leased, token, request, ran, out),
            // No node has the state after this request, so we handle the request as a new one.
            None => self.admit(key.to_key(), token, request, None, out),
        }
        self.follow_up(out);
    }

    /// Handles an [`Input::Ran`]. `gen_` is the generation of the actor.
    pub fn ran(
        &mut self,
        leased: bool,
        (key, gen_): (&Key, Epoch),
        ran: Ran,
        out: &mut dyn Effects,
    ) {
        let key = self.touch(key, out);
        if let Some(mut owner) = self.owner(key, gen_) {
            owner.ran(leased, ran, out);
        }
        self.follow_up(out);
    }

    /// Handles a version with which an actor announces an attempt: see `attempts.rs`.
    pub fn announce(&mut self, (key, gen_): (&Key, Epoch), data: Blob, out: &mut dyn Effects) {
        let key = self.touch(key, out);
        if let Some(mut owner) = self.owner(key, gen_) {
            owner.announce(data, out);
        }
        self.follow_up(out);
    }

    /// Handles the report of an actor about its mailbox.
    pub fn mailbox_report(
        &mut self,
        (key, gen_): (&Key, Epoch),
        report: MailboxReport,
        out: &mut dyn Effects,
    ) {
        let swept = self.touch(key, out);
        if let Some(mut own) = self.slots.owned_in(swept, gen_) {
            let tick = self.cx.tick;
            match report {
                MailboxReport::Took(queue, took) => {
                    self.mailboxes.record_time(key, queue, took, tick)
                }
                MailboxReport::Direct(id) => self.mailboxes.record_direct(key, id, tick),
                MailboxReport::Overtakes(queue) => {
                    actor::overtake(&mut own, queue, self.cx.planted)
                }
            }
        }
        self.follow_up(out);
    }

    /// Handles a reply that an actor gave before the request's turn. The actor had not begun to
    /// handle the request, and changed nothing.
    pub fn answered_early(
        &mut self,
        (key, gen_): (&Key, Epoch),
        request: &Request,
        reply: Blob,
        out: &mut dyn Effects,
    ) {
        let key = self.touch(key, out);
        if let Some(mut owner) = self.owner(key, gen_) {
            owner.answer_early(request, reply, out);
        }
        self.follow_up(out);
    }

    /// Answers a committed read that an [`Effect::Run`](super::super::Effect::Run) is about to pass
    /// to its actor. Returns false if the actor must get it.
    pub(crate) fn read_committed(
        &mut self,
        leased: bool,
        (key, gen_): (&Key, Epoch),
        request: &Request,
        out: &mut dyn Effects,
    ) -> bool {
        let key = self.touch(key, out);
        let owner = self.owner(key, gen_);
        let is_taken = owner.is_some_and(|mut it| it.read_committed(leased, request, out));
        self.follow_up(out);
        is_taken
    }

    /// Replaces the snapshot of an actor by one with the same version and more requests in its
    /// dedup window. Those requests changed nothing, so the keepers do not need them yet. Returns
    /// false, and changes nothing, if the actor has another version.
    pub fn remember(&mut self, (key, gen_): (&Key, Epoch), ver: u64, data: Blob) -> bool {
        self.slots.remember(key, gen_, ver, data)
    }

    /// Records that the connection to a peer has ended. That peer is assumed to receive no requests
    /// until any peer connects.
    pub fn unlinked(&mut self, peer: &NodeId) {
        self.forwards.unlinked(peer);
    }

    /// Records, just before a view is installed, which nodes are missing from it because they left
    /// gracefully.
    pub fn record_leavers(&mut self, left: Vec<NodeId>) {
        self.probation.record_leavers(left);
    }

    /// Consumes the engine. Returns the tokens of all local requests, each with whether the request
    /// may have been executed.
    pub fn into_pending_tokens(self) -> Vec<(u64, bool)> {
        let unstarted =
            |pending: &PendingRequest| Some((pending.token()?, pending.request().again));
        let started = |pending: &PendingRequest| Some((pending.token()?, true));
        let mut tokens = Vec::new();
        for own in self.slots.unswept().values().filter_map(Slot::as_own) {
            tokens.extend(own.running.iter().filter_map(unstarted));
            tokens.extend(own.waiting.iter().filter_map(|it| started(it.pending())));
        }
        tokens.extend(
            self.durable
                .replies()
                .filter_map(|it| started(it.pending())),
        );
        tokens.extend(self.unrouted.requests().filter_map(unstarted));
        tokens.extend(self.forwards.requests().filter_map(started));
        tokens.extend(self.probation.requests().filter_map(started));
        let asked = [self.queries.tokens(), self.scans.tokens()].concat();
        tokens.extend(asked.into_iter().map(|token| (token, false)));
        tokens
    }

    /// Accepts the request of a local client, unless this node is about to leave.
    fn admit(
        &mut self,
        key: Key,
        token: u64,
        request: Request,
        hint: Option<NodeId>,
        out: &mut dyn Effects,
    ) {
        if self.leave.is_quiescing() {
            self.touch(&key, out);
            return out.answer(token, CallAnswer::Leaving);
        }
        self.accept(key, Origin::Local(token), request, hint, out);
    }

    /// Passivates an actor if that is allowed. If the actor is moving, routes its deferred requests
    /// to the target.
    fn passivate(&mut self, key: Swept<'_>, gen_: Epoch, out: &mut dyn Effects) {
        let planted = self.cx.planted;
        let skips_drain = planted.has(Defect::MoveWithoutDrain) && self.moves.is_draining(&key);
        if !self.may_passivate(&key, gen_) && !skips_drain {
            return;
        }
        let bytes = self.slots.snapshot_or_stub(&key).map_or(0, <[u8]>::len);
        self.passivations
            .passivate(&self.cx, &mut self.slots, key, out);
        if let Some(to) = self.moves.end(&key) {
            self.router().follow_move(key, to, out);
        }
        if self.activations.refund(self.cx.layout.me(), bytes) {
            self.admit_waiting(out);
        }
    }

    /// Drops a request or a query that its client has cancelled, unless a running actor of this
    /// node has it.
    fn cancel(&mut self, key: Swept<'_>, token: u64, out: &mut dyn Effects) {
        self.locator().close(token);
        let (forwarded, returned) = self.forwards.withdraw(&self.cx, token, out).unzip();
        let pending = forwarded
            .or_else(|| self.probation.withdraw(token))
            .or_else(|| self.unrouted.withdraw(&key, token))
            .or_else(|| actor::withdraw(&mut self.slots.owned(key)?, token));
        if let Some(pending) = pending {
            self.pending_requests.discard(pending);
        }
        self.trials().take_back(returned.unwrap_or_default(), out);
    }

    /// Rejects all requests that have not started, since this node does not serve. Requests of
    /// peers are dropped without an answer: the peers retransmit them.
    fn refuse(&mut self, out: &mut dyn Effects) {
        self.trials().refuse(out);
        self.router().drop_requests_of_peers();
        for key in self.unrouted.keys() {
            for pending in self.unrouted.take(&key) {
                self.pending_requests
                    .finish(pending, CallAnswer::NotServing, out);
            }
        }
        self.locator().refuse(out);
        self.scans.refuse(out);
    }

    /// Makes each rule retransmit the messages that have had no acknowledgement or answer for `age`
    /// ticks.
    fn resend(&mut self, leased: bool, age: u64, out: &mut dyn Effects) {
        if let Some(put_by) = self.cx.tick.checked_sub(age) {
            self.revisit_lagging(leased, Some(put_by), out);
        }
        if age == 0 {
            self.slots.reopen_copies();
            self.key_recoveries.ask_again(&self.cx.layout, out);
        } else {
            self.slots.resend_copies(&self.cx, age, out);
        }
        // Further offers would pile up in the peer queues.
        if !self.awaits_loads() {
            self.slots.repair_next(&self.cx, out);
        }
        self.router().claim_again(age, out);
        self.forwards.resend(self.cx.tick, age, out);
        self.resend_syncs(age, out);
        self.trials().try_next(out);
        self.locator().ask_again(leased, out);
        self.lister().ask_again(leased, out);
        self.cx.barrier.resend(&self.cx.layout, out);
    }

    pub(super) fn revisit_lagging(
        &mut self,
        leased: bool,
        put_by: Option<u64>,
        out: &mut dyn Effects,
    ) {
        let replies = (&mut self.pending_requests, &mut self.durable);
        owner::revisit_lagging(&self.cx, &mut self.slots, replies, leased, put_by, out);
    }
}
