//! Deterministic simulation of whole clusters, in one process and in virtual time. The real
//! `Members` and `Shard` state machines run with a driver, a network, clients and fault injection,
//! which derive everything from one seed.
//!
//! ```text
//!   faults ──crash, partition, pause, leave──▶ ┌────────── process ───────────┐
//!   clients ──requests───────────────────────▶ │ Members ⇄ 4 × Shard ⇄ actors │ ⇄ network ⇄ peers
//!   invariants ◀──answers, views────────────── └──────────────────────────────┘
//! ```
//!
//! A run has a safety phase, in which faults are injected, and a healing phase, after which every
//! key must be served from every node.
//!
//! - [`runner`] executes many runs, and [`run`] one, according to its [`plan`].
//! - [`cluster`] is the event loop, and [`process`] the state of one node. [`membership`],
//!   [`shards`] and [`actors`] are the node's driver, [`actor`] the handlers, and [`network`] and
//!   [`links`] the connections.
//! - [`clients`] and [`watchers`] are the workload, and [`calls`] its messages. [`faults`] is the
//!   adversary, and [`operators`] the humans.
//! - [`invariants`] has what must hold, always or in quiescent periods ([`quiescence`]). [`trace`]
//!   reports what happened.
//! - [`power`] and [`outages`] simulate the runs in which nodes have [`disks`] with a [`log`], and
//!   [`disk_clients`] has their clients. In some runs they offload records to [`values`].
//! - In the runs of [`moves`] actors move, and in those of [`memory`] the members have no headroom
//!   for the copies of a lost one.
//! - The runs of [`workflows`] have other actors and clients, with sends, jobs, timers and events.
//! - [`resident`] crashes nodes while offloaded records lack copies.
//! - Each of those runs may begin with an [`upgrade`]. `defects.rs` shows that the runs can fail.
//! - The runs of [`backups`] make restore points all the time.
//! - The runs of [`activations`] have many offloaded actors, and a small driver of their own.
//! - `overload.rs` has one actor that gets more calls than it can handle, and no faults.

#![allow(unreachable_pub, reason = "modules of one test")]

pub mod activations;
pub mod actor;
pub mod actors;
pub mod backups;
pub mod calls;
pub mod clients;
pub mod cluster;
mod commits;
#[cfg(debug_assertions)]
mod defects;
pub mod disk_clients;
pub mod disks;
pub mod exports;
pub mod faults;
pub mod invariants;
pub mod links;
pub mod log;
pub mod membership;
pub mod memory;
pub mod moves;
pub mod network;
pub mod operators;
pub mod outages;
mod overload;
pub mod plan;
pub mod power;
pub mod process;
pub mod quiescence;
pub mod resident;
pub mod run;
pub mod runner;
mod scenarios;
pub mod shards;
pub mod trace;
pub mod upgrade;
pub mod values;
pub mod watchers;
pub mod workflows;
