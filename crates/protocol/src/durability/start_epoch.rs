//! Chooses the epoch of a cold start. Epochs order the stores and the copies of an actor, so a
//! later start needs a later one, and nobody may have to wait for that.
//!
//! Rule: **Start epoch** (durability).
//!
//! The stores that are present may not know the latest epoch: they are old copies, or the power
//! failed again before they had recorded the last start.
//!
//! - *From the same stores, the clock orders two starts.* The epoch is at least the wall clock. It
//!   also grows with the clock while the stores are ahead of that.
//! - *The epochs do not run away from the clock.* A start with all stores gains about a second on
//!   it, which is less than it takes to start again.
//! - *A missing store may be one start ahead,* even one that has followed the loss of a majority.
//!   So a start without a store skips all epochs that such a start can have.
//!
//! If the clock was set back, a random skip makes equal epochs unlikely. The rule owns no state.

use crate::defect::{Defect, Planted};
use crate::types::{Epoch, Millis, NodeId};

/// The fewest epochs that a cold start skips.
const STEP_MIN: u64 = 1 << 12;

/// While the epochs are at most this far ahead of the clock, which is 14 minutes, the clock orders
/// two cold starts.
const LEAD_MAX: u64 = 1 << 23;

/// So many epochs of the clock add one to a cold start that is ahead of it: a tenth of a second.
const LEAD_STEP: u64 = 1 << 10;

/// What the node that proposes a cold start knows, besides the stores.
#[derive(Clone, Copy, Debug)]
pub struct StartEpoch {
    /// The wall clock as an epoch, in tenths of a millisecond. It stays below the epoch limit for
    /// four hundred years.
    clock: Epoch,
    random: u64,
    planted: Planted,
}

impl StartEpoch {
    /// A start at the time `now` of the process with the incarnation `me`.
    pub fn new(me: &NodeId, now: Millis, random: u64, planted: Planted) -> Self {
        Self {
            clock: Epoch(me.incarnation / 100 + now.0 * 10),
            random,
            planted,
        }
    }

    /// The epoch of the view that follows the view of the epoch `last`.
    pub fn after(self, last: Epoch) -> Epoch {
        let lead = last.0.saturating_sub(self.clock.0);
        let next = match LEAD_MAX.checked_sub(lead) {
            Some(slack) if !self.planted.has(Defect::StartEpochAtRandom) => {
                Epoch(last.0 + STEP_MIN + slack / LEAD_STEP)
            }
            Some(_) | None => last.after_loss(self.random),
        };
        next.max(self.clock)
    }

    /// The epoch of the view that restores from the stores. `recorded` is the latest epoch in any
    /// of them, and `waiting` that of the view which has waited for them.
    pub fn restored(self, recorded: Epoch, lacks_store: bool, waiting: Epoch) -> Epoch {
        let last = if lacks_store && !self.planted.has(Defect::MissingStoreNotSkipped) {
            recorded.after_any_loss()
        } else {
            recorded
        };
        // A waiting view that follows a loss may be behind the clock.
        self.after(last.max(waiting).max(self.clock))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_from_old_copies_overtakes_the_last_start_within_seconds() {
        let me = NodeId::new("a@h", 1 << 50);
        let start = |now, recorded| {
            let rule = StartEpoch::new(&me, Millis(now), 0, Planted::NONE);
            rule.restored(recorded, false, rule.after(recorded))
        };
        assert!(start(0, Epoch(7)) < start(2_000, Epoch(7)));
        assert!(start(2_000, start(0, Epoch(7))) < start(4_000, Epoch(7)));
    }
}
