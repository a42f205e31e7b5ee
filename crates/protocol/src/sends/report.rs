//! What a courier reports to operators.

use crate::types::Key;

/// The state of the sends whose senders are active on one node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CourierReport {
    /// The totals since the node started.
    pub counts: SendCounts,
    /// How many sends are under way.
    pub waiting: u64,
    /// The pairs with the oldest sends under way, the oldest first. At most 1,000.
    pub pairs: Vec<WaitingPair>,
    /// How many further pairs the courier has collected.
    pub pairs_omitted: usize,
}

/// How the sends of a courier have ended. A send may be counted again after a failover.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct SendCounts {
    /// The receiver has handled them.
    pub delivered: u64,
    /// The receiver has refused them, or has failed for good.
    pub refused: u64,
    /// Of the refused ones, those without a call for the sender.
    pub dropped: u64,
    /// They were under way when the sender or the receiver may have lost state.
    pub in_doubt: u64,
}

/// The sends under way from one actor to another.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WaitingPair {
    /// The sender.
    pub from: Key,
    /// The receiver.
    pub to: Key,
    /// How many sends there are.
    pub count: u64,
    /// When the oldest was made, as Unix time in milliseconds.
    pub since_ms: u64,
    /// Why the last try has failed. None if no try has.
    pub reason: Option<String>,
}
