//! Model checks of the shipped protocol. A search that visits all states asserts their number.
//! A search for a planted defect runs until it finds one; long ones are ignored as slow.

mod attempts;
mod data;
mod drain;
mod durability;
mod history;
mod ids;
mod jobs;
mod lease;
pub(crate) mod loose;
mod outage;
mod roster;
mod search;
mod sends;
mod shard;
mod value_files;
mod views;
mod whole;

/// The models allocate for every state, which is faster with this allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
