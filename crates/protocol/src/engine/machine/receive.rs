//! Validates each message from a peer, and dispatches it to its rule.

use super::Engine;
use crate::delta::Delta;
use crate::engine::effect::{Effect, Effects};
use crate::engine::epoch::validate::{self, RejectReason};
use crate::engine::home::key_recovery;
use crate::engine::messages::{Copied, DelegatedReply, Msg, Patch};
use crate::engine::queues::pending::Origin;
use crate::engine::replication::{delegation, offers};
use crate::engine::request::CallAnswer;
use crate::engine::slots::{DiskNeed, PREFETCHED, Rec, Slot};
use crate::stub;
use crate::types::{Epoch, Key, KeyRef, NodeId};

impl Engine {
    /// Handles an [`Input::Message`](super::super::Input::Message).
    pub fn receive(
        &mut self,
        leased: bool,
        from: &NodeId,
        epoch: Epoch,
        msg: Msg,
        out: &mut dyn Effects,
    ) {
        self.message(leased, from, epoch, msg, out);
        self.follow_up(out);
    }

    /// Handles a Put or a Hold of the installed epoch, as `receive` does. Returns whether we keep
    /// the copy. The caller batches the acknowledgements: one for each copy would double the
    /// traffic.
    pub fn keep(
        &mut self,
        from: &NodeId,
        key: KeyRef<'_>,
        copied: Copied<'_>,
        out: &mut dyn Effects,
    ) -> bool {
        self.keep_with(from, key, copied, None, out)
    }

    /// As [`keep`](Self::keep). `delta` has made the copy from the record here.
    fn keep_with(
        &mut self,
        from: &NodeId,
        key: KeyRef<'_>,
        copied: Copied<'_>,
        delta: Option<&Delta>,
        out: &mut dyn Effects,
    ) -> bool {
        if !self.view().contains(from) {
            out.push(Effect::ShowView(from.clone()));
            return false;
        }
        let Copied { gen_, ver, .. } = copied;
        let kept = if let Err(reason) = validate::snapshot(copied.data, copied.is_hold) {
            Err(reason)
        } else if copied.is_hold {
            let key = key.to_key();
            validate::hold(&self.cx.layout, &key, gen_, ver)
                .map(|()| self.hold(from, &key, copied, out))
        } else {
            validate::put(&self.cx.layout, key, gen_, ver).map(|()| {
                let key = self.slots.touch_ref(&self.cx, key, out);
                self.keeper().put(from, key, copied, delta, true, out)
            })
        };
        self.follow_up(out);
        kept.unwrap_or_else(|reason| {
            out.refuse(from, reason);
            false
        })
    }

    /// Handles a batched acknowledgement of copies that `from` keeps in the installed epoch. Each
    /// entry has the key, whether the copy is a Hold, its generation and its version.
    pub fn kept(
        &mut self,
        leased: bool,
        from: &NodeId,
        copies: &[(Key, (bool, Epoch, u64))],
        out: &mut dyn Effects,
    ) {
        for copies in copies.chunks(PREFETCHED) {
            self.prefetch(copies.iter().map(|(key, _)| key.borrowed()));
            for (key, (is_hold, gen_, ver)) in copies {
                let key = self.touch(key, out);
                if *is_hold {
                    self.router().hold_ack(from, key, *gen_, *ver, out);
                } else if let Some(mut owner) = self.owner(key, *gen_) {
                    owner.put_ack(leased, from, *ver, out);
                }
            }
        }
        self.follow_up(out);
    }

    /// Records that `by` may have refused the copy of `key`, and dropped its delegated replies.
    pub(crate) fn not_kept(&mut self, by: &NodeId, key: &Key, out: &mut dyn Effects) {
        self.slots.release(&self.cx, key, Some(by), out);
        let key = self.touch(key, out);
        if let Some(mut own) = self.slots.owned(key) {
            own.revoke_delegations();
        }
        self.follow_up(out);
    }

    /// Handles a patch of the installed epoch. Returns whether we keep the copy.
    pub(crate) fn patch(&mut self, from: &NodeId, patch: &Patch, out: &mut dyn Effects) -> bool {
        let rec = self.kept_record(&patch.key);
        let Some(data) = rec.and_then(|rec| patch.apply_to(rec)) else {
            return false;
        };
        let copied = Copied::put(patch.gen_, patch.ver, &data);
        self.keep_with(from, patch.key.borrowed(), copied, Some(&patch.delta), out)
    }

    /// Handles a message of any epoch.
    pub(super) fn message(
        &mut self,
        leased: bool,
        from: &NodeId,
        epoch: Epoch,
        msg: Msg,
        out: &mut dyn Effects,
    ) {
        match validate::message(&self.cx, from, epoch, &msg) {
            Ok(()) => self.dispatch(leased, from, epoch, msg, out),
            Err(RejectReason::Early) => {
                out.push(Effect::WantView(from.clone()));
                self.parked.park(from, epoch, msg);
            }
            Err(RejectReason::Late) => out.push(Effect::ShowView(from.clone())),
            Err(RejectReason::Forged(reason)) => out.refuse(from, reason),
        }
    }

    /// Dispatches a validated message to its rule.
    fn dispatch(
        &mut self,
        leased: bool,
        from: &NodeId,
        epoch: Epoch,
        msg: Msg,
        out: &mut dyn Effects,
    ) {
        match msg {
            Msg::Claim {
                key,
                passivations,
                class,
            } => {
                let key = self.touch(&key, out);
                self.directory()
                    .claim(from, key, (passivations, class), out);
            }
            Msg::OwnerIs { key, owner } => {
                let key = self.touch(&key, out);
                self.router().owner_is(key, &owner, out);
            }
            Msg::Full { key } => {
                let key = self.touch(&key, out);
                self.router().reject(&key, &CallAnswer::Full, out);
            }
            Msg::Overloaded { key } => self.router().reject_nested(&key, out),
            Msg::Unavailable { key } => {
                let key = self.touch(&key, out);
                self.router().unavailable(key, from, out);
                self.locator().reject_unavailable(&key, out);
            }
            Msg::Grant {
                key,
                gen_,
                ver,
                data,
                passivations,
            } => {
                let key = self.touch(&key, out);
                self.router()
                    .granted(key, gen_, ver, data, passivations, out);
            }
            Msg::Put {
                key,
                gen_,
                ver,
                data,
            } => {
                let swept = self.touch(&key, out).borrowed();
                let (copied, same_epoch) = (Copied::put(gen_, ver, &data), epoch == self.epoch());
                if self
                    .keeper()
                    .put(from, swept, copied, None, same_epoch, out)
                {
                    out.send(from, Msg::PutAck { key, gen_, ver });
                }
            }
            Msg::PutAck { key, gen_, ver } => {
                let key = self.touch(&key, out);
                if let Some(mut owner) = self.owner(key, gen_) {
                    owner.put_ack(leased, from, ver, out);
                }
            }
            Msg::Hold {
                key,
                gen_,
                ver,
                data,
            } => {
                if self.hold(from, &key, Copied::hold(gen_, ver, &data), out) {
                    out.send(from, Msg::HoldAck { key, gen_, ver });
                }
            }
            Msg::Offer {
                key,
                gen_,
                ver,
                window,
            } => {
                // The record of a passivation was admitted with its activation.
                let is_admitted = window.is_some();
                let rec = self.kept_record(&key);
                if let Some(data) = offers::rebuild(rec, (gen_, ver), window) {
                    self.hold(from, &key, Copied::hold(gen_, ver, &data), out);
                }
                let swept = self.touch(&key, out);
                match self.keeper().has(from, swept, (gen_, ver), false, out) {
                    Some(true) => out.send(from, Msg::HoldAck { key, gen_, ver }),
                    Some(false) => {}
                    None if self.slots.awaits_cache() => {}
                    None => {
                        let cost = if is_admitted { 0 } else { self.cost_of_copy() };
                        self.offers
                            .want(&self.cx, from, key, (gen_, ver), cost, out);
                    }
                }
            }
            Msg::Want { key } => {
                self.touch(&key, out);
                self.wanted(from, key, out);
            }
            Msg::Fetch(version) => self.fetch(from, version, None, out),
            Msg::Reread(version, id) => self.fetch(from, version, Some(id), out),
            Msg::RereadFailed(version, id) => {
                self.slots
                    .fetched(&self.cx, from, (&version, None), Some(id), out);
                self.resume(leased, &version.key, out);
            }
            Msg::Fetched(version, data) => {
                let answer = (&version, data.as_deref());
                self.slots.fetched(&self.cx, from, answer, None, out);
                self.resume(leased, &version.key, out);
            }
            Msg::Sync(version) => self.sync(from, DiskNeed::Version, version, out),
            Msg::SyncValue(version) => self.sync(from, DiskNeed::Value, version, out),
            Msg::Synced(version) => {
                let key = self.touch(&version.key, out);
                if let Some(mut owner) = self.owner(key, version.gen_) {
                    owner.implicit_ack(leased, from, version.ver, out);
                    owner.synced(from, DiskNeed::Version, version.ver, out);
                }
            }
            Msg::HasValue(version) => self.has_value(from, &version, out),
            Msg::HoldAck { key, gen_, ver } => {
                let key = self.touch(&key, out);
                self.router().hold_ack(from, key, gen_, ver, out);
            }
            Msg::ResidentDone => {
                self.cx.barrier.resident.hear(from);
                self.try_complete(out);
            }
            Msg::Done { heard, clean } => {
                self.cx.barrier.done(from, heard, clean, out);
                self.try_complete(out);
            }
            Msg::Forward {
                key,
                token,
                request,
            } => {
                // No hint: if we do not own the key, we ask its home. Hints must not cause
                // forwarding loops.
                self.accept(key, Origin::Peer(from.clone(), token), request, None, out);
            }
            Msg::Reply { token, answer } => self.reply(from, token, answer, out),
            Msg::Delegate(delegated) => self.pass_reply_on(from, delegated, out),
            Msg::KeeperReply {
                token,
                owner,
                reply,
            } => {
                if let Some(owner) = self.cx.layout.placement().at(owner).cloned() {
                    self.reply(&owner, token, CallAnswer::Reply(reply), out);
                }
            }
            Msg::CachedReply { token, reply } => {
                self.reply(from, token, CallAnswer::Reply(reply), out)
            }
            Msg::AskOpenIds => out.send(from, Msg::OpenIds(self.pending_requests.open_ids())),
            Msg::OpenIds(open) => self
                .pending_requests
                .reply_cache
                .acknowledge(from, &open, out),
            Msg::Locate { key, token } => {
                let key = self.touch(&key, out);
                self.locator().answer(leased, from, token, key, out);
            }
            Msg::Located { token, found } => self.locator().found(token, found, out),
            Msg::RecoverKey { key, has } => {
                let key = self.touch(&key, out);
                key_recovery::answer(&self.cx, &mut self.slots, (from, has), key, out);
            }
            Msg::Report { key, report } => {
                let key = self.touch(&key, out);
                if self.router().reported(from, key, report, out) {
                    self.locator().answer_askers(leased, key, out);
                    // A grant that waits for a load still needs the authority of the reports.
                    if !self.slots.is_loading(&key) {
                        self.key_recoveries.end(&key);
                    }
                }
            }
            // A patch is valid in one view only, and this is another view: the owner retransmits
            // the copy.
            Msg::Patch(patch) => {
                self.touch(&patch.key, out);
            }
            Msg::Changed { key } => {
                self.touch(&key, out);
                out.push(Effect::Changed(key));
            }
            Msg::ListKeys {
                token,
                kind,
                from: hash,
                to,
                selection,
            } => {
                let range = (kind, hash..to.unwrap_or(u64::MAX));
                let (asker, selection) = ((from, token), selection.unwrap_or_default());
                if let Some(page) = self.lister().page(leased, asker, range, &selection, out) {
                    out.send(from, Msg::Keys { token, page });
                }
            }
            Msg::Keys { token, page } => {
                self.lister().listed(leased, from.clone(), token, page, out)
            }
            Msg::Erase { key, gen_, ver } => {
                let key = self.touch(&key, out);
                self.slots.erase(key, gen_, ver);
            }
            Msg::Reserve { key, to } => {
                self.touch(&key, out);
                self.moves.reserve(key, to, self.cx.tick);
            }
            // Validation has rejected this message.
            Msg::NotKnown(_) => {}
        }
    }

    /// Handles a validated Hold. Returns whether we keep the copy.
    fn hold(
        &mut self,
        from: &NodeId,
        key: &Key,
        copied: Copied<'_>,
        out: &mut dyn Effects,
    ) -> bool {
        let swept = self.touch(key, out);
        let is_kept = self.keeper().merge(from, swept, copied, false, out);
        if is_kept && !stub::is_stub(copied.data) {
            self.offers.kept(from, key, (copied.gen_, copied.ver), out);
        }
        is_kept
    }

    /// The record of `key`. A view change alters neither its version nor its state, so the key need
    /// not be swept.
    pub(super) fn kept_record(&self, key: &Key) -> Option<&Rec> {
        self.slots.unswept().get(key).and_then(Slot::as_rec)
    }

    /// Passes the reply of `owner` on to its caller, if we keep the version.
    pub(super) fn pass_reply_on(
        &mut self,
        owner: &NodeId,
        delegated: DelegatedReply,
        out: &mut dyn Effects,
    ) {
        let rec = self.kept_record(&delegated.key);
        let Some(caller) = delegation::caller_of(&self.cx, &delegated, rec) else {
            return;
        };
        if delegated.is_durable {
            let waiters = &mut self.durable.waiters;
            return waiters.add_reply(owner.clone(), delegated, out);
        }
        let DelegatedReply { token, reply, .. } = delegated;
        if caller == self.cx.layout.me() {
            self.reply(owner, token, CallAnswer::Reply(reply), out);
        } else if let Some(position) = self.cx.layout.placement().position(owner) {
            let owner = position as u32;
            out.send(
                caller,
                Msg::KeeperReply {
                    token,
                    owner,
                    reply,
                },
            );
        }
    }

    /// Handles the answer to a request that we forwarded, and passes it on to the client.
    fn reply(&mut self, from: &NodeId, token: u64, answer: CallAnswer, out: &mut dyn Effects) {
        let (cx, forwards) = (&self.cx, &mut self.forwards);
        if let CallAnswer::Elsewhere(owner) = answer {
            let returned = forwards.redirect(cx, from, token, owner, out);
            return self.trials().take_back(returned, out);
        }
        if let Some((pending, returned)) = forwards.take_answered(cx, from, token, out) {
            self.pending_requests.finish(pending, answer, out);
            let mut trials = self.trials();
            trials.take_back(returned, out);
            trials.end_trial(token, out);
        }
    }
}
