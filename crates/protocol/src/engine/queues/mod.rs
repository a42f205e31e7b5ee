//! The requests, replies and messages that wait, each kind with its limit.

pub(super) mod activations;
pub(super) mod mailboxes;
pub(super) mod moves;
pub(super) mod parked;
pub(super) mod pending;
mod refusals;
pub(super) mod reply_cache;
pub(super) mod unrouted;
