//! The requests, replies and messages that wait, each kind with its limit.

pub(super) mod activations;
pub(super) mod moves;
pub(super) mod parked;
pub(super) mod pending;
pub(super) mod reply_cache;
pub(super) mod unrouted;
