//! Heartbeats, and what follows from them: suspicion, and the right to answer clients.

pub(super) mod failure_detector;
pub(super) mod heartbeat;
pub(super) mod serving;
