//! The containers of the engine. They make its steps fast, and contain no protocol rules. `tests`
//! compares the larger ones with plain reference versions, input by input.

pub(crate) mod bases;
pub(crate) mod hash_range;
pub(crate) mod lagging;
pub(crate) mod offloaded;
pub(crate) mod peer_requests;
pub(crate) mod queue;
pub(crate) mod table;
#[cfg(test)]
mod tests;
pub(crate) mod timers;
pub(crate) mod wake_ups;
