//! The owner holds an output until its own disk and those of its keepers have what the output
//! needs: see `disk_need.rs`. No other disk takes part.
//!
//! ```text
//!   owner                            keeper
//!     │── Put, Sync ──────────────────▶│
//!     │ commit                         │ commit
//!     │◀─ acknowledgement, if asked ───│
//!     │◀─ Synced ──────────────────────│
//! ```
//!
//! Rule: **Durable by copies** (durability).
//!
//! - *A disk reports only what it has.* A node answers a `Sync` only if it has the version in
//!   memory, and when a commit is durable that began after that: see `disk_waiters.rs`. It answers
//!   a `SyncValue` at once if the disk has the value already.
//! - *The other rules come first.* A reply arrives here when the keepers have acknowledged it and
//!   the node has a lease. The wait only delays it, as the network may. It holds up no other reply,
//!   unless its copy has asked for no acknowledgement: see `shard/implicit_acks.rs`.
//! - *A move does not overtake it.* The actor is not passivated while a reply waits, so no node
//!   drops its record before the checkpoint. Afterwards a disk forgets last (`durability/gc.rs`).
//!   The next owner asks its own disks again.
//! - *A cold start knows these disks.* The reports count only once every working disk has recorded
//!   the view and its members. A cold start then waits for them, or reports a loss. That takes one
//!   checkpoint after the install, and not the repair.
//! - *A new view begins the wait again.* Its replies go back to wait for the keepers of that view,
//!   whose copies are sent ahead of the repair.
//! - *A failed disk is not awaited.* The owner refuses a request that needs such a disk. For the
//!   replies that already wait for it, the outcome is unknown.
//! - *A hung disk starves nobody.* A key whose replies have stalled accepts only its own quota of
//!   requests. If such replies still fill the shard, they end early, with unknown outcomes. So do
//!   those that wait for a keeper without memory, which cannot get the version.
//!
//! `unsynced.rs` has the state.

use super::disk_need;
use super::owner::Owner;
use super::unsynced::KeyWait;
use crate::defect::Defect;
use crate::engine::effect::{Effect, Effects};
use crate::engine::queues::pending::HeldReply;
use crate::engine::request::CallAnswer;
use crate::engine::slots::{DiskMarks, DiskNeed};
use crate::types::NodeId;

/// A key's replies may end early when none was released for this many ticks.
const STALLED_TICKS: u64 = 10;

/// The state of an output that is no reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OutputWait {
    /// It may leave.
    Done,
    /// It waits for the keepers, or for the disks.
    Pending,
    /// It needs a disk that is marked failed.
    DiskFailed,
}

impl Owner<'_> {
    /// What the disks still lack for this reply.
    #[inline]
    pub(super) fn unmet_need(&self, handled: &HeldReply) -> Option<DiskNeed> {
        let need = disk_need::of_reply(self.cx, self.own.key(), handled)?;
        (!self.own.on_disk.meets(need, handled.ver())).then_some(need)
    }

    /// Asks the disks for a version, unless they were asked for it or a later one.
    pub(super) fn ask_disks(&mut self, need: DiskNeed, ver: u64, out: &mut dyn Effects) {
        let (cx, own) = (self.cx, &self.own);
        debug_assert!(
            ver <= own.ver,
            "disks are asked only for a version that exists"
        );
        let wait = self.durable.keys.get_or_insert(own.key(), || {
            let awaits_keepers = !cx.planted.has(Defect::DurableOnOwner);
            let keepers = own.keeper_ids().filter(|_| awaits_keepers);
            let nodes = [cx.layout.me()].into_iter().chain(keepers);
            KeyWait {
                gen_: own.gen_,
                asked: own.on_disk,
                asked_at: 0,
                stalled: 0,
                disks: nodes.map(|id| (id.clone(), own.on_disk)).collect(),
                replies: Vec::new(),
                has_outputs: false,
            }
        });
        if !wait.asked.meets(need, ver) {
            wait.asked.raise(need, ver);
            self.send_syncs(out);
        }
    }

    /// Sends a reply as soon as the disks meet its need.
    pub(super) fn hold(&mut self, need: DiskNeed, handled: HeldReply, out: &mut dyn Effects) {
        self.ask_disks(need, handled.ver(), out);
        if let Some(wait) = self.durable.keys.get_mut(self.own.key()) {
            wait.replies.push((need, handled));
        }
        self.release_synced(out);
    }

    /// Makes the disks meet the need of an output that the shard holds. [`Effect::OnDisk`] says
    /// when to ask again.
    pub(crate) fn await_disks(
        &mut self,
        need: DiskNeed,
        ver: u64,
        out: &mut dyn Effects,
    ) -> OutputWait {
        if self.own.on_disk.meets(need, ver) {
            return OutputWait::Done;
        }
        if need == DiskNeed::Version && self.durable.lacks_disk(self.cx, &self.own) {
            return OutputWait::DiskFailed;
        }
        // A copy that only the repair lacks may be minutes away.
        if self.own.lags() && !self.own.listed.lags {
            self.own.replicate(self.cx.tick, out);
        }
        // The latest version also serves the outputs behind this one.
        self.ask_disks(need, self.own.ver, out);
        if let Some(wait) = self.durable.keys.get_mut(self.own.key()) {
            wait.has_outputs = true;
        }
        self.release_synced(out);
        OutputWait::Pending
    }

    /// Records that the disk of `from` meets a need, and sends the replies that waited for it.
    /// Returns the version that it had reported before.
    pub(crate) fn synced(
        &mut self,
        from: &NodeId,
        need: DiskNeed,
        ver: u64,
        out: &mut dyn Effects,
    ) -> Option<u64> {
        let wait = self.durable.keys.get_mut(self.own.key());
        let wait = wait.filter(|wait| wait.asked.value >= ver)?;
        let (_, reported) = wait.disks.iter_mut().find(|(id, _)| id == from)?;
        let before = reported.version;
        reported.raise(need, ver);
        self.release_synced(out);
        Some(before)
    }

    /// Ends the waits that cannot succeed, and repeats the requests that are `age` ticks old. Only
    /// a tick has an `age` above zero. `is_crowded`: whether waiting replies fill the shard.
    pub(crate) fn revisit_disks(&mut self, age: u64, is_crowded: bool, out: &mut dyn Effects) {
        let (cx, failed) = (self.cx, &self.durable.failed);
        let Some(wait) = self.durable.keys.get_mut(self.own.key()) else {
            return;
        };
        wait.stalled = STALLED_TICKS.min(wait.stalled + u64::from(age > 0));
        let is_stalled = wait.stalled == STALLED_TICKS;
        let is_failed = |id: &NodeId| failed.contains(&id.name);
        let is_hopeless = |(id, reported): &(NodeId, DiskMarks)| {
            reported.version < wait.asked.version
                && (is_failed(id) || is_stalled && cx.headroom.refusing.contains(id))
        };
        let requests = &mut *self.pending_requests;
        if wait.disks.iter().any(is_hopeless) || is_stalled && is_crowded {
            wait.end(DiskNeed::Version, &CallAnswer::Unknown, requests, out);
            wait.asked.version = self.own.on_disk.version;
            if !cx.layout.is_durable() {
                // Nothing needs only the value, and an older keeper would not know that request.
                wait.asked = self.own.on_disk;
            }
            if is_stalled && is_crowded {
                wait.end(DiskNeed::Value, &CallAnswer::Unknown, requests, out);
            }
            wait.stalled = 0;
        } else if is_stalled && wait.disks.iter().all(|(id, _)| is_failed(id)) {
            wait.end(DiskNeed::Value, &CallAnswer::DiskFailed, requests, out);
            return self.durable.keys.remove(self.own.key());
        }
        if wait.asked_at + age <= cx.tick {
            self.send_syncs(out);
        }
        self.release_synced(out);
    }

    /// Raises the marks of the key by the reports of its disks, and sends the replies that they
    /// meet.
    pub(crate) fn release_synced(&mut self, out: &mut dyn Effects) {
        let (cx, durable) = (self.cx, &mut *self.durable);
        let counts = durable.is_recorded() && cx.layout.serves();
        let Some(wait) = durable.keys.get_mut(self.own.key()).filter(|_| counts) else {
            return;
        };
        let before = self.own.on_disk;
        let on_disk = wait.on_disk(cx, &self.own, &durable.failed);
        self.own.set_on_disk(on_disk);
        let is_met = |(need, handled): &mut (_, HeldReply)| on_disk.meets(*need, handled.ver());
        for (_, handled) in wait.replies.extract_if(.., is_met) {
            wait.stalled = 0;
            self.pending_requests.send_reply(handled, cx.planted, out);
        }
        if wait.has_outputs && on_disk != before {
            out.push(Effect::OnDisk(self.own.key().clone()));
        }
        if on_disk.covers(wait.asked) {
            debug_assert!(
                wait.replies.is_empty(),
                "no reply waits for a version that was not asked for"
            );
            durable.keys.remove(self.own.key());
        }
    }

    /// Asks each disk that has not reported what it was asked for.
    fn send_syncs(&mut self, out: &mut dyn Effects) {
        let (cx, key) = (self.cx, self.own.key().clone());
        let has_all_disks = !self.durable.has_failed_disks();
        let Some(wait) = self.durable.keys.get_mut(&key) else {
            return;
        };
        wait.asked_at = cx.tick;
        for index in 0..wait.disks.len() {
            let (to, reported) = wait.disks[index].clone();
            let Some(need) = wait.lacked_by(reported) else {
                continue;
            };
            if to != *cx.layout.me() {
                let key = key.clone();
                out.push(Effect::Sync { to, key });
            } else if need == DiskNeed::Value && self.own.has_value_on_disk(has_all_disks) {
                wait.disks[index].1.raise(need, wait.asked.value);
            } else {
                self.own.end_deferral();
                let version = wait.version(key.clone());
                self.durable.waiters.add_sync(to, version, out);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::defect::breaks;
    use crate::engine::messages::{KeyVersion, Msg};
    use crate::engine::replication::unsynced::SLOW_TICKS;
    use crate::engine::tests::*;
    use crate::engine::{Engine, Input, Ran, RecordSink, Request, RequestKind, key_max};
    use crate::types::{ActorKind, DurabilityMode, Epoch, StoreId};
    use crate::view::View;

    const NAMES: [&str; 3] = ["a@h", "b@h", "c@h"];

    struct Discarded;

    impl RecordSink for Discarded {
        fn put(&mut self, _: ActorKind, _: &str, _: Epoch, _: u64, _: &[u8]) {}

        fn put_window(&mut self, _: ActorKind, _: &str, _: crate::engine::WindowUpdate<'_>) {}

        fn put_patch(&mut self, _: ActorKind, _: &str, _: crate::log_patch::LogPatch<'_>) {}

        fn remove(&mut self, _: ActorKind, _: &str) {}

        fn is_full(&self) -> bool {
            false
        }
    }

    fn with_stores(epoch: u64) -> View {
        let mut view = view(epoch, &NAMES);
        for (number, member) in (0..).zip(&mut view.members) {
            member.store = Some(StoreId(number));
        }
        view
    }

    fn node(me: &str) -> Fixture {
        let mut shard = Fixture::in_view(me, with_stores(1), ranked(&NAMES));
        shard.engine = shard.engine.with_disk();
        shard
    }

    fn durable(n: u128) -> Request {
        Request {
            is_durable: true,
            ..request(n)
        }
    }

    fn write_behind(n: u128) -> Request {
        request(n).write_behind()
    }

    fn version(shard: &Fixture, ver: u64) -> KeyVersion {
        let (key, gen_) = (shard.key.clone(), Epoch(1));
        KeyVersion { key, gen_, ver }
    }

    fn checkpoint(shard: &mut Fixture) -> Vec<Effect> {
        let mut effects = Vec::new();
        shard.engine.begin_checkpoint((1, 0), None, &[]);
        while shard.engine.copy_next(&mut Discarded).is_none() {}
        shard.engine.written(true, 1, &mut effects);
        effects
    }

    /// The owner a has handled a durable write, and its keeper b has that in memory.
    fn owner() -> Fixture {
        let mut shard = node("a@h");
        shard.ask(1, durable(1));
        assert!(shard.ran("one", Some("1")).contains(&Effect::WantCommit));
        assert_eq!(answers(&shard.acked("b@h", 1)), []);
        shard
    }

    #[test]
    fn a_durable_reply_waits_for_both_disks_and_holds_up_no_other() {
        let mut shard = owner();
        shard.ask(2, write_behind(2));
        assert_eq!(answers(&shard.ran("saw 1", None)), [reply(2, "saw 1")]);
        assert_eq!(answers(&checkpoint(&mut shard)), []);
        for (from, ver) in [("c@h", 1), ("b@h", 0), ("b@h", 2)] {
            let synced = Msg::Synced(version(&shard, ver));
            assert_eq!(answers(&shard.hear(from, synced)), []);
        }
        assert!(!shard.engine.may_passivate(&shard.key, Epoch(1)));
        let synced = Msg::Synced(version(&shard, 1));
        assert_eq!(answers(&shard.hear("b@h", synced)), [reply(1, "one")]);
        assert!(shard.engine.may_passivate(&shard.key, Epoch(1)));
    }

    #[test]
    fn a_keeper_reports_only_a_version_that_it_had_before_the_checkpoint() {
        breaks(Defect::SyncedUnkept, |planted| {
            let mut shard = node("b@h");
            shard.engine.plant(planted);
            shard.put("a@h", 1, 1, "1");
            for ver in [1, 2] {
                shard.hear("a@h", Msg::Sync(version(&shard, ver)));
            }
            let synced = Msg::Synced(version(&shard, 1));
            sent_to("a@h", &checkpoint(&mut shard)) == [&synced]
        });
    }

    #[test]
    fn a_report_of_a_disk_acknowledges_its_own_version_and_no_later_one() {
        breaks(Defect::SyncedAcksLatest, |planted| {
            let mut shard = owner();
            shard.engine.plant(planted);
            shard.ask(2, durable(2));
            shard.ran("two", Some("2"));
            shard.ask(3, write_behind(3));
            shard.ran("three", Some("3"));
            checkpoint(&mut shard);
            let synced = Msg::Synced(version(&shard, 2));
            answers(&shard.hear("b@h", synced)) == [reply(1, "one"), reply(2, "two")]
        });
    }

    #[test]
    fn only_a_disk_that_has_not_answered_is_asked_again() {
        let mut shard = owner();
        checkpoint(&mut shard);
        let effects: Vec<Effect> = (0..2).flat_map(|_| shard.step(Input::Tick)).collect();
        let (to, key) = (id("b@h"), shard.key.clone());
        assert_eq!(effects, [Effect::Sync { to, key }]);
    }

    #[test]
    fn only_the_failed_disk_of_a_copy_ends_a_wait_and_refuses_requests() {
        for (failed, is_copy) in [("a@h", true), ("b@h", true), ("c@h", false)] {
            let mut shard = owner();
            shard.engine.set_failed_disks(vec![id(failed).name]);
            let expected = |token, answer| Vec::from_iter(is_copy.then_some((token, answer)));
            let effects = shard.step(Input::Tick);
            assert_eq!(answers(&effects), expected(1, CallAnswer::Unknown));
            shard.ask(2, durable(2));
            let (actor, mut effects) = ((&shard.key, Epoch(1)), Vec::new());
            shard
                .engine
                .refuse_durable(actor, &durable(2), &mut effects);
            assert_eq!(answers(&effects), expected(2, CallAnswer::DiskFailed));
        }
    }

    #[test]
    fn a_read_whose_refusal_is_stored_does_without_a_failed_disk() {
        let mut shard = owner();
        checkpoint(&mut shard);
        shard.hear("b@h", Msg::Synced(version(&shard, 1)));
        shard.engine.set_failed_disks(vec![id("b@h").name]);
        let kind = RequestKind::Read;
        shard.ask(2, Request { kind, ..request(2) });
        shard.ran("refused", Some("1, and the refusal"));
        assert_eq!(answers(&shard.acked("b@h", 2)), []);
        let mut effects = Vec::new();
        shard.engine.begin_checkpoint((2, 0), None, &[]);
        while shard.engine.copy_next(&mut Discarded).is_none() {}
        shard.engine.written(true, 2, &mut effects);
        assert_eq!(answers(&effects), [reply(2, "refused")]);
    }

    #[test]
    fn a_keeper_has_a_value_once_its_checkpoint_is_durable_though_no_other_begins() {
        let mut shard = node("b@h");
        shard.put("a@h", 1, 1, "1");
        shard.engine.begin_checkpoint((1, 0), None, &[]);
        let end = std::iter::repeat_with(|| shard.engine.copy_next(&mut Discarded));
        assert!(end.flatten().next().is_some_and(|end| end.is_awaited));
        shard.engine.written(true, 1, &mut Vec::new());
        let effects = shard.hear("a@h", Msg::SyncValue(version(&shard, 1)));
        assert_eq!(
            sent_to("a@h", &effects),
            [&Msg::HasValue(version(&shard, 1))]
        );
    }

    #[test]
    fn an_older_keeper_is_not_asked_for_a_value_when_a_wait_has_ended() {
        let mut view = with_stores(1);
        view.members[1].level = 2;
        let mut shard = Fixture::in_view("a@h", view, ranked(&NAMES));
        shard.engine = shard.engine.with_disk();
        shard.ask(1, durable(1));
        shard.ran("one", Some("1"));
        shard.acked("b@h", 1);
        shard.engine.set_failed_disks(vec![id("b@h").name]);
        let effects = shard.step(Input::Tick);
        assert_eq!(answers(&effects), [(1, CallAnswer::Unknown)]);
        let mut later = (0..STALLED_TICKS).flat_map(|_| shard.step(Input::Tick));
        assert!(!later.any(|effect| matches!(effect, Effect::Sync { .. })));
    }

    #[test]
    fn replies_that_wait_for_a_hung_disk_make_way_for_other_requests() {
        let unknown_after_a_stall = |count: u64| {
            let mut shard = owner();
            for token in 2..=count {
                shard.ask(token, durable(token.into()));
                shard.ran("saw 1", None);
            }
            let ticks = (0..STALLED_TICKS).flat_map(|_| shard.step(Input::Tick));
            answers(&Vec::from_iter(ticks)).len() as u64
        };
        let half = PENDING_MAX as u64 / 2;
        assert_eq!(unknown_after_a_stall(half), 0);
        assert_eq!(unknown_after_a_stall(half + 1), half + 1);
    }

    #[test]
    fn a_slow_disk_ends_no_wait_while_other_requests_fill_the_shard() {
        let mut shard = owner();
        for token in 2..=PENDING_MAX as u64 {
            shard.ask(token, request(token.into()));
        }
        let ticks = (0..STALLED_TICKS).flat_map(|_| shard.step(Input::Tick));
        assert_eq!(answers(&Vec::from_iter(ticks)), []);
    }

    #[test]
    fn replies_that_wait_for_a_slow_disk_count_against_the_quota_of_their_key() {
        let mut shard = node("a@h");
        shard.engine = Engine::new(id("a@h"), with_stores(1), 1, 2 * PENDING_MAX, 0).with_disk();
        for token in 1..=key_max(2 * PENDING_MAX) as u64 + 1 {
            assert_eq!(answers(&shard.ask(token, durable(token.into()))), []);
            shard.ran("one", (token == 1).then_some("1"));
            shard.acked("b@h", 1);
        }
        (0..SLOW_TICKS).for_each(|_| drop(shard.step(Input::Tick)));
        let refused = [(0, CallAnswer::Overloaded)];
        assert_eq!(answers(&shard.ask(0, durable(0))), refused);
        assert_eq!(answers(&shard.ask(0, write_behind(0))), []);
    }

    #[test]
    fn the_replies_to_durable_reads_stay_within_the_quota_of_bytes() {
        const BYTES_MAX: usize = 32_000;
        let mut shard = owner();
        shard.engine = shard.engine.with_bytes_max(BYTES_MAX);
        for token in 2..=4 {
            shard.ask(token, durable(token.into()));
        }
        let read = Ran::Done {
            reply: vec![1; 10_000].into(),
            data: None,
        };
        let effects = Vec::from_iter((2..=4).flat_map(|_| shard.ran_with(read.clone())));
        assert_eq!(answers(&effects), [(4, CallAnswer::Unknown)]);
        assert!(shard.engine.held_bytes() <= BYTES_MAX);
        checkpoint(&mut shard);
        let synced = Msg::Synced(version(&shard, 1));
        assert_eq!(answers(&shard.hear("b@h", synced)).len(), 3);
    }

    #[test]
    fn a_reply_waits_for_the_disks_of_a_new_view_until_all_have_recorded_it() {
        let mut shard = owner();
        assert_eq!(answers(&shard.step(Input::Install(with_stores(2)))), []);
        assert_eq!(answers(&shard.acked("b@h", 1)), []);
        checkpoint(&mut shard);
        let synced = Msg::Synced(version(&shard, 1));
        assert_eq!(answers(&shard.hear("b@h", synced)), []);
        let mut effects = Vec::new();
        shard.engine.recorded(Epoch(2), &mut effects);
        assert_eq!(answers(&effects), [reply(1, "one")]);
    }

    #[test]
    fn a_read_of_a_version_that_is_on_the_disks_asks_none_of_them() {
        let mut shard = owner();
        checkpoint(&mut shard);
        shard.hear("b@h", Msg::Synced(version(&shard, 1)));
        for (token, read) in [(2, request(2)), (3, durable(3))] {
            shard.ask(token, read);
            let effects = shard.ran("saw 1", None);
            assert_eq!(answers(&effects), [reply(token, "saw 1")]);
            assert_eq!(effects.len(), 1);
        }
        let readable = shard.engine.readable_version(&shard.key);
        assert_eq!(readable, Some((1, DurabilityMode::Durable)));
    }

    #[test]
    fn a_durable_retry_does_not_get_the_plain_reply_of_its_first_attempt() {
        let mut shard = node("a@h");
        shard.ask(1, write_behind(1));
        shard.ran("one", Some("1"));
        let again = true;
        shard.ask(
            2,
            Request {
                again,
                ..durable(1)
            },
        );
        assert_eq!(answers(&shard.acked("b@h", 1)), []);
        checkpoint(&mut shard);
        let synced = Msg::Synced(version(&shard, 1));
        assert_eq!(answers(&shard.hear("b@h", synced)), [reply(2, "one")]);
    }
}
