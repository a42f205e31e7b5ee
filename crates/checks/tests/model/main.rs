//! Model checks of the shipped protocol. Each scenario asserts its invariants, and that it reaches
//! the situations that it is about. Every test runs at every `TEST_DEPTH`, which only bounds the
//! searches: see [`search::Size`]. A planted defect is found at every depth.
//!
//! `EXHAUSTIVE=1` searches all scenarios in full, which can take hours. `ONLY=3` selects one row of
//! a test's table. A bounded search of `durability/` or `outage/` takes no random walks, and does
//! not check liveness.

mod attempts;
mod change_tracking;
mod client_ids;
mod data;
mod drain;
mod durability;
mod failed_timers;
mod hashing;
mod history;
mod ids;
mod jobs;
mod keeper;
mod later_replies;
mod lease;
mod log_patches;
mod loose;
mod mailbox;
mod outage;
mod pages;
mod restore_mode;
mod rewrite;
mod roster;
mod search;
mod sends;
mod shard;
mod start_epoch;
mod tables;
mod ticks;
mod trail;
mod value_files;
mod views;
mod whole;

/// The models allocate for every state, which is faster with this allocator.
#[cfg(not(feature = "mimalloc"))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
