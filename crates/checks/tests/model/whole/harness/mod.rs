//! Model-checks the whole protocol on a few nodes: the real `Members` and `Shard` state machines,
//! wired together as in the runtime. Connections, clocks, clients and the adversary are abstract.
//!
//! ```text
//!   adversary ── crash, partition, hold, forget … ──▶ world: one clock, one message queue
//!                                                          │ to the first message's receiver
//!   clients ─────────Call──▶ ┌───────────────────────────┐ ▼
//!   actor ◀────Run, Ran────▶ │ shard ◀─Install─ Members  │ × 3 ──▶ messages
//!                            │       ──Synced──▶         │
//!                            └───────────────────────────┘
//! ```
//!
//! Exploring every interleaving of whole nodes is infeasible. So there is a default schedule:
//! messages arrive in FIFO order, and a tick passes when none is in flight. The checker explores
//! every position and order of a bounded number of deviations from it (Emmi, Qadeer and Rakamaric,
//! "Delay-bounded scheduling", 2011): a connection that stalls for a tick, a crash between any two
//! deliveries, a partition, a command, a request. `model/data/mod.rs`, `views.rs` and
//! `model/lease/mod.rs` explore the interleavings of each state machine alone, without such a
//! bound.

#![allow(unreachable_pub, reason = "modules of one test")]

pub mod choices;
pub mod driver;
pub mod ledger;
pub mod world;
