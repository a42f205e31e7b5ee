//! The high-water marks that their receivers may forget. They wait for the courier's next delivery
//! to that receiver, so that forgetting needs no version of its own.

use std::mem::take;

use super::messages::HighWaterMarkId;
use crate::maps::Index;
use crate::types::Key;

/// The needless marks that one courier knows of. Their wait bounds their number.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct NeedlessMarks {
    /// By the hash of the receiver's key. A mark that reaches another actor matches nothing there.
    receivers: Index<MarksOfReceiver>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct MarksOfReceiver {
    receiver: Key,
    /// Sorted, and each once.
    marks: Vec<HighWaterMarkId>,
    ticks_left: u8,
}

impl NeedlessMarks {
    pub(super) fn is_empty(&self) -> bool {
        self.receivers.is_empty()
    }

    /// Adds a mark that waits for at most that many ticks.
    pub(super) fn add(&mut self, receiver: Key, mark: HighWaterMarkId, ticks: u8) {
        let waiting = self
            .receivers
            .get_or_insert(receiver.hash(), || MarksOfReceiver {
                receiver,
                marks: Vec::with_capacity(1),
                ticks_left: ticks,
            });
        if let Err(at) = waiting.marks.binary_search(&mark) {
            waiting.marks.insert(at, mark);
        }
    }

    pub(super) fn take(&mut self, receiver: &Key) -> Vec<HighWaterMarkId> {
        let waiting = self.receivers.remove(receiver.hash());
        waiting.map(|it| it.marks).unwrap_or_default()
    }

    /// Counts a tick, and takes the marks whose wait is over.
    pub(super) fn tick(&mut self) -> Vec<(Key, Vec<HighWaterMarkId>)> {
        let mut expired = Vec::new();
        self.receivers.retain(|it| {
            it.ticks_left -= 1;
            if it.ticks_left == 0 {
                expired.push((it.receiver.clone(), take(&mut it.marks)));
            }
            it.ticks_left > 0
        });
        expired
    }
}
