//! Logical and physical time: epochs, and milliseconds.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::node::{ClusterId, NodeId};

/// The sequence number of a view within its cluster. Only one view is decided for each epoch.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Epoch(pub u64);

/// The fewest epochs that the first view after a loss skips. The dead nodes cannot have decided a
/// million views that no live node has learnt of.
const LOSS_STEP: u64 = 1 << 20;

/// The fewest epochs that a cold start skips.
const STOP_STEP: u64 = 1 << 12;

/// While the epochs are at most this far ahead of the clock, which is 14 minutes, the clock orders
/// two cold starts.
const LEAD_MAX: u64 = 1 << 23;

/// So many epochs of the clock add one to a cold start that is ahead of it: a tenth of a second.
const LEAD_STEP: u64 = 1 << 10;

impl Epoch {
    /// The epoch after this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// The epoch of the first view after a loss. `self` is the latest epoch that any live node
    /// knows of. Two nodes that continue with different values of `random` almost certainly get
    /// different epochs.
    #[must_use]
    pub fn after_loss(self, random: u64) -> Self {
        Self(self.0 + LOSS_STEP + random % LOSS_STEP)
    }

    /// The wall clock as an epoch, in tenths of a millisecond. It is `now` by the clock of the
    /// process with the incarnation `by`. It stays below the epoch limit for four hundred years.
    pub fn from_clock(by: &NodeId, now: Millis) -> Self {
        Self(by.incarnation / 100 + now.0 * 10)
    }

    /// The latest epoch that [`after_loss`](Self::after_loss) can give.
    #[must_use]
    pub fn after_any_loss(self) -> Self {
        Self(self.0 + 2 * LOSS_STEP)
    }

    /// The epoch of a view in a cold start. `self` is the latest epoch that the stores record.
    ///
    /// Later epochs may have been used: the stores may be old copies, or the power failed again
    /// before all disks had recorded the last start. So a later start must get a later epoch, even
    /// from the same stores, and without a wait. The result therefore grows with `clock`, also
    /// while the epochs are ahead of it. A start gains only about a second on the clock, which is
    /// less than it takes to start again. If the clock was set back, the result is random.
    #[must_use]
    pub fn after_stop(self, clock: Self, random: u64) -> Self {
        let lead = self.0.saturating_sub(clock.0);
        let step = match LEAD_MAX.checked_sub(lead) {
            Some(slack) => slack / LEAD_STEP,
            None => random % LOSS_STEP,
        };
        Self(self.0 + STOP_STEP + step).max(clock)
    }

    /// Whether a loss lies between the view of the epoch `before` and the view of this epoch.
    pub fn is_after_loss(self, before: Self) -> bool {
        self.0 >= before.0.saturating_add(LOSS_STEP)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Identifies one view of one cluster. The greater id is the later one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ViewId {
    /// The epoch of the view. This must be the first field, since ids are ordered by it first.
    pub epoch: Epoch,
    /// The view's cluster.
    pub cluster: ClusterId,
}

/// A reading of a node's own monotonic clock, or a span of it, in milliseconds.
///
/// The protocol has no clock: its caller passes the time in.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Millis(pub u64);

impl std::ops::Add for Millis {
    type Output = Self;
    fn add(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }
}

impl std::ops::Sub for Millis {
    type Output = Self;
    /// The span from `other` to `self`, zero if `other` is later.
    fn sub(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }
}

/// How a durable call began. The rule is in `durability/since.rs`. The default waits for no disk.
///
/// The least of several stands for all of them, so the order of the fields matters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct DurableSince {
    /// The epoch of the call's node.
    pub epoch: Epoch,
    /// Whether the owner is asked to hold the reply.
    pub is_by_copies: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_one_second_later_gets_a_later_epoch_from_the_same_stores() {
        let clock = 1 << 44;
        let start = |last: u64, clock: u64, random| {
            let waiting = Epoch(last).after_stop(Epoch(clock), random);
            waiting.after_stop(Epoch(clock), random)
        };
        for last in [
            7,
            clock - 1,
            clock,
            clock + 2 * LOSS_STEP,
            clock + LEAD_MAX / 2,
        ] {
            let first = start(last, clock, u64::MAX);
            assert!(first > Epoch(last) && first < start(last, clock + 10_000, 0));
        }
    }

    #[test]
    fn a_start_from_old_copies_overtakes_the_last_start_within_seconds() {
        let clock = Epoch(1 << 44);
        let last = Epoch(7).after_stop(clock, 0).after_stop(clock, 0);
        assert!(last < Epoch(7).after_stop(Epoch(clock.0 + 20_000), 0));
    }
}
