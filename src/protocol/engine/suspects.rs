//! Poison messages. A request that a node had when it died may be the cause: endless recursion,
//! exhausted memory, or a panic that aborts the process. So such a request is a possible poison
//! message, and is retried *on probation*.
//!
//! ```text
//!   its node dies ──▶ waits until all copies are in place ──▶ sent to one more node ──▶ answered
//!                                                              └─ dies as well ──▶ quarantined
//! ```
//! Requests on probation are sent one at a time: the next one follows when the previous one is
//! answered, or after 0.3 seconds. So the death of the second node identifies the cause. One second
//! after the first request, all remaining ones are sent together, since their clients would time
//! out. If a node dies while it has several of them, all are blamed.
//!
//! Why one request crashes at most two nodes, and no state is lost:
//!
//! - *We know which node had it.* Only the client's node forwards a request. A node that does not
//!   own the actor names the owner ([`CallAnswer::Elsewhere`]), and forwards nothing.
//! - *One node may be lost.* A request on probation is sent only when all shards of this node have
//!   completed the barrier of this view. Then every state has all its copies. (Two requests that
//!   are sent together may crash two nodes at once. This is as bad as any loss of two nodes.)
//! - *A death does not decide the answer.* A dead node may have executed the request, and its
//!   keepers may have the result. So after the second death the actor still gets the request, but
//!   [quarantined](Request::quarantine), and the handler does not run. If the dedup window has a
//!   reply, the actor sends it. Otherwise the actor reports a crash, and remembers this report like
//!   any failure.
//!
//! We cannot determine whether a node was working on a request when it died, nor whether an evicted
//! node is dead. So some requests on probation are harmless. They are executed once, like any
//! retransmitted request: the actor deduplicates them by their ids.
//!
//! Rule: **Poison messages** (retries).
//!
//! [`Probation`] owns the requests that wait on probation, the current trial, and the latest member
//! losses. [`TrialRunner`] sends those requests through the [`Router`].

use std::collections::VecDeque;

use super::books::{Origin, PendingRequest};
use super::context::StepContext;
use super::effect::Effects;
use super::forwards::{Forwarded, Forwards, Outbound, Returned};
use super::layout::Layout;
use super::messages::{CallAnswer, Request};
use super::routing::Router;
use super::slots::Slots;
use crate::protocol::defect::Defect;
use crate::protocol::growing;
use crate::protocol::ring::DedupResult;
use crate::protocol::snapshot::Snapshot;
use crate::protocol::types::{Epoch, Key, NodeId, NodeName};

/// A request is quarantined when this many nodes have died while they had it.
const DEATHS_MAX: usize = 2;

/// The timeout of a trial, in ticks. The next request then follows, or all others would wait for a
/// slow handler. Most calls that crash a process do so at once.
const TRIAL_TICKS: u64 = 3;

/// This many ticks after the first trial, all remaining requests are sent together. The shards of a
/// node take turns, so the last request is sent after at most five seconds. The default timeout of
/// a client is ten seconds.
const TURN_TICKS: u64 = 10;

/// The requests of this node's clients that another node had when it died. They count as pending
/// requests, whose number is limited.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Probation {
    /// The requests that were not sent yet.
    waiting: VecDeque<Outbound>,
    /// Whether all copies are in place in this view.
    is_synced: bool,
    /// The request that was sent last. None once it is answered.
    trial: Option<Trial>,
    /// The tick at which the first request was sent. None once no other request waits.
    since: Option<u64>,
    /// The nodes that are missing from this view because they left gracefully.
    left: Vec<NodeId>,
    /// The latest losses of members, the oldest first.
    losses: VecDeque<MemberLoss>,
}

/// The loss of a member. Further losses before the barrier count as the same loss: no request on
/// probation was sent in between.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct MemberLoss {
    name: NodeName,
    /// When `timers` noticed the loss, in milliseconds since 1970.
    noticed: Option<u64>,
}

/// The request on probation that was sent last.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Trial {
    key: Key,
    /// The token under which it was forwarded.
    token: u64,
    /// The tick at which it was sent.
    since: u64,
}

impl Probation {
    /// Records, just before a view is installed, which nodes are missing from it because they left
    /// gracefully.
    pub(super) fn record_leavers(&mut self, left: Vec<NodeId>) {
        self.left = left;
    }

    /// Whether requests wait on probation, or the last one sent may still crash its node.
    pub(super) fn is_in_progress(&self, forwards: &Forwards, tick: u64) -> bool {
        !self.waiting.is_empty() || self.is_trying(forwards, tick)
    }

    /// Whether a request for `key` waits on probation, or is on trial. A cancelled request does not
    /// count: no answer will end its trial.
    pub(super) fn has(&self, key: &Key, forwards: &Forwards) -> bool {
        let trial = self.trial.iter().filter(|it| forwards.has(it.token));
        let trial = trial.map(|it| &it.key);
        let mut keys = self
            .waiting
            .iter()
            .map(|outbound| &outbound.key)
            .chain(trial);
        keys.any(|of| of == key)
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = &PendingRequest> {
        self.waiting.iter().map(|outbound| &outbound.pending)
    }

    /// Removes a request that its client has cancelled.
    pub(super) fn withdraw(&mut self, token: u64) -> Option<PendingRequest> {
        let at = self.requests().position(|p| p.token() == Some(token))?;
        self.waiting.remove(at).map(|outbound| outbound.pending)
    }

    /// Records `now` as the time of the losses that have no time yet.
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

    /// Records a new view, in which copies may be missing.
    fn hold(&mut self, layout: &Layout) {
        (self.is_synced, self.trial, self.since) = (false, None, None);
        let Some(lost) = layout.active_before().find(|id| self.has_died(layout, id)) else {
            return;
        };
        let was_complete = layout.has_changed_once();
        match self.losses.back_mut().filter(|_| !was_complete) {
            Some(last) => last.noticed = None,
            None => self.losses.push_back(MemberLoss {
                name: lost.name.clone(),
                noticed: None,
            }),
        }
        if self.losses.len() > DEATHS_MAX {
            self.losses.pop_front();
        }
    }

    /// Whether this member of the previous view counts as dead. A member that left gracefully does
    /// not: no request has crashed it. A member that stopped without a handover does, since a
    /// request may have caused an internal failure.
    fn has_died(&self, layout: &Layout, id: &NodeId) -> bool {
        !layout.view().contains(id) && !self.left.contains(id)
    }

    /// Whether the next request must wait for the one on trial, which may still crash its node.
    fn is_trying(&self, forwards: &Forwards, tick: u64) -> bool {
        let Some(trial) = &self.trial else {
            return false;
        };
        let is_late = self.since.is_some_and(|since| tick >= since + TURN_TICKS);
        // If the connection to its node has ended, that node may be dead, and copies may be
        // missing. The next view decides that.
        forwards.is_disconnected(trial.token) || !is_late && tick < trial.since + TRIAL_TICKS
    }
}

/// The poison message rule, with everything that it may touch.
pub(super) struct TrialRunner<'a> {
    pub(super) probation: &'a mut Probation,
    pub(super) router: Router<'a>,
}

impl TrialRunner<'_> {
    /// Takes back all requests that we forwarded in the previous view, and holds those on probation
    /// until all copies are in place.
    pub(super) fn install(&mut self, out: &mut dyn Effects) {
        let layout = &self.router.cx.layout;
        self.probation.hold(layout);
        for forwarded in self.router.forwards.recall(layout.view()) {
            self.reconsider(forwarded, out);
        }
    }

    /// Accepts the call of a timer that may have crashed the nodes in `dead`.
    pub(super) fn accept(
        &mut self,
        token: u64,
        key: Key,
        dead: Vec<NodeName>,
        request: Request,
        out: &mut dyn Effects,
    ) {
        if self.router.leave.is_quiescing() || !self.router.pending_requests.has_room_for(&request)
        {
            // The home fires the timer again a moment later.
            return out.answer(token, CallAnswer::Overloaded);
        }
        let pending = self
            .router
            .pending_requests
            .enter(Origin::Local(token), request);
        let outbound = Outbound { key, pending, dead };
        if self.is_poison(&outbound) {
            return self.quarantine(outbound, out);
        }
        self.probation.waiting.push_back(outbound);
        self.try_next(out);
    }

    /// Takes back forwarded requests, since this node was named as their owner.
    pub(super) fn take_back(&mut self, returned: Returned, out: &mut dyn Effects) {
        for (token, request) in returned {
            let key = self.router.slots.touch(self.router.cx, &request.key, out);
            // A member that is short of memory yields to the first host, and would redirect to this
            // node for ever.
            let gives_way = !self.router.cx.room.short.is_empty();
            if request.dead.is_empty() || gives_way || self.router.slots.is_owned(key) {
                self.router.retry(&key, request.pending, None, out);
                self.end_trial(token, out);
            } else {
                // The actor was just passivated here, and its home does not know yet. The possible poison message is retried later.
                self.probation.waiting.push_back(request);
            }
        }
    }

    /// Records that all shards of this node have completed the barrier of `epoch`, and starts to
    /// send the requests on probation.
    pub(super) fn synced(&mut self, epoch: Epoch, out: &mut dyn Effects) {
        let cx = self.router.cx;
        if epoch == cx.layout.epoch() && cx.barrier.is_complete() {
            self.probation.is_synced = true;
            self.try_next(out);
        }
    }

    /// Sends the next request on probation, if its turn has come.
    pub(super) fn try_next(&mut self, out: &mut dyn Effects) {
        let cx = self.router.cx;
        while self.probation.is_synced
            && cx.layout.serves()
            && !self.probation.is_trying(self.router.forwards, cx.tick)
        {
            let Some(outbound) = self.probation.waiting.pop_front() else {
                self.probation.since = None;
                return;
            };
            self.probation.since.get_or_insert(cx.tick);
            self.send(outbound, out);
        }
    }

    /// Records that the request forwarded with this token is answered. If it was on trial, the next
    /// one follows.
    pub(super) fn end_trial(&mut self, token: u64, out: &mut dyn Effects) {
        let trial = &mut self.probation.trial;
        if trial.take_if(|trial| trial.token == token).is_some() {
            self.try_next(out);
        }
    }

    /// Answers the clients of all requests on probation if this node is alone, since that may last.
    /// A node that only lacks a quorum keeps these requests, as it keeps its forwarded ones.
    pub(super) fn refuse(&mut self, out: &mut dyn Effects) {
        if !self.router.cx.layout.serves() {
            for Outbound { pending, .. } in std::mem::take(&mut self.probation.waiting) {
                self.router
                    .pending_requests
                    .finish(pending, CallAnswer::Unknown, out);
            }
        }
    }

    /// Takes back a request that we forwarded in the previous view. If its node is still a member,
    /// that node gets it again.
    fn reconsider(&mut self, forwarded: Forwarded, out: &mut dyn Effects) {
        let (cx, to, mut request) = (self.router.cx, forwarded.to, forwarded.outbound);
        request.pending.mark_as_retry();
        // A quarantined request cannot crash a node.
        let is_harmless = !forwarded.has_left || request.pending.request().is_quarantined();
        if self.probation.has_died(&cx.layout, &to) && !is_harmless {
            request.dead.push(to.name.clone());
        }
        if request.dead.is_empty() {
            return self
                .router
                .retry(&request.key, request.pending, Some(to), out);
        }
        if self.is_poison(&request) {
            return self.quarantine(request, out);
        }
        if cx.planted.has(Defect::PoisonRetriedAtOnce) {
            return self.send(request, out);
        }
        self.probation.waiting.push_back(request);
    }

    /// Whether a request has crashed so many nodes that no handler may get it any more.
    fn is_poison(&self, outbound: &Outbound) -> bool {
        outbound.dead.len() >= DEATHS_MAX
            && !self.router.cx.planted.has(Defect::PoisonRetriedForever)
    }

    /// Quarantines a poison message, and routes it to its actor.
    fn quarantine(&mut self, outbound: Outbound, out: &mut dyn Effects) {
        let mut pending = outbound.pending;
        self.router
            .pending_requests
            .quarantine(&mut pending, &outbound.dead);
        self.router.retry(&outbound.key, pending, None, out);
    }

    /// Sends a request on probation to another node, which handles it or names the owner. The
    /// client is on this node, which must survive to answer. The request runs here only if no other
    /// node can have the actor.
    fn send(&mut self, outbound: Outbound, out: &mut dyn Effects) {
        let (cx, router) = (self.router.cx, &mut self.router);
        let key = router.slots.touch(cx, &outbound.key, out);
        let Some(to) = other_host(&cx.layout, &key).filter(|_| !router.slots.is_owned(key)) else {
            return router.retry(&key, outbound.pending, None, out);
        };
        let (key, since) = (key.to_key(), cx.tick);
        let token = router
            .forwards
            .send(cx, router.pending_requests, to, outbound, out);
        self.probation.trial = Some(Trial { key, token, since });
    }
}

/// The answer to a quarantined request if this node is the last one. It serves nobody, so the actor
/// cannot report the crash. The local state is the only one left. If that state does not include
/// the request, the request was never executed.
pub(super) fn final_answer(
    cx: &StepContext,
    slots: &Slots,
    key: &Key,
    request: &Request,
) -> Option<CallAnswer> {
    let is_last = cx.barrier.is_complete() && cx.layout.view().members.len() == 1;
    if !is_last || !request.is_quarantined() {
        return None;
    }
    let Snapshot { dedup, .. } = match slots.snapshot(key) {
        None | Some([]) => Snapshot::default(),
        Some(data) => growing::read(data).ok()?,
    };
    let is_new = dedup.lookup(request.ids(), cx.planted) == DedupResult::New;
    is_new.then(|| CallAnswer::Quarantined(Box::new((key.clone(), request.clone()))))
}

/// The first other node in the ranking of `key` that hosts its actor type.
fn other_host(layout: &Layout, key: &Key) -> Option<NodeId> {
    let placement = layout.placement();
    let can_host = |id: &&NodeId| *id != layout.me() && placement.hosts(id, key.kind());
    placement.ranked(key).find(can_host).cloned()
}

#[cfg(test)]
mod tests;
