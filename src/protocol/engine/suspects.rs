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

use super::super::defect::Defect;
use super::super::growing;
use super::super::placement::Placement;
use super::super::ring::Known;
use super::super::snapshot::Snapshot;
use super::super::types::{Epoch, Key, NodeId, NodeName};
use super::effect::Effects;
use super::messages::{Answer, Request};
use super::owner::finish;
use super::slots::{Pending, Slot};
use super::state::{Engine, Forwarded, Loss, Suspect, Suspects, Trial};

/// A request goes to no further node when so many have died with it.
const DEATHS_MAX: usize = 2;

/// After so many ticks without an answer, the next suspect follows: the handler takes long, and all others would wait for it.
/// Most calls that end a process do so at once.
const TRIAL_TICKS: u64 = 3;

/// So many ticks after the first suspect, all the rest leave together. The parts of a node have their turns one after the other,
/// so that the last suspect leaves after five seconds at most. A client waits for ten, unless it is told otherwise.
const TURN_TICKS: u64 = 10;

impl Engine {
    /// Notes, just before the install of a view, which nodes are not in it because they handed over and left.
    pub fn note_leavers(&mut self, left: Vec<NodeId>) {
        self.suspects.left = left;
    }

    /// Notes a new view, in which copies may be missing.
    pub(super) fn hold_suspects(&mut self) {
        let suspects = &mut self.suspects;
        (suspects.is_calm, suspects.trial, suspects.since) = (false, None, None);
        self.unlinked.retain(|peer| self.view.contains(peer));
        let before = self.lineage.iter().rev().nth(1);
        let mut before = before.into_iter().flat_map(Placement::active);
        let Some(lost) = before.find(|id| self.has_died(id)) else {
            return;
        };
        let losses = &mut self.suspects.losses;
        // The lineage begins with the last complete barrier.
        let was_complete = self.lineage.len() == 2;
        match losses.back_mut().filter(|_| !was_complete) {
            Some(last) => last.noticed = None,
            None => losses.push_back(Loss {
                name: lost.name.clone(),
                noticed: None,
            }),
        }
        if losses.len() > DEATHS_MAX {
            losses.pop_front();
        }
    }

    /// Whether this member of the view before counts as dead. One that has handed over and left does not: no request has ended it.
    /// One that stopped without that does, since a request may have made its inside fail.
    fn has_died(&self, id: &NodeId) -> bool {
        !self.view.contains(id) && !self.suspects.left.contains(id)
    }

    /// Takes back a request that we forwarded under the view before. If its node is still a member, that node gets it again.
    pub(super) fn reconsider(&mut self, forwarded: Forwarded, out: &mut dyn Effects) {
        let Forwarded {
            to,
            key,
            mut pending,
            mut dead,
            has_left,
            ..
        } = forwarded;
        pending.request.again = true;
        // A condemned request harms nobody.
        let is_harmless = !has_left || pending.request.is_condemned();
        if self.has_died(&to) && !is_harmless {
            dead.push(to.name.clone());
        }
        if dead.is_empty() {
            return self.retry(key, pending, Some(to), out);
        }
        if self.is_deadly(&dead) {
            self.condemn(&mut pending, &dead);
            return self.retry(key, pending, None, out);
        }
        let suspect = Suspect { key, pending, dead };
        if self.planted.has(Defect::SuspectAtOnce) {
            return self.try_suspect(suspect, out);
        }
        self.suspects.add(suspect);
    }

    /// Whether no other node may get a request with which these nodes died.
    pub(super) fn is_deadly(&self, dead: &[NodeName]) -> bool {
        dead.len() >= DEATHS_MAX && !self.planted.has(Defect::SuspectForever)
    }

    /// Takes back a request that we forwarded under this token, since we own the server ourselves.
    pub(super) fn take_back(&mut self, token: u64, forwarded: Forwarded, out: &mut dyn Effects) {
        let Forwarded {
            key, pending, dead, ..
        } = forwarded;
        self.touch(&key, out);
        if dead.is_empty() || self.own(&key).is_some() {
            self.retry(key, pending, None, out);
            return self.end_trial(token, out);
        }
        // The server has just gone to rest here, and its home does not know yet. The suspect leaves again after its trial.
        let suspect = Suspect { key, pending, dead };
        self.suspects.add(suspect);
    }

    /// Notes that all parts of this node have completed the barrier of `epoch`, and begins to send the suspects.
    pub(super) fn calm(&mut self, epoch: Epoch, out: &mut dyn Effects) {
        if epoch == self.view.epoch && self.complete {
            self.suspects.is_calm = true;
            self.try_suspects(out);
        }
    }

    /// Whether suspects wait, or the last one may still end its node.
    pub fn has_suspects(&self) -> bool {
        !self.suspects.waiting.is_empty() || self.is_trying()
    }

    /// Sends the next suspect if it may leave.
    pub(super) fn try_suspects(&mut self, out: &mut dyn Effects) {
        while self.suspects.is_calm && self.can_serve(&self.me) && !self.is_trying() {
            let Some(suspect) = self.suspects.waiting.pop_front() else {
                self.suspects.since = None;
                return;
            };
            self.suspects.since.get_or_insert(self.tick);
            self.try_suspect(suspect, out);
        }
    }

    /// Whether the next suspect must wait for the last one, which may still end its node.
    fn is_trying(&self) -> bool {
        let Suspects { trial, since, .. } = &self.suspects;
        let Some(trial) = trial else {
            return false;
        };
        // If the connection to its node has ended, the node may be dead, and copies may be missing. The next view tells.
        let forwarded = self.forwarded.get(trial.token);
        let is_cut_off = forwarded.is_some_and(|f| self.unlinked.contains(&f.to));
        let is_late = since.is_some_and(|since| self.tick >= since + TURN_TICKS);
        is_cut_off || !is_late && self.tick < trial.since + TRIAL_TICKS
    }

    /// Notes that the request forwarded under this token is answered. If it was a suspect, the next one follows.
    pub(super) fn end_trial(&mut self, token: u64, out: &mut dyn Effects) {
        let trial = &mut self.suspects.trial;
        if trial.take_if(|trial| trial.token == token).is_some() {
            self.try_suspects(out);
        }
    }

    /// Sends a suspect to another node, which handles it or names the owner of the server. Its client is here, and somebody must
    /// be left to answer. Only if no other node can have the server does it run here.
    fn try_suspect(&mut self, suspect: Suspect, out: &mut dyn Effects) {
        let Suspect { key, pending, dead } = suspect;
        self.touch(&key, out);
        let other = self.other_host(&key).filter(|_| self.own(&key).is_none());
        let Some(to) = other else {
            return self.retry(key, pending, None, out);
        };
        self.forward_one(key.clone(), to, pending, dead, out);
        self.suspects.trial = Some(Trial {
            key,
            token: self.next_token,
            since: self.tick,
        });
    }

    /// The first node in the ranking of `key` that can have the server, apart from this one.
    fn other_host(&self, key: &Key) -> Option<NodeId> {
        let mut ranked = self.placement.ranked(key);
        let can_host = |id: &&NodeId| **id != self.me && self.placement.hosts(id, key.kind());
        ranked.find(can_host).cloned()
    }

    /// Answers the clients of all suspects if this node is alone, since that may last. A node that only has no majority keeps
    /// them, as it keeps what it has forwarded.
    pub(super) fn refuse_suspects(&mut self, out: &mut dyn Effects) {
        if !self.can_serve(&self.me) {
            for suspect in std::mem::take(&mut self.suspects.waiting) {
                self.books.release(&suspect.pending);
                finish(suspect.pending.origin, Answer::Unknown, out);
            }
        }
    }

    /// What the client of a condemned request gets if this node is the last one: it serves nobody, so the server cannot report the
    /// crash. No other state is left than the one here. If that does not include the request, it was never carried out.
    pub(super) fn last_word(&self, key: &Key, request: &Request) -> Option<Answer> {
        let is_last = self.complete && self.view.members.len() == 1;
        if !is_last || !request.is_condemned() {
            return None;
        }
        let data = self.slots.get(key).map_or(&[][..], Slot::data);
        let Snapshot { ring, .. } = match data {
            [] => Snapshot::default(),
            data => growing::read(data).ok()?,
        };
        let is_new = ring.judge(request.ids(), self.planted) == Known::New;
        is_new.then(|| Answer::Condemned(Box::new((key.clone(), request.clone()))))
    }

    pub(super) fn condemn(&mut self, pending: &mut Pending, dead: &[NodeName]) {
        let before = pending.request.weight();
        pending.request.condemn(dead);
        if !self.has_room(pending.request.weight().saturating_sub(before)) {
            pending.request.condemn_briefly();
        }
        self.books.held = self.books.held + pending.request.weight() - before;
    }
}
