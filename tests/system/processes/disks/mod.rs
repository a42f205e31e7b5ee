//! Durability with real processes: each node persists its records, and a cluster recovers from the
//! stores.
//!
//! ```text
//!   a test ──► Stage ──► nodes, each with its own data directory; `kill -9` drops unsynced writes
//!                └─────► a client that writes all the time ──► Ledger: what must or may survive
//! ```
//! No test asserts a time, because the machine may be busy. A change must survive a power loss if
//! it was acknowledged before a moment that the disks have passed, according to their own counters.

mod client;
mod stage;

mod advice;
mod directories;
mod faults;
mod hosts;
mod missing;
mod options;
mod outages;
mod power_losses;
mod random;
mod releases;
mod restores;
mod stepping_out;
mod stops;
mod stores;
