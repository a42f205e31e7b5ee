//! Model checks of the shipped protocol. From `TEST_DEPTH=merge` on, each asserts its number of
//! states. A search for a planted defect runs until it finds one; long ones are ignored as slow.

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
mod views;
mod whole;
