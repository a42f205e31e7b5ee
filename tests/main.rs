//! All integration and end-to-end tests, as one executable: their shared code is compiled once, and
//! they run in parallel.
//!
//! ```text
//!   cargo test --test all                      all of them
//!   cargo test --test all system::processes::  those of one module
//! ```
//! The unit tests of single rules are beside those rules, in `src`. There are three other test
//! executables: `rules` has the tests that must be deterministic, `budget` has a counting
//! allocator, and `interleavings` has loom's locks.

mod actors;
mod api;
mod architecture;
mod endpoints;
mod examples;
mod support;
mod system;
