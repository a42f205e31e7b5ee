//! The code that the tests, the checks of the protocol and the benchmarks share.
//!
//! In a process test, each node is a process of the built binary, in a sandbox that isolates it
//! from other tests and from the user's nodes.
//!
//! ```text
//!   Cluster ──► Node ──► a process, and a client of its shell; the log goes to a file
//!      ▲          └────► Sandbox: HOME, runtime directory, a loopback address of its own
//!
//!   ClientLoop ──► Load: one client per node, and a check of their history for linearizability
//!        └───────► Ledger: which rewards must survive a power loss, and which may
//! ```

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::new_without_default,
    reason = "it is not published"
)]

pub mod depth;
pub mod rng;
pub mod skipped;

#[cfg(feature = "nodes")]
pub mod accounts;
#[cfg(feature = "nodes")]
pub mod advice;
#[cfg(feature = "nodes")]
pub mod bench;
#[cfg(feature = "nodes")]
pub mod browser;
#[cfg(feature = "nodes")]
pub mod clients;
#[cfg(feature = "nodes")]
pub mod cluster;
#[cfg(feature = "nodes")]
pub mod delay;
#[cfg(feature = "nodes")]
pub mod docker;
#[cfg(feature = "nodes")]
pub mod erlang;
#[cfg(feature = "nodes")]
pub mod hosts;
#[cfg(feature = "nodes")]
pub mod http;
#[cfg(feature = "nodes")]
pub mod ledger;
#[cfg(feature = "nodes")]
pub mod load;
#[cfg(feature = "nodes")]
pub mod memory;
#[cfg(feature = "nodes")]
pub mod namespaces;
#[cfg(feature = "nodes")]
pub mod node;
#[cfg(feature = "nodes")]
pub mod process;
#[cfg(feature = "nodes")]
pub mod programs;
#[cfg(feature = "nodes")]
pub mod reexec;
#[cfg(feature = "nodes")]
pub mod sandbox;
#[cfg(feature = "nodes")]
pub mod shell;
#[cfg(feature = "nodes")]
pub mod wallet;

#[cfg(feature = "nodes")]
mod helpers;
#[cfg(feature = "nodes")]
pub use helpers::*;
