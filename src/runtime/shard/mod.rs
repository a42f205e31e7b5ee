//! Drives the shards of a node: passes inputs to the protocol, and carries out its effects.

mod casts;
mod driver;
mod links;
mod load_sampler;
pub(crate) mod mover;
pub(crate) mod net_events;
pub(crate) mod runner;
mod servers;
mod sizes;
pub(crate) mod ticker;
