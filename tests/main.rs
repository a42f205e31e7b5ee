//! All integration and end-to-end tests, as one executable: their shared code is compiled once, and
//! they run in parallel.
//!
//! ```text
//!   cargo test --test all                      all but the slow ones
//!   cargo test --test all system::processes::  those of one module
//! ```
//! The unit tests of single rules are beside those rules, in `src`. `budget` is an executable of
//! its own for its counting allocator, and `interleavings` for loom's locks.

mod actors;
mod api;
mod architecture;
mod endpoints;
mod examples;
mod system;
