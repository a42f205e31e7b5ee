//! Established links: their state, their tasks, and the hub that holds them by peer name.
//!
//! | file | job |
//! | --- | --- |
//! | `hub.rs` | the connection table, and the other shared state |
//! | `state.rs` | the state machine of one link |
//! | `task.rs` | runs a link from its handshake to its end |
//! | `reader.rs` | the receive path |
//! | `arbiter.rs` | decides which of two duplicate links stays |
//! | `probe.rs` | checks whether a lost peer still listens |
//! | `peer_addresses.rs` | the addresses at which peers were seen |
//! | `clock_reports.rs`, `clock_skew.rs` | exchange wall clocks, and detect skew |
//! | `ractor_tunnel.rs` | carries ractor_cluster over the links |
//! | `answerer.rs` | the handler for proxied requests of shells |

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
