//! One part of the key space at one node: its owners, its records, and its share of the directory.
//!
//! ```text
//!            Request                               Put / PutAck
//!   client ──────────▶ owner ── Run ──▶ server        ▲     │
//!      ▲                 ▲  ◀── Ran ──   │           │     ▼
//!      └──── Answer ─────┴───────────────┴────▶ keeper on another node
//!
//!   not the owner:  Claim ─▶ home ─▶ Grant (be the owner) or OwnerIs (Forward to it)
//!   a new view:     Put, Hold ─▶ acks ─▶ Done ─▶ every member's Done: the barrier is complete
//! ```
//!
//! The parts of a node are independent instances of the data protocol: each has its own barrier.
//!
//! This file takes the inputs and checks the messages. Each rule has a file: `owner`, `directory`, `inquiry`, `keeper`,
//! `barrier`, `resend`, `suspects`, `sweep`, `healing`, `rest`, `timers`, `census`, `blanks`, `held`; `exchange` tells when a copy counts.
//! They work on `state`. `store` has containers, and no rules.

mod barrier;
mod blanks;
mod books;
mod census;
mod directory;
mod effect;
mod healing;
mod held;
mod inquiry;
mod inspect;
mod keeper;
mod messages;
mod owner;
mod patch;
mod prefetch;
mod resend;
mod rest;
mod slots;
mod state;
mod store;
mod suspects;
mod sweep;
#[cfg(test)]
mod tests;
mod timers;

use super::blob::Blob;
use super::defect::Defect;
use super::types::{Epoch, Key, KeyRef, NodeId};
use super::view::View;
use slots::{Pending, Slot};

pub use effect::{Effect, Effects, Progress};
pub use messages::{
    Answer, Copied, Input, Located, Msg, Page, Patch, REQUEST_BYTES, Ran, Report, Request,
};
pub use owner::key_max;
pub use prefetch::PREFETCHED;
pub use slots::Origin;
pub use state::Engine;
pub(super) use store::bases::Bases;
pub(super) use store::index::Index;
pub(crate) use store::queue::Queue;
pub use timers::Due;

/// A record as others see it: generation, version, state, owner, confirmed.
pub type Record<'a> = (Epoch, u64, &'a [u8], Option<&'a NodeId>, bool);

/// The limit for versions. No server is written to that often, so a higher version is forged.
const VERSION_MAX: u64 = 1 << 60;

/// How many ticks a message may stay unanswered before it is sent again.
const RESEND_AFTER: u64 = 2;

impl Engine {
    /// Takes one step. `leased`: whether this node may answer clients right now, as a member of the view that this part
    /// has installed.
    pub fn handle(&mut self, leased: bool, input: Input, out: &mut dyn Effects) {
        if let Some(key) = input.key() {
            self.touch(key, out);
        }
        match input {
            Input::Request {
                token,
                key,
                request,
                hint,
            } => return self.ask(token, key, request, hint, out),
            Input::Served {
                token,
                key,
                gen_,
                request,
                ran,
            } => return self.served(leased, (&key, gen_), (token, request), ran, out),
            Input::List { token, kind, from } => self.list(leased, (token, kind, from), out),
            Input::Locate { token, key } => self.locate(leased, token, key, out),
            Input::Cancel { key, token } => self.cancel(&key, token),
            Input::Ran { key, gen_, ran } => return self.ran(leased, (&key, gen_), ran, out),
            Input::Exited { key, gen_, again } => self.exited(&key, gen_, again, out),
            Input::Restart { key, gen_ } => self.restart(&key, gen_, out),
            Input::Rest { key, gen_ } => self.rest(&key, gen_, out),
            Input::Message { from, epoch, msg } => {
                return self.receive(leased, &from, epoch, msg, out);
            }
            Input::Install(view) => self.install(leased, view, out),
            Input::Calm(epoch) => self.calm(epoch, out),
            Input::Heal => self.heal(out),
            Input::Tick => {
                self.tick += 1;
                self.drop_blanks_alone();
                self.resend(leased, RESEND_AFTER, out);
            }
            Input::Linked => {
                self.unlinked.clear();
                self.resend(leased, 0, out);
            }
            Input::Leased => self.revisit(leased, self.tick, false, out),
            Input::Quiesce => self.quiescing = true,
            Input::Refuse => self.refuse(out),
        }
        self.follow_up(out);
    }

    /// Takes the step of an [`Input::Request`]. This input and the ones below are frequent, so that callers pass their fields
    /// directly and need not build an [`Input`].
    pub fn ask(
        &mut self,
        token: u64,
        key: Key,
        request: Request,
        hint: Option<NodeId>,
        out: &mut dyn Effects,
    ) {
        self.touch(&key, out);
        let origin = Origin::Local(token);
        self.admit(key, Pending { origin, request }, hint, out);
        self.follow_up(out);
    }

    /// As [`ask`](Self::ask), for a request of a server that lives here: also when this node is about to leave.
    pub fn ask_inside(
        &mut self,
        token: u64,
        key: Key,
        request: Request,
        hint: Option<NodeId>,
        out: &mut dyn Effects,
    ) {
        self.touch(&key, out);
        let origin = Origin::Local(token);
        self.accept(key, Pending { origin, request }, hint, out);
        self.follow_up(out);
    }

    /// Takes the step of an [`Input::Served`]. `gen_` is the generation of the server, `ran` the outcome of the request.
    pub fn served(
        &mut self,
        leased: bool,
        (key, gen_): (&Key, Epoch),
        (token, request): (u64, Request),
        ran: Ran,
        out: &mut dyn Effects,
    ) {
        self.touch(key, out);
        let origin = Origin::Local(token);
        let pending = Pending { origin, request };
        if let Some(pending) = self.handled(leased, key, gen_, Some(pending), ran, out) {
            // No node has the state after this request, so we handle the request as a new one.
            self.admit(key.clone(), pending, None, out);
        }
        self.follow_up(out);
    }

    /// Takes the step of an [`Input::Ran`]. `gen_` is the generation of the server.
    pub fn ran(
        &mut self,
        leased: bool,
        (key, gen_): (&Key, Epoch),
        ran: Ran,
        out: &mut dyn Effects,
    ) {
        self.touch(key, out);
        self.handled(leased, key, gen_, None, ran, out);
        self.follow_up(out);
    }

    /// A server has answered a request before its turn, which it had not begun to handle, and changed nothing.
    pub fn answered_early(
        &mut self,
        (key, gen_): (&Key, Epoch),
        request: &Request,
        reply: Blob,
        out: &mut dyn Effects,
    ) {
        self.touch(key, out);
        self.handled_early(key, gen_, request, reply, out);
        self.follow_up(out);
    }

    /// Takes the step of an [`Input::Message`].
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

    /// Ends every step: sends our `Done` if it is due, and reports if this part has become quiet.
    fn follow_up(&mut self, out: &mut dyn Effects) {
        self.try_done(out);
        if self.quiescing && !self.quiet_said && self.is_quiet() {
            self.quiet_said = true;
            out.push(Effect::Quiet);
        }
    }

    /// The epoch that messages are sent in.
    pub fn epoch(&self) -> Epoch {
        self.view.epoch
    }

    /// The installed view.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// The keys that this node owns, in no order: to sort millions would take long.
    pub fn owned_keys(&self) -> impl Iterator<Item = Key> {
        let owned = |slot: &Slot| matches!(slot, Slot::Own(_));
        let slots = self.slots.unsorted();
        slots.filter_map(move |(key, slot)| owned(slot).then_some(key))
    }

    /// The keepers of `key`, if this node owns it.
    pub fn keepers_of(&self, key: &Key) -> Option<impl Iterator<Item = &NodeId>> {
        self.own(key)
            .map(|own| own.keepers.iter().map(|(id, _)| id))
    }

    /// Whether this node owns `key`, and in which generation.
    pub fn owns(&self, key: &Key) -> Option<Epoch> {
        self.own(key).map(|own| own.gen_)
    }

    /// The record of `key` that this node keeps for others.
    pub fn record(&self, key: &Key) -> Option<Record<'_>> {
        match self.slots.get(key) {
            Some(Slot::Rec(rec)) => Some((
                rec.gen_,
                rec.ver,
                &rec.data,
                rec.owner.as_deref(),
                rec.confirmed,
            )),
            Some(Slot::Own(_)) | None => None,
        }
    }

    /// The state of `key` if this node owns it: generation, version, state.
    pub fn owned_state(&self, key: &Key) -> Option<(Epoch, u64, &Blob)> {
        self.own(key).map(|own| (own.gen_, own.ver, &own.data))
    }

    /// The version of `key` from which its server may answer reads by itself. This is the latest version, if this node owns the
    /// key, all keepers have that version, and no reply waits for them.
    pub fn settled_at(&self, key: &Key) -> Option<u64> {
        let own = self.own(key)?;
        let settled = !own.lags() && own.waiting.is_empty();
        let settled = settled || self.planted.has(Defect::ReadAhead);
        (settled && self.can_serve(&self.me)).then_some(own.ver)
    }

    /// The version of a server that all its keepers have. None if this node does not own the server in that generation.
    pub fn backed_up(&self, key: &Key, gen_: Epoch) -> Option<u64> {
        let own = self.own(key).filter(|own| own.gen_ == gen_)?;
        // A sole active member has no keepers. Nor has it any in the next view, until the sweep comes to this key.
        let lacks_keepers = own.keepers.is_empty() && self.backups > 0;
        Some(own.acked().filter(|_| !lacks_keepers).unwrap_or(0))
    }

    /// Replaces the state of a server by one that has the same version, and remembers more requests. They changed nothing, so
    /// the keepers need not know them yet. Returns false, and changes nothing, if the server has another version.
    pub fn remember(&mut self, (key, gen_): (&Key, Epoch), ver: u64, data: Blob) -> bool {
        match self.slots.get_mut(key) {
            Some(Slot::Own(own)) if (own.gen_, own.ver) == (gen_, ver) => {
                own.data = data;
                true
            }
            Some(_) | None => false,
        }
    }

    /// Notes that the connection to a peer has ended: until a peer is connected, it gets no requests.
    pub fn unlinked(&mut self, peer: &NodeId) {
        self.unlinked.insert(peer.clone());
    }

    /// Whether this node sent its [`Msg::Done`] of the installed epoch.
    pub fn done_sent(&self) -> bool {
        self.done_sent
    }

    /// Ends this part. Returns the tokens of all local requests, and whether each of them may have been carried out.
    pub fn dissolve(self) -> Vec<(u64, bool)> {
        let mut tokens = Vec::new();
        let mut note = |origin: Origin, maybe: bool| {
            if let Origin::Local(token) = origin {
                tokens.push((token, maybe));
            }
        };
        for slot in self.slots.into_values() {
            if let Slot::Own(own) = slot {
                own.running
                    .into_iter()
                    .for_each(|p| note(p.origin, p.request.again));
                own.waiting
                    .into_iter()
                    .for_each(|h| note(h.pending.origin, true));
            }
        }
        self.wanted
            .into_values()
            .flat_map(|w| w.pending)
            .for_each(|p| note(p.origin, p.request.again));
        self.forwarded
            .into_values()
            .for_each(|f| note(f.pending.origin, true));
        let suspects = self.suspects.waiting.into_iter();
        suspects.for_each(|s| note(s.pending.origin, true));
        let asked = self.locating.into_keys().chain(self.censuses.into_keys());
        asked.for_each(|token| tokens.push((token, false)));
        tokens
    }

    fn message(
        &mut self,
        leased: bool,
        from: &NodeId,
        epoch: Epoch,
        msg: Msg,
        out: &mut dyn Effects,
    ) {
        if epoch > self.view.epoch {
            out.push(Effect::WantView(from.clone()));
            return self.park(from.clone(), epoch, msg);
        }
        if epoch < self.view.epoch && !self.takes_late(&msg) || !self.view.contains(from) {
            out.push(Effect::ShowView(from.clone()));
            return;
        }
        // The view of an epoch says who may send what. Only a planted defect lets messages of other epochs pass.
        let same_epoch = epoch == self.view.epoch;
        if let Err(rule) = self.check(from, same_epoch, &msg) {
            let from = from.clone();
            return out.push(Effect::Refused { from, rule });
        }
        if let Some(key) = msg.key() {
            self.touch(key, out);
        }
        match msg {
            Msg::Claim { key, rests } => self.claim(from.clone(), key, rests, out),
            Msg::OwnerIs { key, owner } => self.owner_is(&key, &owner, out),
            Msg::Full { key } => self.turn_away(&key, &Answer::Full, out),
            Msg::Grant {
                key,
                gen_,
                ver,
                data,
                rests,
            } => self.grant(key, gen_, ver, data, rests, out),
            Msg::Put {
                key,
                gen_,
                ver,
                data,
            } => {
                if self.put(from, key.borrowed(), gen_, ver, &data, same_epoch, out) {
                    let (to, msg) = (from.clone(), Msg::PutAck { key, gen_, ver });
                    out.push(Effect::Send { to, msg });
                }
            }
            Msg::PutAck { key, gen_, ver } => self.put_ack(leased, from, &key, gen_, ver, out),
            Msg::Hold {
                key,
                gen_,
                ver,
                data,
            } => self.hold(from.clone(), key, gen_, ver, data, out),
            Msg::HoldAck { key, gen_, ver } => self.hold_ack(from, &key, gen_, ver),
            Msg::Done { heard, clean } => self.done(from.clone(), heard, clean, out),
            Msg::Forward {
                key,
                token,
                request,
            } => {
                self.accept(
                    key,
                    Pending {
                        origin: Origin::Peer(from.clone(), token),
                        request,
                    },
                    // No hint: if we do not own the key, we ask its home. Hints must not send requests in circles.
                    None,
                    out,
                );
            }
            Msg::Reply { token, answer } => self.reply(from, token, answer, out),
            Msg::Locate { key, token } => {
                if let Some(found) = self.located(leased, &key) {
                    out.push(Effect::Send {
                        to: from.clone(),
                        msg: Msg::Located { token, found },
                    });
                }
            }
            Msg::Located { token, found } => {
                if self.stop_locating(token) {
                    out.push(Effect::Found { token, found });
                }
            }
            Msg::Inquire { key } => self.inquired(from.clone(), key, out),
            Msg::Report { key, report } => self.report(from.clone(), key, report, out),
            // It is for one view, and this is another one: the owner sends the copy again.
            Msg::Patch(_) => {}
            Msg::Changed { key } => out.push(Effect::Changed(key)),
            Msg::ListKeys {
                token,
                kind,
                from: hash,
            } => {
                if let Some(page) = self.page(leased, kind, hash) {
                    let (to, msg) = (from.clone(), Msg::Keys { token, page });
                    out.push(Effect::Send { to, msg });
                }
            }
            Msg::Keys { token, page } => self.listed(from.clone(), token, page, out),
            Msg::Erase { key, gen_, ver } => {
                self.erase(&key, gen_, ver);
            }
            // Refused by the check above.
            Msg::NotKnown(_) => {}
        }
    }

    /// Takes a Put or a Hold of the installed epoch, as [`Input::Message`] does. Returns whether we keep the copy. The caller
    /// acknowledges many copies together: an acknowledgement for each would double the traffic.
    pub fn keep(
        &mut self,
        from: &NodeId,
        key: KeyRef<'_>,
        copied: Copied<'_>,
        out: &mut dyn Effects,
    ) -> bool {
        if !self.view.contains(from) {
            out.push(Effect::ShowView(from.clone()));
            return false;
        }
        let Copied {
            is_hold,
            gen_,
            ver,
            data,
        } = copied;
        let held = is_hold.then(|| key.to_key());
        let is_top = || held.as_ref().map_or(Ok(()), |key| self.check_top(key));
        if let Err(rule) = self.check_version(gen_, ver).and_then(|()| is_top()) {
            let from = from.clone();
            out.push(Effect::Refused { from, rule });
            return false;
        }
        self.touch_ref(key, out);
        let kept = match held {
            Some(key) => self.merge(from, &key, gen_, ver, data, out),
            None => self.put(from, key, gen_, ver, data, true, out),
        };
        self.follow_up(out);
        kept
    }

    /// Takes the acknowledgement of many copies that `from` keeps in the installed epoch. Each copy is a key, whether it is a
    /// Hold, its generation and its version.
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
                self.touch(key, out);
                if *is_hold {
                    self.hold_ack(from, key, *gen_, *ver);
                } else {
                    self.put_ack(leased, from, key, *gen_, *ver, out);
                }
            }
        }
        self.follow_up(out);
    }

    /// Whether a message of an earlier epoch counts. None does, unless a defect is planted.
    fn takes_late(&self, msg: &Msg) -> bool {
        let (put, grant) = (Defect::NoEpochCheckOnPut, Defect::LateGrant);
        matches!(msg, Msg::Put { .. } | Msg::PutAck { .. }) && self.planted.has(put)
            || matches!(msg, Msg::Grant { .. }) && self.planted.has(grant)
    }

    /// Checks that a member can have sent this message in this epoch. A forged message must not block a key, overflow a number,
    /// or make this node an owner without a grant of the home. Both nodes have the view, which says who may send what. (`put`
    /// checks the sender of a Put, since it reads the record anyway.)
    fn check(&self, from: &NodeId, same_epoch: bool, msg: &Msg) -> Result<(), &'static str> {
        match msg {
            Msg::Grant { gen_, ver, .. }
            | Msg::Put { gen_, ver, .. }
            | Msg::PutAck { gen_, ver, .. }
            | Msg::Hold { gen_, ver, .. }
            | Msg::HoldAck { gen_, ver, .. }
            | Msg::Erase { gen_, ver, .. }
            | Msg::Report {
                report: Report::Copy { gen_, ver, .. },
                ..
            } => self.check_version(*gen_, *ver)?,
            Msg::Claim { .. }
            | Msg::OwnerIs { .. }
            | Msg::Done { .. }
            | Msg::Forward { .. }
            | Msg::Reply { .. }
            | Msg::Locate { .. }
            | Msg::Located { .. }
            | Msg::Inquire { .. }
            | Msg::Report { .. }
            | Msg::Full { .. }
            | Msg::Changed { .. }
            | Msg::ListKeys { .. }
            | Msg::Patch(_)
            | Msg::NotKnown(_)
            | Msg::Keys { .. } => {}
        }
        match msg {
            Msg::Grant { key, .. }
            | Msg::OwnerIs { key, .. }
            | Msg::Inquire { key }
            | Msg::Full { key }
                if same_epoch && self.placement.home(key) != Some(from) =>
            {
                Err("only the home of a key grants it, names its owner, or asks who has it")
            }
            Msg::Report { key, .. } if !self.is_home(key) => {
                Err("only the home of a key is told who has it")
            }
            Msg::Hold { key, .. } => self.check_top(key),
            Msg::Erase { key, .. }
                if same_epoch && !self.placement.is_top(key, self.backups, from) =>
            {
                Err("only who keeps a deleted server says that nothing older is left of it")
            }
            Msg::Forward { request, .. } if request.id.is_none() => {
                Err("a node that forwards a request gives it an id")
            }
            Msg::NotKnown(_) => Err("a member knows all messages of this release"),
            Msg::Grant { .. }
            | Msg::Put { .. }
            | Msg::PutAck { .. }
            | Msg::HoldAck { .. }
            | Msg::Claim { .. }
            | Msg::OwnerIs { .. }
            | Msg::Done { .. }
            | Msg::Forward { .. }
            | Msg::Reply { .. }
            | Msg::Locate { .. }
            | Msg::Located { .. }
            | Msg::Inquire { .. }
            | Msg::Report { .. }
            | Msg::Full { .. }
            | Msg::Changed { .. }
            | Msg::ListKeys { .. }
            | Msg::Keys { .. }
            | Msg::Patch(_)
            | Msg::Erase { .. } => Ok(()),
        }
    }

    fn check_top(&self, key: &Key) -> Result<(), &'static str> {
        if self.placement.is_top(key, self.backups, &self.me) {
            Ok(())
        } else {
            Err("a copy without an owner goes to the first of its ranking alone")
        }
    }

    fn check_version(&self, gen_: Epoch, ver: u64) -> Result<(), &'static str> {
        if gen_ > self.view.epoch || ver >= VERSION_MAX {
            return Err("no state is newer than its epoch, or as old as time");
        }
        Ok(())
    }

    /// Goes through the keys that lag since tick `by` or before. Answers clients that only waited for the lease. With `again`,
    /// also sends the state to the keepers again if the last Put was at `by` or before.
    fn revisit(&mut self, leased: bool, by: u64, again: bool, out: &mut dyn Effects) {
        for names in self.lagging.take(by).chunks(PREFETCHED) {
            self.prefetch(names.iter().map(Key::borrowed));
            for key in names.iter() {
                if self.own(key).is_none_or(|own| !own.listed.lags) {
                    continue;
                }
                self.touch(key, out);
                self.settle(leased, key, out);
                let Some(Slot::Own(own)) = self.slots.get_mut(key) else {
                    continue;
                };
                if own.listed.lags {
                    if again && own.lags() && own.put_at <= by {
                        own.send_puts(key, self.tick, out);
                    }
                    self.lagging.add(self.tick, key, &mut own.listed);
                }
            }
        }
    }

    /// Whether the only requests left are those of peers that this node has not started. A leaving node never starts them.
    pub fn is_quiet(&self) -> bool {
        let parked = |p: &&Pending| matches!(p.origin, Origin::Peer(..));
        self.books.pending
            == self
                .wanted
                .values()
                .flat_map(|w| &w.pending)
                .filter(parked)
                .count()
    }
}
