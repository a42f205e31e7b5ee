//! A model check of the data protocol as it ships: the nodes are real `Shard`s, and everything
//! around them is abstract.
//!
//! ```text
//!   view service ──Install──▶ ┌───────────┐ ──next_frame──▶ net: a set of messages, each
//!   clients ─────────Call───▶ │ Shard × 5 │ ◀─receive_frame delivered never, late, often,
//!   actor ◀───────Run, Ran──▶ └───────────┘                 in any order
//! ```
//!
//! [`net`] holds the basic types, [`content`] the messages, [`world`] and [`node`] the state,
//! [`choices`] the transitions, [`machine`] and [`poison`] the driver, [`loose`](crate::loose) and
//! [`frames`] the transport of messages and copies, [`checks`] the invariants, and [`situations`]
//! what must happen. [`tidy`] drops state that no longer has any effect.

#![allow(unreachable_pub, reason = "modules of one test")]

pub mod checks;
pub mod choices;
pub mod content;
pub mod frames;
pub mod machine;
pub mod net;
pub mod node;
pub mod poison;
pub mod situations;
pub mod tidy;
pub mod world;
