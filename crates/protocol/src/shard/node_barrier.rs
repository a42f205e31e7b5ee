//! Combines the barriers of the shards of one node, for its driver.

use crate::SHARDS;
use crate::engine::BarrierProgress;

/// The stages that each shard has reached in one view.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NodeBarrier {
    sent: [bool; SHARDS],
    resident: [bool; SHARDS],
    complete: [bool; SHARDS],
}

impl NodeBarrier {
    /// Records the progress of a shard. Returns the stages that this shard was the last to reach.
    /// `Complete` implies the other two, but is never returned together with `Resident`.
    pub fn record(&mut self, shard: usize, progress: BarrierProgress) -> Vec<BarrierProgress> {
        let mut reached = Vec::new();
        for (stage, shards) in [
            (BarrierProgress::Sent, &mut self.sent),
            (BarrierProgress::Resident, &mut self.resident),
            (BarrierProgress::Complete, &mut self.complete),
        ] {
            if !shards[shard] && (progress == stage || progress == BarrierProgress::Complete) {
                shards[shard] = true;
                reached.extend((*shards == [true; SHARDS]).then_some(stage));
            }
        }
        reached.retain(|stage| *stage != BarrierProgress::Resident || !self.is_complete());
        reached
    }

    /// Whether all shards have completed the whole barrier.
    pub fn is_complete(&self) -> bool {
        self.complete == [true; SHARDS]
    }
}
