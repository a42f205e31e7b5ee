//! Each node writes what it holds to its disk, and a cluster comes back from the folders.
//!
//! ```text
//!   a test ──► Stage ──► nodes, each with a data directory of its own; `kill -9` takes all that was not synced
//!                └─────► a client that writes all the time ──► Ledger: what must be there, and what may
//! ```
//! No test asserts a time, since the machine may be busy. A change must survive a power cut if it was acknowledged before a moment
//! that the disks have passed by their own counters.

mod ledger;
mod stage;

mod faults;
mod folders;
mod hosts;
mod options;
mod outages;
mod power_cuts;
mod random;
mod restores;
mod stops;
mod stores;
