//! Logical and physical time: epochs, and milliseconds.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::node::ClusterId;

/// The sequence number of a view within its cluster. Only one view is decided for each epoch.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Epoch(pub u64);

/// The fewest epochs that the first view after a loss skips. The dead nodes cannot have decided a
/// million views that no live node has learnt of.
const LOSS_STEP: u64 = 1 << 20;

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

    /// The latest epoch that [`after_loss`](Self::after_loss) can give.
    #[must_use]
    pub fn after_any_loss(self) -> Self {
        Self(self.0 + 2 * LOSS_STEP)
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
