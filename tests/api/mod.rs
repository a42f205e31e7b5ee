//! The library, as applications use it.

mod actors;
mod between_actors;
mod cluster;
mod deadlocks;
pub(crate) mod disks;
mod events;
mod hall;
mod handlers;
mod harmless;
mod jobs;
mod large;
mod lifecycle;
mod mailboxes;
mod memory;
mod methods;
mod old_names;
mod overload;
mod placement;
mod reexports;
mod restore;
mod retransmissions;
mod send_results;
mod sends;
mod simulated;
mod slow_handlers;
mod transfer;
mod upgrades;
