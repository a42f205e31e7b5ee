//! Durable replies: the owner holds the reply to a durable request until its own disk and those of
//! its keepers have the version behind that reply. No other disk takes part.
//!
//! ```text
//!   owner                            keeper
//!     │── Put, Sync ──────────────────▶│
//!     │ checkpoint                     │ checkpoint
//!     │◀─ acknowledgement ─────────────│
//!     │◀─ Synced ──────────────────────│
//! ```
//!
//! Rule: **Durable by copies** (durability).
//!
//! - *A disk reports only what it has.* A node answers a `Sync` only if it has the version in
//!   memory, and when a checkpoint is durable that began after that: see `disk_waiters.rs`.
//! - *The other rules come first.* A reply arrives here when the keepers have acknowledged it and
//!   the node has a lease. The wait only delays it, as the network may. It holds up no other reply.
//! - *A move does not overtake it.* The actor is not passivated while a reply waits, so no node
//!   drops its record before the checkpoint. Afterwards a disk forgets last (`durability/gc.rs`).
//!   The next owner asks its own disks again.
//! - *It counts in one view only.* A new view releases all replies, and their clients then ask for
//!   a sync round. `durability/since.rs` has that half of the argument.
//! - *A failed disk is not awaited.* The owner refuses a durable request while one of these disks
//!   is marked failed. For the replies that already wait, the outcome is unknown.
//! - *A hung disk starves nobody.* A key whose replies have stalled accepts only its own quota of
//!   durable requests. If such replies still fill the shard, they end early, with unknown outcomes.
//!   So do those that wait for a keeper without memory, which cannot get the version.
//!
//! [`UnsyncedReplies`] owns the waiting replies, which count against the quota of pending requests.

use smallvec::SmallVec;

use super::disk_waiters::DiskWaiters;
use crate::defect::Defect;
use crate::engine::effect::{Effect, Effects};
use crate::engine::epoch::context::StepContext;
use crate::engine::messages::{KeyVersion, Msg};
use crate::engine::queues::pending::{HeldReply, PendingRequests};
use crate::engine::request::{CallAnswer, Request};
use crate::engine::slots::Own;
use crate::maps::KeyMap;
use crate::types::{Epoch, Key, NodeId, NodeName};

/// A key's replies count against its own quota when none was released for this many ticks.
const SLOW_TICKS: u64 = 2;

/// A key's replies may end early when none was released for this many ticks.
const STALLED_TICKS: u64 = 10;

/// The replies of one shard that wait for disks, in the installed view.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct UnsyncedReplies {
    keys: KeyMap<KeyWait>,
    /// The members whose disks are marked failed.
    failed: Vec<NodeName>,
    /// The owners and the delegated replies that wait for the disk of this node.
    pub(crate) waiters: DiskWaiters,
}

/// An owned key that waits for its disks.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct KeyWait {
    gen_: Epoch,
    /// The latest version that the disks were asked for.
    asked: Option<u64>,
    /// The tick of the last request.
    asked_at: u64,
    /// For how many ticks no reply was released.
    stalled: u64,
    /// This node and its keepers, each with the latest version that its disk has reported.
    disks: SmallVec<(NodeId, Option<u64>), 2>,
    replies: Vec<HeldReply>,
}

/// Whether the reply to this request waits for disks. It may have come from an earlier view, and
/// the members of this one may be unable to answer a `Sync`.
#[inline]
pub(crate) fn applies(cx: &StepContext, request: &Request) -> bool {
    request.is_durable && cx.layout.view().has_stores()
}

impl UnsyncedReplies {
    /// Whether this key waits for its disks.
    pub(crate) fn has(&self, key: &Key) -> bool {
        self.keys.get(key).is_some()
    }

    /// How many replies of this key wait for a slow disk.
    pub(crate) fn slow_count(&self, key: &Key) -> usize {
        let slow = self.keys.get(key).filter(|it| it.stalled >= SLOW_TICKS);
        slow.map_or(0, |it| it.replies.len())
    }

    pub(crate) fn set_failed(&mut self, nodes: Vec<NodeName>) {
        self.failed = nodes;
    }

    pub(crate) fn has_failed_disks(&self) -> bool {
        !self.failed.is_empty()
    }

    /// Whether the disk of this node or of a keeper of `own` is marked failed.
    pub(crate) fn lacks_disk(&self, cx: &StepContext, own: &Own) -> bool {
        let mut nodes = own.keeper_ids().chain([cx.layout.me()]);
        nodes.any(|id| self.failed.contains(&id.name))
    }

    /// Asks the disks for a version, unless they were asked for it or a later one.
    pub(crate) fn ask(
        &mut self,
        cx: &StepContext,
        (key, own): (&Key, &Own),
        ver: u64,
        out: &mut dyn Effects,
    ) {
        debug_assert!(
            ver <= own.ver,
            "disks are asked only for a version that exists"
        );
        let wait = self.keys.get_or_insert(key, || {
            let awaits_keepers = !cx.planted.has(Defect::DurableOnOwner);
            let keepers = own.keeper_ids().filter(|_| awaits_keepers);
            let nodes = [cx.layout.me()].into_iter().chain(keepers);
            KeyWait {
                gen_: own.gen_,
                asked: None,
                asked_at: 0,
                stalled: 0,
                disks: nodes.map(|id| (id.clone(), None)).collect(),
                replies: Vec::new(),
            }
        });
        if wait.asked < Some(ver) {
            wait.asked = Some(ver);
            wait.ask(cx, key, &mut self.waiters, out);
        }
    }

    /// Sends a reply as soon as the disks have its version.
    pub(crate) fn hold(
        &mut self,
        cx: &StepContext,
        (key, own): (&Key, &Own),
        handled: HeldReply,
        pending_requests: &mut PendingRequests,
        out: &mut dyn Effects,
    ) {
        self.ask(cx, (key, own), handled.ver(), out);
        if let Some(wait) = self.keys.get_mut(key) {
            wait.replies.push(handled);
        }
        self.release(cx, key, pending_requests, out);
    }

    /// Records that the disk of `from` has a version, and sends the replies that waited for it.
    /// Returns the version that it had reported before.
    pub(crate) fn synced(
        &mut self,
        cx: &StepContext,
        from: &NodeId,
        KeyVersion { key, gen_, ver }: &KeyVersion,
        pending_requests: &mut PendingRequests,
        out: &mut dyn Effects,
    ) -> Option<u64> {
        let is_asked = |it: &&mut KeyWait| it.gen_ == *gen_ && it.asked >= Some(*ver);
        let wait = self.keys.get_mut(key).filter(is_asked)?;
        let (_, on_disk) = wait.disks.iter_mut().find(|(id, _)| id == from)?;
        let before = std::mem::replace(on_disk, Some(*ver).max(*on_disk));
        self.release(cx, key, pending_requests, out);
        before
    }

    /// The request that the keeper `to` write `key` to its disk, unless it has done so.
    pub(crate) fn sync_of(&self, key: Key, to: &NodeId) -> Option<Msg> {
        let wait = self.keys.get(&key)?;
        let (gen_, ver) = (wait.gen_, wait.asked?);
        let is_lacking = wait.lacking().any(|id| id == to);
        is_lacking.then_some(Msg::Sync(KeyVersion { key, gen_, ver }))
    }

    /// Repeats the requests that are `age` ticks old, and ends the waits for failed disks. Only a
    /// tick has an `age` above zero.
    pub(crate) fn resend(
        &mut self,
        cx: &StepContext,
        age: u64,
        pending_requests: &mut PendingRequests,
        out: &mut dyn Effects,
    ) {
        let waiting = self.keys.iter().map(|(_, wait)| wait.replies.len()).sum();
        let is_crowded = pending_requests.is_crowded_by(waiting);
        self.keys.retain(|key, wait| {
            wait.stalled = STALLED_TICKS.min(wait.stalled + u64::from(age > 0));
            let is_refusing = |id| cx.headroom.refusing.contains(id);
            let is_failed = wait.lacking().any(|id| self.failed.contains(&id.name))
                || wait.stalled == STALLED_TICKS && (is_crowded || wait.lacking().any(is_refusing));
            if is_failed {
                for handled in wait.replies.drain(..) {
                    let pending = pending_requests.drop_reply(handled);
                    pending_requests.finish(pending, CallAnswer::Unknown, out);
                }
            } else if wait.asked_at + age <= cx.tick {
                wait.ask(cx, key, &mut self.waiters, out);
            }
            !is_failed
        });
    }

    /// Sends all replies, since a new view was installed.
    pub(crate) fn install(
        &mut self,
        cx: &StepContext,
        pending_requests: &mut PendingRequests,
        out: &mut dyn Effects,
    ) {
        self.waiters = DiskWaiters::default();
        self.keys.retain(|_, wait| {
            for handled in wait.replies.drain(..) {
                pending_requests.send_reply(handled, cx.planted, out);
            }
            false
        });
    }

    pub(crate) fn replies(&self) -> impl Iterator<Item = &HeldReply> {
        self.keys.iter().flat_map(|(_, wait)| &wait.replies)
    }

    /// Sends the replies whose versions all disks of the key have.
    fn release(
        &mut self,
        cx: &StepContext,
        key: &Key,
        pending_requests: &mut PendingRequests,
        out: &mut dyn Effects,
    ) {
        let Some(wait) = self.keys.get_mut(key) else {
            return;
        };
        // `None` sorts first, so that one disk without a report makes the minimum `None`.
        let durable = wait.disks.iter().map(|(_, ver)| *ver).min().flatten();
        debug_assert!(
            durable <= wait.asked,
            "a disk counts only for what it was asked"
        );
        for handled in wait.replies.extract_if(.., |it| Some(it.ver()) <= durable) {
            wait.stalled = 0;
            pending_requests.send_reply(handled, cx.planted, out);
        }
        if wait.asked <= durable {
            debug_assert!(
                wait.replies.is_empty(),
                "no reply waits for a version that was not asked for"
            );
            self.keys.remove(key);
        }
    }
}

impl KeyWait {
    /// The nodes whose disks have not reported the latest version that they were asked for.
    fn lacking(&self) -> impl Iterator<Item = &NodeId> {
        let lacking = self.disks.iter().filter(|(_, ver)| *ver < self.asked);
        lacking.map(|(id, _)| id)
    }

    fn ask(
        &mut self,
        cx: &StepContext,
        key: &Key,
        waiters: &mut DiskWaiters,
        out: &mut dyn Effects,
    ) {
        self.asked_at = cx.tick;
        let (gen_, ver) = (self.gen_, self.asked.unwrap_or_default());
        for to in self.lacking().cloned() {
            let key = key.clone();
            match to == *cx.layout.me() {
                true => waiters.add_sync(to, KeyVersion { key, gen_, ver }, out),
                false => out.push(Effect::Sync { to, key }),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::defect::breaks;
    use crate::engine::tests::*;
    use crate::engine::{Engine, Input, Ran, RecordSink, key_max};
    use crate::types::{ActorKind, StoreId};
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
        assert!(
            shard
                .ran("one", Some("1"))
                .contains(&Effect::WantCheckpoint)
        );
        assert_eq!(answers(&shard.acked("b@h", 1)), []);
        shard
    }

    #[test]
    fn a_durable_reply_waits_for_both_disks_and_holds_up_no_other() {
        let mut shard = owner();
        shard.ask(2, request(2));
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
        assert_eq!(answers(&shard.ask(0, request(0))), []);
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
    fn a_new_view_releases_the_replies() {
        let effects = owner().step(Input::Install(with_stores(2)));
        assert_eq!(answers(&effects), [reply(1, "one")]);
    }

    #[test]
    fn a_durable_retry_does_not_get_the_plain_reply_of_its_first_attempt() {
        let mut shard = node("a@h");
        shard.ask(1, request(1));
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
