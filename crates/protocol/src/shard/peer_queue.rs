//! The send queue of a shard for one peer, with batching and coalescing. Requests and copies wait
//! while a frame with such messages is in flight, so batches grow with the load, and a single
//! update never waits. Answers are always sent at once, since their requests were already limited.
//! Repair copies, which no client waits for, go last, since a new view needs many of them. A frame
//! has only a few more repair copies than messages that clients wait for.

use std::collections::{BTreeSet, VecDeque};

use super::super::defect::{Defect, Planted};
use super::super::engine::{Bases, DelegatedReply, Engine, Msg, PREFETCHED};
use super::super::types::{Epoch, Key, NodeId};
use super::frame::{FrameAck, FrameHead, FrameWriter, KeptCopies};
use super::keys::KeyQueue;
use super::repair_pacing::RepairBudget;

/// The acknowledgement timeout of a frame, in ticks. After it, the next frame no longer waits.
const ACK_TIMEOUT_TICKS: u32 = 20;

/// The most unacknowledged frames that are tracked per peer: one in flight, and earlier ones that
/// timed out. Beyond that, both sides forget the oldest.
const FRAMES_MAX: usize = 4;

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
            Msg::RecoverKey { key } => Some(Self::RecoverKey(key.clone())),
            _ => None,
        }
    }
}

/// A Put or a Hold in a frame: the key, whether it is a Hold, generation and version.
pub(super) type SentCopy = (Key, (bool, Epoch, u64));

/// A frame that the peer has not acknowledged yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct UnackedFrame {
    number: u64,
    /// The frame's copies, in order.
    copies: Vec<SentCopy>,
    /// For how many ticks the frame has been in flight.
    waited: u32,
}

/// The send queue for one peer.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct PeerQueue {
    /// The last sequence number given to a frame.
    number: u64,
    /// The acknowledgements that we owe for frames received from the peer.
    acks_owed: VecDeque<FrameAck>,
    /// Our unacknowledged frames, oldest first. The last one is in flight, unless it has timed out.
    unacked: VecDeque<UnackedFrame>,
    /// Whether the peer has acknowledged our frame, and this shard has not sent another since.
    /// Other shards may be waiting for this shard.
    expected: bool,
    answers: VecDeque<Msg>,
    /// The size of the queued answers.
    answers_bytes: usize,
    requests: VecDeque<Msg>,
    /// The identities of the messages in `requests`, so that none is queued twice.
    asked: BTreeSet<RequestKey>,
    /// Keys whose latest state the peer must get, with clients waiting for that.
    puts: KeyQueue,
    /// Replies that the peer passes on. Each follows the copy of its key, so it waits while the key
    /// is in `puts`. The owner holds each of them too, within its quota.
    delegated: VecDeque<DelegatedReply>,
    /// Keys whose latest state the peer must get, with no client waiting: the repair copies.
    repairs: KeyQueue,
    bases: Bases,
}

impl PeerQueue {
    /// Queues a message. If the peer does not take its answers, those beyond `bytes_max` are
    /// dropped, and the peer retransmits the requests that still matter.
    pub(super) fn push(&mut self, msg: Msg, bytes_max: usize) {
        if let Msg::Delegate(delegated) = msg {
            self.delegated.push_back(delegated);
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

    /// Queues a key whose latest state the peer must get. `awaited`: a client waits for that.
    pub(super) fn copy(&mut self, key: &Key, awaited: bool) {
        if awaited {
            self.repairs.remove(key);
            self.puts.push(key);
        } else if !self.puts.contains(key) {
            self.repairs.push(key);
        }
    }

    /// The queued answers, oldest first.
    pub(super) fn answers(&self) -> impl Iterator<Item = &Msg> {
        self.answers.iter()
    }

    /// How many repair copies are queued.
    pub(super) fn repairs(&self) -> usize {
        self.repairs.len()
    }

    /// Records that a frame with these copies was sent, and awaits its acknowledgement.
    fn sent(&mut self, number: u64, copies: Vec<SentCopy>) {
        if self.unacked.len() == FRAMES_MAX {
            self.unacked.pop_front();
        }
        let waited = 0;
        self.unacked.push_back(UnackedFrame {
            number,
            copies,
            waited,
        });
    }

    /// Whether the next frame with requests or copies must wait for the last one.
    fn is_in_flight(&self) -> bool {
        let last = self.unacked.back();
        last.is_some_and(|flight| flight.waited < ACK_TIMEOUT_TICKS)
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
        let is_it =
            |flight: &UnackedFrame| flight.number == number || planted.has(Defect::AnyFrame);
        let at = self.unacked.iter().position(is_it);
        let flight = at.and_then(|at| self.unacked.remove(at));
        flight.map(|flight| flight.copies).unwrap_or_default()
    }

    /// Records which copies of a frame the peer keeps, as bases for patches. None: it refused some
    /// or all.
    pub(super) fn keep(&mut self, kept: Option<&[SentCopy]>) {
        if self.bases.is_empty() {
            return;
        }
        match kept {
            Some(kept) => kept
                .iter()
                .for_each(|(key, (_, gen_, ver))| self.bases.keep(key, (*gen_, *ver))),
            // The peer may have another version than we assume.
            None => self.bases = Bases::default(),
        }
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

    /// Counts a tick. Returns whether the frame in flight times out now, as when the peer dropped
    /// it for lack of our view. Also frees the memory of queues that were long and are empty now.
    pub(super) fn tick(&mut self) -> bool {
        let was_in_flight = self.is_in_flight();
        if was_in_flight && let Some(flight) = self.unacked.back_mut() {
            flight.waited += 1;
        }
        if !self.is_waiting() && self.answers.is_empty() {
            *self = Self {
                number: self.number,
                acks_owed: std::mem::take(&mut self.acks_owed),
                unacked: std::mem::take(&mut self.unacked),
                bases: std::mem::take(&mut self.bases),
                expected: self.expected,
                ..Self::default()
            };
        }
        was_in_flight && !self.is_in_flight()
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
        for flight in &mut self.unacked {
            flight.copies.clear();
        }
        self.answers.clear();
        self.answers_bytes = 0;
        self.requests.clear();
        self.asked.clear();
        self.puts = KeyQueue::default();
        self.delegated.clear();
        self.repairs = KeyQueue::default();
        self.bases = Bases::default();
    }

    /// Whether there is something to send now. With `may_ask`, this includes messages that the peer
    /// must acknowledge.
    pub(super) fn is_ready(&self, may_ask: bool) -> bool {
        !self.acks_owed.is_empty() || !self.answers.is_empty() || may_ask && self.would_ask()
    }

    /// Whether requests or copies are queued, and no frame is in flight.
    pub(super) fn would_ask(&self) -> bool {
        self.is_waiting() && !self.is_in_flight()
    }

    /// Whether requests or copies are queued. A delegated reply is queued only with its copy.
    fn is_waiting(&self) -> bool {
        !self.requests.is_empty() || !self.puts.is_empty() || !self.repairs.is_empty()
    }

    /// Fills a frame with answers and, with `may_ask`, also with requests and copies. None if there
    /// is nothing to send.
    pub(super) fn fill(
        &mut self,
        peer: &NodeId,
        engine: &Engine,
        may_ask: bool,
        frame: &mut impl FrameWriter,
    ) -> Option<FrameHead> {
        while !frame.is_full()
            && let Some(answer) = self.next_answer()
        {
            frame.push(&answer);
        }
        let mut number = 0;
        if may_ask && !self.is_in_flight() && !frame.is_full() {
            let answers = frame.len();
            let copies = self.ask(peer, engine, frame);
            if frame.len() > answers {
                self.number += 1;
                number = self.number;
                self.sent(number, copies);
            }
        }
        let ack = self.acks_owed.pop_front();
        (!frame.is_empty() || ack.is_some()).then(|| FrameHead {
            epoch: engine.epoch(),
            number,
            ack,
        })
    }

    /// Fills a frame with requests, then with copies that clients wait for and their replies, then
    /// with some repair copies. Returns the copies.
    fn ask(
        &mut self,
        peer: &NodeId,
        engine: &Engine,
        frame: &mut impl FrameWriter,
    ) -> Vec<SentCopy> {
        let (mut copies, mut awaited, begun) = (Vec::new(), 0, frame.len());
        while !frame.is_full()
            && let Some(request) = self.next_request()
        {
            frame.push(&request);
            awaited += 1;
        }
        let bases = &mut self.bases;
        let mut copy = |frame: &mut _, key: Key| {
            if let Some(copied) = engine.copy_of(&key, peer) {
                match engine.patch_of((&key, peer), copied, bases) {
                    Some(patch) => FrameWriter::push_copy(frame, &Msg::Patch(patch)),
                    None => FrameWriter::copy(frame, &key, copied),
                }
                copies.push((key, (copied.is_hold, copied.gen_, copied.ver)));
            }
        };
        while !frame.is_full() && !self.puts.is_empty() {
            engine.prefetch(self.puts.ahead().take(PREFETCHED));
            for _ in 0..PREFETCHED {
                if frame.is_full() {
                    break;
                }
                let Some(key) = self.puts.pop() else { break };
                copy(frame, key);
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
        let repair_start = frame.len();
        let is_asked = engine.held_bytes() > 0;
        let is_urgent = !engine.view().leaving.is_empty();
        let RepairBudget { count, bytes } =
            RepairBudget::beside(awaited, repair_start - begun, is_asked, is_urgent);
        for number in 0..count {
            if number % PREFETCHED == 0 {
                let ahead = self.repairs.ahead();
                engine.prefetch(ahead.take(PREFETCHED.min(count - number)));
            }
            let Some(key) = self.repairs.pop() else { break };
            copy(frame, key);
            if frame.len() - repair_start >= bytes {
                break;
            }
        }
        copies
    }

    /// The next answer to send.
    fn next_answer(&mut self) -> Option<Msg> {
        let answer = self.answers.pop_front()?;
        self.answers_bytes -= answer.weight();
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
        (0..ACK_TIMEOUT_TICKS).any(|_| self.tick())
    }

    /// Forgets the frames that were sent, and the priorities of the queued copies.
    pub(super) fn forget_frames(&mut self) {
        self.number = 0;
        self.unacked.clear();
        while let Some(key) = self.repairs.pop() {
            self.puts.push(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::engine::Request;
    use super::super::super::types::{ActorKind, RequestId};
    use super::*;

    fn put(name: &str) -> SentCopy {
        (Key::new(ActorKind(1), name), (false, Epoch(1), 1))
    }

    fn acked(queue: &mut PeerQueue, number: u64) -> Vec<SentCopy> {
        queue.acked(number, Planted::NONE)
    }

    #[test]
    fn a_frame_that_timed_out_counts_when_its_acknowledgement_comes() {
        let mut queue = PeerQueue::default();
        queue.sent(1, vec![put("a")]);
        assert!((1..ACK_TIMEOUT_TICKS).all(|_| !queue.tick()));
        assert!(queue.is_in_flight());
        assert!(queue.tick());
        assert!(!queue.is_in_flight() && !queue.tick());
        queue.sent(2, vec![put("b")]);
        assert!(queue.is_in_flight());
        assert_eq!(acked(&mut queue, 1), [put("a")]);
        assert_eq!(acked(&mut queue, 1), []);
        assert!(queue.is_in_flight());
        assert_eq!(acked(&mut queue, 2), [put("b")]);
        assert!(!queue.is_in_flight());
    }

    #[test]
    fn only_the_last_frames_are_remembered() {
        let mut queue = PeerQueue::default();
        let frames = FRAMES_MAX as u64 + 1;
        (1..=frames).for_each(|number| queue.sent(number, vec![put("a")]));
        assert_eq!(acked(&mut queue, 1), []);
        assert!((2..=frames).all(|number| acked(&mut queue, number) == [put("a")]));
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
        assert!(!queue.is_ready(true));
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
        let mut queue = PeerQueue::default();
        let key = |number: usize| Key::new(ActorKind(1), number.to_string());
        (0..1_000).for_each(|number| queue.copy(&key(number), true));
        queue.tick();
        assert!(!queue.puts.is_empty());
        while queue.puts.pop().is_some() {}
        queue.sent(1, vec![put("a")]);
        queue.tick();
        assert_eq!(queue.asked.len() + queue.requests.capacity(), 0);
        assert_eq!(acked(&mut queue, 1), [put("a")]);
    }

    #[test]
    fn what_was_sent_or_taken_in_under_another_view_counts_for_nothing() {
        let mut queue = PeerQueue::default();
        queue.sent(1, vec![put("a")]);
        let copies = KeptCopies::Kept { except: Vec::new() };
        queue.owe_ack(FrameAck { number: 7, copies });
        queue.clear();
        assert_eq!(acked(&mut queue, 1), []);
        assert!(!queue.is_in_flight());
        let copies = KeptCopies::Void;
        assert_eq!(
            queue.acks_owed.pop_front(),
            Some(FrameAck { number: 7, copies })
        );
    }
}
