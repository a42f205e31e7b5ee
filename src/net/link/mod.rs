//! Established links: their state, their tasks, and the hub that holds them by peer name.

pub(crate) mod answerer;
pub(crate) mod arbiter;
pub(crate) mod clock_reports;
mod clock_skew;
pub(crate) mod hub;
mod peer_addresses;
pub(crate) mod probe;
#[cfg(feature = "ractor_cluster")]
pub(crate) mod ractor_tunnel;
mod reader;
pub(crate) mod state;
pub(crate) mod task;
