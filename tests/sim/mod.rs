//! Whole clusters in one process and in virtual time: the real `Members` and `Part` machines, with a driver,
//! a network, clients and an adversary around them that derive everything from one number.
//!
//! ```text
//!   faults ──crash, cut, pause, leave──▶ ┌──────────── process ────────────┐
//!   clients ──requests───────────────▶   │ Members ⇄ 4 × Part ⇄ servers    │ ⇄ network ⇄ other processes
//!   invariants ◀──answers, views─────    └─────────────────────────────────┘
//! ```
//!
//! A run has a safety phase, in which faults happen, and a healing phase, after which every key must be served
//! from every node. [`runner`] plays many runs, [`run`] one, as its [`plan`] says. [`cluster`] is the event loop,
//! [`process`] the state of one node, [`membership`], [`parts`] and [`servers`] its driver, [`server`] the handlers, and
//! [`network`] and [`links`] the connections. [`clients`] and [`watchers`] are the load, [`calls`] what they say, [`faults`] the
//! adversary, and [`operators`] the humans. [`invariants`] has what must hold, always or in [`calm`] times, and [`trace`] tells
//! what happened. [`power`] and [`outages`] play the runs in which nodes have [`disks`], and [`ledger`] has their clients. In the runs
//! of [`moves`] actors move, and in those of [`memory`] the members have no room for the copies of a lost one.

#![allow(unreachable_pub, reason = "modules of one test")]

pub mod calls;
pub mod calm;
pub mod clients;
pub mod cluster;
pub mod disks;
pub mod exports;
pub mod faults;
pub mod invariants;
pub mod ledger;
pub mod links;
pub mod membership;
pub mod memory;
pub mod moves;
pub mod network;
pub mod operators;
pub mod outages;
pub mod parts;
pub mod plan;
pub mod power;
pub mod process;
pub mod run;
pub mod runner;
mod scenes;
pub mod server;
pub mod servers;
pub mod trace;
pub mod watchers;
