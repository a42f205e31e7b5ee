//! End-to-end tests with real processes of the built binary: user actions, node failures and
//! network faults.
//!
//! Every test has its own nodes in its own sandbox (see `support`), so tests run in parallel. A
//! failed test prints the last exchanges of its shells, and the logs of its nodes.

mod application;
mod backup;
mod bank;
mod cluster;
mod disks;
mod endpoints;
mod export;
mod network;
mod offloaded;
mod operation;
mod shell;
mod upgrades;
