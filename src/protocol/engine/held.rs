//! Counts and limits the bytes that wait in a part: those of requests until they are answered or given up, of replies that wait
//! for the keepers, and of messages that wait for their view. Beyond the limit, a part refuses requests, and drops messages
//! that their senders send again.

use super::super::types::{Epoch, Key, NodeId};
use super::effect::Effects;
use super::messages::{Answer, Msg, REQUEST_BYTES};
use super::owner::finish;
use super::state::{Engine, PARKED_MAX, PARKED_SHARE};

impl Engine {
    /// Sets the limit for the bytes that wait in this part.
    #[must_use]
    pub fn with_bytes_max(mut self, bytes_max: usize) -> Self {
        self.bytes_max = bytes_max;
        self
    }

    /// Sets for how many ticks the record of a deleted server stays at least.
    #[must_use]
    pub fn with_blanks_for(mut self, ticks: u64) -> Self {
        self.blank_for = ticks;
        self
    }

    /// Sets the limit for the keys of this part, owned or copied. Beyond it, the part refuses new servers.
    #[must_use]
    pub fn with_slots_max(mut self, slots_max: usize) -> Self {
        self.slots_max = slots_max;
        self
    }

    /// How many bytes of requests, replies and messages wait here.
    pub fn held_bytes(&self) -> usize {
        self.books.held + self.parked_bytes
    }

    /// Whether `bytes` more may wait.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        // Parked messages have a share of their own, even while there are none.
        self.books.held.saturating_add(bytes) <= self.bytes_max - self.parked_max()
    }

    /// Drops the reply just computed if there is no room for it. Its client hears that the outcome is unknown. The server
    /// remembers the reply, and a retry with the same id gets it.
    pub(super) fn shed(&mut self, key: &Key, out: &mut dyn Effects) {
        if self.has_room(0) {
            return;
        }
        let Some(handled) = self.own_mut(key).and_then(|own| own.waiting.pop_back()) else {
            return;
        };
        self.books.held -= handled.reply.len();
        self.books.release(&handled.pending);
        finish(handled.pending.origin, Answer::Unknown, out);
    }

    /// Keeps a message of a later epoch until its view is installed, if there is room.
    pub(super) fn park(&mut self, from: NodeId, epoch: Epoch, msg: Msg) {
        let bytes = msg.weight();
        if self.parked.len() < PARKED_MAX && self.parked_bytes + bytes <= self.parked_max() {
            self.parked_bytes += bytes;
            self.parked.push((from, epoch, msg));
        }
    }

    /// Takes out all parked messages.
    pub(super) fn unpark(&mut self) -> Vec<(NodeId, Epoch, Msg)> {
        self.parked_bytes = 0;
        std::mem::take(&mut self.parked)
    }

    /// Removes the question of a client that asked where a server is. False if there is no such question.
    pub(super) fn stop_locating(&mut self, token: u64) -> bool {
        let asked = self.locating.remove(&token).is_some();
        if asked {
            self.books.held -= REQUEST_BYTES;
        }
        asked
    }

    fn parked_max(&self) -> usize {
        self.bytes_max / PARKED_SHARE
    }
}
