//! The owner's side. The owner passes requests to the server one after the other, and replicates each new state to the keepers.
//! A reply leaves when every keeper has the version that it was computed from. The report of a failure waits in the same way,
//! since it tells what the server saw.
//!
//! The server does not wait for the keepers: it handles later requests in memory, and their replies wait for the acknowledgement
//! of their own version.

use std::collections::BTreeMap;

use super::super::blob::Blob;
use super::super::defect::{Defect, Planted};
use super::super::types::{Epoch, Key, NodeId, NodeName};
use super::books::Books;
use super::effect::{Effect, Effects};
use super::messages::{Answer, Msg, Ran, Request};
use super::slots::{Handled, Origin, Own, Pending, Server, Slot};
use super::state::{Engine, Forwarded, Wanted};
use super::store::lagging::{Lagging, Listed};

/// One key may have `pending_max / KEY_SHARE` waiting requests: a server that hangs must not use up the whole part.
pub(super) const KEY_SHARE: usize = 16;

/// One key may have this many waiting requests in any case.
pub(super) const KEY_MIN: usize = 64;

impl Own {
    /// The lowest version that a keeper has acknowledged: none if a keeper has no copy yet, the latest if there is no keeper.
    /// Without keepers, a node answers only if it has no backups at all.
    pub(super) fn acked(&self) -> Option<u64> {
        if self.keepers.is_empty() {
            return Some(self.ver);
        }
        // `None` sorts first, so that one keeper without a copy makes the minimum `None`.
        self.keepers.iter().map(|(_, ver)| *ver).min().flatten()
    }

    /// Whether some keeper does not have the latest version.
    pub(super) fn lags(&self) -> bool {
        self.acked() != Some(self.ver)
    }

    /// Sends the state to every keeper that lacks it.
    pub(super) fn send_puts(&mut self, key: &Key, tick: u64, out: &mut dyn Effects) {
        self.put_at = tick;
        for (to, acked) in &self.keepers {
            if *acked != Some(self.ver) {
                out.copy(to, key, !self.waiting.is_empty());
            }
        }
    }

    /// Sends the replies whose version every keeper has, if the node may answer: see [`Engine::may_answer`].
    fn settle(
        &mut self,
        (key, tick): (&Key, u64),
        may_answer: Option<bool>,
        books: &mut Books,
        lagging: &mut Lagging,
        out: &mut dyn Effects,
    ) {
        let Some(before_ack) = may_answer else {
            // We look at this key again when the node may answer.
            if !self.waiting.is_empty() {
                lagging.add(tick, key, &mut self.listed);
            }
            return;
        };
        let acked = if before_ack {
            Some(self.ver)
        } else {
            self.acked()
        };
        let is_acked = |handled: &Handled| acked.is_some_and(|acked| acked >= handled.ver);
        while let Some(handled) = self.waiting.pop_front_if(is_acked) {
            books.held -= handled.reply.len();
            books.release(&handled.pending);
            finish(handled.pending.origin, Answer::Reply(handled.reply), out);
        }
        if self.listed.lags && self.waiting.is_empty() && !self.lags() {
            lagging.leave(&mut self.listed);
        }
    }

    /// Queues a request for the server, and starts the server if it is down.
    fn run(&mut self, key: &Key, pending: Pending, planted: Planted, out: &mut dyn Effects) {
        let (gen_, request) = (self.gen_, pending.for_server(planted));
        self.running.push_back(pending);
        match self.server {
            Server::Up => {}
            Server::Restarting => return,
            Server::Down => {
                self.server = Server::Up;
                out.push(Effect::Start {
                    key: key.clone(),
                    gen_,
                    data: self.data.clone(),
                });
            }
        }
        out.push(Effect::Run {
            key: key.clone(),
            gen_,
            request,
        });
    }

    /// Whether this epoch's sync need not wait for this key: the keepers have every version that can have been answered before
    /// this epoch. Without keepers there is nothing to wait for, and this node answers nobody.
    pub(super) fn is_synced(&self) -> bool {
        self.acked().is_some_and(|ver| ver >= self.sync_ver)
    }
}

/// How many requests may wait for one key, if `pending_max` may wait for all.
pub fn key_max(pending_max: usize) -> usize {
    (pending_max / KEY_SHARE).max(KEY_MIN)
}

/// Sends the answer of a request to its origin.
pub(super) fn finish(origin: Origin, answer: Answer, out: &mut dyn Effects) {
    match origin {
        Origin::Local(token) => out.answer(token, answer),
        Origin::Peer(to, token) => {
            let msg = Msg::Reply { token, answer };
            out.push(Effect::Send { to, msg });
        }
    }
}

impl Pending {
    /// What we tell the client when this try ends with `answer`. A refusal does not say how an earlier try ended.
    pub(super) fn outcome(&self, answer: Answer) -> Answer {
        match answer {
            Answer::Overloaded
            | Answer::Leaving
            | Answer::NotServing
            | Answer::Full
            | Answer::NotHosted
                if self.request.again =>
            {
                Answer::Unknown
            }
            Answer::Reply(_)
            | Answer::Overloaded
            | Answer::Leaving
            | Answer::NotServing
            | Answer::Full
            | Answer::NotHosted
            | Answer::Unknown
            | Answer::Elsewhere(_)
            | Answer::Condemned(_) => answer,
        }
    }

    /// The request as the server gets it, with the id by which the server recognises a retry.
    fn for_server(&self, planted: Planted) -> Request {
        let mut request = self.request.clone();
        if planted.has(Defect::NoDedup) {
            request.payload = Blob::from(request.call());
            (request.id, request.once, request.again) = (None, false, false);
        }
        request
    }
}

impl Engine {
    /// Takes in a request of a client of this node, unless the node is about to leave.
    pub(super) fn admit(
        &mut self,
        key: Key,
        pending: Pending,
        hint: Option<NodeId>,
        out: &mut dyn Effects,
    ) {
        if self.quiescing {
            finish(pending.origin, Answer::Leaving, out);
        } else {
            self.accept(key, pending, hint, out);
        }
    }

    /// Takes in a request of a client or of a peer.
    pub(super) fn accept(
        &mut self,
        key: Key,
        pending: Pending,
        hint: Option<NodeId>,
        out: &mut dyn Effects,
    ) {
        if self.books.is_known(&pending.origin) {
            return;
        }
        if let Some(reply) = self.books.refusal_of(&pending.origin) {
            let answer = Answer::Reply(reply.clone());
            return finish(pending.origin, answer, out);
        }
        let takes_over = pending.request.again && !self.planted.has(Defect::DedupReplyAtOnce);
        if takes_over && self.take_over(&key, &pending) {
            return;
        }
        let has_room = self.has_room(pending.request.weight());
        let parked = self.parks(&pending);
        let own = match self.slots.get_mut(&key) {
            Some(Slot::Own(own)) => Some(own),
            Some(Slot::Rec(_)) | None => None,
        };
        let running = own.as_ref().map_or(0, |own| own.running.len());
        let of_key = running + Self::wants(&self.wanted, &key).map_or(0, |w| w.pending.len());
        if self.books.pending >= self.pending_max
            || of_key >= key_max(self.pending_max)
            || !has_room
        {
            return finish(pending.origin, Answer::Overloaded, out);
        }
        self.books.add(&pending);
        match own {
            Some(own) if !parked => own.run(&key, pending, self.planted, out),
            Some(_) | None => self.want(key, pending, hint, out),
        }
    }

    /// The requests that wait for `key`. Mostly there are none for any key, and then we need not search.
    fn wants<'a>(wanted: &'a BTreeMap<Key, Wanted>, key: &Key) -> Option<&'a Wanted> {
        if wanted.is_empty() {
            return None;
        }
        wanted.get(key)
    }

    /// Whether a request must wait for the next view. A leaving node starts no requests of peers, which send them again.
    fn parks(&self, pending: &Pending) -> bool {
        self.quiescing && matches!(pending.origin, Origin::Peer(..))
    }

    /// Lets a retry take the place of its first try, if that is still here: there is one answer, for the latest try.
    fn take_over(&mut self, key: &Key, pending: &Pending) -> bool {
        let Some(own) = self.own_mut(key) else {
            return false;
        };
        let handled = own.waiting.iter_mut().map(|h| &mut h.pending);
        let Some(first) = own
            .running
            .iter_mut()
            .chain(handled)
            .find(|p| p.request.is_same(&pending.request))
        else {
            return false;
        };
        let before = std::mem::replace(&mut first.origin, pending.origin.clone());
        self.books.forget_origin(&before, pending.request.id);
        self.books.note_origin(&pending.origin);
        true
    }

    /// Forwards a request to the owner of the key, or lets it wait until we know the owner, or are the owner.
    fn want(&mut self, key: Key, pending: Pending, hint: Option<NodeId>, out: &mut dyn Effects) {
        let parked = self.parks(&pending);
        let is_first = Self::wants(&self.wanted, &key).is_none();
        if is_first && !parked && self.can_serve(&self.me) {
            let is_active = |id: &_| self.can_serve(id) || self.planted.has(Defect::HintUnchecked);
            let hint = hint.filter(|owner| *owner != self.me && is_active(owner));
            if let Some(owner) = hint.or_else(|| self.other_owner(&key)) {
                return self.pass_on(key, owner, pending, out);
            }
        }
        let rests = self.rests;
        let wanted = self.wanted.entry(key.clone()).or_insert_with(|| Wanted {
            rests,
            ..Wanted::default()
        });
        wanted.pending.push_back(pending);
        if is_first && !parked {
            self.kick(&key, out);
        }
    }

    /// Passes a request to the server of `key`. Returns the request if this node does not own the key.
    fn run(&mut self, key: &Key, pending: Pending, out: &mut dyn Effects) -> Option<Pending> {
        let Some(Slot::Own(own)) = self.slots.get_mut(key) else {
            return Some(pending);
        };
        own.run(key, pending, self.planted, out);
        None
    }

    /// Makes this node the owner of `key`. The caller makes sure that this node is the home with authority, or has a grant of
    /// the home.
    pub(super) fn own_it(
        &mut self,
        key: &Key,
        gen_: Epoch,
        ver: u64,
        data: Blob,
        out: &mut dyn Effects,
    ) {
        let keepers = self.placement.keepers(key, &self.me, self.backups);
        let granted = !self.is_home(key);
        let acked = (granted && self.planted.has(Defect::GrantIsAck)).then_some(ver);
        let own = Own {
            gen_,
            ver,
            data: data.clone(),
            keepers: keepers.map(|id| (id.clone(), acked)).collect(),
            sync_ver: 0,
            running: Default::default(),
            waiting: Default::default(),
            server: Server::Up,
            put_at: 0,
            listed: Listed::default(),
            unsettled: !self.done_sent,
            stamp: 0,
        };
        self.put_slot(key.clone(), Slot::Own(Box::new(own)));
        out.push(Effect::Start {
            key: key.clone(),
            gen_,
            data,
        });
        self.send_puts(key, out);
        self.run_wanted(key, out);
    }

    /// Passes the requests that waited for ownership to the server.
    fn run_wanted(&mut self, key: &Key, out: &mut dyn Effects) {
        let Some(mut wanted) = self.wanted.remove(key) else {
            return;
        };
        for pending in std::mem::take(&mut wanted.pending) {
            if self.quiescing && matches!(pending.origin, Origin::Peer(..)) {
                wanted.pending.push_back(pending);
            } else {
                self.run(key, pending, out);
            }
        }
        if !wanted.pending.is_empty() {
            self.wanted.insert(key.clone(), wanted);
        }
    }

    /// Records the outcome of one request: replicates the new state, and queues the reply until all keepers have it. `served`
    /// is the request if a client called the server directly; otherwise it is the oldest one that we passed to the server.
    /// Returns `served` if this server no longer exists.
    pub(super) fn handled(
        &mut self,
        leased: bool,
        key: &Key,
        gen_: Epoch,
        served: Option<Pending>,
        ran: Ran,
        out: &mut dyn Effects,
    ) -> Option<Pending> {
        let own = match self.slots.get_mut(key) {
            Some(Slot::Own(own)) if own.gen_ == gen_ => own,
            Some(_) | None => return served,
        };
        let pending = match served {
            Some(pending) => {
                self.books.add(&pending);
                pending
            }
            None => match own.running.pop_front() {
                Some(pending) => pending,
                None => {
                    out.push(Effect::Broken("a server handles only what it was given"));
                    return None;
                }
            },
        };
        let answer = match ran {
            Ran::Done { reply, data } => {
                let changed = data.is_some();
                let retried = pending.request.again && !changed;
                if !(retried && self.planted.has(Defect::DedupReplyAtOnce)) {
                    self.books.held += reply.len();
                    if let Some(data) = data {
                        own.ver += 1;
                        self.timers.note(|| key.clone(), &data);
                        own.data = data;
                    }
                    let handled = Handled {
                        ver: own.ver,
                        pending,
                        reply,
                    };
                    own.waiting.push_back(handled);
                    if changed {
                        own.send_puts(key, self.tick, out);
                        self.lagging.add(self.tick, key, &mut own.listed);
                    }
                    // Without backups, there is no acknowledgement to wait for.
                    let is_acked = self.backups == 0;
                    if !changed || is_acked || self.planted.has(Defect::ReplyBeforeAck) {
                        self.settle(leased, key, out);
                    }
                    self.shed(key, out);
                    return None;
                }
                Answer::Reply(reply)
            }
            Ran::Unknown => Answer::Unknown,
        };
        self.books.release(&pending);
        finish(pending.origin, answer, out);
        None
    }

    /// Answers a request that this server has not begun to handle. The answer says nothing of the state, so it waits neither for the
    /// keepers nor for the lease.
    pub(super) fn handled_early(
        &mut self,
        key: &Key,
        gen_: Epoch,
        request: &Request,
        reply: Blob,
        out: &mut dyn Effects,
    ) {
        let Some(own) = self.own_mut(key).filter(|own| own.gen_ == gen_) else {
            return;
        };
        let at = own.running.iter().position(|it| it.request == *request);
        let Some(pending) = at.and_then(|at| own.running.remove(at)) else {
            return;
        };
        self.books.release(&pending);
        let answer = match pending.request.again {
            // Nobody knows how an earlier try ended.
            true => Answer::Unknown,
            false => {
                self.books.refuse(&pending.origin, &reply);
                Answer::Reply(reply)
            }
        };
        finish(pending.origin, answer, out);
    }

    /// Sends the state to every keeper that lacks it.
    pub(super) fn send_puts(&mut self, key: &Key, out: &mut dyn Effects) {
        if let Some(Slot::Own(own)) = self.slots.get_mut(key) {
            own.send_puts(key, self.tick, out);
            self.lagging.add(self.tick, key, &mut own.listed);
        }
    }

    /// Notes that a keeper has this version of `key`, and sends the replies that waited for it.
    pub(super) fn put_ack(
        &mut self,
        leased: bool,
        from: &NodeId,
        key: &Key,
        gen_: Epoch,
        ver: u64,
        out: &mut dyn Effects,
    ) {
        let may_answer = self.may_answer(leased);
        let own = match self.slots.get_mut(key) {
            Some(Slot::Own(own)) if own.gen_ == gen_ => own,
            Some(_) | None => return,
        };
        if ver > own.ver {
            return out.push(Effect::Refused {
                from: from.clone(),
                rule: "a keeper has only what its owner put",
            });
        }
        let Some((_, acked)) = own.keepers.iter_mut().find(|(id, _)| id == from) else {
            return;
        };
        *acked = (*acked).max(Some(ver));
        if own.unsettled && own.is_synced() {
            own.unsettled = false;
            self.healing.unsettled -= 1;
        }
        let at = (key, self.tick);
        own.settle(at, may_answer, &mut self.books, &mut self.lagging, out);
    }

    /// Sends the replies whose version every keeper has, if this node may answer.
    pub(super) fn settle(&mut self, leased: bool, key: &Key, out: &mut dyn Effects) {
        let may_answer = self.may_answer(leased);
        if let Some(Slot::Own(own)) = self.slots.get_mut(key) {
            let at = (key, self.tick);
            own.settle(at, may_answer, &mut self.books, &mut self.lagging, out);
        }
    }

    /// None if this node may not answer clients. True is a planted defect: to answer before the keepers have the state.
    fn may_answer(&self, leased: bool) -> Option<bool> {
        (leased && self.can_serve(&self.me)).then(|| self.planted.has(Defect::ReplyBeforeAck))
    }

    /// Notes that the server ended. Its successor gets the requests that it did not handle.
    pub(super) fn exited(&mut self, key: &Key, gen_: Epoch, again: bool, out: &mut dyn Effects) {
        let Some(own) = self.own_mut(key).filter(|own| own.gen_ == gen_) else {
            return;
        };
        own.server = if again {
            Server::Restarting
        } else {
            Server::Down
        };
        if !again && !own.running.is_empty() {
            self.restart(key, gen_, out);
        }
    }

    /// Starts the server from the state that its keepers have or are being sent.
    pub(super) fn restart(&mut self, key: &Key, gen_: Epoch, out: &mut dyn Effects) {
        let planted = self.planted;
        let Some(own) = self
            .own_mut(key)
            .filter(|own| own.gen_ == gen_ && own.server != Server::Up)
        else {
            return;
        };
        own.server = Server::Up;
        out.push(Effect::Start {
            key: key.clone(),
            gen_,
            data: own.data.clone(),
        });
        for pending in own.running.iter() {
            out.push(Effect::Run {
                key: key.clone(),
                gen_,
                request: pending.for_server(planted),
            });
        }
    }

    /// Sends the waiting requests of a key to the node that owns it.
    pub(super) fn forward(&mut self, key: &Key, owner: &NodeId, out: &mut dyn Effects) {
        let Some(wanted) = self.wanted.remove(key) else {
            return;
        };
        for pending in wanted.pending {
            self.pass_on(key.clone(), owner.clone(), pending, out);
        }
    }

    /// Forwards a request of a client of this node. For the request of a peer, names the owner to that peer.
    fn pass_on(&mut self, key: Key, owner: NodeId, pending: Pending, out: &mut dyn Effects) {
        match pending.origin {
            Origin::Local(_) => self.forward_one(key, owner, pending, Vec::new(), out),
            Origin::Peer(..) => {
                self.books.release(&pending);
                finish(pending.origin, Answer::Elsewhere(owner), out);
            }
        }
    }

    /// Forwards a request of a client of this node. `dead`: the nodes that died with it.
    pub(super) fn forward_one(
        &mut self,
        key: Key,
        to: NodeId,
        mut pending: Pending,
        dead: Vec<NodeName>,
        out: &mut dyn Effects,
    ) {
        self.next_token += 1;
        let (issuer, request) = (&mut self.books.issuer, &mut pending.request);
        // A retry without an id was handled here. A new id would say that it never was.
        if !request.again {
            request.id.get_or_insert_with(|| issuer.issue());
        }
        if let Origin::Local(token) = pending.origin {
            self.forwarded_as.insert(token, self.next_token);
            let span = |id| issuer.span(id, self.planted);
            request.span = request.id.map_or(0, span);
        }
        let forwarded = Forwarded {
            has_left: !self.unlinked.contains(&to),
            to,
            key,
            pending,
            sent_at: self.tick,
            dead,
        };
        out.push(forwarded.message(self.next_token));
        self.forwarded.insert(self.next_token, forwarded);
    }

    /// Takes the answer to a request that we forwarded, and passes it on to the origin of the request.
    pub(super) fn reply(
        &mut self,
        from: &NodeId,
        token: u64,
        answer: Answer,
        out: &mut dyn Effects,
    ) {
        let Some(forwarded) = self.forwarded.remove_if(token, |f| f.to == *from) else {
            return;
        };
        match answer {
            Answer::Elsewhere(owner) if owner != self.me => {
                return self.redirect(token, forwarded, owner, out);
            }
            _ => {}
        }
        if let Origin::Local(token) = forwarded.pending.origin {
            self.forwarded_as.remove(token);
        }
        if let Answer::Elsewhere(_) = answer {
            return self.take_back(token, forwarded, out);
        }
        let pending = forwarded.pending;
        self.books.release(&pending);
        let answer = pending.outcome(answer);
        finish(pending.origin, answer, out);
        self.end_trial(token, out);
    }

    /// Sends a forwarded request to the owner that its node has named.
    fn redirect(
        &mut self,
        token: u64,
        mut forwarded: Forwarded,
        owner: NodeId,
        out: &mut dyn Effects,
    ) {
        if self.placement.is_active(&owner) {
            forwarded.has_left = !self.unlinked.contains(&owner);
            (forwarded.to, forwarded.sent_at) = (owner, self.tick);
            out.push(forwarded.message(token));
        }
        self.forwarded.insert(token, forwarded);
    }

    /// Drops the request or the question of a client that gave up, unless a server of this node has it.
    pub(super) fn cancel(&mut self, key: &Key, token: u64) {
        self.stop_locating(token);
        if let Some(pending) = self.withdraw(key, token) {
            self.books.release(&pending);
        }
    }

    /// Takes out a request of a client of this node, unless a server has it.
    fn withdraw(&mut self, key: &Key, token: u64) -> Option<Pending> {
        if let Some(forwarded) = self.forwarded_as.remove(token) {
            return self.forwarded.remove(forwarded).map(|f| f.pending);
        }
        if let Some(pending) = self.suspects.withdraw(token) {
            return Some(pending);
        }
        let is_it = |pending: &Pending| pending.origin == Origin::Local(token);
        if let Some(wanted) = self.wanted.get_mut(key)
            && let Some(at) = wanted.pending.iter().position(is_it)
        {
            let pending = wanted.pending.remove(at);
            if wanted.pending.is_empty() {
                self.wanted.remove(key);
            }
            return pending;
        }
        // While the server is down, nobody works on its requests.
        let own = self.own_mut(key).filter(|own| own.server != Server::Up)?;
        let at = own.running.iter().position(is_it)?;
        own.running.remove(at)
    }

    /// Rejects all requests that have not started, since this node does not serve. Those of peers are dropped without an
    /// answer: the peers send them again.
    pub(super) fn refuse(&mut self, out: &mut dyn Effects) {
        self.refuse_suspects(out);
        for (key, wanted) in std::mem::take(&mut self.wanted) {
            for pending in wanted.pending {
                self.books.release(&pending);
                if let Origin::Local(token) = pending.origin {
                    let last_word = self.last_word(&key, &pending.request);
                    let answer = last_word.unwrap_or(Answer::NotServing);
                    out.answer(token, pending.outcome(answer));
                }
            }
        }
        let asked: Vec<u64> = self.locating.keys().copied().collect();
        for token in asked {
            self.stop_locating(token);
            out.answer(token, Answer::NotServing);
        }
        for token in std::mem::take(&mut self.censuses).into_keys() {
            out.answer(token, Answer::NotServing);
        }
    }

    /// Takes a request back in under a new view. `hint`: the node that was to handle it under the old one.
    pub(super) fn retry(
        &mut self,
        key: Key,
        pending: Pending,
        hint: Option<NodeId>,
        out: &mut dyn Effects,
    ) {
        match pending.origin {
            // The peer forwards it again, under the same id.
            Origin::Peer(..) => self.books.release(&pending),
            Origin::Local(_) => {
                self.touch(&key, out);
                if let Some(pending) = self.run(&key, pending, out) {
                    self.want(key, pending, hint, out);
                }
            }
        }
    }

    /// Gives up a key, because this node leaves. The state stays as a record without an owner.
    pub(super) fn disown(&mut self, key: &Key, own: Own, out: &mut dyn Effects) {
        out.push(Effect::Stop {
            key: key.clone(),
            gen_: own.gen_,
        });
        for Handled {
            mut pending, reply, ..
        } in own.waiting
        {
            self.books.held -= reply.len();
            pending.request.again = true;
            // The server handled this request, and perhaps not all keepers have the result. Only an id makes a retry safe.
            if pending.request.has_id() {
                self.retry(key.clone(), pending, None, out);
            } else {
                self.books.release(&pending);
                finish(pending.origin, Answer::Unknown, out);
            }
        }
        // The server did not handle these requests: `data` is the state before them.
        for pending in own.running {
            self.retry(key.clone(), pending, None, out);
        }
    }
}
