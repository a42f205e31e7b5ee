//! The `backup` commands, beside real processes. `harness/src/accounts.rs` has their cluster.

mod backends;
mod commands;
mod create;
mod faults;
mod interruptions;
mod other_cluster;
mod recorded;
mod recover;
mod repositories;
mod restore;
mod rows;
mod s3;
mod tables;
mod tenants;
mod unreadable;
