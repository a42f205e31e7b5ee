//! Drives the shards of a node: passes inputs to the protocol, and carries out its effects.
//!
//! | file | job |
//! | --- | --- |
//! | `handle.rs` | what a shard shares with its clients and actors; calls enter here |
//! | `backpressure.rs` | admits or refuses a call |
//! | `driver/` | the event loop of one shard |
//! | `runner.rs` | schedules the driver on one thread at a time |
//! | `residents.rs`, `actors.rs` | the table of active actors; starts, stops and restarts them |
//! | `idle.rs` | idle timeouts for passivation |
//! | `casts.rs` | sends the casts of actors |
//! | `net_events.rs`, `links.rs` | frames from and to other nodes |
//! | `mover.rs` | picks the actors to rebalance |
//! | `listing.rs`, `sizes.rs` | incremental scans: the shard's actors, and the largest states |
//! | `top.rs` | the actors with the most calls, handler time, queue and size |

mod actors;
pub(crate) mod backpressure;
pub(crate) mod casts;
mod driver;
pub(crate) mod handle;
pub(crate) mod idle;
mod links;
pub(crate) mod listing;
pub(crate) mod mover;
pub(crate) mod net_events;
pub(crate) mod residents;
pub(crate) mod runner;
mod sizes;
mod top;
