//! The send queue of a shard for one peer, with batching and coalescing. Requests and copies wait
//! while the window is closed, so batches grow with the load. Answers are always sent at once,
//! since their requests were already limited. Repair copies, which no client waits for, go last,
//! since a new view needs many of them.

use std::collections::{BTreeSet, VecDeque};

use super::super::defect::Planted;
use super::super::engine::{Bases, DelegatedReply, Engine, LARGE_BYTES, Msg, PREFETCHED};
use super::super::types::{Key, NodeId};
use super::frame::{FrameAck, FrameHead, FrameWriter, KeptCopies};
use super::implicit_acks::ImplicitAcks;
use super::in_flight::{ACK_TIMEOUT_TICKS, FRAMES_MAX, InFlight, SentCopy, UnackedFrame};
use super::keys::KeyQueue;
use super::repair_pacing::{self, RepairBudget, RepairPause};

/// Identifies a queued request, for deduplication: while it is queued, a second one with the same
/// identity is not needed.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum RequestKey {
    Claim(Key),
    Forward(u64),
    Locate(u64),
    RecoverKey(Key),
}

impl RequestKey {
    fn of(msg: &Msg) -> Option<Self> {
        match msg {
            Msg::Claim { key, .. } => Some(Self::Claim(key.clone())),
            // A first attempt is never a duplicate.
            Msg::Forward { token, request, .. } if request.again => Some(Self::Forward(*token)),
            Msg::Locate { token, .. } => Some(Self::Locate(*token)),
            Msg::RecoverKey { key, .. } => Some(Self::RecoverKey(key.clone())),
            _ => None,
        }
    }
}

/// The send queue for one peer.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct PeerQueue {
    /// The last sequence number given to a frame.
    number: u64,
    /// The acknowledgements that we owe for frames received from the peer.
    acks_owed: VecDeque<FrameAck>,
    in_flight: InFlight,
    implicit_acks: ImplicitAcks,
    /// Whether the peer has acknowledged our frame, and this shard has not sent another since.
    /// Other shards may be waiting for this shard.
    expected: bool,
    answers: VecDeque<Msg>,
    /// The size of the queued answers.
    answers_bytes: usize,
    requests: VecDeque<Msg>,
    /// The identities of the messages in `requests`, so that none is queued twice.
    asked: BTreeSet<RequestKey>,
    /// Keys whose latest state the peer must get, with clients or passivations waiting for that.
    puts: KeyQueue,
    /// Replies that the peer passes on. Each follows the copy of its key, so it waits while the key
    /// is in `puts`. The owner holds each of them too, within its quota.
    delegated: VecDeque<DelegatedReply>,
    /// Keys that the peer must write to its disk. Each follows its copy too.
    syncs: KeyQueue,
    /// Keys whose latest state the peer must get, with no client waiting: the repair copies.
    repairs: KeyQueue,
    /// The repair copies that were offered, and that the peer wants.
    wanted: KeyQueue,
    pub(super) repair_pause: RepairPause,
    bases: Bases,
}

impl PeerQueue {
    /// Queues a message. If the peer does not take its answers, those beyond `bytes_max` are
    /// dropped, and the peer retransmits the requests that still matter.
    pub(super) fn push(&mut self, msg: Msg, bytes_max: usize) {
        if let Msg::Delegate(delegated) = msg {
            // A near keeper's `Synced` comes as soon as a delegated reply would.
            if !delegated.is_durable || !self.implicit_acks.are_allowed() {
                self.delegated.push_back(delegated);
            }
        } else if msg.is_answer() {
            let bytes = msg.weight();
            if self.answers.is_empty() || self.answers_bytes + bytes <= bytes_max {
                self.answers_bytes += bytes;
                self.answers.push_back(msg);
            }
        } else if RequestKey::of(&msg).is_none_or(|ask| self.asked.insert(ask)) {
            self.requests.push_back(msg);
        }
    }

    /// Queues a key whose latest state the peer must get. `awaited`: it goes before the repair.
    pub(super) fn copy(&mut self, key: &Key, awaited: bool) {
        if awaited {
            self.repairs.remove(key);
            self.puts.push(key);
        } else if !self.puts.contains(key) && !self.wanted.contains(key) {
            self.repairs.push(key);
        }
    }

    /// Queues a key that the peer must write to its disk.
    pub(super) fn sync(&mut self, key: &Key) {
        if self.repairs.contains(key) {
            self.copy(key, true);
        }
        self.syncs.push(key);
    }

    /// Queues a repair copy that the peer has asked for.
    pub(super) fn want(&mut self, key: &Key) {
        self.repairs.remove(key);
        self.wanted.push(key);
    }

    /// The queued answers, oldest first.
    pub(super) fn answers(&self) -> impl Iterator<Item = &Msg> {
        self.answers.iter()
    }

    /// How many repair copies are queued.
    pub(super) fn repairs(&self) -> usize {
        self.repairs.len()
    }

    /// Whether a frame is in flight.
    pub(super) fn is_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Whether other shards may be waiting for this shard to send a frame or pass. The caller must
    /// do one of the two now.
    pub(super) fn was_expected(&mut self) -> bool {
        std::mem::take(&mut self.expected)
    }

    /// Records that the peer acknowledged a frame, and returns the frame's copies. An
    /// acknowledgement that arrives after the timeout still counts, since the peer has the copies.
    pub(super) fn acked(&mut self, number: u64, planted: Planted) -> Vec<SentCopy> {
        self.expected = true;
        self.in_flight.acked(number, planted)
    }

    /// Forgets the bases of patches, since the peer has not kept a copy.
    pub(super) fn forget_bases(&mut self) {
        self.bases = Bases::default();
    }

    pub(super) fn forget_base(&mut self, key: &Key) {
        self.bases.forget(key);
    }

    /// Records that we received a frame from the peer, and must acknowledge it.
    pub(super) fn owe_ack(&mut self, ack: FrameAck) {
        if self.acks_owed.len() == FRAMES_MAX {
            self.acks_owed.pop_front();
        }
        self.acks_owed.push_back(ack);
    }

    /// Counts a tick, and returns how many frames time out now. Also frees the memory of queues
    /// that were long and are empty now.
    pub(super) fn tick(&mut self) -> usize {
        debug_assert!(
            self.acks_owed.len() <= FRAMES_MAX,
            "the owed acknowledgements are bounded"
        );
        debug_assert!(
            self.asked.len() <= self.requests.len(),
            "only a queued request suppresses its duplicates"
        );
        if !self.is_awaited() && !self.has_repairs() && self.answers.is_empty() {
            *self = Self {
                number: self.number,
                acks_owed: std::mem::take(&mut self.acks_owed),
                in_flight: std::mem::take(&mut self.in_flight),
                bases: std::mem::take(&mut self.bases),
                expected: self.expected,
                ..Self::default()
            };
        }
        self.implicit_acks.tick();
        self.repair_pause.tick();
        self.in_flight.tick()
    }

    /// Clears the peer queue, since the peer is disconnected. After a reconnect, the engine
    /// retransmits the messages that are still needed.
    pub(super) fn disconnected(&mut self) {
        *self = Self {
            number: self.number,
            ..Self::default()
        };
    }

    /// Clears the queues after a view change, which voids the copies in earlier frames. The engine
    /// retransmits the messages that are still needed.
    pub(super) fn clear(&mut self) {
        for ack in &mut self.acks_owed {
            ack.copies = KeptCopies::Void;
        }
        self.in_flight.void_copies();
        *self = Self {
            number: self.number,
            acks_owed: std::mem::take(&mut self.acks_owed),
            in_flight: std::mem::take(&mut self.in_flight),
            expected: self.expected,
            ..Self::default()
        };
    }

    /// Whether there is something to send now. With `may_ask`, this includes messages that the peer
    /// must acknowledge.
    pub(super) fn is_ready(&self, may_ask: bool) -> bool {
        !self.acks_owed.is_empty() || !self.answers.is_empty() || may_ask
    }

    /// Whether requests or copies are queued, and the window has space for them.
    pub(super) fn would_ask(&self, engine: &Engine) -> bool {
        let has_work = self.is_awaited() || self.may_repair(engine);
        has_work && self.in_flight.has_capacity()
    }

    /// Whether messages are queued that clients wait for.
    fn is_awaited(&self) -> bool {
        let follows_copy = !self.delegated.is_empty() || !self.syncs.is_empty();
        !self.requests.is_empty() || !self.puts.is_empty() || follows_copy
    }

    fn has_repairs(&self) -> bool {
        !self.repairs.is_empty() || !self.wanted.is_empty()
    }

    /// Whether a frame can take repair copies now. Offers wait while the wanted copies are loaded.
    fn may_repair(&self, engine: &Engine) -> bool {
        let has_copies = !self.wanted.is_empty() || self.has_repairs() && !engine.awaits_loads();
        let is_paused = self.repair_pause == RepairPause::Paused && !engine.done_sent();
        has_copies && !is_paused && self.in_flight.repair_bytes() < repair_pacing::IN_FLIGHT_BYTES
    }

    /// Fills a frame with answers and, with `may_ask`, also with requests and copies. None if there
    /// is nothing to send.
    pub(super) fn fill(
        &mut self,
        peer: &NodeId,
        engine: &Engine,
        may_ask: bool,
        are_all_near: bool,
        frame: &mut impl FrameWriter,
    ) -> Option<FrameHead> {
        while !frame.is_full()
            && let Some(answer) = self.next_answer()
        {
            frame.push(&answer);
        }
        let mut number = 0;
        if may_ask && !frame.is_full() {
            let (answers, mut sent) = (frame.len(), UnackedFrame::default());
            let is_light = are_all_near && self.has_only_answered_work(peer, engine);
            let awaited = self.add_awaited((peer, engine), frame, &mut sent);
            if self.may_repair(engine) {
                let budget = RepairBudget::beside(awaited, frame.len() - answers, engine);
                self.add_repairs((peer, engine), budget, frame, &mut sent);
                self.repair_pause = RepairPause::Running;
            }
            sent.bytes = frame.len() - answers;
            if is_light && ImplicitAcks::is_small(frame.len()) {
                self.in_flight.allow_repeats(&sent.copies);
            } else if sent.bytes > 0 {
                self.implicit_acks.on_asked(are_all_near);
                self.number += 1;
                number = self.number;
                debug_assert!(
                    self.in_flight.has_capacity(),
                    "a frame is sent only within the window"
                );
                self.in_flight.sent(number, sent);
            }
        }
        let ack = self.acks_owed.pop_front();
        (!frame.is_empty() || ack.is_some()).then(|| FrameHead {
            epoch: engine.epoch(),
            number,
            ack,
        })
    }

    /// Whether the peer will answer all that is queued, so that a frame need not ask.
    fn has_only_answered_work(&self, peer: &NodeId, engine: &Engine) -> bool {
        self.implicit_acks.are_usable(engine)
            && !self.is_in_flight()
            && !self.has_repairs()
            && self.delegated.is_empty()
            && self.requests.iter().all(ImplicitAcks::is_request_answered)
            && self.puts.iter().all(|key| {
                self.syncs.contains(key) && ImplicitAcks::is_copy_answered(key, peer, engine)
            })
    }

    /// Adds requests, then the copies that clients wait for, and then what follows those copies.
    /// Returns the number of requests and copies.
    fn add_awaited(
        &mut self,
        to @ (peer, engine): (&NodeId, &Engine),
        frame: &mut impl FrameWriter,
        sent: &mut UnackedFrame,
    ) -> usize {
        let mut awaited = 0;
        while !frame.is_full()
            && let Some(request) = self.next_request()
        {
            frame.push(&request);
            awaited += 1;
        }
        while !frame.is_full() && !self.puts.is_empty() {
            sent.copies.reserve(self.puts.len().min(PREFETCHED));
            engine.prefetch(self.puts.ahead().take(PREFETCHED));
            for _ in 0..PREFETCHED {
                if frame.is_full() {
                    break;
                }
                let Some(key) = self.puts.pop() else { break };
                self.add_copy(to, key, true, frame, sent);
                awaited += 1;
            }
        }
        for _ in 0..self.delegated.len() {
            match self.delegated.pop_front() {
                Some(it) if self.puts.contains(&it.key) => self.delegated.push_back(it),
                Some(it) if frame.is_full() => self.requests.push_back(Msg::Delegate(it)),
                Some(it) => frame.push(&Msg::Delegate(it)),
                None => break,
            }
        }
        for _ in 0..self.syncs.len() {
            match self.syncs.pop() {
                Some(key) if self.puts.contains(&key) => self.syncs.push(&key),
                Some(key) => engine
                    .sync_of(key, peer)
                    .iter()
                    .for_each(|it| frame.push(it)),
                None => break,
            }
        }
        awaited
    }

    /// Adds the repair copies that the peer wants, and then further ones, or offers of them.
    fn add_repairs(
        &mut self,
        to @ (peer, engine): (&NodeId, &Engine),
        RepairBudget { count, bytes }: RepairBudget,
        frame: &mut impl FrameWriter,
        sent: &mut UnackedFrame,
    ) {
        for number in 0..count {
            if number % PREFETCHED == 0 {
                let ahead = self.wanted.ahead().chain(self.repairs.ahead());
                engine.prefetch(ahead.take(PREFETCHED.min(count - number)));
            }
            let (before, is_wanted) = (frame.len(), !self.wanted.is_empty());
            let unasked = || (!engine.awaits_loads()).then(|| self.repairs.pop())?;
            let Some(key) = self.wanted.pop().or_else(unasked) else {
                break;
            };
            debug_assert!(
                is_wanted || !self.puts.contains(&key),
                "an awaited copy is not queued for repair too"
            );
            match engine.offer_of(&key, peer).filter(|_| !is_wanted) {
                Some((offer, bytes)) => {
                    frame.push(&offer);
                    sent.repair_bytes += bytes / repair_pacing::OFFER_DIVISOR;
                }
                None => self.add_copy(to, key, false, frame, sent),
            }
            sent.repair_bytes += frame.len() - before;
            if sent.repair_bytes >= bytes {
                break;
            }
        }
    }

    /// Adds the copy of a key that the peer lacks, if there is one. An awaited Hold may be offered.
    #[inline]
    fn add_copy(
        &mut self,
        (peer, engine): (&NodeId, &Engine),
        key: Key,
        is_awaited: bool,
        frame: &mut impl FrameWriter,
        sent: &mut UnackedFrame,
    ) {
        let Some(copied) = engine.copy_of(&key, peer) else {
            return;
        };
        // An offer would not answer a `Want`, and a `Sync` must follow the bytes.
        if copied.is_hold
            && is_awaited
            && !self.wanted.contains(&key)
            && !self.syncs.contains(&key)
            && let Some((offer, _)) = engine.offer_of(&key, peer)
        {
            return frame.push(&offer);
        }
        let copy = (copied.is_hold, copied.gen_, copied.ver);
        // A small Put is frequent, and costs less to repeat than to track.
        let may_repeat = is_awaited && copied.data.len() < LARGE_BYTES;
        if may_repeat || self.in_flight.add_unique(&key, copy) {
            match engine.patch_of((&key, peer), copied, &mut self.bases) {
                Some(patch) => frame.push_copy(&Msg::Patch(patch)),
                None => frame.copy(&key, copied),
            }
            sent.copies.push((key, copy));
        }
    }

    /// The next answer to send.
    fn next_answer(&mut self) -> Option<Msg> {
        let answer = self.answers.pop_front()?;
        self.answers_bytes -= answer.weight();
        debug_assert!(
            !self.answers.is_empty() || self.answers_bytes == 0,
            "sent answers count no bytes"
        );
        Some(answer)
    }

    /// The next request to send.
    fn next_request(&mut self) -> Option<Msg> {
        let msg = self.requests.pop_front()?;
        if let Some(ask) = RequestKey::of(&msg) {
            self.asked.remove(&ask);
        }
        Some(msg)
    }
}

/// Functions that only models need.
impl PeerQueue {
    /// The next answer or request, even if a frame is in flight.
    pub(super) fn next_message(&mut self) -> Option<Msg> {
        self.next_answer().or_else(|| self.next_request())
    }

    /// Counts ticks until the frame in flight times out. Returns whether there was one.
    pub(super) fn time_out(&mut self) -> bool {
        (0..ACK_TIMEOUT_TICKS).any(|_| self.tick() > 0)
    }

    /// Forgets the frames that were sent. Also forgets the priorities of the queued copies, unless
    /// they may become offers.
    pub(super) fn forget_frames(&mut self, has_offers: bool) {
        self.number = 0;
        self.in_flight = InFlight::default();
        while !has_offers && let Some(key) = self.repairs.pop() {
            self.puts.push(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::engine::Request;
    use super::super::super::types::{ActorKind, Epoch, RequestId};
    use super::*;

    /// A queue with one frame in flight, and the copy in that frame.
    fn with_frame() -> (PeerQueue, SentCopy) {
        let copy = (Key::new(ActorKind(1), "a"), (false, Epoch(1), 1));
        let (mut queue, mut frame) = (PeerQueue::default(), UnackedFrame::default());
        frame.copies.push(copy.clone());
        queue.in_flight.sent(1, frame);
        (queue, copy)
    }

    #[test]
    fn what_a_client_waits_for_goes_before_repair_copies() {
        let key = |name: &str| Key::new(ActorKind(1), name);
        let mut queue = PeerQueue::default();
        for name in ["a", "b", "c"] {
            queue.copy(&key(name), false);
        }
        queue.copy(&key("b"), true);
        queue.copy(&key("b"), false);
        queue.copy(&key("d"), true);
        let put = |queue: &mut PeerQueue| queue.puts.pop();
        let repair = |queue: &mut PeerQueue| queue.repairs.pop();
        assert_eq!(put(&mut queue), Some(key("b")));
        assert_eq!(repair(&mut queue), Some(key("a")));
        assert_eq!(put(&mut queue), Some(key("d")));
        assert_eq!(repair(&mut queue), Some(key("c")));
        assert!(!queue.is_awaited() && !queue.has_repairs());
        assert_eq!((put(&mut queue), repair(&mut queue)), (None, None));
    }

    #[test]
    fn a_request_that_is_tried_again_while_it_waits_is_queued_once_more_and_not_oftener() {
        let mut queue = PeerQueue::default();
        let forward = |again| Msg::Forward {
            key: Key::new(ActorKind(1), "a"),
            token: 7,
            request: Request {
                id: Some(RequestId(1)),
                payload: Default::default(),
                again,
                once: false,
                span: 1,
                ..Request::default()
            },
        };
        for again in [false, true, true] {
            queue.push(forward(again), 0);
        }
        let queued: Vec<Msg> = std::iter::from_fn(|| queue.next_request()).collect();
        assert_eq!(queued, [forward(false), forward(true)]);
        queue.push(forward(true), 0);
        assert_eq!(queue.next_request(), Some(forward(true)));
    }

    #[test]
    fn a_queue_that_was_long_gives_its_memory_back_when_nothing_waits() {
        let (mut queue, copy) = with_frame();
        let key = |number: usize| Key::new(ActorKind(1), number.to_string());
        (0..1_000).for_each(|number| queue.copy(&key(number), true));
        queue.tick();
        assert!(!queue.puts.is_empty());
        while queue.puts.pop().is_some() {}
        queue.tick();
        assert_eq!(queue.asked.len() + queue.requests.capacity(), 0);
        assert_eq!(queue.acked(1, Planted::NONE), [copy]);
    }

    #[test]
    fn what_was_sent_or_taken_in_under_another_view_counts_for_nothing() {
        let (mut queue, _) = with_frame();
        let copies = KeptCopies::Kept { except: Vec::new() };
        queue.owe_ack(FrameAck {
            number: 7,
            copies,
            is_backlogged: false,
        });
        queue.clear();
        assert_eq!(queue.acked(1, Planted::NONE), []);
        assert!(!queue.is_in_flight());
        let copies = KeptCopies::Void;
        assert_eq!(
            queue.acks_owed.pop_front(),
            Some(FrameAck {
                number: 7,
                copies,
                is_backlogged: false
            })
        );
    }
}
