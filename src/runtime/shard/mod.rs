//! Drives the shards of a node: passes inputs to the protocol, and carries out its effects.
//!
//! | file | job |
//! | --- | --- |
//! | `driver/` | the event loop of one shard |
//! | `runner.rs` | schedules the driver on one thread at a time |
//! | `servers.rs` | starts, stops and restarts the active actors |
//! | `net_events.rs`, `links.rs` | frames from and to other nodes |
//! | `mover.rs` | picks the actors to rebalance |
//! | `sizes.rs` | tracks the largest state of each actor type |
//! | `ticker.rs`, `load_sampler.rs` | the periodic work of the node, and the sampling of its load |

mod driver;
mod links;
mod load_sampler;
pub(crate) mod mover;
pub(crate) mod net_events;
pub(crate) mod runner;
mod servers;
mod sizes;
pub(crate) mod ticker;
