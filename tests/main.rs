//! All integration and end-to-end tests, as one executable: their shared code is compiled once, and
//! they run in parallel.
//!
//! ```text
//!   cargo test --test all                      all but the slow ones
//!   cargo test --test all system::processes::  those of one module
//! ```
//! The unit tests of single rules are beside those rules, in `src`. There are two other test
//! executables: `budget` has a counting allocator, and `interleavings` has loom's locks. The
//! protocol crate has its own.

mod actors;
mod api;
mod architecture;
mod endpoints;
mod examples;
mod system;
