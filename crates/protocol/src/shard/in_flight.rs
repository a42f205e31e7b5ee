//! The frames that a peer has not acknowledged yet, and the limits of the window.
//!
//! A frame is *in flight* until it is acknowledged or times out. A frame that has timed out no
//! longer counts against the window, but its acknowledgement still counts.

use std::collections::VecDeque;

use crate::defect::{Defect, Planted};
use crate::maps::Index;
use crate::types::{Epoch, Key};

/// The acknowledgement timeout of a frame, in ticks.
pub(super) const ACK_TIMEOUT_TICKS: u32 = 20;

/// The most frames that a shard has in flight to one peer.
pub const WINDOW_FRAMES: usize = 16;

/// With this many bytes in flight to one peer, a shard waits for an acknowledgement.
const WINDOW_BYTES: usize = 1024 * 1024;

/// The most unacknowledged frames that are tracked per peer, including those that timed out. Beyond
/// that, both sides forget the oldest.
pub(super) const FRAMES_MAX: usize = 2 * WINDOW_FRAMES;

/// Whether a copy is a Hold, its generation and its version.
pub(super) type CopyId = (bool, Epoch, u64);

/// A Put or a Hold in a frame.
pub(super) type SentCopy = (Key, CopyId);

/// A frame that asks for an acknowledgement.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct UnackedFrame {
    /// The frame's copies, in order.
    pub(super) copies: Vec<SentCopy>,
    pub(super) bytes: usize,
    /// The bytes of this frame that count against the window of repair.
    pub(super) repair_bytes: usize,
    number: u64,
    /// For how many ticks the frame has been in flight.
    waited: u32,
}

/// The unacknowledged frames to one peer.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct InFlight {
    /// Oldest first, so those that have timed out come first.
    frames: VecDeque<UnackedFrame>,
    /// The copies in flight that are not to be repeated, by the hash of the key.
    unique: Index<CopyId>,
}

impl InFlight {
    /// Whether no frame is in flight.
    pub(super) fn is_empty(&self) -> bool {
        self.newest_first().next().is_none()
    }

    /// Whether the window has space for one more frame.
    pub(super) fn has_capacity(&self) -> bool {
        let bytes: usize = self.newest_first().map(|it| it.bytes).sum();
        bytes < WINDOW_BYTES && self.newest_first().count() < WINDOW_FRAMES
    }

    pub(super) fn repair_bytes(&self) -> usize {
        self.newest_first().map(|it| it.repair_bytes).sum()
    }

    /// Records a copy for the next frame. Returns false if that very copy is in flight: the engine
    /// retransmits by time, and does not know how long a frame takes.
    pub(super) fn add_unique(&mut self, key: &Key, copy: CopyId) -> bool {
        let is_new = self.unique.get(key.hash()) != Some(&copy);
        self.unique.insert(key.hash(), copy);
        is_new
    }

    /// Records that a frame was sent under this number.
    pub(super) fn sent(&mut self, number: u64, frame: UnackedFrame) {
        debug_assert!(
            self.frames.back().is_none_or(|last| last.number < number),
            "the numbers of frames ascend"
        );
        if self.frames.len() == FRAMES_MAX {
            self.frames.pop_front();
        }
        self.frames.push_back(UnackedFrame { number, ..frame });
    }

    /// Records that the peer acknowledged a frame, and returns the frame's copies.
    pub(super) fn acked(&mut self, number: u64, planted: Planted) -> Vec<SentCopy> {
        let is_it = |it: &UnackedFrame| it.number == number || planted.has(Defect::AnyFrame);
        let at = self.frames.iter().position(is_it);
        let frame = at.and_then(|at| self.frames.remove(at));
        let copies = frame.map(|it| it.copies).unwrap_or_default();
        self.allow_repeats(&copies);
        copies
    }

    /// Lets these copies be sent again, since they wait for no acknowledgement.
    pub(super) fn allow_repeats(&mut self, copies: &[SentCopy]) {
        if !self.unique.is_empty() {
            for (key, copy) in copies {
                self.unique.remove_if(key.hash(), |it| it == copy);
            }
        }
    }

    /// Counts a tick. Returns how many frames time out now, as when the peer has dropped them for
    /// lack of our view.
    pub(super) fn tick(&mut self) -> usize {
        debug_assert!(
            self.frames.len() <= FRAMES_MAX,
            "the tracked frames are bounded"
        );
        debug_assert!(
            self.frames
                .iter()
                .is_sorted_by(|older, newer| older.waited >= newer.waited),
            "the oldest frames time out first"
        );
        let mut timed_out = 0;
        for frame in &mut self.frames {
            timed_out += usize::from(frame.waited + 1 == ACK_TIMEOUT_TICKS);
            frame.waited = ACK_TIMEOUT_TICKS.min(frame.waited + 1);
        }
        if timed_out > 0 || self.unique.is_empty() {
            self.unique.clear();
        }
        timed_out
    }

    /// Forgets the copies of all frames, which a new view voids.
    pub(super) fn void_copies(&mut self) {
        self.frames.iter_mut().for_each(|it| it.copies.clear());
        self.unique.clear();
    }

    fn newest_first(&self) -> impl Iterator<Item = &UnackedFrame> {
        let frames = self.frames.iter().rev();
        frames.take_while(|it| it.waited < ACK_TIMEOUT_TICKS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ActorKind;

    fn put(name: &str) -> SentCopy {
        (Key::new(ActorKind(1), name), (false, Epoch(1), 1))
    }

    fn frame(name: &str, bytes: usize) -> UnackedFrame {
        UnackedFrame {
            copies: vec![put(name)],
            bytes,
            ..UnackedFrame::default()
        }
    }

    fn acked(frames: &mut InFlight, number: u64) -> Vec<SentCopy> {
        frames.acked(number, Planted::NONE)
    }

    #[test]
    fn a_frame_that_timed_out_counts_when_its_acknowledgement_comes() {
        let mut frames = InFlight::default();
        frames.sent(1, frame("a", 1));
        assert!((1..ACK_TIMEOUT_TICKS).all(|_| frames.tick() == 0));
        assert!(!frames.is_empty());
        assert_eq!(frames.tick(), 1);
        assert!(frames.is_empty() && frames.tick() == 0);
        frames.sent(2, frame("b", 1));
        assert_eq!(acked(&mut frames, 1), [put("a")]);
        assert_eq!(acked(&mut frames, 1), []);
        assert!(!frames.is_empty());
        assert_eq!(acked(&mut frames, 2), [put("b")]);
        assert!(frames.is_empty());
    }

    #[test]
    fn only_the_last_frames_are_remembered() {
        let (mut frames, count) = (InFlight::default(), FRAMES_MAX as u64 + 1);
        (1..=count).for_each(|number| frames.sent(number, frame("a", 1)));
        assert_eq!(acked(&mut frames, 1), []);
        assert!((2..=count).all(|number| acked(&mut frames, number) == [put("a")]));
    }

    #[test]
    fn the_window_limits_frames_and_bytes() {
        for (bytes, count) in [(1, WINDOW_FRAMES), (WINDOW_BYTES / 2, 2)] {
            let mut frames = InFlight::default();
            for number in 1..=count as u64 {
                assert!(frames.has_capacity());
                frames.sent(number, frame("a", bytes));
            }
            assert!(!frames.has_capacity());
            acked(&mut frames, 2);
            assert!(frames.has_capacity());
        }
    }

    #[test]
    fn a_copy_is_repeated_only_after_its_acknowledgement_its_timeout_or_a_new_view() {
        let ends: [fn(&mut InFlight); 3] = [
            |frames| drop(acked(frames, 1)),
            |frames| (0..ACK_TIMEOUT_TICKS).for_each(|_| _ = frames.tick()),
            InFlight::void_copies,
        ];
        for end in ends {
            let (mut frames, (key, copy)) = (InFlight::default(), put("a"));
            assert!(frames.add_unique(&key, copy));
            frames.sent(1, frame("a", 1));
            frames.tick();
            assert!(!frames.add_unique(&key, copy));
            end(&mut frames);
            assert!(frames.add_unique(&key, copy));
        }
    }
}
