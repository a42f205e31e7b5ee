//! All integration and end-to-end tests, as one executable: their shared code is compiled once, and
//! they run in parallel.
//!
//! ```text
//!   cargo test --test all                     all of them
//!   cargo test --test all processes::         those of one module
//! ```
//! The unit tests of single rules are beside those rules, in `src`. There are three other test
//! executables: `rules` has the tests that must be deterministic, `budget` has a counting
//! allocator, and `interleavings` has loom's locks.

mod support;

// The library, as applications use it.
mod between_servers;
mod chat;
mod circles;
mod cluster;
mod deploy;
mod disks;
mod erlang;
mod hall;
mod handlers;
mod http;
mod large;
mod life;
mod memory;
mod overload;
mod placement;
mod recipes;
mod servers;
mod shop;
mod simulated;
mod upgrade;

// The binary.
mod chaos;
mod processes;
mod releases;
mod virtual_machines;

mod house;
