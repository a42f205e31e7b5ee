//! The path of a request: from its admission to the node that owns its actor.

pub(super) mod backpressure;
pub(super) mod forwards;
pub(super) mod poison;
pub(super) mod routing;
pub(super) mod timers;
