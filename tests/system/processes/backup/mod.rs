//! The `backup` commands, beside real processes. `harness/src/accounts.rs` has their cluster.

mod backends;
mod commands;
mod create;
mod faults;
mod interruptions;
mod recorded;
mod recover;
mod restore;
mod s3;
mod tables;
mod unreadable;
