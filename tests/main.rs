//! All tests of whole parts and whole programs, as one program: what they share is compiled once, and they run side by side.
//!
//! ```text
//!   cargo test --test all                     all of them
//!   cargo test --test all processes::         those of one module
//! ```
//! The tests of single rules are beside these rules, in `src`. Beside this program, `rules` has the tests that must run alike each time,
//! `budget` counts what it allocates, and `interleavings` has locks of its own.

mod support;

// The library, in programs of its own.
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

// The node program.
mod chaos;
mod processes;
mod releases;
mod virtual_machines;

mod house;
