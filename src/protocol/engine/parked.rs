//! Buffers each message of a later epoch until its view is installed. A shard drops the messages
//! beyond its limits, and their senders retransmit them.
//!
//! Rule: **Parked messages** (views).
//!
//! [`Parked`] owns these messages and the count of their bytes. It touches nothing else.

use super::messages::Msg;
use crate::protocol::types::{Epoch, NodeId};

/// The most messages that wait for their view.
const PARKED_MAX: usize = 4_096;

/// Parked messages may use `1 / SHARE` of the shard's byte quota, so that they cannot crowd out
/// requests.
const SHARE: usize = 4;

/// The messages that wait for their view, each with its sender and its epoch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Parked {
    messages: Vec<(NodeId, Epoch, Msg)>,
    bytes: usize,
    bytes_max: usize,
}

impl Parked {
    pub(super) fn new() -> Self {
        Self {
            messages: Vec::new(),
            bytes: 0,
            bytes_max: usize::MAX,
        }
    }

    /// Reserves a share of the shard's byte quota, even while no message is parked. Returns the
    /// remainder.
    pub(super) fn take_share_of(&mut self, bytes: usize) -> usize {
        self.bytes_max = bytes / SHARE;
        bytes - self.bytes_max
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Keeps a message, if there is room.
    pub(super) fn park(&mut self, from: &NodeId, epoch: Epoch, msg: Msg) {
        let bytes = self.bytes + msg.weight();
        if self.messages.len() < PARKED_MAX && bytes <= self.bytes_max {
            self.bytes = bytes;
            self.messages.push((from.clone(), epoch, msg));
        }
    }

    /// Removes and returns all messages.
    pub(super) fn take(&mut self) -> Vec<(NodeId, Epoch, Msg)> {
        self.bytes = 0;
        std::mem::take(&mut self.messages)
    }

    /// Whether the count of bytes is right, and the number of messages is within its limit.
    pub(super) fn is_consistent(&self) -> bool {
        let bytes: usize = self.messages.iter().map(|(.., msg)| msg.weight()).sum();
        self.bytes == bytes && self.messages.len() <= PARKED_MAX
    }
}

#[cfg(test)]
mod tests;
