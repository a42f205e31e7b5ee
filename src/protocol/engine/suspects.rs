//! A request that was with a node when that node died may be the reason: endless recursion, exhausted memory, or a panic that
//! aborts the process. So this request is a *suspect*.
//!
//! ```text
//!   with a node that dies ──▶ waits until all copies are in place ──▶ goes to one more node ──▶ its answer
//!                                                                       └─ dies as well ──▶ its handler never gets it again
//! ```
//! Suspects go out one after the other: the next one follows when the last one is answered, or 0.3 seconds later. So the death
//! of the second node tells which one was the reason. A second after the first one, all the rest leave together, since their
//! clients do not wait for ever. If a node dies with several of these, all of them are blamed.
//!
//! Why one request ends at most two nodes, and no state is lost:
//!
//! - *We know who had it.* Only the node of the client forwards a request. A node that does not own the server names the owner
//!   ([`Answer::Elsewhere`]), and passes nothing on.
//! - *One node may be lost.* A suspect leaves only when all parts of this node have completed the barrier of this view. Then
//!   every state has all its copies. (Of those that leave together, two may end two nodes at once. This is as bad as any loss
//!   of two nodes.)
//! - *A death is never the answer.* A dead node may have carried out the request, and its keepers may know that. So after the
//!   second death, the server still gets the request, but [condemned](Request::condemn): if it remembers a reply, it sends that.
//!   Otherwise it reports a crash, and remembers this report like any failure.
//!
//! We cannot tell whether the node worked on a request when it died, nor whether a node that was voted out is dead. So some
//! suspects are innocent. They are carried out once, like any request that is sent again: the server knows them by their ids.
//!
//! Rule: **Suspects** (retries).
//!
//! [`Suspects`] owns the suspects that wait, the trial, and the latest losses of members. [`Trials`] sends suspects through the
//! [`Router`].

use std::collections::VecDeque;

use super::books::{Origin, Pending};
use super::context::Context;
use super::effect::Effects;
use super::forwards::{Forwarded, Forwards, Outbound, Returned};
use super::layout::Layout;
use super::messages::{Answer, Request};
use super::routing::Router;
use super::slots::Slots;
use crate::protocol::defect::Defect;
use crate::protocol::growing;
use crate::protocol::ring::Known;
use crate::protocol::snapshot::Snapshot;
use crate::protocol::types::{Epoch, Key, NodeId, NodeName};

/// A request goes to no further node when so many have died with it.
const DEATHS_MAX: usize = 2;

/// After so many ticks without an answer, the next suspect follows: the handler takes long, and all others would wait for it.
/// Most calls that end a process do so at once.
const TRIAL_TICKS: u64 = 3;

/// So many ticks after the first suspect, all the rest leave together. The parts of a node have their turns one after the other,
/// so that the last suspect leaves after five seconds at most. A client waits for ten, unless it is told otherwise.
const TURN_TICKS: u64 = 10;

/// The requests of this node's clients that were with a node when it died. They count as waiting requests, whose
/// number is limited.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Suspects {
    /// Those that have not left yet.
    waiting: VecDeque<Outbound>,
    /// Whether all copies are in place in this view.
    is_calm: bool,
    /// The one that left last. None once it is answered.
    trial: Option<Trial>,
    /// The tick when the first one left. None once no other waits.
    since: Option<u64>,
    /// The nodes that are not in this view because they handed over and left.
    left: Vec<NodeId>,
    /// The latest losses of members, the oldest first.
    losses: VecDeque<Loss>,
}

/// The loss of a member. Further losses before the barrier belong to the same one: no suspect has left in between.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Loss {
    name: NodeName,
    /// When `timers` noticed the loss, in milliseconds since 1970.
    noticed: Option<u64>,
}

/// The suspect that left last.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Trial {
    key: Key,
    /// The token under which it was forwarded.
    token: u64,
    /// The tick when it left.
    since: u64,
}

impl Suspects {
    /// Notes, just before the install of a view, which nodes are not in it because they handed over and left.
    pub(super) fn note_leavers(&mut self, left: Vec<NodeId>) {
        self.left = left;
    }

    /// Whether suspects wait, or the last one may still end its node.
    pub(super) fn is_busy(&self, forwards: &Forwards, tick: u64) -> bool {
        !self.waiting.is_empty() || self.is_trying(forwards, tick)
    }

    /// Whether a request for `key` waits, or has just left. One whose client gave up does not count: no answer will end its trial.
    pub(super) fn has(&self, key: &Key, forwards: &Forwards) -> bool {
        let trial = self.trial.iter().filter(|it| forwards.has(it.token));
        let trial = trial.map(|it| &it.key);
        let mut keys = self.waiting.iter().map(|suspect| &suspect.key).chain(trial);
        keys.any(|of| of == key)
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = &Pending> {
        self.waiting.iter().map(|suspect| &suspect.pending)
    }

    /// Takes out the request of a client that gave up.
    pub(super) fn withdraw(&mut self, token: u64) -> Option<Pending> {
        let at = self.requests().position(|p| p.token() == Some(token))?;
        self.waiting.remove(at).map(|suspect| suspect.pending)
    }

    /// Notes `now` as the time of the losses that have no time yet.
    pub(super) fn date_losses(&mut self, now: u64) {
        for loss in &mut self.losses {
            loss.noticed.get_or_insert(now);
        }
    }

    /// The members that were lost at this time or later. Without a time, all that are remembered.
    pub(super) fn lost_since(&self, time: Option<u64>) -> Vec<NodeName> {
        let since = self.losses.iter().filter(|loss| time <= loss.noticed);
        since.map(|loss| loss.name.clone()).collect()
    }

    pub(super) fn forget_losses(&mut self) {
        self.losses.clear();
    }

    /// Notes a new view, in which copies may be missing.
    fn hold(&mut self, layout: &Layout) {
        (self.is_calm, self.trial, self.since) = (false, None, None);
        let Some(lost) = layout.active_before().find(|id| self.has_died(layout, id)) else {
            return;
        };
        let was_complete = layout.has_changed_once();
        match self.losses.back_mut().filter(|_| !was_complete) {
            Some(last) => last.noticed = None,
            None => self.losses.push_back(Loss {
                name: lost.name.clone(),
                noticed: None,
            }),
        }
        if self.losses.len() > DEATHS_MAX {
            self.losses.pop_front();
        }
    }

    /// Whether this member of the view before counts as dead. One that has handed over and left does not: no request has ended it.
    /// One that stopped without that does, since a request may have made its inside fail.
    fn has_died(&self, layout: &Layout, id: &NodeId) -> bool {
        !layout.view().contains(id) && !self.left.contains(id)
    }

    /// Whether the next suspect must wait for the last one, which may still end its node.
    fn is_trying(&self, forwards: &Forwards, tick: u64) -> bool {
        let Some(trial) = &self.trial else {
            return false;
        };
        let is_late = self.since.is_some_and(|since| tick >= since + TURN_TICKS);
        // If the connection to its node has ended, the node may be dead, and copies may be missing. The next view tells.
        forwards.is_cut_off(trial.token) || !is_late && tick < trial.since + TRIAL_TICKS
    }
}

/// The suspects, with all that they may touch.
pub(super) struct Trials<'a> {
    pub(super) suspects: &'a mut Suspects,
    pub(super) router: Router<'a>,
}

impl Trials<'_> {
    /// Takes back all requests that we forwarded under the view before, and holds the suspects until all copies are in place.
    pub(super) fn install(&mut self, out: &mut dyn Effects) {
        let layout = &self.router.cx.layout;
        self.suspects.hold(layout);
        for forwarded in self.router.forwards.recall(layout.view()) {
            self.reconsider(forwarded, out);
        }
    }

    /// Takes in the call of a timer, which these nodes may have died with.
    pub(super) fn accept(
        &mut self,
        token: u64,
        key: Key,
        dead: Vec<NodeName>,
        request: Request,
        out: &mut dyn Effects,
    ) {
        if self.router.leave.is_quiescing() || !self.router.books.has_room_for(&request) {
            // The home looks again a moment later.
            return out.answer(token, Answer::Overloaded);
        }
        let pending = self.router.books.enter(Origin::Local(token), request);
        let suspect = Outbound { key, pending, dead };
        if self.is_deadly(&suspect) {
            return self.condemn(suspect, out);
        }
        self.suspects.waiting.push_back(suspect);
        self.try_next(out);
    }

    /// Takes back forwarded requests, since this node was named as their owner.
    pub(super) fn take_back(&mut self, returned: Returned, out: &mut dyn Effects) {
        for (token, request) in returned {
            let key = self.router.slots.touch(self.router.cx, &request.key, out);
            // A member that is short of memory gives way to the first host, and would name this node for ever.
            let gives_way = !self.router.cx.room.short.is_empty();
            if request.dead.is_empty() || gives_way || self.router.slots.is_owned(key) {
                self.router.retry(&key, request.pending, None, out);
                self.end_trial(token, out);
            } else {
                // The actor was just passivated here, and its home does not know yet. The possible poison message is retried later.
                self.suspects.waiting.push_back(request);
            }
        }
    }

    /// Notes that all parts of this node have completed the barrier of `epoch`, and begins to send the suspects.
    pub(super) fn calm(&mut self, epoch: Epoch, out: &mut dyn Effects) {
        let cx = self.router.cx;
        if epoch == cx.layout.epoch() && cx.barrier.is_complete() {
            self.suspects.is_calm = true;
            self.try_next(out);
        }
    }

    /// Sends the next suspect if it may leave.
    pub(super) fn try_next(&mut self, out: &mut dyn Effects) {
        let cx = self.router.cx;
        while self.suspects.is_calm
            && cx.layout.serves()
            && !self.suspects.is_trying(self.router.forwards, cx.tick)
        {
            let Some(suspect) = self.suspects.waiting.pop_front() else {
                self.suspects.since = None;
                return;
            };
            self.suspects.since.get_or_insert(cx.tick);
            self.send(suspect, out);
        }
    }

    /// Notes that the request forwarded under this token is answered. If it was a suspect, the next one follows.
    pub(super) fn end_trial(&mut self, token: u64, out: &mut dyn Effects) {
        let trial = &mut self.suspects.trial;
        if trial.take_if(|trial| trial.token == token).is_some() {
            self.try_next(out);
        }
    }

    /// Answers the clients of all suspects if this node is alone, since that may last. A node that only has no majority keeps
    /// them, as it keeps what it has forwarded.
    pub(super) fn refuse(&mut self, out: &mut dyn Effects) {
        if !self.router.cx.layout.serves() {
            for Outbound { pending, .. } in std::mem::take(&mut self.suspects.waiting) {
                self.router.books.finish(pending, Answer::Unknown, out);
            }
        }
    }

    /// Takes back a request that we forwarded under the view before. If its node is still a member, that node gets it again.
    fn reconsider(&mut self, forwarded: Forwarded, out: &mut dyn Effects) {
        let (cx, to, mut request) = (self.router.cx, forwarded.to, forwarded.outbound);
        request.pending.mark_as_retry();
        // A condemned request harms nobody.
        let is_harmless = !forwarded.has_left || request.pending.request().is_condemned();
        if self.suspects.has_died(&cx.layout, &to) && !is_harmless {
            request.dead.push(to.name.clone());
        }
        if request.dead.is_empty() {
            return self
                .router
                .retry(&request.key, request.pending, Some(to), out);
        }
        if self.is_deadly(&request) {
            return self.condemn(request, out);
        }
        if cx.planted.has(Defect::SuspectAtOnce) {
            return self.send(request, out);
        }
        self.suspects.waiting.push_back(request);
    }

    /// Whether so many nodes died with a suspect that no handler may get it any more.
    fn is_deadly(&self, suspect: &Outbound) -> bool {
        suspect.dead.len() >= DEATHS_MAX && !self.router.cx.planted.has(Defect::SuspectForever)
    }

    /// Sends a suspect to its server, condemned.
    fn condemn(&mut self, suspect: Outbound, out: &mut dyn Effects) {
        let mut pending = suspect.pending;
        self.router.books.condemn(&mut pending, &suspect.dead);
        self.router.retry(&suspect.key, pending, None, out);
    }

    /// Sends a suspect to another node, which handles it or names the owner of the server. Its client is here, and somebody must
    /// be left to answer. Only if no other node can have the server does it run here.
    fn send(&mut self, suspect: Outbound, out: &mut dyn Effects) {
        let (cx, router) = (self.router.cx, &mut self.router);
        let key = router.slots.touch(cx, &suspect.key, out);
        let Some(to) = other_host(&cx.layout, &key).filter(|_| !router.slots.is_owned(key)) else {
            return router.retry(&key, suspect.pending, None, out);
        };
        let (key, since) = (key.to_key(), cx.tick);
        let token = router.forwards.send(cx, router.books, to, suspect, out);
        self.suspects.trial = Some(Trial { key, token, since });
    }
}

/// What the client of a condemned request gets if this node is the last one: it serves nobody, so the server cannot report the
/// crash. No other state is left than the one here. If that does not include the request, it was never carried out.
pub(super) fn last_word(
    cx: &Context,
    slots: &Slots,
    key: &Key,
    request: &Request,
) -> Option<Answer> {
    let is_last = cx.barrier.is_complete() && cx.layout.view().members.len() == 1;
    if !is_last || !request.is_condemned() {
        return None;
    }
    let Snapshot { ring, .. } = match slots.snapshot(key) {
        None | Some([]) => Snapshot::default(),
        Some(data) => growing::read(data).ok()?,
    };
    let is_new = ring.judge(request.ids(), cx.planted) == Known::New;
    is_new.then(|| Answer::Condemned(Box::new((key.clone(), request.clone()))))
}

/// The first node in the ranking of `key` that can have the server, apart from this one.
fn other_host(layout: &Layout, key: &Key) -> Option<NodeId> {
    let placement = layout.placement();
    let can_host = |id: &&NodeId| *id != layout.me() && placement.hosts(id, key.kind());
    placement.ranked(key).find(can_host).cloned()
}

#[cfg(test)]
mod tests;
