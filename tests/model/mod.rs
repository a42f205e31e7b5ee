//! The data protocol, model-checked as it runs: the nodes are real `Part`s, and everything around them is abstract.
//!
//! ```text
//!   view service ──Install──▶ ┌──────────┐ ──next_frame──▶ net: a set of messages, each
//!   clients ─────────Call───▶ │ Part × 5 │ ◀──take_in───── delivered never, late, often,
//!   server ◀──────Run, Ran──▶ └──────────┘                 in any order
//! ```
//!
//! [`net`] holds the vocabulary, [`world`] the state, [`choices`] what can happen, [`machine`] the driver, [`loose`] and [`frames`]
//! how messages and copies travel, [`checks`] the invariants; [`tidy`] drops what has no effect any more.

#![allow(unreachable_pub, reason = "modules of one test")]

pub mod checks;
pub mod choices;
pub mod frames;
pub mod loose;
pub mod machine;
pub mod net;
pub mod tidy;
pub mod world;
