//! The primary's side of replication. The owner passes requests to the actor in order, and
//! replicates each new state to the keepers. A reply is sent when every keeper has the version that
//! the reply was computed from. The report of a failure waits in the same way, since it reveals the
//! state that the actor saw.
//!
//! Replication is pipelined: the actor does not wait for the keepers. It handles later requests in
//! memory, and each reply waits for the acknowledgement of its own version.
//!
//! Rule: **Replication** (owner).
//!
//! The state of the rule is in the slots of owned keys. [`Owner`] changes one such slot, and ends
//! requests in [`PendingRequests`].

use super::actor;
use super::committed_read;
use super::delegation;
use super::disk_need;
use super::unsynced::UnsyncedReplies;
use crate::blob::Blob;
use crate::dedup::{DedupResult, DedupWindow};
use crate::defect::Defect;
use crate::engine::effect::{Effect, Effects};
use crate::engine::epoch::context::StepContext;
use crate::engine::input::Ran;
use crate::engine::queues::pending::{
    HeldReply, Origin, PendingRequest, PendingRequests, ReplyCause,
};
use crate::engine::request::{CallAnswer, Request};
use crate::engine::slots::{DiskNeed, Own, OwnedSlot, PREFETCHED, Slot, Slots, Swept};
use crate::snapshot;
use crate::types::{DurabilityMode, Epoch, Key, NodeId};

/// The replication rule for one owned key, with everything that it may touch.
pub(crate) struct Owner<'a> {
    pub(crate) cx: &'a StepContext,
    pub(crate) own: OwnedSlot<'a>,
    pub(crate) pending_requests: &'a mut PendingRequests,
    pub(crate) durable: &'a mut UnsyncedReplies,
}

impl Owner<'_> {
    /// Records the outcome of the oldest request that we passed to the actor.
    pub(crate) fn ran(&mut self, leased: bool, ran: Ran, out: &mut dyn Effects) {
        match self.own.running_mut().pop_front() {
            Some(pending) => self.record(leased, pending, ran, out),
            None => out.push(Effect::Broken(format!(
                "the actor {:?} of generation {} reported an outcome; expected none, since it has no request",
                self.own.key(), self.own.gen_
            ))),
        }
    }

    /// Records the outcome of a request that a client sent to the actor directly.
    pub(crate) fn served(
        &mut self,
        leased: bool,
        token: u64,
        request: Request,
        ran: Ran,
        out: &mut dyn Effects,
    ) {
        let pending = self.pending_requests.enter(Origin::Local(token), request);
        self.record(leased, pending, ran, out);
    }

    /// Replicates a version that the actor has made before its handler runs.
    pub(crate) fn announce(&mut self, data: Blob, out: &mut dyn Effects) {
        self.own.write(data);
        self.own.replicate(self.cx.tick, out);
    }

    /// Answers a request that the actor has not begun to handle. The answer reveals nothing about
    /// the state, so it waits neither for the keepers nor for the lease.
    pub(crate) fn answer_early(&mut self, request: &Request, reply: Blob, out: &mut dyn Effects) {
        let running = self.own.running_mut();
        let at = running.iter().position(|it| it.is(request));
        let Some(pending) = at.and_then(|at| running.remove(at)) else {
            return;
        };
        if request.again {
            // The outcome of an earlier attempt is unknown.
            return self
                .pending_requests
                .finish(pending, CallAnswer::Unknown, out);
        }
        let answer = CallAnswer::Reply(reply);
        self.pending_requests.refuse(pending.origin(), &answer);
        self.pending_requests.finish(pending, answer, out);
    }

    /// Takes a committed read out of the actor's queue, and holds its reply: see
    /// `committed_read.rs`. Returns false if the actor must answer it.
    pub(crate) fn read_committed(
        &mut self,
        leased: bool,
        request: &Request,
        out: &mut dyn Effects,
    ) -> bool {
        let Some(reply) = committed_read::reply_of(request, &self.own.data) else {
            return false;
        };
        let Some(pending) = self.take_latest(request) else {
            return false;
        };
        match self.cx.planted.has(Defect::CommittedReadAtOnce) {
            true => self
                .pending_requests
                .finish(pending, CallAnswer::Reply(reply), out),
            false => self.record(leased, pending, Ran::Unchanged { reply, data: None }, out),
        }
        true
    }

    /// Takes a request out of the actor's queue and refuses it, if it needs a disk that is marked
    /// failed. Returns whether it did.
    pub(crate) fn refuse_durable(&mut self, request: &Request, out: &mut dyn Effects) -> bool {
        let (own, is_read) = (&self.own, request.is_read());
        let need = disk_need::of_request(self.cx, own.key(), request.durability(), is_read);
        let is_met = is_read && own.on_disk.meets(DiskNeed::Version, own.ver);
        let is_refused =
            need == Some(DiskNeed::Version) && !is_met && self.durable.lacks_disk(self.cx, own);
        let Some(pending) = is_refused.then(|| self.take_latest(request)).flatten() else {
            return false;
        };
        self.pending_requests
            .finish(pending, CallAnswer::DiskFailed, out);
        true
    }

    /// Delegates the durable replies whose versions the disk of this node has got now. It had the
    /// version `before`, and has `ver`. The caller ensures that this node has a lease.
    pub(crate) fn delegate_durable(&self, before: u64, ver: u64, out: &mut dyn Effects) {
        for handled in self
            .own
            .waiting
            .iter()
            .filter(|_| self.durable.is_recorded())
        {
            let is_new = before < handled.ver() && handled.ver() <= ver;
            if is_new && self.unmet_need(handled) == Some(DiskNeed::Version) {
                delegation::send(self.cx, (self.own.key(), &self.own), handled, true, out);
            }
        }
    }

    /// Takes a request that is about to be passed to the actor out of its queue. The actor may have
    /// an equal request already, so this takes the latest.
    fn take_latest(&mut self, request: &Request) -> Option<PendingRequest> {
        let running = self.own.running_mut();
        let equal = running.iter().enumerate();
        let equal = equal.filter(|(_, it)| it.request() == request);
        running.remove(equal.map(|(at, _)| at).max()?)
    }

    /// Records that a keeper has this version, and sends the replies that waited for it.
    pub(crate) fn put_ack(&mut self, leased: bool, from: &NodeId, ver: u64, out: &mut dyn Effects) {
        if ver > self.own.ver {
            let (key, latest) = (self.own.key(), self.own.ver);
            let reason = format!(
                "got an acknowledgement of version {ver} of {key:?}; \
                 expected at most version {latest}, the latest that this node has written"
            );
            return out.refuse(from, reason);
        }
        if self.own.record_ack(from, ver) {
            self.send_replies(leased, out);
        }
    }

    /// Counts a keeper's `Synced` as the acknowledgement of its version: see
    /// `shard/implicit_acks.rs`.
    pub(crate) fn implicit_ack(
        &mut self,
        leased: bool,
        from: &NodeId,
        mut ver: u64,
        out: &mut dyn Effects,
    ) {
        if self.cx.planted.has(Defect::SyncedAcksLatest) {
            ver = self.own.ver;
        }
        let is_behind = |(keeper, acked): &(NodeId, Option<u64>)| {
            keeper == from && acked.is_some_and(|acked| acked < ver)
        };
        if ver <= self.own.ver && self.own.keepers.iter().any(is_behind) {
            self.put_ack(leased, from, ver, out);
        }
    }

    /// Replicates the new state, and queues the reply until all keepers have it.
    fn record(&mut self, leased: bool, pending: PendingRequest, ran: Ran, out: &mut dyn Effects) {
        let (reply, data, is_first_read) = match ran {
            Ran::Done { reply, data } => (reply, data, false),
            Ran::Unchanged { reply, data } => (reply, data, true),
            Ran::Unknown => {
                return self
                    .pending_requests
                    .finish(pending, CallAnswer::Unknown, out);
            }
        };
        let (changed, planted) = (data.is_some(), self.cx.planted);
        if planted.has(Defect::DedupReplyAtOnce) && pending.request().again && !changed {
            return self
                .pending_requests
                .finish(pending, CallAnswer::Reply(reply), out);
        }
        if let Some(data) = data {
            self.own.write(data);
        }
        let cause = if is_first_read {
            ReplyCause::Read
        } else if changed || pending.request().once {
            // A request with a client's id creates a version, unless it is a retry.
            ReplyCause::Write
        } else {
            ReplyCause::ReadOrDuplicate
        };
        let mut handled = self
            .pending_requests
            .hold_reply(pending, self.own.ver, cause, reply);
        let cx = self.cx;
        if self.unmet_need(&handled).is_some() && is_read(cx, &self.own, &handled) {
            handled.mark_as_read();
        }
        let need = self.unmet_need(&handled);
        let awaits_disks = need.is_some();
        if let Some(need) = need.filter(|_| !planted.has(Defect::DelegatedEarly)) {
            self.ask_disks(need, handled.ver(), out);
        } else if changed && leased && self.pending_requests.has_capacity(0) {
            let slot = (self.own.key(), &*self.own);
            handled.set_delegated(delegation::send(cx, slot, &handled, false, out));
        }
        self.own.waiting_mut().push_back(handled);
        if changed {
            self.own.replicate(self.cx.tick, out);
        }
        // Such a reply stays in memory even if the keepers have its version.
        if awaits_disks {
            self.shed(out);
        }
        let needs_new_ack = changed && self.cx.layout.backups() > 0;
        if !needs_new_ack || is_first_read || planted.has(Defect::ReplyBeforeAck) {
            self.send_replies(leased, out);
        }
        if !awaits_disks {
            self.shed(out);
        }
    }

    /// Sends the replies whose version every keeper has, if this node may answer.
    fn send_replies(&mut self, leased: bool, out: &mut dyn Effects) {
        if !leased || !self.cx.layout.serves() {
            // We revisit this key when the node may answer.
            if !self.own.waiting.is_empty() {
                self.own.list_as_lagging(self.cx.tick);
            }
            return;
        }
        let acked = self.own.acked();
        let is_acked = |handled: &HeldReply| {
            acked >= Some(handled.ver()) || self.cx.planted.has(Defect::ReplyBeforeAck)
        };
        while let Some(handled) = self.own.waiting_mut().pop_front_if(is_acked) {
            debug_assert!(
                self.own
                    .waiting
                    .front()
                    .is_none_or(|next| handled.ver() <= next.ver()),
                "replies wait in the order of their versions"
            );
            self.send_reply(handled, out);
        }
        if !self.cx.headroom.refusing.is_empty() {
            self.send_degraded(out);
        }
        self.own.unlist_if_caught_up();
    }

    /// Sends a reply that waits for no keeper any more, unless it waits for disks.
    #[inline]
    fn send_reply(&mut self, handled: HeldReply, out: &mut dyn Effects) {
        debug_assert!(
            handled.ver() <= self.own.ver,
            "a reply comes from a version that exists"
        );
        match self.unmet_need(&handled) {
            Some(need) => self.hold(need, handled, out),
            None => self
                .pending_requests
                .send_reply(handled, self.cx.planted, out),
        }
    }

    /// Sends the replies to reads that wait only for keepers without memory: see `headroom.rs`.
    #[cold]
    fn send_degraded(&mut self, out: &mut dyn Effects) {
        let (cx, planted) = (self.cx, self.cx.planted);
        let may_leave = |own: &Own, handled: &HeldReply| {
            is_readable(cx, own, handled.ver())
                && (is_read(cx, own, handled) || planted.has(Defect::WriteWithoutKeeper))
        };
        let next = |own: &Own| own.waiting.iter().position(|it| may_leave(own, it));
        while let Some(handled) = next(&self.own).and_then(|at| self.own.waiting_mut().remove(at)) {
            if !planted.has(Defect::BarrierSkipsRead) {
                self.own.sync_up_to(handled.ver());
            }
            self.send_reply(handled, out);
        }
    }

    /// Load shedding: drops the latest reply if it exceeds the quota. Its client learns that the
    /// outcome is unknown. If the client gave an id, the actor remembers the reply for a retry.
    fn shed(&mut self, out: &mut dyn Effects) {
        if !self.pending_requests.has_capacity(0)
            && let Some(handled) = self.own.waiting_mut().pop_back()
        {
            let pending = self.pending_requests.drop_reply(handled);
            self.pending_requests
                .finish(pending, CallAnswer::Unknown, out);
        }
    }

    /// Revisits a key that was taken off the lagging list, and lists it again if it still lags.
    fn revisit(&mut self, leased: bool, put_by: Option<u64>, out: &mut dyn Effects) {
        self.send_replies(leased, out);
        if !self.own.listed.lags {
            return;
        }
        let is_refused = |(id, acked): &(NodeId, Option<u64>)| {
            acked.is_none() && self.cx.headroom.refusing.contains(id)
        };
        if self.own.is_under_replicated()
            && self.own.waiting.is_empty()
            && self.own.keepers.iter().any(is_refused)
        {
            // There may be many such keys, for a long time. Repair retransmits them when there is
            // capacity.
            self.own.leave_to_repair();
        } else if self.own.lags() && put_by.is_some_and(|by| self.own.put_at <= by) {
            self.own.revoke_delegations();
            self.own.replicate(self.cx.tick, out);
        } else {
            self.own.list_as_lagging(self.cx.tick);
        }
    }
}

/// Makes this node the owner of `key`, and starts the actor. The caller ensures that this node is
/// the home with authority, or has a grant from the home.
pub(crate) fn take_key(
    cx: &StepContext,
    slots: &mut Slots,
    key: Swept<'_>,
    gen_: Epoch,
    ver: u64,
    data: Blob,
    out: &mut dyn Effects,
) {
    debug_assert!(cx.layout.serves(), "only a serving member takes a key");
    debug_assert!(!slots.is_owned(key), "an owner does not take its key again");
    debug_assert!(
        gen_ == cx.layout.epoch() || cx.planted.has(Defect::LateGrant),
        "the generation of an owner is the epoch of its grant"
    );
    let acked = (cx.planted.has(Defect::GrantIsAck) && !cx.layout.is_home(&key)).then_some(ver);
    let keepers = cx.layout.keepers(&key, cx.layout.me());
    let keepers = keepers.map(|id| (id.clone(), acked)).collect();
    let mut own = Own::new(gen_, ver, data, keepers, !cx.barrier.is_done_sent());
    own.may_lack_copies = slots.get(key).is_some_and(Slot::is_under_replicated);
    slots.insert_granted(cx, key, own);
    if let Some(mut own) = slots.owned(key) {
        actor::start(&mut own, out);
        own.replicate(cx.tick, out);
    }
}

/// Revisits the lagging keys, and answers the clients that only waited for the lease. With
/// `put_by`, visits only the keys that have lagged since that tick or earlier, and retransmits each
/// state whose last Put is that old.
pub(crate) fn revisit_lagging(
    cx: &StepContext,
    slots: &mut Slots,
    (pending_requests, durable): (&mut PendingRequests, &mut UnsyncedReplies),
    leased: bool,
    put_by: Option<u64>,
    out: &mut dyn Effects,
) {
    let lagging = slots.take_lagging(put_by.unwrap_or(cx.tick));
    for keys in lagging.chunks(PREFETCHED) {
        slots.prefetch(keys.iter().map(Key::borrowed));
        for key in keys {
            let own = slots.unswept().get(key).and_then(Slot::as_own);
            if own.is_none_or(|own| !own.listed.lags) {
                continue;
            }
            let key = slots.touch(cx, key, out);
            if let Some(own) = slots.owned(key) {
                Owner {
                    cx,
                    own,
                    pending_requests,
                    durable,
                }
                .revisit(leased, put_by, out);
            }
        }
    }
}

/// Whether a reply acknowledges no write. Only the dedup window tells a read from a duplicate,
/// since a first attempt may arrive after its retry. The window has forwarded reads too, so one
/// that is still held when a later version stores it waits like a write.
fn is_read(cx: &StepContext, own: &Own, handled: &HeldReply) -> bool {
    let ids = handled.pending().request().ids();
    let may_have_it = |[_, window, _]: [&[u8]; 3]| {
        DedupWindow::borrowed(window).lookup(ids, cx.planted) != DedupResult::New
    };
    match handled.cause() {
        ReplyCause::Read => true,
        ReplyCause::Write => false,
        ReplyCause::ReadOrDuplicate => {
            let is_only_attempt = ids.id.is_none() && !ids.again;
            // An actor without a readable snapshot has no dedup window either.
            is_only_attempt || !snapshot::split_at_window(&own.data).is_some_and(may_have_it)
        }
    }
}

/// Whether a read of this version may be answered although some keepers, which refuse copies, lack
/// the version.
fn is_readable(cx: &StepContext, own: &Own, ver: u64) -> bool {
    let having = own.keepers.iter().filter(|(_, acked)| *acked >= Some(ver));
    let is_reported = || {
        let holders = having.map(|(id, _)| id).chain([cx.layout.me()]);
        cx.lost.would_report(&cx.layout, &Vec::from_iter(holders))
    };
    let mut lacking = own.keepers.iter().filter(|(_, acked)| *acked < Some(ver));
    lacking.all(|(id, _)| cx.headroom.refusing.contains(id))
        && (own.is_under_replicated() && is_reported() || cx.planted.has(Defect::ReadWithoutLoss))
}

/// The version from which an actor may answer reads by itself: the latest one, if all keepers have
/// it and no reply waits for them. It comes with the strongest mode whose need the disks meet.
pub(crate) fn readable_version(
    cx: &StepContext,
    key: &Key,
    own: &Own,
) -> Option<(u64, DurabilityMode)> {
    let is_replicated = !own.lags() && own.waiting.is_empty() || cx.planted.has(Defect::ReadAhead);
    if !is_replicated || !cx.layout.serves() {
        return None;
    }
    let is_met = |mode: &DurabilityMode| {
        let need = disk_need::of_request(cx, key, *mode, true);
        need.is_none_or(|need| own.on_disk.meets(need, own.ver))
    };
    let mode = [DurabilityMode::Durable, DurabilityMode::Default]
        .into_iter()
        .find(is_met);
    Some((own.ver, mode.unwrap_or(DurabilityMode::WriteBehind)))
}

#[cfg(test)]
mod tests {
    //! Tests when an owner replicates, and when it replies.

    use crate::blob::Blob;
    use crate::engine::tests::*;
    use crate::engine::{CallAnswer, Effect, Input, Msg, REQUEST_BYTES, Ran};
    use crate::types::Epoch;

    #[test]
    fn a_reply_waits_for_the_ack_of_its_own_version() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.ask(2, request(2));
        assert_eq!(answers(&shard.ran("two", Some("2"))), []);
        assert_eq!(answers(&shard.acked("b@h", 1)), [reply(1, "one")]);
        assert_eq!(answers(&shard.acked("b@h", 2)), [reply(2, "two")]);
    }

    #[test]
    fn an_ack_covers_all_versions_before_it() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.ask(2, request(2));
        shard.ran("two", Some("2"));
        assert_eq!(
            answers(&shard.acked("b@h", 2)),
            [reply(1, "one"), reply(2, "two")]
        );
    }

    #[test]
    fn an_ack_of_a_node_that_is_no_keeper_counts_for_nothing() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        assert_eq!(answers(&shard.acked("c@h", 1)), []);
    }

    #[test]
    fn an_ack_of_what_was_never_put_breaks_an_invariant() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        assert!(is_refusal(&shard.acked("b@h", 2)));
    }

    #[test]
    fn a_read_waits_for_the_ack_of_the_version_that_it_saw() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.ask(2, request(2));
        assert_eq!(answers(&shard.ran("saw 1", None)), []);
        assert_eq!(
            answers(&shard.acked("b@h", 1)),
            [reply(1, "one"), reply(2, "saw 1")]
        );
        shard.ask(3, request(3));
        assert_eq!(answers(&shard.ran("saw 1", None)), [reply(3, "saw 1")]);
    }

    #[test]
    fn what_an_actor_remembers_belongs_to_one_version() {
        let mut a = Fixture::owner_of_an_unacked_version();
        let (key, ver) = (a.key.clone(), 1);
        let gen_ = a.engine.owns(&key).expect("the key is owned");
        let state = |a: &Fixture| {
            a.engine
                .owned_state(&key)
                .map(|(_, ver, data)| (ver, data.clone()))
        };
        let before = state(&a);
        for (gen_, ver) in [(gen_, ver + 1), (gen_.next(), ver)] {
            assert!(!a.engine.remember((&key, gen_), ver, data("other")));
        }
        assert_eq!(state(&a), before);
        assert!(a.engine.remember((&key, gen_), ver, data("more")));
        assert_eq!(state(&a), Some((ver, data("more"))));
    }

    #[test]
    fn a_retry_of_an_unacked_operation_waits_for_that_ack() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.ask(2, request(1));
        // The actor remembers the request and its reply.
        assert_eq!(answers(&shard.ran("one", None)), []);
        assert_eq!(
            answers(&shard.acked("b@h", 1)),
            [reply(1, "one"), reply(2, "one")]
        );
    }

    #[test]
    fn an_unacked_state_is_put_again() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        let again: Vec<Effect> = (0..3).flat_map(|_| shard.step(Input::Tick)).collect();
        assert!(puts(&again).contains(&"b@h"));
        shard.acked("b@h", 1);
        let after: Vec<Effect> = (0..3).flat_map(|_| shard.step(Input::Tick)).collect();
        assert!(puts(&after).is_empty());
    }

    #[test]
    fn a_grant_is_not_an_ack() {
        let mut shard = Fixture::of("c@h");
        shard.ask(1, request(1));
        let effects = shard.granted(5, "5", 0);
        assert_eq!(starts(&effects), [&data("5")]);
        assert_eq!(puts(&effects), ["a@h"]);
        assert_eq!(answers(&shard.ran("saw 5", None)), []);
        assert_eq!(answers(&shard.acked("a@h", 5)), [reply(1, "saw 5")]);
    }

    #[test]
    fn a_node_without_lease_answers_nobody_and_answers_later() {
        let mut shard = Fixture::owner_of_an_unacked_version();
        shard.leased = false;
        assert_eq!(answers(&shard.acked("b@h", 1)), []);
        assert_eq!(answers(&shard.step(Input::Tick)), []);
        shard.leased = true;
        assert_eq!(answers(&shard.step(Input::Tick)), [reply(1, "one")]);
    }

    #[test]
    fn a_retry_that_nobody_remembers_is_unknown() {
        let mut shard = Fixture::of("a@h");
        shard.ask(1, retried(1));
        let effects = shard.ran_with(Ran::Unknown);
        assert_eq!(answers(&effects), [(1, CallAnswer::Unknown)]);
    }

    #[test]
    fn an_actor_can_answer_a_request_before_its_turn() {
        let mut shard = Fixture::of("a@h");
        let again = retried(3);
        for (token, request) in [(1, request(1)), (2, request(2)), (3, again.clone())] {
            shard.ask(token, request);
        }
        let (key, mut answered) = (shard.key.clone(), Vec::new());
        for request in [request(2), request(2), again] {
            let (actor, no) = ((&key, Epoch(1)), data("no"));
            shard
                .engine
                .answered_early(actor, &request, no, &mut answered);
        }
        // The outcome of the last request's first attempt is unknown.
        assert_eq!(
            answers(&answered),
            [reply(2, "no"), (3, CallAnswer::Unknown)]
        );
        shard.ran("one", None);
        assert_eq!(answers(&shard.acked("b@h", 0)), [reply(1, "one")]);
    }

    #[test]
    fn what_an_actor_of_another_generation_did_counts_for_nothing() {
        let mut shard = Fixture::of("a@h");
        shard.ask(1, request(1));
        let ran = Ran::Done {
            reply: data("old"),
            data: Some(data("old")),
        };
        assert_eq!(
            shard.step(Input::Ran {
                key: shard.key.clone(),
                gen_: Epoch(0),
                ran
            }),
            []
        );
    }

    #[test]
    fn a_copy_that_a_client_waits_for_says_so() {
        let awaited = |effects: &[Effect]| -> Vec<bool> {
            let copies = effects.iter().filter_map(|effect| match effect {
                Effect::Copy { awaited, .. } => Some(*awaited),
                _ => None,
            });
            copies.collect()
        };
        let mut shard = Fixture::of("a@h");
        assert_eq!(awaited(&shard.ask(1, request(1))), [false]);
        assert_eq!(awaited(&shard.ran("one", Some("1"))), [true]);
    }

    #[test]
    fn an_ack_of_another_generation_counts_for_nothing() {
        let mut shard = Fixture::of("a@h");
        shard.step(Input::Install(view(2, &["a@h", "b@h", "c@h"])));
        shard.ask(1, request(1));
        shard.ran("one", Some("1"));
        let (key, gen_, ver) = (shard.key.clone(), Epoch(1), 1);
        assert_eq!(shard.hear("b@h", Msg::PutAck { key, gen_, ver }), []);
        assert_eq!(answers(&shard.acked("b@h", 1)), [reply(1, "one")]);
    }

    #[test]
    fn a_reply_that_does_not_fit_is_dropped_and_its_outcome_unknown() {
        let mut shard = Fixture::of("a@h");
        shard.engine = shard.engine.with_bytes_max(4 * REQUEST_BYTES);
        shard.ask(1, request(1));
        let reply = Blob::from(&[7; 4 * REQUEST_BYTES][..]);
        let data = Some(data("1"));
        let effects = shard.ran_with(Ran::Done { reply, data });
        assert_eq!(answers(&effects), [(1, CallAnswer::Unknown)]);
    }
}
